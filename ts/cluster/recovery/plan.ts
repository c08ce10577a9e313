/** Decides how to recover one group after a permanent loss of nodes. */

import type { FleetGroup } from "../placement/group.ts";
import { isNewer, type LogEnd } from "../placement/recovery-gaps.ts";

/** A survivor's report on its replica of a group. */
export interface ReplicaReport extends LogEnd {
  /** The highest term that the replica has seen. */
  readonly term: number;
  /** A shard's last applied index. Other groups have none. */
  readonly applied?: number | undefined;
  /** The voter sets in its log: two during joint consensus, none if it is uninitialized. */
  readonly voterSets: readonly (readonly number[])[];
  /** All members according to its log. */
  readonly members: readonly number[];
  /** Whether the group's module is bound on that node. */
  readonly bound: boolean;
  /** Whether it is the leader, as just confirmed by a quorum. */
  readonly established: boolean;
}

/** The input of `recoveryStep`. */
export interface GroupFacts {
  /** The survivors' reports, by node. `null` stands for a replica that is not open yet. */
  readonly holdings: ReadonlyMap<number, ReplicaReport | null>;
  /** Nodes that the fleet knows to hold, or to be about to hold, a replica. */
  readonly known: readonly number[];
  /**
   * Whether the fleet changed the group during the survey. A new member may then have replied
   * before it had a replica.
   */
  readonly hasMoved?: boolean;
  /** Whether the group has ever had a leader, according to the fleet. */
  readonly created: boolean;
  /** Whether the group is in memory, so that a member without a replica has lost it. */
  readonly forgets: boolean;
  /** Whether the survivors have had enough time for an election. */
  readonly isLate?: boolean;
  isLost(node: number): boolean;
  /** Whether a node that was not declared lost failed to reply. */
  isSilent(node: number): boolean;
  /** The purged members of an in-memory group, if they cannot form a quorum by themselves. */
  readonly purged?: readonly number[];
}

/** The recovery action for a group. */
export type RecoveryStep =
  /** No action is needed: the group has a leader, or never started. */
  | { readonly type: "kept" }
  /** The survivors may still recover on their own, or some have not replied. */
  | { readonly type: "wait"; readonly why: string; readonly silent: readonly number[] }
  /** One survivor becomes the only voter, and the other replicas become learners. */
  | {
      readonly type: "force";
      readonly node: number;
      readonly term: number;
      readonly members: readonly number[];
    }
  /** No survivor has a replica. */
  | { readonly type: "lost" };

/**
 * Chooses the action as a pure function of the survivors' reports.
 *
 * A new membership is forced only if no survivor can be elected under the membership in its log,
 * and every node that may hold a replica has replied. The most up-to-date log then contains every
 * entry that any survivor knows to be committed.
 */
export function recoveryStep(facts: GroupFacts): RecoveryStep {
  const held = new Map<number, ReplicaReport>();
  for (const [node, report] of facts.holdings) {
    if (report === null) return wait("a replica is still being opened");
    if (report.voterSets.length > 0) held.set(node, report);
  }
  if ([...held.values()].some(({ established }) => established)) return { type: "kept" };
  if (facts.hasMoved) return wait("its members are being changed");
  for (const node of held.keys()) {
    if (couldBeElected(node, held, facts)) return wait("its survivors can elect a leader");
  }
  const named = [...held.values()].flatMap(({ voterSets, members }) => [
    ...voterSets.flat(),
    ...members,
  ]);
  const silent = [...new Set([...facts.known, ...named])].filter(
    (node) => !facts.isLost(node) && facts.isSilent(node),
  );
  // A purged node may return. It blocks forcing a log, but not recreating an empty group.
  const isGone = held.size === 0 && silent.every((node) => facts.purged?.includes(node));
  if (silent.length > 0 && !isGone)
    return wait("nodes that may hold a replica do not answer", silent);
  const best = mostUpToDate(held);
  if (best === undefined) return { type: facts.created ? "lost" : "kept" };
  const term = Math.max(...[...held.values()].map((report) => report.term));
  return { type: "force", node: best[0], term, members: [...held.keys()] };
}

function wait(why: string, silent: readonly number[] = []): RecoveryStep {
  return { type: "wait", why, silent };
}

/** Whether a candidate could win a quorum of each of its voter sets from reachable nodes. */
function couldBeElected(
  candidate: number,
  held: ReadonlyMap<number, ReplicaReport>,
  { isLost, isSilent, forgets, isLate }: GroupFacts,
): boolean {
  const own = held.get(candidate) as ReplicaReport;
  if (!own.voterSets.some((voters) => voters.includes(candidate))) return false;
  const wouldVote = (voter: number) => {
    if (isLost(voter) || isSilent(voter)) return false;
    const report = held.get(voter);
    // A vote request creates a missing replica, except on a node that has since left the group.
    return report === undefined ? !forgets && !isLate : !isNewer(report, own);
  };
  return own.voterSets.every((voters) => voters.filter(wouldVote).length * 2 > voters.length);
}

/** The node with the most up-to-date log, and its report. */
export function mostUpToDate(
  holdings: GroupFacts["holdings"],
): [number, ReplicaReport] | undefined {
  const held = [...holdings].filter((it): it is [number, ReplicaReport] =>
    Boolean(it[1]?.voterSets[0]),
  );
  return held.sort(newestFirst)[0];
}

function newestFirst(
  [a, one]: [number, ReplicaReport],
  [b, other]: [number, ReplicaReport],
): number {
  if (isNewer(one, other)) return -1;
  if (isNewer(other, one)) return 1;
  return Number(other.bound) - Number(one.bound) || a - b;
}

type Placed = Pick<FleetGroup, "members" | "leaving" | "version" | "confirmed">;

/** The purged nodes of a group, unless they could be a majority of its voters. */
export function purgedMinority(group: Placed, isPurged: (node: number) => boolean): number[] {
  const { members, leaving, version, confirmed } = group;
  const mayGrow = confirmed !== version && leaving.length === 0;
  // A step adds at most one voter, and a minority of n is never a majority of n - 1. A new group,
  // however, may still have a single voter whatever the size of its target.
  if (mayGrow && (confirmed === 0 || version > confirmed + 1)) return [];
  const nodes = [...members, ...leaving];
  const purged = nodes.filter(isPurged);
  return purged.length * 2 < nodes.length ? purged : [];
}
