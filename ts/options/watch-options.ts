/** What changes a program wants to follow. */
import { type Key, type KeyIdentity, keyIdentity, writeKey } from "../codec/key.ts";
import { Writer } from "../codec/writer.ts";
import { placeIn } from "../feeds/token.ts";
import type { WatchPlan } from "../feeds/watch.ts";
import { checkOptions, invalidOption, judged } from "../option-values.ts";

/** What changes are wanted, and from when on. */
export interface WatchOptions<K = unknown> {
  /** Only those of these keys. */
  readonly keys?: readonly K[] | undefined;
  /** Are the values that are there to come first, each as a change of its own? Default: only what comes. */
  readonly present?: boolean | undefined;
  /** `token` of an earlier watch: goes on behind what that gave. */
  readonly from?: string | undefined;
  /** Ends the watch. */
  readonly signal?: AbortSignal | undefined;
}

/** The options, judged. @throws `INVALID_OPTION`, `INVALID_KEY` */
export function checkWatchOptions(options: unknown, keyspace: string): WatchPlan {
  return judged("INVALID_OPTION", "The options of a watch", () => planOf(options, keyspace));
}

function planOf(options: unknown, keyspace: string): WatchPlan {
  checkOptions("option of a watch", options, ["keys", "present", "from", "signal"]);
  const { keys, present = false, from, signal } = options as WatchOptions;
  if (keys !== undefined && !Array.isArray(keys)) throw invalidOption("keys", keys, "an array");
  if (typeof present !== "boolean") throw invalidOption("present", present, "true or false");
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalidOption("signal", signal, "an AbortSignal");
  }
  const place = from === undefined || from === "" ? null : placeIn(from, keyspace);
  return { keys: keys === undefined ? null : encodedKeys(keys), present, from: place, signal };
}

function encodedKeys(keys: readonly unknown[]): ReadonlyMap<KeyIdentity, Uint8Array> {
  const writer = new Writer(256);
  return new Map(
    // Not `map`, which passes over holes.
    Array.from(keys, (key) => {
      writer.reset();
      writeKey(writer, key);
      return [keyIdentity(key as Key), writer.copy()];
    }),
  );
}
