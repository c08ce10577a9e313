/** `raft-kv/express-rate-limit`: a store for express-rate-limit. */
import type { ClientRateLimitInfo, Options, Store } from "express-rate-limit";
import { checkArguments, checkDuration, checkOptions, invalidOption } from "../base/validation.ts";
import { openPart, type PartOptions } from "../parts/index.ts";
import { expressLimitModule, type HitsKeyspace } from "../parts/rate-limit/express-module.ts";

/** Options of {@link openRateLimitStore}. */
export interface RateLimitStoreOptions extends PartOptions {
  /**
   * The key prefix. Limiters that share a keyspace need different prefixes. Default: the keyspace
   * name and a colon.
   */
  readonly prefix?: string | undefined;
}

/** Counts requests across all processes. Created by {@link openRateLimitStore}. */
export class RateLimitStore implements Store {
  /** Tells express-rate-limit that counts are shared between processes. */
  readonly localKeys = false;
  /** The key prefix. */
  readonly prefix: string;
  private readonly keyspace: HitsKeyspace;
  /** The default of express-rate-limit, until `init` replaces it. */
  private windowMs = 60_000;

  /** @internal Created by `openRateLimitStore`. */
  constructor(keyspace: HitsKeyspace, prefix: string) {
    this.keyspace = keyspace;
    this.prefix = prefix;
  }

  /**
   * Called by express-rate-limit with the middleware's options.
   *
   * @throws `INVALID_OPTION` if `windowMs` is invalid.
   */
  init({ windowMs }: Pick<Options, "windowMs">): void {
    this.windowMs = windowMs;
    this.window();
  }

  /** Validated on every request too, because express-rate-limit only logs errors from `init`. */
  private window(): number {
    return checkDuration("option windowMs", this.windowMs);
  }

  /**
   * Reads a client's count.
   * @param key - The client's key.
   * @returns The hits and reset time, or `undefined` if no window is open.
   */
  get(key: string): Promise<ClientRateLimitInfo | undefined> {
    return this.keyspace.query(this.prefix + key, null);
  }

  /**
   * Counts a request.
   * @param key - The client's key.
   * @returns The updated hits and reset time.
   */
  async increment(key: string): Promise<ClientRateLimitInfo> {
    const change = { window: this.window() };
    return (await this.keyspace.command(this.prefix + key, change)) as ClientRateLimitInfo;
  }

  /**
   * Subtracts a request from a client's count.
   * @param key - The client's key.
   */
  async decrement(key: string): Promise<void> {
    await this.keyspace.command(this.prefix + key, "decrement");
  }

  /**
   * Resets a client's count.
   * @param key - The client's key.
   */
  async resetKey(key: string): Promise<void> {
    await this.keyspace.command(this.prefix + key, "reset");
  }

  /** Resets all counts under this store's `prefix`. */
  async resetAll(): Promise<void> {
    checkArguments(arguments, {
      usage: "store.resetAll()",
      remedy: "To reset one client, call resetKey(key).",
      isHandler: true,
    });
    await this.keyspace.commandOnAllKeys({ resetAll: this.prefix });
  }
}

/**
 * Opens a store for express-rate-limit.
 *
 * Requests never extend a window, so there is no `resetExpiryOnChange`.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The key prefix and the node to use.
 * @returns The value for the middleware's `store` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * app.use(rateLimit({ limit: 100, store: await openRateLimitStore("limits") }));
 * ```
 */
export async function openRateLimitStore(
  name: string,
  options: RateLimitStoreOptions = {},
): Promise<RateLimitStore> {
  checkArguments(arguments, "openRateLimitStore(name, options)");
  checkOptions(options, ["kv", "policy", "prefix"]);
  const { prefix = `${name}:` } = options;
  if (typeof prefix !== "string") throw invalidOption("The option prefix", prefix, "a string");
  return new RateLimitStore(await openPart(name, expressLimitModule, options, ["prefix"]), prefix);
}
