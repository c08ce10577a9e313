/**
 * Replicas that were left out of their group while this node was away, and cannot hear of it: they ask only
 * the members that they know, and none of those has the group any more. This node's commands would go there too.
 *
 * It may not delete one: the fleet's state here can be behind that of a leader which counts on the replica. So it
 * asks the group's leader to make it a learner. The leader then finds a member that the target does not have,
 * and removes it as any other.
 */
import { type FleetGroup, isPartOf } from "../fleet/group.ts";
import { type FleetState, groupById } from "../fleet/state.ts";
import { STRAY_CALL_MS, STRAY_LOOK_MS, STRAYS_AT_ONCE } from "../limits.ts";
import type { NativeEngine } from "../native/engine.ts";
import type { HostCalls } from "./calls.ts";
import type { Cancel } from "./membership.ts";

/** Type of the call by which a node tells the members of a group that it has a replica. */
const CALL = "stray";

/** What the strays are looked after through. */
export interface StrayPorts {
  readonly node: number;
  readonly calls: Pick<HostCalls, "call" | "handle">;
  readonly engine: Pick<NativeEngine, "groupStatus" | "addLearner">;
  /** The fleet's state as this node knows it. */
  fleet(): FleetState;
  /** The groups of which there is a replica here. */
  stored(): Iterable<number>;
  /** Does this node lead the group? */
  leads(group: number): boolean;
  /** A group that this node leads has a member that is not in its target. */
  strayed(group: number): void;
  /** Calls back once after so many milliseconds. */
  schedule(delay: number, callback: () => void): Cancel;
}

/** See the head of this file. */
export class Strays {
  private readonly ports: StrayPorts;
  /** Those of the last look, the longest waiting first. For a moment any replica is one that comes or goes. */
  private waiting = new Set<number>();
  private cancel: Cancel | undefined;
  private isStopped = true;

  constructor(ports: StrayPorts) {
    this.ports = ports;
    ports.calls.handle(CALL, ({ group }, { node }) => this.takeIn(group as number, node));
  }

  /** Starts to look; the node is in its cluster. */
  start(): void {
    this.isStopped = false;
    this.changed();
  }

  /** Looks no more. */
  stop(): void {
    this.isStopped = true;
    this.cancel?.();
    this.cancel = undefined;
  }

  /** The fleet's state has changed. */
  changed(): void {
    if (this.isStopped) return;
    this.cancel ??= this.ports.schedule(STRAY_LOOK_MS, () => void this.look());
  }

  private async look(): Promise<void> {
    const { node, fleet, stored } = this.ports;
    const state = fleet();
    const found = new Map<number, FleetGroup>();
    for (const id of stored()) {
      const group = groupById(state, id);
      if (group?.state === "active" && !isPartOf(group, node)) found.set(id, group);
    }
    const known = [...this.waiting].flatMap((id) => found.get(id) ?? []);
    const due = known.splice(0, STRAYS_AT_ONCE);
    this.waiting = new Set([...known.map(({ id }) => id), ...found.keys()]);
    // What fails is asked again.
    await Promise.allSettled(due.flatMap((group) => this.tell(group)));
    this.cancel = undefined;
    if (found.size > 0 || state !== fleet()) this.changed();
  }

  private tell({ id, members }: FleetGroup): Promise<unknown>[] {
    const { calls } = this.ports;
    return members.map((node) => calls.call(node, { type: CALL, group: id }, STRAY_CALL_MS));
  }

  private async takeIn(id: number, node: number): Promise<void> {
    const { engine, fleet, leads, strayed } = this.ports;
    const address = fleet().nodes.get(node)?.address ?? null;
    if (address === null || !leads(id)) return;
    const { members } = await engine.groupStatus(id);
    const isMember = members.some((member) => member.node === node);
    if (!isMember) await engine.addLearner(id, { node, address });
    strayed(id);
  }
}
