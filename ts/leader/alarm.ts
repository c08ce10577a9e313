/** What an alarm does to its key: it is the only command of its line, and one that fails comes again later. */
import { ALARMS_OVERTAKING } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import { type Alarm, postponed, without } from "../shard/alarms.ts";
import type { LiveKey } from "./live-key.ts";
import type { Overtaken } from "./particulars.ts";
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
  const alarm = key.dueAlarm(now);
  if (alarms === null || alarm === null) return false;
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
  } else if (key.overtaken !== null) {
    const added = key.alarmsAfter?.filter((it) => !alarms.includes(it)) ?? [];
    overtake(key.overtaken, alarm, added, now);
  }
  return true;
}

/** An alarm has set others while commands wait. Unless it makes up for the time before these came, that has to end. */
function overtake(overtaken: Overtaken, rung: Alarm, added: readonly Alarm[], now: number): void {
  const { since } = overtaken;
  const again = added.filter(
    ({ name, at }) => rung.at >= since || (name === rung.name && at <= rung.at),
  );
  const { times, ms } = ALARMS_OVERTAKING;
  if (again.length === 0 || ++overtaken.times < times || now - since < ms) return;
  overtaken.passed ??= new Set();
  for (const { name } of again) overtaken.passed.add(name);
}
