/**
 * What is to be done about a group when nodes are lost for good, as a pure function of what the
 * survivors say they hold of it.
 *
 * A group is forced only where no survivor could ever be elected by the others under the members
 * that its log names, and where everybody who may hold a replica has spoken: then the one with the
 * newest log has all that any survivor knows to be committed, and may go on as the only voter.
 */
import { isNewer, type LogEnd } from "../fleet/gaps.ts";
import type { FleetGroup } from "../fleet/group.ts";

/** What a node holds of a group. */
export interface Holding extends LogEnd {
  /** The newest term that it knows. */
  readonly term: number;
  /** The last entry that a shard has applied. Earlier releases do not say. */
  readonly applied?: number | undefined;
  /** The sets of voters of which each must agree, as its log says; none: it has no members yet. */
  readonly voterSets: readonly (readonly number[])[];
  /** All members, as its log says. */
  readonly members: readonly number[];
  /** Could it lead: is its code bound? */
  readonly bound: boolean;
  /** Does it lead, confirmed by a majority just now? */
  readonly established: boolean;
}

/** What is known of a group. */
export interface GroupFacts {
  /** What survivors hold of it, by node. `null`: the node has a replica that is not open yet. */
  readonly holdings: ReadonlyMap<number, Holding | null>;
  /** Nodes that the fleet knows to hold, or to be about to hold, a replica. */
  readonly known: readonly number[];
  /** Has the fleet changed the group since they were asked? A new member may have answered before it had it. */
  readonly hasMoved?: boolean;
  /** Was the group ever led, as far as the fleet knows? */
  readonly created: boolean;
  /** Does a node that answers without a replica have lost it, with its memory? */
  readonly forgets: boolean;
  /** Have the survivors had all the time that an election takes? */
  readonly isLate?: boolean;
  isLost(node: number): boolean;
  /** Does a node that is not lost give no answer? */
  isSilent(node: number): boolean;
  /** Nodes of a group in memory that the fleet has purged, if they are too few to serve it by themselves. */
  readonly purged?: readonly number[];
}

/** What is to be done about a group. */
export type RecoveryStep =
  /** It needs no force: it is led, or nothing of it was there yet. */
  | { readonly type: "kept" }
  /** Its survivors can, or may soon, help themselves. */
  | { readonly type: "wait"; readonly why: string; readonly silent: readonly number[] }
  /** A survivor becomes the only voter; the other holders follow it. */
  | {
      readonly type: "force";
      readonly node: number;
      readonly term: number;
      readonly members: readonly number[];
    }
  /** No survivor has any of it. */
  | { readonly type: "lost" };

/** See the head of this file. */
export function recoveryStep(facts: GroupFacts): RecoveryStep {
  const held = new Map<number, Holding>();
  for (const [node, holding] of facts.holdings) {
    if (holding === null) return wait("a replica is still being opened");
    if (holding.voterSets.length > 0) held.set(node, holding);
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
  // Unlike a lost node a purged one may come back: no log is forced past it, but nobody waits for it to begin anew.
  const isGone = held.size === 0 && silent.every((node) => facts.purged?.includes(node));
  if (silent.length > 0 && !isGone)
    return wait("nodes that may hold a replica do not answer", silent);
  const best = newest(held);
  if (best === undefined) return { type: facts.created ? "lost" : "kept" };
  const term = Math.max(...[...held.values()].map((holding) => holding.term));
  return { type: "force", node: best[0], term, members: [...held.keys()] };
}

function wait(why: string, silent: readonly number[] = []): RecoveryStep {
  return { type: "wait", why, silent };
}

/** Could a member get the votes that its log asks for, from nodes that answer? */
function couldBeElected(
  candidate: number,
  held: ReadonlyMap<number, Holding>,
  { isLost, isSilent, forgets, isLate }: GroupFacts,
): boolean {
  const own = held.get(candidate) as Holding;
  if (!own.voterSets.some((voters) => voters.includes(candidate))) return false;
  const wouldVote = (voter: number) => {
    if (isLost(voter) || isSilent(voter)) return false;
    const holding = held.get(voter);
    // A candidate has a replica made where there is none, but not by a node that has left the group since.
    return holding === undefined ? !forgets && !isLate : !isNewer(holding, own);
  };
  return own.voterSets.every((voters) => voters.filter(wouldVote).length * 2 > voters.length);
}

/** Who has the newest log, and that. */
export function newest(holdings: GroupFacts["holdings"]): [number, Holding] | undefined {
  const held = [...holdings].filter((it): it is [number, Holding] => Boolean(it[1]?.voterSets[0]));
  return held.sort(newestFirst)[0];
}

function newestFirst([a, one]: [number, Holding], [b, other]: [number, Holding]): number {
  if (isNewer(one, other)) return -1;
  if (isNewer(other, one)) return 1;
  return Number(other.bound) - Number(one.bound) || a - b;
}

type Placed = Pick<FleetGroup, "members" | "leaving" | "version" | "confirmed">;

/** The purged nodes of a group, unless they could be a majority of its voters. */
export function purgedFew(group: Placed, isPurged: (node: number) => boolean): number[] {
  const { members, leaving, version, confirmed } = group;
  const mayGrow = confirmed !== version && leaving.length === 0;
  // A step adds one voter at most, and a minority is no majority of one less. But a new group may still have its only
  // one, however many its target has.
  if (mayGrow && (confirmed === 0 || version > confirmed + 1)) return [];
  const nodes = [...members, ...leaving];
  const purged = nodes.filter(isPurged);
  return purged.length * 2 < nodes.length ? purged : [];
}
