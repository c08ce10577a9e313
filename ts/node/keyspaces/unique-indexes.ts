/** Takes a new unique index through its stages (docs/internals/unique-indexes.md). */

import { decodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  DUPLICATES_MAX,
  KEYS_PER_DUPLICATE_MAX,
  type StoredIndex,
  type UniqueStage,
} from "../../base/indexes/definition.ts";
import { describeFields } from "../../base/indexes/fields.ts";
import { hasNullTerm } from "../../base/indexes/terms.ts";
import { GROUP_WAIT_MS_MAX, LIST_ENTRIES_MAX } from "../../base/limits.ts";
import { OWN_CALL } from "../../calls/call.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { INVALID_ENTRIES } from "../../config/options/index-options.ts";
import { orderedKey } from "../../replica/addon/ordered-key.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import type { IndexedReply, KeyBounds } from "../../shard/protocol/requests.ts";
import { INDEX_POLL_MS, type Listing, rangesOf, stillBuilding } from "./listing.ts";

/** Dependencies of `completeUniqueIndex`. */
export interface UniqueIndexContext {
  readonly listing: Listing;
  /** The keyspace in the local directory. @throws `NO_SUCH_KEYSPACE` */
  entry(keyspace: string): KeyspaceEntry;
  /** Ends an index's stage unless it has ended, and brings the local directory up to date. */
  endStage(keyspace: string, index: number, stage: UniqueStage): Promise<void>;
}

/**
 * Starts enforcing an index that has been built, and checks the existing keys. Any number of
 * processes may do so at once, and each continues from the stage in the directory.
 * @throws `UNIQUE_VIOLATION` with the duplicates. The index then stays enforced.
 */
export async function completeUniqueIndex(
  context: UniqueIndexContext,
  name: string,
  index: StoredIndex,
): Promise<void> {
  const { listing } = context;
  if (index.stage === "building") await context.endStage(name, index.number, "building");
  const keyspace = context.entry(name);
  await waitUntilLogged(listing, keyspace, index);
  const duplicates = await findDuplicates(listing, keyspace, index);
  if (duplicates.length > 0) throw duplicatesError(name, index, duplicates);
  await context.endStage(name, index.number, "checking");
}

/** Waits until every shard has logged the current definitions, which bind all its later leaders. */
async function waitUntilLogged(
  listing: Listing,
  keyspace: KeyspaceEntry,
  index: StoredIndex,
): Promise<void> {
  const { version } = indexesOf(keyspace);
  const [since, deadline] = [performance.now(), new Deadline(GROUP_WAIT_MS_MAX)];
  const waits = rangesOf(keyspace).map(async ({ start, end }) => {
    for (let from = start; from < end;) {
      const read = { type: "indexed", from, index: index.number } as const;
      const reply = decodeValue(await listing.ask(keyspace, from, read, OWN_CALL)) as IndexedReply;
      if ((reply.version ?? 0) >= version) from = Math.max(from, reply.end);
      else if (deadline.isOver()) throw stillBuilding(keyspace.name, index);
      else await pause(pollDelayMs(INDEX_POLL_MS, since));
    }
  });
  await Promise.all(waits);
}

/** Lists keys with equal terms, in index order. A group with one key more than is reported was cut. */
async function findDuplicates(
  listing: Listing,
  keyspace: KeyspaceEntry,
  index: StoredIndex,
): Promise<unknown[][]> {
  const read = (bounds: KeyBounds, limit: number) => {
    const plan = { ...bounds, limit, reverse: false, query: undefined, scope: "", call: OWN_CALL };
    return listing.page(keyspace, plan, index);
  };
  const keysWith = async (terms: string, limit: number) => {
    const { entries } = await read({ lower: terms, upper: terms + INVALID_ENTRIES.lower }, limit);
    return entries.map(({ key }) => key);
  };
  const duplicates: unknown[][] = [];
  let previous = { terms: "", count: 0 };
  for (let lower: string | null = ""; lower !== null;) {
    await scheduler.yieldIfDue();
    const page = await read({ lower, upper: INVALID_ENTRIES.lower }, LIST_ENTRIES_MAX);
    for (const [at, { key }] of page.entries.entries()) {
      const terms = (page.positions[at] as string).slice(0, -orderedKey(key).length);
      if (terms !== previous.terms) previous = { terms, count: 0 };
      if (++previous.count !== 2 || hasNullTerm(terms)) continue;
      // A term that moved between two shards' replies is listed twice.
      const keys = await keysWith(terms, KEYS_PER_DUPLICATE_MAX + 1);
      if (keys.length > 1 && duplicates.push(keys) === DUPLICATES_MAX) return duplicates;
    }
    lower = page.resume;
  }
  return duplicates;
}

function duplicatesError(
  keyspace: string,
  { name, fields }: StoredIndex,
  duplicates: readonly (readonly unknown[])[],
): RaftKVError {
  const [first, second] = (duplicates[0] as unknown[]).map(describeKey);
  const count =
    duplicates.length === DUPLICATES_MAX ? `at least ${DUPLICATES_MAX}` : duplicates.length;
  const cut = duplicates.some((keys) => keys.length > KEYS_PER_DUPLICATE_MAX)
    ? `, which has only the first ${KEYS_PER_DUPLICATE_MAX} keys of larger groups; the index's list finds all`
    : "";
  const message =
    `the unique index ${name} of keyspace ${keyspace} is not ready, because keys such as ${first} ` +
    `and ${second} have the same ${describeFields(fields)} (groups of such keys: ${count}; see the ` +
    `error's duplicates${cut}). Open the keyspace without declaring the index, change or delete these ` +
    "keys, and declare it again. It refuses new duplicates until dropIndex on a member removes it";
  const error = new RaftKVError("UNIQUE_VIOLATION", message, { keyspace, index: name });
  return Object.assign(error, {
    duplicates: duplicates.map((keys) => keys.slice(0, KEYS_PER_DUPLICATE_MAX)),
  });
}
