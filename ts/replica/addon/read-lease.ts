/** Reads a read lease from the memory that the engine shares. */

/** The 64-bit cells of the memory. See `crates/engine/src/shards/read_lease.rs`. */
export const READ_LEASE_CELL = {
  applied: 1,
  floor: 2,
  horizon: 3,
  start: 4,
  end: 5,
  marks: 6,
} as const;
/** The number of a follower's marks; a client has more. A key's slot is its hash modulo this. */
export const READ_LEASE_SLOTS = 2048;

const { applied: APPLIED, floor: FLOOR, horizon: HORIZON } = READ_LEASE_CELL;
const { start: START, end: END, marks: MARKS } = READ_LEASE_CELL;

/** The reasons for having no lease, by the number in the memory's second word. */
const NO_LEASE = [
  "pending",
  "writeHeavy",
  "late",
  "version",
  "unsupported",
  "closed",
  "tooManyHolders",
] as const;

/**
 * Why a key cannot be read locally: it has an unapplied entry ("written"), the shard does not own
 * it ("moved"), or there is no lease.
 */
export type ReadObstacle = "written" | "moved" | (typeof NO_LEASE)[number];

/**
 * Decides whether a holder's copy of a key is current.
 *
 * To read a key, take `stamp`, fetch the value, and use it if `covers` then returns true. The value
 * can be cached with its stamp, and used for as long as `covers` returns true.
 */
export class ReadLease {
  /** The lease clock at the last call of `covers` or `isRunning`. */
  tick = 0;
  private readonly words: Int32Array;
  private readonly cells: Float64Array;
  private readonly slotMask: number;
  private readonly clock: () => number;

  constructor(memory: ArrayBuffer, clock: () => number) {
    this.words = new Int32Array(memory, 0, 2);
    this.cells = new Float64Array(memory);
    this.slotMask = this.cells.length - MARKS - 1;
    this.clock = clock;
  }

  /** A follower's applied position. Read it before fetching a value. */
  get stamp(): number {
    return this.cells[APPLIED] as number;
  }

  /** The time (Unix ms) that the shard does not pass during the lease. Read it after `covers`. */
  get horizon(): number {
    // A release clears the cell, possibly just after `covers` has returned true.
    return this.cells[HORIZON] || Number.POSITIVE_INFINITY;
  }

  isRunning(): boolean {
    // The atomic load orders the plain ones after it.
    const until = Atomics.load(this.words, 0);
    this.tick = this.clock();
    return this.tick < until;
  }

  /** Whether the lease runs, the shard owns the hash, and no entry after `stamp` changes it. */
  covers(hash: number, stamp: number): boolean {
    const { cells } = this;
    return (
      this.isRunning() &&
      (cells[MARKS + (hash & this.slotMask)] as number) <= stamp &&
      (cells[FLOOR] as number) <= stamp &&
      this.owns(hash)
    );
  }

  /** Like `covers`, for all keys of the shard that owns this hash. */
  coversShard(hash: number, stamp: number): boolean {
    const { cells } = this;
    if (!this.covers(hash, stamp)) return false;
    for (let at = MARKS; at < cells.length; at++) if ((cells[at] as number) > stamp) return false;
    return true;
  }

  /** The likely reason why `covers` has just returned false. */
  obstacle(hash: number): ReadObstacle {
    const { words } = this;
    if (this.tick >= Atomics.load(words, 0)) return NO_LEASE[words[1] as number] ?? "pending";
    return this.owns(hash) ? "written" : "moved";
  }

  private owns(hash: number): boolean {
    return hash >= (this.cells[START] as number) && hash < (this.cells[END] as number);
  }
}
