/** One step of `clear`: deletes a page of keys. */
import { identityOfEncoded } from "../../../base/codec/key.ts";
import { isClientNode } from "../../../base/limits.ts";
import type { MaybePromise } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import { readCommitted } from "../../cache/committed.ts";
import type { Call } from "../../commands/calls.ts";
import { type Answer, notYet } from "../../format/entry.ts";
import { ALARM } from "../../module/expiry.ts";
import { clearDenied } from "../../protocol/refusals.ts";
import type { ClearCommand } from "../../protocol/requests.ts";
import {
  checkSelection,
  type SelectedKey,
  type SelectedPage,
  selectKeys,
} from "../read/selection.ts";
import { type BulkOperationsContext, confirm, isAnswered, resultOf } from "./bulk-entries.ts";

/** Keys that `clear` deletes per log entry. The shard's other writes wait for one such entry. */
export const CLEARED_KEYS_PER_ENTRY = 2_048;

/** `clear` runs neither the module nor the hook, so it is refused where either must have a say. */
export function denialOfClear(context: BulkOperationsContext, { sender }: Call): Refusal | null {
  const { kind, builtInVersion } = context.module();
  const isBuiltIn = builtInVersion !== undefined;
  // The keys of queues, locks and the like depend on each other, or carry fencing tokens.
  if (isBuiltIn && kind !== "store")
    return clearDenied("of the built-in parts, only a store can be cleared");
  const observer = context.observer();
  if (observer !== null && (observer.observesCommands !== false || observer.expired))
    return clearDenied("the keyspace's hook would miss the deletions. Use commandOnAllKeys");
  if (isBuiltIn || !isClientNode(sender.node)) return null;
  return clearDenied(
    "a client cannot bypass a module. Call it on a member, or use commandOnAllKeys",
  );
}

export function selectToClear(
  context: BulkOperationsContext,
  command: ClearCommand,
  waits: boolean,
): MaybePromise<SelectedPage | null> | Refusal {
  const { engine, group, outside, range } = context;
  const { anchor, start, end } = command;
  const isWithin = Number.isInteger(anchor) && anchor >= start && anchor < end;
  if (!isWithin) return new Refusal("REJECTED", "the anchor is outside the range of hashes");
  const refusal = checkSelection(command) ?? outside(anchor);
  const owned = { ...command, start: Math.max(start, range().start) };
  const page = { limit: CLEARED_KEYS_PER_ENTRY, countAt: null, waits };
  return refusal ?? selectKeys(engine, group, owned, page);
}

/**
 * Deletes a page of keys without loading them or running the module. Expired keys go too,
 * uncounted, because a query's deferred TTL extension would bring them back.
 */
export function clearPage(
  context: BulkOperationsContext,
  call: Call,
  { anchor, lower }: ClearCommand,
  page: SelectedPage,
): void {
  const { queues, settled } = context;
  const { keys, reply } = page;
  const carrier = keys.find(({ hash }) => hash === anchor);
  if (carrier === undefined) {
    // The first key is the one that a concurrent consumer of the range would delete next.
    const middle = keys[keys.length >> 1];
    const rest = middle ? { start: reply.start, lower, anchor: middle.hash } : reply.rest;
    confirm(context, call, () => resultOf({ ...reply, rest }));
    return;
  }
  if (isAnswered(context, call, carrier)) return;
  const now = context.now();
  const count = keys.reduce((sum, key) => sum + Number(!hasExpired(context, key, now)), 0);
  const result = resultOf({ ...reply, count });
  call.result = result;
  queues.send({
    call,
    write: (writer) => {
      writer.addDeletion(carrier.encoded, carrier.version, call);
      for (const key of keys)
        if (key !== carrier) writer.addDeletion(key.encoded, key.version, null);
    },
    onResult: (effect) => {
      for (const key of keys) forget(context, key);
      const answer = effect === undefined ? result : (effect as readonly Answer[])[0];
      settled(call, typeof answer === "symbol" ? notYet() : answer);
    },
  });
  queues.flush();
}

function hasExpired(
  context: BulkOperationsContext,
  { due, encoded }: SelectedKey,
  now: number,
): boolean {
  const { engine, group } = context;
  // The engine knows only the time of an alarm, which may hide an expiry.
  const hasDueAlarm = due >= ALARM && due - ALARM <= now;
  const ends = hasDueAlarm ? readCommitted(engine, group, encoded).ends : due;
  return ends !== 0 && ends <= now;
}

/** Drops a cleared key from the cache, where a query may have put it since it was selected. */
function forget(context: BulkOperationsContext, { hash, encoded }: SelectedKey): void {
  const { keys, cleared } = context;
  const cached = keys.find(identityOfEncoded(encoded));
  cached?.unload();
  if (cached?.isIdle) keys.drop(cached);
  cleared(hash);
}
