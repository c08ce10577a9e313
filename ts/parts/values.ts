/** The store behind the keyv and unstorage adapters. */
import type { Keyspace } from "../node/core-api.ts";
import { type LocalReadsOptions, openPart } from "./part.ts";
import { type Change, type Query, valuesModule } from "./values-module.ts";
import { walk } from "./walk.ts";

type ValuesKeyspace = Keyspace<string, Change, boolean, Query, unknown>;

/** A plain key-value store with optional TTLs. */
export class Values {
  private readonly keyspace: ValuesKeyspace;

  /** @internal Created by `openValues`. */
  constructor(keyspace: ValuesKeyspace) {
    this.keyspace = keyspace;
  }

  /** Returns the key's value, or `undefined`. */
  get(key: string): Promise<unknown> {
    return this.keyspace.query(key, "value");
  }

  /**
   * Returns the remaining TTL in milliseconds: `Infinity` if unset, `undefined` for a missing key.
   */
  async left(key: string): Promise<number | undefined> {
    return (await this.keyspace.query(key, "left")) as number | undefined;
  }

  /** Sets a value with an optional TTL in milliseconds. */
  set(key: string, value: unknown, lifetime: number | undefined): Promise<boolean> {
    return this.keyspace.command(key, { value, lifetime });
  }

  /** Removes a key and returns whether it existed. */
  remove(key: string): Promise<boolean> {
    return this.keyspace.command(key, "remove");
  }

  /** Removes all keys with a prefix. */
  async clear(prefix: string): Promise<void> {
    if (prefix === "") await this.keyspace.commandOnAllKeys("remove");
    else await this.keyspace.beforeClose(this.removeEach(prefix));
  }

  private async removeEach(prefix: string): Promise<void> {
    const removed = walk(this.keys(prefix), (key) => this.remove(key));
    while (!(await removed.next()).done);
  }

  /** Yields all keys with a prefix. keyv 6 also passes numbers as keys. */
  async *keys(prefix: string): AsyncGenerator<string, void, undefined> {
    for await (const key of this.keyspace.keys()) if (String(key).startsWith(prefix)) yield key;
  }

  /** Yields all keys with a prefix, and their values. */
  entries(prefix: string): AsyncGenerator<[key: string, value: unknown], void, undefined> {
    return walk(this.keys(prefix), (key) => this.get(key));
  }
}

/** Opens a store in the named keyspace. @throws The errors of `openPart`. */
export async function openValues(
  name: string,
  options: LocalReadsOptions,
  known: readonly string[] = [],
): Promise<Values> {
  return new Values(await openPart(name, valuesModule, options, ["localReads", ...known]));
}
