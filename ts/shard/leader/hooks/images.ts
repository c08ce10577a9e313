/** Captures before and after images of commands, and passes them to the leader hook on commit. */
import { copyValue, decodeValue, encodeValue, isPrimitive } from "../../../base/codec/value.ts";
import { EncodedResult } from "../../../replica/machine/machine.ts";
import type { CachedKey, Savepoint } from "../../cache/cached-key.ts";
import type { HookView } from "../../cache/hook-view.ts";
import { type Call, encodedArgument, type HookImage, readArgument } from "../../commands/calls.ts";
import {
  type Alarms,
  decodeStoredValue,
  encodeExpiryField,
  withAlarms,
} from "../../module/alarms.ts";
import type { ShardObserver } from "../../module/observer.ts";

/** Builds the hook image of the last command. The key's value must have been captured. */
export function hookImageOf(
  key: CachedKey,
  call: Call,
  before: Uint8Array | null,
  former: unknown,
  sizeBefore: number,
  endsBefore: number,
  alarmsBefore: Alarms | null,
): HookImage {
  const { chunked, size: sizeAfter, value, savepoint, endsAfter: ends, alarmsAfter: alarms } = key;
  const endsAfter = encodeExpiryField(ends, alarms);
  const argument = hookArgument(call);
  const hookImage = (
    change: HookImage["change"],
    content: HookImage["content"] = null,
  ): HookImage => {
    return { argument, before, sizeBefore, sizeAfter, endsAfter, change, content };
  };
  if (value === undefined) return hookImage(former === undefined ? "keep" : "delete");
  // A firing alarm was removed from the list before its handler ran.
  const areSame =
    key.firedAlarm === null && alarms === alarmsBefore && (alarms === null || endsBefore === ends);
  if (isPrimitive(value) && Object.is(value, former) && sizeBefore === sizeAfter && areSame) {
    return hookImage(endsBefore === ends ? "keep" : "renew");
  }
  if (chunked !== null)
    return hookImage("part", { replacesAll: false, chunks: chunked.takeChanges() });
  const encoded = isPrimitive(value)
    ? encodeValue(value)
    : (savepoint as Savepoint).encoded.slice();
  return hookImage("set", alarms === null ? encoded : withAlarms(encoded, ends, alarms));
}

/** The encoded argument. For a bulk command, this is the argument that each key receives. */
function hookArgument(call: Call): Uint8Array {
  return call.hasNoCaller ? encodeValue(readArgument(call)) : encodedArgument(call);
}

/** Counts the commands that changed the key, in a batch with hook events. */
export function changesIn(batch: readonly Call[]): number {
  return batch.filter(({ hookImage }) => hookImage !== null && hookImage.change !== "keep").length;
}

/** Calls the hook for a committed command or alarm. */
export function notifyCommand(
  observer: ShardObserver | null,
  key: CachedKey,
  call: Call,
  hookImage: HookImage,
): void {
  const { result } = call;
  const [before, after] = valuesOf(hookImage, key.hookView);
  if (hookImage.content instanceof Uint8Array) key.hookView = null;
  if (observer === null || observer.effect !== undefined) return;
  const { sizeBefore, sizeAfter } = hookImage;
  const value = result instanceof EncodedResult ? decodeValue(result.bytes) : result;
  const ret = call.hasNoCaller ? undefined : value;
  try {
    if (key.firedAlarm !== null) {
      observer.alarmFired?.(before, sizeBefore, key.key, key.firedAlarm, after, sizeAfter);
      return;
    }
    observer.committed(before, sizeBefore, key.key, readArgument(call), ret, after, sizeAfter);
  } catch (thrown) {
    observer.hookFailed(thrown);
  }
}

/** Calls the hook for a committed expiry. */
export function notifyExpiry(observer: ShardObserver | null, key: CachedKey): void {
  if (observer?.effect !== undefined) return;
  try {
    observer?.expired?.(copyValue(key.value), key.size, key.key);
  } catch (thrown) {
    observer?.hookFailed(thrown);
  }
}

/** The approximate size of a hook image. */
export function hookImageBytes({ argument, before, content }: HookImage): number {
  const after = content instanceof Uint8Array ? [content] : content?.chunks.map(([, it]) => it);
  return [argument, before, ...(after ?? [])].reduce((sum, part) => sum + (part?.length ?? 0), 0);
}

/** Decodes the before and after images. Those of a chunked value come from `view`. */
function valuesOf(
  { before, change, content }: HookImage,
  view: HookView | null,
): [unknown, unknown] {
  if (content !== null && !(content instanceof Uint8Array))
    return view?.follow(content.chunks) ?? [undefined, undefined];
  const former = before === null ? view?.value : decodeValue(before);
  if (change === "keep" || change === "renew") return [former, former];
  if (change === "delete" || content === null) return [former, undefined];
  return [former, decodeStoredValue(content)];
}
