/** The prefixes of watches: matching keys here, and the filter that a leader applies. */
import { type Key, type KeyIdentity, keyIdentity } from "../../base/codec/key.ts";
import { FEED_RANGES_MAX } from "../../base/limits.ts";
import type { KeyBounds } from "../../shard/protocol/requests.ts";

/** A validated prefix, with the bounds of the keys that have it. */
export interface KeyPrefix extends KeyBounds {
  /** Its characters, bytes or elements. */
  readonly length: number;
  readonly identity: KeyIdentity;
}

/** The identity of the prefix of this length that selects a key, if there is one. */
export function prefixOf(key: unknown, length: number): KeyIdentity | undefined {
  if (typeof key !== "string" && typeof key !== "object") return undefined;
  const parts = key as string | Uint8Array | readonly Key[];
  // An array is not its own prefix.
  const shortest = Array.isArray(parts) ? length + 1 : length;
  return parts.length < shortest ? undefined : keyIdentity(parts.slice(0, length));
}

/** Whether one of the ranges includes all keys within the bounds. */
export function includes(ranges: readonly KeyBounds[], { lower, upper }: KeyBounds): boolean {
  return ranges.some((range) => range.lower <= lower && upper <= range.upper);
}

/** One shard's subscribers with a prefix. The cost of a change does not grow with their number. */
export class PrefixSubscribers<Subscriber> {
  /**
   * Disjoint ranges in key order that include every prefix, for the leader to filter by. They may
   * include more, since their number is limited. The array is replaced, never changed.
   */
  ranges: readonly KeyBounds[] = [];
  /** By the length of the prefix, then by its identity. */
  readonly byLength = new Map<number, Map<KeyIdentity, Set<Subscriber>>>();
  private readonly prefixes = new Map<Subscriber, KeyPrefix>();
  /** The subscribers that have left since the ranges were last rebuilt. */
  private departures = 0;

  get size(): number {
    return this.prefixes.size;
  }

  add(subscriber: Subscriber, prefix: KeyPrefix): void {
    this.prefixes.set(subscriber, prefix);
    const { length, identity } = prefix;
    const byIdentity = this.byLength.getOrInsertComputed(length, () => new Map());
    byIdentity.getOrInsertComputed(identity, () => new Set()).add(subscriber);
    this.ranges = widened(this.ranges, prefix);
  }

  delete(subscriber: Subscriber): void {
    const prefix = this.prefixes.get(subscriber);
    if (prefix === undefined) return;
    this.prefixes.delete(subscriber);
    const byIdentity = this.byLength.get(prefix.length);
    const subscribers = byIdentity?.get(prefix.identity);
    subscribers?.delete(subscriber);
    if (subscribers?.size === 0) byIdentity?.delete(prefix.identity);
    if (byIdentity?.size === 0) this.byLength.delete(prefix.length);
    // Narrowing visits all subscribers, so it waits until as many have left.
    if (++this.departures < this.size) return;
    this.departures = 0;
    this.ranges = [...this.prefixes.values()].reduce<readonly KeyBounds[]>(widened, []);
  }
}

function widened(ranges: readonly KeyBounds[], added: KeyBounds): readonly KeyBounds[] {
  if (includes(ranges, added)) return ranges;
  const below = ranges.filter(({ upper }) => upper < added.lower);
  const above = ranges.filter(({ lower }) => added.upper < lower);
  const touched = ranges.slice(below.length, ranges.length - above.length);
  const all = [...below, touched.reduce(union, union(added, added)), ...above];
  if (all.length <= FEED_RANGES_MAX) return all;
  // Neighbours whose bounds have the most in common probably have the fewest keys between them.
  const shared = all.slice(1).map(({ lower }, at) => sharedLength(all[at]?.upper ?? "", lower));
  const at = shared.indexOf(Math.max(...shared));
  return [...all.slice(0, at), all.slice(at, at + 2).reduce(union), ...all.slice(at + 2)];
}

function union(a: KeyBounds, b: KeyBounds): KeyBounds {
  const [first, last] = [a.lower < b.lower ? a : b, a.upper < b.upper ? b : a];
  return { lower: first.lower, upper: last.upper };
}

function sharedLength(a: string, b: string): number {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}
