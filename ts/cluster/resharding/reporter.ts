/** Reports the statistics of locally led shards to the directory. */

import { loadRatio, type SplitMergePolicyFields } from "../../base/policy.ts";
import type { ReportedShard } from "../directory/commands.ts";
import type { Cancel, Clock } from "./ports.ts";

/** Intervals after which unchanged shards are compared with the directory's records. */
export const FULL_REPORT_INTERVALS = 10;
/** Minimum interval between a node's statistics reports. */
export const REPORT_PAUSE_MS = 100;
/** Shards per statistics report. */
export const SHARDS_PER_REPORT = 500;

/** A shard's current statistics. `load` is the amount since the previous sample. */
export type ShardSample = ReportedShard;

/** The reporter's dependencies. */
export interface ReporterPorts extends Clock {
  /** Samples all locally led shards and resets their load counters. */
  takeFigures(): readonly ShardSample[];
  /** The policy of a keyspace, when it is known here. */
  policy(keyspace: string): SplitMergePolicyFields | undefined;
  /** The shard's statistics as recorded in the directory, if any. */
  recorded(shard: ShardSample): Pick<ShardSample, "keys" | "size" | "load"> | undefined;
  /** Sends a report. Resolves to the names of the shards whose statistics were accepted. */
  report(shards: readonly ReportedShard[]): Promise<readonly string[]>;
}

interface ReportState {
  /** The last report that the directory accepted. */
  accepted: ReportedShard | null;
  /** Whether the shard was above a threshold when it was last reported. */
  isAboveThreshold: boolean;
  /** Load accumulated by early reports in the current interval. */
  carried: number;
  /** Load of the interval before. */
  previous: number;
  /** Whether the measurement covers only part of the current interval. */
  isPartial: boolean;
  /** Where its range ended. */
  end: number;
}

const NOTHING_TO_CANCEL: Cancel = () => undefined;

/**
 * Reports every interval, and early when a shard crosses a policy threshold. Load is always
 * expressed per interval. Unchanged shards are omitted, so that an idle directory can quiesce.
 * Statistics that the directory has discarded are restored periodically.
 */
export class StatisticsReporter {
  private readonly ports: ReporterPorts;
  private readonly interval: number;
  private readonly shards = new Map<string, ReportState>();
  private running = false;
  private sending = false;
  /** Whether a report was skipped because another was in flight. */
  private isReportPending = false;
  private intervalStart = 0;
  private lastReport = Number.NEGATIVE_INFINITY;
  private intervals = 0;
  private cancelInterval: Cancel = NOTHING_TO_CANCEL;
  private cancelEarly: Cancel | null = null;

  constructor(ports: ReporterPorts, options: { readonly statsCollectionInterval: number }) {
    this.ports = ports;
    this.interval = options.statsCollectionInterval;
  }

  start(): void {
    if (this.running) return;
    this.running = true;
    this.intervalStart = this.ports.elapsed();
    this.nextInterval();
    this.reportSoon();
  }

  stop(): void {
    this.running = false;
    this.cancelInterval();
    this.cancelEarly?.();
    this.cancelEarly = null;
    this.shards.clear();
  }

  /** To be called when commands were applied to a shard that this node leads; cheap. */
  applied(keyspace: string, name: string, keys: number, size: number, load: number): void {
    const policy = this.ports.policy(keyspace);
    const known = this.shards.get(name);
    if (policy === undefined || known?.isAboveThreshold === true) return;
    const counted = load + (known?.carried ?? 0);
    if (loadRatio(policy, { keys, size, load: counted }) > 1) this.reportSoon();
  }

  /** The directory no longer knows that a shard is above a threshold. */
  outdated(name: string): void {
    const known = this.shards.get(name);
    if (known !== undefined) known.isAboveThreshold = false;
  }

  /** Schedules an early report, respecting the minimum pause between reports. */
  reportSoon(): void {
    if (!this.running || this.cancelEarly !== null) return;
    const wait = Math.max(0, this.lastReport + REPORT_PAUSE_MS - this.ports.elapsed());
    this.cancelEarly = this.ports.schedule(Math.ceil(wait), () => {
      this.cancelEarly = null;
      void this.report(false);
    });
  }

  private nextInterval(): void {
    this.cancelInterval = this.ports.schedule(this.interval, () => {
      void this.report(true);
      this.nextInterval();
    });
  }

  private async report(endsInterval: boolean): Promise<void> {
    if (!this.running) return;
    const now = this.ports.elapsed();
    this.lastReport = now;
    const elapsed = Math.max(1, now - this.intervalStart);
    const restores = endsInterval && this.intervals++ % FULL_REPORT_INTERVALS === 0;
    const samples = this.ports.takeFigures().map((shard) => {
      const load = this.loadOf(shard, endsInterval ? elapsed : null);
      return { ...shard, load };
    });
    if (endsInterval) {
      this.intervalStart = now;
      this.forgetOthers(samples);
    }
    // The load that was taken is kept in `carried`.
    this.isReportPending = this.sending;
    if (this.sending) return;
    const changed = samples.filter(
      (shard) => !this.isUnchanged(shard) || (restores && !this.isRecorded(shard)),
    );
    this.sending = true;
    try {
      for (let at = 0; at < changed.length && this.running; at += SHARDS_PER_REPORT) {
        await this.send(changed.slice(at, at + SHARDS_PER_REPORT));
      }
    } catch {
      // The directory has no leader at present; the figures go out with the next interval.
    }
    this.sending = false;
    if (this.isReportPending) this.reportSoon();
  }

  /**
   * Estimates the load per interval. An early report covers only part of an interval, so it uses
   * the previous interval's load if that was higher.
   */
  private loadOf(shard: ShardSample, elapsed: number | null): number {
    const { keyspace, keys, size } = shard;
    const policy = this.ports.policy(keyspace);
    const known = this.count(shard, policy?.maxLoadPerShard ?? 0);
    let rate = Math.max(known.carried, known.previous);
    if (elapsed !== null) {
      const measured = (known.carried * this.interval) / Math.max(elapsed, this.interval);
      rate = known.isPartial ? Math.max(measured, known.previous) : measured;
      Object.assign(known, { carried: 0, previous: rate, isPartial: false });
    }
    known.isAboveThreshold =
      policy !== undefined && loadRatio(policy, { keys, size, load: rate }) > 1;
    return rate;
  }

  /**
   * Accumulates a shard's load. After a leader change or split, the previous load, capped at
   * `most`, is used until a full interval is measured. This avoids a spurious split or merge.
   */
  private count(shard: ShardSample, most: number): ReportState {
    const { name, end, load } = shard;
    const known = this.shards.getOrInsertComputed(name, () => ({
      accepted: null,
      isAboveThreshold: false,
      carried: 0,
      end,
      isPartial: true,
      previous: most && Math.min(this.ports.recorded(shard)?.load ?? 0, most),
    }));
    known.carried += load;
    if (end < known.end) {
      const previous = Math.min(Math.max(known.carried, known.previous), most);
      Object.assign(known, { carried: 0, previous, isPartial: true });
    }
    known.end = end;
    return known;
  }

  private isUnchanged(shard: ReportedShard): boolean {
    const taken = this.shards.get(shard.name)?.accepted;
    if (!taken) return false;
    const fields = ["group", "start", "end", "keys", "size", "load"] as const;
    return fields.every((field) => taken[field] === shard[field]);
  }

  private isRecorded(shard: ReportedShard): boolean {
    const recorded = this.ports.recorded(shard);
    return (["keys", "size", "load"] as const).every((field) => recorded?.[field] === shard[field]);
  }

  private async send(batch: readonly ReportedShard[]): Promise<void> {
    const taken = new Set(await this.ports.report(batch));
    for (const shard of batch) {
      const known = this.shards.get(shard.name);
      if (known && taken.has(shard.name)) known.accepted = shard;
    }
  }

  private forgetOthers(samples: readonly ReportedShard[]): void {
    const names = new Set(samples.map((shard) => shard.name));
    for (const name of this.shards.keys()) {
      if (!names.has(name)) this.shards.delete(name);
    }
  }
}
