/**
 * Copies of what nearly all arguments and results are: plain objects and arrays with primitives and dates in them. They
 * are what encoding and decoding would give, at a fraction of the cost.
 */
import { isPrimitive } from "./kind.ts";
import { SeenObjects } from "./seen.ts";
import { toKeep } from "./text.ts";

/** A value that goes deeper is encoded, which says how deep is too deep. */
const DEPTH_MAX = 32;
/** What a part takes at most beside its characters, encoded. */
const PART_BYTES = 12;
/** Taken now: a test may fake it. */
const { Date: OwnDate } = globalThis;

/** One copy while it is made. */
class Copying {
  /** No fewer than the parts so far take, encoded. */
  bytes = PART_BYTES;
  private readonly root: object;
  private partsLeft: number;
  private readonly isKept: boolean;
  /** The first object in it, and further ones: most have one at most. */
  private inner: unknown = null;
  private others: SeenObjects | null = null;

  constructor(root: object, partsMax: number, isKept: boolean) {
    this.root = root;
    this.partsLeft = partsMax;
    this.isKept = isKept;
  }

  /** `undefined`: there is no such copy of it. */
  object(value: object, depth: number): object | undefined {
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype === Object.prototype) return this.plain(value as Record<string, unknown>, depth);
    if (prototype === Array.prototype && Array.isArray(value)) return this.array(value, depth);
    return depth > 0 && prototype === OwnDate.prototype ? copyOfDate(value as Date) : undefined;
  }

  private plain(value: Record<string, unknown>, depth: number): object | undefined {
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
    if (this.partsLeft < 0) return undefined;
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
      return this.isKept ? toKeep(value) : value;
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
    return object !== this.inner && this.others.meet(object) < 0;
  }
}

/** @throws for what only looks like one */
function copyOfDate(date: Date): Date {
  return new OwnDate(OwnDate.prototype.getTime.call(date));
}

/**
 * A copy of an object; `undefined`: it has other parts or more, or could take more bytes, encoded. `isKept`: for long,
 * see `toKeep`.
 */
export function copyPlain(
  value: object,
  bytesMax = Number.POSITIVE_INFINITY,
  partsMax = 2 ** 30 - 1,
  isKept = false,
): object | undefined {
  try {
    const copying = new Copying(value, partsMax, isKept);
    const copy = copying.object(value, 0);
    return copying.bytes > bytesMax ? undefined : copy;
  } catch {
    // Whoever writes it names the part that refuses to be looked at.
    return undefined;
  }
}

/** A further copy of one that `copyPlain` made, and that nobody has changed: nothing needs a look. */
export function copyOfCopy(value: object): object {
  if (Array.isArray(value)) return value.map(copyOfPart);
  const copy: Record<string, unknown> = { ...value };
  for (const name in copy) {
    const part = copy[name];
    // biome-ignore lint/suspicious/noPrototypeBuiltins: as in `Copying`
    if (!isPrimitive(part) && Object.prototype.hasOwnProperty.call(copy, name))
      copy[name] = copyOfPart(part);
  }
  return copy;
}

function copyOfPart(part: unknown): unknown {
  if (isPrimitive(part)) return part;
  return part instanceof OwnDate ? copyOfDate(part) : copyOfCopy(part as object);
}

/** Is a value of which there is such a copy frozen with all its parts, and without getters and dates? */
export function isConstant(value: unknown): boolean {
  if (isPrimitive(value)) return true;
  if (!Object.isFrozen(value) || value instanceof OwnDate) return false;
  return Object.keys(value as object).every((name) => {
    const part = Object.getOwnPropertyDescriptor(value, name) as PropertyDescriptor;
    return "value" in part && isConstant(part.value);
  });
}

/** Makes its copy so too. */
export function freeze(copy: unknown): void {
  if (!isPrimitive(copy)) Object.values(Object.freeze(copy) as object).forEach(freeze);
}
