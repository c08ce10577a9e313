/**
 * Copies of what nearly all arguments and results are: a few plain objects and arrays with primitives in them. They
 * are what encoding and decoding would give, at a fraction of the cost.
 */
import { isPrimitive } from "./kind.ts";

/** A value with more is encoded: whether one of them stands in it twice is found by a look at each. */
const OBJECTS_MAX = 24;
/** What a part takes at most beside its characters, encoded. */
const PART_BYTES = 12;

/** One copy while it is made. */
class Copying {
  /** No fewer than the parts so far take, encoded. */
  bytes = PART_BYTES;
  private readonly root: object;
  private others: object[] | null = null;

  constructor(root: object) {
    this.root = root;
  }

  /** `undefined`: there is no such copy of it. */
  object(value: object): object | undefined {
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype === Object.prototype) return this.plain(value as Record<string, unknown>);
    return prototype === Array.prototype && Array.isArray(value) ? this.array(value) : undefined;
  }

  private plain(value: Record<string, unknown>): object | undefined {
    const copy: Record<string, unknown> = {};
    for (const name in value) {
      // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 knows the answer in this loop, but not that of `hasOwn`
      if (!Object.prototype.hasOwnProperty.call(value, name) || name === "__proto__")
        return undefined;
      const given = value[name];
      const part = this.part(given);
      if (part === undefined && given !== undefined) return undefined;
      this.bytes += PART_BYTES + 3 * name.length;
      copy[name] = part;
    }
    return copy;
  }

  /** See `encodeArray` for how holes and named properties are found. */
  private array(items: unknown[]): object | undefined {
    const copy: unknown[] = Object.values(items);
    if (copy.length !== items.length || items.includes(undefined)) return undefined;
    for (let at = 0; at < copy.length; at++) {
      const part = this.part(copy[at]);
      if (part === undefined) return undefined;
      copy[at] = part;
    }
    return copy;
  }

  private part(value: unknown): unknown {
    this.bytes += PART_BYTES;
    if (typeof value === "string") {
      this.bytes += 3 * value.length;
      return value;
    }
    if (isPrimitive(value)) return typeof value === "bigint" ? undefined : value;
    return typeof value === "object" && this.isNew(value as object)
      ? this.object(value as object)
      : undefined;
  }

  private isNew(value: object): boolean {
    this.others ??= [];
    const { others } = this;
    if (value === this.root || others.length === OBJECTS_MAX || others.includes(value))
      return false;
    others.push(value);
    return true;
  }
}

/** A copy of an object; `undefined`: it has other parts or more, or could take more bytes, encoded. */
export function copyPlain(value: object, bytesMax = Number.POSITIVE_INFINITY): object | undefined {
  try {
    const copying = new Copying(value);
    const copy = copying.object(value);
    return copying.bytes > bytesMax ? undefined : copy;
  } catch {
    // Whoever writes it names the part that refuses to be looked at.
    return undefined;
  }
}

/** A further copy of one that `copyPlain` made, and that nobody has changed: nothing needs a look. */
export function copyOfCopy(value: object): object {
  if (Array.isArray(value)) {
    return value.map((item: unknown) => (isPrimitive(item) ? item : copyOfCopy(item as object)));
  }
  const copy: Record<string, unknown> = { ...value };
  for (const name in copy) {
    const part = copy[name];
    if (!isPrimitive(part) && Object.hasOwn(copy, name)) copy[name] = copyOfCopy(part as object);
  }
  return copy;
}
