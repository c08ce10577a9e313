/** A native shard in a node's open replica of a group. */
import { decodeValue } from "../../ts/base/codec/value.ts";
import {
  type NativeShardSettings,
  shardPrefixLength,
} from "../../ts/replica/addon/shard-descriptor.ts";
import {
  createStandaloneShard,
  type StandaloneShard,
} from "../../ts/replica/addon/standalone-shard.ts";
import type { ShardFile } from "./group.ts";
import type { GroupTime } from "./group-time.ts";

/** The real Rust state, which applies the log whether or not a module is bound. */
export class OpenShard {
  readonly id: number;
  /** Its group, which has the same id unless it is shared. */
  readonly group: number;
  readonly state: StandaloneShard;
  /** The clock for commands that the JS runtime executes. */
  readonly time: GroupTime;
  /** Proposal numbers of this node's unapplied entries, by log index. */
  readonly proposals = new Map<number, { readonly number: number; readonly replies: Uint8Array }>();
  /** The number of its proposals that have yet to be committed or lost. */
  undecided = 0;
  /** Whether the JS runtime has its module, provided that it has bound the group. */
  isBound: boolean;
  /** The index of the file that it was loaded from. Earlier entries are replayed only for others. */
  loadedAt = 0;
  private readonly descriptor: Uint8Array;

  constructor(id: number, group: number, descriptor: Uint8Array, time: GroupTime) {
    this.id = id;
    this.group = group;
    this.descriptor = descriptor;
    this.time = time;
    this.isBound = id === group;
    this.state = createStandaloneShard(nativeSettings(descriptor));
  }

  /** A shard in a shared group stays at the index of its last part. */
  save(groupIndex: number): ShardFile {
    const index = this.id === this.group ? groupIndex : this.state.info().applied;
    const state = this.state.state();
    const pieces: Uint8Array[] = [];
    for (let piece = state.next(); piece !== null; piece = state.next()) pieces.push(piece);
    return { descriptor: this.descriptor, index, pieces };
  }

  /** A shard that is not behind the file keeps its state, and with it its change feed. */
  load({ index, pieces }: ShardFile): void {
    if (index <= this.state.info().applied) return;
    this.state.restore(index, pieces as Buffer[]);
    this.loadedAt = index;
  }
}

/** The settings in a native shard's descriptor. */
export function nativeSettings(descriptor: Uint8Array): NativeShardSettings {
  const own = decodeValue(descriptor.subarray(shardPrefixLength(descriptor)));
  return (own as { readonly settings: { readonly kept: NativeShardSettings } }).settings.kept;
}
