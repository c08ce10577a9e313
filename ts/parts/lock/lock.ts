/** A held lock and the renewal of its lease. */

import { isTransient } from "../../base/errors.ts";
import { timerDelay } from "../../base/flow/deadline.ts";
import { LEASE_SAFE_RATIO } from "../../base/limits.ts";
import { CLEANUP, guardArguments } from "../../calls/argument-guards.ts";
import { type DelayCloseOptions, RaftKVError } from "../../node/core-api.ts";

/** The dependencies of a `Lock`. */
export interface LockPorts {
  readonly key: string;
  readonly token: number;
  /** The lease duration in milliseconds. */
  readonly lease: number;
  /** When the acquire command was sent, by `performance.now()`. */
  readonly askedAt: number;
  /** Renews the lease. Returns `false` if the lock was lost. */
  renew(): Promise<boolean>;
  /** Releases the lock. */
  end(): Promise<void>;
  delayClose(options: DelayCloseOptions): () => void;
}

/** Renewals per lease period. */
const RENEWALS = 4;

/** A lock held by this process and renewed until it is released. Created by `Locks`. */
export class Lock implements AsyncDisposable {
  /** An own property, so that spreading a lock keeps it. One getter keeps all locks in one shape. */
  private static readonly signalProperty: PropertyDescriptor = {
    get(this: Lock): AbortSignal {
      this.lost ??= new AbortController();
      if (this.isAborted) this.abortSignal();
      return this.lost.signal;
    },
    enumerable: true,
    configurable: true,
  };

  /** The locked key. */
  readonly key: string;
  /**
   * A fencing token, greater than that of every previous holder. Pass it to the resources you
   * modify and have them reject lower tokens: a stalled process may resume after losing the lock.
   */
  readonly token: number;
  /**
   * Aborted before another process can acquire the lock, unless it was released first. Renewals
   * then continue while the lease is valid, unless the lock came from `acquire` or `tryAcquire` and
   * this property was read.
   */
  declare readonly signal: AbortSignal;
  private readonly ports: LockPorts;
  /** Created when `signal` is first read. */
  private lost: AbortController | undefined;
  private isAborted = false;
  private readonly renewalTimer: NodeJS.Timeout;
  /** Stops delaying the node's `close()`. */
  private readonly done: () => void;
  /** Set from the first renewal on. Most locks are released before it. */
  private expiryTimer: NodeJS.Timeout | undefined;
  private isReleaseCertain = false;
  private released: Promise<void> | undefined;

  /** @internal Created by `Locks`. @throws `CLOSED` */
  constructor(ports: LockPorts) {
    this.done = ports.delayClose({ stop: () => this.abort() });
    this.ports = ports;
    this.key = ports.key;
    this.token = ports.token;
    Object.defineProperty(this, "signal", Lock.signalProperty);
    // Only the node keeps the process alive.
    this.renewalTimer = setInterval(() => this.tick(), ports.lease / RENEWALS).unref();
  }

  /**
   * Releases the lock. Repeated calls are harmless.
   *
   * @returns A promise that never rejects. If the cluster is unreachable, the lease expires
   *   instead.
   */
  release(): Promise<void> {
    this.released ??= this.ports.end().finally(this.done);
    this.stop();
    return this.released;
  }

  /** Releases the lock: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  /** @internal Keeps renewing after the signal has aborted, because `release` will be called. */
  renewUntilReleased(): void {
    this.isReleaseCertain = true;
  }

  /** The first tick is not after the deadline, because a grant takes at most half the lease. */
  private tick(): void {
    if (this.expiryTimer === undefined) this.extend(this.ports.askedAt);
    // The signal's listeners may have released the lock.
    if (this.released === undefined) void this.renew();
  }

  private async renew(): Promise<void> {
    if (this.isAbandoned) return this.lose();
    const askedAt = performance.now();
    try {
      if (await this.ports.renew()) this.extend(askedAt);
      else this.lose();
    } catch (error) {
      // After a transient error, the next renewal may still succeed in time.
      if (!isTransient(error)) this.lose();
    }
  }

  /** Extends the local deadline, measured from when the command was sent. */
  private extend(askedAt: number): void {
    if (this.released !== undefined || this.isAborted) return;
    clearTimeout(this.expiryTimer);
    const left = askedAt + this.ports.lease * LEASE_SAFE_RATIO - performance.now();
    if (left <= 0) this.markOverdue();
    else this.expiryTimer = setTimeout(() => this.markOverdue(), timerDelay(left)).unref();
  }

  /** The lease may still be valid and its holder still at work, so renewals normally continue. */
  private markOverdue(): void {
    this.abortSignal();
    if (this.isAbandoned) this.lose();
  }

  /** Whether the holder has been told to stop, and may therefore never call `release`. */
  private get isAbandoned(): boolean {
    return this.isAborted && this.lost !== undefined && !this.isReleaseCertain;
  }

  private lose(): void {
    if (this.released === undefined) this.done();
    this.abort();
  }

  private abort(): void {
    if (this.released !== undefined) return;
    this.stop();
    this.abortSignal();
  }

  private abortSignal(): void {
    this.isAborted = true;
    if (this.lost === undefined || this.lost.signal.aborted) return;
    const message = `The lock ${JSON.stringify(this.key)} may now be held by another process. Stop the work that it protects.`;
    this.lost.abort(new RaftKVError("TIMEOUT", message));
  }

  private stop(): void {
    clearInterval(this.renewalTimer);
    clearTimeout(this.expiryTimer);
  }
}

guardArguments(Lock, "lock", {
  release: CLEANUP,
});
