/** Propagates keyspace options to the groups of their shards. */
import { isInMemory } from "../../base/durability.ts";
import { pickOverrides } from "../../base/group-overrides.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { raftGroupOf } from "../../cluster/placement/group.ts";
import { hasOptions } from "../../cluster/placement/sharing.ts";
import { groupById } from "../../cluster/placement/state.ts";
import { schedule } from "../../cluster/timer.ts";
import type { Core } from "../core/core.ts";

/**
 * Reconciles group options with the directory. The directory's leader does so periodically, because
 * groups can be created during a change and the node that made it can fail.
 */
export class ShardOptions {
  private readonly core: Core;
  private readonly directory: () => DirectoryState;
  private cancel: (() => void) | undefined;

  constructor(core: Core, directory: () => DirectoryState) {
    this.core = core;
    this.directory = directory;
  }

  /** Starts or stops periodic reconciliation. */
  watch(isLeading: boolean): void {
    this.cancel?.();
    this.cancel = undefined;
    if (!isLeading) return;
    this.cancel = schedule(this.core.settings.workflowExecutionInterval, () => {
      // The next interval retries.
      this.align().catch(() => undefined);
      this.watch(true);
    });
  }

  /** Updates all groups whose options differ from their keyspace's. */
  async align(): Promise<void> {
    const { core } = this;
    for (const { settings, shards } of this.directory().keyspaces.values()) {
      const { replicas } = settings;
      const groups = shards.map(({ group }) => group);
      const outdated = groups.filter((id) => {
        const group = groupById(core.fleet, id);
        // A move between memory and disk replaces the group instead.
        if (group?.state !== "active" || isInMemory(group) !== isInMemory(settings)) return false;
        // The planner moves a shard out of a group that it shares with other keyspaces.
        const { shards: together = [] } = groupById(core.fleet, raftGroupOf(group)) ?? {};
        return (
          !hasOptions(group, settings) && together.every(({ module }) => module === group.module)
        );
      });
      if (outdated.length === 0) continue;
      const options = { replicas, ...pickOverrides(settings) };
      await core.fleetCommand({ type: "setGroupOptions", groups: outdated, ...options });
    }
  }
}
