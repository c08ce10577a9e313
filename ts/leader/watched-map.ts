/**
 * A Map of a large value that notes which of its entries a command may have changed: those that it put
 * in, took out, or was given an object of. To a program it is a Map like any other.
 */
import { toKeep } from "../codec/text.ts";

/** Beyond so many entries that a query was given, none is noted. */
const LENT_MAX = 16;

/** That of the query that runs. */
let loan: Loan | null = null;

/** What a query was given of such Maps. */
export class Loan {
  /** The entries that have objects; `null`: it may have changed any. */
  entries: [map: WatchedMap, key: unknown][] | null = [];

  /** Takes notes while a query runs. */
  during<T>(query: () => T): T {
    const outer = loan;
    loan = this;
    try {
      return query();
    } finally {
      loan = outer;
    }
  }

  add(map: WatchedMap, key: unknown): void {
    if (this.entries !== null && this.entries.push([map, key]) > LENT_MAX) this.addAll();
  }

  addAll(): void {
    this.entries = null;
  }
}

/** What is known of a Map's entries. */
export class MapNotes {
  /** Each entry by its key. Numbers rise in the order of the entries. */
  readonly numbers = new Map<unknown, number>();
  /** The entries that may be others than before, with the numbers that they had. */
  readonly touched = new Map<unknown, number | undefined>();
  /** Are all with an object among them? Then a further walk has nothing to note. */
  isWalked = false;
  /** Does a command run? Queries are given objects as well: see `Loan`. */
  isWatching = false;
  /** May an entry have an object as its value? */
  hasObjects = false;
  /** Is a key an object? Then its entry cannot be told from others by its bytes. */
  hasObjectKeys = false;
  /** The number of the next new entry. */
  next = 0;
  private byNumbers: Map<number, unknown> | null = null;

  /** Keys by the numbers of their entries, in place of `numbers`: of a Map that follows another, and on which no command runs. */
  get keys(): Map<number, unknown> {
    if (this.byNumbers !== null) return this.byNumbers;
    this.byNumbers = new Map();
    for (const [key, number] of this.numbers) this.byNumbers.set(number, key);
    this.numbers.clear();
    return this.byNumbers;
  }

  /** The number of an entry, wherever that stands. */
  numberOf(key: unknown): number | undefined {
    if (this.byNumbers === null) return this.numbers.get(key);
    for (const [number, each] of this.byNumbers) if (each === key) return number;
    return undefined;
  }

  /** A function gets the value of an entry. */
  given(key: unknown, value: unknown): void {
    if (isObject(value) && this.isWatching) this.touch(key);
  }

  /** It gets those of all. */
  givenAll(entries: Iterable<[unknown, unknown]>): void {
    for (const [key, value] of entries) this.given(key, value);
    this.isWalked = this.isWatching;
  }

  /** Begins anew with what is touched. */
  clear(): void {
    this.touched.clear();
    this.isWalked = false;
  }

  touch(key: unknown): void {
    loan?.addAll();
    if (!this.touched.has(key)) this.touched.set(key, this.numbers.get(key));
  }
}

/** See the head of this file. */
export class WatchedMap extends Map<unknown, unknown> {
  #notes = new MapNotes();

  /** What is noted of a Map. */
  static notesOf(map: WatchedMap): MapNotes {
    return map.#notes;
  }

  /** Puts an entry in that was there before the notes began. */
  static fill(map: WatchedMap, number: number, key: unknown, value: unknown): void {
    const notes = map.#notes;
    notes.numbers.set(key, number);
    notes.next = Math.max(notes.next, number + 1);
    map.#note(key, value);
    Map.prototype.set.call(map, key, value);
  }

  /** Has the entry of a number be what it is in another Map; `null`: it is gone. */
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

  /** Have entries come or gone by functions of `Map.prototype` itself, as polyfills call them? */
  static hasUnnoted(map: WatchedMap): boolean {
    return map.size !== map.#notes.numbers.size;
  }

  /** Has these count as touched. */
  static touchUnnoted(map: WatchedMap): void {
    if (!WatchedMap.hasUnnoted(map)) return;
    const notes = map.#notes;
    for (const key of map.keys()) if (!notes.numbers.has(key)) notes.touch(key);
    for (const key of notes.numbers.keys()) {
      if (map.has(key)) continue;
      notes.touch(key);
      notes.numbers.delete(key);
    }
  }

  /** A Map without what a program has done to the object itself, which nothing notes. Where that cannot be undone it is another one. */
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
    this.#notes.given(key, value);
    if (isObject(value)) loan?.add(this, key);
    return value;
  }

  override set(given: unknown, value: unknown): this {
    const notes = this.#notes;
    const isNew = !this.has(given);
    const key = isNew ? toKeep(given) : given;
    notes.touch(key);
    if (isNew) notes.numbers.set(key, notes.next++);
    this.#note(key, value);
    return super.set(key, value);
  }

  /** The one of newer versions of Node.js would pass `get` and `set` by. */
  getOrInsert(key: unknown, value: unknown): unknown {
    return this.getOrInsertComputed(key, () => value);
  }

  /** Likewise. */
  getOrInsertComputed(key: unknown, compute: (key: unknown) => unknown): unknown {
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
    if (this.#beginWalk()) this.#notes.givenAll(super.entries());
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

  /** Whether it is to note each entry. */
  #beginWalk(): boolean {
    loan?.addAll();
    const { isWatching, hasObjects, isWalked } = this.#notes;
    return isWatching && hasObjects && !isWalked;
  }

  #note(key: unknown, value: unknown): void {
    const notes = this.#notes;
    notes.hasObjects ||= isObject(value);
    notes.hasObjectKeys ||= isObject(key);
  }
}

// Shown, and asked for its class, it is what it stands for.
Object.defineProperty(WatchedMap.prototype, "constructor", { value: Map, writable: true });

const MAP_ITERATOR: object = Object.getPrototypeOf(new Map().entries());

/** Notes entries as it comes to them. It is no generator, for that would end with the first loop that is left. */
function walk<Item>(
  map: WatchedMap,
  itemOf: (entry: [unknown, unknown]) => Item,
): MapIterator<Item> {
  const [entries, notes] = [Map.prototype.entries.call(map), WatchedMap.notesOf(map)];
  const next = (): IteratorResult<Item> => {
    const step = entries.next();
    if (step.done) {
      // A program may have kept the walk from an earlier command.
      notes.givenAll(Map.prototype.entries.call(map));
      return step;
    }
    notes.given(step.value[0], step.value[1]);
    return { value: itemOf(step.value), done: false };
  };
  return Object.create(MAP_ITERATOR, { next: { value: next } });
}

/** Can it be changed without its Map? */
export function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
