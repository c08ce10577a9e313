/**
 * The descriptor prefix that marks a group as a native shard. `crates/engine/src/shards` parses it.
 * No encoded value starts with the same byte.
 */

const TAG = 1;
/** The tag of an ephemeral shard, which is not persisted. */
const EPHEMERAL_TAG = 2;
/** The whole prefix of a shared group, whose shards have descriptors of their own. */
export const SHARED_PREFIX: Uint8Array = Uint8Array.of(3);
const HEADER_BYTES = 11;

/** The settings that the engine needs to create a native shard. */
export interface NativeShardSettings {
  readonly keyspace: string;
  /** The initial hash range, or 0 and 0 for none. */
  readonly start: number;
  readonly end: number;
  /** Whether the shard is ephemeral: a node's replica is lost when its process exits. */
  readonly passes?: true;
}

/** Encodes the descriptor prefix of a native shard. */
export function encodeShardPrefix(settings: NativeShardSettings): Uint8Array {
  const { keyspace, start, end, passes } = settings;
  const name = Buffer.from(keyspace);
  const prefix = Buffer.alloc(HEADER_BYTES + name.length);
  prefix[0] = passes ? EPHEMERAL_TAG : TAG;
  prefix.writeUInt32LE(start, 1);
  prefix.writeUInt32LE(end, 5);
  prefix.writeUInt16LE(name.length, 9);
  name.copy(prefix, HEADER_BYTES);
  return prefix;
}

/** Returns the length of a descriptor's prefix, or 0 if the host applies the group's log. */
export function shardPrefixLength(descriptor: Uint8Array): number {
  if (descriptor[0] === SHARED_PREFIX[0]) return SHARED_PREFIX.length;
  if (descriptor[0] !== TAG && descriptor[0] !== EPHEMERAL_TAG) return 0;
  return HEADER_BYTES + (descriptor[9] as number) + 256 * (descriptor[10] as number);
}
