/**
 * A stream's head: its newest entries, its consumers' cursors, and the work that is due on it. Field
 * names are part of the data format. docs/internals/streams.md explains the design.
 */
import { CHUNKED_MAP_ENTRIES_MIN, CHUNKED_VALUE_BYTES_MIN } from "../../base/limits.ts";
import type { CommandContext } from "../../node/core-api.ts";
import { blockOf, lastPositionOf, runOf } from "./blocks.ts";
import {
  digits,
  END,
  earlier,
  later,
  numberOf,
  positionOf,
  readDigits,
  START,
  TAG_DIGITS,
  TIME_DIGITS,
} from "./position.ts";

/** A consumer's progress in one stream. */
export interface Cursor {
  readonly id: string;
  /** The position of the last processed entry. */
  done: string;
  /** When a process may claim the stream: since it has had entries, or after a lease or backoff. */
  readyAt: number;
  /** Identifies the lease, or is 0. */
  token: number;
  /** Consecutive failures of the handler. */
  failures: number;
}

export interface Head {
  /** The terms of the index `due`, by which processes find work. See `refreshDue`. */
  due: string[];
  /** The positions of the last appended entry, the last one in a segment and the last dropped one. */
  last: string;
  sealed: string;
  dropped: string;
  /** At most the position that ends the oldest segment. `START` if there is none. */
  oldest: string;
  /** The version of the roster that `cursors` follows, or `NOT_ENROLLED`. */
  roster: number;
  cursors: Cursor[];
  /** Whether the key is deleted once its segments are. */
  isRemoved: boolean;
  /** The size of the blocks. */
  bytes: number;
  /** The blocks after `sealed` and `dropped`, by their first numbers. Negative keys are padding. */
  readonly blocks: Map<number, string>;
}

/** A segment's last position, and its run. */
export type Segment = readonly [last: string, run: string];

export const NOT_ENROLLED = -1;

/** The terms of the index `due`. */
export const DUE = {
  enroll: "enroll",
  seal: "seal",
  sweep: "sweep",
  expiry: (time: number): string => `expiry ${digits(time, TIME_DIGITS)}`,
  /** The terms of one consumer start with this, and sort by `readyAt`. */
  consumer: (id: string): string => `consumer ${id} `,
} as const;

/** Fails a command that was based on an outdated read. */
export const OUTDATED = "the stream has changed since it was read";

/** A head of this size is sealed. */
export const SEAL_BYTES: number = 32 * 1024;
/** A head of this size refuses appends, since sealing has stopped. */
const HEAD_BYTES_MAX: number = 256 * 1024 * 1024;
/** A segment ends with the block that takes it to this size. */
const SEGMENT_BYTES: number = 128 * 1024;
/** The same for the segments of one seal, which must fit a transaction. */
const SEAL_STEP_BYTES: number = 1536 * 1024;
const SEAL_STEP_SEGMENTS_MAX = 200;
/** The same for the answer to a read. */
const READ_BYTES: number = 256 * 1024;
/** From this size on, storing the blocks as chunks is cheaper than rewriting them. */
const PADDED_BYTES_MIN = 1_024;
const PADDING = " ".repeat(CHUNKED_VALUE_BYTES_MIN / CHUNKED_MAP_ENTRIES_MIN);

export function emptyHead(): Head {
  return {
    due: [],
    last: START,
    sealed: START,
    dropped: START,
    oldest: START,
    roster: NOT_ENROLLED,
    cursors: [],
    isRemoved: false,
    bytes: 0,
    blocks: new Map(),
  };
}

/** Adds a block, and returns the position of its first entry. */
export function append(
  head: Head,
  count: number,
  entries: string,
  context: CommandContext,
): string {
  const { last, bytes, blocks } = head;
  if (bytes > HEAD_BYTES_MAX) {
    throw new Error(
      "the stream's newest entries cannot be moved to segments fast enough. Append more slowly, or check that all shards of the keyspace have leaders",
    );
  }
  // A stream that was restored, or moved to another shard, may be ahead of the clock.
  const time = later(timeText(context.now), last.slice(0, TIME_DIGITS));
  const tag = digits(Math.floor(context.random() * 36 ** TAG_DIGITS), TAG_DIGITS);
  const first = numberOf(last) + 1;
  const block = blockOf(time, tag, count, entries);
  blocks.set(first, block);
  head.bytes += block.length;
  head.last = positionOf(time, first + count - 1, tag);
  head.isRemoved = false;
  let changesDue = bytes === 0 || (bytes < SEAL_BYTES && head.bytes >= SEAL_BYTES);
  for (const cursor of head.cursors) {
    if (cursor.done < last) continue;
    if (cursor.token === 0) cursor.readyAt = context.now;
    changesDue = true;
  }
  if (changesDue) refreshDue(head);
  if (head.bytes >= PADDED_BYTES_MIN) pad(blocks);
  return count === 1 ? head.last : positionOf(time, first, tag);
}

let lastTime = { now: 0, text: digits(0, TIME_DIGITS) };

/** Converting a large number is slow, and the commands of a batch share their time. */
function timeText(now: number): string {
  if (now !== lastTime.now) lastTime = { now, text: digits(Math.floor(now), TIME_DIGITS) };
  return lastTime.text;
}

/** Makes the `Map` large enough to be chunked. It then stays chunked, however much it shrinks. */
function pad(blocks: Map<number, string>): void {
  // A chunked Map is a subclass.
  if (Object.getPrototypeOf(blocks) !== Map.prototype || blocks.has(-1)) return;
  for (let key = -CHUNKED_MAP_ENTRIES_MIN; key < 0; key++) blocks.set(key, PADDING);
}

/** The blocks in order, each with its first number. */
function* blocksOf({ blocks }: Head): Generator<[first: number, block: string], void> {
  for (const entry of blocks) if (entry[0] > 0) yield entry;
}

/** Deletes the oldest blocks while `isTaken` accepts their last positions. Returns the last one. */
function takeBlocks(head: Head, isTaken: (last: string) => boolean): string {
  const { blocks } = head;
  let taken = START;
  for (const [first, block] of blocksOf(head)) {
    const last = lastPositionOf(first, block);
    if (!isTaken(last)) break;
    taken = last;
    head.bytes -= block.length;
    blocks.delete(first);
  }
  if (blocks.has(-1)) for (let key = -CHUNKED_MAP_ENTRIES_MIN; key < 0; key++) blocks.delete(key);
  return taken;
}

/** The run of the blocks that end after a position, or `null` if there are none. */
export function runAfter(head: Head, after: string): string | null {
  if (after >= head.last) return null;
  const afterTime = readDigits(after.padEnd(TIME_DIGITS, "0"), 0, TIME_DIGITS);
  const found: string[] = [];
  let [from, bytes] = [0, 0];
  for (const [first, block] of blocksOf(head)) {
    if (from === 0) {
      if (readDigits(block, 0, TIME_DIGITS) < afterTime) continue;
      if (lastPositionOf(first, block) <= after) continue;
      from = first;
    }
    found.push(block);
    bytes += block.length;
    if (bytes >= READ_BYTES) break;
  }
  return from === 0 ? null : runOf(from, found);
}

/** Divides the oldest blocks into segments, none of which covers more than `spanMs`. */
export function nextSegments(head: Head, spanMs: number): Segment[] {
  const segments: Segment[] = [];
  let open: string[] = [];
  let [from, since, lastFirst, bytes, total] = [0, 0, 0, 0, 0];
  const close = () => {
    segments.push([lastPositionOf(lastFirst, open.at(-1) as string), runOf(from, open)]);
    [open, bytes] = [[], 0];
  };
  for (const [first, block] of blocksOf(head)) {
    const time = readDigits(block, 0, TIME_DIGITS);
    if (open.length > 0 && (bytes >= SEGMENT_BYTES || time - since > spanMs)) close();
    if (total >= SEAL_STEP_BYTES || segments.length >= SEAL_STEP_SEGMENTS_MAX) break;
    if (open.length === 0) [from, since] = [first, time];
    open.push(block);
    lastFirst = first;
    bytes += block.length;
    total += block.length;
  }
  if (open.length > 0) close();
  return segments;
}

/** Drops the blocks that its transaction writes to segments. */
export interface Seal {
  readonly type: "seal";
  /** The first number of the first segment, and the last positions of the first and the last. */
  readonly from: number;
  readonly oldest: string;
  readonly to: string;
}

export function seal(head: Head, { from, oldest, to }: Seal): void {
  const isNext = from === numberOf(later(head.sealed, head.dropped)) + 1;
  if (!isNext || takeBlocks(head, (last) => last <= to) !== to) throw new Error(OUTDATED);
  head.sealed = to;
  if (head.oldest === START) head.oldest = oldest;
}

/** Drops the segments that its transaction deletes, and if none is left, the expired blocks. */
export interface Drop {
  readonly type: "drop";
  /** The head's fields when the segments were listed. */
  readonly oldest: string;
  readonly sealed: string;
  /** The last positions of the last deleted segment and of the next one, or `START`. */
  readonly upTo: string;
  readonly next: string;
  /** Positions below this have expired. */
  readonly expiredBelow: string;
}

export function drop(head: Head, { oldest, sealed, upTo, next, expiredBelow }: Drop): void {
  const processed = processedUpTo(head);
  const isAllowed = upTo <= head.sealed && upTo <= later(head.dropped, processed);
  if (oldest !== head.oldest || !isAllowed) throw new Error(OUTDATED);
  head.dropped = later(head.dropped, upTo);
  // Segments may have been added since the listing.
  head.oldest = next || (sealed === head.sealed ? START : later(upTo, oldest));
  if (head.oldest !== START) return;
  const taken = takeBlocks(head, (last) => last < expiredBelow && last <= processed);
  head.dropped = later(head.dropped, taken);
}

/** Drops all entries. Their segments are deleted later. */
export function remove(head: Head): void {
  takeBlocks(head, () => true);
  head.dropped = head.last;
  head.isRemoved = true;
  for (const cursor of head.cursors) Object.assign(cursor, { done: head.last, failures: 0 });
}

/** Whether nothing is left of a removed stream. A lease keeps its next entries from a second process. */
export function isGone(head: Head, now: number): boolean {
  const isLeased = head.cursors.some(({ token, readyAt }) => token !== 0 && readyAt > now);
  return head.isRemoved && head.oldest === START && !isLeased;
}

/** Gives each consumer of the roster a cursor, and deletes the other cursors. */
export function enroll(head: Head, version: number, ids: readonly string[], now: number): void {
  if (version <= head.roster) return;
  head.roster = version;
  head.cursors = ids.map(
    (id) => cursorOf(head, id) ?? { id, done: head.dropped, readyAt: now, token: 0, failures: 0 },
  );
}

/** The milliseconds until a lease or backoff ends. Without one, a clock that is behind delays nothing. */
export function waitOf({ token, failures, readyAt }: Cursor, now: number): number {
  return token === 0 && failures === 0 ? 0 : Math.max(0, readyAt - now);
}

export function cursorOf(head: Head, id: string): Cursor | undefined {
  return head.cursors.find((it) => it.id === id);
}

/** The position up to which all consumers have processed the stream. */
export function processedUpTo({ roster, cursors }: Head): string {
  if (roster === NOT_ENROLLED) return START;
  return cursors.reduce((least, { done }) => earlier(done, least), END);
}

/** The number of entries after a position. */
export function countAfter({ last }: Head, position: string): number {
  return position < last ? Math.max(1, numberOf(last) - numberOf(position)) : 0;
}

/** Derives the index terms. A stream on which nothing can be done has none, or only its expiry. */
export function refreshDue(head: Head): void {
  const { oldest, last } = head;
  const due: string[] = [];
  if (head.roster === NOT_ENROLLED) due.push(DUE.enroll);
  if (head.bytes >= SEAL_BYTES) due.push(DUE.seal);
  if (head.isRemoved || (oldest !== START && oldest <= head.dropped)) due.push(DUE.sweep);
  else {
    const [block] = oldest === START ? blocksOf(head) : [];
    const expiring = block === undefined ? oldest : lastPositionOf(...block);
    if (expiring !== START && expiring <= processedUpTo(head))
      due.push(DUE.expiry(readDigits(expiring, 0, TIME_DIGITS)));
  }
  for (const { id, done, readyAt } of head.cursors)
    if (done < last) due.push(DUE.consumer(id) + timeText(readyAt));
  head.due = due;
}
