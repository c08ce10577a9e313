/**
 * What a function may do to a value, by chance: leave it, remove it, change it in place or put one of another
 * form in its place, move its end and its alarms, and fail after all that.
 */
import type { CommandContext } from "../../ts/shard/module.ts";
import type { VirtualTime } from "./virtual-time.ts";

/** How far away ends and alarms are at most, in milliseconds. */
const SOON_MS_MAX: readonly number[] = [3, 100, 1_000];
/** A Map of so many entries, and so long ones, is kept in pieces. */
const ENTRIES = 70;
const PADDING = " ".repeat(64);

type Changing = Map<number, unknown> | { stamp: unknown };

/** The next value. `stamp` is in no other one. */
export function nextValue(time: VirtualTime, value: unknown, stamp: number): unknown {
  if (time.chance(0.25)) return value;
  if (time.chance(0.2)) return undefined;
  if (isChanging(value) && time.chance(0.7)) return changed(time, value, stamp);
  if (time.chance(0.15)) {
    return new Map(Array.from({ length: ENTRIES }, (_, at) => [at, at ? PADDING : stamp]));
  }
  // Some are the same as others were.
  return time.pick([stamp, `text ${stamp}`, { stamp }, { stamp }, { stamp: 0 }, 0, null]);
}

/** Has a function fail, which changes the value before: it throws, or returns what cannot be stored. */
export function spoil(time: VirtualTime, value: unknown): unknown {
  if (time.chance(0.3)) return changed(time, isChanging(value) ? value : { stamp: 0 }, spoil);
  if (isChanging(value)) changed(time, value, "spoilt");
  throw new Error("this function fails");
}

/** Now and then sets, moves or takes back the end of a life, or an alarm. */
export function moveTimes(time: VirtualTime, context: CommandContext, isAlarm: boolean): void {
  // Of an alarm that sets itself again for the same moment nobody could see that it came.
  const from = context.now + Number(isAlarm);
  const soon = () => from + Math.floor(time.between(0, time.pick(SOON_MS_MAX)!));
  const moved = () => (time.chance(0.3) ? undefined : soon());
  if (time.chance(0.2)) context.endsAt = moved();
  if (time.chance(0.05)) context.alarms = undefined;
  if (time.chance(0.15)) context.alarms = { ...context.alarms, [time.pick(["a", "b"])!]: soon() };
}

/** A text that only equal values have; the empty one for none. */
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
