/** `raft-kv/socket.io-adapter`: connects the socket.io servers of all processes. */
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
import {
  checkArguments,
  checkDuration,
  checkOptions,
  invalidOption,
  optionError,
} from "../base/validation.ts";
import type { PartOptions } from "../parts/index.ts";
import { type Messages, openMessages } from "../parts/messages.ts";

/** Options of {@link openSocketAdapter}. */
export interface SocketAdapterOptions extends PartOptions {
  /** Milliseconds of silence after which a process sends a heartbeat. Default: 5,000. */
  readonly heartbeatInterval?: number | undefined;
  /** Milliseconds of silence after which a process is presumed dead. Default: 10,000. */
  readonly heartbeatTimeout?: number | undefined;
}

/** The factory for a socket.io server's `adapter` option. */
export type SocketAdapters = (namespace: Namespace) => SocketAdapter;

interface Heartbeats {
  readonly heartbeatInterval: number;
  readonly heartbeatTimeout: number;
}

const HEARTBEATS: Heartbeats = { heartbeatInterval: 5_000, heartbeatTimeout: 10_000 };

if (ClusterAdapterWithHeartbeat === undefined) {
  throw optionError("This adapter needs socket.io-adapter 2.5.3 or later. Upgrade socket.io.");
}

/** The cluster adapter of one namespace. See {@link openSocketAdapter}. */
export class SocketAdapter extends ClusterAdapterWithHeartbeat {
  private readonly messages: Messages;
  private readonly subscriptions: readonly (() => void)[];

  /** @internal Created by the factory that `openSocketAdapter` returns. */
  constructor(namespace: Namespace, messages: Messages, heartbeats: Heartbeats) {
    super(namespace, heartbeats);
    this.messages = messages;
    this.subscriptions = [
      messages.listen(namespace.name, (content) => this.onMessage(decode(content))),
      messages.listen(this.uid, (content) => this.onResponse(decode(content))),
    ];
    // socket.io up to 4.8.1 does not call `init`. A second call only repeats the announcement.
    this.init();
  }

  /** Called by socket.io when its server closes. Resolves once pending messages are sent. */
  override async close(): Promise<void> {
    super.close();
    for (const unsubscribe of this.subscriptions) unsubscribe();
    await this.messages.sent();
  }

  /** Does not await the send, so local clients get the message immediately. */
  protected override async doPublish(message: ClusterMessage): Promise<Offset> {
    this.messages.send(message.nsp, encode(message));
    return "";
  }

  protected override async doPublishResponse(
    requester: ServerId,
    response: ClusterResponse,
  ): Promise<void> {
    this.messages.send(requester, encode(response));
  }
}

/**
 * Opens an adapter that makes the socket.io servers of all processes act as one.
 *
 * @param name - The keyspace that carries the messages. All processes must use the same name.
 * @param options - The heartbeat settings and the node to use.
 * @returns The value for the server's `adapter` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const io = new Server(httpServer, { adapter: await openSocketAdapter("sockets") });
 * ```
 */
export async function openSocketAdapter(
  name: string,
  options: SocketAdapterOptions = {},
): Promise<SocketAdapters> {
  checkArguments(arguments, "openSocketAdapter(name, options)");
  const heartbeats = resolveHeartbeats(options);
  const messages = await openMessages(name, options);
  // Not an arrow function, because socket.io calls it with `new`.
  function adapterOf(namespace: Namespace): SocketAdapter {
    if (namespace.server._opts.connectionStateRecovery) {
      const why = "raft-kv does not retain missed messages";
      throw optionError(`Remove the server option connectionStateRecovery: ${why}.`);
    }
    return new SocketAdapter(namespace, messages, heartbeats);
  }
  return adapterOf;
}

function resolveHeartbeats(options: SocketAdapterOptions): Heartbeats {
  checkOptions(options, ["kv", "policy", ...Object.keys(HEARTBEATS)]);
  const { heartbeatInterval = HEARTBEATS.heartbeatInterval } = options;
  const { heartbeatTimeout = HEARTBEATS.heartbeatTimeout } = options;
  const interval = checkDuration("option heartbeatInterval", heartbeatInterval);
  const timeout = checkDuration("option heartbeatTimeout", heartbeatTimeout);
  if (timeout > interval) return { heartbeatInterval: interval, heartbeatTimeout: timeout };
  throw invalidOption(
    "The option heartbeatTimeout",
    timeout,
    `above heartbeatInterval, ${interval}`,
  );
}

/** Encodes a message as local clients receive it: JSON, with binary data preserved. */
function encode(message: ClusterMessage | ClusterResponse): Uint8Array {
  const bytes: unknown[] = [];
  // A random placeholder key for binary data, which cannot collide with message content.
  const placeholder = randomUUID();
  const text = JSON.stringify(message, function (this: Record<string, unknown>, name, value) {
    const given = this[name];
    const isBytes = given instanceof ArrayBuffer || ArrayBuffer.isView(given);
    return isBytes ? { [placeholder]: bytes.push(given) - 1 } : value;
  });
  return serialize([text, placeholder, bytes]);
}

function decode<Message extends ClusterMessage | ClusterResponse>(content: Uint8Array): Message {
  const [text, placeholder, bytes] = deserialize(content);
  const restored = (_name: string, value: unknown) => {
    const isPlaceholder = typeof value === "object" && value !== null && placeholder in value;
    return isPlaceholder ? bytes[(value as Record<string, number>)[placeholder] as number] : value;
  };
  return JSON.parse(text, bytes.length > 0 ? restored : undefined);
}
