/** A shard's in-memory entries and the index that finds them by key. */
import { hasByteArray, type KeyIdentity, withOwnBytes } from "../../base/codec/key.ts";
import type { ReadGate } from "../../replica/machine/machine.ts";

export type { KeyIdentity };

/** The shard of an entry, as far as a process without its replica knows it. */
export interface EntryOwner {
  readonly group: number;
}

/** The local shard that holds an entry. */
export interface Shard extends EntryOwner {
  /** Decides whether this node may serve reads. `null` until the shard has a replica. */
  readonly gate: ReadGate | null;
  /** Whether the shard currently owns the hash. */
  owns(hash: number): boolean;
  /** Whether one of its entries is currently visible to queries. */
  has(entry: ShardEntry): boolean;
  /**
   * Runs a query on an entry from `findEntry`. Returns its result or a `Refusal`. `isLocal` is false
   * if it arrived as a message.
   */
  answer(entry: ShardEntry, argument: unknown, isLocal?: boolean): unknown;
}

/** A key and its value. Tombstones, which have no value, exist only during transfers. */
export class ShardEntry<Owner extends EntryOwner = Shard> {
  private readonly ownKey: unknown;
  /** Precomputed, because inspecting the key usually causes a CPU cache miss. */
  private readonly hasByteArray: boolean;
  readonly identity: KeyIdentity;
  /** 27 bits that decide which shard owns the key. */
  readonly hash: number;
  /** 32 further bits of the key's hash, as a signed integer. */
  readonly fingerprint: number;
  readonly shard: Owner;
  /** The live value; `undefined` for a tombstone. */
  value: unknown;
  /** Size of the value in the user's unit. */
  size: number;
  /** The shard's change count when this entry last changed. */
  version: number;
  /** The leader's key cache uses it for eviction. */
  epoch: number;
  /** The next entry of the same key, in another shard of this node. */
  other: ShardEntry | null = null;

  constructor(
    shard: Owner,
    key: unknown,
    identity: KeyIdentity,
    hash: number,
    fingerprint: number,
    epoch: number,
  ) {
    this.ownKey = key;
    this.hasByteArray = hasByteArray(key);
    this.identity = identity;
    this.hash = hash;
    this.fingerprint = fingerprint;
    this.shard = shard;
    this.value = undefined;
    this.size = 0;
    this.version = 0;
    this.epoch = epoch;
  }

  /** The decoded key. Byte arrays are copied on each access, because callbacks may modify them. */
  get key(): unknown {
    return this.hasByteArray ? withOwnBytes(this.ownKey) : this.ownKey;
  }
}

/**
 * Indexes the entries of all local shards of a keyspace, so that a query needs no hashing.
 *
 * During a transfer, sender and receiver may both hold a key; their entries are chained through
 * `other`. The owned ranges decide which one is visible, so a handoff touches no entries and its
 * pause stays short.
 *
 * The index holds every entry with a value, including frozen, buffered and recently dropped ones.
 */
export type KeyIndex = Map<KeyIdentity, ShardEntry>;

/** Finds a key's entry in the local shard that owns it. */
export function findEntry(index: KeyIndex, identity: KeyIdentity): ShardEntry | undefined {
  const first = index.get(identity);
  if (first === undefined || first.shard.has(first)) return first;
  for (let entry = first.other; entry !== null; entry = entry.other) {
    if (entry.shard.has(entry)) return entry;
  }
  return undefined;
}

/** Adds an entry to the index. */
export function link(index: KeyIndex, entry: ShardEntry): void {
  const first = index.get(entry.identity);
  if (first === undefined) {
    index.set(entry.identity, entry);
  } else {
    entry.other = first.other;
    first.other = entry;
  }
}

/** Removes an entry from the index, if present. */
export function unlink(index: KeyIndex, entry: ShardEntry): void {
  const first = index.get(entry.identity);
  if (first === entry) {
    if (entry.other === null) index.delete(entry.identity);
    else index.set(entry.identity, entry.other);
  } else {
    let at = first;
    while (at !== undefined && at.other !== entry) at = at.other ?? undefined;
    if (at !== undefined) at.other = entry.other;
  }
  entry.other = null;
}
