/** `raft-kv/nestjs-throttler`: storage for `@nestjs/throttler`. */
import type { ThrottlerStorage } from "@nestjs/throttler";
import { checkArguments, checkDuration, invalidOption } from "../base/validation.ts";
import { openPart, type PartOptions } from "../parts/index.ts";
import { type RequestsKeyspace, throttlerModule } from "../parts/rate-limit/throttler-module.ts";

/** The result of counting a request. */
type ThrottleStatus = Awaited<ReturnType<ThrottlerStorage["increment"]>>;

/** Counts requests across all processes. Created by {@link openThrottlerStore}. */
export class ThrottlerStore implements ThrottlerStorage {
  private readonly keyspace: RequestsKeyspace;

  /** @internal Created by `openThrottlerStore`. */
  constructor(keyspace: RequestsKeyspace) {
    this.keyspace = keyspace;
  }

  /**
   * Counts a request unless its key is blocked. Called by the throttler guard.
   *
   * @param key - Identifies the client and route.
   * @param ttl - The window in milliseconds.
   * @param limit - The number of requests allowed per window.
   * @param blockDuration - Milliseconds to block above the limit. 0 blocks until the window ends.
   * @param throttlerName - The name of the throttler.
   * @returns The count and block status, with times in seconds.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async increment(
    key: string,
    ttl: number,
    limit: number,
    blockDuration: number,
    throttlerName: string,
  ): Promise<ThrottleStatus> {
    // Earlier versions pass only the key and the window.
    if (limit === undefined && throttlerName === undefined) {
      throw invalidOption(
        "The limit",
        limit,
        "a number, as passed by @nestjs/throttler 6 or later",
      );
    }
    if (!(limit >= 0)) throw invalidOption("The option limit", limit, "a non-negative number");
    return this.keyspace.command(`${throttlerName}:${key}`, {
      ttl: checkDuration("option ttl", ttl),
      limit,
      blockDuration: checkDuration("option blockDuration", blockDuration, 0),
    });
  }
}

/**
 * Opens storage for `@nestjs/throttler`.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The value for the module's `storage` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * ThrottlerModule.forRootAsync({
 *   useFactory: async () => ({
 *     throttlers: [{ ttl: 60_000, limit: 100 }],
 *     storage: await openThrottlerStore("requests"),
 *   }),
 * });
 * ```
 */
export async function openThrottlerStore(
  name: string,
  options: PartOptions = {},
): Promise<ThrottlerStore> {
  checkArguments(arguments, "openThrottlerStore(name, options)");
  return new ThrottlerStore(await openPart(name, throttlerModule, options));
}
