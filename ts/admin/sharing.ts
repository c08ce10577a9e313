/** Presents the shards of a shared group as one Raft group. */

import { type FleetGroup, raftGroupOf } from "../cluster/placement/group.ts";
import { type FleetState, groupById } from "../cluster/placement/state.ts";
import type { GroupView } from "./types.ts";

/** A Raft group. `shards` is set if it has several. */
export interface RaftGroupView extends GroupView {
  readonly shards?: readonly string[];
}

/** The name of a shard's group if that has other shards too. Otherwise the group goes by the shard's name. */
export function sharedGroupName(fleet: FleetState, id: number): string | undefined {
  const record = groupById(fleet, id);
  const group = record && groupById(fleet, raftGroupOf(record));
  return (group?.shards?.length ?? 0) > 1 ? group?.name : undefined;
}

/** The name under which operators know the Raft group of any record. */
export function raftGroupName(fleet: FleetState, record: FleetGroup): string {
  return sharedGroupName(fleet, record.id) ?? shardsOf(fleet, record)[0]?.name ?? record.name;
}

/** The records of a shared group's shards. Any other record stands for itself. */
export function shardsOf(fleet: FleetState, group: FleetGroup): FleetGroup[] {
  return group.shards?.flatMap(({ id }) => groupById(fleet, id) ?? []) ?? [group];
}

/** The number of Raft groups behind these views. */
export function countRaftGroups(views: readonly GroupView[]): number {
  return new Set(views.map(({ name, sharedGroup }) => sharedGroup ?? name)).size;
}

/** Joins the shards of each shared group. A shard that its group's leader does not serve stays apart. */
export function raftGroupViews(views: readonly GroupView[]): RaftGroupView[] {
  const groups = Map.groupBy(views, ({ name, sharedGroup }) => sharedGroup ?? name);
  return [...groups].flatMap(([name, shards]): RaftGroupView[] => {
    const first = shards.find(({ leader }) => leader !== null) ?? (shards[0] as GroupView);
    if (first.sharedGroup === undefined) return shards;
    const unserved = first.leader === null ? [] : shards.filter(({ leader }) => leader === null);
    return [{ ...first, name, shards: shards.map((it) => it.name) }, ...unserved];
  });
}
