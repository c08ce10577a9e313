/** One step of `commandOnAllKeys`: runs a command on a page of keys. */
import type { Page } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { ShardCommand } from "../../protocol/requests.ts";
import { isRange } from "../../protocol/status.ts";
import type { Call } from "../intake/calls.ts";
import { applyBulk, type BulkOperationsContext, confirm, resultOf } from "./bulk-entries.ts";
import { BulkTally } from "./bulk-tally.ts";

/** Keys that a bulk command processes per log entry. */
const BULK_KEYS_PER_ENTRY = 512;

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

export function runWithin(
  context: BulkOperationsContext,
  call: Call,
  command: AllWithinCommand,
  page: Buffer,
): void {
  const { queues, keys } = context;
  const found = keys.ofPage(page, command.end);
  const tally = new BulkTally();
  const covered = (next = Math.min(command.end, page.readUInt32LE(0))) =>
    resultOf({ type: "covered", end: next, counts: tally.counts });
  // The result moves with the first key, but a retry is routed by `start`. Make the caller
  // restart at that key, so that the two agree.
  if (found[0]?.hash !== command.start) {
    confirm(context, call, () => covered(found[0]?.hash));
    return;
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
    return;
  }
  applyBulk(context, found, call, covered, tally);
  if (tally.firstRefusal !== null) context.refused(tally.firstRefusal, tally.counts.failed);
}
