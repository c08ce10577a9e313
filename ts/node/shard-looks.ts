/** Shows the reporter those shards that this node leads which may have crossed a threshold of their policy. */
import type { Core } from "../core/core.ts";
import { schedule } from "../core/schedule.ts";
import type { DirectoryState } from "../directory/state.ts";
import { type HostedShard, isShard } from "../shard/hosted.ts";
import type { Cancel } from "../workflow/ports.ts";
import type { StatisticsReporter } from "../workflow/reporter.ts";

/** How long after a command the figures of its shard are looked at, in milliseconds. */
const SHARD_LOOK_MS = 20;

/** See the head of this file. */
export class ShardLooks {
  private readonly core: Core;
  private readonly reporter: StatisticsReporter;
  /** Shards whose figures are to be looked at, by their names. */
  private readonly changed = new Map<string, HostedShard>();
  private cancel: Cancel | undefined;

  constructor(core: Core, reporter: StatisticsReporter) {
    this.core = core;
    this.reporter = reporter;
  }

  /** Has a shard looked at in a moment. */
  add(shard: HostedShard, name: string): void {
    if (this.changed.size === 0) this.cancel = schedule(SHARD_LOOK_MS, () => this.look());
    this.changed.set(name, shard);
  }

  /** The directory knows nothing of the halves of a split, which may be too large as well. */
  addHalves({ keyspaces }: DirectoryState): void {
    for (const { shards } of keyspaces.values()) {
      for (const { name, group, statistics, changedBy } of shards) {
        if (statistics !== null || changedBy !== "split") continue;
        const replica = this.core.host.replica(group);
        if (replica?.leading !== true || !isShard(replica.machine)) continue;
        this.reporter.outdated(name);
        this.add(replica.machine, name);
      }
    }
  }

  /** Leaves no timer. */
  stop(): void {
    this.cancel?.();
  }

  private look(): void {
    for (const [name, shard] of this.changed) {
      const { keys, size, load } = shard.statistics();
      this.reporter.applied(shard.keyspace, name, keys, size, load);
    }
    this.changed.clear();
  }
}
