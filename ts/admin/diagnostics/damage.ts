/** Status problems of lost or damaged replicas. */
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { isLost, SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import { votersOf } from "../../cluster/placement/state.ts";
import type { AdminPorts } from "../ports.ts";
import type { ReportsByNode } from "../reports.ts";

/** Returns one message per affected group. */
export function damageProblems(ports: AdminPorts, reports: ReportsByNode): string[] {
  return [...ports.fleet().groups.values()].flatMap((group) => {
    const { id, name } = group;
    if (isLost(group)) return [`group ${name} has no replica left. ${SEE_LOST_SHARD}`];
    const nodes = [...reports.keys()].filter((node) => reports.get(node)?.damaged.has(id));
    if (nodes.length === 0) return [];
    const isUnreadable = (node: number) => reports.get(node)?.damaged.get(id) === "state";
    const advice = votersOf(ports.fleet(), id).every(isUnreadable)
      ? 'no replica can be read. See "Damaged data" in docs/operations/recovery.md'
      : "do not stop any node until it is repaired";
    const where = nodes.map((node) => ports.nameOf(node)).join(", ");
    return [`group ${name} is damaged on ${where}: ${advice}`];
  });
}

/** Explains why the node may be needed to repair another replica, or returns `null`. */
export function whyNeededForRepair(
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
