/**
 * Gives the keys of a range that moves to another shard: all of them in the order of their hashes, and
 * then what has changed, pass by pass. A pass gives what changed since the one before it began.
 */
import { COPIED_BYTES_MAX } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import type { ChangesRead, ChangesReply, ChunkRead, ChunkReply } from "../shard/requests.ts";

const HEAD_BYTES = 16;

interface Pass {
  readonly transfer: number;
  /** What changed after this is given. */
  readonly after: number;
  /** How often keys had changed when the pass began. */
  readonly since: number;
  /** The hash to go on from. */
  next: number;
}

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
  /** The pass over changes that is under way. Another leader begins it anew. */
  private pass: Pass | null = null;

  constructor(engine: Pick<NativeEngine, "copyShard" | "shardStanding">, group: number) {
    this.engine = engine;
    this.group = group;
  }

  /** Keys from a hash on, whenever they changed. */
  chunk({ transfer, cursor, bytes }: ChunkRead): ChunkReply | Refusal {
    const copied = this.copy(transfer, 0, cursor, bytes);
    if (copied instanceof Refusal) return copied;
    const { entries, count, next } = copied;
    return { type: "chunk", entries, count, cursor: next === 0 ? null : next };
  }

  /** What changed after a watermark, or more of it. */
  changes({ transfer, after, bytes }: ChangesRead): ChangesReply | Refusal {
    const { pass } = this;
    const isSame = pass?.transfer === transfer && pass.after === after;
    const copied = this.copy(transfer, after, isSame ? pass.next : 0, bytes);
    if (copied instanceof Refusal) return copied;
    const { entries, count, next, changes } = copied;
    const since = isSame ? pass.since : changes;
    this.pass = next === 0 ? null : { transfer, after, since, next };
    const watermark = next === 0 ? since : after;
    return { type: "changes", entries, count, watermark, left: changes - watermark };
  }

  private copy(transfer: number, after: number, from: number, bytes: number): Copied | Refusal {
    const { engine, group } = this;
    const copied = engine.copyShard(group, transfer, after, from, Math.max(1, bytes));
    if (copied === null)
      return new Refusal("REJECTED", `transfer ${transfer} sends nothing from here`);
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
  }
}
