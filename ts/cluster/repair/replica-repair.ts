/** Detects and repairs replica divergence. */

import { RaftKVError } from "../../base/errors.ts";
import { COMPARISON_COMMAND_MS } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { OWN_CALL } from "../../calls/call.ts";
import type { CommandSender } from "../../calls/write/commands.ts";
import { FOR_HOSTS, groupRoute } from "../../calls/write/requests.ts";
import type { HostCommand } from "../../replica/host/consistency-checks.ts";
import type { Difference, PeerState } from "../../replica/host/host.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { Rebuildable } from "../../replica/host/unbound.ts";
import type { HostedGroup } from "../groups/descriptor.ts";
import type { LocalGroups } from "../groups/local-groups.ts";
import type { NodeContext } from "../node-context.ts";
import { groupById, votersOf } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import { ChecksumArbiter } from "./checksum-arbiter.ts";
import { ConsistencyChecker } from "./consistency-checker.ts";
import { ReplicaRebuilder } from "./rebuilder.ts";

/** Delay before rebuilding a replica whose module is unbound. Binding restarts the rebuild. */
const REBUILD_UNBOUND_MS = 5_000;

/** A failed check is repeated at the next interval instead of being retried. */
const ONE_ATTEMPT = { ...OWN_CALL, timeout: COMPARISON_COMMAND_MS, retry: 0 };

/**
 * Connects consistency checks, arbitration and rebuilds, and reports divergence to the application.
 * System groups are not checked, because they run no application code.
 */
export class ReplicaRepair {
  private readonly core: NodeContext;
  private readonly client: CommandSender;
  private readonly groups: LocalGroups;
  private readonly checker: ConsistencyChecker;
  private readonly arbiter: ChecksumArbiter;
  private readonly rebuilder: ReplicaRebuilder;

  constructor(core: NodeContext, client: CommandSender, groups: LocalGroups) {
    this.core = core;
    this.client = client;
    this.groups = groups;
    const { host, engine, calls } = core;
    const node = core.nodeId;
    const voters = (group: number) => votersOf(core.fleet, group);
    this.checker = new ConsistencyChecker({
      node,
      schedule,
      interval: core.settings.replicaCheckInterval,
      replicas: () => this.replicasToCheck(),
      result: (replica, index) => host.checks.result(replica, index),
      send: (group, command) => this.send(group, command),
      now: () => performance.now(),
    });
    this.arbiter = new ChecksumArbiter({
      node,
      calls,
      engine,
      voters,
      isWrong: (group, difference) => this.quarantine(group, difference),
      isInDoubt: (group) => this.warnUndecided(group),
      compareAgain: (group) => {
        const replica = host.replica(group);
        if (replica !== undefined) this.checker.recheck(replica);
      },
    });
    this.rebuilder = new ReplicaRebuilder({
      node,
      schedule,
      calls,
      voters,
      replica: (group) => host.replica(group),
      leader: async (group) => (await engine.groupStatus(group)).leader,
      unboundCopy: (group) => {
        const state = this.healthyUnbound(group) && engine.shardState(group);
        return state
          ? { index: state.index, next: () => state.next(), close: () => {} }
          : undefined;
      },
      rebuild: (replica, index) => host.rebuild(replica, index),
      transferLeader: (group, to, abandons) => engine.transferLeader(group, to, abandons),
      rebuilt: (replica) => this.checker.recheck(replica),
      peerDiverged: (replica, other, difference) => this.emit(replica, other, difference),
      warn: (message, cause) => core.warn(message, cause),
    });
  }

  /** Starts the consistency checks. */
  start(): void {
    this.checker.start();
  }

  /** Stops checks and rebuilds. */
  stop(): void {
    this.checker.stop();
    this.rebuilder.stop();
  }

  /**
   * Reports and rebuilds a local replica that has diverged or, if `difference` is `null`, is
   * corrupt.
   */
  replicaDiffers(replica: Rebuildable, difference: Difference | null): void {
    const { core } = this;
    if (difference !== null) this.emit(replica, core.nodeId, difference);
    else {
      const message =
        `data of ${replica.name} on this node's disk is damaged. The replica is out of service until it ` +
        "is rebuilt from another node; `npx raft-kv status` shows whether a healthy replica exists";
      core.emitWarning(shareable(new RaftKVError("DATA_CORRUPTED", message)));
    }
    this.rebuilder.begin(replica, difference);
  }

  /** Handles unreadable state in a group that is open without its module. */
  unboundLost(group: number): void {
    const { core } = this;
    const stored = this.groups.unbound(group);
    if (stored === undefined) return;
    const replica = core.host.unbound.quarantine(group, stored.name, null);
    schedule(REBUILD_UNBOUND_MS, () => {
      if (core.isOpen && replica.quarantine !== null) this.replicaDiffers(replica, null);
    });
  }

  /** Handles the end of a quarantine. */
  replicaServesAgain(replica: Replica): void {
    this.core.log("info", `the replica of ${replica.name} on this node serves again`);
    // Resend the requests whose results were withheld. Sessions deduplicate them.
    this.client.replicaRemoved(replica.group);
  }

  /** Handles the election of a quarantined replica. */
  quarantinedElected(replica: Replica): void {
    void this.rebuilder.elected(replica);
  }

  /** Schedules checks when a peer has restarted. */
  peerChanged(state: PeerState): void {
    if (state === "restarted") this.checker.peerRestarted();
  }

  /**
   * Check commands normally go through the log. The JS runtime of a native shard's follower does
   * not see the log, so it receives the leader's checksum by RPC.
   */
  private async send(group: number, command: HostCommand): Promise<unknown> {
    const { core, client } = this;
    if (command.type === "begin" || core.host.replica(group)?.native === null) {
      return client.command(groupRoute(group), FOR_HOSTS, { ...command }, ONE_ATTEMPT);
    }
    return this.arbiter.broadcastChecksum(group, command);
  }

  private healthyUnbound(group: number): HostedGroup | undefined {
    return this.core.host.unbound.isInQuarantine(group) ? undefined : this.groups.unbound(group);
  }

  private warnUndecided(group: number): void {
    const name = groupById(this.core.fleet, group)?.name;
    const message =
      `the replica of ${name} on this node differs from its leader's, and too few voters are reachable ` +
      "to decide which is correct. Neither is rebuilt: bring the group's other nodes back";
    this.core.emitWarning(shareable(new RaftKVError("DATA_CORRUPTED", message, { group: name })));
  }

  private async quarantine(group: number, difference: Difference): Promise<void> {
    const { host } = this.core;
    await host.handled();
    const [replica, stored] = [host.replica(group), this.healthyUnbound(group)];
    // A replica that has regained leadership is checked again instead.
    if (replica?.leading === false) host.quarantine(replica, difference);
    else if (replica === undefined && stored !== undefined) {
      this.replicaDiffers(host.unbound.quarantine(group, stored.name, difference), difference);
    }
  }

  private *replicasToCheck(): IterableIterator<Replica> {
    const { host, fleet } = this.core;
    for (const replica of host.all()) {
      if (!replica.leading) continue;
      const group = groupById(fleet, replica.group);
      if (group !== undefined && !group.system && group.members.length > 1) yield replica;
    }
  }

  private emit({ group, name }: Rebuildable, node: number, difference: Difference): void {
    const { core } = this;
    const keyspace = groupById(core.fleet, group)?.settings.keyspace;
    const { index, own: checksum, checksum: leaderChecksum } = difference;
    const event = {
      group: name,
      ...(typeof keyspace === "string" ? { keyspace, shard: name } : {}),
      index,
      node: core.nameOf(node),
      leader: core.nameOf(difference.node),
      checksum,
      leaderChecksum,
    };
    core.log(
      "error",
      `the replica of ${name} on ${event.node} has diverged from the leader on ${event.leader} ` +
        `at index ${index}: a command of its module is not deterministic, or memory is corrupt. ` +
        "It is out of service until it is rebuilt",
    );
    core.events.emit("replicaDivergence", event);
  }
}
