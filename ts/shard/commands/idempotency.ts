/** Idempotency keys: a repeated command returns its first result. */
import { hash } from "node:crypto";
import { encodeBorrowed, encodeValue } from "../../base/codec/value.ts";
import { EncodedResult, Refusal, type Result } from "../../replica/machine/machine.ts";
import type { NewId } from "../format/entry.ts";

/** Encoded result size of a command with an idempotency key. Shards keep these results in memory. */
const ID_RESULT_BYTES_MAX = 8 * 1024;

/** The size of the hash by which a shard knows an id. */
export const ID_NAME_BYTES = 8;
const CHECKSUM_BYTES = 8;

/**
 * A command's idempotency key. The shard stores a *reply* under the hash of key and id: the result,
 * prefixed by a checksum that detects reuse of the id with another argument.
 */
export class IdempotencyKey {
  /** The hash of key and id. */
  readonly name: Uint8Array;
  /** Its first 52 bits. */
  readonly request: number;
  /** Whether the last lookup let the command run. */
  isNew = false;
  private readonly checksum: Uint8Array;

  constructor(key: Uint8Array, id: string, argument: Uint8Array) {
    const name = sha256(key, encodeBorrowed(id));
    this.request = name.readUIntBE(0, 6) * 16 + ((name[6] as number) >> 4);
    this.name = name;
    this.checksum = sha256(name, argument);
  }

  /** Returns a refusal if the result is too large to store. */
  validateResult(result: Result): Refusal | null {
    const bytes = result instanceof EncodedResult ? result.bytes.length : String(result).length;
    if (bytes <= ID_RESULT_BYTES_MAX) return null;
    const most = `the result of a command with an id may take ${ID_RESULT_BYTES_MAX} bytes at most`;
    return new Refusal("COMMAND_FAILED", `${most}, but this one takes ${bytes}. Return less data`);
  }

  /** What to store for an executed command, if anything. */
  record(result: Result): NewId | null {
    // A failed command had no effect and may be retried.
    if (!this.isNew || result instanceof Refusal) return null;
    const bytes = result instanceof EncodedResult ? result.bytes : encodeValue(result);
    const reply = Buffer.concat([this.checksum.subarray(0, CHECKSUM_BYTES), bytes]);
    return { name: this.name.subarray(0, ID_NAME_BYTES), reply };
  }

  /** The answer to a repeat, given the stored reply. */
  resultIn(reply: Uint8Array): Result {
    const stored = reply.subarray(0, CHECKSUM_BYTES);
    if (stored.every((byte, at) => byte === this.checksum[at]))
      return new EncodedResult(reply.subarray(CHECKSUM_BYTES));
    const message = "this id was already used on the key with a different argument";
    return new Refusal("REJECTED", message);
  }
}

/** Hashes via a string: a `Hash` object and an unpooled Buffer cost more than the hashing. */
function sha256(first: Uint8Array, second: Uint8Array): Buffer {
  return Buffer.from(hash("sha256", Buffer.concat([first, second]), "binary"), "latin1");
}
