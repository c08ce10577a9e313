/** Idempotency keys: a repeated command returns its first result. */
import { createHash, hash } from "node:crypto";
import { withLegacyRules } from "../../../base/codec/legacy-rules.ts";
import { decodeValue, encodeBorrowed, encodeValue } from "../../../base/codec/value.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { EncodedResult, Refusal, type Result } from "../../../replica/machine/machine.ts";
import { type Outcome, RUN_AGAIN, readStoredResult } from "../../format/entry.ts";
import { type Sender, sessionIn } from "./senders.ts";

/**
 * Encoded result size of a command with an idempotency key. Shards retain these results and hand
 * all of them off in a split.
 */
const ID_RESULT_BYTES_MAX = 8 * 1024;

const NO_KEY = new Uint8Array(0);
const CHECKSUM_BYTES = 16;
/** The sizes of a lookup reply's header and of each session to evict. */
const HEAD_BYTES = 24;
const SESSION_BYTES = 16;
/** An acknowledgement that covers all requests, and so evicts a whole session. */
const ALL: number = 2 ** 53 - 1;

/** The shard in which to look up idempotency keys. */
interface IdContext {
  readonly engine: Pick<NativeEngine, "lookupId">;
  readonly group: number;
}

/**
 * A command's idempotency key. Key and id are hashed to a request number in a session that the
 * engine chooses (`crates/state/src/sessions/idempotency.rs`). The result is stored there, prefixed by a
 * checksum that detects reuse of the id with another argument.
 */
export class IdempotencyKey {
  /** The hash of key and id. */
  readonly request: number;
  private readonly checksum: Uint8Array;
  private readonly name: Uint8Array;
  private readonly argument: Uint8Array;
  /** The session that will store the result, or `null` if the command was already applied. */
  private session: Sender | null = null;

  constructor(key: Uint8Array, id: string, argument: Uint8Array) {
    const name = sha256(key, encodeBorrowed(id));
    this.request = name.readUIntBE(0, 6) * 16 + ((name[6] as number) >> 4);
    this.name = name;
    this.argument = argument;
    this.checksum = sha256(name, argument).subarray(0, CHECKSUM_BYTES);
  }

  /**
   * Returns the stored result, or `RUN_AGAIN` if there is none and the command must run. `senders`
   * is the next entry's session list.
   */
  find(
    { engine, group }: IdContext,
    key: Uint8Array,
    senders: Sender[],
  ): Result | typeof RUN_AGAIN {
    this.session = null;
    const info = engine.lookupId(group, key, this.request);
    if (info === null) return RUN_AGAIN;
    const end = forget(info, senders);
    if (info.length > end) return this.resultIn(readStoredResult(info.subarray(end)));
    this.session = sessionIn(senders, info.readDoubleLE(0), info.readDoubleLE(8));
    return RUN_AGAIN;
  }

  /** Whether the last lookup found no stored result. */
  get isNew(): boolean {
    return this.session !== null;
  }

  /** Returns a refusal if the result is too large to store. */
  validateResult(result: Result): Refusal | null {
    const bytes = result instanceof EncodedResult ? result.bytes.length : String(result).length;
    if (bytes <= ID_RESULT_BYTES_MAX) return null;
    const most = `the result of a command with an id may take ${ID_RESULT_BYTES_MAX} bytes at most`;
    return new Refusal("COMMAND_FAILED", `${most}, but this one takes ${bytes}. Return less data`);
  }

  /** The outcome to store for an executed command, if any. */
  outcome(result: Result): Outcome | null {
    const { session: sender, request, checksum } = this;
    // A failed command had no effect and may be retried.
    if (sender === null || result instanceof Refusal) return null;
    const bytes = result instanceof EncodedResult ? result.bytes : encodeValue(result);
    return { sender, request, result: new EncodedResult(Buffer.concat([checksum, bytes])) };
  }

  /** The checksum of this command as sent by a release that encoded Buffers as Uint8Arrays. */
  private legacyChecksum(): Uint8Array {
    const argument = withLegacyRules(() => encodeValue(decodeValue(this.argument)));
    return sha256(this.name, argument).subarray(0, CHECKSUM_BYTES);
  }

  private resultIn(kept: Result): Result {
    const { bytes } = kept as EncodedResult;
    const matches = (checksum: Uint8Array) => checksum.every((byte, at) => byte === bytes[at]);
    if (matches(this.checksum) || matches(this.legacyChecksum())) {
      return new EncodedResult(bytes.subarray(CHECKSUM_BYTES));
    }
    const message = "this id was already used on the key with a different argument";
    return new Refusal("REJECTED", message);
  }
}

/** Hashes via a string: a `Hash` object and an unpooled Buffer cost more than the hashing. */
function sha256(first: Uint8Array, second: Uint8Array): Buffer {
  // `crypto.hash` requires Node.js 20.12.
  if (hash === undefined) return createHash("sha256").update(first).update(second).digest();
  return Buffer.from(hash("sha256", Buffer.concat([first, second]), "binary"), "latin1");
}

/**
 * Evicts excess idempotency keys with the next entry. Called before a transfer, which carries all
 * stored keys along.
 */
export function evictIds({ engine, group }: IdContext, senders: Sender[]): void {
  const info = engine.lookupId(group, NO_KEY, 0);
  if (info !== null) forget(info, senders);
}

/** Evicts the sessions listed in a lookup reply and returns the offset after the list. */
function forget(info: Buffer, senders: Sender[]): number {
  const end = HEAD_BYTES + SESSION_BYTES * info.readDoubleLE(16);
  for (let at = HEAD_BYTES; at < end; at += SESSION_BYTES) {
    const [node, incarnation] = [info.readDoubleLE(at), info.readDoubleLE(at + 8)];
    sessionIn(senders, node, incarnation).acknowledged = ALL;
  }
  return end;
}
