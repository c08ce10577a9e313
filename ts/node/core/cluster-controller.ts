/** Wires up the node's cluster control loops. */

import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { ARRIVAL_MS_MAX, UNREACHABLE_AFTER_MS } from "../../base/limits.ts";
import type { ControlPorts } from "../../cluster/control-ports.ts";
import { InitialVoters } from "../../cluster/groups/initial-voters.ts";
import type { LocalGroups } from "../../cluster/groups/local-groups.ts";
import { GroupOptionOverrides } from "../../cluster/groups/option-overrides.ts";
import { LeaderOffload } from "../../cluster/health/leader-offload.ts";
import { NodeMonitor } from "../../cluster/health/node-monitor.ts";
import { PartitionDetector } from "../../cluster/health/partition-detector.ts";
import type { ClusterMember } from "../../cluster/membership/cluster-member.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import type { AddGroup } from "../../cluster/placement/commands.ts";
import { type FleetGroup, isNativeGroup } from "../../cluster/placement/group.ts";
import type { GroupChange } from "../../cluster/placement/group-index.ts";
import { eligibleVoters, isOnProbation, lacksDiskFor } from "../../cluster/placement/safety.ts";
import { FLEET_GROUP, type FleetState, hasModule } from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import { LoadReporter } from "../../cluster/planner/load-reporter.ts";
import { OrphanCleaner } from "../../cluster/reconfiguration/orphan-cleaner.ts";
import { MembershipReconciler } from "../../cluster/reconfiguration/reconciler.ts";
import { TargetConfirmations } from "../../cluster/reconfiguration/target-confirmations.ts";
import type { MemoryGroupRecovery } from "../../cluster/recovery/memory-groups.ts";
import { schedule } from "../../cluster/timer.ts";
import type { GroupStatus } from "../../replica/addon/engine-types.ts";
import type { PeerState } from "../../replica/host/host.ts";
import { loadPorts } from "./load-ports.ts";
import type { SharedMember } from "./ports.ts";

/** Poll interval while a new group waits for its initial nodes. */
const GATHER_POLL_MS = 5;

type ControllerContext = NodeContext & {
  readonly groups: LocalGroups;
  readonly cluster: ClusterMember;
  readonly sharedMember: SharedMember | undefined;
};

/**
 * Owns the reconfiguration and health components, and passes fleet, leader and peer changes to
 * them. It also delays group creation until placement is safe, and emits node events.
 */
export class ClusterController {
  readonly leaderOffload: LeaderOffload;
  readonly initialVoters: InitialVoters;
  readonly load: LoadReporter;
  private readonly core: ControllerContext;
  private readonly optionOverrides: GroupOptionOverrides;
  readonly membership: MembershipReconciler;
  private readonly monitor: NodeMonitor;
  private readonly partitions: PartitionDetector;
  private readonly orphans: OrphanCleaner;
  private readonly memoryRecovery: MemoryGroupRecovery;
  /** Nodes for which `nodeUnreachable` has been emitted. */
  private readonly unreachable = new Set<number>();
  private readonly purged = new Set<number>();
  /** The fleet's nodes at the last change, or `undefined` before the first. */
  private members: FleetState["nodes"] | undefined;
  private hasMajority = true;
  private cancelQuorumCheck: (() => void) | undefined;

  /** `found` receives the status of each group that this node reconciles. */
  constructor(
    core: ControllerContext,
    memoryRecovery: MemoryGroupRecovery,
    found: (group: number, status: GroupStatus) => void,
  ) {
    this.core = core;
    this.memoryRecovery = memoryRecovery;
    // Include leaders without the module: only they can move the group to a node that has it.
    const leads = (group: number) =>
      core.host.replica(group)?.leading ??
      (core.host.unbound.led.has(group) && core.groups.unbound(group) !== undefined);
    const node = core.nodeId;
    const elapsed = () => performance.now();
    const common: ControlPorts = {
      node,
      calls: core.calls,
      fleet: () => core.fleet,
      leads,
      leadsFleet: () => leads(FLEET_GROUP),
      reachable: (other) => this.monitor.isReachable(other),
      elapsed,
      schedule,
    };
    this.initialVoters = new InitialVoters(core, () => this.monitor.fleetChanged());
    this.optionOverrides = new GroupOptionOverrides(core.engine, core.settings.durability);
    const confirmations = new TargetConfirmations((targets) =>
      core.fleetCommand({ type: "confirmTargets", targets }),
    );
    this.membership = new MembershipReconciler({
      ...common,
      engine: core.engine,
      isCut: (other) => this.isCut(other),
      relieves: (transferee, other) => this.leaderOffload.relieves(transferee, other),
      confirmMembers: (group, version, members) =>
        confirmations.confirm({ group, version, members }),
      keepMembers: async (group, version, members) => {
        await core.fleetCommand({ type: "keepMembers", group, version, members });
      },
      warn: (message, cause) => core.warn(message, cause),
      found,
    });
    this.monitor = new NodeMonitor(
      {
        ...common,
        send: (command) => core.fleetCommand(command),
        needsVoters: () => this.initialVoters.isWaiting,
        now: () => Date.now(),
      },
      core.settings,
    );
    this.partitions = new PartitionDetector({
      ...common,
      found: (other) => {
        core.log("warn", `${core.nameOf(other)} is partitioned from some of the other nodes`);
        this.membership.fleetChanged();
      },
    });
    this.leaderOffload = new LeaderOffload({
      ...common,
      changed: () => this.membership.fleetChanged(),
      warn: (message) => core.log("warn", message),
      served: () => scheduler.servedMs,
      busy: () => performance.eventLoopUtilization().active,
    });
    this.load = new LoadReporter(loadPorts(core, this.leaderOffload));
    this.orphans = new OrphanCleaner({
      ...common,
      engine: core.engine,
      stored: () => core.groups.storedRaftGroups(),
      orphanAdded: (group) => this.membership.leaderChanged(group),
    });
  }

  /** Starts the control loops once the node has joined its cluster. */
  start(): void {
    this.membership.start();
    this.monitor.start();
    this.partitions.start();
    if (this.core.settings.listen !== undefined) this.leaderOffload.start();
    this.orphans.start();
    this.memoryRecovery.start();
  }

  /** Stops the control loops. */
  stop(): void {
    this.membership.stop();
    this.monitor.stop();
    this.partitions.stop();
    this.leaderOffload.stop();
    this.orphans.stop();
    this.memoryRecovery.stop();
  }

  /**
   * Waits until a new group's quorum would not depend on nodes that have just failed. Such a group
   * could neither start nor move until they return. If spare nodes exist, any recent failure causes
   * a wait, because the group would start one failure away from an outage.
   *
   * @throws `NO_LEADER` if the group cannot get enough voters.
   */
  async waitUntilPlaceable(group: AddGroup): Promise<void> {
    const { core, monitor } = this;
    if (core.fleet.groups.get(group.name) === undefined) await this.requireCodeOnDiskNode(group);
    const isAtRisk = () => {
      const eligible = eligibleVoters(
        core.fleet,
        group,
        isNativeGroup(group) ? null : group.module,
      );
      const established = eligible.filter(({ id }) => !isOnProbation(core.fleet, id));
      const suffice =
        established.length >= group.replicas &&
        established.some((node) => hasModule(node, group.module));
      const nodes = suffice ? established : eligible;
      const voters = Math.min(group.replicas, nodes.length);
      const away = nodes.filter(({ id }) => monitor.failedRecently(id)).length;
      return away > 0 && (nodes.length > voters || voters - away < majority(voters));
    };
    // Applications add existing groups at every start. That places nothing and must not delay them.
    const exists = () => core.fleet.groups.get(group.name)?.state === "active";
    while (core.isOpen && !exists() && isAtRisk()) await pause(GATHER_POLL_MS);
    await this.initialVoters.beforeAdding(group);
  }

  /**
   * On a diskless node, which cannot lead a group that is on disk, waits briefly for a node with a
   * disk to bind the group's code.
   *
   * @throws `MODULE_NOT_BOUND` if none does.
   */
  async requireCodeOnDiskNode(
    group: Pick<AddGroup, "name" | "module" | "durability" | "system">,
  ): Promise<void> {
    const { core } = this;
    const isMissing = () =>
      lacksDiskFor(core.fleet, group, core.nodeId) &&
      ![...core.fleet.nodes.values()].some((it) => !it.inMemory && hasModule(it, group.module));
    const deadline = performance.now() + ARRIVAL_MS_MAX;
    while (core.isOpen && isMissing()) {
      if (performance.now() >= deadline) {
        const remedy = group.system
          ? "call RaftKV.init() on such a node first"
          : 'open or bind it on such a node first, or give it durability "memory"';
        const message = `${group.name} is stored on disk, and no node with a disk has its code: ${remedy}`;
        throw new RaftKVError("MODULE_NOT_BOUND", message, { outcome: "not applied" });
      }
      await pause(GATHER_POLL_MS);
    }
  }

  /** Handles a change in the fleet's state. */
  fleetChanged(changed: readonly GroupChange[]): void {
    this.logJoinedNodes();
    this.emitNodeEvents();
    this.optionOverrides.follow(changed);
    this.leaderOffload.fleetChanged();
    this.membership.fleetChanged(changed);
    this.monitor.fleetChanged();
    this.partitions.changed();
    this.orphans.changed();
    this.memoryRecovery.changed();
  }

  /** Handles a change of a group's leader. */
  leaderChanged(group: number): void {
    this.membership.leaderChanged(group);
    if (group !== FLEET_GROUP) return;
    this.monitor.leaderChanged();
    this.partitions.changed();
    this.memoryRecovery.changed();
  }

  /** Handles a change in a peer's connection state. */
  peerChanged(node: number, state: PeerState): void {
    this.monitor.peerChanged(node, state !== "down");
    this.partitions.changed();
    this.membership.fleetChanged();
    this.scheduleQuorumCheck();
  }

  /** False as soon as the connection to a node is lost. */
  isReachable(node: number): boolean {
    return this.monitor.isReachable(node);
  }

  /** Unreachable peers, with the start of each outage. */
  unreachableNodes(): Map<number, Date> {
    return this.core.sharedMember?.unreachable ?? this.monitor.unreachable();
  }

  /** Whether a node is at one end of a partial partition. */
  isCut(node: number): boolean {
    return this.partitions.isCut(node);
  }

  /** Whether this node is the preferred leader of an application group but does not lead it. */
  isLedInPlace(group: FleetGroup | undefined): boolean {
    const { host, nodeId } = this.core;
    return group?.members[0] === nodeId && !group.system && !host.replica(group.id)?.leading;
  }

  /** The ids of all application groups that prefer this node but are not led by it. */
  ledInPlace(): number[] {
    const groups = this.core.fleet.groups.values();
    return groups.filter((group) => this.isLedInPlace(group)).map(({ id }) => id);
  }

  private scheduleQuorumCheck(): void {
    this.cancelQuorumCheck?.();
    this.cancelQuorumCheck = schedule(UNREACHABLE_AFTER_MS, () => this.checkQuorum());
  }

  /** Detects quorum loss locally, because a fleet without a quorum cannot record failures. */
  private checkQuorum(): void {
    const { core } = this;
    if (!core.isOpen) return;
    const unreachable = this.unreachableNodes();
    const members = core.fleet.groups.byId(FLEET_GROUP)?.members ?? [];
    const away = members.filter((node) => unreachable.has(node));
    const hasMajority =
      away.length === 0 || members.length - away.length >= majority(members.length);
    if (!hasMajority) {
      void core.cluster.quorumUnreachable();
      this.scheduleQuorumCheck();
    }
    if (hasMajority === this.hasMajority) return;
    this.hasMajority = hasMajority;
    if (hasMajority) {
      core.log("info", "a majority of the cluster is reachable again");
    } else {
      const names = away.map((node) => core.nameOf(node)).join(", ");
      core.log("warn", `the cluster waits for a majority of its nodes; unreachable: ${names}`);
    }
  }

  /** Logs every join, so that operators notice unexpected nodes. */
  private logJoinedNodes(): void {
    const { core, members } = this;
    const { nodes } = core.fleet;
    // Most changes affect only groups.
    if (nodes === members) return;
    for (const { id, name, address } of nodes.values()) {
      if (members === undefined || members.has(id) || id === core.nodeId) continue;
      core.log("info", `${name} at ${address} has joined the cluster`, { node: name });
    }
    this.members = nodes;
  }

  /** Emits `nodeUnreachable` and `nodePurged`. */
  private emitNodeEvents(): void {
    const { core, unreachable, purged } = this;
    const { nodes } = core.fleet;
    for (const { id, name, unreachableSince, purged: isPurged } of nodes.values()) {
      if (unreachableSince === null) unreachable.delete(id);
      else if (!unreachable.has(id)) {
        unreachable.add(id);
        core.log("warn", `${name} is unreachable`);
        core.events.emit("nodeUnreachable", { node: name, since: new Date(unreachableSince) });
      }
      if (!isPurged) purged.delete(id);
      else if (!purged.has(id)) {
        purged.add(id);
        core.log("warn", `${name} was unreachable for too long and is being replaced`);
        core.events.emit("nodePurged", { node: name });
      }
    }
    for (const id of unreachable) if (!nodes.has(id)) unreachable.delete(id);
    for (const id of purged) if (!nodes.has(id)) purged.delete(id);
  }
}
