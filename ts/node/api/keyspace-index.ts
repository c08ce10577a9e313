/** The handle to a declared index. */

import { checkIndexName } from "../../base/indexes/definition.ts";
import type { Term } from "../../base/indexes/terms.ts";
import { checkOptions, isRecord, optionError, validateInput } from "../../base/validation.ts";
import { failsToIterate, guardArguments } from "../../calls/argument-guards.ts";
import { refuse } from "../../calls/call.ts";
import { CALL_OPTION_NAMES, type CallOptions } from "../../config/options/call-options.ts";
import {
  type ExactTerms,
  exactTerms,
  type IndexListOptions,
  type IndexRangeOptions,
} from "../../config/options/index-options.ts";
import {
  checkCountOptions,
  checkListOptions,
  cursorOf,
  type ListEntry,
  type ListPage,
  type ListPlan,
} from "../../config/options/list-options.ts";
import type { IndexStatus } from "../keyspaces/declared-indexes.ts";
import type { KeyspaceScans } from "./keyspace-scans.ts";

const ONE_ARRAY = "Pass several terms as one array.";

/**
 * Finds a keyspace's keys by fields of their values. Obtain one from `Keyspace.index`.
 *
 * Entries are sorted by their terms, and then by key. With an `{ each }` field, a key has an entry for
 * each distinct element, so a range that covers several of them lists it several times.
 *
 * Besides the errors of `Keyspace.list`, methods
 * reject with `NO_SUCH_INDEX`, and with `INDEX_CONFLICT` if another process has redefined the index.
 */
export class KeyspaceIndex<K, Query, QueryRet, Terms = readonly Term[], Exact = ExactTerms<Terms>> {
  /** The index's name. */
  readonly name: string;
  private readonly scans: KeyspaceScans;

  /** @internal Created by `Keyspace.index`. */
  constructor(name: string, scans: KeyspaceScans) {
    this.name = name;
    this.scans = scans;
  }

  /**
   * Finds the key that has these terms in a unique index. Like `list`, it asks every shard.
   *
   * @param terms - One term for each of the index's fields, as an array, or a single term.
   * @param options - `query` is the argument for the module's `query`, whose answer becomes the
   *   entry's `value`; omit it to get only the key.
   * @returns The entry, or `undefined` if no key has the terms.
   * @throws `INVALID_OPTION` if the index is not unique, or has another number of fields.
   * @throws `INVALID_TERM`, also for `null`.
   * @throws `INDEX_NOT_READY` until a declaration has found the index free of duplicates.
   */
  get(
    terms: Exact,
    options?: CallOptions & { readonly query?: undefined },
  ): Promise<ListEntry<K, undefined> | undefined>;
  /** As above, with the answer of a query. */
  get(
    terms: Exact,
    options: CallOptions & { readonly query: Query },
  ): Promise<ListEntry<K, QueryRet> | undefined>;
  async get(...args: unknown[]): Promise<ListEntry<unknown, unknown> | undefined> {
    try {
      const { name, scans } = this;
      const [terms, options = {}] = args;
      checkIndexName(name);
      checkOptions(options, ["query", ...CALL_OPTION_NAMES], "option", ONE_ARRAY);
      const prefix = validateInput("INVALID_TERM", "The terms", () => exactTerms(name, terms));
      const given = validateInput("INVALID_OPTION", "The options", () => ({
        ...(options as object),
        prefix,
        limit: 1,
      }));
      const plan = checkListOptions(scans.name, given as never, "page", name);
      const index = { name, terms: prefix.length, isExact: true } as const;
      return (await scans.readPage({ ...plan, index })).entries[0];
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Reads one page. It reflects every write that was acknowledged before the call. A key that has
   * the same terms throughout a listing appears on exactly one page, even during splits and merges.
   *
   * @param options - The terms to select, the direction, page size and cursor. `query` is the
   *   argument for the module's `query`, whose answer becomes each entry's `value`; omit it to list
   *   only keys.
   * @returns The entries, and a cursor unless this is the last page.
   * @throws `INVALID_TERM`, `INVALID_OPTION` or `INVALID_CURSOR` for an invalid argument.
   * @throws `SHARD_BUSY` while the index is being built.
   */
  list(
    options?: IndexListOptions<Terms> & { readonly query?: undefined },
  ): Promise<ListPage<K, undefined>>;
  /** As above, with the answer of a query for each key. */
  list(
    options: IndexListOptions<Terms> & { readonly query: Query },
  ): Promise<ListPage<K, QueryRet>>;
  async list(...args: unknown[]): Promise<ListPage<unknown, unknown>> {
    try {
      const plan = this.plan("list", args);
      const { entries, resume } = await this.scans.readPage(plan);
      return resume === null ? { entries } : { entries, cursor: cursorOf(plan, resume) };
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Iterates over what `list` returns page by page, with the same guarantees.
   *
   * @param options - As for `list`, except that `limit` is the total number of entries.
   * @returns The entries in index order.
   * @throws As `list`, during iteration.
   */
  entries(
    options?: IndexListOptions<Terms> & { readonly query?: undefined },
  ): AsyncGenerator<ListEntry<K, undefined>, void, undefined>;
  /** As above, with the answer of a query for each key. */
  entries(
    options: IndexListOptions<Terms> & { readonly query: Query },
  ): AsyncGenerator<ListEntry<K, QueryRet>, void, undefined>;
  entries(...args: unknown[]): AsyncGenerator<ListEntry<unknown, unknown>, void, undefined> {
    return this.scans.iterate(() => this.plan("entries", args));
  }

  /**
   * Counts entries on their leaders, with the guarantees of `list`.
   *
   * @param options - The terms to select. Default: all keys that have the index's fields.
   * @returns The number of entries: one per key, or with an `{ each }` field one per selected element.
   * @throws As `list`.
   */
  count(options?: IndexRangeOptions<Terms>): Promise<number>;
  async count(...args: unknown[]): Promise<number> {
    try {
      return await this.scans.select("count", checkCountOptions(this.optionsOf(args), this.name));
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Describes the index.
   *
   * @returns Its definition, the progress of its build, and the keys that it cannot hold.
   */
  async status(): Promise<IndexStatus> {
    checkIndexName(this.name);
    return this.scans.indexStatus(this.name);
  }

  private plan(method: "list" | "entries", args: readonly unknown[]): ListPlan {
    const extent = method === "list" ? "page" : "iteration";
    return checkListOptions(this.scans.name, this.optionsOf(args), extent, this.name);
  }

  private optionsOf(args: readonly unknown[]): object {
    checkIndexName(this.name);
    const [options = {}] = args as [IndexRangeOptions?];
    // A missing tenant must not select the keys of all tenants.
    const lacksPrefix = () =>
      isRecord(options) && "prefix" in options && options.prefix === undefined;
    if (!validateInput("INVALID_OPTION", "The options", lacksPrefix)) return options;
    throw optionError("The prefix is undefined. To select every entry, leave it out.");
  }
}

/** @internal The remedy for a second argument to a listing. */
export const ONE_OBJECT = "Pass the selector and the options as one object.";

guardArguments(KeyspaceIndex, "index", {
  get: { takes: "terms, options", remedy: ONE_ARRAY, isStrict: true },
  list: { takes: "options", remedy: ONE_OBJECT, isStrict: true },
  entries: { takes: "options", remedy: ONE_OBJECT, isStrict: true, fails: failsToIterate },
  count: { takes: "options", remedy: ONE_OBJECT, isStrict: true },
  status: { takes: "", remedy: "It describes the whole index.", isStrict: true },
});
