/** Tracks the progress of a range copy. */

/** Bounds the number of marks: each must save at least this fraction of a pass's changes. */
const WATERMARK_SAVING_MIN = 1 / 16;

/** Keys from `hash` to the next mark were copied at this change count or later. */
type Watermark = readonly [hash: number, changes: number];

/**
 * A copy cycles through the range's hashes repeatedly. This records the change count at which each
 * segment was last copied. The reader sends it with each request (as `trail`), so reads can be
 * retried, even on another leader.
 */
export interface CopyProgress {
  /** The hash to continue from: the start of the least recently copied segment. */
  readonly cursor: number;
  /** Sorted by hash, starting at 0. */
  readonly marks: readonly Watermark[];
  /** The shard's number of changes at the last read. */
  readonly changes: number;
}

/** The initial progress when only a watermark is known. */
export function progressAfter(watermark: number): CopyProgress {
  return { cursor: 0, marks: [[0, watermark]], changes: watermark };
}

/** The change count up to which all changes have been copied. */
export function watermarkOf({ marks, cursor }: CopyProgress): number {
  return marks.findLast(([hash]) => hash <= cursor)?.[1] ?? 0;
}

/** Records that keys up to hash `next` (0 for the end) were copied at change count `changes`. */
export function advanceProgress(
  progress: CopyProgress,
  next: number,
  changes: number,
): CopyProgress {
  const marks = progress.marks.filter(([hash]) => hash < progress.cursor);
  const [first, last] = [marks[0], marks.at(-1)];
  if (!first || !last || changes - last[1] > (changes - first[1]) * WATERMARK_SAVING_MIN) {
    marks.push([progress.cursor, changes]);
  }
  if (next > 0) {
    const ahead = progress.marks.filter(([hash]) => hash > next);
    marks.push([next, watermarkOf({ ...progress, cursor: next })], ...ahead);
  }
  return { cursor: next, marks, changes };
}
