/** Adds declared indexes to keyspaces, finds them by name, and reports on them. */

import type { Key } from "../../base/codec/key.ts";
import { decodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  INVALID_KEYS_MAX,
  type IndexDefinition,
  isSameIndex,
  type StoredIndex,
} from "../../base/indexes/definition.ts";
import { describeFields, hasEach } from "../../base/indexes/fields.ts";
import {
  ELEMENTS_ALLOWED,
  hasPaths,
  PATHS_ALLOWED,
  TERMS_ALLOWED,
} from "../../base/indexes/terms.ts";
import { type CallSettings, DEFAULT_CALL } from "../../calls/call.ts";
import {
  changeIndexes,
  describeConflict,
  indexesOf,
  isConfirmed,
} from "../../cluster/directory/indexes.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { ELEMENT_INDEXES_LEVEL } from "../../cluster/placement/feature-level.ts";
import { sharedUpgrade } from "../../cluster/placement/upgrade-markers.ts";
import { INVALID_ENTRIES, type IndexSelector } from "../../config/options/index-options.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { IndexedReply } from "../../shard/protocol/requests.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { Core } from "../core/core.ts";
import { rangesOf } from "./key-pages.ts";
import type { KeyspaceUpgrades } from "./keyspace-upgrades.ts";
import {
  type BuildOutcome,
  type Listing,
  type MergedPage,
  type PagePlan,
  stillBuilding,
} from "./listing.ts";
import type { Selections } from "./selection.ts";
import type { UniqueIndexes } from "./unique-indexes.ts";

/** A declared index and the state of its entries. */
export interface IndexStatus extends IndexDefinition {
  /** The share of the keys that is indexed, and converted if `upgrade` requires it, from 0 to 1. The index can be read at 1. */
  readonly progress: number;
  /** Whether it is built and, if it is unique, has been found free of duplicates. */
  readonly isReady: boolean;
  /**
   * The number of keys that the index omits, because a field cannot be a term or lies inside a
   * collection, or because the model's `upgrade` fails on them. They were written before the index
   * existed, or by a restore or import. 0 until `progress` is 1.
   */
  readonly invalid: number;
  /** The first ten of those keys. */
  readonly invalidKeys: readonly Key[];
}

/** Dependencies of `DeclaredIndexes`. */
export interface DeclaredIndexesContext {
  readonly core: Core;
  readonly listing: Listing;
  readonly unique: UniqueIndexes;
  readonly upgrades: Pick<
    KeyspaceUpgrades,
    "hasAny" | "isVerified" | "latestMembers" | "defer" | "recordReplacement"
  >;
  readonly selections: Selections;
  /** The keyspace in the local directory. @throws `NO_SUCH_KEYSPACE` */
  entry(keyspace: string): KeyspaceEntry;
  entryIfAny(keyspace: string): KeyspaceEntry | undefined;
  /** Brings the local directory up to date. */
  catchUp(call?: CallSettings): Promise<void>;
  /** Adds indexes to the directory, and brings the local copy up to date. */
  add(keyspace: string, indexes: readonly IndexDefinition[]): Promise<void>;
}

/**
 * The caller's side of declared indexes. Declaring only ever adds an index, so releases of an
 * application with different declarations can run side by side.
 */
export class DeclaredIndexes {
  private readonly context: DeclaredIndexesContext;
  /**
   * What this process has declared, by keyspace and index name. After another process has redefined
   * an index, reading it here would return rows that the application does not expect.
   */
  private readonly expected = new Map<string, IndexDefinition>();

  constructor(context: DeclaredIndexesContext) {
    this.context = context;
  }

  /**
   * Fails as the directory would, so that a refused declaration leaves the running module bound.
   * Otherwise enables the feature level that the indexes need.
   * @throws `INDEX_CONFLICT`, `UPGRADE_REQUIRED`, or `INVALID_OPTION` for too many indexes
   */
  async checkDeclarable(name: string, indexes: readonly IndexDefinition[]): Promise<void> {
    await this.checkFits(name, indexes);
    if (indexes.some(hasEach)) await this.context.core.features.require(ELEMENT_INDEXES_LEVEL);
  }

  private async checkFits(name: string, indexes: readonly IndexDefinition[]): Promise<void> {
    const { context } = this;
    const known = context.entryIfAny(name);
    if (known !== undefined && hasAll(known, indexes)) return;
    // Opening waits longer for an unavailable directory, and reports it.
    await context.catchUp().catch(() => undefined);
    const keyspace = context.entryIfAny(name);
    if (keyspace === undefined) return;
    const outcome = changeIndexes(keyspace, { type: "addIndexes", name, indexes });
    if (!("code" in outcome)) return;
    const index = indexes.find((it) => !isSameIndex(findIndex(keyspace, it.name) ?? it, it))?.name;
    throw new RaftKVError(outcome.code, outcome.message, { keyspace: name, index });
  }

  /**
   * Enforces a module's new unique indexes before a member binds it, if they may replace another. Its
   * `upgrade` may move terms out of that one, so that nothing would check its writes during the build.
   */
  async enforceSuccessors(
    name: string,
    indexes: readonly IndexDefinition[],
    module: ValuePerKey,
  ): Promise<void> {
    const { context } = this;
    const { modelUpgrade } = module;
    const keyspace = context.entryIfAny(name);
    if (modelUpgrade === undefined || keyspace === undefined) return;
    const enforced = indexesOf(keyspace).indexes.filter(
      ({ unique, stage }) => unique && stage !== "building",
    );
    const lacks = (all: readonly IndexDefinition[], index: IndexDefinition) =>
      all.every((it) => it.name !== index.name);
    const successors = indexes.filter((it) => it.unique && lacks(enforced, it));
    const former = enforced.filter((it) => lacks(indexes, it));
    if (successors.length === 0 || former.length === 0) return;
    // If the `upgrade` is not new, the former index goes on checking all writes.
    if (sharedUpgrade(await context.upgrades.latestMembers(name)) === modelUpgrade.id) return;
    const by = successors.map((it) => it.name);
    await context.upgrades.recordReplacement(name, former, { upgrade: modelUpgrade.id, by });
    await context.add(name, successors);
    for (const index of indexesOf(context.entry(name)).indexes)
      if (!lacks(successors, index)) await context.unique.enforce(name, index);
  }

  /** Adds the indexes that a keyspace lacks, and waits for their builds. @throws `INDEX_CONFLICT` */
  async declare(
    keyspace: string,
    indexes: readonly IndexDefinition[],
    isOperator = false,
  ): Promise<void> {
    if (indexes.length === 0) return;
    try {
      await this.addAndWait(keyspace, indexes, isOperator);
    } catch (error) {
      // The local directory still listed a dropped index. It has caught up since.
      if (!(error instanceof RaftKVError) || error.code !== "NO_SUCH_INDEX") throw error;
      await this.addAndWait(keyspace, indexes, isOperator);
    }
  }

  private async addAndWait(
    name: string,
    indexes: readonly IndexDefinition[],
    isOperator: boolean,
  ): Promise<void> {
    const { context } = this;
    const isNew = !hasAll(context.entry(name), indexes);
    if (isNew) await context.add(name, indexes);
    const keyspace = context.entry(name);
    if (!isOperator)
      for (const index of indexes) this.expected.set(idOf(keyspace, index.name), index);
    const waits = indexes.map(async (wanted) => {
      const index = await this.resolve(
        name,
        { name: wanted.name, terms: 0, isOperator },
        DEFAULT_CALL,
      );
      const outcome = await context.listing.waitUntilIndexed(keyspace, index);
      const warning = outcome === "complete" ? this.warnOfInvalidKeys(keyspace, index) : undefined;
      // The search for obstacles may read every value, which must not delay each start.
      if (isNew || !this.needsScan(keyspace, index)) await warning;
      const violation = await this.endStages(name, index, outcome);
      if (violation === null) return;
      // The application already runs with this index, and must be able to restart.
      const isDeferred = context.entry(name).settings[`deferred:${index.number}`];
      if ((index.stage !== undefined && !isDeferred) || isOperator) throw violation;
      context.core.emitWarning(violation);
    });
    await Promise.all(waits);
  }

  /** Takes a unique index as far as it can go now. Returns the error for its duplicates, if any. */
  private async endStages(
    name: string,
    index: StoredIndex,
    outcome: BuildOutcome,
  ): Promise<RaftKVError | null> {
    const { unique } = this.context;
    const keyspace = this.context.entry(name);
    if (isConfirmed(keyspace, index)) return null;
    if (index.stage === undefined)
      return outcome === "complete"
        ? unique.search(keyspace, index).catch(unlessRollingOut(null))
        : null;
    // The application must not start to rely on a constraint that does not hold yet.
    if (outcome === "stalled") throw stillBuilding(name, index);
    if (outcome === "complete") return unique.complete(name, index).catch(unlessRollingOut(null));
    // It must start, or the rollout could never end. Until then, leaders refuse new terms.
    await unique.enforce(name, index);
    await this.context.upgrades.defer(keyspace, index);
    return null;
  }

  /**
   * Enforces the unique indexes that a restore has added. Duplicates in the backup only warn, as do
   * values that an `{ each }` field cannot hold.
   */
  async completeRestored(name: string): Promise<void> {
    const { context } = this;
    const keyspace = context.entry(name);
    for (const index of indexesOf(keyspace).indexes.filter(({ stage }) => stage !== undefined)) {
      const outcome = await context.listing.waitUntilIndexed(keyspace, index);
      const violation = await this.endStages(name, index, outcome);
      if (violation !== null) context.core.emitWarning(violation);
    }
    for (const index of indexesOf(keyspace).indexes.filter(hasEach))
      await this.warnOfInvalidKeys(keyspace, index);
  }

  /** Finds the index for a read. @throws `NO_SUCH_INDEX`, `INDEX_CONFLICT` or `INVALID_OPTION` */
  async resolve(name: string, selector: IndexSelector, call: CallSettings): Promise<StoredIndex> {
    const found = this.find(name, selector);
    if (!(found instanceof RaftKVError)) return found;
    await this.context.catchUp(call);
    const latest = this.find(name, selector);
    if (latest instanceof RaftKVError) throw latest;
    return latest;
  }

  private find(name: string, selector: IndexSelector): StoredIndex | RaftKVError {
    const keyspace = this.context.entry(name);
    const index = findIndex(keyspace, selector.name);
    if (index === undefined) return noSuchIndex(keyspace, selector.name);
    const details = { keyspace: name, index: index.name };
    const expected = this.expected.get(idOf(keyspace, index.name));
    if (expected !== undefined && !selector.isOperator && !isSameIndex(index, expected))
      return new RaftKVError("INDEX_CONFLICT", describeConflict(name, index, expected), details);
    if (selector.isExact) return checkExact(keyspace, index, selector.terms) ?? index;
    if (selector.terms <= index.fields.length) return index;
    const message = `a selector has ${selector.terms} terms, but the index ${index.name} has only the fields ${describeFields(index.fields)}. Pass at most one term for each`;
    return new RaftKVError("INVALID_OPTION", message, details);
  }

  /**
   * Reads the entry of a unique term. A conversion may have revealed a duplicate that the directory
   * has yet to record, so it asks for a second one. @throws `INDEX_NOT_READY`
   */
  async lookUp(keyspace: KeyspaceEntry, plan: PagePlan, index: StoredIndex): Promise<MergedPage> {
    const { listing, upgrades } = this.context;
    if (!upgrades.hasAny(keyspace.name)) return listing.page(keyspace, plan, index);
    const read = () => listing.page(keyspace, { ...plan, limit: 2 }, index);
    let page = await read();
    // A term that moved between two shards' replies is listed twice.
    if (page.entries.length > 1) page = await read();
    if (page.entries.length > 1) throw notConfirmed(keyspace.name, index.name);
    return page;
  }

  /** Describes a keyspace's indexes, in the order in which they were added. */
  async list(name: string): Promise<IndexStatus[]> {
    await this.context.catchUp();
    const keyspace = this.context.entry(name);
    const described = indexesOf(keyspace).indexes.map((index) =>
      this.describe(keyspace, index).catch((error: unknown) => {
        if (error instanceof RaftKVError && error.code === "NO_SUCH_INDEX") return [];
        throw error;
      }),
    );
    return (await Promise.all(described)).flat();
  }

  /** Describes one index. @throws `NO_SUCH_INDEX` or `INDEX_CONFLICT` */
  async status(keyspace: string, name: string, isOperator = false): Promise<IndexStatus> {
    const index = await this.resolve(keyspace, { name, terms: 0, isOperator }, DEFAULT_CALL);
    return this.describe(this.context.entry(keyspace), index);
  }

  private async describe(keyspace: KeyspaceEntry, index: StoredIndex): Promise<IndexStatus> {
    const { name, fields, unique } = index;
    const { progress } = await this.context.listing.build(keyspace, index);
    const status = {
      name,
      fields: structuredClone(fields),
      unique,
      progress,
      isReady: false,
      ...NONE_OMITTED,
    };
    if (progress < 1) return status;
    const examine = async () => ({
      ...status,
      isReady: await this.isFreeOfDuplicates(keyspace, index),
      ...(await this.omitted(keyspace, index)),
    });
    return examine().catch(unlessRollingOut(status));
  }

  /** Until the directory's leader has searched an index after a conversion, each status must. */
  private async isFreeOfDuplicates(keyspace: KeyspaceEntry, index: StoredIndex): Promise<boolean> {
    const { upgrades, unique } = this.context;
    if (!isConfirmed(keyspace, index)) return false;
    if (!index.unique || !upgrades.hasAny(keyspace.name) || upgrades.isVerified(keyspace))
      return true;
    return (await unique.search(keyspace, index)) === null;
  }

  /** Whether an index may omit keys for which it has no entry at all. */
  private needsScan({ name }: KeyspaceEntry, index: StoredIndex): boolean {
    return hasPaths(index) || this.context.upgrades.hasAny(name);
  }

  private async omitted(keyspace: KeyspaceEntry, index: StoredIndex): Promise<Omitted> {
    const ranges = this.needsScan(keyspace, index) ? rangesOf(keyspace) : [];
    const parts = await Promise.all([
      this.withInvalidTerms(keyspace, index),
      ...ranges.map((range) => this.withObstacles(keyspace, index, range)),
    ]);
    return parts.reduce(together);
  }

  /** Each reply covers at least one hash, and a range that is known to be clear takes one. */
  private async withObstacles(
    keyspace: KeyspaceEntry,
    index: StoredIndex,
    range: HashRange,
  ): Promise<Omitted> {
    let found = NONE_OMITTED;
    for (let from = range.start; from < range.end;) {
      await scheduler.yieldIfDue();
      const read = { type: "indexed", from, scanTo: range.end, index: index.number } as const;
      const bytes = await this.context.listing.ask(keyspace, from, read, DEFAULT_CALL);
      const { end, obstacles = { next: end, count: 0, keys: [] } } = decodeValue(
        bytes,
      ) as IndexedReply;
      found = together(found, { invalid: obstacles.count, invalidKeys: obstacles.keys as Key[] });
      from = obstacles.next;
    }
    return found;
  }

  private async withInvalidTerms(keyspace: KeyspaceEntry, index: StoredIndex): Promise<Omitted> {
    const { listing, selections } = this.context;
    const selection = { ...INVALID_ENTRIES, call: DEFAULT_CALL };
    const invalid = await selections.count(keyspace, selection, index);
    if (invalid === 0) return NONE_OMITTED;
    const page = { reverse: false, limit: INVALID_KEYS_MAX, query: undefined, scope: "" };
    const { entries } = await listing.page(keyspace, { ...selection, ...page }, index);
    return { invalid, invalidKeys: entries.map(({ key }) => key as Key) };
  }

  /** An unavailable shard must not stop the application from starting. */
  private async warnOfInvalidKeys(keyspace: KeyspaceEntry, index: StoredIndex): Promise<void> {
    const omitted = await this.omitted(keyspace, index).catch(() => NONE_OMITTED);
    if (omitted.invalid === 0) return;
    const rules = [TERMS_ALLOWED, PATHS_ALLOWED, ...(hasEach(index) ? [ELEMENTS_ALLOWED] : [])];
    const hasUpgrade = this.context.upgrades.hasAny(keyspace.name);
    const orUpgrade = hasUpgrade ? ", or the model's upgrade fails on the value" : "";
    const message =
      `the index ${index.name} of keyspace ${keyspace.name} omits ${omitted.invalid} of its keys, ` +
      `such as ${describeKey(omitted.invalidKeys[0])}, because one of the fields ${describeFields(index.fields)} ` +
      `is not a term, is too long or cannot be reached${orUpgrade}. ${rules.join(". ")}. Correct or delete these values; listIndexes names them`;
    const details = { keyspace: keyspace.name, index: index.name };
    this.context.core.emitWarning(new RaftKVError("INVALID_TERM", message, details));
  }
}

/** Handles the error of an index that a rollout has begun to affect since its progress was read. */
function unlessRollingOut<T>(fallback: T): (error: unknown) => T {
  return (error) => {
    if (error instanceof RaftKVError && error.code === "INDEX_NOT_READY") return fallback;
    throw error;
  };
}

type Omitted = Pick<IndexStatus, "invalid" | "invalidKeys">;

const NONE_OMITTED: Omitted = { invalid: 0, invalidKeys: Object.freeze([]) };

function together(one: Omitted, other: Omitted): Omitted {
  const invalidKeys = [...one.invalidKeys, ...other.invalidKeys].slice(0, INVALID_KEYS_MAX);
  return { invalid: one.invalid + other.invalid, invalidKeys };
}

/** A keyspace's index of this name, if it has one. */
export function findIndex(keyspace: KeyspaceEntry, name: string): StoredIndex | undefined {
  return indexesOf(keyspace).indexes.find((index) => index.name === name);
}

function hasAll(keyspace: KeyspaceEntry, indexes: readonly IndexDefinition[]): boolean {
  return indexes.every((wanted) => {
    const stored = findIndex(keyspace, wanted.name);
    return stored !== undefined && isSameIndex(stored, wanted);
  });
}

/** The error for a name that none of a keyspace's indexes has. */
export function noSuchIndex(keyspace: KeyspaceEntry, index: string): RaftKVError {
  const names = indexesOf(keyspace).indexes.map(({ name }) => name);
  const message =
    names.length === 0
      ? `keyspace ${keyspace.name} has no indexes. Declare ${index} under indexes when you open it`
      : `keyspace ${keyspace.name} has no index ${index}. Its indexes are: ${names.join(", ")}`;
  return new RaftKVError("NO_SUCH_INDEX", message, { keyspace: keyspace.name, index });
}

/** Why `get` cannot use an index with this many terms, or `null`. */
function checkExact(entry: KeyspaceEntry, index: StoredIndex, terms: number): RaftKVError | null {
  const [keyspace, { name, fields, unique }] = [entry.name, index];
  const details = { keyspace, index: name, outcome: "not applied" } as const;
  if (!unique) {
    const message = `the index ${name} is not unique, so a term may have several keys. Use list with a prefix instead of get`;
    return new RaftKVError("INVALID_OPTION", message, details);
  }
  if (terms !== fields.length) {
    const message = `get needs one term for each field of the index ${name}: ${describeFields(fields)}. Pass them as an array`;
    return new RaftKVError("INVALID_OPTION", message, details);
  }
  return isConfirmed(entry, index) ? null : notConfirmed(keyspace, name);
}

function notConfirmed(keyspace: string, name: string): RaftKVError {
  const details = { keyspace, index: name, outcome: "not applied" } as const;
  const message = `the unique index ${name} of keyspace ${keyspace} is not ready: it has not been found free of duplicates. Declare it again or call createIndex, which waits for the check and lists any duplicates`;
  return new RaftKVError("INDEX_NOT_READY", message, details);
}

function idOf(keyspace: KeyspaceEntry, index: string): string {
  return `${keyspace.number} ${index}`;
}
