/** The store's calls that select keys by order, and the index that they build on demand. */

import { copyOptions } from "../../base/copy-options.ts";
import { checkOptions, invalidOption } from "../../base/validation.ts";
import {
  type Key,
  type ListEntry,
  type ListOptions,
  type ListPage,
  RaftKVError,
} from "../../node/core-api.ts";
import type { StoreLifecycle } from "./lifecycle.ts";
import type { StoreKeyspace } from "./module.ts";

/** Options of a store's listing. */
export interface StoreListOptions extends ListOptions {
  /** With `false`, no values are sent, and each entry's `value` is `undefined`. Default: true. */
  readonly values?: boolean | undefined;
}

const LIST_OPTIONS: readonly (keyof StoreListOptions)[] = [
  ...(["prefix", "start", "end", "reverse", "limit", "cursor", "values"] as const),
  ...(["signal", "consistency", "timeout", "retry", "retryInterval"] as const),
  ...(["shardLockRetry", "shardLockRetryInterval"] as const),
];

/** Makes the keyspace ordered if it is not, and resolves once its index is complete. */
export type BuildIndex = () => Promise<unknown>;

/**
 * Lists, counts and clears a store. The first valid call that needs the key order makes its keyspace
 * ordered, so a store without such calls pays nothing for an index.
 */
export class StoreListing {
  private readonly keyspace: StoreKeyspace;
  private readonly lifecycle: StoreLifecycle;
  private readonly buildIndex: BuildIndex | undefined;
  private building: Promise<unknown> | undefined;

  /** Without `buildIndex`, only a keyspace that is already ordered can be listed. */
  constructor(keyspace: StoreKeyspace, lifecycle: StoreLifecycle, buildIndex?: BuildIndex) {
    this.keyspace = keyspace;
    this.lifecycle = lifecycle;
    this.buildIndex = buildIndex;
  }

  /** The same calls on a snapshot of the keyspace. */
  on(keyspace: StoreKeyspace, lifecycle: StoreLifecycle): StoreListing {
    return new StoreListing(keyspace, lifecycle, this.buildIndex);
  }

  /** @param args - The arguments of `Store.list`. */
  page(args: ArrayLike<unknown>): Promise<ListPage<Key, unknown>> {
    return this.lifecycle.run(() => {
      const options = listOptionsOf(args);
      return this.withIndex(() => this.keyspace.list(options), options.signal);
    });
  }

  /** @param args - The arguments of `Store.entries`. */
  entries(args: ArrayLike<unknown>): AsyncGenerator<ListEntry<Key, unknown>, void, undefined> {
    return this.iterate(copyOptions(args));
  }

  private async *iterate(
    args: ArrayLike<unknown>,
  ): AsyncGenerator<ListEntry<Key, unknown>, void, undefined> {
    const { keyspace, lifecycle } = this;
    const options = listOptionsOf(args);
    const start = async () => {
      const entries = keyspace.entries(options);
      return { entries, first: await entries.next() };
    };
    const { entries, first } = await lifecycle.run(() => this.withIndex(start, options.signal));
    for (let next = first; !next.done; next = await lifecycle.run(() => entries.next())) {
      yield next.value;
    }
  }

  /** @param given - The arguments of `Store.count` or `Store.clear`, which the keyspace validates. */
  select(action: "count" | "clear", given: readonly unknown[]): Promise<number> {
    const { keyspace } = this;
    // The call is repeated once the index is built.
    const args = copyOptions(given);
    const select = (): Promise<number> => Reflect.apply(keyspace[action], keyspace, args);
    return this.lifecycle.run(() => this.withIndex(select, Object(args[0]).signal));
  }

  private async withIndex<T>(list: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    try {
      return await list();
    } catch (error) {
      // `SHARD_BUSY` means that another process has started the build.
      const needsIndex =
        error instanceof RaftKVError && ["NOT_ORDERED", "SHARD_BUSY"].includes(error.code);
      // Repeating a `clear` that has begun would lose its count.
      if (!needsIndex || error.outcome === "unknown" || this.buildIndex === undefined) throw error;
      this.building ??= this.buildIndex().finally(() => {
        this.building = undefined;
      });
      await untilAborted(this.building, signal);
      if (!signal?.aborted) return list();
      const message = "the call was aborted. The store continues to build its index";
      throw new RaftKVError("ABORTED", message, { cause: signal.reason, outcome: "not applied" });
    }
  }
}

/** Converts the arguments of a listing to the options of its keyspace, which validates the rest. */
export function listOptionsOf(args: ArrayLike<unknown>): {
  query: "get";
  signal?: AbortSignal | undefined;
} {
  const { 0: options = {} } = args;
  checkOptions(options, LIST_OPTIONS);
  const { values = true, ...others } = options as StoreListOptions;
  if (typeof values !== "boolean") throw invalidOption("values", values, "true or false");
  return { ...copyOptions(others), query: (values ? "get" : undefined) as "get" };
}

/** Settles like `work`, or resolves when the signal aborts. */
function untilAborted(work: Promise<unknown>, signal: AbortSignal | undefined): Promise<unknown> {
  if (signal === undefined) return work;
  return new Promise((resolve, reject) => {
    if (signal.aborted) resolve(undefined);
    signal.addEventListener("abort", resolve);
    work.then(resolve, reject).finally(() => signal.removeEventListener("abort", resolve));
  });
}
