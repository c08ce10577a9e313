/** Running totals that verify a range transfer. */

import { scramble } from "../../replica/machine/checksum.ts";
import type { TallyImage } from "../protocol/status.ts";
import type { Entry } from "./hash-trie.ts";

/** Sizes are summed in fixed point, because floating-point sums depend on the order. */
const SIZE_UNIT = 2 ** -32;

/**
 * The count, total size and checksum (of keys and versions) of a set of entries.
 *
 * It is independent of the order of updates, which differs between replicas.
 */
export class Tally {
  count: number;
  /** In units of 2^-32. */
  private units: bigint;
  /** Two independent sums of 32 bits. */
  low: number;
  high: number;

  constructor(image: TallyImage = { count: 0, size: 0n, low: 0, high: 0 }) {
    this.count = image.count;
    this.units = image.size;
    this.low = image.low;
    this.high = image.high;
  }

  /** The sum of the entries' sizes. */
  get size(): number {
    return Number(this.units) * SIZE_UNIT;
  }

  /** Adds an entry as it is now. */
  add(entry: Entry): void {
    this.count++;
    this.units += unitsOf(entry);
    this.low = (this.low + mixLow(entry)) | 0;
    this.high = (this.high + mixHigh(entry)) | 0;
  }

  /** Subtracts an entry, which must be unchanged since `add`. */
  remove(entry: Entry): void {
    this.count--;
    this.units -= unitsOf(entry);
    this.low = (this.low - mixLow(entry)) | 0;
    this.high = (this.high - mixHigh(entry)) | 0;
  }

  /** A copy as plain data. */
  image(): TallyImage {
    return { count: this.count, size: this.units, low: this.low, high: this.high };
  }
}

function unitsOf({ size }: Entry): bigint {
  return BigInt(Math.round(Math.min(size / SIZE_UNIT, Number.MAX_VALUE)));
}

function mixLow(entry: Entry): number {
  const { hash, fingerprint, version } = entry;
  return scramble(scramble(hash ^ 0x2545f491) ^ scramble(fingerprint) ^ scrambleVersion(version));
}

function mixHigh(entry: Entry): number {
  const { hash, fingerprint, version } = entry;
  const key = scramble(Math.imul(fingerprint, 0x9e3779b1) + hash);
  return scramble(Math.imul(scrambleVersion(version), 0x85ebca77) + key);
}

function scrambleVersion(version: number): number {
  const upper = (version / 2 ** 32) | 0;
  return scramble((version | 0) ^ Math.imul(upper, 0x27d4eb2f) ^ 0x165667b1);
}
