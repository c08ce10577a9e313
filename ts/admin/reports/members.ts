/**
 * Determines each group's actual membership. The fleet state holds only the target. Until the
 * leader confirms that target, the replicas' logs show the progress, even without a leader.
 */
import { type FleetGroup, raftGroupOf } from "../../cluster/placement/group.ts";
import type { MembersInLog, NodeReports } from "./reports.ts";

/** Node ids; the preferred leader is the first voter if it is one. */
export interface Membership {
  readonly voters: readonly number[];
  readonly learners: readonly number[];
  /** Nodes that do not have their target role yet. */
  readonly joining: readonly number[];
  /** Members that are being removed. */
  readonly leaving: readonly number[];
}

/** Keyed by group ID. */
export type Memberships = ReadonlyMap<number, Membership>;

/** Returns the groups' memberships, querying only `nodes`. */
export async function membershipsOf(
  reports: NodeReports,
  groups: readonly FleetGroup[],
  nodes: Iterable<number>,
): Promise<Memberships> {
  const moving = groups.filter((group) => !isConfirmed(group));
  const holders = new Set(moving.flatMap((group) => [...targetOf(group), ...group.leaving]));
  const asked = [...nodes].filter((node) => holders.has(node));
  const ids = [...new Set(moving.map(raftGroupOf))];
  const answers = await reports.members(asked, ids);
  const furthest = new Map<number, MembersInLog>();
  for (const log of [...answers.values()].flatMap((logs) => logs ?? [])) {
    const other = furthest.get(log.group);
    if (other === undefined || isMoreUpToDate(log, other)) furthest.set(log.group, log);
  }
  const isSilent = (node: number) => answers.get(node) === undefined;
  return new Map(
    groups.map((group) => [
      group.id,
      membershipOf(group, furthest.get(raftGroupOf(group)), isSilent),
    ]),
  );
}

/** Sorts nodes in target order (preferred leader first), followed by the rest. */
export function inOrderOf(target: readonly number[], nodes: readonly number[]): number[] {
  const others = nodes.filter((node) => !target.includes(node)).sort((a, b) => a - b);
  return [...target.filter((node) => nodes.includes(node)), ...others];
}

function membershipOf(
  group: FleetGroup,
  log: MembersInLog | undefined,
  isSilent: (node: number) => boolean,
): Membership {
  const { members, learners, leaving } = group;
  if (isConfirmed(group)) return { voters: members, learners, joining: [], leaving: [] };
  // No replica responded. A node that responds but has no replica is not a member yet.
  const now = log ?? {
    voters: [...members, ...leaving].filter(isSilent),
    learners: learners.filter(isSilent),
  };
  const all = [...now.voters, ...now.learners];
  const target = targetOf(group);
  return {
    voters: inOrderOf(members, now.voters),
    learners: inOrderOf(learners, now.learners),
    joining: [
      ...members.filter((node) => !now.voters.includes(node)),
      ...learners.filter((node) => !all.includes(node)),
    ],
    leaving: all.filter((node) => !target.includes(node)),
  };
}

/** A group that is being removed has no target, only its remaining members. */
function isConfirmed({ state, confirmed, version }: FleetGroup): boolean {
  return state === "removing" || confirmed === version;
}

function targetOf({ members, learners }: FleetGroup): readonly number[] {
  return [...members, ...learners];
}

function isMoreUpToDate(one: MembersInLog, other: MembersInLog): boolean {
  const terms = one.lastTerm - other.lastTerm;
  return terms > 0 || (terms === 0 && one.lastIndex > other.lastIndex);
}
