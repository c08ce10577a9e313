/**
 * Lends cached values to application code that must not change them.
 *
 * A value is frozen once and then shared by all queries. Binary data and RegExps cannot be frozen,
 * so each query gets its own copy of those that it reads, and a `Loan` notices if it changes one.
 */
import { ChunkedEncoding, readRest } from "./chunked.ts";
import { HiddenFields } from "./hidden-fields.ts";
import { copyPlain, copyUnchecked } from "./plain-copy.ts";
import { READ_ONLY_DATE, READ_ONLY_MAP, READ_ONLY_SET } from "./read-only-types.ts";
import { copyValue, decodeValue, encodeValue } from "./value.ts";
import { Writer } from "./writer.ts";

/** Marks a large Map that guards its own entries. It is never frozen or copied with its value. */
export const GUARDS_ITSELF: unique symbol = Symbol("guards itself");

/** What a copy counts at least, so that small values use up a budget too. */
const COPY_BYTES_MIN = 256;

/** How many more bytes a query receives as copies, although they could be frozen. */
export interface CopyBudget {
  bytesLeft: number;
}

/** The loan of the running query. */
let current: Loan | null = null;

/** Marks the root of a frozen value. `Object.isFrozen` would take a fifth of a query's time. */
class Frozen extends HiddenFields {
  #isPlainTree = false;

  static has(value: object): boolean {
    return #isPlainTree in value;
  }

  /** Whether `copyUnchecked` can copy it. */
  static isPlainTree(value: object): boolean {
    return #isPlainTree in value && value.#isPlainTree;
  }

  static setPlainTree(root: Frozen, isPlainTree: boolean): void {
    root.#isPlainTree = isPlainTree;
  }
}

/** The copies that one query has received. Queries can nest, so loans do. */
export class Loan {
  /** Reused, because allocating one would slow every query. */
  private static readonly outermost = new Loan(null);
  private readonly outer: Loan | null;
  private budget: CopyBudget = { bytesLeft: 0 };
  private copies: Map<object, object> | null = null;

  private constructor(outer: Loan | null) {
    this.outer = outer;
  }

  /** Begins a loan, which must be ended. */
  static begin(budget: CopyBudget): Loan {
    current = current === null ? Loan.outermost : new Loan(current);
    current.budget = budget;
    return current;
  }

  /** Whether the running query receives copies of everything. */
  static get copiesAll(): boolean {
    return current !== null && current.budget.bytesLeft > 0;
  }

  /** Returns a decoded object in a form that application code cannot change. */
  static lend(part: object): object {
    const copy = current?.copies?.get(part);
    if (copy !== undefined) return copy;
    return !Loan.copiesAll && freeze(part) ? part : Loan.copy(part);
  }

  /** The running query's copy of an object. */
  static copy(part: object): object {
    if (current === null) return mutableCopy(part);
    current.copies ??= new Map();
    const { copies, budget } = current;
    return copies.getOrInsertComputed(part, () => {
      budget.bytesLeft -= COPY_BYTES_MIN;
      return mutableCopy(part);
    });
  }

  /** Returns whether the query has left its copies unchanged. */
  end(): boolean {
    current = this.outer;
    const { copies } = this;
    if (copies === null) return true;
    this.copies = null;
    for (const [part, copy] of copies) {
      const bytes = bytesIfEqual(part, copy);
      if (bytes < 0) return false;
      this.budget.bytesLeft -= bytes;
    }
    return true;
  }
}

/** Returns a value that a command may change: a copy if it has been lent, otherwise itself. */
export function thawed(value: unknown): unknown {
  return isObject(value) && Frozen.has(value) ? mutableCopy(value) : value;
}

/** Whether a value is frozen throughout, so that a query needs no loan for it. */
export function isFrozenTree(value: object): boolean {
  return Frozen.isPlainTree(value);
}

/** Like `copyValue`, but faster for a value that has been lent. */
export function copyLent(value: object): object {
  return Frozen.isPlainTree(value) ? copyUnchecked(value) : copyValue(value);
}

/** Whether two objects would be stored as the same bytes. */
export function hasSameContent(first: object, second: object): boolean {
  return bytesIfEqual(first, second) >= 0;
}

/** Deeply freezes a decoded object. Returns `false` for one that must be copied instead. */
export function freeze(root: object): boolean {
  if (Frozen.has(root) || GUARDS_ITSELF in root) return true;
  if (!isFreezable(root, null)) return false;
  new Freezer(root).run();
  return true;
}

/** Freezes one value. Shared references can form a chain of any length, so nothing recurses. */
class Freezer {
  private readonly root: object;
  private readonly pending: object[];
  private isPlainTree = true;

  constructor(root: object) {
    this.root = root;
    this.pending = [root];
  }

  run(): void {
    const { pending } = this;
    const root = new Frozen(this.root);
    for (let part = pending.pop(); part !== undefined; part = pending.pop()) {
      if (Object.isExtensible(part)) Object.freeze(this.prepare(part));
      else this.isPlainTree = false;
    }
    Frozen.setPlainTree(root, this.isPlainTree && !(root instanceof Date));
  }

  private prepare(part: object): object {
    if (Array.isArray(part)) {
      this.addItems(part);
    } else if (part instanceof Date) {
      Object.setPrototypeOf(part, READ_ONLY_DATE);
    } else if (part instanceof Map || part instanceof Set) {
      this.isPlainTree = false;
      for (const member of objectsIn(part)) this.pending.push(member);
      Object.setPrototypeOf(part, part instanceof Map ? READ_ONLY_MAP : READ_ONLY_SET);
    } else if (part instanceof Error) {
      this.isPlainTree = false;
      this.addProperty(part, "cause", part.cause);
    } else {
      for (const name in part) this.addProperty(part, name, part[name as keyof object]);
    }
    return part;
  }

  private addItems(array: unknown[]): void {
    // Listing the names of an array is slow, and only needed for a getter.
    const items: unknown[] = Object.values(array);
    this.isPlainTree &&= items.length === array.length && !array.includes(undefined);
    if (items.every((item) => this.add(item))) return;
    for (const [name, item] of Object.entries(array)) this.addProperty(array, name, item);
  }

  private addProperty(owner: object, name: string, part: unknown): void {
    if (!isObject(part) || !Object.hasOwn(owner, name) || this.add(part)) return;
    Object.defineProperty(owner, name, { get: () => Loan.copy(part) });
  }

  /** Returns `false` if the part cannot be frozen. */
  private add(part: unknown): boolean {
    if (!isObject(part)) return true;
    const canFreeze = isFreezable(part, null);
    if (canFreeze) this.pending.push(part);
    else this.isPlainTree = false;
    return canFreeze;
  }
}

/** A Map or Set has no getters to hand out copies, so it depends on its members. */
function isFreezable(part: object, checked: Set<object> | null): boolean {
  const prototype: unknown = Object.getPrototypeOf(part);
  if (prototype === Object.prototype || prototype === Array.prototype) return true;
  if (!Object.isExtensible(part) || part instanceof Date || part instanceof Error) return true;
  if (!(part instanceof Map || part instanceof Set)) return false;
  if (checked?.has(part)) return true;
  const members = objectsIn(part);
  if (members.length === 0) return true;
  const seen = (checked ?? new Set()).add(part);
  return members.every((member) => isFreezable(member, seen));
}

function objectsIn(collection: Map<unknown, unknown> | Set<unknown>): object[] {
  const objects: object[] = [];
  collection.forEach((value, key) => {
    if (isObject(value)) objects.push(value);
    if (key !== value && isObject(key)) objects.push(key);
  });
  return objects;
}

/** Whether a value can be changed in place. */
export function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

/** A copy that shares only its large Maps with the original. */
export function mutableCopy(part: object): object {
  if (Frozen.isPlainTree(part)) return copyUnchecked(part);
  if (part instanceof Uint8Array) {
    // Not from the Buffer pool: `buffer` must hold these bytes only.
    const copy = Buffer.isBuffer(part) ? Buffer.alloc(part.length) : new Uint8Array(part.length);
    copy.set(part);
    return copy;
  }
  const plain = copyPlain(part);
  if (plain !== undefined) return plain;
  const { bytes, places, maps } = imageOf(part);
  return (maps.length === 0 ? decodeValue(bytes) : readRest(bytes, places, maps)) as object;
}

/** The encoded size of two equal objects, or -1 if they differ. */
function bytesIfEqual(part: object, copy: object): number {
  if (part instanceof Uint8Array && copy instanceof Uint8Array)
    return Buffer.compare(part, copy) === 0 ? part.length : -1;
  try {
    const [before, after] = [imageOf(part), imageOf(copy)];
    const hasSameMaps = before.maps.every((map, at) => map === after.maps[at]);
    return hasSameMaps && Buffer.compare(before.bytes, after.bytes) === 0
      ? before.bytes.length
      : -1;
  } catch {
    // Only a changed copy can fail to encode.
    return -1;
  }
}

/** An encoded object without the entries of its large Maps, and the offsets at which they belong. */
interface Image {
  readonly bytes: Uint8Array;
  readonly places: readonly number[];
  readonly maps: readonly Map<unknown, unknown>[];
}

function imageOf(part: object): Image {
  // The getters of a frozen object make images too, so the writer cannot be shared.
  const writer = new Writer(256);
  const encoding = new ChunkedEncoding();
  const found = encoding.writeRest(writer, part, (map) => GUARDS_ITSELF in map);
  // A value with large Maps never has references.
  const isWhole = encoding.hasReferences && found.length === 0;
  const bytes = isWhole ? encodeValue(part) : writer.bytes.subarray(0, writer.length);
  return { bytes, places: found.map(({ at }) => at), maps: found.map(({ map }) => map) };
}
