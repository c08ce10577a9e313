/** Pinned views of shards, which serve snapshot reads in the simulated engine. */
import type { NativeEngine } from "../../ts/replica/addon/engine-types.ts";
import type { Page } from "../../ts/replica/addon/pages.ts";
import {
  createStandaloneShard,
  type StandaloneShard,
} from "../../ts/replica/addon/standalone-shard.ts";
import type { ShardView } from "../../ts/shard/leader/read/read-view.ts";
import { NativeShardEngine, type ProposedPart } from "./native-shard-engine.ts";
import { nativeSettings } from "./open-shard.ts";

/** A copy of a replica's Rust state. The real engine shares that state instead of copying it. */
class SimulatedView implements ShardView {
  /** Simulated shards stay far below the memory limit of snapshots. */
  readonly bytes = 0;
  shard: StandaloneShard | undefined;

  constructor(shard: StandaloneShard) {
    this.shard = shard;
  }

  close(): void {
    this.shard = undefined;
  }
}

function shardOf(view: ShardView): StandaloneShard {
  const { shard } = view as SimulatedView;
  if (shard === undefined) throw new Error("the view is closed");
  return shard;
}

/** Pins what the replicas have applied, which may lag their logs, and holds back proposals. */
export class ViewEngine extends NativeShardEngine {
  private readonly holds = new Map<number, object>();
  /** The entries that are held back, oldest first. */
  private readonly waiting: (readonly ProposedPart[])[] = [];

  pinShards(groups: readonly number[]): ShardView[] | null {
    const views: ShardView[] = [];
    for (const group of groups) {
      const file = this.shards.get(group)?.save(this.openOf(group)!.deliveredIndex);
      if (file === undefined) return null;
      const copy = createStandaloneShard(nativeSettings(file.descriptor));
      copy.restore(file.index, file.pieces as Buffer[]);
      this.world.trace("pins", this.node, group, file.index);
      views.push(new SimulatedView(copy));
    }
    return views;
  }

  /** A new hold replaces the group's previous one, and ends by itself. */
  holdProposals(groups: readonly number[], milliseconds: number): void {
    for (const group of groups) {
      const hold = {};
      const end = () => {
        if (this.holds.get(group) !== hold) return;
        this.holds.delete(group);
        for (const parts of this.waiting.splice(0)) this.proposeUnlessHeld(parts);
      };
      this.holds.set(group, hold);
      if (milliseconds === 0) end();
      else this.world.time.schedule(this.owner, milliseconds, end);
    }
  }

  protected override proposeParts(parts: readonly ProposedPart[]): void {
    this.proposeUnlessHeld(parts);
  }

  /** An entry waits if one of its shards is held, or has an earlier entry that waits. */
  private proposeUnlessHeld(parts: readonly ProposedPart[]): void {
    const blocked = new Set([...this.holds.keys(), ...this.waiting.flat().map(({ id }) => id)]);
    if (parts.some(({ id }) => blocked.has(id))) this.waiting.push(parts);
    else super.proposeParts(parts);
  }

  async bytesRetained(view: ShardView): Promise<number> {
    return view.bytes;
  }

  viewRecord(view: ShardView, key: Uint8Array, waits: boolean): Page {
    const [shard, own] = [shardOf(view), Uint8Array.from(key)];
    return this.page(waits, () => shard.findRecord(own));
  }

  viewChunks(view: ShardView, key: Uint8Array, numbers: readonly number[]): Buffer {
    return shardOf(view).findChunks(key, [...numbers]);
  }

  viewKeys(view: ShardView, from: number, limit: number, now: number, waits: boolean): Page {
    const shard = shardOf(view);
    return this.page(waits, () => shard.keys(from, limit, now));
  }

  listView(...args: Parameters<NativeEngine["listView"]>): Page {
    const [view, start, end, lower, upper, reverse, limit, now, waits, index] = args;
    const shard = shardOf(view);
    return this.page(waits, () => shard.list(start, end, lower, upper, reverse, limit, now, index));
  }

  selectInView(...args: Parameters<NativeEngine["selectInView"]>): Page {
    const [view, start, end, lower, upper, limit, countAt, waits, index] = args;
    const shard = shardOf(view);
    return this.page(waits, () => shard.select(start, end, lower, upper, limit, countAt, index));
  }
}
