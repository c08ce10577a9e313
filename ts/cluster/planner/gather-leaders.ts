/** When the leaders of automatic shards come together on one member. */

import type { Action } from "./action.ts";
import {
  BUSY,
  CALM,
  type ClusterLoad,
  canMove,
  cpuOf,
  GAP_MIN,
  isCheapAndSaturated,
  type Member,
  percent,
  slowdown,
} from "./cluster-load.ts";
import type { HasRelapsed, IsHeld } from "./holds.ts";

/** The CPU time below which a shard counts as idle. */
const IDLE_CPU = 0.01;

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
