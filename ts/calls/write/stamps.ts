/** The sender's side of the eviction fence (docs/internals/exactly-once.md). */
import { FLAG_STAMP, RECORD } from "../../replica/addon/frames.ts";

/**
 * Estimates cluster time for the stamps of commands. A wrong estimate costs a round trip but never
 * a duplicate.
 *
 * A client starts from its system clock. A member sends no stamps until a shard asks for them, which
 * happens only after that shard has evicted a member's session.
 */
export class StampClock {
  /** Cluster time minus the system clock, which unlike the steady clock advances during suspend. */
  private offsetMs: number | null;

  constructor(isClient: boolean) {
    this.offsetMs = isClient ? 0 : null;
  }

  /** The stamp for new commands, in Unix seconds, or 0 for none. */
  now(): number {
    return this.offsetMs === null ? 0 : ((this.offsetMs + Date.now()) / 1000) >>> 0;
  }

  /** Continues from a stamp that a shard has reported. */
  adopt(stamp: number): void {
    this.offsetMs = Math.ceil(stamp * 1000 - Date.now());
  }
}

/** The stamp of a command record, or 0 if it has none. */
export function stampOf(record: Uint8Array): number {
  const view = new DataView(record.buffer, record.byteOffset, record.length);
  const isStamped = (view.getUint32(RECORD.key * 4, true) & FLAG_STAMP) !== 0;
  return isStamped ? view.getUint32(record.length - 4, true) : 0;
}

/** Copies a command record, adding or replacing its stamp. */
export function withStamp(record: Uint8Array, stamp: number): Uint8Array {
  const words = new Uint32Array(record.length / 4 + (stampOf(record) === 0 ? 1 : 0));
  const copy = new Uint8Array(words.buffer);
  copy.set(record);
  words[RECORD.length] = copy.length;
  words[RECORD.key] = (words[RECORD.key] as number) | FLAG_STAMP;
  words[words.length - 1] = stamp;
  return copy;
}
