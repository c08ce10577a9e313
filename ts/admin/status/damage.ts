/** Status problems of lost or damaged replicas. */
import { isLost, SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import { votersOf } from "../../cluster/placement/state.ts";
import type { AdminPorts } from "../ports.ts";
import type { ReportsByNode } from "../reports/reports.ts";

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
