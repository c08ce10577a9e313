/**
 * Merges the change feeds of a keyspace's shards into one stream.
 *
 * Each shard's relevant batches arrive independently, one at a time (`tail.ts`). When a range
 * moves, the receiver's feed is blocked until the sender's changes have been delivered.
 */
import {
  hasByteArray,
  type Key,
  type KeyIdentity,
  keyIdentity,
  withOwnBytes,
} from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { FEED_BATCH_BYTES, FEED_UNAVAILABLE_MS, HASH_END } from "../../base/limits.ts";
import { decodeStoredValue, valueBytes } from "../../shard/module/alarms.ts";
import type { KeyBounds } from "../../shard/protocol/requests.ts";
import { AwaitedExpiries } from "./awaited-expiries.ts";
import type { ChangedKey, FeedBatch, FeedPage, MovedKeys } from "./items.ts";
import { type KeyPrefix, prefixOf } from "./prefixes.ts";
import { ReadAhead } from "./read-ahead.ts";
import { backOff, findStart, type HeldRange } from "./start.ts";
import { Cursor, historyGone, type Subscriber, shardUnavailable } from "./tail.ts";
import type { Tails } from "./tails.ts";
import { encodeToken, type ResumePoint, type ScannedRange } from "./token.ts";

/** Access to a keyspace's change feeds. */
export interface FeedPorts {
  readonly keyspace: string;
  readonly tails: Tails;
  /** The locally known number of the keyspace with this name. @throws if there is none */
  number(): number;
  /** The id of its cluster. */
  cluster(): string | null;
  /**
   * The locally known groups of the keyspace's shards, starting with the owner of `hash`.
   * @throws if the keyspace was removed
   */
  groups(hash?: number): readonly number[];
  /** The current end of a group's feed, or `null` if no replica responds. */
  head(group: number): Promise<FeedBatch | null>;
  /**
   * Reads about `maxBytes` of keys from hash `from`. Returns `null` if the group does not own the
   * hash or no replica responds. Keys that are not `within` the bounds may be left out.
   */
  present(
    group: number,
    from: number,
    maxBytes: number,
    within?: KeyBounds,
  ): Promise<FeedPage | null>;
  /** The hash of an encoded key. @throws once the keyspace is gone */
  hashOf(key: Uint8Array): number;
  /** Returns a promise if the keyspace may be too new for this process to know. */
  lookUp?(): Promise<unknown> | undefined;
  /** Asks the cluster whether the keyspace still exists. @throws `NO_SUCH_KEYSPACE` */
  checkExists?(): Promise<unknown>;
  /** Makes this process's later writes wait, on the shards of these hashes or else on all. */
  holdWrites?(hashes: ReadonlySet<number> | null): readonly HeldRange[];
  /** Reports that the known groups may be out of date. */
  missed?(): void;
}

/** Validated watch options. */
export interface WatchPlan {
  /** The encoded keys to watch, or `null` for all. */
  readonly keys: ReadonlyMap<KeyIdentity, Uint8Array> | null;
  /** Set only without `keys`. */
  readonly prefix?: KeyPrefix | undefined;
  /** Whether to deliver existing values first. */
  readonly present: boolean;
  /** The position to resume from. */
  readonly from: ResumePoint | null;
  readonly signal: AbortSignal | undefined;
}

/** A change of a key. */
export class Change<K = unknown, Value = unknown> {
  readonly key: K;
  /** Whether this is an existing value delivered because of the `present` option. */
  readonly isPresent: boolean;
  readonly #change: ChangedKey;
  // Decoded lazily: most applications read at most one of the two.
  #before: unknown = UNREAD;
  #after: unknown = UNREAD;

  /** @internal Created by `watch`. */
  constructor(change: ChangedKey, isPresent: boolean) {
    // Copy byte arrays, because other watches share this change.
    this.key = (hasByteArray(change.key) ? withOwnBytes(change.key) : change.key) as K;
    this.isPresent = isPresent;
    this.#change = change;
  }

  /** The previous value, or `undefined` if the key did not exist. */
  get before(): Value | undefined {
    if (this.#before === UNREAD) this.#before = decoded(this.#change.before);
    return this.#before as Value | undefined;
  }

  /** The new value, or `undefined` if the key was deleted. */
  get after(): Value | undefined {
    if (this.#after === UNREAD) this.#after = decoded(this.#change.after);
    return this.#after as Value | undefined;
  }
}

const UNREAD: unique symbol = Symbol("unread");

function decoded(bytes: Uint8Array | null): unknown {
  return bytes === null ? undefined : decodeStoredValue(bytes);
}

/** A received batch that is not yet fully delivered. */
interface PendingBatch {
  readonly cursor: Cursor;
  readonly batch: FeedBatch;
}

/** Up to this many keys are looked up individually. More are found by a full scan. */
const KEY_LOOKUPS_MAX = 100;

/**
 * The change stream returned by `Keyspace.watch`. It delivers every change of each key in order,
 * across splits, merges and elections.
 */
export class Watch<K = unknown, Value = unknown> implements AsyncIterable<Change<K, Value>> {
  private readonly ports: FeedPorts;
  private readonly plan: WatchPlan;
  private readonly cursors = new Map<number, Cursor>();
  private readonly handed: Set<string>;
  private arrived: PendingBatch[] = [];
  /** Receivers' batches, by the transfer that they are waiting for. */
  private readonly blocked = new Map<string, PendingBatch>();
  /** The number of the keyspace on which the watch started. */
  private number: number | null;
  private cluster: string | null;
  private presentFrom: number;
  private pages: ScannedRange[];
  private failure: unknown;
  private wake: () => void = () => undefined;
  /** Set while subscribed to the node's tails. */
  private subscriber: Subscriber | undefined;
  /** The positions at the time of the call, unless it resumes or scans first. */
  private readonly start: Promise<readonly Cursor[]> | undefined;
  private isRead = false;
  private wanted: ReadonlySet<number> | undefined;
  private readonly readAhead = new ReadAhead<Change<K, Value>>({
    token: () => this.readToken(),
    throwIfAborted: () => {
      if (this.plan.signal?.aborted) throw aborted();
    },
  });

  /** @internal Created by `watch`. */
  constructor(ports: FeedPorts, plan: WatchPlan) {
    this.ports = ports;
    this.plan = plan;
    const { from, present } = plan;
    this.number = from?.number ?? null;
    this.cluster = from?.cluster ?? null;
    this.handed = new Set(from?.handed);
    this.presentFrom = from?.presentFrom ?? (present ? 0 : HASH_END);
    this.pages = [...(from?.pages ?? [])];
    for (const { group, after, given, rewinds } of from?.positions ?? []) {
      this.cursors.set(group, new Cursor(group, after, given, rewinds));
    }
    for (const { group, index } of this.pages) this.cursors.get(group)?.recordScan(index);
    if (from !== null || present) return;
    this.start = this.begin(true);
    // The iteration reports it.
    this.start.catch(() => undefined);
  }

  /**
   * A resume token for all changes delivered so far. Pass it as `from` to continue, in any process.
   * Empty before the first change, unless this watch was itself resumed.
   *
   * It takes about 13 characters per shard, and much more during the scan of `present`. Another
   * cluster, even one with restored data, refuses it with `HISTORY_GONE`, and so does a keyspace
   * that was created again.
   */
  get token(): string {
    return this.readAhead.token;
  }

  /** The token of the read position, which may be ahead of the consumer. */
  private readToken(): string {
    if (this.cursors.size === 0) return "";
    this.syncCursors();
    const { number, cluster, presentFrom, pages, ports } = this;
    const [positions, handed] = [[...this.cursors.values()], [...this.handed]];
    return encodeToken({
      keyspace: ports.keyspace,
      number,
      cluster,
      positions,
      handed,
      presentFrom,
      pages,
    });
  }

  /**
   * Reads the watch. Leaving the loop ends it.
   *
   * @returns An iterator over the changes.
   * @throws `HISTORY_GONE`, `NO_SUCH_KEYSPACE`, `ABORTED` or `NO_LEADER` during iteration.
   */
  [Symbol.asyncIterator](): AsyncGenerator<Change<K, Value>, void> {
    let isLeft = false;
    const source = this.changes(() => isLeft);
    const isFiltered = this.plan.keys !== null || this.plan.prefix !== undefined;
    const changes = isFiltered ? this.readAhead.read(source) : source;
    // A generator queues these behind a pending `next`, which may never resolve.
    for (const name of ["return", "throw"] as const) {
      const end = changes[name].bind(changes);
      changes[name] = (given: undefined) => {
        isLeft = true;
        this.wake();
        return end(given);
      };
    }
    return changes;
  }

  private async *changes(isLeft: () => boolean): AsyncGenerator<Change<K, Value>, void> {
    const { signal, from } = this.plan;
    if (this.isRead) {
      throw new RaftKVError(
        "INVALID_OPTION",
        "this watch was already consumed: call watch again, with its token to resume",
      );
    }
    this.isRead = true;
    const abort = () => this.fail(aborted());
    if (signal?.aborted === true) abort();
    if (signal !== undefined) onceAborted(signal, abort);
    try {
      if (from !== null) await this.findKeyspace();
      else for (const it of await (this.start ?? this.begin(false))) this.cursors.set(it.group, it);
      yield* this.currentRecords(isLeft);
      if (this.presentFrom < HASH_END) return;
      if (this.failure === undefined) this.subscribe();
      for (;;) {
        if (this.failure !== undefined) throw this.failure;
        const arrival = this.arrived.shift();
        if (arrival !== undefined) {
          yield* this.deliver(arrival);
          continue;
        }
        if (isLeft()) return;
        await new Promise<void>((resolve) => {
          this.wake = resolve;
          if (this.arrived.length > 0 || this.failure !== undefined) resolve();
        });
      }
    } catch (error) {
      // A keyspace's removal deletes its history too.
      if (error instanceof RaftKVError && error.code === "HISTORY_GONE")
        await this.ports.checkExists?.();
      throw error;
    } finally {
      this.unsubscribe();
      if (signal !== undefined) forgetAborted(signal, abort);
      await scheduler.yieldIfDue();
    }
  }

  private fail(error: unknown): void {
    this.failure ??= error;
    // Unsubscribe now: the consumer may never call `next` again.
    this.unsubscribe();
    this.wake();
  }

  private subscribe(): void {
    this.subscriber = {
      hashes: this.hashes(),
      prefix: this.plan.prefix,
      take: (cursor, batch) => {
        this.arrived.push({ cursor, batch });
        this.wake();
      },
      fail: (error) => this.fail(error),
    };
    this.ports.tails.add(this.subscriber);
    for (const cursor of this.cursors.values()) this.follow(cursor);
  }

  private follow(cursor: Cursor): void {
    if (this.subscriber !== undefined) this.ports.tails.follow(this.subscriber, cursor);
  }

  private unsubscribe(): void {
    if (this.subscriber === undefined) return;
    this.syncCursors();
    this.ports.tails.remove(this.subscriber, this.cursors.values());
    this.subscriber = undefined;
  }

  /** Advances parked cursors past irrelevant changes, and drops scanned ranges that they passed. */
  private syncCursors(): void {
    for (const cursor of this.cursors.values()) this.ports.tails.sync(cursor);
    if (this.pages.length === 0) return;
    this.pages = this.pages.filter(({ group, index }) => {
      const cursor = this.cursors.get(group);
      return cursor?.isParked !== true || index > cursor.after;
    });
  }

  /** The keyspace's groups, or none until this node learns of it. @throws if it was removed */
  private groups(hash?: number): readonly number[] {
    const known = this.ports.number();
    this.number ??= known;
    this.cluster ??= this.ports.cluster();
    if (known > this.number || this.cluster !== this.ports.cluster()) throw historyGone();
    return known < this.number ? [] : this.ports.groups(hash);
  }

  /** Waits for the keyspace, since a token may come from a node with a newer directory. */
  private async findKeyspace(): Promise<void> {
    await this.ports.lookUp?.();
    for (const deadline = new Deadline(FEED_UNAVAILABLE_MS); this.groups().length === 0;) {
      if (this.failure !== undefined) throw this.failure;
      if (deadline.isOver()) throw historyGone();
      this.ports.missed?.();
      await backOff(deadline.spent);
    }
  }

  /** Finds the start positions. Later writes of this process wait for that if `holdsWrites`. */
  private async begin(holdsWrites: boolean): Promise<readonly Cursor[]> {
    const { ports, plan } = this;
    const groups = () => {
      if (plan.signal?.aborted) throw aborted();
      return this.groups();
    };
    const lookup = ports.lookUp?.();
    // Keys have no hashes before the keyspace is known.
    const held = (holdsWrites && ports.holdWrites?.(lookup ? null : this.hashes())) || [];
    try {
      if (lookup !== undefined) await lookup;
      const head = (group: number) => ports.head(group);
      const rewinds = (group: number) => ports.tails.rewinds(group);
      return await findStart({ groups, head, rewinds, missed: () => ports.missed?.() }, held);
    } finally {
      for (const range of held) range.release();
    }
  }

  /** Yields the existing values. Concurrent changes that they reflect are skipped later. */
  private async *currentRecords(isLeft: () => boolean): AsyncGenerator<Change<K, Value>, void> {
    const hashes = this.hashes();
    const sought =
      hashes !== null && hashes.size <= KEY_LOOKUPS_MAX ? [...hashes].sort((a, b) => a - b) : null;
    const pageBytes = sought === null ? FEED_BATCH_BYTES : 1;
    const { prefix } = this.plan;
    const within = prefix && { lower: prefix.lower, upper: prefix.upper };
    const expiries = new AwaitedExpiries((item) => this.isWanted(item));
    let deadline: Deadline | undefined;
    while (this.presentFrom < HASH_END) {
      if (this.failure !== undefined) throw this.failure;
      const start =
        sought === null ? this.presentFrom : sought.find((it) => it >= this.presentFrom);
      if (start === undefined) break;
      let found: { group: number; page: FeedPage } | undefined;
      for (const group of this.groups(start)) {
        const after = this.cursors.get(group)?.after ?? 0;
        const page = await this.ports.present(group, start, pageBytes, within);
        // A page from a replica that lags behind the cursor would leave a gap.
        if (page === null || page.index < after) continue;
        found = { group, page };
        break;
      }
      if (found === undefined) {
        if (isLeft()) return;
        deadline ??= new Deadline(FEED_UNAVAILABLE_MS);
        if (deadline.isOver()) throw shardUnavailable();
        this.ports.missed?.();
        await backOff(deadline.spent);
        continue;
      }
      deadline = undefined;
      const { group } = found;
      const page = expiries.settled(found.page);
      // The leader deletes the keys at once, or when its hook has worked off a backlog.
      if (page === null) {
        if (isLeft()) return;
        await backOff(expiries.waitedMs);
        continue;
      }
      const given = this.pageFrom(start, group, page.index);
      this.cursors.get(group)?.recordScan(page.index);
      const changes = page.items.filter((item) => item.kind === "changed");
      for (const [at, change] of changes.entries()) {
        const { hash } = change;
        // Resuming amid keys with the same hash delivers all of those keys again.
        given.end = this.presentFrom = changes[at + 1]?.hash === hash ? hash : hash + 1;
        if (this.isWanted(change)) yield new Change(this.readAhead.record(change), true);
        if (this.plan.signal?.aborted) throw this.failure;
      }
      given.end = this.presentFrom = page.next;
    }
    this.presentFrom = HASH_END;
  }

  /** Records a scanned range. Adjacent ranges at the same index merge to keep tokens short. */
  private pageFrom(start: number, group: number, index: number): ScannedRange {
    const last = this.pages.at(-1);
    if (
      last?.end === start &&
      last.group === group &&
      last.index === index &&
      last.laterOwners.size === 0
    )
      return last;
    const given = { group, index, start, end: start, laterOwners: new Set<number>() };
    this.pages.push(given);
    return given;
  }

  /** The hashes of the watched keys, or `null` for all. */
  private hashes(): ReadonlySet<number> | null {
    const { keys } = this.plan;
    if (keys === null) return null;
    this.wanted ??= new Set(Array.from(keys.values(), (key) => this.ports.hashOf(key)));
    return this.wanted;
  }

  private isWanted({ key }: ChangedKey): boolean {
    const { keys, prefix } = this.plan;
    if (prefix !== undefined) return prefixOf(key, prefix.length) === prefix.identity;
    return keys === null || keys.has(keyIdentity(key as Key));
  }

  /** Whether the initial scan already reflected a change. */
  private isIncluded(group: number, { index, hash }: ChangedKey): boolean {
    if (this.pages.length === 0) return false;
    let low = 0;
    for (let high = this.pages.length; low < high;) {
      const middle = (low + high) >> 1;
      if ((this.pages[middle] as ScannedRange).end <= hash) low = middle + 1;
      else high = middle;
    }
    const page = this.pages[low];
    if (page === undefined || hash < page.start) return false;
    // All changes by a previous owner of the key predate the scan.
    return page.group === group ? index <= page.index : !page.laterOwners.has(group);
  }

  private *deliver(arrival: PendingBatch): Generator<Change<K, Value>, void> {
    const { cursor, batch } = arrival;
    let first = batch.firstAfter(cursor.after);
    for (const position of batch.positionsOf({ hashes: this.hashes(), prefix: this.plan.prefix })) {
      if (position < first + cursor.given) continue;
      const item = batch.item(position);
      if (item.kind === "took" && this.blockOnSender(arrival, item)) return;
      if (item.index > batch.indexAt(first)) {
        // Count from the start of the entry, because batch boundaries differ between replicas.
        cursor.after = item.index - 1;
        first = batch.firstAfter(cursor.after);
      }
      cursor.given = position - first + 1;
      if (item.kind === "gave") this.recordHandoff(cursor.group, item);
      else if (item.kind === "changed" && this.isWanted(item) && hasValueChanged(item)) {
        if (!this.isIncluded(cursor.group, item))
          yield new Change(this.readAhead.record(item), false);
        if (this.plan.signal?.aborted) throw this.failure;
      }
    }
    // A token may cover more of an entry than this batch contains.
    const givenBefore = batch.isTruncated && batch.indexAt(first) > batch.next ? cursor.given : 0;
    cursor.after = batch.next;
    cursor.given = Math.max(givenBefore, batch.length - batch.firstAfter(batch.next));
    cursor.known = batch.isTruncated ? batch.lastChange : 0;
    // Once the cursor passes a scan's index, the previous owners' changes have been read too.
    this.pages = this.pages.filter(
      ({ group, index }) => group !== cursor.group || index > cursor.after,
    );
    // A shard that has handed off its whole range produces no more changes.
    if (batch.start === batch.end && batch.hasHandoff) {
      this.cursors.delete(cursor.group);
      if (this.subscriber !== undefined) this.ports.tails.leave(this.subscriber, cursor);
    } else this.follow(cursor);
  }

  /** Blocks a receiver's batch, and returns true, if the sender's changes are undelivered. */
  private blockOnSender(arrival: PendingBatch, { transfer, peer }: MovedKeys): boolean {
    const { group } = arrival.cursor;
    const name = `${peer}>${group}:${transfer}`;
    // The sender may have no cursor yet, if it received the keys from a third shard.
    if (!this.handed.delete(name)) {
      this.blocked.set(name, arrival);
      return true;
    }
    for (const { laterOwners } of this.pages)
      if (laterOwners.delete(-group)) laterOwners.add(group);
    return false;
  }

  private recordHandoff(group: number, { index, transfer, peer }: MovedKeys): void {
    const name = `${group}>${peer}:${transfer}`;
    this.handed.add(name);
    for (const page of this.pages) {
      const { laterOwners } = page;
      const hadThem = page.group === group ? index > page.index : laterOwners.has(group);
      if (hadThem && page.group !== peer && !laterOwners.has(peer)) laterOwners.add(-peer);
    }
    const arrival = this.blocked.get(name);
    this.blocked.delete(name);
    if (arrival !== undefined) this.arrived.push(arrival);
    if (this.cursors.has(peer)) return;
    const cursor = new Cursor(peer, 0, 0, this.ports.tails.rewinds(peer));
    this.cursors.set(peer, cursor);
    this.follow(cursor);
  }
}

function aborted(): RaftKVError {
  return new RaftKVError("ABORTED", "the caller's signal aborted the watch");
}

/** Whether the value changed, as opposed to only its TTL or alarms. */
function hasValueChanged({ before, after }: ChangedKey): boolean {
  if (before === null || after === null) return before !== after;
  return Buffer.compare(valueBytes(before), valueBytes(after)) !== 0;
}
