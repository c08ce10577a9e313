/**
 * How a node leaves its cluster: it says so to the fleet, goes on serving while other nodes take over
 * what it holds, and is done once the fleet has dropped it, or nobody stays that could take what is left.
 */
import { afterEffect } from "../client/failure.ts";
import { pause } from "../client/pause.ts";
import { RaftKVError } from "../errors.ts";
import { type FleetGroup, isPartOf, needsNoCode } from "../fleet/group.ts";
import {
  FLEET_GROUP,
  type FleetNode,
  groupsOfNode,
  hasModule,
  inTheWayOf,
  needsHeir,
  replacedAfter,
} from "../fleet/state.ts";
import { LEAVE_SAY_MS } from "../limits.ts";
import type { CoreView } from "./core-view.ts";
import { Waiters } from "./waiters.ts";

/** What leaving depends on beside the fleet's state. */
export interface LeavingContext {
  /** Has the fleet a place for this node? */
  isInFleet(): boolean;
  /** Waits for a node that joins again, as after it was taken for lost; false: it stays out. */
  isBack(): Promise<boolean>;
  /** The nodes that do not answer this one, and since when. */
  unreachableNodes(): Map<number, Date>;
}

/** See the head of this file. */
export class Leaving {
  /** Has this node said that it leaves? */
  isUnderWay = false;
  private readonly core: CoreView;
  private readonly context: LeavingContext;
  /** The nodes that the program was told of: they keep this one from leaving. */
  private saidWhoIsAway = "";
  private readonly awaitingFleet = new Waiters<void>();

  constructor(core: CoreView, context: LeavingContext) {
    this.core = core;
    this.context = context;
  }

  /**
   * Lets other nodes take over everything that this one holds; resolves when they have, or when no
   * node stays that could. `begun` is called once there is no way back.
   */
  async leave(begun?: () => void): Promise<void> {
    const { core, context } = this;
    // The fleet may have taken it in already, and would count on a node that is gone.
    if (!(await context.isBack()) || core.fleet.nodes.size <= 1) return;
    // A command that changes nothing comes back once the fleet's state here is the present one.
    await core.fleetCommand({ type: "bindModules", node: core.nodeId, modules: [] });
    // That command may be how it hears that it was taken for lost.
    if (!(await context.isBack())) return;
    const group = this.groupThatNobodyTakes();
    if (group !== undefined) {
      throw new RaftKVError(
        "MODULE_NOT_BOUND",
        `no other node has bound the code of group ${group.name}, so none can take it over: call ` +
          "openKeyspace or bindGroupModule on another node first, or close() this one",
        { group: group.name },
      );
    }
    this.isUnderWay = true;
    const { incarnation } = core.engine.identity();
    await core.fleetCommand({ type: "leaveNode", node: core.nodeId, incarnation, now: Date.now() });
    begun?.();
    await this.left().catch(afterEffect);
    if (!context.isInFleet()) return;
    core.log("info", "leaving: no node stays that could take over groups; closing with them");
    // The others have to hear that all leave while there is a majority to tell them.
    await pause(core.settings.electionTimeout);
  }

  /** Does the cluster go on without this node? */
  get isOutlived(): boolean {
    return !this.context.isInFleet() || this.staying().length > 0;
  }

  /** The fleet's state here has changed. */
  fleetApplied(): void {
    if (!this.isUnderWay) return;
    const { fleet, nodeId } = this.core;
    if (!fleet.nodes.has(nodeId) || this.isStuck()) this.end();
  }

  /** Nothing is left to wait for. */
  end(): void {
    this.awaitingFleet.resolve(FLEET_GROUP);
  }

  /** Ends what waits here. */
  close(error: RaftKVError): void {
    this.awaitingFleet.rejectAll(error);
  }

  /** Resolves once other nodes have everything, or none is left that could take it. */
  private async left(): Promise<void> {
    const late = new RaftKVError("TIMEOUT", "other nodes still take over groups");
    const { core, context } = this;
    while (core.isOpen && context.isInFleet() && !this.isStuck()) {
      try {
        await this.awaitingFleet.wait(FLEET_GROUP, LEAVE_SAY_MS, () => late);
      } catch (error) {
        if (error !== late) throw error;
        this.sayWhatHolds();
      }
    }
  }

  /** The other nodes that could take groups over, at least once they are back. */
  private staying(): FleetNode[] {
    const { nodeId, fleet, settings } = this.core;
    // Without a majority the fleet never replaces those that are gone.
    const silent = this.context.unreachableNodes();
    const isGone = (node: FleetNode) => {
      const since = silent.get(node.id)?.getTime();
      const window = replacedAfter(node, settings.nodePurgeFailureTimeWindow);
      return since !== undefined && Date.now() - since >= window;
    };
    return [...fleet.nodes.values()].filter(
      (node) => node.id !== nodeId && node.state === "active" && !isGone(node),
    );
  }

  /** A group of this node that needs its code on a node that stays, and finds it on none of those that are there. */
  private groupThatNobodyTakes(): FleetGroup | undefined {
    const staying = this.staying().filter(({ unreachableSince }) => unreachableSince === null);
    if (staying.length === 0) return undefined;
    const { fleet, nodeId } = this.core;
    const held = groupsOfNode(fleet, nodeId).filter((group) => needsHeir(fleet, group, nodeId));
    return held.find(({ module }) => !staying.some((node) => hasModule(node, module)));
  }

  /**
   * Is nothing left here but what cannot move? Others with the same code may have gone since this node began to leave:
   * to close at once would take the majority of all its groups along.
   */
  private isStuck(): boolean {
    const staying = this.staying();
    if (staying.length === 0) return true;
    const { fleet, nodeId } = this.core;
    // It follows the fleet and the directory for as long as it holds anything.
    const isFollowed = ({ id, system, learners, leaving, confirmed, version }: FleetGroup) =>
      (system && learners.includes(nodeId) && confirmed === version) ||
      (id === FLEET_GROUP && leaving.includes(nodeId));
    // One that has just restarted has the directory, and has yet to call `init`.
    const takes = (node: FleetNode, group: FleetGroup) =>
      hasModule(node, group.module) || (group.system && isPartOf(group, node.id));
    const canMove = (group: FleetGroup) =>
      (needsNoCode(group) && group.created) || staying.some((node) => takes(node, group));
    const held = groupsOfNode(fleet, nodeId);
    return !held.every(canMove) && held.filter(canMove).every(isFollowed);
  }

  /** What still has to move, and who is in the way: groups do not move past nodes that are away. */
  private sayWhatHolds(): void {
    const { core, context } = this;
    const held = groupsOfNode(core.fleet, core.nodeId);
    const waits = `leaving: waiting until other nodes have taken over ${held.length} groups`;
    const away = inTheWayOf(core.fleet, core.nodeId, context.unreachableNodes().keys());
    if (away.length === 0) {
      core.log("info", waits);
      return;
    }
    const names = away.map((node) => core.nameOf(node)).join(", ");
    const seconds = core.settings.nodePurgeFailureTimeWindow / 1000;
    const message =
      `${waits}; out of reach: ${names}. Start what is missing again, or wait until it is ` +
      `replaced, ${seconds} s after it went away`;
    core.log("warn", message);
    if (this.saidWhoIsAway === names) return;
    this.saidWhoIsAway = names;
    core.events.emit("warning", new RaftKVError("TIMEOUT", message));
  }
}
