/** When small and quiet shards move into a larger group. */

import { bySize, hasOptions, servesAll } from "../placement/sharing.ts";
import type { FleetState } from "../placement/state.ts";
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
  type Shard,
  slowdown,
} from "./cluster-load.ts";
import { mayShare } from "./departures.ts";
import {
  canEnter,
  enter,
  type MeasuredGroup,
  measuredGroups,
  SMALL_SHARD_BYTES,
} from "./group-sizes.ts";
import type { HasRelapsed, IsHeld } from "./holds.ts";
import { MERGE_CPU } from "./merge-thresholds.ts";

/** The CPU time below which a group counts as idle. */
const IDLE_CPU = 0.01;

/** What recent relief forbids. */
export interface ArrivalHolds {
  readonly isHeld: IsHeld;
  readonly hasRelapsed: HasRelapsed;
  /** Whether a member has given up load recently. */
  wasRelieved(member: Member): boolean;
}

/** The small shards of one group, which are worth copying only if all of them can leave. */
interface Departure {
  readonly from: Member;
  readonly shards: readonly Shard[];
  readonly cpu: number;
}

/**
 * Moves small shards into groups with more shards, whose leaders can carry them. Every move raises
 * the sum of the squared counts, or takes a shard out of a group that cannot be shared, so this ends.
 */
export function arrivals(load: ClusterLoad, fleet: FleetState, holds: ArrivalHolds): Action[] {
  const groups = measuredGroups(load).sort((a, b) => bySize(a.group, b.group));
  const targets = groups.filter(
    ({ group, leader }) =>
      group.shards && leader && !leader.isUnfit && servesAll(fleet, group, leader.id),
  );
  const capacity = new SpareCapacity(load, holds);
  const [actions, stranded] = [[] as Action[], [] as Shard[]];
  for (const source of groups) {
    const departure = departureFrom(source, holds);
    if (departure === undefined) continue;
    const { group } = source;
    const able = targets.filter(
      (it) =>
        (group.shards === undefined || bySize(it.group, group) < 0) &&
        hasOptions(it.group, group) &&
        capacity.reasonToTake(departure, it.leader as Member) !== null,
    );
    const moves = departure.shards.flatMap((shard) => {
      const target = able.find((it) => canEnter(fleet, it, shard));
      if (target === undefined && group.shards === undefined) stranded.push(shard);
      if (target === undefined) return [];
      const to = target.leader as Member;
      actions.push(
        enter(target, shard, `it was small, and ${capacity.reasonToTake(departure, to)}`),
      );
      return { shard, to };
    });
    for (const { shard, to } of moves) capacity.take(shard, departure.from, to);
  }
  const isMoving = actions.length > 0 || load.shards.some(({ entry }) => entry.lock !== null);
  return isMoving ? actions : firstArrival(stranded, load, capacity);
}

function departureFrom(
  { leader: from, shards: all }: MeasuredGroup,
  { isHeld }: ArrivalHolds,
): Departure | undefined {
  const isSmall = ({ bytes, ids }: Shard) => bytes + (ids?.bytes ?? 0) <= SMALL_SHARD_BYTES;
  const small = all.filter((it) => isSmall(it) && mayShare(it.keyspace));
  const shards = small.filter((it) => canMove(it) && !isHeld(it));
  return from && shards.length > 0 ? { from, shards, cpu: cpuOf(small) } : undefined;
}

/** Starts a shared group for quiet shards that have none to enter, if a second one would follow. */
function firstArrival(
  stranded: readonly Shard[],
  load: ClusterLoad,
  capacity: SpareCapacity,
): Action[] {
  const founders: Shard[] = [];
  const leaderOf = (shard: Shard) => load.members.get(shard.leader) as Member;
  for (const shard of stranded.filter((it) => it.cpu < MERGE_CPU && !leaderOf(it).isUnfit)) {
    const departure = { from: leaderOf(shard), shards: [shard], cpu: shard.cpu };
    const founder = founders.find(
      (it) =>
        hasOptions(it.group, shard.group) &&
        capacity.reasonToTake(departure, leaderOf(it)) !== null,
    );
    if (founder !== undefined) {
      const sharing = { apart: true, leader: founder.leader } as const;
      return [{ kind: "relocate", shard: founder, sharing, reason: "it was small and quiet" }];
    }
    founders.push(shard);
  }
  return [];
}

/** What the members could carry, beyond the moves that are running or have been planned. */
class SpareCapacity {
  private readonly holds: ArrivalHolds;
  private readonly led: ReadonlyMap<number, number>;
  private readonly added = new Map<Member, number>();
  /** The load of running transfers, which may be going to any member. */
  private readonly inFlight: number;

  constructor({ shards }: ClusterLoad, holds: ArrivalHolds) {
    this.holds = holds;
    const byLeader = Map.groupBy(shards, ({ leader }) => leader);
    this.led = new Map(byLeader.entries().map(([leader, led]) => [leader, cpuOf(led)]));
    this.inFlight = cpuOf(shards.filter(({ entry }) => entry.lock !== null));
  }

  /** Why a member can lead these shards too, or `null`. */
  reasonToTake({ from, shards, cpu }: Departure, to: Member): string | null {
    if (to === from && (cpu < MERGE_CPU || from.peak < CALM))
      return `${to.name} also led a larger group`;
    const isLocal = to !== from && cpu >= IDLE_CPU && shards.some((it) => it.isLocal);
    if (isLocal || (cpu >= IDLE_CPU && this.holds.wasRelieved(to))) return null;
    const peak = to.peak + this.inFlight + (this.added.get(to) ?? 0) + cpu * slowdown(from, to);
    if (to !== from && peak < (cpu < IDLE_CPU ? BUSY : CALM))
      return `${to.name}, which led a larger group, was only ${percent(to.busy)} busy`;
    const sharesCores =
      to.machine === from.machine &&
      shards.every((it) => isCheapAndSaturated(it, to) && !this.holds.hasRelapsed(it)) &&
      this.ownWork(to) - this.ownWork(from) < GAP_MIN;
    return sharesCores ? `${to.name} led a larger group on the same saturated machine` : null;
  }

  take({ cpu }: Shard, from: Member, to: Member): void {
    if (to !== from) this.added.set(to, (this.added.get(to) ?? 0) + cpu * slowdown(from, to));
  }

  private ownWork({ id, busy }: Member): number {
    return busy - (this.led.get(id) ?? 0);
  }
}
