/** The routes of streams. Lag is monitoring data, and only operators may remove something. */
import { invalidInput, requireString } from "../input.ts";
import { withKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import type { ManagedStreams, StreamsMonitor } from "../streams/monitor.ts";
import type { StreamsRemoval } from "../streams/types.ts";
import type { Json } from "../types.ts";
import { type Operation, routesOf } from "./operations.ts";
import type { Route } from "./route.ts";

/** `AdminPorts` with the streams, whose handles only the node's lifecycle can create. */
export interface StreamsPorts extends AdminPorts {
  readonly streams: StreamsMonitor;
}

const STATUS_WAIT_MS = 5_000;

const OPERATIONS: readonly Operation<StreamsPorts>[] = [
  {
    name: "streams",
    isReadOnly: true,
    parameters: ["keyspace"],
    async run(ports, { keyspace }) {
      ports.checkInitialized();
      const only = keyspace === undefined ? undefined : await findStreams(ports, keyspace);
      return ports.streams.read(STATUS_WAIT_MS, only);
    },
  },
  removal("remove", "stream", (streams, name) => streams.remove(name)),
  removal("remove-consumer", "consumer", (streams, name) => streams.removeConsumer(name)),
];

/** `ports` throws `NOT_ACTIVE` while the node is not active. */
export function streamsRoutes(ports: () => StreamsPorts): Route[] {
  return routesOf(OPERATIONS, ports);
}

function removal(
  name: string,
  parameter: string,
  remove: (streams: ManagedStreams, name: string) => Promise<boolean>,
): Operation<StreamsPorts> {
  return {
    name: `streams/${name}`,
    isReadOnly: false,
    parameters: ["keyspace", parameter],
    async run(ports, args): Promise<StreamsRemoval> {
      const streams = ports.streams.source.open(await findStreams(ports, args.keyspace));
      return { existed: await remove(streams, requireString(parameter, args[parameter])) };
    },
  };
}

async function findStreams(ports: StreamsPorts, keyspace: Json | undefined): Promise<string> {
  const { name } = await withKeyspace(ports, requireString("keyspace", keyspace), (it) => it);
  if (ports.streams.source.names().includes(name)) return name;
  throw invalidInput(`the keyspace ${name} holds no streams; name one opened with openStreams`);
}
