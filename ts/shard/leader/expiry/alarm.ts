/** Fires one alarm. It is the only command in its batch, and is rescheduled if it fails. */
import { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { AlarmPrecedence } from "../../cache/key-extras.ts";
import { Call } from "../../commands/calls.ts";
import { type Alarm, postponeAlarm, withoutAlarm } from "../../module/alarms.ts";
import type { Executor } from "../write/executor.ts";

/** How often, and for how long, chained alarms may run ahead of commands queued earlier. */
const ALARMS_OVERTAKING = { times: 8, ms: 1_000 } as const;

/** The dependencies of `fireAlarm`. */
export interface AlarmContext {
  readonly executor: Executor;
  /** Loads the key's value if necessary. */
  refresh(key: CachedKey): unknown;
  /** Reports that the application's alarm handler failed and will be retried. */
  alarmFailed(refusal: Refusal): void;
}

/** Fires the key's earliest due alarm. Returns `false` if none is due. */
export function fireAlarm(context: AlarmContext, key: CachedKey, now: number): boolean {
  const { alarmsAfter: alarms, alarmError } = key;
  const alarm = key.dueAlarm(now);
  if (alarms === null || alarm === null) return false;
  const call = Call.forAlarm(key, alarm.name);
  key.firedAlarm = alarm.name;
  key.alarmsAfter = withoutAlarm(alarms, alarm);
  key.isChanged = true;
  key.alarmError = null;
  if (alarmError === null) context.executor.fireAlarm(key, call);
  else key.add(call);
  const result = alarmError ?? call.result;
  if (result instanceof Refusal) {
    // A failure changes nothing except the alarm's time.
    context.refresh(key);
    key.alarmsAfter = postponeAlarm(alarms, alarm, now);
    key.isChanged = true;
    context.alarmFailed(result);
  } else if (key.overtaken !== null) {
    const added = key.alarmsAfter?.filter((it) => !alarms.includes(it)) ?? [];
    overtake(key.overtaken, alarm, added, now);
  }
  return true;
}

/**
 * Keeps a chain of immediately due alarms from starving queued commands. The chain yields after the
 * limits in `ALARMS_OVERTAKING`, unless it is catching up on time before the commands arrived.
 */
function overtake(
  overtaken: AlarmPrecedence,
  firedAlarm: Alarm,
  added: readonly Alarm[],
  now: number,
): void {
  const { since } = overtaken;
  const again = added.filter(
    ({ name, at }) => firedAlarm.at >= since || (name === firedAlarm.name && at <= firedAlarm.at),
  );
  const { times, ms } = ALARMS_OVERTAKING;
  if (again.length === 0 || ++overtaken.times < times || now - since < ms) return;
  overtaken.passed ??= new Set();
  for (const { name } of again) overtaken.passed.add(name);
}
