/** Automatic recovery of in-memory groups. */
import { isInMemory } from "../../base/durability.ts";
import type { NodeContext } from "../node-context.ts";
import type { FleetGroup } from "../placement/group.ts";
import { FLEET_GROUP, type FleetState } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import type { GroupRecovery } from "./coordinator.ts";

/** Interval between checks of leaderless in-memory groups. */
export const MEMORY_GROUP_POLL_MS = 500;
/** Checks that must find no replica of a new in-memory group before it counts as lost. */
const NEW_MEMORY_GROUP_POLLS = 4;

/**
 * Recovers in-memory groups after a majority of their members has lost its state. The group
 * continues from a surviving replica, or is recreated empty if there is none.
 *
 * Runs on the fleet's leader after its election and after every node change, until all in-memory
 * groups have a leader.
 */
export class MemoryGroupRecovery {
  private readonly core: NodeContext;
  private readonly recovery: () => GroupRecovery;
  /** Recreates a keyspace if it depends on the group that was added with this token. */
  private readonly renewKeyspace: (keyspace: string, token: string) => Promise<boolean>;
  /** The fleet's nodes when all groups last had a leader. */
  private verifiedNodes: FleetState["nodes"] | undefined;
  /** How many checks have found no replica of a new or moving group. */
  private readonly lost = new Map<number, number>();
  private isChecking = false;
  private isStopped = true;
  private cancel: (() => void) | undefined;

  constructor(
    core: NodeContext,
    recovery: () => GroupRecovery,
    renewKeyspace: (keyspace: string, token: string) => Promise<boolean>,
  ) {
    this.core = core;
    this.recovery = recovery;
    this.renewKeyspace = renewKeyspace;
  }

  /** Starts checking once the node has joined its cluster. */
  start(): void {
    this.isStopped = false;
    this.changed();
  }

  /** Stops checking. */
  stop(): void {
    this.isStopped = true;
    this.cancel?.();
    this.cancel = undefined;
  }

  /** Call when the fleet's state or leader changes. */
  changed(): void {
    if (this.core.host.replica(FLEET_GROUP)?.leading !== true) this.verifiedNodes = undefined;
    else if (this.verifiedNodes !== this.core.fleet.nodes) this.scheduleCheck(0);
  }

  private scheduleCheck(delay: number): void {
    if (this.isStopped || this.isChecking || this.cancel !== undefined) return;
    this.cancel = schedule(delay, () => {
      this.cancel = undefined;
      void this.check();
    });
  }

  private async check(): Promise<void> {
    if (this.core.host.replica(FLEET_GROUP)?.leading !== true) return;
    this.isChecking = true;
    const { nodes, groups: all } = this.core.fleet;
    const groups = all.values().filter((group) => group.state === "active" && isInMemory(group));
    // The next check retries failures.
    const areLed = await this.recover(groups).catch(() => false);
    this.isChecking = false;
    if (areLed) this.verifiedNodes = nodes;
    if (!areLed || nodes !== this.core.fleet.nodes) this.scheduleCheck(MEMORY_GROUP_POLL_MS);
  }

  /** Returns whether all these groups have a leader. */
  private async recover(groups: readonly FleetGroup[]): Promise<boolean> {
    if (groups.length === 0) return true;
    const actions = await this.recovery().recoverInMemory(groups.map(({ id }) => id));
    let areLed = true;
    for (const group of groups) {
      const action = actions.get(group.id);
      if (action === "kept") {
        this.lost.delete(group.id);
        continue;
      }
      areLed = false;
      if (action === "lost") await this.renew(group);
    }
    return areLed;
  }

  private async renew(group: FleetGroup): Promise<void> {
    const { id, name, created, settings, token, version, confirmed } = group;
    const { core } = this;
    // A group that is being created briefly has no replica either.
    const misses = (this.lost.get(id) ?? 0) + 1;
    this.lost.set(id, misses);
    if (!created && misses < NEW_MEMORY_GROUP_POLLS) return;
    // The survey may have reached a moving group's new node too early and its old node too late.
    if (version !== confirmed && misses === 1) return;
    this.lost.delete(id);
    core.log("warn", `all in-memory replicas of ${name} were lost: recreating it empty`);
    const { keyspace } = settings as { readonly keyspace?: string };
    const isShard = keyspace !== undefined;
    if (isShard && (await this.renewKeyspace(keyspace, token))) return;
    // A range transfer that has progressed this far finishes on its own.
    if (!isShard || !created) await core.fleetCommand({ type: "renewGroup", group: id });
  }
}
