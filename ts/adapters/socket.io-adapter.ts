/**
 * An adapter for socket.io, by which the servers of all processes are one:
 *
 *     const io = new Server(httpServer, { adapter: await openSocketAdapter("sockets") });
 */
import { randomUUID } from "node:crypto";
import { deserialize, serialize } from "node:v8";
import type { Namespace } from "socket.io";
import {
  ClusterAdapterWithHeartbeat,
  type ClusterMessage,
  type ClusterResponse,
  type Offset,
  type ServerId,
} from "socket.io-adapter";
import { checkOptions, checkTime, invalid, refused } from "../parts/given.ts";
import type { PartOptions } from "../parts/index.ts";
import { type Messages, openMessages } from "../parts/messages.ts";

/** What an adapter is opened with. */
export interface SocketAdapterOptions extends PartOptions {
  /** After so many milliseconds without a message a process says that it is there. Default 5,000. */
  readonly heartbeatInterval?: number | undefined;
  /** After so many milliseconds without a message a process is taken for dead. Default 10,000. */
  readonly heartbeatTimeout?: number | undefined;
}

/** What the option `adapter` of a socket.io server takes: gives each namespace its adapter. */
export type SocketAdapters = (namespace: Namespace) => SocketAdapter;

interface Heartbeats {
  readonly heartbeatInterval: number;
  readonly heartbeatTimeout: number;
}

const HEARTBEATS: Heartbeats = { heartbeatInterval: 5_000, heartbeatTimeout: 10_000 };

/** See the head of this file. One is made for each namespace by what `openSocketAdapter` gives. */
export class SocketAdapter extends ClusterAdapterWithHeartbeat {
  private readonly messages: Messages;
  private readonly endings: readonly (() => void)[];

  /** @internal made by what `openSocketAdapter` gives */
  constructor(namespace: Namespace, messages: Messages, heartbeats: Heartbeats) {
    super(namespace, heartbeats);
    this.messages = messages;
    this.endings = [
      messages.listen(namespace.name, (content) => this.onMessage(decoded(content))),
      messages.listen(this.uid, (content) => this.onResponse(decoded(content))),
    ];
    // Up to 4.8.1 socket.io does not. A second call only asks the others once more.
    this.init();
  }

  /** Called by socket.io when its server closes; resolves once the others know. */
  override async close(): Promise<void> {
    super.close();
    for (const end of this.endings) end();
    await this.messages.sent();
  }

  /** Does not wait for the message to be sent: the clients of this process get it at once. */
  protected override async doPublish(message: ClusterMessage): Promise<Offset> {
    this.messages.send(message.nsp, encoded(message));
    return "";
  }

  protected override async doPublishResponse(
    requester: ServerId,
    response: ClusterResponse,
  ): Promise<void> {
    this.messages.send(requester, encoded(response));
  }
}

/**
 * Opens an adapter; messages pass through a keyspace of this name, which all processes open.
 *
 * @throws `INVALID_OPTION`, and as `openKeyspace`
 */
export async function openSocketAdapter(
  name: string,
  options: SocketAdapterOptions = {},
): Promise<SocketAdapters> {
  const heartbeats = heartbeatsOf(options);
  const messages = await openMessages(name, options);
  // No arrow function: socket.io calls it with `new`.
  function adapterOf(namespace: Namespace): SocketAdapter {
    if (namespace.server._opts.connectionStateRecovery) {
      const why = "raft-kv does not keep what clients have missed";
      throw refused(`Leave the server's option connectionStateRecovery out: ${why}.`);
    }
    return new SocketAdapter(namespace, messages, heartbeats);
  }
  return adapterOf;
}

function heartbeatsOf(options: SocketAdapterOptions): Heartbeats {
  checkOptions(options, ["kv", "policy", ...Object.keys(HEARTBEATS)]);
  const { heartbeatInterval = HEARTBEATS.heartbeatInterval } = options;
  const { heartbeatTimeout = HEARTBEATS.heartbeatTimeout } = options;
  const interval = checkTime("option heartbeatInterval", heartbeatInterval);
  const timeout = checkTime("option heartbeatTimeout", heartbeatTimeout);
  if (timeout > interval) return { heartbeatInterval: interval, heartbeatTimeout: timeout };
  throw invalid("The option heartbeatTimeout", timeout, `above heartbeatInterval, ${interval}`);
}

/** A message as the clients of this process get it: what JSON keeps, and bytes as they are. */
function encoded(message: ClusterMessage | ClusterResponse): Uint8Array {
  const bytes: unknown[] = [];
  // Stands for bytes. No message has it by itself.
  const mark = randomUUID();
  const text = JSON.stringify(message, function (this: Record<string, unknown>, name, value) {
    const given = this[name];
    const isBytes = given instanceof ArrayBuffer || ArrayBuffer.isView(given);
    return isBytes ? { [mark]: bytes.push(given) - 1 } : value;
  });
  return serialize([text, mark, bytes]);
}

function decoded<Message extends ClusterMessage | ClusterResponse>(content: Uint8Array): Message {
  const [text, mark, bytes] = deserialize(content);
  const restored = (_name: string, value: unknown) => {
    const isMarked = typeof value === "object" && value !== null && mark in value;
    return isMarked ? bytes[(value as Record<string, number>)[mark] as number] : value;
  };
  return JSON.parse(text, bytes.length > 0 ? restored : undefined);
}
