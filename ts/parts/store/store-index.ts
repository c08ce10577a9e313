/** The handle to a declared index of a store. */

import { copyOptions } from "../../base/copy-options.ts";
import { checkOptions } from "../../base/validation.ts";
import { failsToIterate, guardArguments } from "../../calls/argument-guards.ts";
import { CALL_OPTION_NAMES } from "../../config/options/call-options.ts";
import type {
  CallOptions,
  ExactTerms,
  IndexListOptions,
  IndexRangeOptions,
  IndexStatus,
  Key,
  KeyspaceIndex,
  ListEntry,
  ListPage,
  Term,
} from "../../node/core-api.ts";
import type { StoreLifecycle } from "./lifecycle.ts";
import { listOptionsOf } from "./listing.ts";

/** Options of a listing of a store's index. */
export interface StoreIndexListOptions<Terms = readonly Term[]> extends IndexListOptions<Terms> {
  /** With `false`, no values are sent, and each entry's `value` is `undefined`. Default: true. */
  readonly values?: boolean | undefined;
}

/**
 * Finds a store's keys by fields of their values, with the guarantees and errors of
 * {@link KeyspaceIndex}. Obtain one from `Store.index`.
 */
export class StoreIndex<Value = unknown, Terms = readonly Term[]> {
  /** The index's name. */
  readonly name: string;
  private readonly index: KeyspaceIndex<Key, "get", unknown>;
  private readonly lifecycle: StoreLifecycle;

  /** @internal Created by `Store.index`. */
  constructor(index: KeyspaceIndex<Key, "get", unknown>, lifecycle: StoreLifecycle) {
    this.name = index.name;
    this.index = index;
    this.lifecycle = lifecycle;
  }

  /**
   * Finds the key that has these terms in a unique index.
   *
   * @param terms - One term for each of the index's fields, as an array, or a single term.
   * @param options - The call's options.
   * @returns The key and its value, or `undefined` if no key has the terms.
   */
  get<T extends Value = Value>(
    terms: ExactTerms<Terms>,
    options?: CallOptions,
  ): Promise<ListEntry<Key, T> | undefined>;
  get(...args: unknown[]): Promise<ListEntry<Key, unknown> | undefined> {
    return this.lifecycle.run(() => {
      const [terms, options = {}] = args;
      checkOptions(options, CALL_OPTION_NAMES);
      return this.index.get(terms as never, {
        ...copyOptions(options as CallOptions),
        query: "get",
      });
    });
  }

  /**
   * Reads one page of keys and values, sorted by their terms and then by key.
   *
   * @param options - The terms to select, the direction, page size and cursor. `values: false`
   *   lists only the keys.
   * @returns The entries, and a cursor unless this is the last page.
   */
  list<T extends Value = Value>(
    options?: IndexListOptions<Terms> & { readonly values?: true | undefined },
  ): Promise<ListPage<Key, T>>;
  /** As above, possibly without values. */
  list(options: StoreIndexListOptions<Terms>): Promise<ListPage<Key, Value | undefined>>;
  list(...args: unknown[]): Promise<ListPage<Key, unknown>> {
    return this.lifecycle.run(() => this.index.list(listOptionsOf(args)));
  }

  /**
   * Iterates over what `list` returns page by page.
   *
   * @param options - As for `list`, except that `limit` is the total number of entries.
   * @returns The keys and values in index order.
   */
  entries<T extends Value = Value>(
    options?: IndexListOptions<Terms> & { readonly values?: true | undefined },
  ): AsyncGenerator<ListEntry<Key, T>, void, undefined>;
  /** As above, possibly without values. */
  entries(
    options: StoreIndexListOptions<Terms>,
  ): AsyncGenerator<ListEntry<Key, Value | undefined>, void, undefined>;
  entries(...args: unknown[]): AsyncGenerator<ListEntry<Key, unknown>, void, undefined> {
    return this.iterate(copyOptions(args));
  }

  private async *iterate(
    args: unknown[],
  ): AsyncGenerator<ListEntry<Key, unknown>, void, undefined> {
    const entries = this.index.entries(listOptionsOf(args));
    const read = () => this.lifecycle.run(() => entries.next());
    for (let next = await read(); !next.done; next = await read()) yield next.value;
  }

  /**
   * Counts entries on their leaders.
   *
   * @param options - The terms to select. Default: all keys that have the index's fields.
   * @returns The number of entries: one per key, or with an `{ each }` field one per selected element.
   */
  count(options?: IndexRangeOptions<Terms>): Promise<number>;
  count(...args: unknown[]): Promise<number> {
    return this.lifecycle.run(() => Reflect.apply(this.index.count, this.index, args));
  }

  /**
   * Describes the index.
   *
   * @returns Its definition, the progress of its build, and the keys that it cannot hold.
   */
  status(): Promise<IndexStatus>;
  status(...args: unknown[]): Promise<IndexStatus> {
    return this.lifecycle.run(() => Reflect.apply(this.index.status, this.index, args));
  }
}

const ONE_OBJECT = "Pass the selector and the options as one object.";

guardArguments(StoreIndex, "index", {
  get: { takes: "terms, options", remedy: "Pass several terms as one array.", isStrict: true },
  list: { takes: "options", remedy: ONE_OBJECT, isStrict: true },
  entries: { takes: "options", remedy: ONE_OBJECT, isStrict: true, fails: failsToIterate },
  count: { takes: "options", remedy: ONE_OBJECT, isStrict: true },
  status: { takes: "", remedy: "It describes the whole index.", isStrict: true },
});
