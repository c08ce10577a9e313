/** Explains why a full or busy shard stays as it is. */

import type { DirectoryState } from "../directory/state.ts";
import type { ListedShard } from "./action.ts";
import { type ClusterLoad, mebibytes, percent } from "./cluster-load.ts";
import type { IsHeld } from "./holds.ts";
import { obstacleToRelief, overloading } from "./relieve-busy-members.ts";
import {
  aboveThresholds,
  isOverfull,
  obstacleToSizeSplit,
  obstacleToSplit,
} from "./split-thresholds.ts";

/** The shards that are explained. */
const BUSY_SHARDS_MAX = 10;

/** A shard that is above its policy's limit or keeps its leader busy, and that no change helps. */
export interface BusyShard {
  readonly keyspace: string;
  readonly shard: string;
  /** What was measured, and what prevents a split or a leader move. */
  readonly reason: string;
}

/** The shards that overload their leaders, or that are above their limits. */
export function busyShards(load: ClusterLoad, state: DirectoryState, isHeld: IsHeld): BusyShard[] {
  const explain = ({ keyspace, entry }: ListedShard, finding: string, obstacle: string | null) =>
    obstacle === null || entry.lock !== null
      ? []
      : { keyspace: keyspace.name, shard: entry.name, reason: `${finding}, but ${obstacle}` };
  return [
    ...overloading(load).flatMap(([shard, leader]) => {
      const finding = `it takes ${percent(shard.cpu)} of the busy ${leader.thread} of ${leader.name}`;
      return explain(shard, finding, obstacleToRelief(shard, leader, isHeld));
    }),
    ...load.shards
      .filter(isOverfull)
      .sort((a, b) => b.bytes - a.bytes)
      .flatMap((it) => explain(it, `it stores ${mebibytes(it.bytes)}`, obstacleToSizeSplit(it))),
    ...aboveThresholds(state).flatMap((shard) =>
      explain(shard, "it is above a threshold of its policy", obstacleToSplit(shard)),
    ),
  ].slice(0, BUSY_SHARDS_MAX);
}
