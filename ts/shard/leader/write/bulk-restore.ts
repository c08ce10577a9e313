/** One step of a restore or an import: writes a batch of backup entries. */

import { LIGHT_VALUE_BYTES_MAX } from "../../../base/limits.ts";
import { Refusal, type Result } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import { type Answer, type EntryWriter, notYet } from "../../format/entry.ts";
import type { EntryImage } from "../../protocol/entry-codec.ts";
import {
  importRefusal,
  isExpired,
  MALFORMED_ENTRY,
  type PlaceCommand,
  planRestore,
} from "../../protocol/restore.ts";
import { applyBulk, type BulkOperationsContext, isAnswered, resultOf } from "./bulk-entries.ts";

/** Returns `false` if it must run again after the work that it has just started. */
export function place(context: BulkOperationsContext, call: Call, command: PlaceCommand): boolean {
  const { queues, keys, settled, range } = context;
  const { checks } = queues;
  const now = context.now();
  const ended = new Set<CachedKey>();
  const find = (image: EntryImage) => {
    const key = queues.values.refresh(keys.ofImage(image));
    // An interrupted run may have written this entry, whose alarm must fire only once.
    const awaitsAlarm = isExpired(image, now) && key.dueAlarm(now) !== null;
    if (key.isExpired(now) && !awaitsAlarm) ended.add(key);
    const { value, size, ends, alarms } = key;
    // Many small backup entries may each load a large existing value.
    if (key.bytes > LIGHT_VALUE_BYTES_MAX) key.unload();
    return { value, size, ends, alarms };
  };
  const plan = planRestore(command, range(), now, find, context.module(), checks.converter);
  if (plan === null) {
    settled(call, new Refusal("REJECTED", MALFORMED_ENTRY));
    return true;
  }
  if (plan.calls.length > 0) {
    addHookCalls(context, call, plan.calls, resultOf(plan.reply));
    return true;
  }
  for (const { key, value } of plan.taken) {
    const refusal =
      (command.isImport ? importRefusal(context.keyspace, context.module(), key, value) : null) ??
      checks.checkRestored(key, value);
    if (refusal === null) continue;
    settled(call, refusal);
    return true;
  }
  if (ended.size > 0) {
    for (const key of ended) queues.expire(key);
    queues.flush();
    return false;
  }
  const images = new Map(plan.taken.map((image) => [keys.ofImage(image), image]));
  const result = resultOf(plan.reply);
  applyBulk(
    context,
    [...images.keys()],
    call,
    () => result,
    (key, perKeyCall) => {
      const { value, size, ends, alarms } = images.get(key) as EntryImage;
      const terms = checks.isEnforcing ? checks.termsOf(queues.values.refresh(key).value) : null;
      if (terms !== null) checks.replaced(key, terms, value);
      key.add(perKeyCall);
      key.set(value, size);
      key.isFresh = true;
      key.endsAfter = ends;
      key.alarmsAfter = alarms;
    },
  );
  return true;
}

/** Logs each call as the hook event of a mutation that changes nothing. */
function addHookCalls(
  context: BulkOperationsContext,
  call: Call,
  calls: readonly EntryImage[],
  result: Result,
): void {
  const { queues, keys, observer, settled } = context;
  const first = calls[0] as EntryImage;
  if (isAnswered(context, call, keys.ofImage(first))) return;
  call.result = result;
  const keep = (writer: EntryWriter, image: EntryImage, commands: readonly Call[]) => {
    const { identity, version } = queues.values.refresh(keys.ofImage(image));
    const unchanged = { identity, version, load: 0, value: undefined, size: 0, endsAfter: 0 };
    writer.addMutation(unchanged, "keep", commands);
  };
  const write = (writer: EntryWriter) => {
    // The command has a mutation of its own, or its result would become that of an event.
    keep(writer, first, [call]);
    for (const image of calls) {
      keep(writer, image, []);
      writer.addSavedHook(image.value as Uint8Array);
    }
  };
  const onResult = (effect: unknown) => {
    if (observer()?.effect !== undefined) queues.hookQueue.announce(calls.length);
    const answer = effect === undefined ? result : (effect as readonly Answer[])[0];
    settled(call, typeof answer === "symbol" ? notYet() : answer);
  };
  queues.send({ call, write, onResult });
  queues.flush();
}
