/** Recognizes the changes of one source key that a hook has already appended. */
import type { ChangeStamp } from "../../shard/module/module.ts";

/**
 * The latest time of an appended change, and the last number of each process that logged one in that
 * millisecond. A key's changes are appended in order, so all earlier ones have been too.
 */
export interface Appended {
  readonly time: number;
  readonly writers: readonly (readonly [writer: string, number: number])[];
}

/** How long a key's last change is remembered. Only a pending hook call can repeat it. */
export const APPENDED_MS: number = 30 * 86_400_000;

/** Fails a transaction that would append a change again. */
export const REPEATED = "the change has already been appended";

export function isRepeat(appended: Appended | undefined, stamp: ChangeStamp): boolean {
  const [, time, writer, number] = stamp;
  if (appended === undefined || time > appended.time) return false;
  return (
    time < appended.time || appended.writers.some(([it, last]) => it === writer && number <= last)
  );
}

/** Records a key's next changes. Throws if one is a repeat. */
export function withStamps(
  before: Appended | undefined,
  stamps: readonly ChangeStamp[],
): Appended | undefined {
  let appended = before;
  for (const stamp of stamps) {
    if (isRepeat(appended, stamp)) throw new Error(REPEATED);
    const [, time, writer, number] = stamp;
    const others = appended?.time === time ? appended.writers.filter(([it]) => it !== writer) : [];
    appended = { time, writers: [...others, [writer, number]] };
  }
  return appended;
}
