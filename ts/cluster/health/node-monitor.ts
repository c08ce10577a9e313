/** Failure detection, and the control loop of the fleet's leader. */

import { DEPARTED_NODES, OPTION_TIME_MAX_MS, UNREACHABLE_AFTER_MS } from "../../base/limits.ts";
import type { ControlPorts } from "../control-ports.ts";
import {
  type BalancingCommand,
  balancingRound,
  canGrowSingleVoterGroup,
} from "../placement/balancing.ts";
import type { FleetCommand } from "../placement/commands.ts";
import type { FleetGroup } from "../placement/group.ts";
import { isOnProbation } from "../placement/safety.ts";
import {
  FLEET_GROUP,
  type FleetNode,
  type FleetState,
  groupById,
  isReachable,
  purgeDelay,
} from "../placement/state.ts";
import { majority } from "../placement/targets.ts";
import { wantedVoters } from "../placement/voters.ts";
import type { Cancel } from "../reconfiguration/reconciler.ts";
import { ProbationTimers } from "./probation.ts";
import { RestartGrace } from "./restart-grace.ts";

/** Groups assigned a new target membership per balancing interval. */
const BALANCED_GROUPS = 32;
/** Delay after a balancing round that moved no data, while nodes are leaving. */
const LEAVING_ROUND_MS = 50;
/** Time that a single voter waits for a third node before it settles for a second. */
export const PAIR_DELAY_MS = 1_000;
/** Time that replicas stay on a restarted node that has not yet rebound their module. */
const RETURN_MS_MAX = 60_000;
/**
 * Time within which the fleet learns of an unreachable node, even across an election, unless the
 * fleet's leader can reach that node.
 */
const UNREACHABLE_KNOWN_MS = 8_000;
/** Longest time that the fleet's leader must itself observe a node down before replacing it. */
export const PURGE_OBSERVED_MS = 30_000;
/** Retry delay for a failed fleet command of the failure detector. */
export const WATCH_RETRY_MS = 500;

/** The fleet commands that `NodeMonitor` proposes. */
export type MonitorCommand =
  | Extract<
      FleetCommand,
      { type: "markUnreachable" | "markReachable" | "purgeNode" | "endProbation" }
    >
  | BalancingCommand;

/** Dependencies of `NodeMonitor`. */
export interface MonitorPorts
  extends Pick<ControlPorts, "node" | "fleet" | "leadsFleet" | "elapsed" | "schedule"> {
  /**
   * Proposes a fleet command and resolves once it is applied locally. Commands sent in one
   * event-loop turn share a log entry.
   */
  send(command: MonitorCommand): Promise<unknown>;
  /** Whether a new group on this node waits for voters. */
  needsVoters(): boolean;
  /** Unix time in milliseconds. */
  now(): number;
}

/** Timing options, in milliseconds. */
export interface MonitorOptions {
  /** The interval between balancing rounds. */
  readonly balancingInterval: number;
  /** How long a node may be unreachable before it is replaced. */
  readonly nodePurgeFailureTimeWindow: number;
}

/**
 * Tracks peer reachability on every node. On the fleet's leader it also proposes commands to:
 *
 * - mark a node unreachable after a delay, and reachable as soon as it returns;
 * - purge a node that stays unreachable, and end probation periods;
 * - run one balancing round per interval, or immediately if a single-voter group can grow.
 *
 * Commands are evaluated against the local state first, so a stable cluster needs no messages or
 * timers. Times are monotonic; only timestamps in fleet commands and state use the wall clock.
 */
export class NodeMonitor {
  private readonly ports: MonitorPorts;
  private readonly options: MonitorOptions;
  private readonly restartGrace: RestartGrace;
  private readonly probation = new ProbationTimers();
  /** Since when each known peer has been unreachable, or `null` if it is reachable. */
  private readonly down = new Map<number, number | null>();
  /** The fleet's nodes at the last change. `gone` holds those that have been removed. */
  private nodes: FleetState["nodes"] = new Map();
  private readonly gone = new Set<number>();
  /** The last state that needed no balancing. */
  private balancedState: FleetState | undefined;
  private nextBalance = 0;
  /** Since when balancing would grow a group from one voter to only two. */
  private pairSince: number | undefined;
  private retryAt = 0;
  /** When this node became the fleet's leader, or `null`. */
  private leadingSince: number | null = null;
  private sending = false;
  private timer: Cancel | undefined;
  private stopped = true;

  constructor(ports: MonitorPorts, options: MonitorOptions) {
    this.ports = ports;
    this.options = options;
    this.restartGrace = new RestartGrace(
      Math.min(RETURN_MS_MAX, options.nodePurgeFailureTimeWindow),
    );
  }

  /** Starts the control loop. */
  start(): void {
    this.stopped = false;
    this.act();
  }

  /** Stops the control loop. */
  stop(): void {
    this.stopped = true;
    this.timer?.();
  }

  /** Records a change in a peer's reachability. */
  peerChanged(node: number, reachable: boolean): void {
    if (!reachable && this.gone.has(node)) return;
    const before = this.down.get(node);
    if (reachable) this.down.set(node, null);
    else if (typeof before !== "number") this.down.set(node, this.ports.elapsed());
    this.act();
  }

  /** Call when the fleet's leader changes. */
  leaderChanged(): void {
    this.act();
  }

  /** Call when the fleet's state changes. */
  fleetChanged(): void {
    this.dropRemovedNodes();
    this.act();
  }

  /** True unless the peer is known to be down. */
  isReachable(node: number): boolean {
    return typeof this.down.get(node) !== "number";
  }

  /** Whether a peer failed so recently that the fleet may not have recorded it yet. */
  failedRecently(node: number): boolean {
    const since = this.down.get(node) ?? null;
    return since !== null && this.ports.elapsed() < since + UNREACHABLE_KNOWN_MS;
  }

  /** The fleet nodes that this node cannot reach, with the start of each outage. */
  unreachable(): Map<number, Date> {
    const found = new Map<number, Date>();
    for (const { id, unreachableSince } of this.ports.fleet().nodes.values()) {
      if (id === this.ports.node) continue;
      // For a peer that this node has never contacted, rely on the fleet's record.
      const own = this.down.get(id);
      if (own === null) continue;
      const since = own === undefined ? unreachableSince : this.wallTime(own);
      if (since !== null) found.set(id, new Date(since));
    }
    return found;
  }

  /**
   * Drops the reachability of removed nodes. They are no longer dialed, so a stale "down" would
   * persist after a rejoin until there is something to send to them.
   */
  private dropRemovedNodes(): void {
    const { nodes } = this.ports.fleet();
    if (nodes === this.nodes) return;
    for (const id of this.nodes.keys()) {
      if (nodes.has(id)) continue;
      this.down.delete(id);
      this.gone.add(id);
    }
    for (const id of this.gone) {
      if (nodes.has(id) || this.gone.size > DEPARTED_NODES) this.gone.delete(id);
    }
    this.nodes = nodes;
  }

  /** Proposes the next commands, or sets a timer for when one may be due. */
  private act(): void {
    this.timer?.();
    this.timer = undefined;
    if (this.stopped) return;
    const now = this.ports.elapsed();
    this.restartGrace.follow(this.ports.fleet(), now);
    this.probation.follow(this.ports.fleet(), now);
    if (this.sending) return;
    if (!this.ports.leadsFleet()) {
      this.leadingSince = null;
      return;
    }
    this.leadingSince ??= now;
    if (now < this.retryAt) {
      this.wakeAt(this.retryAt);
      return;
    }
    const command = this.nextNodeCommand(now);
    const commands = command === null ? this.nextGroupCommands(now) : [command];
    if (commands.length === 0) {
      this.wakeAt(this.nextWakeTime(now));
      return;
    }
    this.sending = true;
    Promise.all(commands.map((one) => this.ports.send(one))).then(
      () => this.sent(0),
      // A failed command is not lost: the fleet's leader derives it again from the state.
      () => this.sent(this.ports.elapsed() + WATCH_RETRY_MS),
    );
  }

  private sent(retryAt: number): void {
    this.sending = false;
    this.retryAt = retryAt;
    this.act();
  }

  private nextNodeCommand(now: number): MonitorCommand | null {
    for (const node of this.ports.fleet().nodes.values()) {
      const { id, unreachableSince } = node;
      const marked = unreachableSince !== null;
      if (marked && this.isKnownUp(id)) {
        return { type: "markReachable", node: id, now: this.ports.now() };
      }
      if (now >= this.probationEndsAt(id)) return { type: "endProbation", node: id };
      const since = this.down.get(id) ?? null;
      if (since === null && !marked) continue;
      if (!marked && now >= this.markAt(id)) {
        return { type: "markUnreachable", node: id, since: this.wallTime(since ?? now) };
      }
      if (marked && now >= this.purgeAt(node)) {
        const window = purgeDelay(node, this.options.nodePurgeFailureTimeWindow);
        // The mark may come from a clock that is ahead of this one.
        const over = Math.max(this.ports.now(), unreachableSince + window);
        return { type: "purgeNode", node: id, window, now: over };
      }
    }
    return null;
  }

  private nextGroupCommands(now: number): readonly MonitorCommand[] {
    const fleet = this.ports.fleet();
    if (fleet === this.balancedState || this.hasUnrecordedFailure()) return [];
    if (now < this.nextBalance && !canGrowSingleVoterGroup(fleet)) return [];
    const limit = this.restartGrace.movable(fleet, BALANCED_GROUPS, now);
    const { commands, makesPair, movesData } = balancingRound(fleet, limit);
    if (commands.length === 0 && limit > 0) this.balancedState = fleet;
    // Two voters tolerate no failure, so briefly stay at one in the hope of getting three.
    this.pairSince = makesPair ? (this.pairSince ?? now) : undefined;
    const isHeld = makesPair && !this.ports.needsVoters();
    const wait = isHeld ? (this.pairSince ?? now) + PAIR_DELAY_MS - now : 0;
    this.nextBalance = now + (wait > 0 ? wait : this.pauseAfter(movesData));
    return wait > 0 ? [] : commands;
  }

  /**
   * The system groups release one node per round. Rounds are faster while nodes are leaving,
   * because many processes may be waiting to exit.
   */
  private pauseAfter(movesData: boolean): number {
    const { balancingInterval } = this.options;
    const leaves = [...this.ports.fleet().nodes.values()].some(({ state }) => state === "leaving");
    return leaves && !movesData ? Math.min(balancingInterval, LEAVING_ROUND_MS) : balancingInterval;
  }

  /**
   * Whether a node is down that the fleet still considers reachable. Balancing could make it a
   * voter, and two such voters can permanently cost a group its quorum.
   *
   * A leaving node without votes is ignored, because it may close before its last removal. So is a
   * node on probation that no group needs, or short-lived instances would block all repairs.
   */
  private hasUnrecordedFailure(): boolean {
    const fleet = this.ports.fleet();
    const { nodes, groups } = fleet;
    for (const { id, state, unreachableSince } of nodes.values()) {
      if (unreachableSince !== null || this.isReachable(id)) continue;
      const needsIt = (group: FleetGroup) =>
        group.members.includes(id) || wantedVoters(fleet, group).includes(id);
      if (isOnProbation(fleet, id) && !groups.values().some(needsIt)) continue;
      if (state === "active" || groups.values().some((it) => it.members.includes(id))) return true;
    }
    return false;
  }

  /** Converts monotonic time to wall-clock time. */
  private wallTime(moment: number): number {
    return Math.round(this.ports.now() - (this.ports.elapsed() - moment));
  }

  /** Whether a node is positively known to be up. */
  private isKnownUp(node: number): boolean {
    return node === this.ports.node || this.down.get(node) === null;
  }

  private probationEndsAt(node: number): number {
    return this.isReachable(node) ? this.probation.endsAt(node) : Number.POSITIVE_INFINITY;
  }

  private markAt(node: number): number {
    const since = this.down.get(node) ?? null;
    if (since === null || node === this.ports.node) return Number.POSITIVE_INFINITY;
    return this.completesQuorum(node) ? Number.POSITIVE_INFINITY : since + UNREACHABLE_AFTER_MS;
  }

  /**
   * Whether the fleet's voters would lack a quorum without this node. Its mark could then commit
   * only once a marked node is back, and a group added at that moment would get too few voters.
   */
  private completesQuorum(node: number): boolean {
    const fleet = this.ports.fleet();
    const group = groupById(fleet, FLEET_GROUP);
    if (!group?.members.includes(node) || group.confirmed !== group.version) return false;
    const others = group.members.filter((id) => id !== node && isReachable(fleet, id));
    return others.length < majority(group.members.length);
  }

  /**
   * When to purge a node that is marked unreachable. This node must have observed part of the
   * outage itself: after a full cluster restart the mark is old, but the node may be about to
   * return. Once it has observed the whole window it ignores the mark, whose clock may be wrong.
   */
  private purgeAt(node: FleetNode): number {
    const { id, unreachableSince, purged } = node;
    if (purged || unreachableSince === null || this.isKnownUp(id)) return Number.POSITIVE_INFINITY;
    const window = purgeDelay(node, this.options.nodePurgeFailureTimeWindow);
    const now = this.ports.elapsed();
    const missed = this.down.get(id) ?? this.leadingSince ?? now;
    const marked = now - (this.ports.now() - unreachableSince);
    const observed = missed + Math.min(window, PURGE_OBSERVED_MS);
    return Math.min(Math.max(marked + window, observed), missed + window);
  }

  private nextWakeTime(now: number): number {
    const fleet = this.ports.fleet();
    const isIdle = fleet === this.balancedState || this.hasUnrecordedFailure();
    let next = isIdle ? Number.POSITIVE_INFINITY : this.nextBalance;
    for (const node of fleet.nodes.values()) {
      const marked = node.unreachableSince !== null;
      next = Math.min(next, marked ? this.purgeAt(node) : this.markAt(node.id));
      next = Math.min(next, this.probationEndsAt(node.id));
    }
    return Math.max(next, now);
  }

  private wakeAt(moment: number): void {
    if (moment === Number.POSITIVE_INFINITY) return;
    const delay = Math.min(moment - this.ports.elapsed(), OPTION_TIME_MAX_MS);
    this.timer = this.ports.schedule(Math.max(delay, 1), () => this.act());
  }
}
