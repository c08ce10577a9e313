/** Tells leaders the load of the reads that their engines or a lease holder have answered. */
import type { NodeCalls } from "./read-rpc.ts";

/** Takes a `ReadLoadReport`, and returns the milliseconds until the next one is welcome. */
export const READ_LOAD_CALL = "readLoad";
/** The bounds of the time between two reports. */
export const READ_LOAD_INTERVAL_MS = { min: 1_000, max: 20_000 } as const;

/** One process's reads of a leader's shards. Field names are wire format. */
export interface ReadLoadReport {
  /** The time that it covers. */
  readonly spanMs: number;
  /** `missing` counts the reads of missing keys, whose load only the leader knows. */
  readonly shards: readonly (readonly [group: number, load: number, missing: number])[];
}

/**
 * Sends each leader at most one report a second, and none while there are no such reads. Load is
 * an estimate, so a report that fails is not repeated.
 */
export class ReadLoadReporter {
  private readonly calls: NodeCalls;
  private readonly leaderOf: (group: number) => number;
  private readonly unsent = new Map<number, [group: number, load: number, missing: number]>();
  private intervalMs: number = READ_LOAD_INTERVAL_MS.min;

  /** `leaderOf` returns 0 if no other node is known to lead the group. */
  constructor(calls: NodeCalls, leaderOf: (group: number) => number) {
    this.calls = calls;
    this.leaderOf = leaderOf;
  }

  add(group: number, load: number, missing: number): void {
    if (this.unsent.size === 0) {
      const spanMs = this.intervalMs;
      // The node may have closed by then.
      setTimeout(() => this.send(spanMs).catch(() => undefined), spanMs).unref();
    }
    const shard = this.unsent.getOrInsertComputed(group, () => [group, 0, 0]);
    shard[1] += load;
    shard[2] += missing;
  }

  private async send(spanMs: number): Promise<void> {
    const { min, max } = READ_LOAD_INTERVAL_MS;
    const all = [...this.unsent.values()];
    this.unsent.clear();
    const byLeader = Map.groupBy(all, ([group]) => this.leaderOf(group));
    byLeader.delete(0);
    const wishes = [...byLeader].map(async ([node, shards]) => {
      const message = { type: READ_LOAD_CALL, ...({ spanMs, shards } satisfies ReadLoadReport) };
      return Number(await this.calls.call(node, message, min).catch(() => min)) || min;
    });
    this.intervalMs = Math.min(Math.max(min, ...(await Promise.all(wishes))), max);
  }
}
