/** The participant side of a recovery. */

import { RaftKVError } from "../../base/errors.ts";
import { LOST_CALL_MS } from "../../base/limits.ts";
import { isEstablished } from "../../calls/read/reads.ts";
import type { LocalGroups } from "../groups/local-groups.ts";
import { addressesOf } from "../groups/remote-groups.ts";
import type { ClusterMember } from "../membership/cluster-member.ts";
import { STATUS_CALL } from "../membership/discovery.ts";
import type { NodeContext } from "../node-context.ts";
import type { Gap } from "../placement/recovery-gaps.ts";
import { FLEET_GROUP } from "../placement/state.ts";
import type { ReplicaReport } from "./plan.ts";

/** The RPC name. */
const CALL = "recovery";

/** A request from the coordinator. `giveUp` fences nodes; `holdings` asks for replica reports. */
export type RecoveryRequest =
  | { readonly step: "reach"; readonly lost: readonly number[] }
  | { readonly step: "giveUp"; readonly lost: readonly number[] }
  | { readonly step: "holdings"; readonly groups?: readonly number[] }
  | ForceRequest;

interface ForceRequest {
  readonly step: "force";
  readonly group: number;
  readonly term: number;
  readonly members: readonly number[];
  readonly gap: Gap;
}

/** A node's replica reports, by group. */
export type ReplicaReports = readonly (readonly [group: number, holding: ReplicaReport | null])[];

/** Serves `GroupRecovery`: reports local replicas, fences lost nodes and forces memberships. */
export class Survivor {
  private readonly core: NodeContext;
  private readonly cluster: ClusterMember;
  private readonly groups: LocalGroups;
  private readonly forcing = new Set<number>();

  constructor(core: NodeContext, cluster: ClusterMember, groups: LocalGroups) {
    this.core = core;
    this.cluster = cluster;
    this.groups = groups;
    core.calls.handle(CALL, (message) => this.answer(message as unknown as RecoveryRequest));
  }

  /** Sends a request to a survivor, which may be this node. */
  async send(node: number, request: RecoveryRequest, timeoutMs: number): Promise<unknown> {
    if (node === this.core.nodeId) return this.answer(request);
    return this.core.calls.call(node, { type: CALL, ...request }, timeoutMs);
  }

  private answer(request: RecoveryRequest): Promise<unknown> {
    switch (request.step) {
      case "reach":
        return this.reached(request.lost);
      case "giveUp":
        return this.core.engine.markNodesLost(request.lost);
      case "holdings":
        return this.reportReplicas(request.groups);
      case "force":
        return this.forceOnce(request);
    }
  }

  /** The subset of these nodes that this node can reach. */
  private async reached(nodes: readonly number[]): Promise<number[]> {
    const one = async (node: number) => {
      const call = this.core.calls.call(node, { type: STATUS_CALL }, LOST_CALL_MS);
      return call.then(() => [node]).catch(() => []);
    };
    return (await Promise.all(nodes.map(one))).flat();
  }

  private async reportReplicas(wanted: readonly number[] | undefined): Promise<ReplicaReports> {
    const groups = new Set([...this.groups.storedRaftGroups(), ...this.groups.openingGroups()]);
    if (this.cluster.hasFleet) groups.add(FLEET_GROUP);
    const asked = [...groups].filter((id) => wanted?.includes(id) ?? true);
    return Promise.all(asked.map(async (id) => [id, await this.reportReplica(id)] as const));
  }

  private async reportReplica(id: number): Promise<ReplicaReport | null> {
    const { core } = this;
    try {
      const status = await core.engine.groupStatus(id);
      const replica = core.host.leadOf(id);
      const established = await isEstablished(replica, core.settings.electionTimeout);
      const { term, lastTerm, lastIndex, voterSets, bound } = status;
      const members = status.members.map(({ node }) => node);
      const indexes = this.groups
        .shardsIn(id)
        .flatMap((it) => core.engine.shardInfo(it)?.applied ?? []);
      const applied = indexes.length === 0 ? undefined : Math.max(...indexes);
      return { term, lastTerm, lastIndex, applied, voterSets, members, bound, established };
    } catch {
      return null;
    }
  }

  /** Recoveries may run on several nodes at once. Forcing twice would depose the new leader. */
  private async forceOnce(force: ForceRequest): Promise<void> {
    const { group, gap } = force;
    const overtaken = new RaftKVError("NO_LEADER", "another recovery is ahead of this one");
    if (this.forcing.has(group)) throw overtaken;
    this.forcing.add(group);
    try {
      const end = await this.core.engine.logEnd(group);
      if (end && end.lastTerm > gap.lastTerm) throw overtaken;
      await this.forceLocally(force);
    } finally {
      this.forcing.delete(group);
    }
  }

  private async forceLocally({
    group: id,
    term,
    members: nodes,
    gap,
  }: ForceRequest): Promise<void> {
    const { core } = this;
    // A node outside the fleet has to request readmission first.
    const isPlaced = (node: number) => node === core.nodeId || core.fleet.nodes.has(node);
    const members = addressesOf(core.fleet, nodes.filter(isPlaced));
    const force = async () => {
      await core.engine.recoverGroup(id, term, members);
      if (id === FLEET_GROUP) this.cluster.discovery.fleetRewound(gap);
    };
    if (id === FLEET_GROUP) await this.cluster.reopenFleet(force);
    else await this.groups.reopen(id, force);
  }
}
