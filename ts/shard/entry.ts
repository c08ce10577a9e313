/**
 * One key of a shard, and the index that finds it by key.
 *
 * All shards of a keyspace on one node share one `KeyIndex`, so that a query finds its entry without
 * a hash. While a range moves, sender and receiver can both hold an entry of a key on the same
 * node; such entries form a chain (`other`). Which of them counts is decided by the range that
 * each shard owns, so a hand-over changes no entry and costs nothing: that keeps its pause short.
 *
 * Invariant: the index holds exactly the entries of tables that have a value, frozen and buffered
 * ones too, and those dropped a moment ago; `findEntry` gives only what its shard owns.
 */
import { hasByteArray, type KeyIdentity, withOwnBytes } from "../codec/key.ts";
import type { ReadGate } from "../machine/machine.ts";

export type { KeyIdentity };

/** The shard that holds an entry, as whoever found the entry may ask it. */
export interface Shard {
  readonly group: number;
  /** Says whether this node may answer queries now; `null` before the shard has its replica. */
  readonly gate: ReadGate | null;
  /** Does the shard own the hash now? */
  owns(hash: number): boolean;
  /** Does one of its entries count now? */
  has(entry: ShardEntry): boolean;
  /** Answers a query from an entry that `findEntry` gave: its result or a refusal. */
  answer(entry: ShardEntry, argument: unknown): unknown;
}

/** A key with its value. An entry without a value is a tombstone; only transfers know such. */
export class ShardEntry {
  private readonly ownKey: unknown;
  /** Noted here: the key itself is mostly not in the processor's cache. */
  private readonly hasByteArray: boolean;
  readonly identity: KeyIdentity;
  /** 27 bits that decide which shard owns the key. */
  readonly hash: number;
  /** 32 further bits of the key's hash, as a signed integer. */
  readonly fingerprint: number;
  readonly shard: Shard;
  /** The live value; `undefined` for a tombstone. */
  value: unknown;
  /** Size of the value in the user's unit. */
  size: number;
  /** The shard's change count when this entry last changed. */
  version: number;
  /** Number of the latest view that has this entry, or that it must not be in; of a key in use see `LiveKeys`. */
  epoch: number;
  /** The next entry of the same key, in another shard of this node. */
  other: ShardEntry | null = null;

  constructor(
    shard: Shard,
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

  /** The key as the user gave it. Programs' functions may write over its bytes: each gets its own. */
  get key(): unknown {
    return this.hasByteArray ? withOwnBytes(this.ownKey) : this.ownKey;
  }
}

/** Finds the entry of a key in whatever shard of a keyspace on this node. */
export type KeyIndex = Map<KeyIdentity, ShardEntry>;

/** The entry of a key in the shard of this node that owns the key, if it has a value. */
export function findEntry(index: KeyIndex, identity: KeyIdentity): ShardEntry | undefined {
  const first = index.get(identity);
  if (first === undefined || first.shard.has(first)) return first;
  for (let entry = first.other; entry !== null; entry = entry.other) {
    if (entry.shard.has(entry)) return entry;
  }
  return undefined;
}

/** Makes an entry findable. */
export function link(index: KeyIndex, entry: ShardEntry): void {
  const first = index.get(entry.identity);
  if (first === undefined) {
    index.set(entry.identity, entry);
  } else {
    entry.other = first.other;
    first.other = entry;
  }
}

/** Undoes `link`; nothing happens when the entry is not linked. */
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
