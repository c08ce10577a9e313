/**
 * How far the copy of a range has come, which goes round its hashes again and again: for each part of them, up to which
 * of the shard's changes it was given. Whoever asks brings it along, so a read may be repeated, and at another leader.
 */

/** No mark is made that would spare less than this share of the round's changes: so there are few. */
const SPARED_MIN = 1 / 16;

/** Keys from a hash up to the next mark were given as they were after so many changes, or later. */
type Mark = readonly [hash: number, changes: number];

/** See the head of this file. */
export interface Trail {
  /** The hash to go on from. No part was given longer ago. */
  readonly cursor: number;
  /** In the order of their hashes, from 0 on. */
  readonly marks: readonly Mark[];
  /** The shard's number of changes at the last read. */
  readonly changes: number;
}

/** The trail where nothing is known but a watermark. */
export function trailAfter(watermark: number): Trail {
  return { cursor: 0, marks: [[0, watermark]], changes: watermark };
}

/** All changes up to this one were given. */
export function watermarkOf({ marks, cursor }: Trail): number {
  return marks.findLast(([hash]) => hash <= cursor)?.[1] ?? 0;
}

/** The trail once keys up to the hash `next` (0: the end) were given as they are after so many changes. */
export function extended(trail: Trail, next: number, changes: number): Trail {
  const marks = trail.marks.filter(([hash]) => hash < trail.cursor);
  const [first, last] = [marks[0], marks.at(-1)];
  if (!first || !last || changes - last[1] > (changes - first[1]) * SPARED_MIN) {
    marks.push([trail.cursor, changes]);
  }
  if (next > 0) {
    const ahead = trail.marks.filter(([hash]) => hash > next);
    marks.push([next, watermarkOf({ ...trail, cursor: next })], ...ahead);
  }
  return { cursor: next, marks, changes };
}
