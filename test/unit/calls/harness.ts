/** A client over an engine that only records submissions. */
import { afterEach, beforeEach } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { CommandSender } from "../../../ts/calls/write/commands.ts";
import type { NativeEngine } from "../../../ts/replica/addon/engine.ts";
import { FLAG_RETRY, RECORD } from "../../../ts/replica/addon/frames.ts";

export const [KEYSPACE, OTHER] = [3, 4];
export const GROUP = 70;

export interface Sent {
  readonly request: number;
  readonly route: number;
  readonly retry: boolean;
}

export let sent: Sent[];
/** Requests not yet forwarded by the engine. `withdrawn` lists cancellations sent to leaders. */
export let unsent: Set<number>;
export let withdrawn: {
  group: number;
  requests: readonly number[];
  heard(applied: number): void;
}[];
export let groups: Map<number, number>;
/** Groups that a substitute leads in place of the client's node. */
export let ledInPlace: number[];
export let client: CommandSender;
export let openClient: () => CommandSender;

/** A key's hash is the last byte of its encoding. */
const hashOf = (key: Uint8Array) => key[key.length - 1] as number;

function open(): void {
  sent = [];
  unsent = new Set();
  withdrawn = [];
  ledInPlace = [];
  groups = new Map([
    [KEYSPACE, GROUP],
    [OTHER, GROUP + 1],
  ]);
  const engine = {
    identity: () => ({ node: 1 }),
    submit: (bytes: Uint8Array, length: number, acknowledged: number) => {
      const words = new DataView(bytes.buffer, bytes.byteOffset, length);
      for (let at = 0; at < length; at += words.getUint32(at, true)) {
        const word = (index: number) => words.getUint32(at + index * 4, true);
        sent.push({
          request: acknowledged + word(RECORD.request),
          route: word(RECORD.route),
          retry: (word(RECORD.key) & FLAG_RETRY) !== 0,
        });
      }
    },
    withdraw: (_group: number, requests: number[]) => requests.filter((it) => unsent.delete(it)),
    hashKey: (keyspace: number, key: Uint8Array) => ({
      ...{ hash: hashOf(key), fingerprint: 0 },
      group: groups.get(keyspace) ?? null,
    }),
    findGroup: (keyspace: number) => groups.get(keyspace) ?? null,
  };
  openClient = () =>
    new CommandSender(engine as unknown as NativeEngine, {
      target: () => ({}),
      storageError: () => undefined,
      ledInPlace: () => ledInPlace,
      missed: () => undefined,
      withdraw: (group, requests, heard) => withdrawn.push({ group, requests, heard }),
      absence: (route) =>
        route === KEYSPACE && !groups.has(route)
          ? new RaftKVError("NO_SUCH_KEYSPACE", "removed")
          : undefined,
    });
  client = openClient();
}

/** Gives each test of a file a client of its own. */
export function withClients(): void {
  beforeEach(open);
  afterEach(() => client.close(new RaftKVError("CLOSED", "over")));
}

export const settled = (promise: Promise<unknown>) => {
  const outcome: unknown[] = [];
  promise.then(
    (value) => outcome.push(value),
    (error: unknown) => outcome.push(error),
  );
  return outcome;
};
export const requests = () => sent.map(({ request }) => request);
/** Waits for the end of the current event-loop turn, including its end-of-turn callbacks. */
export const tick = () => new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
