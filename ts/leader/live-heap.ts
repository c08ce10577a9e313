/**
 * The keys in use at all leaders on a node, which share V8's heap. Most keys of a large store come once and not
 * again for long: beyond the first ones, those that came last wait to be used again, and only then join the
 * others. Among these a hand goes round, and has those forgotten that were not in use since it last came by, where
 * they take too much.
 */
import { getHeapStatistics } from "node:v8";
import type { LiveKey } from "./live-key.ts";

/** About what a key takes with a short value. */
const KEY_BYTES = 600;
/** A longer value takes this much for each byte that it counts for, see `weight.ts`. */
const VALUE_FACTOR = 2;
/** What all may take, as a part of V8's heap and of what shards may take beside it. */
const SHARE: number = 1 / 8;
/** How many keys are looked at when some have ended. */
const ENDED_LOOKED_AT = 4_000;
/** So many are kept at once, where that is at most half of the room: to make them anew would cost their next use. */
const KEPT_KEYS = 32_768;
/** Of further ones so many wait for another use: few enough to die young for V8. */
const NEW_KEYS = 1_024;
/** There are so many places for them; up to half of these they wait for their commands as well. */
const NEW_PLACES: number = 2 ** 14;
/** Where there is no room for that, a tenth of the others. */
const NEW_SHARE_DIVISOR = 10;
/** Of so many that had none it is known for a while that they were here, so that their next use counts as another. */
const LEFT_KEYS: number = 2 ** 20;

/** See the head of this file. */
export class LiveHeap {
  /** Calls on keys here, but for queries that were answered at once: `Queries` knows these without counting each. */
  calls = 0;
  /** How often a key was needed that was not in use. */
  misses = 0;
  private readonly bytesMax: number;
  private readonly keptMax: number;
  // An iterator of a Set would keep all keys that have been in it since it was last moved.
  private readonly keys: LiveKey[] = [];
  private hand = 0;
  /** A ring, from `firstNew` on. Their places are below 0: the complements of those here. */
  private readonly newKeys = new Array<LiveKey | null>(NEW_PLACES).fill(null);
  private firstNew = 0;
  private newCount = 0;
  /** It stays, and takes no room from the others: more queries may have waited for it. */
  private lastAsked: LiveKey | null = null;
  /** The fingerprints of keys that were forgotten without another use. */
  private readonly left = new Int32Array(LEFT_KEYS);
  private valueBytes = 0;
  /** One value takes no room from the others: were it more than all may be, it would be read anew for each call. */
  private heaviest: LiveKey | null = null;

  /** `memory`: the bytes that shards may take beside V8's heap. */
  constructor(memory: number) {
    this.bytesMax = SHARE * Math.min(getHeapStatistics().heap_size_limit, memory);
    this.keptMax = Math.min(KEPT_KEYS, this.bytesMax / KEY_BYTES / 2);
  }

  /** A key was added for a query, which is about to be answered: that is not its next use. */
  asked(key: LiveKey): void {
    if (this.lastAsked !== null) this.lastAsked.isInUse = false;
    this.lastAsked = key;
  }

  /** Counts a key that is in use from now on. */
  add(key: LiveKey): void {
    const { fingerprint } = key;
    this.misses++;
    if (
      this.newCount === NEW_PLACES ||
      this.keys.length < this.keptMax ||
      this.left[fingerprint & (LEFT_KEYS - 1)] === fingerprint
    ) {
      this.keep(key);
      return;
    }
    key.place = ~((this.firstNew + this.newCount++) % NEW_PLACES);
    this.newKeys[~key.place] = key;
  }

  /** The same for one that is not any more. */
  delete(key: LiveKey): void {
    if (key.place < 0) {
      this.newKeys[~key.place] = null;
      return;
    }
    const { keys } = this;
    const last = keys.pop() as LiveKey;
    if (last === key) return;
    keys[key.place] = last;
    last.place = key.place;
  }

  /** A key counts for so many bytes from now on. */
  weigh(key: LiveKey, bytes: number): void {
    this.valueBytes += bytes - key.bytes;
    key.bytes = bytes;
    if (bytes > (this.heaviest?.bytes ?? 0)) this.heaviest = key;
    else if (bytes === 0 && key === this.heaviest) this.heaviest = null;
  }

  /** Do values take twice what all keys may? Then many of them are waited for, and cannot be forgotten. */
  get isOverfull(): boolean {
    return this.valuesTake > 2 * this.bytesMax;
  }

  /** Has keys forgotten until the rest take no more than they may. */
  trim(): void {
    const { keys } = this;
    while (this.newCount > NEW_KEYS && !this.waits()) this.judgeNew();
    while (this.isFull && this.newCount * NEW_SHARE_DIVISOR > keys.length) this.judgeNew();
    for (let left = 2 * keys.length; left > 0 && this.isFull; left--) {
      const key = this.next();
      if (key.isIdle && !key.isInUse && key !== this.lastAsked) key.holder?.drop(key);
      else key.isInUse = false;
    }
    while (this.isFull && this.newCount > 0) this.judgeNew();
  }

  /** Has some forgotten whose life has ended: each time it looks at others. */
  dropEnded(now: number): void {
    for (let left = Math.min(this.keys.length, ENDED_LOOKED_AT); left > 0; left--) {
      const key = this.next();
      if (key.isIdle && key.hasEnded(now)) key.holder?.drop(key);
    }
  }

  /** May a command on the first of the new keys be under way, and is there room to wait for it? */
  private waits(): boolean {
    const key = this.newKeys[this.firstNew] as LiveKey | null;
    return key !== null && (!key.isIdle || key.lastSent >= 0) && this.newCount < NEW_PLACES / 2;
  }

  /** Forgets the first of the new keys, unless it had another use. */
  private judgeNew(): void {
    const key = this.newKeys[this.firstNew] as LiveKey | null;
    this.newKeys[this.firstNew] = null;
    this.firstNew = (this.firstNew + 1) % NEW_PLACES;
    this.newCount--;
    if (key === null) return;
    if (key.isInUse || !key.isIdle) {
      this.keep(key);
      return;
    }
    this.left[key.fingerprint & (LEFT_KEYS - 1)] = key.fingerprint;
    key.holder?.drop(key);
  }

  private keep(key: LiveKey): void {
    key.isInUse = false;
    key.place = this.keys.push(key) - 1;
  }

  private get isFull(): boolean {
    const count = this.keys.length + this.newCount;
    return count * KEY_BYTES + this.valuesTake > this.bytesMax;
  }

  private get valuesTake(): number {
    const { valueBytes, heaviest, lastAsked } = this;
    const spared = (heaviest?.bytes ?? 0) + (lastAsked === heaviest ? 0 : (lastAsked?.bytes ?? 0));
    return (valueBytes - spared) * VALUE_FACTOR;
  }

  private next(): LiveKey {
    if (this.hand >= this.keys.length) this.hand = 0;
    return this.keys[this.hand++] as LiveKey;
  }
}
