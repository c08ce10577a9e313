/** Earlier versions of a chunked Map, kept as undo records instead of copies. */
import { LazyMap, type MapSource } from "../../base/codec/lazy-map.ts";
import { isObject, Loan } from "../../base/codec/loan.ts";
import { WatchedMap } from "./watched-map.ts";

/** An entry, with the number that determines its position. */
interface NumberedEntry {
  readonly number: number;
  readonly key: unknown;
  readonly value: unknown;
}

/** The entries that changed between two versions, as they were. `undefined`: it did not exist. */
interface UndoRecord {
  readonly entries: Map<unknown, NumberedEntry | undefined>;
  next: UndoRecord | null;
}

/**
 * Patches a Map and hands out versions of it that never change. Records point only to later ones,
 * so they are garbage once no earlier version is in use.
 */
export class MapHistory {
  private readonly map: WatchedMap;
  private latest: UndoRecord = { entries: new Map(), next: null };

  /** From now on, `map` must change only through `follow`. */
  constructor(map: WatchedMap) {
    this.map = map;
  }

  /** The Map as it is now, in constant time. */
  version(): Map<unknown, unknown> {
    if (this.latest.entries.size > 0) {
      this.latest.next = { entries: new Map(), next: null };
      this.latest = this.latest.next;
    }
    return new LazyMap(new MapVersion(this.map, this.latest));
  }

  /** Like `WatchedMap.follow`. */
  follow(number: number, entry: readonly [unknown, unknown] | null): void {
    const { map } = this;
    const { entries } = this.latest;
    const { keys } = WatchedMap.trackingOf(map);
    const exists = keys.has(number);
    const key = exists ? keys.get(number) : entry?.[0];
    if ((exists || entry !== null) && !entries.has(key))
      entries.set(key, exists ? { number, key, value: valueIn(map, key) } : undefined);
    WatchedMap.follow(map, number, entry);
  }
}

/** The current Map, seen through the undo records of all later changes. */
class MapVersion implements MapSource {
  readonly size: number;
  private readonly map: WatchedMap;
  private readonly first: UndoRecord;
  private recordsSearched = 0;

  constructor(map: WatchedMap, first: UndoRecord) {
    this.size = map.size;
    this.map = map;
    this.first = first;
  }

  get isSlow(): boolean {
    return this.recordsSearched > this.size;
  }

  find(key: unknown): { readonly value: unknown } | undefined {
    const entry = this.search(key);
    return entry && { value: lent(entry.value) };
  }

  private search(key: unknown): { readonly value: unknown } | undefined {
    for (let record: UndoRecord | null = this.first; record !== null; record = record.next) {
      if (record.entries.has(key)) return record.entries.get(key);
      this.recordsSearched++;
    }
    return this.map.has(key) ? { value: valueIn(this.map, key) } : undefined;
  }

  entries(): [unknown, unknown][] {
    const { map } = this;
    const undone: UndoRecord["entries"] = new Map();
    for (let record: UndoRecord | null = this.first; record !== null; record = record.next) {
      for (const [key, entry] of record.entries) if (!undone.has(key)) undone.set(key, entry);
    }
    const entries: NumberedEntry[] = [];
    for (const [number, key] of WatchedMap.trackingOf(map).keys)
      if (!undone.has(key)) entries.push({ number, key, value: valueIn(map, key) });
    for (const entry of undone.values()) if (entry !== undefined) entries.push(entry);
    return entries.sort((a, b) => a.number - b.number).map(({ key, value }) => [key, lent(value)]);
  }
}

/** Versions share their entries. */
function lent(value: unknown): unknown {
  return isObject(value) ? Loan.lend(value) : value;
}

/** Reads without tracking the access. */
function valueIn(map: WatchedMap, key: unknown): unknown {
  return Map.prototype.get.call(map, key);
}
