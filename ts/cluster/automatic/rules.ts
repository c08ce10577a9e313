/**
 * The rules of the automatic policy, as pure functions of the measured load. The thresholds of
 * opposite rules for bytes and utilization are far apart, so steady load leads to a steady layout.
 */

import { shardBytesMax } from "../../base/policy.ts";
import { HASH_SPACE } from "../directory/state.ts";
import {
  BUSY,
  type ClusterLoad,
  cpuOf,
  isCheapAndSaturated,
  type Member,
  percent,
  type Shard,
  slowdown,
} from "./cluster-load.ts";

/** The utilization up to which a member takes leaders back. */
const CALM = 0.6;
/** How much less busy a member must be to take load from another. */
const GAP_MIN = 0.35;
/** The most of that gap that may move, so that the two do not swap roles. */
const GAP_SHARE_MAX = 0.7;
/** The CPU time from which a shard is worth splitting. */
const SPLIT_CPU = 0.25;
/** Ends the splitting of a shard whose few hot keys have nearly the same hash. */
const SPLIT_WIDTH_MIN: number = HASH_SPACE / 256;
/** The CPU time of two neighbours below which they merge. */
const MERGE_CPU = 0.1;
/** The CPU time below which a shard counts as idle. */
const IDLE_CPU = 0.01;

/** One change, with the reason that operators see. */
export type Action = { readonly shard: Shard; readonly reason: string } & (
  | { readonly kind: "split" }
  | { readonly kind: "merge"; readonly into: Shard }
  | { readonly kind: "move"; readonly to: Member }
);

/** Whether a shard must stay as it is, because load has split or moved it recently. */
export type IsHeld = (shard: Shard) => boolean;

/**
 * Whether a shard has needed relief again each time that it was undone. Its machine is then
 * saturated because the leaders are apart, which is no reason to bring them together.
 */
export type HasRelapsed = (shard: Shard) => boolean;

/** Splits the shards that store too much, largest first. */
export function sizeSplits({ shards }: ClusterLoad): Action[] {
  return shards
    .filter((shard) => shard.bytes > shardBytesMax(shard.memory) && canSplit(shard, 2))
    .filter((shard) => !isMostlyOneKey(shard))
    .sort((a, b) => b.bytes - a.bytes)
    .map((shard) => {
      const limit = mebibytes(shardBytesMax(shard.memory));
      const reason = `it stored ${mebibytes(shard.bytes)}, above the limit of ${limit}`;
      return { kind: "split", shard, reason };
    });
}

/** No split divides a key. The other keys are split away once they would half fill a shard. */
function isMostlyOneKey({ bytes, keyBytes = 0, memory }: Shard): boolean {
  return bytes - keyBytes < shardBytesMax(memory) / 2;
}

/** Relieves the busiest member that can be relieved: moves leaders, or first splits a shard. */
export function relief({ members, shards }: ClusterLoad, isHeld: IsHeld): Action[] {
  const busiestFirst = [...members.values()].sort((a, b) => b.busy - a.busy);
  for (const from of busiestFirst.filter(({ least }) => least >= BUSY)) {
    const led = shards.filter(({ leader }) => leader === from.id).sort((a, b) => b.cpu - a.cpu);
    // The halves of a split are about to be measured.
    if (led.some(({ isSettled, cpu }) => !isSettled && cpu >= MERGE_CPU)) continue;
    for (const to of busiestFirst.toReversed()) {
      if (gapBetween(from, to) < GAP_MIN || to.isSaturated) continue;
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
  for (const shard of shards) {
    const evensOut = 2 * moved + shard.cpu <= gap;
    if (shard.cpu === 0 || isHeld(shard) || !evensOut || !fits(moved + shard.cpu)) continue;
    moving.push(shard);
    moved += shard.cpu;
  }
  const why = `the ${from.thread} of ${from.name} was ${percent(from.busy)} busy, and ${to.name} only ${percent(to.busy)}`;
  const large = shards.find((shard) => !fits(shard.cpu) && gainsFromSplit(shard));
  if (large !== undefined && moved < gap / 4) {
    const reason = `${why}; the shard took ${percent(large.cpu)} of a thread`;
    return [{ kind: "split", shard: large, reason }];
  }
  // If all the load leaves, idle shards follow it, so that the leaders stay together.
  const idle = shards.filter((shard) => shard.cpu === 0 && !isHeld(shard));
  if (moved > 0 && moving.length + idle.length === shards.length) moving.push(...idle);
  return moving.map((shard) => ({ kind: "move", shard, to, reason: why }));
}

/** How much less busy `to` is, in the time of `from`. */
function gapBetween(from: Member, to: Member): number {
  return (from.busy - to.busy) / slowdown(from, to);
}

/** No split divides a single key's load. */
function gainsFromSplit(shard: Shard): boolean {
  const hasHotKey = shard.hotKeyCpu > shard.moduleCpu / 2;
  return shard.cpu >= SPLIT_CPU && !hasHotKey && canSplit(shard, 2 * SPLIT_WIDTH_MIN);
}

/** Merges neighbours that are small, unless being apart spreads their load. */
export function merges(
  { members, shards }: ClusterLoad,
  isHeld: IsHeld,
  hasRelapsed: HasRelapsed,
): Action[] {
  const actions: Action[] = [];
  const canMerge = (shard: Shard) => shard.isSettled && shard.isComplete && !isHeld(shard);
  for (let at = 1; at < shards.length; at++) {
    const [into, shard] = [shards[at - 1] as Shard, shards[at] as Shard];
    if (into.keyspace !== shard.keyspace || into.end !== shard.start) continue;
    const [bytes, cpu] = [into.bytes + shard.bytes, into.cpu + shard.cpu];
    const isSmall = bytes < shardBytesMax(Math.min(into.memory, shard.memory)) / 2;
    if (!isSmall || !canMerge(into) || !canMerge(shard)) continue;
    const leader = into.leader === shard.leader ? members.get(shard.leader) : undefined;
    const needsNoRelief =
      leader !== undefined &&
      (leader.peak < CALM ||
        [into, shard].every((it) => isCheapAndSaturated(it, leader) && !hasRelapsed(it)));
    if (cpu >= MERGE_CPU && !needsNoRelief) continue;
    const reason = `together they stored ${mebibytes(bytes)} and took ${percent(cpu)} of a thread`;
    actions.push({ kind: "merge", shard, into, reason });
    at++;
  }
  return actions;
}

/**
 * Moves leaders to members that lead more automatic shards and can carry them. Every move raises
 * the sum of the squared counts, so gathering ends.
 */
export function gathering(
  { members, shards }: ClusterLoad,
  isHeld: IsHeld,
  hasRelapsed: HasRelapsed,
): Action[] {
  const tallies = new Map(
    Array.from(members.values(), (member) => {
      const led = shards.filter(({ leader }) => leader === member.id);
      return [member, { count: led.length, peak: member.peak, own: member.busy - cpuOf(led) }];
    }),
  );
  const of = (member: Member) =>
    tallies.get(member) as { count: number; peak: number; own: number };
  const byRank = (a: Member, b: Member) => of(b).count - of(a).count || a.id - b.id;
  const actions: Action[] = [];
  for (const shard of shards) {
    const from = members.get(shard.leader);
    if (from === undefined || !canMove(shard) || isHeld(shard)) continue;
    if (shard.isLocal && shard.cpu >= IDLE_CPU) continue;
    const canCarry = (to: Member) =>
      of(to).peak + shard.cpu * slowdown(from, to) < (shard.cpu < IDLE_CPU ? BUSY : CALM);
    const sharesCores = (to: Member) =>
      to.machine === from.machine &&
      isCheapAndSaturated(shard, to) &&
      !hasRelapsed(shard) &&
      of(to).own - of(from).own < GAP_MIN;
    const to = shard.transferees
      .toSorted(byRank)
      .find((one) => byRank(one, from) < 0 && (canCarry(one) || sharesCores(one)));
    if (to === undefined) continue;
    const reason = canCarry(to)
      ? `it leads other shards and was only ${percent(to.busy)} busy`
      : "it leads other shards on the same saturated machine";
    actions.push({ kind: "move", shard, to, reason });
    of(from).count--;
    of(to).count++;
    of(to).peak += shard.cpu * slowdown(from, to);
  }
  return actions;
}

function canMove({ isSettled, isPinned }: Shard): boolean {
  return isSettled && !isPinned;
}

function canSplit({ entry, keyspace, keys }: Shard, widthMin: number): boolean {
  const hasRoom = keyspace.shards.length < keyspace.policy.maxShards;
  return hasRoom && entry.lock === null && keys >= 2 && entry.end - entry.start >= widthMin;
}

function mebibytes(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`;
}
