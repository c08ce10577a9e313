/** `raft-kv/unstorage`: a driver for unstorage, and so for Nitro and Nuxt. */
import type { Driver, StorageMeta, StorageValue } from "unstorage";
import { checkArguments, checkOptions, checkSeconds } from "../base/validation.ts";
import type { LocalReadsOptions } from "../parts/index.ts";
import { openValues, type Values } from "../parts/values.ts";

/** Options of {@link openUnstorageDriver}. */
export interface UnstorageDriverOptions extends LocalReadsOptions {
  /** The default TTL of items, in seconds. Default: no expiry. */
  readonly ttl?: number | undefined;
}

/** Options for writing an item. */
export interface ItemOptions {
  /** The TTL in seconds, or 0 for no expiry. */
  readonly ttl?: number | undefined;
}

/**
 * An unstorage driver. Created by {@link openUnstorageDriver}.
 *
 * Its methods are arrow functions because unstorage calls them unbound. Key depth and watching are
 * left to unstorage, whose watchers see only the changes of their own process.
 */
export class UnstorageDriver implements Driver {
  /** The driver's name in unstorage. */
  readonly name = "raft-kv";
  private readonly values: Values;
  private readonly ttl: number | undefined;

  /** @internal Created by `openUnstorageDriver`. */
  constructor(values: Values, ttl: number | undefined) {
    this.values = values;
    this.ttl = ttl;
  }

  /** Returns whether an item exists. */
  readonly hasItem = async (key: string): Promise<boolean> =>
    (await this.values.left(key)) !== undefined;

  /** Returns an item as encoded by unstorage, or `null`. */
  readonly getItem = async (key: string): Promise<StorageValue> =>
    ((await this.values.get(key)) as StorageValue | undefined) ?? null;

  /** Returns an item as passed to `setItemRaw`, or `null`. */
  readonly getItemRaw = (key: string): Promise<unknown> => this.getItem(key);

  /** Writes an item. @throws `INVALID_OPTION` if the TTL is invalid. */
  readonly setItem = (key: string, value: string, options?: ItemOptions): Promise<void> =>
    this.setItemRaw(key, value, options);

  /**
   * Writes bytes or any other storable value.
   * @throws `INVALID_OPTION` if the TTL is invalid; `DATA_CLONE` if the value cannot be stored.
   */
  readonly setItemRaw = async (
    key: string,
    value: unknown,
    options?: ItemOptions,
  ): Promise<void> => {
    await this.values.set(key, value, lifetimeOf(options?.ttl ?? this.ttl));
  };

  /** Removes an item. */
  readonly removeItem = async (key: string): Promise<void> => {
    await this.values.remove(key);
  };

  /** Returns an item's remaining `ttl` in seconds, if it has one, or `null` for a missing item. */
  readonly getMeta = async (key: string): Promise<StorageMeta | null> => {
    const left = await this.values.left(key);
    if (left === undefined) return null;
    return Number.isFinite(left) ? { ttl: Math.ceil(left / 1000) } : {};
  };

  /** Lists the keys under `base`. */
  readonly getKeys = (base = ""): Promise<string[]> => collect(this.values.keys(prefixOf(base)));

  /** Removes the items under `base`. */
  readonly clear = (base = ""): Promise<void> => this.values.clear(prefixOf(base));
}

/**
 * Opens a driver for unstorage.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The default TTL and the node to use.
 * @returns The value for the `driver` option of `createStorage`.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const storage = createStorage({ driver: await openUnstorageDriver("assets") });
 * ```
 */
export async function openUnstorageDriver(
  name: string,
  options: UnstorageDriverOptions = {},
): Promise<UnstorageDriver> {
  checkArguments(arguments, "openUnstorageDriver(name, options)");
  checkOptions(options, ["kv", "policy", "ttl", "localReads"]);
  lifetimeOf(options.ttl);
  const values = await openValues(name, options, ["ttl"]);
  return new UnstorageDriver(values, options.ttl);
}

/** A base names whole segments, so "lamps" does not cover "lampshades". */
function prefixOf(base: string): string {
  return base === "" || base.endsWith(":") ? base : `${base}:`;
}

function lifetimeOf(ttl: number | undefined): number | undefined {
  return ttl === undefined || ttl === 0 ? undefined : checkSeconds("ttl", ttl);
}

async function collect(keys: AsyncIterable<string>): Promise<string[]> {
  const all = [];
  for await (const key of keys) all.push(key);
  return all;
}
