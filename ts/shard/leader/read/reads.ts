/** Answers read requests on a native shard, without going through the log. */

import {
  decodeValue,
  encodePooled,
  encodeValue,
  isPrimitive,
  type Key,
  keyIdentity,
  Reader,
  readKey,
  Writer,
  writeKey,
} from "../../../base/codec/index.ts";
import { previewOf } from "../../../base/codec/preview.ts";
import { pause } from "../../../base/flow/deadline.ts";
import { ANY_HASH, FEED_RANGES_MAX, HASH_END } from "../../../base/limits.ts";
import type { NativeEngine, NativeShardInfo } from "../../../replica/addon/engine-types.ts";
import { isUnreadable } from "../../../replica/addon/errors.ts";
import { filterChanges } from "../../../replica/addon/filter-changes.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import {
  EncodedResult,
  type Fetched,
  Refusal,
  type Result,
} from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { CommittedKey } from "../../cache/committed.ts";
import type { CacheEvictor } from "../../cache/key-cache.ts";
import { describeThrown } from "../../module/describe.ts";
import type { ShardEntry } from "../../protocol/entry.ts";
import type { HostedShard, LookupKey } from "../../protocol/hosted-shard.ts";
import { keyLocked } from "../../protocol/refusals.ts";
import type {
  AnswerRead,
  FeedRead,
  FeedReply,
  IndexedReply,
  KeysReply,
  ListRead,
  ListReply,
  PresentRead,
  ShardRead,
  StatusReply,
  ValueRead,
  ValueReply,
} from "../../protocol/requests.ts";
import { type QuietTime, uniqueTerm } from "../../protocol/unique-terms.ts";
import type { KeyLookup } from "../../read-cache/key-lookup.ts";
import { statusImageOf } from "../shard-status.ts";
import type { RangeCopy } from "../transfer/range-copy.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import { checkListRead, isListed, readIndexed, readList } from "./listing.ts";
import { readObstacles, type ScannedShard } from "./obstacle-scan.ts";
import { expiredAt, expiryFields, type PresentEngine, readRecords } from "./present.ts";
import { checkSelection, readCount } from "./selection.ts";
import type { Subscriptions } from "./subscriptions.ts";

const writer = new Writer(256);
/** The reads that show a caller the engine's state instead of the cached keys. */
const SCANS: ReadonlySet<ShardRead["type"]> = new Set([
  "keys",
  "list",
  "count",
  "present",
  "statistics",
]);
/** The offset of the resume index in the engine's change feed reply. */
const NEXT_ENTRY_AT = 1;
/** How often a scan checks whether the renewals that it waits for have been committed. */
const RENEWAL_POLL_MS = 2;
/** After this many checks, the scan goes back to its sender. */
const RENEWAL_POLLS_MAX = 50;

/** The keys that transactions may be changing; see `KeyLocks`. */
export interface LockedKeys {
  lockedKeys(isRelevant: (key: CachedKey) => boolean): CachedKey[];
  afterRelease(
    keys: readonly CachedKey[],
    resume: (outcome: "unlocked" | "locked" | "lost") => void,
    waitMs?: number,
  ): void;
}

/** The shard that is read. */
export interface ReadShard extends HostedShard, ScannedShard {
  readonly info: NativeShardInfo;
  /** The last index that the engine has applied. */
  readonly applied: number;
  readonly rangeCopy: RangeCopy;
  readonly lookup: KeyLookup;
  readonly heap: Pick<CacheEvictor, "calls">;
  readonly subscriptions: Subscriptions;
  readonly transactions: { readonly locks: LockedKeys };
  readonly unique: Pick<UniqueTerms, "reservations" | "obstacles">;
  /** Whether the engine has closed the group. Lookups then miss, even before the runtime knows. */
  readonly isClosed: boolean;
  /** The shard's time as far as it is known here, in milliseconds since 1970. */
  readonly now: number;
  /** Whether other nodes have replicas, one of which takes over if this one is corrupt. */
  hasOthers(): boolean;
  /** Notifies a waiting node of the next entry after index `after`. */
  notifyOfEntry(node: number, after: number): void;
  /** Checks a sender's hash, under which the key would be cached and which decides its owner. */
  hasValidHash(sought: LookupKey): boolean;
  /** The refusal for a hash that the shard does not own, or `null`. */
  outside(hash: number): Refusal | null;
  /**
   * A key's committed state, `undefined` if it does not exist, or a refusal while its expiry is
   * uncommitted.
   */
  unexpired(entry: ShardEntry): CommittedKey | Refusal | undefined;
  /** Whether any stored key may have expired at `now`. */
  mayHaveExpired(now: number): boolean;
  /** Makes the leader delete the expired keys now. */
  deleteExpired(): void;
  /** The keys whose TTL has run out at `now`, while this leader has a renewal in flight. */
  renewals(now: number): readonly CachedKey[];
}

type Engine = PresentEngine &
  Pick<NativeEngine, "shardKeys" | "changes" | "listShard" | "findChunks" | "selectKeys">;

/** Answers a read. Unless `waits` allows blocking, disk reads and queued keys return a promise. */
export function answerRead(
  shard: ReadShard,
  engine: Engine,
  request: Uint8Array,
  waits: boolean,
): Result | Promise<Fetched> {
  try {
    const read = decodeValue(request) as ShardRead;
    const reply = replyTo(shard, engine, read, waits);
    if (!(reply instanceof Promise)) return resultOf(shard, read, reply);
    const isOfKey = read.type === "answer" || read.type === "value";
    const pending = isOfKey ? reply : reply.then((it) => ({ result: resultOf(shard, read, it) }));
    return pending.catch((thrown: unknown) => {
      if (isUnreadable(thrown) && shard.hasOthers()) return "stuck";
      if (isOfKey) throw thrown;
      return { result: refusalOf(shard, thrown) };
    });
  } catch (thrown) {
    return refusalOf(shard, thrown);
  }
}

function refusalOf(shard: ReadShard, thrown: unknown): Refusal {
  const code = isUnreadable(thrown) && shard.hasOthers() ? "NOT_YET" : "REJECTED";
  return new Refusal(code, `the request cannot be read: ${describeThrown(thrown)}`);
}

function resultOf(shard: ReadShard, { type }: ShardRead, reply: unknown): Result {
  if (reply instanceof Refusal) return reply;
  if (type === "answer") shard.heap.calls++;
  else if (SCANS.has(type)) shard.gate?.expose(shard.applied);
  if (isPrimitive(reply)) return reply as Result;
  return new EncodedResult(type === "answer" ? encodePooled(reply) : encodeValue(reply));
}

/** A refusal, a reply, or the result of a query on one key. */
function replyTo(shard: ReadShard, engine: Engine, read: ShardRead, waits: boolean): unknown {
  switch (read.type) {
    case "status":
      return readStatus(shard);
    case "statistics":
      return shard.statistics();
    case "keys":
      return (
        shard.outside(read.from) ??
        afterWrites(
          shard,
          ({ hash }) => hash >= read.from,
          waits,
          (now) => readKeys(shard, engine, read.from, read.limit, now, waits),
        )
      );
    case "list":
      return (
        checkListRead(read) ??
        shard.outside(read.start) ??
        afterWrites(
          shard,
          (key) => isListed(key, read),
          waits,
          (now) =>
            andThen(readList(shard, engine, read, now, waits), (it) =>
              withQuietTime(shard, read, it),
            ),
        )
      );
    case "count":
      return (
        checkSelection(read) ??
        shard.outside(read.start) ??
        afterWrites(
          shard,
          (key) => isListed(key, read),
          waits,
          (now) => readCount(shard, engine, read, now, waits),
        )
      );
    case "indexed":
      if (read.scanTo === undefined)
        return shard.outside(read.from) ?? readIndexed(shard, read.index);
      // A transaction that was prepared before the index existed may still store any value.
      return (
        shard.outside(read.from) ??
        afterLocks(
          shard,
          () => true,
          waits,
          () => readObstacles(shard, engine, read, waits),
        )
      );
    case "answer":
    case "value":
      return shard.outside(read.hash) ?? readOne(shard, engine, read, waits);
    case "feed":
      return readFeed(shard, engine, read);
    case "present":
      return readPresent(shard, engine, read, waits);
    case "chunk":
      return shard.rangeCopy.chunk(read, waits);
    case "changes":
      return shard.rangeCopy.changes(read, waits);
  }
}

/**
 * Runs a scan once no write in flight can bring back a key that it would omit as expired. The scan
 * keeps the time of its arrival, so later renewals cannot delay it.
 */
function afterWrites<T>(
  shard: ReadShard,
  isRelevant: (key: CachedKey) => boolean,
  waits: boolean,
  scan: (now: number) => MaybePromise<T>,
  lockWaitMs?: number,
): MaybePromise<T | Refusal> {
  const { now } = shard;
  const proceed = () => afterLocks(shard, isRelevant, waits, () => scan(now), lockWaitMs);
  const keys = shard.renewals(now).filter(isRelevant);
  if (keys.length === 0) return proceed();
  if (waits) return expiryPending();
  return areSettled(shard, keys, now).then<T | Refusal>((it) => (it ? proceed() : expiryPending()));
}

/**
 * The time at which a snapshot judges this shard's TTLs, once no write can bring back a key that has
 * expired by then, and the transactions that hold keys now have finished. Returns a refusal if that
 * takes too long, which for the transactions is `lockWaitMs`.
 */
export function snapshotTime(shard: ReadShard, lockWaitMs: number): MaybePromise<number | Refusal> {
  const settle = (now: number) => shard.scanAt(now, false, (time) => time);
  return afterWrites<number | Refusal>(shard, () => true, false, settle, lockWaitMs);
}

/** Whether a write in flight may bring back a key that expires after `since` and by `now`. */
export function mayRenew(shard: ReadShard, since: number, now: number): boolean {
  const isDue = ({ ends }: CachedKey) => since < ends && ends <= now;
  return shard.renewals(now).some(isDue) || shard.transactions.locks.lockedKeys(isDue).length > 0;
}

/** Adds to an empty page of an index for how long no transaction has moved its terms away. */
function withQuietTime(
  { unique }: ReadShard,
  { index, lower }: ListRead,
  reply: ListReply | IndexedReply | Refusal,
): (ListReply & QuietTime) | IndexedReply | Refusal {
  if (index === undefined || reply instanceof Refusal || reply.type !== "list") return reply;
  if (reply.entries.length > 0 || reply.records !== undefined) return reply;
  return { ...reply, quietMs: unique.reservations.recentLosses.quietMs(uniqueTerm(index, lower)) };
}

/** Waits for renewals to be committed or refused. Returns `false` if their outcome is unknown. */
async function areSettled(
  shard: ReadShard,
  keys: readonly CachedKey[],
  now: number,
): Promise<boolean> {
  for (let left = RENEWAL_POLLS_MAX; left > 0; left--) {
    await pause(RENEWAL_POLL_MS);
    // The keys are gone if this node has stepped down or their range has moved.
    if (!keys.every((key) => shard.has(key))) return false;
    if (!keys.some((key) => key.isBeingRenewed(now))) return true;
  }
  return false;
}

/**
 * Runs a scan once the relevant keys that are locked now have been released. Later locks belong to
 * transactions that had not committed when the scan arrived.
 */
function afterLocks<T>(
  { transactions: { locks } }: Pick<ReadShard, "transactions">,
  isRelevant: (key: CachedKey) => boolean,
  waits: boolean,
  scan: () => MaybePromise<T>,
  waitMs?: number,
): MaybePromise<T | Refusal> {
  const keys = locks.lockedKeys(isRelevant);
  if (keys.length === 0) return scan();
  if (waits) return keyLocked();
  const outcome = new Promise((resolve) => locks.afterRelease(keys, resolve, waitMs));
  return outcome.then<T | Refusal>((it) => (it === "unlocked" ? scan() : keyLocked()));
}

function readFeed(
  shard: ReadShard,
  engine: Pick<NativeEngine, "changes">,
  read: FeedRead,
): FeedReply {
  const { after, known, bytes: most, unwanted, waiting } = read;
  const bytes = engine.changes(shard.group, after, known, most, unwanted);
  // The feed can be an entry ahead of `shard.applied`, and the reply echoes an `after` beyond it.
  const head = after < 0 ? bytes : engine.changes(shard.group, -1, 0, 0);
  if (head !== null) shard.gate?.expose(head.readDoubleLE(NEXT_ENTRY_AT));
  if (bytes === null) return feed(null);
  const reply = filtered(bytes, read);
  // A reader that gets a full page asks again without a notification.
  if (waiting === undefined || bytes.length >= most) return reply;
  shard.notifyOfEntry(waiting, bytes.readDoubleLE(NEXT_ENTRY_AT));
  return { ...reply, tells: true };
}

function filtered(changes: Buffer, { ranges }: FeedRead): FeedReply {
  // More ranges than a reader ever sends would be slow to apply.
  if (ranges === undefined || ranges.length > FEED_RANGES_MAX) return feed(changes);
  return { type: "feed", bytes: filterChanges(changes, ranges), unfiltered: changes.length };
}

/** Marks the expired keys and hastens their deletion, for which the watch waits. */
function readPresent(
  shard: ReadShard,
  engine: PresentEngine,
  read: PresentRead,
  waits: boolean,
): MaybePromise<FeedReply> {
  const { group, now } = shard;
  return andThen<Buffer | null, FeedReply>(readRecords(engine, group, read, waits), (bytes) => {
    if (bytes === null || !shard.mayHaveExpired(now)) return feed(bytes);
    return andThen<number[], FeedReply>(expiryFields(engine, group, bytes, waits), (fields) => {
      const expired = expiredAt(now, fields);
      if (expired.length > 0) shard.deleteExpired();
      return { ...feed(bytes), expired };
    });
  });
}

function feed(bytes: Uint8Array | null): FeedReply {
  return { type: "feed", bytes };
}

/** The refusal for a hash that the engine has handed off before the runtime was notified. */
export function beingMoved(): Refusal {
  return new Refusal("NOT_YET", "the shard's range is being changed");
}

/** The refusal for a key whose expiry is not committed yet. */
export function expiryPending(): Refusal {
  return new Refusal("NOT_YET", "the value has just expired");
}

function readOne(
  shard: ReadShard,
  engine: Pick<NativeEngine, "fetchRecord">,
  read: AnswerRead | ValueRead,
  waits: boolean,
): unknown {
  if (read.type !== "value" && read.scopeEnd !== undefined && read.waiting !== undefined) {
    subscribe(shard, read, read.waiting);
    return shard.answerMissing();
  }
  const { key, hash, fingerprint } = read;
  writer.reset();
  writeKey(writer, key);
  const identity = keyIdentity(key as Key);
  const encoded = writer.bytes.subarray(0, writer.length);
  const sought = { key: key as Key, identity, hash, fingerprint, encoded };
  if (!shard.hasValidHash(sought))
    return new Refusal("REJECTED", "the hash does not match the key");
  const entry = shard.lookUp(sought, waits);
  if (entry === null) {
    return shard.lookup.turns.get(identity) ?? engine.fetchRecord(shard.group, writer.copy());
  }
  if (!waits && (entry as CachedKey | undefined)?.state === "locked")
    return readUnlocked(shard, engine, read, entry as CachedKey);
  // On a follower, the key may have moved since the range check.
  if (entry === undefined && (shard.isClosed || !shard.owns(hash))) return beingMoved();
  if (read.type === "value") return readValue(entry && shard.unexpired(entry), read);
  if (read.waiting !== undefined) subscribe(shard, read, read.waiting);
  return entry === undefined ? shard.answerMissing() : shard.answer(entry, read.argument, false);
}

function subscribe(shard: ReadShard, { hash, scope, scopeEnd }: AnswerRead, node: number): void {
  const { subscriptions } = shard;
  subscriptions.note(scope === "keyspace" ? ANY_HASH : hash, node, scope !== undefined);
  // The keys of other shards may change at any time.
  const [start, end] = scopeEnd === undefined ? [0, HASH_END] : [hash, scopeEnd];
  const isPartial = scope === "keyspace" && !(shard.owns(start) && shard.owns(end - 1));
  if (isPartial) subscriptions.fire(ANY_HASH);
}

/** Answers at the moment of the key's release, before the next transaction can lock it. */
function readUnlocked(
  shard: ReadShard,
  engine: Pick<NativeEngine, "fetchRecord">,
  read: AnswerRead | ValueRead,
  key: CachedKey,
): Promise<Fetched> {
  return new Promise((resolve) => {
    shard.transactions.locks.afterRelease([key], (outcome) => {
      if (outcome === "lost") return resolve(undefined);
      try {
        resolve({ result: resultOf(shard, read, readOne(shard, engine, read, true)) });
      } catch (thrown) {
        resolve({ result: refusalOf(shard, thrown) });
      }
    });
  });
}

function readStatus(shard: ReadShard): StatusReply {
  const { start, end } = shard.info;
  const { keys, size } = shard.statistics();
  const status = statusImageOf(shard.info);
  return { type: "status", status, start, end, keys, size, parked: 0 };
}

function readValue(
  found: CommittedKey | Refusal | undefined,
  { preview }: ValueRead,
): ValueReply | Refusal {
  if (found instanceof Refusal) return found;
  const { value, size, ends } = found ?? { value: undefined, size: 0, ends: 0 };
  const reply = { type: "value", found: value !== undefined, value, size, endsAt: ends } as const;
  if (preview === undefined) return reply;
  return { ...reply, value: undefined, preview: previewOf(value, preview) };
}

function readKeys(
  shard: ReadShard,
  engine: Pick<NativeEngine, "shardKeys">,
  from: number,
  limit: number,
  now: number,
  waits: boolean,
): MaybePromise<KeysReply | Refusal> {
  const read = shard.scanAt(now, waits, (time) =>
    engine.shardKeys(shard.group, from, Math.max(1, limit), time, waits),
  );
  const { end } = shard.range;
  return andThen(read, (page) => {
    if (page instanceof Refusal) return page;
    return page === null || shard.range.end !== end ? beingMoved() : keysOf(page, end);
  });
}

/** Decodes the engine's page of keys. `end` is that of the shard's range. */
export function keysOf(page: Buffer, end: number): KeysReply {
  const keys: unknown[] = [];
  const reader = new Reader(page, 8);
  for (let left = page.readUInt32LE(4); left > 0; left--) {
    // Skip the hash and fingerprint.
    reader.at += 8;
    keys.push(readKey(reader));
  }
  return { type: "keys", keys, next: page.readUInt32LE(0), end };
}
