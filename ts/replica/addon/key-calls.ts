/** Fast paths for the engine calls made once per uncached key. */
import { copyBytes } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import { KEY_BYTES_MAX } from "../../base/limits.ts";
import type { Binding } from "./binding.ts";
import type { KeyHash, NativeShardSummary } from "./engine-types.ts";
import { callNativeAsync, fromNativeError } from "./errors.ts";
import { FetchQueue } from "./fetch-queue.ts";

/** Scratch buffer: holds the key before a call and the result after it. */
const memory = new ArrayBuffer(KEY_BYTES_MAX);
const bytes = new Uint8Array(memory);
const view = new DataView(memory);
const NO_KEY = new Uint8Array(0);

type KeyCall<Result> = (number: number, bytes: Uint8Array, keyLength: number) => Result;

function invoke<Result>(call: KeyCall<Result>, number: number, key: Uint8Array): Result {
  // Not `instanceof`: a Buffer may come from another realm.
  if (key?.BYTES_PER_ELEMENT !== 1 || key.length > KEY_BYTES_MAX) {
    throw new RaftKVError(
      "INVALID_ARGUMENT",
      `key must be a byte array of at most ${KEY_BYTES_MAX} bytes`,
    );
  }
  copyBytes(key, key.length, bytes, 0);
  try {
    return call(number, bytes, key.length);
  } catch (error) {
    throw fromNativeError(error);
  }
}

/** The per-key methods of `NativeEngine`. See also `crates/addon/src/key_calls.rs`. */
export class KeyCalls {
  readonly #hash: KeyCall<boolean>;
  readonly #summary: KeyCall<boolean>;
  readonly #findForCommand: KeyCall<number | Buffer>;
  readonly #findForQuery: KeyCall<number | Buffer>;
  readonly #fetches: FetchQueue;

  constructor(native: Binding.NativeEngine) {
    this.#hash = native.keyHasher();
    this.#summary = native.summaryFinder();
    this.#findForCommand = native.recordFinder(false);
    this.#findForQuery = native.recordFinder(true);
    this.#fetches = new FetchQueue({
      isReadable: (group, key) => this.tryFindRecord(group, key) !== false,
      awaitKey: (group, key) => callNativeAsync(() => native.fetchRecord(group, key)),
    });
  }

  hashKey(keyspace: number, key: Uint8Array): KeyHash | null {
    if (!invoke(this.#hash, keyspace, key)) return null;
    return {
      hash: view.getUint32(0, true),
      fingerprint: view.getUint32(4, true),
      group: view.getUint32(8, true) || null,
    };
  }

  shardSummary(group: number): NativeShardSummary | null {
    if (!invoke(this.#summary, group, NO_KEY)) return null;
    return {
      start: view.getFloat64(0, true),
      end: view.getFloat64(8, true),
      time: view.getFloat64(16, true),
      applied: view.getFloat64(24, true),
      keys: view.getFloat64(32, true),
      size: view.getFloat64(40, true),
    };
  }

  tryFindRecord(group: number, key: Uint8Array, isQuery = false): Uint8Array | null | false {
    const found = invoke(isQuery ? this.#findForQuery : this.#findForCommand, group, key);
    if (typeof found !== "number") return found;
    if (found < 0) return false;
    return found === 0 ? null : new Uint8Array(memory, 0, found);
  }

  fetchRecord(group: number, key: Uint8Array): Promise<"stuck" | undefined> {
    return this.#fetches.fetch(group, key);
  }
}
