/** Graceful departure from the cluster. */

import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { shareable } from "../../base/redaction.ts";
import { afterEffect } from "../../calls/call.ts";
import type { NodeContext } from "../node-context.ts";
import { type FleetGroup, isLearner, isNativeGroup, isSharedGroup } from "../placement/group.ts";
import { lacksDiskFor } from "../placement/safety.ts";
import {
  FLEET_GROUP,
  type FleetNode,
  groupsOfNode,
  hasCode,
  hasModule,
  needsSuccessor,
  nodesBlockingDrain,
  purgeDelay,
} from "../placement/state.ts";
import { announceModules } from "./announce-modules.ts";

/** Interval at which a leaving node logs how many groups it still holds. */
const LEAVE_PROGRESS_MS = 5_000;
/** Poll interval while a leaving node waits for its groups to move. */
const LEAVE_POLL_MS = 25;

/** Dependencies of `Departure`. */
export interface DepartureContext {
  /** Whether the fleet lists this node. */
  isInFleet(): boolean;
  /** Waits for a rejoin in progress. Resolves to false if the node will not rejoin. */
  waitForRejoin(): Promise<boolean>;
  /** Rejoins after removal from the fleet group. */
  rejoin(): void;
  /** Fetches the fleet's state from peers after such a removal. */
  askOthers(): void;
  /** Unreachable peers, with the start of each outage. */
  unreachableNodes(): Map<number, Date>;
}

/**
 * Announces that this node is leaving, and waits while its replicas move away. The node keeps
 * serving until the fleet drops it, or no remaining node can take its groups. A purge in the
 * meantime erases the announcement, which is then repeated.
 */
export class Departure {
  /** Whether this node has begun to leave. */
  inProgress = false;
  private readonly core: NodeContext;
  private readonly context: DepartureContext;
  /** The obstacle named in the last warning. */
  private reportedObstacle = "";
  private readonly closed = new AbortController();

  constructor(core: NodeContext, context: DepartureContext) {
    this.core = core;
    this.context = context;
  }

  /**
   * Resolves once all groups that can move have moved. `begun` is called when the departure becomes
   * irreversible.
   */
  async leave(begun?: () => void): Promise<void> {
    await this.begin();
    // An earlier call that timed out may already have removed the node from the fleet.
    if (!this.inProgress) return;
    begun?.();
    await this.waitUntilDrained().catch(afterEffect);
  }

  /** Announces the departure, unless this is the only node. */
  private async begin(): Promise<void> {
    const { core, context } = this;
    // Finish a rejoin first: the fleet may have admitted the node already and rely on it.
    if (!(await context.waitForRejoin()) || core.fleet.nodes.size <= 1) return;
    // A no-op command brings the local fleet state up to date.
    await announceModules(core, [], () => this.inProgress);
    // That command may have revealed that the node was purged.
    if (!(await context.waitForRejoin())) return;
    const group = this.groupWithoutSuccessor();
    if (group !== undefined) {
      throw new RaftKVError(
        "MODULE_NOT_BOUND",
        `no other node has bound the code of group ${group.name}, so none can take it over: call ` +
          "openKeyspace or bindGroupModule on another node that is not drained first, or close() this one. " +
          "A group that is on disk needs a node with a disk",
        { group: group.name },
      );
    }
    this.inProgress = true;
    await this.announce().catch((error: unknown) => {
      // A node removed meanwhile has either left, or rejoins if groups still need it.
      if (context.isInFleet() || !core.isOpen) throw error;
    });
  }

  /** Whether the cluster continues without this node. */
  get clusterContinues(): boolean {
    return !this.context.isInFleet() || this.staying().length > 0;
  }

  /** Aborts the wait with `error`. */
  close(error: RaftKVError): void {
    this.closed.abort(error);
  }

  private async announce(): Promise<void> {
    const { core } = this;
    const { incarnation } = core.engine.identity();
    await core.fleetCommand({ type: "leaveNode", node: core.nodeId, incarnation, now: Date.now() });
  }

  /** Resolves once all groups have moved, or the rest cannot. */
  private async waitUntilDrained(): Promise<void> {
    const { core, context } = this;
    const { signal } = this.closed;
    let loggedAt = performance.now();
    while (context.isInFleet() || this.isStillNeeded()) {
      if (this.isStuck()) {
        // If all nodes are leaving, keep the quorum long enough for the others to learn that.
        await pause(core.settings.electionTimeout, signal);
        if (!this.isStuck()) continue;
        core.log(
          "info",
          "leaving: no remaining node can take over this node's groups; closing anyway",
        );
        return;
      }
      await this.reannounceIfPurged();
      await pause(LEAVE_POLL_MS, signal);
      signal.throwIfAborted();
      if (performance.now() < loggedAt + LEAVE_PROGRESS_MS) continue;
      loggedAt = performance.now();
      this.logProgress();
    }
  }

  /**
   * Whether a group may still need a local replica. The fleet group drops an unreachable node
   * regardless of its other replicas.
   */
  private isStillNeeded(): boolean {
    const { fleet, nodeId, engine } = this.core;
    const stored = new Set(engine.storedGroups().map(({ group }) => group));
    return groupsOfNode(fleet, nodeId).some(
      (group) => stored.has(group.id) && !isLearner(group, nodeId),
    );
  }

  /** After a purge, rejoins and announces the departure again. */
  private async reannounceIfPurged(): Promise<void> {
    const { core, context } = this;
    const own = core.fleet.nodes.get(core.nodeId);
    if (!context.isInFleet()) {
      if (own?.purged || own?.state === "active") context.rejoin();
      else context.askOthers();
    } else if (own?.state === "active") {
      // The next poll checks the result.
      await this.announce().catch(() => undefined);
    }
  }

  /** The peers that could take over groups, including temporarily unreachable ones. */
  private staying(): FleetNode[] {
    const { nodeId, fleet, settings } = this.core;
    // Apply the purge window locally, because a fleet without a quorum cannot purge.
    const unreachable = this.context.unreachableNodes();
    const isGone = (node: FleetNode) => {
      const since = unreachable.get(node.id)?.getTime();
      const window = purgeDelay(node, settings.nodePurgeFailureTimeWindow);
      return since !== undefined && Date.now() - since >= window;
    };
    return [...fleet.nodes.values()].filter(
      (node) => node.id !== nodeId && node.state === "active" && !isGone(node),
    );
  }

  /** A local group that needs a successor with its module, when no reachable peer has it. */
  private groupWithoutSuccessor(): FleetGroup | undefined {
    const staying = this.staying().filter(({ unreachableSince }) => unreachableSince === null);
    const { fleet, nodeId } = this.core;
    if (staying.every(({ id }) => lacksDiskFor(fleet, {}, id))) return undefined;
    const held = groupsOfNode(fleet, nodeId).filter(
      (group) => !isSharedGroup(group) && needsSuccessor(fleet, group, nodeId),
    );
    const successorsOf = (group: FleetGroup) => {
      const able = staying.filter(({ id }) => !lacksDiskFor(fleet, group, id));
      const open = able.filter(({ drained }) => !drained);
      return isNativeGroup(group) && open.length > 0 ? open : able;
    };
    return held.find((group) => !successorsOf(group).some((node) => hasModule(node, group.module)));
  }

  /**
   * Whether only immovable groups remain. Peers with the same module may have left since the
   * departure began. Closing before the other groups have moved could cost them their quorum.
   */
  private isStuck(): boolean {
    const staying = this.staying();
    const { fleet, nodeId } = this.core;
    // Diskless nodes cannot take over the fleet's own group, so the cluster stops with its last disk.
    if (staying.every(({ id }) => lacksDiskFor(fleet, {}, id))) return true;
    // The node stays a learner of the system groups while it holds any other replica.
    const isFollowed = (group: FleetGroup) =>
      (group.system && isLearner(group, nodeId)) ||
      (group.id === FLEET_GROUP && group.leaving.includes(nodeId));
    const canMove = (group: FleetGroup) =>
      (isNativeGroup(group) && group.created) ||
      staying
        .filter(({ id }) => !lacksDiskFor(fleet, group, id))
        .some((node) => hasCode(node, group) || (group.system && this.isNew(node)));
    const held = groupsOfNode(fleet, nodeId);
    const moving = held.filter(canMove);
    return moving.length < held.length && moving.every(isFollowed);
  }

  /** Whether a node may still call `init`. It is given the length of the purge window. */
  private isNew({ since }: FleetNode): boolean {
    return Math.abs(Date.now() - since) < this.core.settings.nodePurgeFailureTimeWindow;
  }

  /** Logs the number of remaining groups, and warns about any obstacle. */
  private logProgress(): void {
    const { core } = this;
    const held = groupsOfNode(core.fleet, core.nodeId);
    const waits = `leaving: waiting until other nodes have taken over ${held.length} groups`;
    const obstacle = this.obstacle(held);
    if (obstacle === undefined) {
      core.log("info", waits);
      return;
    }
    const message = `${waits}; ${obstacle}`;
    core.log("warn", message);
    if (this.reportedObstacle === obstacle) return;
    this.reportedObstacle = obstacle;
    core.events.emit("warning", shareable(new RaftKVError("TIMEOUT", message)));
  }

  /** Unreachable members block moves, and the directory needs a node that has opened it. */
  private obstacle(held: readonly FleetGroup[]): string | undefined {
    const { core, context } = this;
    const away = nodesBlockingDrain(core.fleet, core.nodeId, context.unreachableNodes().keys());
    if (away.length > 0) {
      const names = away.map((node) => core.nameOf(node)).join(", ");
      const seconds = core.settings.nodePurgeFailureTimeWindow / 1000;
      return (
        `unreachable: ${names}. Restart those nodes, or wait until they are ` +
        `replaced, ${seconds} s after they became unreachable`
      );
    }
    const staying = this.staying();
    const isUnopened = ({ system, module }: FleetGroup) =>
      system && !staying.some((node) => hasModule(node, module));
    if (staying.length === 0 || !held.some(isUnopened)) return undefined;
    const names = staying.map(({ name }) => name).join(" or ");
    return `no remaining node has opened the keyspace directory: call RaftKV.init() on ${names}`;
  }
}
