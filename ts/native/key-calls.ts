/** What the engine is asked for each key that is not in use; `crates/addon/src/key_calls.rs` says how, and why so. */
import { copyBytes } from "../codec/writer.ts";
import { RaftKVError } from "../errors.ts";
import { KEY_BYTES_MAX } from "../limits.ts";
import type { Binding } from "./binding.ts";
import type { KeyHash } from "./engine-types.ts";
import { typedAsync, typedError } from "./failures.ts";

/** Has the key, and then the answer. */
const memory = new ArrayBuffer(KEY_BYTES_MAX);
const bytes = new Uint8Array(memory);
const view = new DataView(memory);

/** For how many milliseconds a key that comes from the disk is looked for in each turn of the event loop. */
const LOOKS_MS = 0.3;
/** Where that was in vain, so many further keys are left to threads at once. */
const UNLOOKED_KEYS = 16;
/** Taken now: a test may fake timers. */
const { setImmediate } = globalThis;

type KeyCall<Answer> = (number: number, bytes: Uint8Array, keyLength: number) => Answer;

function ask<Answer>(call: KeyCall<Answer>, number: number, key: Uint8Array): Answer {
  // Not `instanceof`: a Buffer may be of another realm.
  if (key?.BYTES_PER_ELEMENT !== 1 || key.length > KEY_BYTES_MAX) {
    throw new RaftKVError("INVALID_ARGUMENT", `a key is up to ${KEY_BYTES_MAX} bytes`);
  }
  copyBytes(key, key.length, bytes, 0);
  try {
    return call(number, bytes, key.length);
  } catch (error) {
    throw typedError(error);
  }
}

/** See the head of this file, and the functions of these names that an engine has. */
export class KeyCalls {
  readonly #native: Binding.NativeEngine;
  readonly #hash: KeyCall<boolean>;
  readonly #findForCommand: KeyCall<number | Buffer>;
  readonly #findForQuery: KeyCall<number | Buffer>;
  #unlooked = 0;

  constructor(native: Binding.NativeEngine) {
    this.#native = native;
    this.#hash = native.keyHasher();
    this.#findForCommand = native.recordFinder(false);
    this.#findForQuery = native.recordFinder(true);
  }

  hashKey(keyspace: number, key: Uint8Array): KeyHash | null {
    if (!ask(this.#hash, keyspace, key)) return null;
    return {
      hash: view.getUint32(0, true),
      fingerprint: view.getUint32(4, true),
      group: view.getUint32(8, true) || null,
    };
  }

  findRecordNow(group: number, key: Uint8Array, isQuery = false): Uint8Array | null | false {
    const found = ask(isQuery ? this.#findForQuery : this.#findForCommand, group, key);
    if (typeof found !== "number") return found;
    if (found < 0) return false;
    return found === 0 ? null : new Uint8Array(memory, 0, found);
  }

  /** On Linux the look that failed has set the disk to work: a quick one is done before a thread could say so. */
  async fetchRecord(group: number, key: Uint8Array): Promise<void> {
    if (this.#unlooked > 0) this.#unlooked--;
    else if (await this.#comesSoon(group, key)) return;
    else this.#unlooked = UNLOOKED_KEYS;
    await typedAsync(() => this.#native.fetchRecord(group, key));
  }

  async #comesSoon(group: number, key: Uint8Array): Promise<boolean> {
    const end = process.uptime() + LOOKS_MS / 1000;
    do {
      await new Promise((resolve) => setImmediate(resolve));
      if (this.findRecordNow(group, key) !== false) return true;
    } while (process.uptime() < end);
    return false;
  }
}
