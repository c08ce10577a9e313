/** What an alarm does to its key: it is the only command of its line, and one that fails comes again later. */
import { Refusal } from "../machine/machine.ts";
import { type Alarms, postponed, without } from "../shard/alarms.ts";
import type { LiveKey } from "./live-key.ts";
import type { Running } from "./running.ts";
import { Call } from "./tickets.ts";

/** What it acts through. */
export interface AlarmContext {
  readonly running: Running;
  /** Makes the key's value anew, unless it is there. */
  refresh(key: LiveKey): unknown;
  /** The program's function for an alarm has failed; it will be called again. */
  alarmFailed(refusal: Refusal): void;
}

/** Has the key's first alarm do what it does; `false`: none is due. */
export function ring(context: AlarmContext, key: LiveKey, now: number): boolean {
  const { alarmsAfter: alarms, unstored } = key;
  if (alarms === null || !key.isRinging(now)) return false;
  const [alarm] = alarms;
  const call = Call.rung(key, alarm.name);
  key.rung = alarm.name;
  key.alarmsAfter = without(alarms, alarm);
  key.isChanged = true;
  key.unstored = null;
  if (unstored === null) context.running.ring(key, call);
  else key.add(call);
  const result = unstored ?? call.result;
  if (result instanceof Refusal) {
    // It changes nothing but the alarm, which comes again.
    context.refresh(key);
    key.alarmsAfter = postponed(alarms, alarm, now);
    key.isChanged = true;
    context.alarmFailed(result);
  } else if (key.overtaken !== null && overtakes(alarms, key.alarmsAfter, key.overtaken.since)) {
    key.overtaken.times++;
  }
  return true;
}

/** Has an alarm set another, and is not just making up for the time before commands began to wait? */
function overtakes(before: Alarms, after: Alarms | null, since: number): boolean {
  const [rung] = before;
  const added = after?.filter((alarm) => !before.includes(alarm)) ?? [];
  return added.some(({ name, at }) => rung.at >= since || (name === rung.name && at <= rung.at));
}
