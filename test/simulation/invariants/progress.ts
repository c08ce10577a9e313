/**
 * Nobody starves: while every group has a healthy majority, each caller and worker completes
 * something every few seconds (docs/internals/guarantees.md).
 */
import { DEFAULT_CALL_MS } from "../../../ts/calls/call.ts";
import type { SimulatedGroup } from "../group.ts";

/** Covers a failover, and the recovery of a dead process's locks or leases. */
export const STALL_MS_MAX = 5_000;

/** A caller or a worker. */
export interface Participant {
  readonly name: string;
  /** Whether it has something to do, and its process runs. */
  isBusy(): boolean;
}

/** Tracks how long each participant has been busy in a healthy cluster without a success. */
export class ProgressChecker {
  /** The longest such stall, in milliseconds. */
  longest = 0;
  private readonly stalledSince = new Map<Participant, number>();
  private readonly clock: { readonly now: number };
  private excusedUntil = 0;

  constructor(clock: { readonly now: number }) {
    this.clock = clock;
  }

  /** Adds a participant. Returns the function that it calls after each success. */
  track(participant: Participant): () => void {
    const completed = () => void this.stalledSince.set(participant, this.clock.now);
    completed();
    return completed;
  }

  poll(groups: readonly SimulatedGroup[], losesMessages: boolean): void {
    const { now } = this.clock;
    // The caller of a lost RPC waits for the reply until its call times out.
    if (losesMessages) this.excusedUntil = now + DEFAULT_CALL_MS;
    const isHealthy =
      now >= this.excusedUntil &&
      groups.every((it) => it.majoritySince <= now && it.boundVoters.length > 0);
    for (const [participant, since] of this.stalledSince) {
      if (!isHealthy || !participant.isBusy()) {
        this.stalledSince.set(participant, now);
        continue;
      }
      const stall = Math.round(now - since);
      this.longest = Math.max(this.longest, stall);
      if (stall > STALL_MS_MAX)
        throw new Error(`${participant.name} has completed nothing for ${stall} ms`);
    }
  }
}
