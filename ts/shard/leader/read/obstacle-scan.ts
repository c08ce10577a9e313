/** Finds the stored values that an index omits because of an obstacle on a path or a failing `upgrade`. */
import { Reader, readKey } from "../../../base/codec/index.ts";
import { INVALID_KEYS_MAX } from "../../../base/indexes/definition.ts";
import { HASH_END } from "../../../base/limits.ts";
import { type NativeEngine, NO_EXPIRY_FILTER } from "../../../replica/addon/engine-types.ts";
import { nextHashOfPage, recordsOfPage } from "../../../replica/addon/feed-layout.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import { notYet } from "../../format/entry.ts";
import { readStored } from "../../module/alarms.ts";
import type { IndexedRead, IndexedReply } from "../../protocol/requests.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import { type ListedShard, readIndexed } from "./listing.ts";

/** Bounds the time that one read spends on the event loop. */
const SCANNED_BYTES_MAX = 256 * 1024;

/** The shard that is scanned. */
export interface ScannedShard extends ListedShard {
  readonly unique: Pick<UniqueTerms, "obstacles">;
  readonly coverage: ListedShard["coverage"] & {
    readonly hasFailures: boolean;
    omits(index: number, stored: unknown): boolean;
  };
}

/** Scans one page, unless its hashes are known to be clear. */
export function readObstacles(
  shard: ScannedShard,
  engine: Pick<NativeEngine, "currentRecords">,
  { from, index = 0, scanTo = HASH_END }: IndexedRead,
  waits: boolean,
): MaybePromise<IndexedReply | Refusal> {
  const reply = readIndexed(shard, index);
  if (reply.isDropped) return reply;
  const { obstacles } = shard.unique;
  const reader = obstacles.readers.get(index);
  // This node's directory lags behind the caller's, or behind the shard's log.
  if (!shard.indexBuilder.declared.indexes.some(({ number }) => number === index)) return notYet();
  const { coverage } = shard;
  const hasFailures = coverage.hasFailures && reply.below === HASH_END;
  const isOmitted = (value: unknown) =>
    Boolean(reader?.findObstacle(value)) || (hasFailures && coverage.omits(index, value));
  const end = Math.min(reply.end, scanTo);
  const start = hasFailures ? from : reader === undefined ? end : obstacles.skipClear(index, from);
  if (!(start < end)) return { ...reply, obstacles: { next: end, count: 0, keys: [] } };
  const page = engine.currentRecords(
    shard.group,
    start,
    NO_EXPIRY_FILTER,
    SCANNED_BYTES_MAX,
    waits,
  );
  return andThen<Buffer | null, IndexedReply | Refusal>(page, (records) => {
    if (records === null || shard.range.end !== reply.end) return notYet();
    const found: Uint8Array[] = [];
    for (const { hash, key, stored } of recordsOfPage(records))
      if (hash < end && isOmitted(readStored(new Reader(stored)).value)) found.push(key);
    const next = Math.min(nextHashOfPage(records), end);
    if (found.length === 0) obstacles.markClear(index, { start, end: next });
    const keys = found.slice(0, INVALID_KEYS_MAX).map((key) => readKey(new Reader(key)));
    return { ...reply, obstacles: { next, count: found.length, keys } };
  });
}
