/** When leaders or shards leave a busy member, and when a shard splits so that half of it can. */

import type { Action } from "./action.ts";
import {
  BUSY,
  type ClusterLoad,
  canMove,
  GAP_MIN,
  type Member,
  percent,
  type Shard,
  shardsByGroup,
  sharesGroup,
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

/** Relieves the busiest member that can be relieved: moves leaders, or first splits a shard. */
export function relief({ members, shards }: ClusterLoad, isHeld: IsHeld): Action[] {
  const busiestFirst = [...members.values()].sort((a, b) => b.busy - a.busy);
  for (const from of busiestFirst.filter(({ least }) => least >= BUSY)) {
    const led = shards.filter(({ leader }) => leader === from.id).sort((a, b) => b.cpu - a.cpu);
    // The halves of a split are about to be measured.
    if (led.some(({ isSettled, cpu }) => !isSettled && cpu >= MERGE_CPU)) continue;
    for (const to of busiestFirst.toReversed()) {
      if (!canRelieve(from, to)) continue;
      const able = led.filter((it) => canMove(it) && !it.isLocal && it.transferees.includes(to));
      const actions = relieve(from, to, able, isHeld);
      if (actions.length > 0) return actions;
    }
  }
  return [];
}

/** `shards` could all move, and are ordered by falling CPU time. */
function relieve(from: Member, to: Member, shards: readonly Shard[], isHeld: IsHeld): Action[] {
  const gap = gapBetween(from, to);
  const fits = (cpu: number) => cpu <= gap * GAP_SHARE_MAX;
  const moving: Shard[] = [];
  let moved = 0;
  // A shard that shares its group has to be copied, so much load in few bytes comes first.
  const worth = (shard: Shard) =>
    shard.cpu / (1 + (sharesGroup(shard) ? shard.bytes / SMALL_SHARD_BYTES : 0));
  for (const shard of shards.toSorted((a, b) => worth(b) - worth(a))) {
    const evensOut = 2 * moved + shard.cpu <= gap;
    if (shard.cpu === 0 || isHeld(shard) || !evensOut || !fits(moved + shard.cpu)) continue;
    moving.push(shard);
    moved += shard.cpu;
  }
  const why = `the ${from.thread} of ${from.name} was ${percent(from.busy)} busy, and ${to.name} only ${percent(to.busy)}`;
  const large = shards.find((shard) => !fits(shard.cpu) && gainsFromSplit(shard));
  const isLoadReplicated =
    from.thread === "engine thread" && to.busy > from.busy * ENGINE_SPLIT_SHARE_MAX;
  if (large !== undefined && moved < gap / 4 && !isLoadReplicated) {
    const reason = `${why}; the shard took ${percent(large.cpu)} of a thread`;
    return [{ kind: "split", shard: large, sharing: { apart: true }, reason }];
  }
  // If all the load leaves, idle shards follow it, so that the leaders stay together.
  const idle = shards.filter((shard) => shard.cpu === 0 && !isHeld(shard));
  if (moved > 0 && moving.length + idle.length === shards.length) moving.push(...idle);
  return [...shardsByGroup(moving).values()].flatMap((together) => movesOf(together, to, why));
}

/** Moves a group's leader if all its shards leave, and otherwise copies those that have load. */
function movesOf(together: readonly Shard[], to: Member, reason: string): Action[] {
  const { group } = together[0] as Shard;
  if (together.length >= (group.shards?.length ?? 1) && group.members.includes(to.id))
    return together.map((shard) => ({ kind: "move", shard, to, reason }));
  const busy = together.filter(({ cpu }) => cpu > 0);
  return busy.map((shard) => ({ kind: "relocate", shard, sharing: { leader: to.id }, reason }));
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
