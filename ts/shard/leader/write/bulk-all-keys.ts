/** One step of `commandOnAllKeys`: runs a command on a page of keys. */
import { Reader } from "../../../base/codec/reader.ts";
import type { KeyHash } from "../../../replica/addon/engine-types.ts";
import { keysOfPage, nextHashOfPage } from "../../../replica/addon/feed-layout.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import { EVERY_KEY, type ShardCommand } from "../../protocol/requests.ts";
import { checkSelection } from "../read/selection.ts";
import { applyBulk, type BulkOperationsContext, confirm, resultOf } from "./bulk-entries.ts";
import { BulkTally } from "./bulk-tally.ts";

/** Keys that a bulk command processes per log entry. */
const BULK_KEYS_PER_ENTRY = 512;
/** The records that a step with bounds reads, or scans if the shard has no ordered index. */
const PAGE_BYTES = 128 * 1024;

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

/** The next keys of a step in hash order, and the hash that follows them. */
export interface KeyPage {
  /** Adds the keys to the cache. */
  keys(): CachedKey[];
  readonly next: number;
}

export function pageOfRange(
  context: BulkOperationsContext,
  command: AllWithinCommand,
  waits: boolean,
): MaybePromise<KeyPage | null> | Refusal {
  const { engine, group, keys, outside, now } = context;
  const { start, end, bounds } = command;
  const refusal = checkSelection({ ...(bounds ?? EVERY_KEY), start, end }) ?? outside(start);
  if (refusal !== null) return refusal;
  if (bounds === undefined) {
    return andThen(
      engine.shardKeys(group, start, BULK_KEYS_PER_ENTRY, now(), waits),
      (page) => page && { keys: () => keys.ofPage(page, end), next: page.readUInt32LE(0) },
    );
  }
  const [lower, upper] = [Buffer.from(bounds.lower, "latin1"), Buffer.from(bounds.upper, "latin1")];
  const records = engine.currentRecordsWithin(group, start, lower, upper, PAGE_BYTES, waits);
  return andThen(records, (page) => page && keysOfRecords(context, page, end));
}

/** Takes a step's keys from a page of records. Returns `null` if they cannot be hashed yet. */
function keysOfRecords(context: BulkOperationsContext, page: Buffer, end: number): KeyPage | null {
  const found: (KeyHash & { readonly encoded: Uint8Array })[] = [];
  let next = nextHashOfPage(page);
  for (const encoded of keysOfPage(page)) {
    const hashed = context.hashOf(encoded);
    if (hashed === null) return null;
    const isFull = found.length >= BULK_KEYS_PER_ENTRY && hashed.hash !== found.at(-1)?.hash;
    if (isFull || hashed.hash >= end) {
      next = hashed.hash;
      break;
    }
    found.push({ ...hashed, encoded });
  }
  const keys = () =>
    found.map((it) => context.keys.read(new Reader(it.encoded), it.hash, it.fingerprint | 0));
  return { keys, next };
}

/** Returns `false` if it must run again after the alarms that it has just fired. */
export function runWithin(
  context: BulkOperationsContext,
  call: Call,
  command: AllWithinCommand,
  page: KeyPage,
  alarms: EarlierAlarms,
): boolean {
  const { queues } = context;
  const found = page.keys();
  // A step cannot end between keys with the same hash.
  const hasDueAlarm = (from: number): boolean => {
    for (let at = from; found[at]?.hash === found[from]?.hash; at++)
      if (queues.values.refresh(found[at] as CachedKey).dueAlarm(alarms.dueBy)) return true;
    return false;
  };
  const tally = new BulkTally(hasDueAlarm);
  const covered = (next = Math.min(command.end, page.next)) =>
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
  applyBulk(context, found, call, covered, tally, (key, refusal) => tally.refuse(key, refusal));
  if (tally.firstRefusal !== null) context.refused(tally.firstRefusal, tally.counts.failed);
  return true;
}
