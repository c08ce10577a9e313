/** Counts the keys that one step of a command on all keys has changed or failed on. */
import { encodeToScratch, encodeValue, isPrimitive } from "../../../base/codec/value.ts";
import type { KeyFailure } from "../../../base/errors.ts";
import { BULK_FAILURES_MAX, MUTATION_BYTES_MAX } from "../../../base/limits.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey, Savepoint } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import type { BulkCounts } from "../../protocol/requests.ts";
import { hookImageBytes } from "../hooks/images.ts";
import { discardBatch, unstorable } from "./executor.ts";

/**
 * The counts are part of the step's result, which is written in the same entry as the keys. A value
 * that cannot be stored must therefore be refused here, before anything is written.
 */
export class BulkTally {
  /** The first failure, with the exception that only this node has. */
  firstRefusal: Refusal | null = null;
  /** Whether the step must end before the key at this index of its page. */
  readonly endsBefore: (at: number) => boolean;
  private changed = 0;
  private failed = 0;
  private readonly failures: KeyFailure[] = [];

  constructor(endsBefore: (at: number) => boolean) {
    this.endsBefore = endsBefore;
  }

  get counts(): BulkCounts {
    return { changed: this.changed, failed: this.failed, failures: this.failures };
  }

  /** Counts the effect of `run`, which executes `call` on a loaded key with an empty batch. */
  count(key: CachedKey, call: Call, run: () => void): void {
    const { size, endsAfter, alarmsAfter } = key;
    // A command may return its value unchanged or mutate it in place. Only the bytes tell which.
    const before = encodeValue(key.value);
    run();
    try {
      const differs = key.isChanged && Buffer.compare(before, storableBytes(key, call)) !== 0;
      const isKept = key.size === size && key.endsAfter === endsAfter;
      if (differs || !isKept || key.alarmsAfter !== alarmsAfter) this.changed++;
    } catch (thrown) {
      discardBatch(key, unstorable(thrown));
    }
    if (call.result instanceof Refusal) this.countFailure(key, call.result);
  }

  /** Undoes a key's change, because a unique index refuses it. */
  refuse(key: CachedKey, refusal: Refusal): void {
    if (key.first?.result instanceof Refusal) return;
    discardBatch(key, refusal);
    this.changed--;
    this.countFailure(key, refusal);
  }

  private countFailure({ key }: CachedKey, refusal: Refusal): void {
    this.firstRefusal ??= refusal;
    if (++this.failed <= BULK_FAILURES_MAX) this.failures.push({ key, message: refusal.message });
  }
}

/** Borrows the key's new value, encoded. Throws if it cannot be encoded or is too large to write. */
function storableBytes(key: CachedKey, { hookImage }: Call): Uint8Array {
  if (!isPrimitive(key.value)) key.capture();
  const { chunked, isFresh, value, savepoint } = key;
  const scratch = isFresh ? encodeToScratch(value) : null;
  const whole = scratch?.bytes.subarray(0, scratch.length) ?? (savepoint as Savepoint).encoded;
  // A hook image has taken the changed chunks.
  const taken = hookImage === null ? 0 : hookImageBytes(hookImage);
  const bytes = chunked === null ? whole.length : chunked.bytesChanged + taken;
  if (bytes <= MUTATION_BYTES_MAX) return whole;
  throw new RangeError(`the value takes ${bytes} bytes; the limit is ${MUTATION_BYTES_MAX}`);
}
