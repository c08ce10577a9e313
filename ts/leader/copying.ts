/**
 * Gives the keys of a range that moves to another shard: all of them in the order of their hashes, and
 * then what has changed, pass by pass. A pass gives what changed since the one before it came by.
 */
import { COPIED_BYTES_MAX, TRANSFER_CHUNK_BYTES } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import { onceRead, type Soon } from "../native/pages.ts";
import type { ChangesRead, ChangesReply, ChunkRead, ChunkReply } from "../shard/requests.ts";
import { extended, type Trail, trailAfter, watermarkOf } from "../shard/trail.ts";

const HEAD_BYTES = 16;

interface Copied {
  readonly entries: Uint8Array;
  readonly count: number;
  /** The hash to go on from; 0 = none. */
  readonly next: number;
  readonly changes: number;
}

/** See the head of this file. */
export class Copying {
  private readonly engine: Pick<NativeEngine, "copyShard" | "shardStanding">;
  private readonly group: number;
  private readonly logged: () => number;
  /** For a node of an earlier release, which brings no trail. Another leader begins its pass anew. */
  private last: { readonly transfer: number; readonly trail: Trail } | null = null;

  constructor(
    engine: Pick<NativeEngine, "copyShard" | "shardStanding">,
    group: number,
    logged: () => number,
  ) {
    this.engine = engine;
    this.group = group;
    this.logged = logged;
  }

  /** Keys from a hash on, whenever they changed. */
  chunk(
    { transfer, cursor, bytes, trail: before }: ChunkRead,
    waits: boolean,
  ): Soon<ChunkReply | Refusal> {
    return onceRead(this.copy(transfer, 0, cursor, bytes, waits), (copied) => {
      if (copied instanceof Refusal) return copied;
      const { entries, count, next, changes } = copied;
      const trail = before && extended(before, next, changes);
      return { type: "chunk", entries, count, cursor: next || null, trail, logged: this.logged() };
    });
  }

  /** What changed after a watermark, or more of it. */
  changes(read: ChangesRead, waits: boolean): Soon<ChangesReply | Refusal> {
    const { transfer, bytes } = read;
    const before = read.trail ?? this.remembered(read);
    const page = this.copy(transfer, watermarkOf(before), before.cursor, bytes, waits);
    return onceRead(page, (copied) => {
      if (copied instanceof Refusal) return copied;
      const { entries, count, next, changes } = copied;
      const trail = extended(before, next, changes);
      if (read.trail === undefined) this.last = { transfer, trail };
      const watermark = watermarkOf(trail);
      const left = changes - watermark;
      return { type: "changes", entries, count, watermark, left, trail, logged: this.logged() };
    });
  }

  private remembered({ transfer, after }: ChangesRead): Trail {
    const { last } = this;
    const isSame = last?.transfer === transfer && watermarkOf(last.trail) === after;
    return isSame ? last.trail : trailAfter(after);
  }

  private copy(
    transfer: number,
    after: number,
    from: number,
    bytes: number,
    waits: boolean,
  ): Soon<Copied | Refusal> {
    const { engine, group } = this;
    const page = engine.copyShard(group, transfer, after, from, Math.max(1, bytes), waits);
    return onceRead(page, (copied) => {
      if (copied === null)
        return new Refusal("REJECTED", `transfer ${transfer} sends nothing from here`);
      // The largest value fits only behind few others.
      if (copied.length > COPIED_BYTES_MAX && bytes > TRANSFER_CHUNK_BYTES) {
        return this.copy(transfer, after, from, TRANSFER_CHUNK_BYTES, waits);
      }
      // Behind the hand-over there is no way back; one that has grown a little since still gets through.
      if (copied.length > COPIED_BYTES_MAX && engine.shardStanding(group)?.status === "copying") {
        const message = `a value takes about ${copied.length} bytes, too many to move: spread it over several keys`;
        return new Refusal("REJECTED", message);
      }
      return {
        entries: copied.subarray(HEAD_BYTES),
        count: copied.readUInt32LE(0),
        next: copied.readUInt32LE(4),
        changes: copied.readDoubleLE(8),
      };
    });
  }
}
