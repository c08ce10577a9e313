/** Status problems of lost or damaged replicas. */
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { isLost, SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import { votersOf } from "../../cluster/placement/state.ts";
import { groupText } from "../format.ts";
import type { AdminPorts } from "../ports.ts";
import type { ReportsByNode } from "../reports/reports.ts";
import { raftGroupName, shardsOf } from "../sharing.ts";

/** Returns one message per lost group, and per shard that is damaged in another. */
export function damageProblems(ports: AdminPorts, reports: ReportsByNode): string[] {
  const fleet = ports.fleet();
  const damage = ({ id, name }: FleetGroup) => {
    const nodes = [...reports.keys()].filter((node) => reports.get(node)?.damaged.has(id));
    if (nodes.length === 0) return [];
    const isUnreadable = (node: number) => reports.get(node)?.damaged.get(id) === "state";
    const advice = votersOf(fleet, id).every(isUnreadable)
      ? 'no replica can be read. See "Damaged data" in docs/operations/recovery.md'
      : "do not stop any node until it is repaired";
    const where = nodes.map((node) => ports.nameOf(node)).join(", ");
    return [`group ${name} is damaged on ${where}: ${advice}`];
  };
  return fleet.groups.raftGroups().flatMap((group) => {
    const records = shardsOf(fleet, group);
    if (!isLost(group)) return records.flatMap(damage);
    const shards = records.length > 1 ? records.map(({ name }) => name) : undefined;
    const text = groupText({ name: raftGroupName(fleet, group), shards });
    return `group ${text} has no replica left. ${SEE_LOST_SHARD}`;
  });
}
