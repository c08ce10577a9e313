/** Executes Raft membership changes for the groups that this node leads. */

import { Backoff } from "../../base/flow/backoff.ts";
import type { GroupStatus, NativeEngine } from "../../replica/addon/engine.ts";
import type { ControlPorts } from "../control-ports.ts";
import type { FleetGroup } from "../placement/group.ts";
import type { GroupChange } from "../placement/group-index.ts";
import { type FleetState, groupById, isReachable } from "../placement/state.ts";
import { betterLeaders, type MembershipStep, nextStep } from "./next-step.ts";
import { TransferBackoff } from "./transfer-backoff.ts";

/** Groups whose membership a node changes concurrently. */
export const MEMBERSHIP_GROUPS_AT_ONCE = 16;
/** Interval between membership checks of the groups that this node leads. */
export const MEMBERSHIP_INTERVAL_MS = 2_000;
/** Time after which a slow membership step stops blocking other groups. */
const MEMBERSHIP_STEP_MS_MAX = 15_000;
/**
 * Failed membership steps before a single warning: about a minute. A node restart takes less, and
 * its groups recover unaided.
 */
const MEMBERSHIP_FAILURES_BEFORE_WARNING = 32;

const STEP_BACKOFF = new Backoff(50, 2_000);

/** Stops a timer that has not fired yet. */
export type Cancel = () => void;

/** The engine's membership operations. */
export type MembershipEngine = Pick<
  NativeEngine,
  "groupStatus" | "addLearner" | "waitForMember" | "changeMembers" | "transferLeader"
>;

/** Dependencies of `MembershipReconciler`. */
export interface MembershipPorts
  extends Pick<ControlPorts, "node" | "fleet" | "leads" | "reachable" | "schedule"> {
  readonly engine: MembershipEngine;
  /** Whether a node is at one end of a partial partition. */
  isCut(node: number): boolean;
  /** See `LeaderOffload.relieves`. */
  relieves(transferee: number, node: number): boolean;
  /** Reports to the fleet that this version of the target has been reached. */
  confirmMembers(group: number, version: number, members: readonly number[]): Promise<void>;
  /** Asks the fleet to abandon this version of the target and keep these voters. */
  keepMembers(group: number, version: number, members: readonly number[]): Promise<void>;
  /** Reports a step that fails repeatedly. */
  warn(message: string, cause: unknown): void;
  /** Receives the group's status each time a step is planned. */
  found?(group: number, status: GroupStatus): void;
}

/** The retry state of a group. */
interface Retry {
  readonly version: number;
  readonly tries: number;
  /** The number of attempts that threw, as opposed to having to wait. */
  readonly failures: number;
  /** `null` while the retry is running. */
  cancel: Cancel | null;
}

/** Steps that one group may take before it yields to others. */
const STEPS_IN_A_ROW = 32;

/**
 * Moves each locally led group to the fleet's target membership, one step at a time.
 *
 * Any step may fail, repeat, or be interrupted by a crash or leader change: the next leader plans
 * again from the actual membership. Leader and fleet changes trigger the work, with a slow poll as
 * a fallback, and only a few groups run concurrently. A converged group costs one integer
 * comparison and no engine call.
 */
export class MembershipReconciler {
  private readonly ports: MembershipPorts;
  /** Each group's fingerprint when it last converged. */
  private readonly converged = new Map<number, number>();
  /** Confirmed target versions, which the local fleet state may not show yet. */
  private readonly confirmed = new Map<number, number>();
  /** Statuses cached while a confirmation is in flight. A leader change invalidates them. */
  private readonly cachedStatuses = new Map<number, GroupStatus>();
  private readonly retries = new Map<number, Retry>();
  private readonly due = new Set<number>();
  private readonly running = new Set<number>();
  private readonly transferBackoff = new TransferBackoff((...timer) =>
    this.ports.schedule(...timer),
  );
  private slots = MEMBERSHIP_GROUPS_AT_ONCE;
  private nodes: FleetState["nodes"] | undefined;
  private interval: Cancel | undefined;
  private stopped = true;

  constructor(ports: MembershipPorts) {
    this.ports = ports;
  }

  /** Starts reconciling. */
  start(): void {
    if (!this.stopped) return;
    this.stopped = false;
    this.tick();
  }

  /** Starts no further steps. Steps in flight run to completion. */
  stop(): void {
    this.stopped = true;
    this.interval?.();
    this.due.clear();
    for (const group of [...this.retries.keys()]) this.cancelRetry(group);
  }

  /** Rechecks a group after a leader change, or after its membership was changed elsewhere. */
  leaderChanged(id: number): void {
    this.converged.delete(id);
    this.confirmed.delete(id);
    this.cachedStatuses.delete(id);
    this.cancelRetry(id);
    const group = this.group(id);
    if (group !== undefined) this.enqueueIfDue(group);
  }

  /**
   * Rechecks groups after a change in the fleet's state or in peer reachability. `changed` limits
   * the check to those groups.
   */
  fleetChanged(changed?: readonly GroupChange[]): void {
    if (this.stopped) return;
    const { groups, nodes } = this.ports.fleet();
    // A node change can affect the best leader of any group.
    if (changed === undefined || nodes !== this.nodes) {
      for (const group of groups.raftGroups()) this.enqueueIfDue(group);
    } else {
      for (const { after } of changed) if (after !== undefined) this.enqueueIfDue(after);
    }
    this.nodes = nodes;
  }

  /** Whether this node leads a group that it is about to hand to a better leader. */
  isHandingOver(): boolean {
    const { node, fleet, leads, isCut, reachable } = this.ports;
    if (isCut(node)) return false;
    const mayTakeOver = (one: number) => reachable(one) && !this.transferBackoff.has(one);
    for (const group of fleet().groups.raftGroups()) {
      if (leads(group.id) && this.betterLeadersOf(group).some(mayTakeOver)) return true;
    }
    return false;
  }

  private tick(): void {
    if (this.stopped) return;
    this.fleetChanged();
    for (const id of [...this.converged.keys(), ...this.confirmed.keys()]) {
      if (this.group(id) === undefined) this.drop(id);
    }
    this.interval = this.ports.schedule(MEMBERSHIP_INTERVAL_MS, () => this.tick());
  }

  private drop(id: number): void {
    this.converged.delete(id);
    this.confirmed.delete(id);
    this.cancelRetry(id);
  }

  private group(id: number): FleetGroup | undefined {
    return groupById(this.ports.fleet(), id);
  }

  /** Encodes the inputs whose change makes a converged group due again. */
  private fingerprint(group: FleetGroup): number {
    const { node, isCut } = this.ports;
    const hasBetter = this.betterLeadersOf(group).length > 0;
    return group.version * 4 + (isCut(node) ? 2 : 0) + (hasBetter ? 1 : 0);
  }

  private betterLeadersOf(group: FleetGroup): number[] {
    const { node, fleet, isCut, relieves } = this.ports;
    return betterLeaders({ node, fleet: fleet(), group, isCut, relieves });
  }

  private isDue(group: FleetGroup): boolean {
    if (this.stopped || group.state !== "active" || group.sharedGroup !== undefined) return false;
    return this.ports.leads(group.id) && this.converged.get(group.id) !== this.fingerprint(group);
  }

  private enqueueIfDue(group: FleetGroup): void {
    const { id } = group;
    if (!this.isDue(group) || this.running.has(id)) return;
    const retry = this.retries.get(id);
    if (retry?.version === group.version) return;
    this.cancelRetry(id);
    this.due.add(id);
    this.pump();
  }

  private pump(): void {
    for (const id of this.due) {
      if (this.slots === 0) return;
      this.due.delete(id);
      void this.run(id);
    }
  }

  /** Reconciles one group. A slow step keeps running, but releases its concurrency slot. */
  private async run(id: number): Promise<void> {
    this.running.add(id);
    this.slots--;
    let held = true;
    const release = () => {
      if (!held) return;
      held = false;
      this.slots++;
      this.pump();
    };
    const version = this.group(id)?.version ?? 0;
    let again = true;
    let failure: unknown;
    try {
      again = await this.advance(id, release);
    } catch (error) {
      failure = error;
    }
    this.running.delete(id);
    this.cachedStatuses.delete(id);
    if (again) this.retryLater(id, version, failure);
    else this.cancelRetry(id);
    release();
    const group = this.group(id);
    if (group !== undefined) this.enqueueIfDue(group);
  }

  /** Takes all steps that are possible now. Returns true if a retry is needed. */
  private async advance(id: number, release: () => void): Promise<boolean> {
    const { ports } = this;
    const reachable = (node: number) =>
      node === ports.node || (ports.reachable(node) && isReachable(ports.fleet(), node));
    for (let steps = 0; steps < STEPS_IN_A_ROW; steps++) {
      const overdue = ports.schedule(MEMBERSHIP_STEP_MS_MAX, release);
      try {
        const status = this.cachedStatuses.get(id) ?? (await ports.engine.groupStatus(id));
        this.cachedStatuses.delete(id);
        ports.found?.(id, status);
        const group = this.group(id);
        if (group === undefined || !this.isDue(group)) return false;
        const confirmed = this.confirmed.get(id) === group.version;
        const fleet = ports.fleet();
        const { node, isCut, relieves } = ports;
        const tries = this.retries.get(id)?.tries;
        const nodes = { node, reachable, isCut, relieves, transferBackoff: this.transferBackoff };
        const step = nextStep({ fleet, group, status, confirmed, tries, ...nodes });
        if (step.type === "wait") return true;
        if (step.type === "done") {
          this.converged.set(id, this.fingerprint(group));
          return false;
        }
        if (step.type === "confirm") {
          this.cachedStatuses.set(id, status);
          // A no-op change confirms leadership: a newer leader may have other members by now.
          await ports.engine.changeMembers(id, group.members, group.learners);
          release();
        }
        if (step.type !== "transfer") await this.executeStep(group, step);
        else if (!(await this.transferLeadership(id, status.term, step.to, step.abandons)))
          return true;
        // Continue once the new target has been applied locally.
        if (step.type === "keep") return true;
      } finally {
        overdue();
      }
    }
    return true;
  }

  /**
   * Returns false if the transferee is not ready. The group keeps its leader, so this does not
   * count as a failure.
   */
  private async transferLeadership(
    id: number,
    term: number,
    to: number,
    abandons?: boolean,
  ): Promise<boolean> {
    const { engine } = this.ports;
    const hasMoved = await engine.transferLeader(id, to, abandons).then(
      () => true,
      () => false,
    );
    const after = await engine.groupStatus(id).catch(() => undefined);
    if (after?.leader && after.term > term) this.transferBackoff.elected(to, after.leader);
    return hasMoved;
  }

  private async executeStep(
    { id, version, members }: FleetGroup,
    step: Exclude<MembershipStep, { type: "wait" | "done" | "transfer" }>,
  ): Promise<void> {
    const { engine, confirmMembers, keepMembers } = this.ports;
    switch (step.type) {
      case "addLearner":
        return engine.addLearner(id, step.member);
      case "waitForMember":
        return engine.waitForMember(id, step.node);
      case "changeMembers":
        return engine.changeMembers(id, step.voters, step.learners);
      case "keep":
        return keepMembers.call(this.ports, id, version, step.voters);
      case "confirm":
        await confirmMembers.call(this.ports, id, version, members);
        this.confirmed.set(id, version);
    }
  }

  private retryLater(id: number, version: number, failure: unknown): void {
    if (this.stopped || !this.ports.leads(id)) {
      this.cancelRetry(id);
      return;
    }
    const before = this.retries.get(id);
    const repeated = before?.version === version ? before : undefined;
    const failures = (repeated?.failures ?? 0) + (failure === undefined ? 0 : 1);
    if (failure !== undefined && failures === MEMBERSHIP_FAILURES_BEFORE_WARNING) {
      const name = this.group(id)?.name ?? `group ${id}`;
      this.ports.warn(`could not change the members of ${name}; trying again`, failure);
    }
    const tries = (repeated?.tries ?? 0) + 1;
    const delay = STEP_BACKOFF.delayMs(tries - 1);
    const retry: Retry = { version, tries, failures, cancel: null };
    retry.cancel = this.ports.schedule(delay, () => {
      retry.cancel = null;
      if (this.stopped || this.running.has(id)) return;
      this.due.add(id);
      this.pump();
    });
    before?.cancel?.();
    this.retries.set(id, retry);
  }

  private cancelRetry(id: number): void {
    this.retries.get(id)?.cancel?.();
    this.retries.delete(id);
  }
}
