/** The keys in use at a shard's leader, a bounded number of them; see `live-key.ts`. */
import { isShortTextKey, type Key, keyIdentity, readKey } from "../codec/key.ts";
import { Reader } from "../codec/reader.ts";
import { type KeyIdentity, type KeyIndex, link, type Shard, unlink } from "../shard/entry.ts";
import type { EntryImage } from "../shard/entry-bytes.ts";
import { RecentEntries } from "../shard/recent.ts";
import type { LiveHeap } from "./live-heap.ts";
import { type KeyHolder, LiveKey, NOT_FOUND_YET } from "./live-key.ts";
import type { Call, Callers, Ticket } from "./tickets.ts";

/** Values with less are not worth counting. */
const BYTES_COUNTED_MIN = 128;
/** So many keys are looked at in one step of tidying. */
const TIDIED_KEYS = 256;

/** See the head of this file. */
export class LiveKeys implements KeyHolder {
  /** Counts how often all were forgotten. Keys of an earlier one are here until they are met, and count for nothing. */
  epoch = 0;
  private readonly shard: Shard;
  private readonly index: KeyIndex;
  private readonly callers: Pick<Callers, "openFrom" | "forgot">;
  private readonly recent = new RecentEntries();
  // A Set would take a twentieth of the time of a command on a new key.
  private readonly keys: LiveKey[] = [];
  private readonly heap: LiveHeap;
  /** The first so many keys have yet to be looked at by `tidy`. */
  private untidy = 0;
  /** May one of the others have a hash that the shard does not own? */
  private hasStrays = false;
  /** Was any added in this epoch? */
  private hasAny = false;

  /** `callers` and `heap` are those of this node. */
  constructor(
    shard: Shard,
    index: KeyIndex,
    callers: Pick<Callers, "openFrom" | "forgot">,
    heap: LiveHeap,
  ) {
    this.shard = shard;
    this.index = index;
    this.callers = callers;
    this.heap = heap;
  }

  /** The same key as it is here now. It may have been forgotten, and come back, since it was found. */
  known(key: LiveKey): LiveKey {
    if (key.holder !== null && key.epoch === this.epoch) return key;
    const known = this.find(key.identity);
    if (known !== undefined) return known;
    key.forget();
    this.add(key);
    return key;
  }

  /** All that are not forgotten. */
  all(): LiveKey[] {
    return this.keys.filter(({ epoch }) => epoch === this.epoch);
  }

  /** The key that a command is on; one that is not here yet is added, without its value. */
  get(call: Call): LiveKey {
    if (call.key !== null) return this.known(call.key as LiveKey);
    const { keyStart: start, keyEnd: end, hash } = call;
    const { bytes } = call.ticket as Ticket;
    const fingerprint = call.fingerprint | 0;
    const recent = this.recent.find(hash, fingerprint) as LiveKey | undefined;
    if (recent !== undefined && isShortTextKey(bytes, start, end, recent.key)) {
      recent.isInUse = true;
      return recent;
    }
    const found = this.read(new Reader(bytes, start), hash, fingerprint);
    // A key may have been taken into use for this very command, before that was sent.
    if (found.version !== 0 || !found.isIdle) found.isInUse = true;
    this.recent.add(found, this.keys.length);
    return found;
  }

  /** The keys of a page that `shardKeys` gave, as far as their hashes are below `end`. */
  ofPage(page: Buffer | null, end: number): LiveKey[] {
    const keys: LiveKey[] = [];
    if (page === null) return keys;
    const reader = new Reader(page, 8);
    for (let left = page.readUInt32LE(4); left > 0; left--) {
      const hash = page.readUInt32LE(reader.at);
      if (hash >= end) break;
      const fingerprint = page.readInt32LE(reader.at + 4);
      reader.at += 8;
      keys.push(this.read(reader, hash, fingerprint));
    }
    return keys;
  }

  /** Keys that each stand behind their hash and their fingerprint. */
  *named(found: Uint8Array): Generator<LiveKey, void> {
    const reader = new Reader(found);
    const words = new DataView(found.buffer, found.byteOffset, found.byteLength);
    while (reader.at < found.length) {
      const hash = words.getUint32(reader.at, true);
      const fingerprint = words.getInt32(reader.at + 4, true);
      reader.at += 8;
      yield this.read(reader, hash, fingerprint);
    }
  }

  /** The key of an entry; one that is not here yet is added, without its value. */
  ofImage({ key, hash, fingerprint }: Pick<EntryImage, "key" | "hash" | "fingerprint">): LiveKey {
    return this.of(key as Key, hash, fingerprint | 0);
  }

  /** The key that is encoded at a reader's place; one that is not here yet is added, without its value. */
  read(reader: Reader, hash: number, fingerprint: number): LiveKey {
    return this.of(readKey(reader), hash, fingerprint);
  }

  private of(key: Key, hash: number, fingerprint: number): LiveKey {
    const identity = keyIdentity(key);
    const known = this.find(identity);
    if (known !== undefined) return known;
    const added = new LiveKey(this.shard, key, identity, hash, fingerprint, 0);
    this.add(added);
    return added;
  }

  /** Keeps a key that is not here. */
  add(key: LiveKey): void {
    key.holder = this;
    key.epoch = this.epoch;
    this.hasAny = true;
    const isFound = this.shard.has(key);
    key.openFrom = isFound ? this.callers.openFrom(key.hash) : NOT_FOUND_YET;
    this.hasStrays ||= !isFound && !this.shard.owns(key.hash);
    link(this.index, key);
    key.slot = this.keys.push(key) - 1;
    this.heap.add(key);
  }

  /** The same for one that a query is about to be answered from, whose value counts for so many bytes. */
  addAsked(key: LiveKey, bytes: number): void {
    this.add(key);
    key.isInUse = true;
    this.heap.asked(key);
    this.weigh(key, bytes);
    // Queries alone may never let the event loop have its turn.
    this.heap.trim();
  }

  /** A key's value counts for so many bytes by now. */
  weigh(key: LiveKey, valueBytes: number): void {
    const { identity } = key;
    const bytes = valueBytes + (typeof identity === "string" ? identity.length : 0);
    if (key.holder === null || (bytes < BYTES_COUNTED_MIN && key.bytes === 0)) return;
    this.heap.weigh(key, bytes);
  }

  /** The key that a command is on, if it is here. */
  findOf(call: Call): LiveKey | undefined {
    if (call.key !== null) return this.find((call.key as LiveKey).identity);
    return this.find(
      keyIdentity(readKey(new Reader((call.ticket as Ticket).bytes, call.keyStart))),
    );
  }

  /** The key, if it is here. */
  find(identity: KeyIdentity): LiveKey | undefined {
    for (let at = this.index.get(identity) ?? null; at !== null; at = at.other) {
      if (at.shard !== this.shard) continue;
      if (at.epoch === this.epoch) return at as LiveKey;
      this.drop(at as LiveKey);
      break;
    }
    return undefined;
  }

  /** Forgets a key on which nothing runs or waits. */
  drop(key: LiveKey): void {
    if (key.holder === null) return;
    this.heap.weigh(key, 0);
    key.holder = null;
    this.callers.forgot(key);
    const last = this.keys.pop() as LiveKey;
    if (last !== key) this.keys[key.slot] = last;
    last.slot = key.slot;
    this.heap.delete(key);
    unlink(this.index, key);
    this.recent.delete(key);
  }

  /** Does something, and says which keys were added for it. */
  addedBy<T>(work: () => T): [T, LiveKey[]] {
    const { length } = this.keys;
    return [work(), this.keys.slice(length)];
  }

  /** The shard may have given hashes up: `tidy` is to forget their keys. Nobody finds these meanwhile. */
  moved(): void {
    this.untidy = this.keys.length;
    this.hasStrays = false;
  }

  /** Looks at some, and forgets those that the shard does not have and on which nothing runs or waits. Are more left? */
  tidy(count: number = TIDIED_KEYS): boolean {
    const from = Math.min(this.untidy, this.keys.length);
    this.untidy = Math.max(from - count, 0);
    // From the end, for the last one takes the place of one that leaves.
    for (let at = from - 1; at >= this.untidy; at--) {
      const key = this.keys[at] as LiveKey;
      if (this.shard.has(key)) continue;
      if (key.isIdle) this.drop(key);
      else this.hasStrays = true;
    }
    return this.untidy > 0;
  }

  /** The same with all, before the shard gets further hashes: what it once knew of their keys is out of date. */
  dropMoved(): void {
    if (this.hasStrays) this.moved();
    this.tidy(this.untidy);
  }

  /** Has the values of those read anew on which nothing runs or waits. */
  forgetValues(): void {
    if (!this.hasAny) return;
    for (const key of this.keys) if (key.isIdle) key.forget();
  }

  /**
   * Forgets all, without a look at those on which nothing runs or waits: `busy` has the others. Returns the commands of
   * callers of this node that have no outcome, in the order of their calls.
   */
  clear(busy: readonly LiveKey[]): Call[] {
    const calls: Call[] = [];
    for (const key of busy) {
      for (const call of key.line) if (call.ticket === null && !call.isSwept) calls.push(call);
      for (const call of key.waiting) if (call.ticket === null) calls.push(call);
      key.end();
    }
    this.epoch++;
    this.hasAny = false;
    this.moved();
    this.callers.forgot();
    this.recent.clear();
    return calls.sort((a, b) => a.request - b.request);
  }
}
