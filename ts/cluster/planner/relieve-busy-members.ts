/** When leaders or shards leave a busy member, and when a shard splits so that half of it can. */

import type { Action } from "./action.ts";
import {
  BUSY,
  type ClusterLoad,
  canMove,
  cpuOf,
  GAP_MIN,
  type Member,
  percent,
  type Shard,
  shardsByGroup,
  slowdown,
} from "./cluster-load.ts";
import { SMALL_SHARD_BYTES } from "./group-sizes.ts";
import type { IsHeld } from "./holds.ts";
import { MERGE_CPU } from "./merge-thresholds.ts";
import { gainsFromSplit, obstacleToLoadSplit } from "./split-thresholds.ts";

/** The most of that gap that may move, so that the two do not swap roles. */
const GAP_SHARE_MAX = 0.7;
/**
 * A split for a busy engine thread needs another member that is at most this share as busy. Every
 * replica applies every put, at about 0.6 of the leader's cost, and a split doubles the rounds.
 */
const ENGINE_SPLIT_SHARE_MAX = 0.5;

/** The changes that take load from one member to another. */
export interface Relief {
  readonly from: Member;
  readonly to: Member;
  readonly actions: readonly Action[];
}

/** Relieves the busiest member that can be relieved: moves leaders or shards, or first splits one. */
export function relief({ members, shards }: ClusterLoad, isHeld: IsHeld): Relief | undefined {
  const busiestFirst = [...members.values()].sort((a, b) => b.busy - a.busy);
  for (const from of busiestFirst.filter(({ least }) => least >= BUSY)) {
    const led = shards.filter(({ leader }) => leader === from.id).sort((a, b) => b.cpu - a.cpu);
    // The halves of a split are about to be measured.
    if (led.some(({ isSettled, cpu }) => !isSettled && cpu >= MERGE_CPU)) continue;
    const options = busiestFirst
      .toReversed()
      .filter((to) => canRelieve(from, to))
      .map((to) => ({ from, to, actions: relieve(from, to, led, isHeld) }))
      .filter(({ actions }) => actions.length > 0);
    const [first] = options;
    if (first === undefined) continue;
    if (first.actions.every(({ kind }) => kind !== "relocate")) return first;
    return options.find(({ actions }) => actions.every(({ kind }) => kind === "move")) ?? first;
  }
  return undefined;
}

/** `led` is ordered by falling CPU time. Whole groups go first, because that copies nothing. */
function relieve(from: Member, to: Member, led: readonly Shard[], isHeld: IsHeld): Action[] {
  const gap = gapBetween(from, to);
  const fits = (cpu: number) => cpu <= gap * GAP_SHARE_MAX;
  let moved = 0;
  const take = (cpu: number) => {
    const isTaken = cpu > 0 && 2 * moved + cpu <= gap && fits(moved + cpu);
    if (isTaken) moved += cpu;
    return isTaken;
  };
  const canGo = (it: Shard) => canMove(it) && !it.isLocal && it.transferees.includes(to);
  const shards = led.filter(canGo);
  const groups = [...shardsByGroup(led).values()]
    .filter((together) => together[0]?.group.members.slice(1).includes(to.id))
    .filter((together) => together.every((it) => canGo(it) && !isHeld(it)))
    .sort((a, b) => cpuOf(b) - cpuOf(a));
  const handed = groups.filter((together) => take(cpuOf(together)));
  const gone = new Set(handed.flat());
  // Much load in few bytes is cheapest to copy.
  const worth = ({ cpu, bytes }: Shard) => cpu / (1 + bytes / SMALL_SHARD_BYTES);
  const copied = (moved < gap / 4 ? shards : [])
    .filter((it) => it.group.shards !== undefined && !gone.has(it) && !isHeld(it))
    .sort((a, b) => worth(b) - worth(a))
    .filter(({ cpu }) => take(cpu));
  const why = `the ${from.thread} of ${from.name} was ${percent(from.busy)} busy, and ${to.name} only ${percent(to.busy)}`;
  const large = shards.find((shard) => !fits(shard.cpu) && gainsFromSplit(shard));
  const isLoadReplicated =
    from.thread === "engine thread" && to.busy > from.busy * ENGINE_SPLIT_SHARE_MAX;
  if (large !== undefined && moved < gap / 4 && !isLoadReplicated) {
    const reason = `${why}; the shard took ${percent(large.cpu)} of a thread`;
    return [{ kind: "split", shard: large, sharing: { apart: true }, reason }];
  }
  // If all the load leaves, idle groups follow it, so that the leaders stay together.
  const idle = groups.filter((together) => cpuOf(together) === 0);
  if (moved > 0 && gone.size + idle.flat().length === shards.length) handed.push(...idle);
  return [
    ...handed.map(([shard]): Action => ({ kind: "move", shard: shard as Shard, to, reason: why })),
    ...copied.map(
      (shard): Action => ({ kind: "relocate", shard, sharing: { leader: to.id }, reason: why }),
    ),
  ];
}

/** The shards that take a notable part of a member that has been busy throughout, busiest first. */
export function overloading({ members, shards }: ClusterLoad): [Shard, Member][] {
  return shards
    .filter(({ isSettled, cpu }) => isSettled && cpu >= MERGE_CPU)
    .sort((a, b) => b.cpu - a.cpu)
    .flatMap((shard) => {
      const leader = members.get(shard.leader);
      return leader !== undefined && leader.least >= BUSY ? [[shard, leader]] : [];
    });
}

/** Why `relief` leaves such a shard with its leader. */
export function obstacleToRelief(shard: Shard, from: Member, isHeld: IsHeld): string {
  const { transferees } = shard;
  if (shard.isPinned) return "transferLeader chose its leader, or its members are changing";
  if (shard.isLocal) return "that process makes most calls itself, and forwarding would cost more";
  if (transferees.length === 0) return "no other healthy member has a replica and its module";
  if (transferees.every(({ isSaturated }) => isSaturated))
    return "the other members' machines or CPU quotas have too little CPU to spare";
  if (!transferees.some((to) => canRelieve(from, to))) return "no other member has much less to do";
  if (isHeld(shard)) return "its leader has moved recently";
  return obstacleToLoadSplit(shard) ?? "moving it would not even out the load";
}

function canRelieve(from: Member, to: Member): boolean {
  return gapBetween(from, to) >= GAP_MIN && !to.isSaturated;
}

/** How much less busy `to` is, in the time of `from`. */
function gapBetween(from: Member, to: Member): number {
  return (from.busy - to.busy) / slowdown(from, to);
}
