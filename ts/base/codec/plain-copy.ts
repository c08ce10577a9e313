/**
 * A fast deep copy for plain objects and arrays of primitives and dates, which covers most
 * arguments and results. It is equivalent to encoding and decoding, with which a command on a small
 * object takes 6 to 8 % more CPU time.
 */
import { isPrimitive } from "./kind.ts";
import { isBare, symbolProperty } from "./private-state.ts";
import { READ_ONLY_DATE } from "./read-only-types.ts";
import { SeenObjects } from "./seen.ts";
import { detachString } from "./text.ts";

/** Deeper values fall back to the encoder, which enforces the real nesting limit. */
const DEPTH_MAX = 32;
/** An upper bound on a part's encoded size, excluding its characters. */
const PART_BYTES = 12;
/** Captured at load time, because tests may replace the global. */
const { Date: OwnDate } = globalThis;

/** The state of one deep copy. */
class PlainCopier {
  /** An upper bound on the encoded size so far. */
  bytes = PART_BYTES;
  private readonly root: object;
  private readonly bytesMax: number;
  private partsLeft: number;
  private readonly isRetained: boolean;
  /** The first nested object. Most values have at most one, so `others` is created lazily. */
  private inner: unknown = null;
  private others: SeenObjects | null = null;

  constructor(root: object, bytesMax: number, partsMax: number, isRetained: boolean) {
    this.root = root;
    this.bytesMax = bytesMax;
    this.partsLeft = partsMax;
    this.isRetained = isRetained;
  }

  /** Returns `undefined` if the fast path does not apply. */
  object(value: object, depth: number): object | undefined {
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype === Object.prototype) return this.plain(value as Record<string, unknown>, depth);
    if (prototype === Array.prototype && Array.isArray(value)) return this.array(value, depth);
    const isDate = prototype === OwnDate.prototype || prototype === READ_ONLY_DATE;
    return isDate && depth > 0 && isBare(value) ? copyOfDate(value as Date) : undefined;
  }

  private plain(value: Record<string, unknown>, depth: number): object | undefined {
    if (symbolProperty(value) !== undefined) return undefined;
    const copy: Record<string, unknown> = {};
    for (const name in value) {
      // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 knows the answer in this loop, but not that of `hasOwn`
      if (!Object.prototype.hasOwnProperty.call(value, name) || name === "__proto__")
        return undefined;
      const given = value[name];
      if (--this.partsLeft < 0) return undefined;
      const part = this.part(given, depth);
      if (part === undefined && given !== undefined) return undefined;
      this.bytes += PART_BYTES + 3 * name.length;
      copy[name] = part;
    }
    return copy;
  }

  /** See `encodeArray` for how holes and named properties are found. */
  private array(items: unknown[], depth: number): object | undefined {
    this.partsLeft -= items.length;
    if (this.partsLeft < 0 || symbolProperty(items) !== undefined) return undefined;
    const copy: unknown[] = Object.values(items);
    if (copy.length !== items.length || items.includes(undefined)) return undefined;
    for (let at = 0; at < copy.length; at++) {
      const part = this.part(copy[at], depth);
      if (part === undefined) return undefined;
      copy[at] = part;
    }
    return copy;
  }

  private part(value: unknown, depth: number): unknown {
    this.bytes += PART_BYTES;
    if (typeof value === "string") {
      this.bytes += 3 * value.length;
      if (this.bytes > this.bytesMax) return undefined;
      return this.isRetained ? detachString(value) : value;
    }
    if (isPrimitive(value)) return typeof value === "bigint" ? undefined : value;
    if (typeof value !== "object" || value === this.root || depth === DEPTH_MAX) return undefined;
    return this.isNew(value as object) ? this.object(value as object, depth + 1) : undefined;
  }

  private isNew(object: object): boolean {
    if (this.inner === null) {
      this.inner = object;
      return true;
    }
    this.others ??= new SeenObjects();
    return object !== this.inner && this.others.visit(object) < 0;
  }
}

/** Throws for an object that merely inherits from `Date.prototype`. */
function copyOfDate(date: Date): Date {
  return new OwnDate(OwnDate.prototype.getTime.call(date));
}

/**
 * Copies an object. Returns `undefined` if it has unsupported parts or may exceed a limit. Set
 * `isRetained` for a long-lived copy; see `detachString`.
 */
export function copyPlain(
  value: object,
  bytesMax = Number.POSITIVE_INFINITY,
  partsMax = 2 ** 30 - 1,
  isRetained = false,
): object | undefined {
  try {
    const copier = new PlainCopier(value, bytesMax, partsMax, isRetained);
    const copy = copier.object(value, 0);
    return copier.bytes > bytesMax ? undefined : copy;
  } catch {
    // The caller falls back to the encoder, which reports the failing part.
    return undefined;
  }
}

/** Copies an unmodified result of `copyPlain`, without validation. */
export function copyUnchecked(value: object): object {
  if (Array.isArray(value)) return value.map(copyOfPart);
  const copy: Record<string, unknown> = { ...value };
  for (const name in copy) {
    const part = copy[name];
    // biome-ignore lint/suspicious/noPrototypeBuiltins: as in `PlainCopier`
    if (!isPrimitive(part) && Object.prototype.hasOwnProperty.call(copy, name))
      copy[name] = copyOfPart(part);
  }
  return copy;
}

function copyOfPart(part: unknown): unknown {
  if (isPrimitive(part)) return part;
  return part instanceof OwnDate ? copyOfDate(part) : copyUnchecked(part as object);
}

/** The objects and items that `copySmall` visits. This also ends it at a cycle. */
const SMALL_PARTS_MAX = 1_000;
let smallPartsLeft = 0;

/**
 * Copies a small tree of plain objects, arrays and dates, or returns `undefined`. It is several
 * times as fast as `copyPlain`, because it neither refuses unstorable parts nor keeps shared ones
 * shared.
 */
export function copySmall(value: unknown): unknown {
  smallPartsLeft = SMALL_PARTS_MAX;
  return isPrimitive(value) ? value : copySmallObject(value as object);
}

function copySmallObject(value: object): object | undefined {
  const prototype: unknown = Object.getPrototypeOf(value);
  smallPartsLeft -= Array.isArray(value) ? 1 + value.length : 1;
  if (smallPartsLeft < 0) return undefined;
  if (prototype === Object.prototype) {
    const copy: Record<string, unknown> = { ...value };
    for (const name in copy) {
      const part = copy[name];
      if (typeof part !== "object" || part === null) continue;
      const own = name === "__proto__" ? undefined : copySmallObject(part);
      if (own === undefined) return undefined;
      copy[name] = own;
    }
    return copy;
  }
  if (prototype === Array.prototype && Array.isArray(value)) {
    const copy: unknown[] = value.slice();
    for (let at = 0; at < copy.length; at++) {
      const item = copy[at];
      if (typeof item !== "object" || item === null) continue;
      copy[at] = copySmallObject(item);
      if (copy[at] === undefined) return undefined;
    }
    return copy;
  }
  const isDate = prototype === OwnDate.prototype || prototype === READ_ONLY_DATE;
  return isDate ? copyOfDate(value as Date) : undefined;
}

/** Whether a value that `copyPlain` accepts is deeply frozen and has no getters or dates. */
export function isConstant(value: unknown): boolean {
  if (isPrimitive(value)) return true;
  if (!Object.isFrozen(value) || value instanceof OwnDate) return false;
  return Object.keys(value as object).every((name) => {
    const part = Object.getOwnPropertyDescriptor(value, name) as PropertyDescriptor;
    return "value" in part && isConstant(part.value);
  });
}

/** Deeply freezes a copy. */
export function freeze(copy: unknown): void {
  if (!isPrimitive(copy)) Object.values(Object.freeze(copy) as object).forEach(freeze);
}
