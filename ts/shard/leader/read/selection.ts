/** Decodes the engine's pages of selected keys, and counts a shard's keys. */
import { keyIdentity, Reader, readKey } from "../../../base/codec/index.ts";
import { HASH_END, ORDERED_KEY_BYTES_MAX } from "../../../base/limits.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import { notYet } from "../../format/entry.ts";
import {
  type CountRead,
  type IndexedReply,
  isEveryKey,
  type KeySelection,
  type SelectedReply,
} from "../../protocol/requests.ts";
import { isRange } from "../../protocol/status.ts";
import { ABSENT, coveredPart, type ListedShard, withoutPage } from "./listing.ts";

/** Bounds the time that one read spends on the event loop. */
const COUNTED_KEYS_MAX = 16_384;

/** The offsets of a page's fields, and of those of each key; see `selectKeys` in boundary.md. */
const PAGE = { end: 0, counted: 4, hasRest: 12, nextHash: 16, lowerLength: 20, lower: 24 } as const;
const KEY = { hash: 0, fingerprint: 4, version: 8, due: 16, length: 24, bytes: 28 } as const;

/** A key of the engine's page. */
export interface SelectedKey {
  readonly hash: number;
  readonly fingerprint: number;
  readonly version: number;
  /** The engine's expiry field; see `encodeExpiryField`. */
  readonly due: number;
  readonly encoded: Buffer;
}

/** A decoded page. Its `count` leaves out the `keys`. */
export interface SelectedPage {
  readonly reply: SelectedReply;
  readonly keys: SelectedKey[];
}

/** The refusal for a malformed selection, or `null`. It may come from a client. */
export function checkSelection(selection: KeySelection): Refusal | null {
  const isBound = (it: unknown) => typeof it === "string" && it.length <= ORDERED_KEY_BYTES_MAX;
  if (isRange(selection) && isBound(selection.lower) && isBound(selection.upper)) return null;
  return new Refusal("REJECTED", "the selection of keys is malformed");
}

/** Reads a page. `countAt` is the time at which to count keys, or `null` to get their versions. */
export function selectKeys(
  engine: Pick<NativeEngine, "selectKeys">,
  group: number,
  selection: KeySelection,
  { limit, countAt, waits }: { limit: number; countAt: number | null; waits: boolean },
): MaybePromise<SelectedPage | null> {
  const { start, end, index } = selection;
  const lower = Buffer.from(selection.lower, "latin1");
  const upper = Buffer.from(selection.upper, "latin1");
  const reading = engine.selectKeys(
    group,
    start,
    end,
    lower,
    upper,
    limit,
    countAt ?? -1,
    waits,
    index,
  );
  return andThen(reading, (page) => page && decodePage(page, selection));
}

function decodePage(page: Buffer, selection: KeySelection): SelectedPage {
  const { start } = selection;
  const keysAt = PAGE.lower + page.readUInt32LE(PAGE.lowerLength);
  const nextHash = page.readUInt32LE(PAGE.nextHash);
  const rest = {
    start: isEveryKey(selection) ? nextHash : start,
    lower: page.toString("latin1", PAGE.lower, keysAt),
    anchor: nextHash === HASH_END ? null : nextHash,
  };
  const reply: SelectedReply = {
    type: "selected",
    start,
    end: page.readUInt32LE(PAGE.end),
    count: page.readDoubleLE(PAGE.counted),
    rest: page.readUInt32LE(PAGE.hasRest) === 0 ? null : rest,
  };
  const view = new DataView(page.buffer, page.byteOffset, page.length);
  const keys: SelectedKey[] = [];
  for (let at = keysAt; at < page.length;) {
    const end = at + KEY.bytes + view.getUint32(at + KEY.length, true);
    keys.push({
      hash: view.getUint32(at + KEY.hash, true),
      fingerprint: view.getInt32(at + KEY.fingerprint, true),
      version: view.getFloat64(at + KEY.version, true),
      due: view.getFloat64(at + KEY.due, true),
      encoded: page.subarray(at + KEY.bytes, end),
    });
    at = end;
  }
  return { reply, keys };
}

/** Counts one page of the keys that a listing would return. */
export function readCount(
  shard: ListedShard,
  engine: Pick<NativeEngine, "selectKeys">,
  read: CountRead,
  now: number,
  waits: boolean,
): MaybePromise<SelectedReply | IndexedReply | Refusal> {
  const covered = coveredPart(shard, read);
  if (covered === null) return withoutPage(shard, read.index);
  const { end, stamp } = covered;
  const limit = Math.min(read.limit, COUNTED_KEYS_MAX);
  const reading = shard.scanAt(now, waits, (countAt) =>
    selectKeys(engine, shard.group, { ...read, end }, { limit, countAt, waits }),
  );
  return andThen(reading, (found) => {
    if (found instanceof Refusal) return found;
    if (found === null) return isEveryKey(read) ? notYet() : withoutPage(shard, read.index);
    let { count } = found.reply;
    // These keys have a due alarm, which may hide an expiry or go on to postpone it.
    for (const { hash, fingerprint, encoded } of found.keys) {
      const key = readKey(new Reader(encoded));
      const sought = { key, identity: keyIdentity(key), hash, fingerprint, encoded };
      const answer = shard.answerListedFromCache(sought, undefined);
      if (answer instanceof Refusal) return answer;
      if (answer !== ABSENT) count++;
    }
    return { ...found.reply, count, ...stamp };
  });
}
