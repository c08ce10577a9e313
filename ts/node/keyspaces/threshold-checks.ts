/** Detects shards that cross a policy threshold between statistics reports. */

import type { DirectoryState } from "../../cluster/directory/state.ts";
import type { Cancel } from "../../cluster/resharding/ports.ts";
import type { StatisticsReporter } from "../../cluster/resharding/reporter.ts";
import { schedule } from "../../cluster/timer.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Core } from "../core/core.ts";

/** Delay between a command and the check of its shard. */
const CHECK_DELAY_MS = 20;

/** Batches changed, locally led shards and passes their statistics to the reporter. */
export class ThresholdChecks {
  private readonly core: Core;
  private readonly reporter: StatisticsReporter;
  /** Shards awaiting a check, by name. */
  private readonly changed = new Map<string, NativeShard>();
  private cancel: Cancel | undefined;

  constructor(core: Core, reporter: StatisticsReporter) {
    this.core = core;
    this.reporter = reporter;
  }

  /** Schedules a check of a shard. */
  add(shard: NativeShard, name: string): void {
    if (this.changed.size === 0) this.cancel = schedule(CHECK_DELAY_MS, () => this.check());
    this.changed.set(name, shard);
  }

  /** Checks newly split shards, which have no statistics yet and may still be too large. */
  addHalves({ keyspaces }: DirectoryState): void {
    for (const { shards } of keyspaces.values()) {
      for (const { name, group, statistics, changedBy } of shards) {
        if (statistics !== null || changedBy !== "split") continue;
        const replica = this.core.host.replica(group);
        if (replica?.leading !== true || !(replica.machine instanceof NativeShard)) continue;
        this.reporter.outdated(name);
        this.add(replica.machine, name);
      }
    }
  }

  /** Cancels the pending check. */
  stop(): void {
    this.cancel?.();
  }

  private check(): void {
    for (const [name, shard] of this.changed) {
      const { keys, size, load } = shard.statistics();
      this.reporter.applied(shard.keyspace, name, keys, size, load);
    }
    this.changed.clear();
  }
}
