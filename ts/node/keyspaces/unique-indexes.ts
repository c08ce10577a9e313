/** Takes a unique index through its stages, and searches it for duplicates (docs/internals/unique-indexes.md). */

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
import { rangesOf } from "./key-pages.ts";
import { INDEX_POLL_MS, type Listing, type MergedPage, stillBuilding } from "./listing.ts";

/** Dependencies of `UniqueIndexes`. */
export interface UniqueIndexContext {
  readonly listing: Listing;
  /** The keyspace in the local directory. @throws `NO_SUCH_KEYSPACE` */
  entry(keyspace: string): KeyspaceEntry;
  /** Ends an index's stage unless it has ended, and brings the local directory up to date. */
  endStage(keyspace: string, index: number, stage: UniqueStage): Promise<void>;
}

/** Any number of processes may advance an index at once. Each continues from the directory's stage. */
export class UniqueIndexes {
  private readonly context: UniqueIndexContext;
  /** By keyspace and index, terms that the last search found on several keys. */
  private readonly duplicated = new Map<string, string>();

  constructor(context: UniqueIndexContext) {
    this.context = context;
  }

  /** Makes the leaders check new terms. */
  async enforce(keyspace: string, { number, stage }: StoredIndex): Promise<void> {
    if (stage === "building") await this.context.endStage(keyspace, number, stage);
  }

  /**
   * Enforces an index that has been built, and checks the existing keys. Returns the `UNIQUE_VIOLATION`
   * if there are duplicates. The index then stays enforced.
   */
  async complete(name: string, index: StoredIndex): Promise<RaftKVError | null> {
    const { context } = this;
    await this.enforce(name, index);
    const keyspace = context.entry(name);
    await waitUntilLogged(context.listing, keyspace, index);
    const violation = await this.search(keyspace, index);
    if (violation === null) await context.endStage(name, index.number, "checking");
    return violation;
  }

  /** Reads the whole index. Returns the `UNIQUE_VIOLATION` that lists its duplicates, if it has any. */
  async search(keyspace: KeyspaceEntry, index: StoredIndex): Promise<RaftKVError | null> {
    const found = await findDuplicates(this.context.listing, keyspace, index);
    const [terms] = found.keys();
    if (terms === undefined) this.duplicated.delete(idOf(keyspace, index));
    else this.duplicated.set(idOf(keyspace, index), terms);
    return terms === undefined ? null : duplicatesError(keyspace.name, index, [...found.values()]);
  }

  /** Whether a duplicate from the last search still exists, which takes one page to find out. */
  async hasKnownDuplicate(keyspace: KeyspaceEntry, index: StoredIndex): Promise<boolean> {
    const terms = this.duplicated.get(idOf(keyspace, index));
    if (terms === undefined) return false;
    return (await keysWith(this.context.listing, keyspace, index, terms)).length > 1;
  }
}

function idOf(keyspace: KeyspaceEntry, index: StoredIndex): string {
  return `${keyspace.number} ${index.number}`;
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

function readPage(
  listing: Listing,
  keyspace: KeyspaceEntry,
  index: StoredIndex,
  selection: KeyBounds & { readonly limit: number },
): Promise<MergedPage> {
  const plan = { ...selection, reverse: false, query: undefined, scope: "", call: OWN_CALL };
  return listing.page(keyspace, plan, index);
}

/** The first keys with some terms. There is one more than is reported if the group was cut. */
async function keysWith(
  listing: Listing,
  keyspace: KeyspaceEntry,
  index: StoredIndex,
  terms: string,
): Promise<unknown[]> {
  const bounds = { lower: terms, upper: terms + INVALID_ENTRIES.lower };
  const limit = KEYS_PER_DUPLICATE_MAX + 1;
  const { entries } = await readPage(listing, keyspace, index, { ...bounds, limit });
  return entries.map(({ key }) => key);
}

/** Finds the keys that share terms, by those terms and in index order. */
async function findDuplicates(
  listing: Listing,
  keyspace: KeyspaceEntry,
  index: StoredIndex,
): Promise<Map<string, unknown[]>> {
  const duplicates = new Map<string, unknown[]>();
  let previous = { terms: "", count: 0 };
  for (let lower: string | null = ""; lower !== null;) {
    await scheduler.yieldIfDue();
    const selection = { lower, upper: INVALID_ENTRIES.lower, limit: LIST_ENTRIES_MAX };
    const page: MergedPage = await readPage(listing, keyspace, index, selection);
    for (const [at, { key }] of page.entries.entries()) {
      const ordered = page.positions[at]?.ordered as string;
      const terms = ordered.slice(0, -orderedKey(key).length);
      if (terms !== previous.terms) previous = { terms, count: 0 };
      if (++previous.count !== 2 || hasNullTerm(terms)) continue;
      // A term that moved between two shards' replies is listed twice.
      const keys = await keysWith(listing, keyspace, index, terms);
      if (keys.length > 1 && duplicates.set(terms, keys).size === DUPLICATES_MAX) return duplicates;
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
