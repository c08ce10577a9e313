/** Change tracking and write protection for the Maps of a chunked value. */
import {
  freeze,
  GUARDS_ITSELF,
  isObject,
  Loan,
  mutableCopy,
  thawed,
} from "../../base/codec/loan.ts";
import { ignorePrivateFields } from "../../base/codec/private-state.ts";
import { refuseChange, refuseNewProperties } from "../../base/codec/read-only-types.ts";
import { detachString } from "../../base/codec/text.ts";

/** Captured because `super` is slow here; see `refuseNewProperties`. */
const BUILT_IN: Map<unknown, unknown> = Map.prototype;

/** Whether `WatchedMap.inspect` is running. */
let isInspecting = false;

/** The tracking state of one Map. */
export class MapTracking {
  /** Entry numbers by key, ascending in insertion order. */
  readonly numbers = new Map<unknown, number>();
  /** The entries that may have changed, with their previous numbers. */
  readonly touched = new Map<unknown, number | undefined>();
  /** The keys whose values the latest command has received or set. */
  readonly recent = new Set<unknown>();
  /** Whether a command is running. At any other time, the Map is read-only. */
  isWatching = false;
  /** Whether the entries are frozen, because the Map has been read outside a command. */
  isFrozen = false;
  /** Whether any of them cannot be frozen, so that readers need a copy. */
  needsCopies = false;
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

  touch(key: unknown): void {
    if (!this.touched.has(key)) this.touched.set(key, this.numbers.get(key));
  }
}

/**
 * A Map that records the entries a command may have changed: those it set or deleted, and those
 * whose object value it read. To a command it is an ordinary Map.
 *
 * It outlives the call, so to all other code it is read-only, with frozen entries. That includes a
 * refused command that continues after an `await`. A command gets a copy of a frozen entry.
 */
export class WatchedMap extends Map<unknown, unknown> {
  readonly #notes = new MapTracking();

  static {
    const { prototype } = WatchedMap;
    ignorePrivateFields(WatchedMap);
    // This includes `constructor`, so that it appears as a plain Map to inspection and comparison.
    for (const name of Reflect.ownKeys(BUILT_IN)) {
      if (name !== "constructor" && Object.hasOwn(prototype, name)) continue;
      const member = Object.getOwnPropertyDescriptor(BUILT_IN, name) as PropertyDescriptor;
      Object.defineProperty(prototype, name, member);
    }
    Object.defineProperty(prototype, GUARDS_ITSELF, { value: true });
    refuseNewProperties(prototype, "a Map stores only its entries. Use its method set");
  }

  constructor() {
    super();
    Object.freeze(this);
  }

  /**
   * Runs code that reads whole Maps, such as a schema. It gets copies of the entries, which do not
   * count as touched, and cannot change the Maps.
   */
  static inspect(read: () => void): void {
    const outer = isInspecting;
    isInspecting = true;
    try {
      read();
    } finally {
      isInspecting = outer;
    }
  }

  /** A read-only Map with the current entries, whose objects it shares. */
  static readOnlyCopy(map: WatchedMap): WatchedMap {
    map.#freeze();
    const copy = new WatchedMap();
    BUILT_IN.forEach.call(map, (value, key) => BUILT_IN.set.call(copy, key, value));
    const { hasObjects, isFrozen, needsCopies } = map.#notes;
    Object.assign(copy.#notes, { hasObjects, isFrozen, needsCopies });
    return copy;
  }

  /** Sets an entry to a decoded value, without tracking. */
  static store(map: WatchedMap, key: unknown, value: unknown): void {
    const notes = map.#notes;
    map.#note(key, value);
    if (notes.isFrozen && isObject(value) && !freeze(value)) notes.needsCopies = true;
    BUILT_IN.set.call(map, key, value);
  }

  /** A cheaper test than `instanceof`. */
  static is(object: object): object is WatchedMap {
    return #notes in object;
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
    WatchedMap.store(map, key, value);
  }

  /** Applies an entry from a patch. `null` deletes it. */
  static follow(map: WatchedMap, number: number, entry: readonly [unknown, unknown] | null): void {
    const notes = map.#notes;
    const { keys } = notes;
    if (entry !== null) {
      WatchedMap.store(map, ...entry);
      keys.set(number, entry[0]);
      notes.next = Math.max(notes.next, number + 1);
    } else if (keys.has(number)) {
      BUILT_IN.delete.call(map, keys.get(number));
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

  /** Puts the entries in the order of their numbers. */
  static sort(map: WatchedMap): void {
    const { numbers } = map.#notes;
    const number = ([key]: [unknown, unknown]) => numbers.get(key) as number;
    const entries = [...BUILT_IN.entries.call(map)];
    entries.sort((a, b) => number(a) - number(b));
    BUILT_IN.clear.call(map);
    for (const [key, value] of entries) BUILT_IN.set.call(map, key, value);
  }

  override get(key: unknown): unknown {
    return this.#handOut(key, BUILT_IN.get.call(this, key));
  }

  override set(given: unknown, value: unknown): this {
    const notes = this.#notesForChange("set");
    const isNew = !this.has(given);
    const key = isNew ? detachString(given) : given;
    notes.touch(key);
    if (isObject(value)) notes.recent.add(key);
    if (isNew) notes.numbers.set(key, notes.next++);
    this.#note(key, value);
    BUILT_IN.set.call(this, key, value);
    return this;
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
    const notes = this.#notesForChange("delete");
    if (!this.has(key)) return false;
    notes.touch(key);
    notes.numbers.delete(key);
    return BUILT_IN.delete.call(this, key);
  }

  override clear(): void {
    const notes = this.#notesForChange("clear");
    for (const key of this.keys()) notes.touch(key);
    notes.numbers.clear();
    BUILT_IN.clear.call(this);
  }

  override forEach(
    callback: (value: unknown, key: unknown, map: Map<unknown, unknown>) => void,
    self?: unknown,
  ): void {
    for (const [key, value] of this.entries()) callback.call(self, value, key, this);
  }

  override entries(): MapIterator<[unknown, unknown]> {
    return this.#isOpen() ? BUILT_IN.entries.call(this) : this.#walk((key, value) => [key, value]);
  }

  override values(): MapIterator<unknown> {
    return this.#isOpen() ? BUILT_IN.values.call(this) : this.#walk((_key, value) => value);
  }

  override [Symbol.iterator](): MapIterator<[unknown, unknown]> {
    return this.entries();
  }

  /** An entry's value as application code may have it. */
  #handOut(key: unknown, value: unknown): unknown {
    if (!isObject(value)) return value;
    if (isInspecting) return mutableCopy(value);
    const notes = this.#notes;
    if (!notes.isWatching) {
      this.#freeze();
      return Loan.lend(value);
    }
    notes.touch(key);
    notes.recent.add(key);
    const own = thawed(value);
    if (own !== value) BUILT_IN.set.call(this, key, own);
    return own;
  }

  /** Whether an iteration may hand out the values as they are. */
  #isOpen(): boolean {
    const notes = this.#notes;
    if (!notes.hasObjects) return true;
    if (notes.isWatching || isInspecting) return false;
    this.#freeze();
    return !notes.needsCopies && !Loan.copiesAll;
  }

  /** Not a generator, which the first `break` would close. */
  #walk<Item>(itemOf: (key: unknown, value: unknown) => Item): MapIterator<Item> {
    const entries = BUILT_IN.entries.call(this);
    const next = (): IteratorResult<Item> => {
      const step = entries.next();
      if (step.done) return step;
      const [key, value] = step.value;
      return { value: itemOf(key, this.#handOut(key, value)), done: false };
    };
    return Object.create(MAP_ITERATOR, { next: { value: next } });
  }

  #freeze(): void {
    const notes = this.#notes;
    if (notes.isFrozen) return;
    notes.isFrozen = true;
    if (!notes.hasObjects) return;
    BUILT_IN.forEach.call(this, (value) => {
      if (isObject(value) && !freeze(value)) notes.needsCopies = true;
    });
  }

  #notesForChange(method: string): MapTracking {
    return this.#notes.isWatching && !isInspecting ? this.#notes : refuseChange(method);
  }

  #note(key: unknown, value: unknown): void {
    const notes = this.#notes;
    notes.hasObjects ||= isObject(value);
    notes.hasObjectKeys ||= isObject(key);
  }
}

const MAP_ITERATOR: object = Object.getPrototypeOf(new Map().entries());
