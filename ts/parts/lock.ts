/** A lock that a process has: it is renewed, and its signal aborted in time, until it is released. */
import { type DelayCloseOptions, RaftKVError } from "../index.ts";
import { HELD } from "./part.ts";

/** What a lock acts through. */
export interface LockPorts {
  readonly key: string;
  readonly token: number;
  /** For how long others leave the lock alone without word of it, in milliseconds. */
  readonly lease: number;
  /** When it was asked for, by `performance.now()`. */
  readonly askedAt: number;
  /** Says that the lock is still in use; `false` if it is not this one's any more. */
  renew(): Promise<boolean>;
  /** Has others get the lock. */
  end(): Promise<void>;
  delayClose(options: DelayCloseOptions): () => void;
}

/** The lock is renewed so many times within its lease. */
const RENEWALS = 4;

/** A lock that this process has. Made by `Locks`. */
export class Lock implements AsyncDisposable {
  /** What is locked. */
  readonly key: string;
  /**
   * Greater than that of everybody who had this lock before. Hand it to whatever you change, and have that
   * refuse lower ones: a process that stood still may go on with a lock that another one has by now.
   */
  readonly token: number;
  /** Aborted before another process can have the lock, unless it was released. */
  readonly signal: AbortSignal;
  private readonly ports: LockPorts;
  private readonly lost = new AbortController();
  private readonly renewing: NodeJS.Timeout;
  /** Its node need not wait for it any more. */
  private readonly done: () => void;
  private losing: NodeJS.Timeout | undefined;
  private released: Promise<void> | undefined;

  /** @internal made by `Locks`. @throws `CLOSED` */
  constructor(ports: LockPorts) {
    this.done = ports.delayClose({ stop: () => this.abort() });
    this.ports = ports;
    this.key = ports.key;
    this.token = ports.token;
    this.signal = this.lost.signal;
    // None of its timers holds the process alive: that is the node's business.
    this.renewing = setInterval(() => this.renew(), ports.lease / RENEWALS).unref();
    this.keep(ports.askedAt);
  }

  /** Has the next one get the lock; resolves once it can. Repeated calls are harmless. */
  release(): Promise<void> {
    this.released ??= this.ports.end().finally(this.done);
    this.stop();
    return this.released;
  }

  /** Releases the lock: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  private async renew(): Promise<void> {
    const askedAt = performance.now();
    try {
      if (await this.ports.renew()) this.keep(askedAt);
      else this.lose();
    } catch (error) {
      // The next one may reach the cluster in time; but a node that is closed sends none any more.
      if (!isPassing(error)) this.lose();
    }
  }

  /** It is this process's, counted from when that was asked for. */
  private keep(askedAt: number): void {
    if (this.released !== undefined || this.signal.aborted) return;
    clearTimeout(this.losing);
    const left = askedAt + this.ports.lease * HELD - performance.now();
    this.losing = setTimeout(() => this.lose(), left).unref();
  }

  private lose(): void {
    if (this.released === undefined) this.done();
    this.abort();
  }

  private abort(): void {
    if (this.released !== undefined) return;
    this.stop();
    const message = `The lock ${JSON.stringify(this.key)} may be another process's now.`;
    this.lost.abort(new RaftKVError("TIMEOUT", message));
  }

  private stop(): void {
    clearInterval(this.renewing);
    clearTimeout(this.losing);
  }
}

/** Whether a command that failed with this may succeed later. */
export function isPassing(error: unknown): boolean {
  return error instanceof RaftKVError && error.action === "retry";
}
