/** Carries bytes between processes, for channels and the socket.io adapter. */

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { escapeControls } from "../base/escape.ts";
import { scheduler } from "../base/flow/scheduler.ts";
import { type Keyspace, RaftKVError, type Watch } from "../node/core-api.ts";
import { type Message, messagesModule } from "./messages-module.ts";
import { type PartOptions, withKv } from "./part.ts";

type MessagesKeyspace = Keyspace<string, readonly Message[], null, null, null>;

/** Receives the messages of a topic. */
export type Listener = (content: Uint8Array) => void;

/** A message in the send buffer. `settle` gets the error if it was lost. */
interface Outgoing {
  readonly message: Message;
  readonly settle: (error?: unknown) => void;
}

/** The size limit of a batch. A larger message is sent alone. */
const BATCH_BYTES_MAX = 1_048_576;
/** The size limit of the send buffer. */
const WAITING_BYTES_MAX = 64 * 1_048_576;
/** Counted for each message besides its topic and content, so that small ones are limited too. */
const MESSAGE_OVERHEAD_BYTES = 64;
/** Nobody can listen to this topic. */
const RESTART_TOPIC = "";
const RETRY_MS = 1_000;
const CLOSED: ReadonlySet<string> = new Set(["CLOSED", "NOT_ACTIVE"]);
/** The prefix of this process's senders, whose messages share one sequence of numbers. */
const LOCAL_PREFIX: string = randomUUID();
let nextNumber = 0;

/** The `Messages` of one node or client on one keyspace. */
class Peers {
  /** Starts the names of their senders. */
  readonly prefix: string = LOCAL_PREFIX + randomUUID().slice(-12);
  /** Those that have listeners. */
  readonly listening: Set<Messages> = new Set();
}

/** By `kv` and keyspace name. */
const allPeers = new WeakMap<object, Map<string, Peers>>();

/**
 * Delivers messages by topic to all processes, including the sender: at most once, and in order per
 * sender. A stalled or partitioned process may miss some.
 *
 * Each sender writes its latest batch to its own key, and subscribers watch the keyspace. A sender
 * has one command in flight at a time, so each batch appears as a separate change. A sender hands
 * its committed batches to its own node's listeners directly, because their watch may be restarting.
 */
export class Messages {
  private readonly keyspace: MessagesKeyspace;
  private readonly peers: Peers;
  private readonly sender: string;
  /** By topic, each listener with the number of the first local message that it gets. */
  private readonly listeners = new Map<string, Map<Listener, number>>();
  private readonly onGap: () => void;
  private readonly closed = new AbortController();
  private readonly waiting: Outgoing[] = [];
  private waitingBytes = 0;
  /** Resolves when all buffered messages have been sent or lost. */
  private last: Promise<void> = Promise.resolve();
  /** Whether a flush is scheduled but not started, and so will include new messages. */
  private isFlushScheduled = false;
  private isFailing = false;
  /** Resumes a watch that was suspended for lack of listeners. */
  private resume: (() => void) | undefined;

  /** @internal Created by `openMessages`. */
  constructor(
    keyspace: MessagesKeyspace,
    onGap: () => void = () => undefined,
    peers: Peers = new Peers(),
  ) {
    this.keyspace = keyspace;
    this.peers = peers;
    this.sender = peers.prefix + randomUUID().slice(-12);
    this.onGap = onGap;
  }

  /**
   * Subscribes to a topic. Returns a function that unsubscribes.
   *
   * The watch lags behind the senders, so the listener also gets messages that are still in flight.
   * `skipsEarlier` omits those of this process. For another process, only synchronized clocks could
   * tell them from later ones, which must not be lost.
   */
  listen(topic: string, listener: Listener, { skipsEarlier = false } = {}): () => void {
    const listeners = this.listeners.get(topic) ?? new Map<Listener, number>();
    this.listeners.set(topic, listeners.set(listener, skipsEarlier ? nextNumber : 0));
    this.peers.listening.add(this);
    this.resume?.();
    this.resume = undefined;
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.listeners.delete(topic);
      if (this.listeners.size === 0) this.peers.listening.delete(this);
    };
  }

  /** Publishes a message. Losses are reported as process warnings. @throws `OVERLOADED` */
  send(topic: string, content: Uint8Array): void {
    try {
      this.enqueue(topic, content, this.reportOutcome);
    } catch (error) {
      this.reportOutcome(error);
      throw error;
    }
  }

  /** Publishes a message, and resolves once it is committed. */
  publish(topic: string, content: Uint8Array): Promise<void> {
    const send = () =>
      new Promise<void>((resolve, reject) => {
        this.enqueue(topic, content, (error) => (error === undefined ? resolve() : reject(error)));
      });
    return this.keyspace.traceWrite("publish", send);
  }

  /** Ends the watch, and waits for the messages published so far. */
  close(): Promise<void> {
    this.listeners.clear();
    this.peers.listening.delete(this);
    this.closed.abort();
    return this.sent();
  }

  private enqueue(topic: string, content: Uint8Array, settle: Outgoing["settle"]): void {
    const message: Message = [topic, content, nextNumber++];
    if (this.waitingBytes + bytesOf(message) > WAITING_BYTES_MAX) {
      const problem = "More messages wait than can be sent: send fewer, or smaller ones.";
      throw new RaftKVError("OVERLOADED", problem, {
        budget: "message_bytes",
        outcome: "not applied",
      });
    }
    this.waiting.push({ message, settle });
    this.waitingBytes += bytesOf(message);
    if (this.isFlushScheduled) return;
    this.isFlushScheduled = true;
    // Messages published in the same tick form one batch.
    this.last = this.last.then(() => this.flush());
    void this.keyspace.beforeClose(this.last);
  }

  /** Waits for the messages published so far. Waiting for later ones too might never end. */
  sent(): Promise<void> {
    return this.last;
  }

  /** Starts the watch and resolves once it is live. @throws The errors of `Keyspace.command`. */
  async open(): Promise<void> {
    // This key guarantees an initial event, which shows that the watch has started.
    await this.keyspace.command(this.sender, []);
    await new Promise<void>((begun, failed) => void this.runWatch(begun, failed));
  }

  private async flush(): Promise<void> {
    this.isFlushScheduled = false;
    for (let left = this.waiting.length; left > 0;) {
      const batch = this.nextBatch();
      left -= batch.length;
      const messages = batch.map(({ message }) => message);
      const error = await this.keyspace.command(this.sender, messages).catch((it: unknown) => it);
      for (const { settle } of batch) settle(error ?? undefined);
      if (error !== null) continue;
      for (const peer of [...this.peers.listening]) await peer.deliver(this.sender, messages);
    }
  }

  /** Warns of the first loss since the last successful send. socket.io swallows thrown errors. */
  private readonly reportOutcome = (error?: unknown): void => {
    if (error !== undefined && !this.isFailing) warn(error);
    this.isFailing = error !== undefined;
  };

  private nextBatch(): readonly Outgoing[] {
    let [count, bytes] = [0, 0];
    for (const { message } of this.waiting) {
      if (count > 0 && bytes + bytesOf(message) > BATCH_BYTES_MAX) break;
      count++;
      bytes += bytesOf(message);
    }
    this.waitingBytes -= bytes;
    return this.waiting.splice(0, count);
  }

  /** Runs the watch. Calls `begun` on each event, or `failed` if it fails before the first. */
  private async runWatch(begun: () => void, failed: (error: unknown) => void): Promise<void> {
    const { signal } = this.closed;
    let hasBegun = false;
    for (let from = ""; !signal.aborted;) {
      let changes: Watch<string, readonly Message[]> | undefined;
      let hasGap: boolean = hasBegun && from === "";
      try {
        // As in `open`. The gap is over, and can be reported, once the watch is known to run.
        if (hasGap) await this.publish(RESTART_TOPIC, new Uint8Array(0));
        changes = this.keyspace.watch(from === "" ? { present: true, signal } : { from, signal });
        for await (const { key, after, isPresent } of changes) {
          if (hasGap) this.onGap();
          [hasBegun, hasGap] = [true, false];
          begun();
          if (!isPresent && !key.startsWith(this.peers.prefix))
            await this.deliver(key, after ?? []);
        }
      } catch (error) {
        if (!hasBegun) return failed(error);
        if (signal.aborted) return;
        // Resume from the token once: a node that left the cluster is served again immediately.
        // After a longer outage the missed messages are obsolete.
        const token = changes?.token ?? "";
        from = isClosed(error) && this.listeners.size > 0 && token !== from ? token : "";
        // The watch fell behind, or the node is closed and may be reactivated.
        await this.waitBeforeRetry(isClosed(error));
      }
    }
  }

  /** Waits before a retry. A timer would retain a closed node, so that needs a listener. */
  private waitBeforeRetry(isNodeClosed: boolean): Promise<void> {
    if (this.listeners.size > 0 || !isNodeClosed) return sleep(RETRY_MS, undefined, { ref: false });
    return new Promise((resolve) => {
      this.resume = resolve;
    });
  }

  /** Yields between messages, because a large batch for many listeners would block the process. */
  private async deliver(sender: string, messages: readonly Message[]): Promise<void> {
    for (const [topic, content, number = 0] of messages) {
      const listeners = this.listeners.get(topic);
      if (listeners === undefined) continue;
      for (const [listener, first] of listeners) {
        if (number < first && sender.startsWith(LOCAL_PREFIX)) continue;
        // Deferred, so that a throwing listener cannot end the watch.
        queueMicrotask(() => listener(content));
      }
      await scheduler.yieldIfDue();
    }
  }
}

/** Opens messaging on the named keyspace. @throws The errors of `openKeyspace`. */
export async function openMessages(
  name: string,
  options: PartOptions,
  onGap?: () => void,
): Promise<Messages> {
  // Messages need not survive a power failure.
  const unflushed = { durability: "buffered" } as const;
  const messages = await withKv(options, async (kv) => {
    const keyspace = await kv.openKeyspace(name, messagesModule, null, options.policy, unflushed);
    const byName = allPeers.getOrInsertComputed(kv, () => new Map());
    const peers = byName.getOrInsertComputed(name, () => new Peers());
    return new Messages(keyspace, onGap, peers);
  });
  await messages.open();
  return messages;
}

function bytesOf([topic, content]: Message): number {
  return MESSAGE_OVERHEAD_BYTES + topic.length + content.length;
}

function isClosed(error: unknown): boolean {
  return error instanceof RaftKVError && CLOSED.has(error.code);
}

function warn(error: unknown): void {
  // Loss is expected when the application has closed the node.
  if (isClosed(error)) return;
  const message = `Messages did not reach the other processes: ${error}`;
  process.emitWarning(escapeControls(message), "RaftKV");
}
