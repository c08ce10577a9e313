/** `raft-kv/keyv`: a store for keyv 5 and 6, and for packages built on it such as cache-manager. */
import { EventEmitter } from "node:events";
import { checkArguments, checkDuration, optionError, TIME_MS_MAX } from "../base/validation.ts";
import type { LocalReadsOptions } from "../parts/index.ts";
import { openValues, type Values } from "../parts/values.ts";
import { mapInBatches } from "../parts/walk.ts";

/**
 * A keyv store that structurally matches the adapter types of both versions. Created by
 * {@link openKeyvStore}.
 *
 * `setMany` and `deleteMany` are left to keyv. If the store had them, keyv 5 would skip its hooks
 * and keyv 6 would pass keys without their namespace.
 */
export class KeyvStore extends EventEmitter {
  /** keyv 5 iterates only over known dialects. The Redis iterator has the same signature. */
  readonly opts = { dialect: "redis", url: "" };
  private readonly values: Values;
  /** `null` until keyv has set it. */
  private ownNamespace: string | undefined | null = null;

  /** @internal Created by `openKeyvStore`. */
  constructor(values: Values) {
    super();
    this.values = values;
  }

  /** Keyv 5 prefixes its keys with this and a colon. */
  get namespace(): string | undefined {
    return this.ownNamespace ?? undefined;
  }

  /**
   * Set by keyv 5.
   * @throws `INVALID_OPTION` if two Keyv instances with different namespaces share the store.
   */
  set namespace(namespace: string | undefined) {
    const { ownNamespace: own } = this;
    // `clear` is not told which instance calls it. Each instance listens for errors, so a single
    // listener means that the only one is being renamed.
    if (own !== null && own !== namespace && this.listenerCount("error") > 1) {
      throw optionError(
        `This store belongs to a Keyv with the namespace ${JSON.stringify(own ?? "")}, whose ` +
          "clear() would delete the keys of another. Call openKeyvStore once for each Keyv.",
      );
    }
    this.ownNamespace = namespace;
  }

  /**
   * Reads a key.
   * @param key - The key, including its namespace.
   * @returns The value as encoded by keyv, or `undefined`.
   */
  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.values.get(key)) as Value | undefined;
  }

  /**
   * Reads several keys.
   * @param keys - The keys, including their namespace.
   * @returns The values, in order.
   */
  getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
    return mapInBatches(keys, (key) => this.get<Value>(key));
  }

  /**
   * Writes a key.
   * @param key - The key, including its namespace.
   * @param value - The value as encoded by keyv.
   * @param ttl - The TTL in milliseconds. Default: no expiry.
   * @returns `true`.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    if (ttl === undefined) return this.values.set(key, value, undefined);
    // Clamp a time that is out of range: keyv only emits errors as events, and the old value would remain.
    const time = typeof ttl === "number" ? Math.max(0, Math.min(ttl, TIME_MS_MAX)) : ttl;
    return this.values.set(key, value, checkDuration("ttl", time, 0));
  }

  /**
   * Deletes a key.
   * @param key - The key, including its namespace.
   * @returns Whether it existed.
   */
  delete(key: string): Promise<boolean> {
    return this.values.remove(key);
  }

  /**
   * Checks for a key.
   * @param key - The key, including its namespace.
   * @returns Whether it exists.
   */
  async has(key: string): Promise<boolean> {
    return (await this.values.left(key)) !== undefined;
  }

  /**
   * Checks for several keys.
   * @param keys - The keys, including their namespace.
   * @returns Whether each exists, in order.
   */
  hasMany(keys: string[]): Promise<boolean[]> {
    return mapInBatches(keys, (key) => this.has(key));
  }

  /** Removes all keys of the namespace. */
  async clear(): Promise<void> {
    checkArguments(arguments, {
      usage: "store.clear()",
      remedy: "To clear only some keys, give them a namespace of their own.",
      isHandler: true,
    });
    return this.values.clear(prefixOf(this.namespace));
  }

  /**
   * Iterates over a namespace.
   * @param namespace - The namespace. Default: all keys.
   * @returns An iterator of `[key, value]` pairs.
   */
  async *iterator<Value>(
    namespace?: string,
  ): AsyncGenerator<Array<string | Awaited<Value> | undefined>, void> {
    for await (const [key, value] of this.values.entries(prefixOf(namespace))) {
      yield [key, value as Awaited<Value>];
    }
  }
}

/**
 * Opens a store for keyv.
 *
 * Stores can have the same name, also as an unstorage driver, and then share their keys. `clear`
 * covers every key that starts with the namespace and a colon, so with `useKeyPrefix: false`, also
 * set `namespace: ""`. keyv 6 runs `setMany`, `deleteMany` and `clear` sequentially, so concurrent
 * single calls are much faster.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The value for keyv's `store` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const cache = new Keyv({ store: await openKeyvStore("cache") });
 * ```
 */
export async function openKeyvStore(
  name: string,
  options: LocalReadsOptions = {},
): Promise<KeyvStore> {
  checkArguments(arguments, "openKeyvStore(name, options)");
  return new KeyvStore(await openValues(name, options));
}

/** keyv adds no prefix if the namespace is empty. */
function prefixOf(namespace: string | undefined): string {
  return namespace ? `${namespace}:` : "";
}
