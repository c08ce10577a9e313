/** Keeps the shards in the logs of the shared groups that this node leads equal to the fleet's. */

import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { FleetGroup } from "../placement/group.ts";
import { type FleetState, groupById, isGroupDeleted } from "../placement/state.ts";
import { encodeGroupDescriptor } from "./descriptor.ts";

/** Dependencies of `ShardLists`. */
export interface ShardListPorts {
  readonly engine: Pick<NativeEngine, "addShard" | "removeShard">;
  fleet(): FleetState;
  /** Whether this node leads a group, with or without a module. */
  leads(group: number): boolean;
  /** Reports a failure, and has `update` called again soon. */
  failed(action: string, error: unknown): void;
}

/**
 * Tracks the shards in each local replica of a shared group. The leader adds the missing ones and
 * removes those that the fleet has deleted. Neither needs a module. A leader whose fleet state is
 * stale does no harm, because the log never takes back a shard that it has removed.
 */
export class ShardLists {
  private readonly ports: ShardListPorts;
  private readonly byGroup = new Map<number, Set<number>>();
  private readonly byShard = new Map<number, number>();
  /** The groups with a change in flight. */
  private readonly changing = new Set<number>();

  constructor(ports: ShardListPorts) {
    this.ports = ports;
  }

  /** The shards in a shared group's local replica. */
  shardsIn(group: number): number[] {
    return [...(this.byGroup.get(group) ?? [])];
  }

  /** The shared group whose local replica has this shard. */
  groupOf(shard: number): number | undefined {
    return this.byShard.get(shard);
  }

  added(group: number, shard: number): void {
    this.byShard.set(shard, group);
    this.byGroup.getOrInsertComputed(group, () => new Set()).add(shard);
  }

  removed(shard: number): void {
    const group = this.byShard.get(shard) ?? 0;
    this.byShard.delete(shard);
    const shards = this.byGroup.get(group);
    if (shards?.delete(shard) && shards.size === 0) this.byGroup.delete(group);
  }

  /** Call when a group's record or its leader has changed. */
  update({ id, name, shards }: FleetGroup): void {
    if (shards === undefined || this.changing.has(id)) return;
    this.changing.add(id);
    this.change(id).catch((error: unknown) => {
      if (this.ports.leads(id)) this.ports.failed(`change the shards of ${name}`, error);
    });
  }

  /** Ends because each shard is handled once. The events of the changes may arrive later. */
  private async change(id: number): Promise<void> {
    const { engine, fleet, leads } = this.ports;
    const [added, removed] = [new Set<number>(), new Set<number>()];
    try {
      while (leads(id) && groupById(fleet(), id)?.state === "active") {
        const state = fleet();
        const missing = (groupById(state, id)?.shards ?? [])
          .filter((shard) => !this.byShard.has(shard.id) && !added.has(shard.id))
          .flatMap((shard) => groupById(state, shard.id) ?? []);
        const deleted = this.shardsIn(id).filter(
          (it) => isGroupDeleted(state, it) && !removed.has(it),
        );
        if (missing.length + deleted.length === 0) return;
        for (const shard of missing) added.add(shard.id);
        for (const shard of deleted) removed.add(shard);
        // A shard that cannot be added must not hold up the others.
        const results = await Promise.allSettled([
          ...deleted.map((shard) => engine.removeShard(id, shard)),
          ...missing.map((shard) => engine.addShard(id, shard.id, encodeGroupDescriptor(shard))),
        ]);
        for (const result of results) if (result.status === "rejected") throw result.reason;
      }
    } finally {
      this.changing.delete(id);
    }
  }
}
