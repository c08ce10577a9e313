/** Native shards without an engine, for simulating clusters in virtual time. */
import { type Binding, loadBinding } from "./binding.ts";
import type { NativeShardSettings } from "./shard-descriptor.ts";

/** A shard's state with no log or threads. The caller applies entries to it. */
export type StandaloneShard = Binding.NativeStandaloneShard;

/** Creates an empty shard. */
export function createStandaloneShard({
  keyspace,
  start,
  end,
}: NativeShardSettings): StandaloneShard {
  const { NativeStandaloneShard } = loadBinding();
  return new NativeStandaloneShard(keyspace, start, end);
}
