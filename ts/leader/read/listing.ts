/** A shard's part of a page of an ordered listing. */
import { keyIdentity, Reader, readKey } from "../../codec/index.ts";
import { notYet } from "../../format/entry.ts";
import { HASH_END, LIST_ENTRIES_MAX } from "../../limits.ts";
import { Refusal } from "../../machine/machine.ts";
import { packAnswer } from "../../machine/result.ts";
import type { NativeEngine } from "../../native/engine-types.ts";
import { orderedKey } from "../../native/ordered-key.ts";
import { andThen, type MaybePromise } from "../../native/pages.ts";
import type { ShardEntry } from "../../shard/entry.ts";
import type { LookupKey } from "../../shard/hosted-shard.ts";
import type { IndexedReply, ListedEntry, ListRead, ListReply } from "../../shard/requests.ts";
import type { HashRange } from "../../shard/status.ts";
import { type CommittedKey, committedOf } from "../cache/committed.ts";

/** The shard that is listed. */
export interface ListedShard {
  readonly group: number;
  readonly range: HashRange;
  readonly now: number;
  /** The hash below which all keys are in the ordered index. */
  readonly indexedBelow: number;
  /** Runs the module's query without calling the hook or renewing a TTL. */
  answerListed(found: CommittedKey, argument: unknown): unknown;
  /** Like `answerListed`, through the key cache. Returns `ABSENT` for a key that does not exist. */
  answerListedChunks(sought: LookupKey, argument: unknown): unknown;
}

/** A listed key has been deleted or has expired. */
export const ABSENT: unique symbol = Symbol("absent");

type Engine = Pick<NativeEngine, "listShard" | "findChunks">;

/** Whether a key, which need not exist, lies within the bounds of a read. */
export function isListed({ key, hash }: Pick<ShardEntry, "key" | "hash">, read: ListRead): boolean {
  if (hash < read.start || hash >= read.end) return false;
  const ordered = orderedKey(key);
  return read.lower <= ordered && ordered < read.upper;
}

/** The progress of the shard's ordered index. */
export function readIndexed({ indexedBelow, range }: ListedShard): IndexedReply {
  return { type: "indexed", below: indexedBelow, end: range.end };
}

/**
 * Reads one page from the engine, which has everything that this leader has acknowledged. The
 * caller discards some of the entries, so listing them must have no effect, even on the key cache.
 */
export function readList(
  shard: ListedShard,
  engine: Engine,
  read: ListRead,
  waits: boolean,
): MaybePromise<ListReply | IndexedReply | Refusal> {
  const { start, end, reverse } = read;
  const [lower, upper] = [Buffer.from(read.lower, "latin1"), Buffer.from(read.upper, "latin1")];
  const limit = Math.min(Math.max(1, read.limit), LIST_ENTRIES_MAX);
  const { group, now } = shard;
  const reading = engine.listShard(group, start, end, lower, upper, reverse, limit, now, waits);
  return andThen(reading, (page) => {
    if (page !== null) return replyOf(shard, engine, page, read.query);
    return shard.indexedBelow < HASH_END ? readIndexed(shard) : notYet();
  });
}

function replyOf(
  shard: ListedShard,
  engine: Engine,
  page: Buffer,
  query: unknown,
): ListReply | Refusal {
  let at = 4;
  const nextItem = () => {
    const start = at + 4;
    at = start + page.readUInt32LE(at);
    return start;
  };
  const resume = page.toString("latin1", nextItem(), at) || null;
  const entries: ListedEntry[] = [];
  const { group, now } = shard;
  while (at < page.length) {
    const [hash, fingerprint] = [page.readUInt32LE(at), page.readInt32LE(at + 4)];
    at += 8;
    const ordered = page.toString("latin1", nextItem(), at);
    const encoded = page.subarray(nextItem(), at);
    const record = page.subarray(nextItem(), at);
    const key = readKey(new Reader(encoded));
    let answer: unknown;
    if (query !== undefined && record.length === 0) {
      const sought = { key, identity: keyIdentity(key), hash, fingerprint, encoded };
      answer = shard.answerListedChunks(sought, query);
    } else if (query !== undefined) {
      const { value, size, ends } = committedOf(engine, group, { encoded }, record);
      // The engine cannot see the expiry time of a value whose alarm is due first.
      const isExpired = ends !== 0 && ends <= now;
      answer = isExpired ? ABSENT : shard.answerListed({ key, value, size, ends }, query);
    }
    if (answer instanceof Refusal) {
      if (answer.code !== "QUERY_FAILED") return answer;
      entries.push([ordered, key, undefined, packAnswer(answer)]);
    } else if (answer !== ABSENT) entries.push([ordered, key, answer]);
  }
  return { type: "list", end: page.readUInt32LE(0), entries, resume };
}
