/** Tells a process's workers which of their jobs have been cancelled or recalled. */
import { pause } from "../../base/flow/deadline.ts";
import { isTerminal } from "../part-calls.ts";
import { CANCELLED_KEY, type Summary } from "./archive/keys.ts";
import type { QueueConnection } from "./connection.ts";
import type { CancelledJobs } from "./ended-jobs.ts";

/** Receives cancelled deliveries, also those of other workers and some more than once. */
export type CancellationListener = (cancelled: CancelledJobs) => void;

/** The TTL of the notification key. */
const NOTIFICATION_MS = 3_600_000;
const RETRY_MS = 1_000;

/**
 * Follows the head's ring of cancelled deliveries. Waiting on the head itself would cost a query per
 * change of a busy queue, so the canceller notifies the workers through a key of its own. If it dies
 * before that, they find out with their next command or renewal.
 */
export class Cancellations {
  private readonly connection: QueueConnection;
  private readonly listeners = new Set<CancellationListener>();
  private following: AbortController | undefined;
  /** The position that has been read, and the one from which the next read must start, if any. */
  private position = 0;
  private wanted: number | undefined;
  private isReading = false;

  constructor(connection: QueueConnection) {
    this.connection = connection;
  }

  /** Notifies the workers of all processes. Never rejects. */
  async announce(): Promise<void> {
    const value = { version: Math.random() };
    const command = { type: "put", value, endsAt: Date.now() + NOTIFICATION_MS } as const;
    await this.connection.keyspace.command(CANCELLED_KEY, command).catch(() => {});
  }

  /** Adds a listener, and returns a function that removes it. */
  listen(listener: CancellationListener): () => void {
    this.listeners.add(listener);
    if (this.following === undefined) {
      this.following = new AbortController();
      void this.follow(this.following.signal);
    }
    return () => {
      if (!this.listeners.delete(listener) || this.listeners.size > 0) return;
      this.following?.abort("over");
      this.following = undefined;
    };
  }

  /**
   * Accounts for the position in a reply to a worker. An earlier one is read again, because the
   * worker did not know the reply's jobs when their cancellations were delivered.
   */
  seen(position: number): void {
    if (position !== this.position) this.check(position);
  }

  /** Reads the new cancellations, and those from a position on. */
  check(from: number = Number.POSITIVE_INFINITY): void {
    this.wanted = Math.min(this.wanted ?? from, from);
    if (!this.isReading) void this.read();
  }

  private async read(): Promise<void> {
    this.isReading = true;
    while (this.wanted !== undefined) {
      this.position = Math.min(this.position, this.wanted);
      this.wanted = undefined;
      const request = { view: "cancelled", after: this.position } as const;
      // After a failure, the next check starts at the same position.
      const { cancelled } = (await this.connection.view(request).catch(() => undefined)) ?? {};
      if (cancelled === undefined) continue;
      this.position = cancelled.position;
      for (const listener of this.listeners) listener(cancelled);
    }
    this.isReading = false;
  }

  private async follow(signal: AbortSignal): Promise<void> {
    const { keyspace } = this.connection;
    const versionOf = (summary: unknown) => (summary as Summary | undefined)?.version;
    for (let version: number | undefined; !signal.aborted;) {
      try {
        const hasChanged = (summary: unknown) => versionOf(summary) !== version;
        const wait = { signal, isAwaited: hasChanged };
        version = versionOf(await keyspace.waitInBackground(CANCELLED_KEY, "summary", wait));
        this.check();
      } catch (error) {
        if (isTerminal(error)) return;
        await pause(RETRY_MS, signal, true);
      }
    }
  }
}
