/**
 * Refuses commands that change an object of the application, such as a default, which commands
 * also insert into values. One key's data would reach the next key through it.
 *
 * No code can stop a function from changing its own variables, or tell a new object from an old
 * one. So a command's trial remembers the objects that it inserts, and compares them around later
 * runs. Changes between runs, such as to a price list, are allowed.
 */
import { isDate, isMap, isSet } from "node:util/types";
import { type CopyBudget, GUARDS_ITSELF, isObject } from "../../base/codec/loan.ts";
import type { ValuePerKey } from "./module.ts";
import { Trials } from "./trials.ts";

/** The most recently inserted objects of a module that are compared. */
const WATCHED_MAX = 128;
/** Values with more parts are not searched. */
const PARTS_MAX = 4_096;
/** What a part takes from the trial. */
const PART_BYTES = 4;

const PROBLEM =
  "a command has changed an object from outside its value, such as a default, that other keys " +
  "receive too. Insert a copy instead, as in structuredClone(DEFAULT)";

/** What is known of one module's inserted objects. */
interface Inserted {
  /** Weak, because most are garbage as soon as they have been stored. */
  watched: WeakRef<object>[];
  /** The objects that may hold another key's data. Once there are any, no trial ends. */
  changed: WeakSet<object> | null;
}

const byModule = new WeakMap<ValuePerKey, Inserted>();
const trials = new Trials();
/** Whether any module has changed objects, which saves the commands of correct ones a lookup. */
let hasChanged = false;

/** The check of one run. */
export class OutsideCheck {
  /** The values that the command may insert into, although it may not return them. */
  readonly receivers: unknown[] = [];
  private readonly inserted: Inserted;
  private readonly trial: CopyBudget;
  private readonly given: ReadonlySet<object>;
  private readonly before = new Map<object, readonly unknown[]>();

  private constructor(inserted: Inserted, trial: CopyBudget, given: ReadonlySet<object>) {
    this.inserted = inserted;
    this.trial = trial;
    this.given = given;
    for (const reference of inserted.watched) {
      const object = reference.deref();
      const parts = object === undefined || given.has(object) ? null : partsOf(object, trial);
      if (parts !== null) this.before.set(object as object, parts);
    }
  }

  /** Begins the check before a command runs, or returns `null` if its trial is over. */
  static begin(module: ValuePerKey, value: unknown, argument: unknown): OutsideCheck | null {
    const trial = trials.of(module, argument);
    if (trial.bytesLeft <= 0 && !(hasChanged && byModule.get(module)?.changed)) return null;
    const given = objectsIn([value, argument], trial);
    if (given === null) return null;
    const inserted = byModule.getOrInsert(module, { watched: [], changed: null });
    const check = new OutsideCheck(inserted, trial, given);
    check.receivers.push(value);
    return check;
  }

  /** Returns the reason to refuse the command, if any. `next` is its new value. */
  end(next: unknown): string | null {
    const { inserted, trial, before, given, receivers } = this;
    for (const [object, parts] of before) {
      const now = partsOf(object, trial);
      if (now?.length === parts.length && now.every((it, at) => Object.is(it, parts[at]))) continue;
      inserted.changed ??= new WeakSet();
      inserted.changed.add(object);
      hasChanged = true;
    }
    const added = objectsIn([next, ...receivers], trial)?.difference(given) ?? new Set<object>();
    const watched = [...added.union(new Set(before.keys()))].slice(0, WATCHED_MAX);
    inserted.watched = watched.map((object) => new WeakRef(object));
    return added.values().some((object) => inserted.changed?.has(object)) ? PROBLEM : null;
  }
}

/** The objects that `roots` reach, outermost first, or `null` if there are too many. */
function objectsIn(roots: readonly unknown[], trial: CopyBudget): Set<object> | null {
  const objects = new Set(roots.filter(isObject));
  let count = 0;
  trial.bytesLeft -= PART_BYTES;
  for (const object of objects) {
    const parts = partsOf(object, trial);
    count += parts?.length ?? Number.POSITIVE_INFINITY;
    if (parts === null || count > PARTS_MAX) return null;
    for (const part of parts) if (isObject(part)) objects.add(part);
  }
  return objects;
}

/** An object's names and members, or `null` if it is too large or cannot be read. */
function partsOf(object: object, trial: CopyBudget): readonly unknown[] | null {
  let parts: readonly unknown[] | null = null;
  try {
    parts = ArrayBuffer.isView(object) ? [] : membersOf(object);
  } catch {
    // The encoder says what is wrong with the object.
  }
  trial.bytesLeft -= PART_BYTES * (parts?.length ?? PARTS_MAX);
  return parts;
}

function membersOf(object: object): readonly unknown[] | null {
  if (GUARDS_ITSELF in object) return null;
  if (isDate(object)) return [Date.prototype.getTime.call(object)];
  if (isMap(object) || isSet(object))
    return object.size > PARTS_MAX ? null : [...object.keys(), ...object.values()];
  if (Array.isArray(object) && object.length > PARTS_MAX) return null;
  const names = Object.keys(object);
  if (names.length > PARTS_MAX) return null;
  return [...names, ...names.map((name) => Object.getOwnPropertyDescriptor(object, name)?.value)];
}
