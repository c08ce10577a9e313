/** Reads the keys of a range that is moving to another shard. */
import { COPIED_BYTES_MAX, TRANSFER_CHUNK_BYTES } from "../../../base/limits.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import { advanceProgress, progressAfter, watermarkOf } from "../../protocol/copy-progress.ts";
import type {
  ChangesRead,
  ChangesReply,
  ChunkRead,
  ChunkReply,
  SpooledKeys,
} from "../../protocol/requests.ts";
import type { LocalSpool } from "../shard-context.ts";

const HEAD_BYTES = 16;

interface CopyBatch {
  readonly entries: Uint8Array;
  readonly spooled?: SpooledKeys;
  readonly count: number;
  /** The hash at which to continue, or 0 at the end. */
  readonly next: number;
  readonly changes: number;
}

/**
 * Serves a range copy: first all keys in hash order, then repeated passes over the keys that
 * changed since the previous pass.
 */
export class RangeCopy {
  private readonly engine: Pick<NativeEngine, "copyShard">;
  private readonly group: number;
  private readonly spool: LocalSpool;
  private readonly logged: () => number;

  constructor(
    engine: Pick<NativeEngine, "copyShard">,
    group: number,
    spool: LocalSpool,
    logged: () => number,
  ) {
    this.spool = spool;
    this.engine = engine;
    this.group = group;
    this.logged = logged;
  }

  /** Reads a page of the initial copy. */
  chunk(read: ChunkRead, waits: boolean): MaybePromise<ChunkReply | Refusal> {
    return andThen(this.copy(read, 0, read.cursor, waits), (copied) => {
      if (copied instanceof Refusal) return copied;
      const { next, changes, ...keys } = copied;
      const trail = read.trail && advanceProgress(read.trail, next, changes);
      return { type: "chunk", ...keys, cursor: next || null, trail, logged: this.logged() };
    });
  }

  /** Reads a page of the keys that changed after a watermark. */
  changes(read: ChangesRead, waits: boolean): MaybePromise<ChangesReply | Refusal> {
    const before = read.trail ?? progressAfter(read.after);
    const page = this.copy(read, watermarkOf(before), before.cursor, waits);
    return andThen(page, (copied) => {
      if (copied instanceof Refusal) return copied;
      const { next, changes, ...keys } = copied;
      const trail = advanceProgress(before, next, changes);
      const watermark = watermarkOf(trail);
      const left = changes - watermark;
      return { type: "changes", ...keys, watermark, left, trail, logged: this.logged() };
    });
  }

  private copy(
    read: ChunkRead | ChangesRead,
    after: number,
    from: number,
    waits: boolean,
  ): MaybePromise<CopyBatch | Refusal> {
    const { engine, group } = this;
    const { transfer, bytes } = read;
    const page = engine.copyShard(group, transfer, after, from, Math.max(1, bytes), waits);
    return andThen(page, (copied) => {
      if (copied === null)
        return new Refusal("REJECTED", `transfer ${transfer} sends nothing from here`);
      const keys = {
        entries: copied.subarray(HEAD_BYTES),
        count: copied.readUInt32LE(0),
        next: copied.readUInt32LE(4),
        changes: copied.readDoubleLE(8),
      };
      if (copied.length <= COPIED_BYTES_MAX) return keys;
      // With fewer other keys before it, a large value may still fit in one message.
      if (bytes > TRANSFER_CHUNK_BYTES && copied.length - bytes <= COPIED_BYTES_MAX) {
        return this.copy({ ...read, bytes: TRANSFER_CHUNK_BYTES }, after, from, waits);
      }
      const spooled = { handle: this.spool.hold(keys.entries) };
      return { ...keys, entries: new Uint8Array(0), spooled };
    });
  }
}
