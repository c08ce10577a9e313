/**
 * Random actions of a module function: keep, delete, mutate or replace the value, change its expiry
 * time and alarms, and possibly fail afterwards.
 */
import type { CommandContext } from "../../../ts/shard/module/module.ts";
import type { VirtualTime } from "../virtual-time.ts";

/** Upper bounds on TTLs and alarm delays. */
const SOON_MS_MAX: readonly number[] = [3, 100, 1_000];
/** Large enough, with the padding, for a Map to be chunked. */
const ENTRIES = 70;
const PADDING = " ".repeat(64);

type Changing = Map<number, unknown> | { stamp: unknown };

/** Picks the next value. `stamp` is unique to this execution. */
export function nextValue(time: VirtualTime, value: unknown, stamp: number): unknown {
  if (time.chance(0.25)) return value;
  if (time.chance(0.2)) return undefined;
  if (isChanging(value) && time.chance(0.7)) return changed(time, value, stamp);
  if (time.chance(0.15)) {
    return new Map(Array.from({ length: ENTRIES }, (_, at) => [at, at ? PADDING : stamp]));
  }
  // Some choices repeat earlier values.
  return time.pick([stamp, `text ${stamp}`, { stamp }, { stamp }, { stamp: 0 }, 0, null]);
}

/** Mutates the value, then throws or returns something that cannot be stored. */
export function mutateAndFail(time: VirtualTime, value: unknown): unknown {
  if (time.chance(0.3))
    return changed(time, isChanging(value) ? value : { stamp: 0 }, mutateAndFail);
  if (isChanging(value)) changed(time, value, "spoilt");
  throw new Error("this function fails");
}

/** Randomly sets, moves or clears the expiry time and alarms. */
export function moveTimes(time: VirtualTime, context: CommandContext, isAlarm: boolean): void {
  // An alarm that re-armed itself for the same instant would be unobservable.
  const from = context.now + Number(isAlarm);
  const soon = () => from + Math.floor(time.between(0, time.pick(SOON_MS_MAX)!));
  const moved = () => (time.chance(0.3) ? undefined : soon());
  if (time.chance(0.2)) context.endsAt = moved();
  if (time.chance(0.05)) context.alarms = undefined;
  if (time.chance(0.15)) context.alarms = { ...context.alarms, [time.pick(["a", "b"])!]: soon() };
}

/** A string that is equal only for equal values, and empty for `undefined`. */
export function describe(value: unknown): string {
  if (value === undefined) return "";
  if (typeof value === "function") return "function";
  if (value instanceof Map) {
    const stamped = [...value].filter(([, entry]) => entry !== PADDING);
    return `Map(${value.size}) ${stamped.map(([at, entry]) => `${at}=${describe(entry)}`)}`;
  }
  return isChanging(value) && "stamp" in value ? `{${describe(value.stamp)}}` : String(value);
}

function isChanging(value: unknown): value is Changing {
  return typeof value === "object" && value !== null;
}

function changed(time: VirtualTime, value: Changing, stamp: unknown): Changing {
  if (!(value instanceof Map)) return Object.assign(value, { stamp });
  const place = () => Math.floor(time.between(0, ENTRIES + 5));
  if (time.chance(0.3)) value.delete(place());
  return value.set(place(), stamp);
}
