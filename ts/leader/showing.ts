/** Notes what the leader hook is to be shown of a line's commands, and shows it once they are committed. */
import { decodeValue, encodeValue, isPrimitive } from "../codec/value.ts";
import { EncodedResult } from "../machine/machine.ts";
import { type Alarms, dueOf, withAlarms } from "../shard/alarms.ts";
import type { ShardObserver } from "../shard/observer.ts";
import type { Checkpoint } from "./checkpoint.ts";
import type { LiveKey } from "./live-key.ts";
import { type Shown, valuesOf } from "./shown.ts";
import { type Call, encodedArgument, readArgument } from "./tickets.ts";

/** What the leader hook is shown of the command that ran last; the key's value was noted since. */
export function shownOf(
  key: LiveKey,
  call: Call,
  before: Uint8Array | null,
  former: unknown,
  sizeBefore: number,
  endsBefore: number,
  alarmsBefore: Alarms | null,
): Shown {
  const { parts, size: sizeAfter, value, checkpoint, endsAfter: ends, alarmsAfter: alarms } = key;
  const endsAfter = dueOf(ends, alarms);
  const argument = shownArgument(call);
  const shown = (change: Shown["change"], content: Shown["content"] = null): Shown => {
    return { argument, before, sizeBefore, sizeAfter, endsAfter, change, content };
  };
  if (value === undefined) return shown(former === undefined ? "keep" : "delete");
  // An alarm that rings was taken from the others before its function ran.
  const areSame =
    key.rung === null && alarms === alarmsBefore && (alarms === null || endsBefore === ends);
  if (isPrimitive(value) && Object.is(value, former) && sizeBefore === sizeAfter && areSame) {
    return shown(endsBefore === ends ? "keep" : "renew");
  }
  if (parts !== null) return shown("part", { isWhole: false, pieces: parts.takeChanges() });
  const encoded = isPrimitive(value)
    ? encodeValue(value)
    : (checkpoint as Checkpoint).encoded.slice();
  return shown("set", alarms === null ? encoded : withAlarms(encoded, ends, alarms));
}

/** Of a command on all keys it is that which each key gets. */
function shownArgument(call: Call): Uint8Array {
  return call.isSwept ? encodeValue(readArgument(call)) : encodedArgument(call);
}

/** How many commands of a line that the leader hook hears of have changed the key. */
export function changesIn(line: readonly Call[]): number {
  return line.filter(({ shown }) => shown !== null && shown.change !== "keep").length;
}

/** Shows a command that took effect. */
export function showCommand(
  observer: ShardObserver | null,
  key: LiveKey,
  call: Call,
  shown: Shown,
): void {
  const { result } = call;
  const [before, after] = valuesOf(shown, key.view);
  if (shown.content instanceof Uint8Array) key.view = null;
  if (observer === null || observer.effect !== undefined) return;
  const { sizeBefore, sizeAfter } = shown;
  const value = result instanceof EncodedResult ? decodeValue(result.bytes) : result;
  const ret = call.isSwept ? undefined : value;
  try {
    if (key.rung !== null) {
      observer.rang?.(before, sizeBefore, key.key, key.rung, after, sizeAfter);
      return;
    }
    observer.committed(before, sizeBefore, key.key, readArgument(call), ret, after, sizeAfter);
  } catch (thrown) {
    observer.hookFailed(thrown);
  }
  observer.changed();
}

/** Shows that the life of a key's value has ended. */
export function showEnd(observer: ShardObserver | null, key: LiveKey): void {
  if (observer?.effect !== undefined) return;
  try {
    observer?.expired?.(key.value, key.size, key.key);
  } catch (thrown) {
    observer?.hookFailed(thrown);
  }
}
