/** A shard's part of a page of an ordered listing. */
import {
  encodeValue,
  isPrimitive,
  keyIdentity,
  Reader,
  readKey,
} from "../../../base/codec/index.ts";
import { captureValue, copyCaptured } from "../../../base/codec/value.ts";
import type { IndexSet } from "../../../base/indexes/definition.ts";
import { InvalidTerm, TermReader } from "../../../base/indexes/terms.ts";
import {
  HASH_END,
  LIST_BYTES_MAX,
  LIST_ENTRIES_MAX,
  ORDERED_KEY_BYTES_MAX,
} from "../../../base/limits.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { orderedKey } from "../../../replica/addon/ordered-key.ts";
import { andThen, type ImmediatePages, type MaybePromise } from "../../../replica/addon/pages.ts";
import {
  EncodedResult,
  estimateResultBytes,
  Refusal,
  type Result,
} from "../../../replica/machine/machine.ts";
import { packAnswer } from "../../../replica/machine/result.ts";
import { type CommittedKey, committedOf } from "../../cache/committed.ts";
import { notYet } from "../../format/entry.ts";
import { ALARM } from "../../module/expiry.ts";
import type { ShardEntry } from "../../protocol/entry.ts";
import type { LookupKey } from "../../protocol/hosted-shard.ts";
import { EMPTY_PAGE_BYTES, RecordPage } from "../../protocol/record-page.ts";
import type {
  IndexedReply,
  KeySelection,
  ListedEntry,
  ListRead,
  ListReply,
  UpgradeStamp,
} from "../../protocol/requests.ts";
import type { HashRange } from "../../protocol/status.ts";
import type { Holders } from "../unique/unique-terms.ts";

/** The shard that is listed. */
export interface ListedShard {
  readonly group: number;
  readonly range: HashRange;
  readonly now: number;
  /** Counts `count` answers of a query that returns the stored value. `false`: it is no such query. */
  answersWithValues(query: unknown, count: number): boolean;
  readonly indexBuilder: {
    /** See `IndexBuilder.indexedBelow`. */
    indexedBelow(index: number | undefined): number | null;
    readonly loggedVersion: number;
    readonly declared: IndexSet;
  };
  /** See `IndexCoverage`. */
  readonly coverage: {
    stamp(index: number): UpgradeStamp | null;
    coveredBelow(index: number): number;
    needsConversion(index: number): boolean;
  };
  /** Reads a page without the keys that have expired at `now`; see `ScanExpiry`. */
  scanAt<Page>(
    now: number,
    waits: boolean,
    read: (time: number) => MaybePromise<Page>,
  ): MaybePromise<Page | Refusal>;
  /** Runs the module's query without calling the hook or renewing a TTL. */
  answerListed(found: CommittedKey, argument: unknown): unknown;
  /**
   * Like `answerListed`, through the key cache. Returns `ABSENT` for a key that does not exist or
   * whose value `isSelected` rejects, and runs no query for the argument `undefined`.
   */
  answerListedFromCache(
    sought: LookupKey,
    argument: unknown,
    isSelected?: (value: unknown) => boolean,
  ): unknown;
}

/** A listed key has been deleted or has expired. */
export const ABSENT: unique symbol = Symbol("absent");

type Engine = Pick<NativeEngine, "listShard" | "findChunks">;

/** The most keys that a probe reads for one term. Only duplicates make it more than two. */
const HOLDERS_MAX = 16;
/** The offset of the expiry field in a record. */
const RECORD_DUE_AT = 16;

/** The refusal for a read that exceeds the limits, or `null`. It may come from a client. */
export function checkListRead({ lower, upper, limit, bytes }: ListRead): Refusal | null {
  const isBound = (it: unknown) => typeof it === "string" && it.length <= ORDERED_KEY_BYTES_MAX;
  const isCount = (it: number, max: number) => Number.isInteger(it) && it >= 1 && it <= max;
  const isWithinLimits = isCount(limit, LIST_ENTRIES_MAX) && isCount(bytes, LIST_BYTES_MAX);
  if (isBound(lower) && isBound(upper) && isWithinLimits) return null;
  return new Refusal("REJECTED", "the request for a page is malformed");
}

/** Whether a key, which need not exist, lies within the bounds of a read. Its terms may be any. */
export function isListed(
  { key, hash }: Pick<ShardEntry, "key" | "hash">,
  read: KeySelection,
): boolean {
  if (hash < read.start || hash >= read.end) return false;
  if (read.index !== undefined) return true;
  const ordered = orderedKey(key);
  return read.lower <= ordered && ordered < read.upper;
}

/** The progress of a declared index, or without a number of the index in key order. */
export function readIndexed(shard: ListedShard, index: number | undefined): IndexedReply {
  const below = shard.indexBuilder.indexedBelow(index);
  const reply = { type: "indexed", below: below ?? 0, end: shard.range.end } as const;
  if (index === undefined) return reply;
  const version = shard.indexBuilder.loggedVersion;
  if (below === null) return { ...reply, version, isDropped: true };
  const { coverage } = shard;
  const stamp = coverage.stamp(index);
  if (stamp === null) return { ...reply, version };
  return {
    ...reply,
    below: Math.min(below, coverage.coveredBelow(index)),
    version,
    ...stamp,
    ...(coverage.needsConversion(index) && { needsConversion: true }),
  };
}

/**
 * The end of the hashes for which a read may be answered, and what its reply adds, or `null` while a
 * declared index does not cover the shard. The engine may own a range that the leader has yet to examine.
 */
export function coveredPart(
  { coverage, range }: ListedShard,
  { index, end }: KeySelection,
): { readonly end: number; readonly stamp: UpgradeStamp | null } | null {
  const stamp = index === undefined ? null : coverage.stamp(index);
  if (index === undefined || stamp === null) return { end, stamp };
  return coverage.coveredBelow(index) < HASH_END ? null : { end: Math.min(end, range.end), stamp };
}

/** The reply if the engine has no page: the index is incomplete, or the range has just moved. */
export function withoutPage(shard: ListedShard, index: number | undefined): IndexedReply | Refusal {
  const progress = readIndexed(shard, index);
  return progress.below < HASH_END ? progress : notYet();
}

/**
 * Reads one page from the engine, which has everything that this leader has acknowledged. The
 * caller discards some of the entries, so listing them must have no effect, even on the key cache.
 */
export function readList(
  shard: ListedShard,
  engine: Engine,
  read: ListRead,
  now: number,
  waits: boolean,
): MaybePromise<ListReply | IndexedReply | Refusal> {
  const covered = coveredPart(shard, read);
  if (covered === null) return withoutPage(shard, read.index);
  const { start, reverse, limit, index } = read;
  const { end, stamp } = covered;
  const [lower, upper] = [Buffer.from(read.lower, "latin1"), Buffer.from(read.upper, "latin1")];
  const { group } = shard;
  const reading = shard.scanAt(now, waits, (time) =>
    engine.listShard(group, start, end, lower, upper, reverse, limit, time, waits, index),
  );
  return andThen(reading, (page) => {
    if (page instanceof Refusal) return page;
    if (page === null) return withoutPage(shard, index);
    const reply = replyOf(shard, engine, new RecordPage(page), read);
    return reply instanceof Refusal ? reply : { ...reply, ...stamp };
  });
}

/** The keys that a declared index lists under some terms, including expired ones. */
export async function readHolders(
  engine: Pick<NativeEngine, "listShard">,
  group: number,
  { start, end, index, terms }: HashRange & { readonly index: number; readonly terms: string },
): Promise<Holders | null> {
  const [lower, upper] = boundsOf(terms);
  const read = (from: Uint8Array) =>
    engine.listShard(group, start, end, from, upper, false, HOLDERS_MAX, 0, false, index);
  let page = await read(lower);
  const keys: LookupKey[] = [];
  let answered = end;
  while (page !== null) {
    const part = new RecordPage(page);
    const { resume } = part;
    answered = Math.min(answered, part.end);
    for (const { key, hash, fingerprint, encoded } of keysOf(part))
      keys.push({ key, hash, fingerprint, encoded, identity: keyIdentity(key) });
    if (resume === null || keys.length >= HOLDERS_MAX)
      return { end: answered, keys, isPartial: resume !== null };
    page = await read(Buffer.from(resume, "latin1"));
  }
  return null;
}

/** Whether a shard owns all hashes and its index lists no key under some terms. `false` if in doubt. */
export function isUnlisted(
  engine: Pick<NativeEngine, "listShard">,
  pages: ImmediatePages,
  group: number,
  index: number,
  terms: string,
): boolean {
  const [lower, upper] = boundsOf(terms);
  const page = pages.read(() =>
    engine.listShard(group, 0, HASH_END, lower, upper, false, 1, 0, false, index),
  );
  return page?.length === EMPTY_PAGE_BYTES && page.readUInt32LE(0) === HASH_END;
}

function boundsOf(terms: string): readonly [lower: Buffer, upper: Buffer] {
  // After a whole term, only an escaped zero byte continues with 0xff.
  const upper = Buffer.from(`${terms}\xff`, "latin1");
  return [upper.subarray(0, -1), upper];
}

function keysOf(page: RecordPage): FoundKey[] {
  const found: FoundKey[] = [];
  for (let at = 0; at < page.count; at++) {
    const encoded = page.encodedKey(at);
    found.push({
      key: readKey(new Reader(encoded)),
      hash: page.hash(at),
      fingerprint: page.fingerprint(at),
      ordered: page.ordered(at),
      encoded,
      record: page.record(at),
    });
  }
  return found;
}

function replyOf(
  shard: ListedShard,
  engine: Engine,
  page: RecordPage,
  read: ListRead,
): ListReply | Refusal {
  const { end, resume, count, bytes: records } = page;
  const entries: ListedEntry[] = [];
  const fits = read.takesRecords === true && count > 0 && records.length <= read.bytes;
  if (fits && page.isPlainUntil(0) && shard.answersWithValues(read.query, count))
    return { type: "list", end, entries, records, resume, isFull: false };
  const { now } = shard;
  // A query may change its argument, so each key gets a copy.
  const query = captureValue(read.query, Number.POSITIVE_INFINITY);
  let bytes = 0;
  for (const found of keysOf(page)) {
    const { key, ordered, encoded } = found;
    const answer = answerOf(shard, engine, found, copyCaptured(query), read.index, now);
    if (answer === ABSENT) continue;
    if (answer instanceof Refusal && answer.code !== "QUERY_FAILED") return answer;
    const isPlain = answer instanceof Refusal || isPrimitive(answer);
    const result = isPlain ? (answer as Result) : new EncodedResult(encodeValue(answer));
    bytes += ordered.length + encoded.length + estimateResultBytes(result);
    if (bytes > read.bytes) {
      const before = read.reverse ? `${ordered}\0` : ordered;
      const isNeeded = read.needsFirst && before === (read.reverse ? read.upper : read.lower);
      if (!isNeeded) return { type: "list", end, entries, resume: before, isFull: true };
    }
    entries.push([ordered, key, packAnswer(result)]);
  }
  return { type: "list", end, entries, resume, isFull: false };
}

/** A key of the engine's page. The record is empty if the value is chunked. */
interface FoundKey extends Omit<LookupKey, "identity"> {
  readonly ordered: string;
  readonly record: Buffer;
}

function answerOf(
  shard: ListedShard,
  engine: Engine,
  found: FoundKey,
  query: unknown,
  index: ListRead["index"],
  now: number,
): unknown {
  const { key, record } = found;
  const isChunked = record.length === 0;
  const due = isChunked ? 0 : record.readDoubleLE(RECORD_DUE_AT);
  // The engine knows only the time of an alarm, which may hide an expiry or go on to postpone it.
  const hasDueAlarm = due >= ALARM && due - ALARM <= now;
  if (query === undefined && !hasDueAlarm) return undefined;
  if (isChunked || hasDueAlarm) {
    const sought = { ...found, identity: keyIdentity(key) };
    return shard.answerListedFromCache(sought, query, (it) => hasTerms(shard, index, found, it));
  }
  const { value, size, ends } = committedOf(engine, shard.group, found, record);
  return shard.answerListed({ key, value, size, ends, isCopy: true }, query);
}

/** A cached value may be of another moment than the page, and then belong elsewhere in the index. */
function hasTerms(
  { indexBuilder }: ListedShard,
  number: number | undefined,
  { key, ordered }: FoundKey,
  value: unknown,
): boolean {
  const index = indexBuilder.declared.indexes.find((it) => it.number === number);
  if (index === undefined) return true;
  const entries = new TermReader(index).entriesOf(value);
  if (entries instanceof InvalidTerm) return ordered.startsWith("\xfe");
  return entries.includes(ordered.slice(0, -orderedKey(key).length));
}
