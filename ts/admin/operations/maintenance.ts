/** Node maintenance: leadership transfer, drain and the safe-to-stop check. */
import { RaftKVError } from "../../base/errors.ts";
import { ADMIN_DRAIN_MS } from "../../base/limits.ts";
import { asError } from "../../calls/call.ts";
import {
  describeModuleOwner,
  type FleetGroup,
  raftGroupOf,
} from "../../cluster/placement/group.ts";
import { eligibleVoters, lacksDiskFor, mustVacate } from "../../cluster/placement/safety.ts";
import {
  canLead,
  type FleetNode,
  groupById,
  hasCode,
  hasModule,
  isBoundAnywhere,
  isRemoved,
  needsSuccessor,
  nodesBlockingDrain,
  votersOf,
} from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import { sharesGroup } from "../../cluster/planner/cluster-load.ts";
import { DECISIONS_MAX } from "../../cluster/planner/planner.ts";
import { findGroup, findLatest, findNode, findShard } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import type { Quorum, ReportsByNode } from "../reports/reports.ts";
import { raftGroupName, shardsOf } from "../sharing.ts";
import type { DrainView, SafetyView, TransferredLeader } from "../types.ts";
import { pollUntil } from "./poll.ts";

/** Makes a voter the group's preferred leader, and waits until it leads. */
export async function transferLeader(
  ports: AdminPorts,
  groupName: string,
  nodeName: string,
): Promise<TransferredLeader> {
  const named = await findLatest(findGroup, ports, groupName);
  const node = await findLatest(findNode, ports, nodeName);
  checkCanLead(ports, named, node);
  const group = named.sharedGroup === undefined ? named : await separate(ports, named.name, node);
  await ports.fleetCommand({ type: "preferLeader", name: group.name, node: node.id });
  const reached = async () => {
    const present = groupById(ports.fleet(), group.id);
    if (present?.state !== "active") {
      const message = `${group.name} was removed before ${node.name} led it`;
      throw new RaftKVError("NOT_FOUND", message, { group: group.name });
    }
    ports.leaderOffload.pardon(node.id);
    // Calls reach a shared group through its shards, of which the node may serve only some.
    const shards = shardsOf(ports.fleet(), present);
    const served = shards.find(({ module }) => hasModule(node, module)) ?? shards[0] ?? present;
    if ((await ports.leader(served.id)) === node.id) return true;
    // If this throws, the node remains the preferred leader and takes over when it returns.
    checkCanLead(ports, present, findNode(ports, node.name));
    return false;
  };
  const first = hasCode(node, group)
    ? ""
    : `binds the code of ${describeModuleOwner(shardsOf(ports.fleet(), group)[0] ?? group)} and `;
  await pollUntil(ports, `${node.name} ${first}leads ${group.name}`, reached);
  return { group: group.name, leader: node.name };
}

/** Moves a shard out of a group that it shares with others, so that their leader stays. Returns its new record. */
async function separate(ports: AdminPorts, name: string, node: FleetNode): Promise<FleetGroup> {
  const sharing = { apart: true, leader: node.id, pinned: true } as const;
  const isAlone = async () => {
    const { groups } = ports.fleet();
    // While the shard moves, its name may refer to either group.
    const { group, lock } = await findLatest(findShard, ports, name);
    const shard = groups.byId(group);
    if (lock !== null || shard === undefined || groups.get(name) !== shard) return false;
    if (!sharesGroup({ group: groups.byId(raftGroupOf(shard)) ?? shard })) return true;
    checkCanLead(ports, shard, findNode(ports, node.name));
    // Only a copy may take long.
    const hasModuleAnywhere = () => isBoundAnywhere(ports.fleet(), shard.module);
    if (!hasModuleAnywhere()) {
      const first = `${node.name} binds the code of ${describeModuleOwner(shard)} and leads ${name}`;
      await pollUntil(
        ports,
        first,
        () => hasModuleAnywhere() || isRemoved(ports.fleet(), shard.id),
      );
      return false;
    }
    await ports
      .directoryCommand({ type: "move", shard: name, group, sharing, ...ports.ownership() })
      .then(({ workflow }) => recordMove(ports, workflow.keyspace, name, node))
      .catch((error: unknown) => {
        if (asError(error).code !== "SHARD_BUSY") throw error;
      });
    return false;
  };
  await pollUntil(ports, `${name} has a group of its own`, isAlone, ADMIN_DRAIN_MS);
  return findGroup(ports, name);
}

/** Leaves the reason among the keyspace's decisions. The move does not depend on it. */
async function recordMove(ports: AdminPorts, name: string, shard: string, node: FleetNode) {
  const text = `moved ${shard} to a group of its own: an operator chose ${node.name} as its leader`;
  const earlier = ports.directory().keyspaces.get(name)?.settings.decisions ?? [];
  const decisions = [...earlier, { at: Date.now(), kind: "move" as const, text }].slice(
    -DECISIONS_MAX,
  );
  await ports
    .directoryCommand({ type: "setKeyspaceOptions", name, options: { decisions } })
    .catch(() => undefined);
}

function checkCanLead(ports: AdminPorts, group: FleetGroup, node: FleetNode): void {
  const details = { group: group.name, node: node.name, outcome: "not applied" } as const;
  const refusal = (why: string) =>
    new RaftKVError("INVALID_ARGUMENT", `${node.name} ${why}`, details);
  if (!group.members.includes(node.id)) {
    const voters = group.members.map((id) => ports.nameOf(id)).join(", ");
    throw refusal(`is not a voter of ${group.name}, so it cannot lead it; ${voters} can`);
  }
  const unable = `so it cannot lead ${group.name} now`;
  if (node.unreachableSince !== null || ports.unreachable().has(node.id)) {
    throw refusal(`is unreachable, ${unable}`);
  }
  if (ports.isCut(node.id)) throw refusal(`is partitioned from some nodes, ${unable}`);
}

/** Options of `admin.drain`. */
export interface DrainOptions {
  /** Wait until the node holds no voters. Default true. */
  readonly wait?: boolean | undefined;
  /** Cancel the drain, so that the node may hold voters again. Default false. */
  readonly undo?: boolean | undefined;
  /** Report on an existing drain without changing anything. Default false. */
  readonly follow?: boolean | undefined;
}

/** Moves a node's voters to other nodes. The node keeps serving its callers. */
export async function drain(
  ports: AdminPorts,
  nodeName: string,
  { wait = true, undo = false, follow = false }: DrainOptions = {},
): Promise<DrainView> {
  if (follow && undo) {
    const message = "follow and undo cannot be combined: pass only one";
    throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
  }
  const { id, name } = await findLatest(findNode, ports, nodeName);
  if (!follow && !undo) checkDiskRemains(ports, id);
  if (!follow) await ports.fleetCommand({ type: "drainNode", node: id, drained: !undo });
  const left = () => dependentGroups(ports, id).length;
  if (undo) return { node: name, left: left(), waitsFor: [], waitsForCode: [], done: true };
  const isDone = () => {
    checkDrained(ports, id);
    return left() === 0;
  };
  if (wait) {
    const code = missingCode(ports, id).join(", ");
    const first = code === "" ? "" : `another node binds the code of ${code} and `;
    await pollUntil(ports, `${first}${name} is drained`, isDone, ADMIN_DRAIN_MS);
  }
  const done = wait || follow ? isDone() : left() === 0;
  const blockers = done ? [] : nodesBlockingDrain(ports.fleet(), id, ports.unreachable().keys());
  const waitsFor = blockers.map((other) => ports.nameOf(other));
  return { node: name, left: left(), waitsFor, waitsForCode: missingCode(ports, id), done };
}

/** The last node with a disk cannot be drained onto diskless nodes. @throws `INVALID_ARGUMENT` */
function checkDiskRemains(ports: AdminPorts, id: number): void {
  const fleet = ports.fleet();
  const others = [...fleet.nodes.keys()].filter((other) => other !== id);
  if (!others.some((other) => lacksDiskFor(fleet, {}, other))) return;
  if (!others.every((other) => mustVacate(fleet, {}, other))) return;
  const node = ports.nameOf(id);
  const message = `no other active node has a disk for the replicas of ${node}: add a node with a dataDir first`;
  throw new RaftKVError("INVALID_ARGUMENT", message, { node, outcome: "not applied" });
}

/** Ends the wait if the drain was cancelled. @throws `ABORTED` */
function checkDrained(ports: AdminPorts, id: number): void {
  const { nodes } = ports.fleet();
  const node = nodes.get(id);
  // A leaving node's fleet replica may lag its own commands.
  if (nodes.get(ports.node)?.state !== "active") return;
  if (node?.state !== "active" || node.drained) return;
  const message = `the drain of ${node.name} was undone, or the node was restarted: it may hold replicas`;
  throw new RaftKVError("ABORTED", message, { node: node.name, action: "fix" });
}

/** Keyspaces and groups that cannot leave the node because no eligible node has their code. */
function missingCode(ports: AdminPorts, node: number): string[] {
  const fleet = ports.fleet();
  const stuck = dependentGroups(ports, node)
    .flatMap((group) => shardsOf(fleet, group))
    .filter((group) => needsSuccessor(fleet, group, node))
    .filter((group) => eligibleVoters(fleet, group, group.module).every(({ drained }) => drained));
  return [...new Set(stuck.map(describeModuleOwner))];
}

/** Raft groups in which the node is a voter or a departing member. */
export function dependentGroups(ports: AdminPorts, node: number): FleetGroup[] {
  return ports
    .fleet()
    .groups.raftGroups()
    .filter(
      ({ state, members, leaving }) =>
        state === "active" && (members.includes(node) || leaving.includes(node)),
    );
}

/** Checks whether every group stays available without the node. */
export async function safeToStop(ports: AdminPorts, nodeName: string): Promise<SafetyView> {
  const { id, name } = await findLatest(findNode, ports, nodeName);
  const groups = dependentGroups(ports, id);
  const nodes = new Set(groups.flatMap(({ members }) => members));
  const ids = groups.map((group) => group.id);
  const [quorums, reports] = await Promise.all([
    ports.reports.quorumsOf(nodes, ids),
    ports.reports.reports(nodes),
  ]);
  const unreachable = ports.unreachable();
  const fleet = ports.fleet();
  const reasons = groups.flatMap((group) => {
    const shards = shardsOf(fleet, group);
    const found = shards.flatMap((shard) => {
      const mayLead = (node: number) => canLead(fleet, shard, node);
      const reason =
        whyUnsafe(id, quorums.get(group.id), (node) => !unreachable.has(node), mayLead, reports) ??
        whyNeededForRepair(ports, reports, shard, id);
      return reason === null ? [] : [{ group: shard.name, reason }];
    });
    const [first] = found;
    const isCommon =
      found.filter(({ reason }) => reason === first?.reason).length === shards.length;
    return first && isCommon ? [{ ...first, group: raftGroupName(fleet, group) }] : found;
  });
  return { node: name, safe: reasons.length === 0, reasons };
}

/** Explains why a group would be unavailable without the node, or returns `null`. */
function whyUnsafe(
  node: number,
  quorum: Quorum | undefined,
  isReachable: (node: number) => boolean,
  mayLead: (node: number) => boolean,
  reports: ReportsByNode,
): string | null {
  if (quorum === undefined) return "it currently has no leader";
  if (quorum.changing) return "its voters are being changed";
  const { voters } = quorum;
  if (voters.every((voter) => voter.node !== node)) return null;
  if (voters.length === 1) return "the node holds its only replica";
  const reachable = voters.filter((voter) => voter.node !== node && isReachable(voter.node));
  // All groups of a node catch up over one link, so even a small lag can take long to clear.
  const ready = reachable.filter((it) => it.caughtUp && !reports.get(it.node)?.isCatchingUp).length;
  const needed = majority(voters.length);
  const isLastWithCode = mayLead(node) && !reachable.some((voter) => mayLead(voter.node));
  if (ready >= needed) return isLastWithCode ? "no other reachable voter has its code" : null;
  const behind = reachable.length >= needed ? " and caught up" : "";
  return `only ${ready} of its ${voters.length} voters would be reachable${behind}, and ${needed} are needed`;
}

/** Explains why the node may be needed to repair another replica, or returns `null`. */
function whyNeededForRepair(
  ports: AdminPorts,
  reports: ReportsByNode,
  { id }: FleetGroup,
  node: number,
): string | null {
  const voters = votersOf(ports.fleet(), id);
  const other = voters.find((one) => one !== node && reports.get(one)?.damaged.has(id));
  if (other === undefined || !voters.includes(node)) return null;
  return `its replica on ${ports.nameOf(other)} is damaged and not yet repaired`;
}
