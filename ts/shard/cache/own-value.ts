/**
 * Keeps the application's objects out of a value between the commands of one batch.
 *
 * A command may insert an object that others use too, such as a default, which the next command
 * would then change. Encoding and decoding the value prevents that, but costs twenty times as much
 * as looking for the inserted objects and copying only those.
 */
import { HiddenFields } from "../../base/codec/hidden-fields.ts";
import { isObject } from "../../base/codec/loan.ts";
import { isBare } from "../../base/codec/private-state.ts";
import { WatchedMap } from "./watched-map.ts";

/** Deeper values are left to the encoder. */
const DEPTH_MAX = 32;

/** The number of the last walk that reached an object. */
class Stamp extends HiddenFields {
  #walk = 0;

  static of(object: object): number {
    return #walk in object ? object.#walk : 0;
  }

  static set(object: object, walk: number): void {
    (#walk in object ? object : new Stamp(object)).#walk = walk;
  }
}

let walks = 0;

/** One pass over a value, which stamps all its objects. */
class Walk {
  private readonly number = ++walks;
  /** The stamp of the value's own objects; 0 if it has just been decoded. */
  private readonly own: number;
  /** The copies of inserted objects, so that one that occurs twice stays one. */
  private copies: Map<object, object> | null = null;
  private hasReferences = false;
  private hasLargeMaps = false;

  constructor(own: number) {
    this.own = own;
  }

  /** Returns whether the value now has only its own objects. */
  run(value: object): boolean {
    // A later walk skips most entries of a large Map, and would separate what they share.
    return this.visit(value, 0) === value && !(this.hasReferences && this.hasLargeMaps);
  }

  /** Returns the object or its copy, or `null` if only the encoder can copy it. */
  private visit(given: object, depth: number): object | null {
    const stamp = Stamp.of(given);
    if (stamp === this.number) return this.again(given);
    if (stamp === 0 && WatchedMap.is(given)) return this.visitRecent(given, depth) ? given : null;
    const object = stamp === this.own ? given : this.copyOf(given);
    // Libraries such as Immer freeze what they are given, and the next command could not change it.
    if (object === null || depth === DEPTH_MAX || !Object.isExtensible(object)) return null;
    if (object !== given && Stamp.of(object) === this.number) return this.again(object);
    Stamp.set(object, this.number);
    return this.visitParts(object, depth + 1) ? object : null;
  }

  private again(object: object): object {
    this.hasReferences = true;
    return object;
  }

  private visitParts(object: object, depth: number): boolean {
    if (Array.isArray(object)) return this.visitItems(object, depth);
    if (object.constructor !== Object) return this.visitOther(object, depth);
    const parts = object as Record<string, unknown>;
    for (const name in parts) {
      const part = parts[name];
      if (!isObject(part)) continue;
      const own = this.visit(part, depth);
      if (own === null) return false;
      if (own !== part) parts[name] = own;
    }
    return true;
  }

  private visitItems(items: unknown[], depth: number): boolean {
    for (let at = 0; at < items.length; at++) {
      const item = items[at];
      // A sparse array can have billions of holes.
      if (item === undefined && !(at in items)) return false;
      if (!isObject(item)) continue;
      const own = this.visit(item, depth);
      if (own === null) return false;
      if (own !== item) items[at] = own;
    }
    return true;
  }

  private visitOther(object: object, depth: number): boolean {
    const isOwn = (part: unknown) => !isObject(part) || this.visit(part, depth) === part;
    if (object instanceof Set) return object.values().every(isOwn);
    if (!(object instanceof Map)) return object instanceof Date || ArrayBuffer.isView(object);
    for (const [key, value] of object) {
      if (!isOwn(key)) return false;
      if (!isObject(value)) continue;
      const own = this.visit(value, depth);
      if (own === null) return false;
      if (own !== value) object.set(key, own);
    }
    return true;
  }

  /** A large Map tells which entries the command has had, so the others are skipped. */
  private visitRecent(map: WatchedMap, depth: number): boolean {
    this.hasLargeMaps = true;
    for (const key of WatchedMap.trackingOf(map).recent) {
      const value: unknown = Map.prototype.get.call(map, key);
      if (!isObject(value)) continue;
      const own = this.visit(value, depth + 1);
      if (own === null) return false;
      Map.prototype.set.call(map, key, own);
    }
    return true;
  }

  private copyOf(given: object): object | null {
    this.copies ??= new Map();
    const copy = this.copies.get(given) ?? shallowCopy(given);
    if (copy !== null) this.copies.set(given, copy);
    return copy;
  }
}

function shallowCopy(given: object): object | null {
  const prototype: unknown = Object.getPrototypeOf(given);
  // This keeps any symbols, for which the encoder then refuses the value.
  if (prototype === Object.prototype) return { ...given };
  if (prototype === Date.prototype)
    return isBare(given) ? new Date((given as Date).getTime()) : null;
  if (prototype !== Array.prototype || !Array.isArray(given)) return null;
  const items: unknown[] = Object.values(given);
  const isDense = items.length === given.length && !given.includes(undefined);
  return isDense && Object.getOwnPropertySymbols(given).length === 0 ? items : null;
}

/** Marks the objects of a value as its own, unless that is done. It must contain no others. */
export function markOwn(value: object): void {
  if (Stamp.of(value) === 0) new Walk(0).run(value);
}

/**
 * Replaces the objects that were inserted since `markOwn` or the last call with copies. Returns
 * `false` if the value must be encoded instead.
 */
export function copyInserted(value: object): boolean {
  try {
    // A large Map has no stamp, and then nothing counts as its own.
    return new Walk(Stamp.of(value) || -1).run(value);
  } catch {
    // The command has inserted a getter that throws.
    return false;
  }
}
