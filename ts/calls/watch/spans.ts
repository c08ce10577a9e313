/** Contiguous spans of a shard's change feed, and a cache of the latest ones. */
import type { KeyBounds } from "../../shard/protocol/requests.ts";
import type { FeedBatch } from "./items.ts";

/** Recent changes cached per node, so that slow consumers need no refetch. */
const FEED_RECENT_BYTES_MAX = 8 * 1024 * 1024;

/** An offset in a group's change feed. */
export interface FeedOffset {
  /** The index of the last fully read entry. */
  readonly after: number;
  /** The sequence number of the last change read from a partially read entry, or 0. */
  readonly known: number;
}

/** An offset that a reader has reached. */
export interface ReadOffset extends FeedOffset {
  /** The last entry up to `after` that is known to contain items, or 0. */
  readonly lastNonEmpty: number;
}

/** All changes between two offsets. */
export interface Span {
  readonly group: number;
  readonly from: FeedOffset;
  readonly to: ReadOffset;
  readonly batch: FeedBatch;
  /** Hashes whose values were omitted because they were unwatched at the time of the read. */
  readonly omitted: readonly number[];
  /** Set if the batch has only the changes of the keys in these ranges. */
  readonly ranges: readonly KeyBounds[] | undefined;
}

/** Whether one offset precedes another. */
export function isBefore(one: FeedOffset, other: FeedOffset): boolean {
  return one.after === other.after ? one.known < other.known : one.after < other.after;
}

/** Whether the span contains the changes that follow an offset. */
export function covers({ from, to }: Span, offset: FeedOffset): boolean {
  return !isBefore(offset, from) && isBefore(offset, to);
}

/** The span of a batch that was read starting at `from`. */
export function spanOf(
  group: number,
  from: ReadOffset,
  batch: FeedBatch,
  omitted: readonly number[],
  requestedRanges?: readonly KeyBounds[],
): Span {
  const whole = batch.firstAfter(batch.next);
  const lastNonEmpty = whole === 0 ? from.lastNonEmpty : batch.indexAt(whole - 1);
  // A lagging replica adds nothing to a partially read entry, so keep the progress.
  const same = batch.next === from.after ? from.known : 0;
  const known = batch.isTruncated ? batch.lastChange : same;
  const ranges = batch.isFiltered ? requestedRanges : undefined;
  return { group, from, to: { after: batch.next, known, lastNonEmpty }, batch, omitted, ranges };
}

/** Estimated overhead of a span besides its batch. */
const SPAN_BYTES = 1_024;

/** A node-wide cache of recent spans, bounded by size. The oldest are evicted first. */
export class RecentSpans {
  /** Each group's spans, in log order. */
  private readonly groups = new Map<number, Span[]>();
  private readonly all = new Set<Span>();
  private bytes = 0;

  /** Adds a span, which must follow the cached spans of its group. */
  add(span: Span): void {
    this.groups.getOrInsert(span.group, []).push(span);
    this.all.add(span);
    this.bytes += bytesOf(span);
    for (const oldest of this.all) {
      if (this.bytes <= FEED_RECENT_BYTES_MAX) break;
      this.groups.get(oldest.group)?.shift();
      this.release(oldest);
    }
  }

  /** Finds the span that covers an offset. */
  find(group: number, offset: FeedOffset): Span | undefined {
    const spans = this.groups.get(group) ?? [];
    let low = 0;
    for (let high = spans.length; low < high;) {
      const middle = (low + high) >> 1;
      if (isBefore(offset, (spans[middle] as Span).to)) high = middle;
      else low = middle + 1;
    }
    const span = spans[low];
    return span !== undefined && covers(span, offset) ? span : undefined;
  }

  /** Drops all spans of a group. */
  forget(group: number): void {
    for (const span of this.groups.get(group) ?? []) this.release(span);
    this.groups.delete(group);
  }

  private release(span: Span): void {
    this.all.delete(span);
    this.bytes -= bytesOf(span);
  }
}

function bytesOf({ batch }: Span): number {
  return SPAN_BYTES + batch.unfilteredBytes;
}
