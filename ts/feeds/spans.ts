/** Stretches of a shard's changes, and the latest of them for those who come to them a moment later. */
import { FEED_RECENT_BYTES_MAX } from "../limits.ts";
import type { FeedBatch } from "./items.ts";

/** A point in a group's changes. */
export interface Mark {
  /** The entry behind which it is. */
  readonly after: number;
  /** The last change that was read of the next entry, if that comes in parts; else 0. */
  readonly known: number;
}

/** A mark that reading has come to. */
export interface Reached extends Mark {
  /** The last entry up to `after` that is known to have brought something; 0: none. */
  readonly filled: number;
}

/** All that is between two marks. */
export interface Span {
  readonly group: number;
  readonly from: Mark;
  readonly to: Reached;
  readonly batch: FeedBatch;
  /** Hashes of keys whose values it lacks, since nobody wanted them when it was read. */
  readonly lacking: readonly number[];
}

/** Does one mark come before another? */
export function isBefore(one: Mark, other: Mark): boolean {
  return one.after === other.after ? one.known < other.known : one.after < other.after;
}

/** Has a span what comes next at a mark? */
export function covers({ from, to }: Span, mark: Mark): boolean {
  return !isBefore(mark, from) && isBefore(mark, to);
}

/** The span of a batch that was read from a mark on. */
export function spanOf(
  group: number,
  from: Reached,
  batch: FeedBatch,
  lacking: readonly number[],
): Span {
  const whole = batch.firstBehind(batch.next);
  const filled = whole === 0 ? from.filled : batch.indexAt(whole - 1);
  // A member that is behind has nothing to add to the parts that were read.
  const same = batch.next === from.after ? from.known : 0;
  const known = batch.isCut ? batch.lastChange : same;
  return { group, from, to: { after: batch.next, known, filled }, batch, lacking };
}

/** What a span takes beside the bytes of its batch. */
const SPAN_BYTES = 1_024;

/** The latest spans of all groups of a node; the oldest go where they take too much memory. */
export class RecentSpans {
  /** Of each group in their order. */
  private readonly groups = new Map<number, Span[]>();
  private readonly all = new Set<Span>();
  private bytes = 0;

  /** Keeps a span that comes behind those of its group. */
  add(span: Span): void {
    const spans = this.groups.get(span.group) ?? [];
    this.groups.set(span.group, spans);
    spans.push(span);
    this.all.add(span);
    this.bytes += bytesOf(span);
    for (const oldest of this.all) {
      if (this.bytes <= FEED_RECENT_BYTES_MAX) break;
      this.groups.get(oldest.group)?.shift();
      this.release(oldest);
    }
  }

  /** The one that has what comes next at a mark. */
  find(group: number, mark: Mark): Span | undefined {
    const spans = this.groups.get(group) ?? [];
    let low = 0;
    for (let high = spans.length; low < high; ) {
      const middle = (low + high) >> 1;
      if (isBefore(mark, (spans[middle] as Span).to)) high = middle;
      else low = middle + 1;
    }
    const span = spans[low];
    return span !== undefined && covers(span, mark) ? span : undefined;
  }

  /** Keeps none of a group any more. */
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
  return SPAN_BYTES + batch.byteLength;
}
