/** One process's turn on one stream: from the claim, through the handler's calls, to the release. */

import { RaftKVError } from "../../node/core-api.ts";
import type { StreamRecord } from "./blocks.ts";
import { headKey, type StreamsConnection } from "./connection.ts";
import type { Advance, Lease } from "./leases.ts";
import { readPage } from "./reader.ts";

/** What a handler is told about its records. */
export interface ConsumeContext {
  readonly stream: string;
  /** Aborts if this process has lost the stream to another one, or its node is closing. */
  readonly signal: AbortSignal;
  /** 1, plus the number of failures since the stream last made progress. */
  readonly attempt: number;
}

/** What a turn needs from its consumer. */
export interface TurnPorts {
  readonly connection: StreamsConnection;
  readonly lease: number;
  readonly batchSize: number;
  handle(records: StreamRecord[], context: ConsumeContext): unknown;
  failed(error: unknown, context: ConsumeContext): void;
  isClosing(): boolean;
}

/** After this long, a stream queues behind the others that have entries. */
const TURN_MS = 1_000;
const RENEWALS_PER_LEASE = 3;

/** Holds a stream's lease, and hands its entries to the handler in order. */
export class Turn {
  private readonly ports: TurnPorts;
  private readonly id: string;
  private readonly stream: string;
  private readonly lost = new AbortController();
  private renewal: NodeJS.Timeout | undefined;
  private expiry: NodeJS.Timeout | undefined;
  /** When the lease ends at the earliest, by `performance.now()`. */
  private heldUntil = 0;
  private hasEnded = false;

  constructor(ports: TurnPorts, id: string, stream: string) {
    this.ports = ports;
    this.id = id;
    this.stream = stream;
  }

  /** Tells the handler to stop. */
  abort(): void {
    clearInterval(this.renewal);
    const message = "this process no longer holds the stream, so another may get the same entries";
    this.lost.abort(new RaftKVError("ABORTED", message));
  }

  /** Does nothing if another process has claimed the stream first. */
  async run(): Promise<void> {
    const { connection, lease: leaseMs } = this.ports;
    const startedAt = performance.now();
    const claim = { type: "claim", id: this.id, lease: leaseMs } as const;
    const lease = await connection.command<Lease | null>(headKey(this.stream), claim);
    if (lease === null) return;
    this.renewed(startedAt);
    this.renewal = setInterval(() => this.renew(lease), leaseMs / RENEWALS_PER_LEASE).unref();
    try {
      await this.consume(lease, startedAt + TURN_MS);
    } finally {
      this.hasEnded = true;
      clearInterval(this.renewal);
      clearTimeout(this.expiry);
    }
  }

  private async consume(first: Lease, endsAt: number): Promise<void> {
    const { ports, stream } = this;
    const { signal } = this.lost;
    let records: StreamRecord[] = [];
    for (let lease: Lease | null = first; lease !== null;) {
      const context = { stream, signal, attempt: lease.failures + 1 };
      let done: string = lease.done;
      let next: Advance["next"] = "release";
      try {
        if (records.length === 0) ({ records } = await readPage(ports.connection, stream, done));
        const batch = records.splice(0, ports.batchSize);
        const last = batch.at(-1)?.position;
        // The timer is late if the event loop was blocked.
        const isHeld = !signal.aborted && performance.now() < this.heldUntil;
        if (last !== undefined && isHeld && !ports.isClosing()) {
          await ports.handle(batch, context);
          done = last;
          const mayGoOn = !signal.aborted && !ports.isClosing() && performance.now() < endsAt;
          if (mayGoOn) next = "continue";
        }
      } catch (error) {
        if (!signal.aborted) {
          next = "fail";
          ports.failed(error, context);
        }
      }
      lease = await this.advance(lease, done, next);
      // The stream was removed or restored.
      if (lease?.done !== done) records = [];
    }
  }

  private async advance(
    { token }: Lease,
    done: string,
    next: Advance["next"],
  ): Promise<Lease | null> {
    const { connection, lease } = this.ports;
    const sentAt = performance.now();
    const command = { type: "advance", id: this.id, token, done, next, lease } as const;
    const result = await connection.command<Lease | null>(headKey(this.stream), command);
    if (result !== null) this.renewed(sentAt);
    return result;
  }

  private renew(lease: Lease): void {
    this.advance(lease, lease.done, "renew").then(
      (result) => result === null && !this.hasEnded && this.abort(),
      // The next renewal tries again, until the lease expires.
      () => undefined,
    );
  }

  private renewed(sentAt: number): void {
    if (this.hasEnded) return;
    this.heldUntil = Math.max(this.heldUntil, sentAt + this.ports.lease);
    clearTimeout(this.expiry);
    const leftMs = Math.max(0, this.heldUntil - performance.now());
    this.expiry = setTimeout(() => this.abort(), leftMs).unref();
  }
}
