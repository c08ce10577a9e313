/** Validates the options of `watch`. */
import { type Key, type KeyIdentity, keyIdentity, writeKey } from "../../base/codec/key.ts";
import { Writer } from "../../base/codec/writer.ts";
import { checkOptions, invalidOption, optionError, validateInput } from "../../base/validation.ts";
import { decodeToken } from "../../calls/watch/token.ts";
import type { WatchPlan } from "../../calls/watch/watch.ts";
import { boundsOfPrefix, type PrefixOf } from "./list-options.ts";

/** Options of `Keyspace.watch`. */
export interface WatchOptions<K = unknown, Selected = Key> {
  /** Watches only these keys. Default: all keys. */
  readonly keys?: readonly K[] | undefined;
  /** Watches only the keys with this prefix, as a listing selects them. It needs no index. */
  readonly prefix?: PrefixOf<Selected> | undefined;
  /** Yields each existing value as a change first. Default false. */
  readonly present?: boolean | undefined;
  /** The `token` of an earlier watch. Resumes after the last change that it delivered. */
  readonly from?: string | undefined;
  /** Aborts the watch. */
  readonly signal?: AbortSignal | undefined;
}

/** Validates the options and encodes the keys. @throws `INVALID_OPTION`, `INVALID_KEY` */
export function checkWatchOptions(options: unknown, keyspace: string): WatchPlan {
  return validateInput("INVALID_OPTION", "The options of a watch", () => planOf(options, keyspace));
}

function planOf(options: unknown, keyspace: string): WatchPlan {
  checkOptions(options, ["keys", "prefix", "present", "from", "signal"], "option of a watch");
  const { keys, prefix, present = false, from, signal } = options as WatchOptions;
  if (keys !== undefined && !Array.isArray(keys)) throw invalidOption("keys", keys, "an array");
  if (keys !== undefined && prefix !== undefined)
    throw optionError("A watch takes either keys or a prefix. Start one watch for each.");
  if (typeof present !== "boolean") throw invalidOption("present", present, "true or false");
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalidOption("signal", signal, "an AbortSignal");
  }
  const place = from === undefined || from === "" ? null : decodeToken(from, keyspace);
  return {
    keys: keys === undefined ? null : encodedKeys(keys),
    prefix:
      prefix === undefined
        ? undefined
        : { ...boundsOfPrefix(prefix), length: prefix.length, identity: keyIdentity(prefix) },
    present,
    from: place,
    signal,
  };
}

function encodedKeys(keys: readonly unknown[]): ReadonlyMap<KeyIdentity, Uint8Array> {
  const writer = new Writer(256);
  return new Map(
    // `map` would skip holes.
    Array.from(keys, (key) => {
      writer.reset();
      writeKey(writer, key);
      return [keyIdentity(key as Key), writer.copy()];
    }),
  );
}
