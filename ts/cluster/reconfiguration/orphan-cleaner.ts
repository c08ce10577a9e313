/** Cleans up orphan replicas. */

import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { ControlPorts } from "../control-ports.ts";
import { type FleetGroup, isPartOf } from "../placement/group.ts";
import { groupById } from "../placement/state.ts";
import type { Cancel } from "./reconciler.ts";

/** Interval between scans for orphaned replicas. One found twice is reported to its leader. */
const ORPHAN_POLL_MS = 500;
/** Timeout for reporting an orphaned replica to its group's leader. */
const ORPHAN_CALL_MS = 1_000;
/** Orphaned replicas reported per scan. Each report may trigger a snapshot transfer. */
const ORPHANS_PER_SCAN = 16;

/** The RPC by which a node reports an orphan to the group's members. */
const CALL = "stray";

/** Dependencies of `OrphanCleaner`. */
export interface OrphanPorts
  extends Pick<ControlPorts, "node" | "calls" | "fleet" | "leads" | "schedule"> {
  readonly engine: Pick<NativeEngine, "groupStatus" | "addLearner">;
  /** The groups with a local replica. */
  stored(): Iterable<number>;
  /** Called when a locally led group has a member outside its target. */
  orphanAdded(group: number): void;
}

/**
 * An orphan is a replica that was removed from its group while its node was down, and cannot find
 * out because all the members it knows have left too. It would misroute this node's commands.
 *
 * Deleting it locally is unsafe: the local fleet state may be stale, and a leader may rely on the
 * replica. Instead, the node asks the leader to add it as a learner. The leader then sees a member
 * outside the target and removes it in the usual way.
 */
export class OrphanCleaner {
  private readonly ports: OrphanPorts;
  /**
   * Suspects from the previous scan, oldest first. One sighting is not enough, because any replica
   * that is being added or removed briefly looks like an orphan.
   */
  private suspects = new Set<number>();
  private cancel: Cancel | undefined;
  private isStopped = true;

  constructor(ports: OrphanPorts) {
    this.ports = ports;
    ports.calls.handle(CALL, ({ group }, { node }) => this.addAsLearner(group as number, node));
  }

  /** Starts scanning once the node has joined its cluster. */
  start(): void {
    this.isStopped = false;
    this.changed();
  }

  /** Stops scanning. */
  stop(): void {
    this.isStopped = true;
    this.cancel?.();
    this.cancel = undefined;
  }

  /** Schedules a scan after a change in the fleet's state. */
  changed(): void {
    if (this.isStopped) return;
    this.cancel ??= this.ports.schedule(ORPHAN_POLL_MS, () => void this.scan());
  }

  private async scan(): Promise<void> {
    const { node, fleet, stored } = this.ports;
    const state = fleet();
    const found = new Map<number, FleetGroup>();
    for (const id of stored()) {
      const group = groupById(state, id);
      if (group?.state === "active" && !isPartOf(group, node)) found.set(id, group);
    }
    const known = [...this.suspects].flatMap((id) => found.get(id) ?? []);
    const due = known.splice(0, ORPHANS_PER_SCAN);
    this.suspects = new Set([...known.map(({ id }) => id), ...found.keys()]);
    // The next scan retries failures.
    await Promise.allSettled(due.flatMap((group) => this.reportOrphan(group)));
    this.cancel = undefined;
    if (found.size > 0 || state !== fleet()) this.changed();
  }

  private reportOrphan({ id, members }: FleetGroup): Promise<unknown>[] {
    const { calls } = this.ports;
    return members.map((node) => calls.call(node, { type: CALL, group: id }, ORPHAN_CALL_MS));
  }

  private async addAsLearner(id: number, node: number): Promise<void> {
    const { engine, fleet, leads, orphanAdded } = this.ports;
    const address = fleet().nodes.get(node)?.address ?? null;
    if (address === null || !leads(id)) return;
    const { members } = await engine.groupStatus(id);
    const isMember = members.some((member) => member.node === node);
    if (!isMember) await engine.addLearner(id, { node, address });
    orphanAdded(id);
  }
}
