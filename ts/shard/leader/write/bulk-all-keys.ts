/** One step of `commandOnAllKeys`: runs a command on a page of keys. */
import type { Page } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import type { ShardCommand } from "../../protocol/requests.ts";
import { isRange } from "../../protocol/status.ts";
import { applyBulk, type BulkOperationsContext, confirm, resultOf } from "./bulk-entries.ts";
import { BulkTally } from "./bulk-tally.ts";

/** Keys that a bulk command processes per log entry. */
const BULK_KEYS_PER_ENTRY = 512;

/** Alarms of one key that a step fires first. An alarm that keeps setting itself needs a limit. */
const ALARM_ROUNDS_MAX = 64;

/** The alarms that a step lets go first. */
export interface EarlierAlarms {
  /** When the step first ran. Later alarms do not hold it up. */
  readonly dueBy: number;
  /** How often it has fired alarms so far, one per key each time. */
  rounds: number;
}

export type AllWithinCommand = Extract<ShardCommand, { readonly type: "allWithin" }>;

export function pageOfRange(
  context: BulkOperationsContext,
  command: AllWithinCommand,
  waits: boolean,
): Page | Refusal {
  const { engine, group, outside, now } = context;
  const refusal = isRange(command)
    ? outside(command.start)
    : new Refusal("REJECTED", "no range of hashes");
  return refusal ?? engine.shardKeys(group, command.start, BULK_KEYS_PER_ENTRY, now(), waits);
}

/** Returns `false` if it must run again after the alarms that it has just fired. */
export function runWithin(
  context: BulkOperationsContext,
  call: Call,
  command: AllWithinCommand,
  page: Buffer,
  alarms: EarlierAlarms,
): boolean {
  const { queues, keys } = context;
  const found = keys.ofPage(page, command.end);
  // A step cannot end between keys with the same hash.
  const hasDueAlarm = (from: number): boolean => {
    for (let at = from; found[at]?.hash === found[from]?.hash; at++)
      if (queues.values.refresh(found[at] as CachedKey).dueAlarm(alarms.dueBy)) return true;
    return false;
  };
  const tally = new BulkTally(hasDueAlarm);
  const covered = (next = Math.min(command.end, page.readUInt32LE(0))) =>
    resultOf({ type: "covered", end: next, counts: tally.counts });
  // The result moves with the first key, but a retry is routed by `start`. Make the caller
  // restart at that key, so that the two agree.
  if (found[0]?.hash !== command.start) {
    confirm(context, call, () => covered(found[0]?.hash));
    return true;
  }
  // A backlogged hook would get some keys and other callers refused, so cover nothing yet.
  if (queues.hookQueue.fills(0.5)) {
    applyBulk(
      context,
      found.slice(0, 1),
      call,
      () => covered(command.start),
      (key) => queues.values.refresh(key),
    );
    return true;
  }
  if (hasDueAlarm(0) && alarms.rounds++ < ALARM_ROUNDS_MAX) {
    for (const key of found) queues.catchUp(key);
    queues.flush();
    return false;
  }
  applyBulk(context, found, call, covered, tally);
  if (tally.firstRefusal !== null) context.refused(tally.firstRefusal, tally.counts.failed);
  return true;
}
