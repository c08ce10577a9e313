/** Change tracking for the Maps of a chunked value. */
import { ignorePrivateFields } from "../../base/codec/private-state.ts";
import { detachString } from "../../base/codec/text.ts";

/** A query that accesses more entries than this counts as accessing all. */
const ACCESSED_MAX = 16;

/** The tracker of the running query. */
let access: QueryAccess | null = null;

/** Tracks the Map entries that a query accesses. */
export class QueryAccess {
  /** The accessed entries with object values, or `null` if any entry may have changed. */
  entries: [map: WatchedMap, key: unknown][] | null = [];

  /** Runs a query with tracking. */
  during<T>(query: () => T): T {
    const outer = access;
    access = this;
    try {
      return query();
    } finally {
      access = outer;
    }
  }

  add(map: WatchedMap, key: unknown): void {
    if (this.entries !== null && this.entries.push([map, key]) > ACCESSED_MAX) this.addAll();
  }

  addAll(): void {
    this.entries = null;
  }
}

/** The tracking state of one Map. */
export class MapTracking {
  /** Entry numbers by key, ascending in insertion order. */
  readonly numbers = new Map<unknown, number>();
  /** The entries that may have changed, with their previous numbers. */
  readonly touched = new Map<unknown, number | undefined>();
  /** Whether all object values are marked as touched, so that iteration needs no tracking. */
  isWalked = false;
  /** Whether a command is running. Queries are tracked by `QueryAccess` instead. */
  isWatching = false;
  /** Whether any value may be an object. */
  hasObjects = false;
  /** Whether any key is an object, whose encoding would not identify its entry. */
  hasObjectKeys = false;
  /** The number of the next new entry. */
  next = 0;
  private byNumbers: Map<number, unknown> | null = null;

  /** The inverse of `numbers`, which it replaces in a copy that is only ever patched. */
  get keys(): Map<number, unknown> {
    if (this.byNumbers !== null) return this.byNumbers;
    this.byNumbers = new Map();
    for (const [key, number] of this.numbers) this.byNumbers.set(number, key);
    this.numbers.clear();
    return this.byNumbers;
  }

  /** An entry's number, from whichever index is in use. */
  numberOf(key: unknown): number | undefined {
    if (this.byNumbers === null) return this.numbers.get(key);
    for (const [number, each] of this.byNumbers) if (each === key) return number;
    return undefined;
  }

  /** Records that application code received an entry's value. */
  accessed(key: unknown, value: unknown): void {
    if (isObject(value) && this.isWatching) this.touch(key);
  }

  /** Records that it received all values. */
  accessedAll(entries: Iterable<[unknown, unknown]>): void {
    for (const [key, value] of entries) this.accessed(key, value);
    this.isWalked = this.isWatching;
  }

  /** Resets the touched set. */
  clear(): void {
    this.touched.clear();
    this.isWalked = false;
  }

  touch(key: unknown): void {
    access?.addAll();
    if (!this.touched.has(key)) this.touched.set(key, this.numbers.get(key));
  }
}

/**
 * A Map that records the entries a command may have changed: those it set or deleted, and those
 * whose object value it read. To the application it is an ordinary Map.
 */
export class WatchedMap extends Map<unknown, unknown> {
  #notes = new MapTracking();

  static {
    ignorePrivateFields(WatchedMap);
  }

  /** A Map's tracking state. */
  static trackingOf(map: WatchedMap): MapTracking {
    return map.#notes;
  }

  /** Inserts a stored entry without marking it as touched. */
  static fill(map: WatchedMap, number: number, key: unknown, value: unknown): void {
    const notes = map.#notes;
    notes.numbers.set(key, number);
    notes.next = Math.max(notes.next, number + 1);
    map.#note(key, value);
    Map.prototype.set.call(map, key, value);
  }

  /** Applies an entry from a patch. `null` deletes it. */
  static follow(map: WatchedMap, number: number, entry: readonly [unknown, unknown] | null): void {
    const notes = map.#notes;
    const { keys } = notes;
    if (entry !== null) {
      Map.prototype.set.call(map, ...entry);
      keys.set(number, entry[0]);
      notes.next = Math.max(notes.next, number + 1);
    } else if (keys.has(number)) {
      Map.prototype.delete.call(map, keys.get(number));
      keys.delete(number);
    }
  }

  /** Whether entries were added or removed directly through `Map.prototype`, as polyfills do. */
  static hasUntracked(map: WatchedMap): boolean {
    return map.size !== map.#notes.numbers.size;
  }

  /** Marks such entries as touched. */
  static touchUntracked(map: WatchedMap): void {
    if (!WatchedMap.hasUntracked(map)) return;
    const notes = map.#notes;
    for (const key of map.keys()) if (!notes.numbers.has(key)) notes.touch(key);
    for (const key of notes.numbers.keys()) {
      if (map.has(key)) continue;
      notes.touch(key);
      notes.numbers.delete(key);
    }
  }

  /** Undoes untracked changes to the Map object itself, returning a new Map if necessary. */
  static unmarked(map: WatchedMap): WatchedMap {
    const isOpen = Object.isExtensible(map) && Reflect.setPrototypeOf(map, WatchedMap.prototype);
    if (isOpen && Reflect.ownKeys(map).every((name) => Reflect.deleteProperty(map, name)))
      return map;
    const other = new WatchedMap();
    other.#notes = map.#notes;
    for (const [key, value] of Map.prototype.entries.call(map))
      Map.prototype.set.call(other, key, value);
    return other;
  }

  /** Puts the entries in the order of their numbers. */
  static sort(map: WatchedMap): void {
    const { numbers } = map.#notes;
    const number = ([key]: [unknown, unknown]) => numbers.get(key) as number;
    const entries = [...(Map.prototype.entries.call(map) as Iterable<[unknown, unknown]>)];
    entries.sort((a, b) => number(a) - number(b));
    Map.prototype.clear.call(map);
    for (const [key, value] of entries) Map.prototype.set.call(map, key, value);
  }

  override get(key: unknown): unknown {
    const value = super.get(key);
    this.#notes.accessed(key, value);
    if (isObject(value)) access?.add(this, key);
    return value;
  }

  override set(given: unknown, value: unknown): this {
    const notes = this.#notes;
    const isNew = !this.has(given);
    const key = isNew ? detachString(given) : given;
    notes.touch(key);
    if (isNew) notes.numbers.set(key, notes.next++);
    this.#note(key, value);
    return super.set(key, value);
  }

  /** The built-in method would bypass `get` and `set`. */
  override getOrInsert(key: unknown, value: unknown): unknown {
    return this.getOrInsertComputed(key, () => value);
  }

  /** Overridden for the same reason as `getOrInsert`. */
  override getOrInsertComputed(key: unknown, compute: (key: unknown) => unknown): unknown {
    if (!this.has(key)) this.set(key, compute(key));
    return this.get(key);
  }

  override delete(key: unknown): boolean {
    if (!this.has(key)) return false;
    this.#notes.touch(key);
    this.#notes.numbers.delete(key);
    return super.delete(key);
  }

  override clear(): void {
    for (const key of this.keys()) this.#notes.touch(key);
    this.#notes.numbers.clear();
    super.clear();
  }

  override forEach(
    callback: (value: unknown, key: unknown, map: Map<unknown, unknown>) => void,
    self?: unknown,
  ): void {
    if (this.#beginWalk()) this.#notes.accessedAll(super.entries());
    super.forEach(callback, self);
  }

  override entries(): MapIterator<[unknown, unknown]> {
    if (!this.#beginWalk()) return super.entries();
    return walk(this, (entry) => entry);
  }

  override values(): MapIterator<unknown> {
    if (!this.#beginWalk()) return super.values();
    return walk(this, (entry) => entry[1]);
  }

  override [Symbol.iterator](): MapIterator<[unknown, unknown]> {
    return this.entries();
  }

  /** Starts an iteration. Returns whether it must track each entry. */
  #beginWalk(): boolean {
    access?.addAll();
    const { isWatching, hasObjects, isWalked } = this.#notes;
    return isWatching && hasObjects && !isWalked;
  }

  #note(key: unknown, value: unknown): void {
    const notes = this.#notes;
    notes.hasObjects ||= isObject(value);
    notes.hasObjectKeys ||= isObject(key);
  }
}

// Appear as a plain Map to inspection and to `constructor` checks.
Object.defineProperty(WatchedMap.prototype, "constructor", { value: Map, writable: true });

const MAP_ITERATOR: object = Object.getPrototypeOf(new Map().entries());

/** An iterator that tracks entries. A generator would be closed by the first `break`. */
function walk<Item>(
  map: WatchedMap,
  itemOf: (entry: [unknown, unknown]) => Item,
): MapIterator<Item> {
  const [entries, notes] = [Map.prototype.entries.call(map), WatchedMap.trackingOf(map)];
  const next = (): IteratorResult<Item> => {
    const step = entries.next();
    if (step.done) {
      // The application may have kept the iterator from an earlier command.
      notes.accessedAll(Map.prototype.entries.call(map));
      return step;
    }
    notes.accessed(step.value[0], step.value[1]);
    return { value: itemOf(step.value), done: false };
  };
  return Object.create(MAP_ITERATOR, { next: { value: next } });
}

/** Whether a value can be mutated without going through its Map. */
export function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
