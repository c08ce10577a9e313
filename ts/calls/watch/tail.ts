/** The shared reader of one shard's change feed. */
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { FEED_BATCH_BYTES, FEED_TURN_BYTES, FEED_UNAVAILABLE_MS } from "../../base/limits.ts";
import type { FeedSelection } from "../../shard/protocol/requests.ts";
import { EntryNotification } from "./entry-notification.ts";
import { HeavyKeys, omittedHashes } from "./heavy-keys.ts";
import type { FeedBatch, KeyFilter } from "./items.ts";
import { includes, PrefixSubscribers } from "./prefixes.ts";
import { covers, isBefore, type ReadOffset, type RecentSpans, type Span, spanOf } from "./spans.ts";

/** Size to which a watch batch grows while a shard changes faster than it is read. */
export const FEED_BATCH_BYTES_MAX = 4 * 1024 * 1024;
/** The watch batch size grows only after a read that was faster than this. */
const FEED_GROWTH_MS_MAX = 250;
/** Concurrent reads of a shard's older changes, shared by all lagging watches on a node. */
export const FEED_CATCH_UP_READS_MAX = 8;

/** Access to the change feeds of groups. */
export interface GroupPorts {
  /** The current end of a group's feed, or `null` if no replica responds. */
  head(group: number): Promise<FeedBatch | null>;
  /**
   * Reads changes, or `null` if no replica responds. A remote leader may promise a notification.
   */
  changes(
    group: number,
    wanted: FeedSelection,
    notification?: EntryNotification,
  ): Promise<FeedBatch | null>;
  /** Resolves when there may be changes after an entry, or after a timeout. */
  more(group: number, after: number): Promise<unknown>;
  /** Whether the group was removed, along with its unread changes. */
  isForgotten(group: number): boolean;
  /** Whether the group is active. If so, an unreadable feed is unavailable rather than lost. */
  exists(group: number): boolean;
  /** `undefined` if the group was never rewound. */
  rewound(group: number): Rewound | undefined;
}

/** A group is rewound by a forced recovery without its quorum, which may replace a log suffix. */
export interface Rewound {
  readonly times: number;
  /** The last entry preserved by the latest rewind. */
  readonly to: number;
}

/** A consumer of change feeds. */
export interface Subscriber extends KeyFilter {
  /** Delivers the cursor's next batch. No more are delivered until `follow` is called again. */
  take(cursor: Cursor, batch: FeedBatch): void;
  fail(error: unknown): void;
}

/** A subscriber's position in a group's change feed. */
export class Cursor {
  readonly group: number;
  after: number;
  /** The number of items past `after` that were delivered. */
  given: number;
  /** See `FeedOffset.known`. */
  known = 0;
  /** A parked cursor implicitly moves with the head. Its fields are stale until `Tail.sync`. */
  isParked = false;
  /** The number of reads that the tail had started when this cursor began to wait. */
  reads = 0;
  /** The number of rewinds that this cursor has accounted for. */
  rewinds: number;
  private scanIndex = 0;

  constructor(group: number, after: number, given: number, rewinds: number) {
    this.group = group;
    this.after = after;
    this.given = given;
    this.rewinds = rewinds;
  }

  /** Records that initial values were delivered as of a log index. */
  recordScan(index: number): void {
    this.scanIndex = Math.max(this.scanIndex, index);
  }

  /** Accounts for the group's rewinds. Returns false if changes that it passed may be undone. */
  survives({ times, to }: Rewound): boolean {
    if (times <= this.rewinds) return true;
    const isAmidEntry = this.given > 0 || this.known > 0;
    const isBeyond = isAmidEntry || Math.max(this.after, this.scanIndex) > to;
    if (isBeyond || times > this.rewinds + 1) return false;
    this.rewinds = times;
    return true;
  }

  /** Skips to an offset. No change before it may be relevant to the subscriber. */
  skipTo(to: ReadOffset): void {
    if (!isBefore(this, to)) return;
    // `given` counts from the first item past `after`, which may be many entries later.
    if (to.lastNonEmpty > this.after) this.given = 0;
    this.after = to.after;
    this.known = to.known;
  }
}

/** State shared by all tails on a node. */
export interface TailContext {
  readonly ports: GroupPorts;
  readonly recent: RecentSpans;
  /** Subscribers with a key filter, by key hash. */
  readonly byHash: ReadonlyMap<number, ReadonlySet<Subscriber>>;
}

/** Retry delay for an unreadable shard. */
export const READ_RETRY_MS = 5;
/** Window for coalescing a busy shard's changes, since each batch has a fixed cost. */
const COALESCE_MS = 4;

/**
 * Reads one shard's changes for all subscribers on a node, and dispatches the relevant batches.
 *
 * One reader stays at the head of the feed and never waits for a subscriber. A cursor that reaches
 * the head is parked: it costs nothing until a batch contains one of its hashes or a range move. A
 * lagging cursor catches up from the recent spans, or else through a few reads shared by all
 * lagging cursors.
 *
 * While all subscribers have a prefix, a remote leader sends only the changes that may match one.
 */
export class Tail {
  private readonly group: number;
  private readonly context: TailContext;
  private readonly cursors = new Map<Subscriber, Cursor>();
  /** Subscribers without a key filter. */
  private readonly unfiltered = new Set<Subscriber>();
  private readonly prefixed = new PrefixSubscribers<Subscriber>();
  /** Subscribers that the filter of the current read at the head may not account for. */
  private readonly newcomers = new Set<Subscriber>();
  /** Subscribers waiting for changes older than the recent spans. */
  private readonly lagging = new Map<Subscriber, Cursor>();
  /** The start indexes of the catch-up reads in flight. */
  private readonly catchUpReads = new Set<number>();
  private readonly heavy = new HeavyKeys();
  /** `null` while the head is being located. */
  private head: ReadOffset | null = null;
  private isReading = false;
  private reads = 0;
  private rewinds = 0;
  /** Bytes read at the head since the last pause. */
  private bytes = 0;
  /** Adaptive read size. A remote node can be read at most once per event-loop turn. */
  private batchBytes: number = FEED_BATCH_BYTES;

  constructor(group: number, context: TailContext) {
    this.group = group;
    this.context = context;
  }

  /** Whether the last subscriber has left. The tail is not reused afterwards. */
  get isOver(): boolean {
    return this.cursors.size === 0;
  }

  /** Delivers the next relevant batch to a subscriber, now or when it arrives. */
  follow(subscriber: Subscriber, cursor: Cursor): void {
    if (!this.cursors.has(subscriber)) this.join(subscriber);
    this.cursors.set(subscriber, cursor);
    const rewound = this.handleRewind();
    if (rewound !== undefined && !cursor.survives(rewound)) {
      subscriber.fail(historyUndone());
      return;
    }
    cursor.reads = this.reads;
    while (this.head !== null && isBefore(cursor, this.head)) {
      const span = this.context.recent.find(this.group, cursor);
      if (span === undefined || !hasValuesFor(span, subscriber)) {
        this.fallBehind(subscriber, cursor);
        return;
      }
      if (isRelevant(span, subscriber, cursor)) {
        subscriber.take(cursor, span.batch);
        return;
      }
      cursor.skipTo(span.to);
    }
    cursor.isParked = true;
    if (!this.isReading) void this.read();
  }

  private join(subscriber: Subscriber): void {
    this.newcomers.add(subscriber);
    if (subscriber.prefix !== undefined) this.prefixed.add(subscriber, subscriber.prefix);
    else if (subscriber.hashes === null) this.unfiltered.add(subscriber);
  }

  /** Brings a parked cursor's fields up to date. */
  sync(cursor: Cursor): void {
    if (cursor.isParked && this.head !== null) cursor.skipTo(this.head);
  }

  /** Unsubscribes a subscriber. */
  leave(subscriber: Subscriber): void {
    const cursor = this.cursors.get(subscriber);
    if (cursor !== undefined) this.unpark(cursor);
    this.cursors.delete(subscriber);
    this.unfiltered.delete(subscriber);
    this.prefixed.delete(subscriber);
    this.newcomers.delete(subscriber);
    this.lagging.delete(subscriber);
  }

  private unpark(cursor: Cursor): void {
    this.sync(cursor);
    cursor.isParked = false;
  }

  /** Restarts all subscribers from their cursors if the group was rewound since the last check. */
  private handleRewind(): Rewound | undefined {
    const rewound = this.context.ports.rewound(this.group);
    if (rewound === undefined || rewound.times <= this.rewinds) return rewound;
    this.rewinds = rewound.times;
    this.dropHead();
    const late = [...this.lagging];
    this.lagging.clear();
    for (const [subscriber, cursor] of late) this.follow(subscriber, cursor);
    return rewound;
  }

  /** Each cursor then detects its own gap, because some may be ahead of the head. */
  private dropHead(): void {
    for (const cursor of this.cursors.values()) this.sync(cursor);
    this.head = null;
    this.context.recent.forget(this.group);
  }

  private parked(): [Subscriber, Cursor][] {
    return [...this.cursors].filter(([, { isParked }]) => isParked);
  }

  private async read(): Promise<void> {
    this.isReading = true;
    while (!this.isOver) {
      const read = ++this.reads;
      const notification = new EntryNotification();
      try {
        await (this.head === null ? this.seekHead() : this.readHead(this.head, notification));
      } catch (error) {
        this.fail(this.parked(), read, error);
        if (this.parked().length === 0) break;
      } finally {
        notification.end();
      }
    }
    this.isReading = false;
  }

  private async seekHead(): Promise<void> {
    const { rewinds } = this;
    const { next } = await this.withRetry(() => this.context.ports.head(this.group));
    if (rewinds !== this.rewinds) return;
    const parked = this.parked();
    for (const [, cursor] of parked) cursor.isParked = false;
    this.head = { after: next, known: 0, lastNonEmpty: 0 };
    for (const [subscriber, cursor] of parked) this.follow(subscriber, cursor);
  }

  private async readHead(head: ReadOffset, notification: EntryNotification): Promise<void> {
    const { ports } = this.context;
    const readAt = performance.now();
    this.newcomers.clear();
    const span = await this.readSpan(head, notification);
    const { batch } = span;
    if (this.isOver) return;
    this.handleRewind();
    if (this.head !== head) return;
    if (batch.isGone) this.dropHead();
    else this.advance(span);
    const isFull = batch.unfilteredBytes >= this.batchBytes;
    const isQuick = performance.now() - readAt < FEED_GROWTH_MS_MAX;
    const next = batch.unfilteredBytes * (isQuick ? 2 : 0.5);
    this.batchBytes = Math.min(Math.max(Math.floor(next), FEED_BATCH_BYTES), FEED_BATCH_BYTES_MAX);
    // More follows a full batch, and a busy shard produces several per event-loop turn.
    this.bytes += batch.byteLength;
    if (isFull && this.bytes < FEED_TURN_BYTES) return;
    this.bytes = 0;
    if (notification.isPromised && !batch.isGone) await notification.untilNextRead(readAt);
    else if (batch.length === 0 && !batch.isGone) await ports.more(this.group, batch.next);
    else await pause(readAt + COALESCE_MS - performance.now());
  }

  private async readSpan(from: ReadOffset, notification?: EntryNotification): Promise<Span> {
    const { group, heavy, prefixed } = this;
    const { ports, byHash } = this.context;
    const hasOnlyKeys = this.unfiltered.size + prefixed.size === 0;
    const unwanted = hasOnlyKeys ? heavy.excluding(byHash) : undefined;
    const ranges = prefixed.size === this.cursors.size ? prefixed.ranges : undefined;
    const { after, known } = from;
    const wanted = { after, known, bytes: this.batchBytes, unwanted, ...(ranges && { ranges }) };
    const batch = await this.withRetry(() => ports.changes(group, wanted, notification));
    heavy.learn(batch);
    return spanOf(group, from, batch, omittedHashes(batch, unwanted), ranges);
  }

  private advance(span: Span): void {
    if (!isBefore(span.from, span.to)) return;
    for (const subscriber of this.candidatesFor(span.batch)) {
      const cursor = this.cursors.get(subscriber);
      if (cursor?.isParked !== true) continue;
      this.sync(cursor);
      if (!covers(span, cursor)) continue;
      if (hasKeysOf(span, subscriber) && !isRelevant(span, subscriber, cursor)) continue;
      cursor.isParked = false;
      if (hasValuesFor(span, subscriber)) subscriber.take(cursor, span.batch);
      else this.fallBehind(subscriber, cursor);
    }
    this.context.recent.add(span);
    this.head = span.to;
  }

  private candidatesFor(batch: FeedBatch): Iterable<Subscriber> {
    if (batch.hasMoves) return this.cursors.keys();
    const { byHash } = this.context;
    // Deduplicate the sets first: one key may have many changes and many subscribers.
    const sets = new Set<ReadonlySet<Subscriber>>();
    for (let place = 0; place < batch.length && byHash.size > 0; place++) {
      const subscribers = byHash.get(batch.hashAt(place));
      if (subscribers !== undefined) sets.add(subscribers);
    }
    for (const [length, byIdentity] of this.prefixed.byLength) {
      for (const prefix of batch.byPrefix(length).keys()) {
        const subscribers = byIdentity.get(prefix);
        if (subscribers !== undefined) sets.add(subscribers);
      }
    }
    if (batch.isFiltered) sets.add(this.newcomers);
    const found = new Set(this.unfiltered);
    for (const subscribers of sets) for (const subscriber of subscribers) found.add(subscriber);
    return found;
  }

  private fallBehind(subscriber: Subscriber, cursor: Cursor): void {
    this.lagging.set(subscriber, cursor);
    this.catchUp(cursor);
  }

  private catchUp({ after, known }: Cursor): void {
    if (this.catchUpReads.size >= FEED_CATCH_UP_READS_MAX || this.catchUpReads.has(after)) return;
    this.catchUpReads.add(after);
    void this.readCatchUp({ after, known, lastNonEmpty: 0 });
  }

  private async readCatchUp(from: ReadOffset): Promise<void> {
    const read = ++this.reads;
    let reached: number | undefined;
    try {
      const { rewinds } = this;
      const span = await this.readSpan(from);
      reached = span.to.after;
      if (span.batch.isGone) throw historyGone();
      this.handleRewind();
      for (const [subscriber, cursor] of [...this.lagging].filter(([, it]) => covers(span, it))) {
        if (!hasValuesFor(span, subscriber) || rewinds !== this.rewinds) continue;
        this.lagging.delete(subscriber);
        if (isRelevant(span, subscriber, cursor)) subscriber.take(cursor, span.batch);
        else {
          cursor.skipTo(span.to);
          this.follow(subscriber, cursor);
        }
      }
    } catch (error) {
      const noFurther = [...this.lagging].filter(([, { after }]) => after <= from.after);
      this.fail(noFurther, read, error);
    }
    // Yield to other work, and give a lagging replica time to catch up.
    await pause(READ_RETRY_MS);
    this.catchUpReads.delete(from.after);
    // A read continues to the head and picks up the cursors that it passes. A new read starts at
    // the oldest cursor, so it passes all of them.
    const rank = ({ after }: Cursor) => (after === reached ? -1 : after);
    for (const cursor of [...this.lagging.values()].sort((a, b) => rank(a) - rank(b))) {
      if (this.catchUpReads.size >= FEED_CATCH_UP_READS_MAX) break;
      this.catchUp(cursor);
    }
  }

  /** Fails a read's subscribers. Those that joined during it get a new read with a full timeout. */
  private fail(waiting: readonly [Subscriber, Cursor][], read: number, error: unknown): void {
    for (const [subscriber, cursor] of waiting) {
      if (cursor.reads >= read) continue;
      this.unpark(cursor);
      this.lagging.delete(subscriber);
      subscriber.fail(error);
    }
  }

  /**
   * Retries until a replica responds, as replicas may be moving. @throws `HISTORY_GONE`,
   * `NO_LEADER`
   */
  private async withRetry(ask: () => Promise<FeedBatch | null>): Promise<FeedBatch> {
    for (const deadline = new Deadline(FEED_UNAVAILABLE_MS); ; await pause(READ_RETRY_MS)) {
      const batch = await ask();
      if (batch !== null) return batch;
      const { ports } = this.context;
      if (ports.isForgotten(this.group) || this.isOver) throw historyGone();
      if (deadline.isOver()) throw ports.exists(this.group) ? shardUnavailable() : historyGone();
    }
  }
}

function isRelevant({ batch }: Span, subscriber: Subscriber, { after }: Cursor): boolean {
  return batch.hasFrom(batch.firstAfter(after), subscriber);
}

/** Whether the span shows all changes of a subscriber's keys. It may have joined after the read. */
function hasKeysOf({ ranges }: Span, { prefix }: Subscriber): boolean {
  return ranges === undefined || (prefix !== undefined && includes(ranges, prefix));
}

/** Whether it also has their values. */
function hasValuesFor(span: Span, subscriber: Subscriber): boolean {
  const { hashes } = subscriber;
  const isLacking = span.omitted.some((hash) => hashes === null || hashes.has(hash));
  return !isLacking && hasKeysOf(span, subscriber);
}

/** The error for a watch that must start over. */
export function historyGone(): RaftKVError {
  return new RaftKVError(
    "HISTORY_GONE",
    "the next changes are no longer retained. Start a new watch with `present: true` and without `from`",
  );
}

function historyUndone(): RaftKVError {
  return new RaftKVError(
    "HISTORY_GONE",
    "a shard was recovered without its quorum and may have lost changes that this watch delivered. " +
      "Start a new watch with `present: true` and without `from`",
  );
}

/** The error for a watch that can resume later. */
export function shardUnavailable(): RaftKVError {
  return new RaftKVError(
    "NO_LEADER",
    "a shard of the keyspace cannot be read; the majority of its nodes may be down. Resume later from the watch's token",
  );
}
