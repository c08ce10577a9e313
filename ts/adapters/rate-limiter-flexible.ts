/** `raft-kv/rate-limiter-flexible`: a limiter for rate-limiter-flexible. */
import { RateLimiterRes, type RateLimiterStoreAbstract } from "rate-limiter-flexible";
// @ts-expect-error The package declares this class as one of its exports, but has it only here.
import StoreAbstract from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import {
  checkArguments,
  checkNotTimestamp,
  invalidOption,
  isPlainObject,
  optionError,
} from "../base/validation.ts";
import { openPart, type PartOptions } from "../parts/index.ts";
import {
  type Consumed,
  flexibleLimitModule,
  type PointsKeyspace,
} from "../parts/rate-limit/flexible-module.ts";

/** Longer durations, including `Infinity`, would expire beyond the range of `Date`. */
const DURATION_MS_MAX = 8e15;

/** Storage that several limiters can share. Created by {@link openRateLimiterClient}. */
export class RateLimiterClient {
  private readonly keyspace: PointsKeyspace;

  /** @internal Created by `openRateLimiterClient`. */
  constructor(keyspace: PointsKeyspace) {
    this.keyspace = keyspace;
  }

  /** @internal for `RateLimiterRaftKV` */
  static keyspaceOf(client: RateLimiterClient): PointsKeyspace {
    return client.keyspace;
  }
}

/**
 * Opens storage for {@link RateLimiterRaftKV}.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The value for the limiter's `storeClient` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 */
export async function openRateLimiterClient(
  name: string,
  options: PartOptions = {},
): Promise<RateLimiterClient> {
  checkArguments(arguments, "openRateLimiterClient(name, options)");
  return new RateLimiterClient(await openPart(name, flexibleLimitModule, options));
}

/** The standard options of store-backed limiters, such as `points` and `duration`. */
export type RateLimiterRaftKVOptions = Omit<
  ConstructorParameters<typeof RateLimiterStoreAbstract>[0],
  "storeClient" | "storeType" | "dbName" | "tableName" | "tableCreated"
> & {
  /** The result of {@link openRateLimiterClient}. */
  readonly storeClient: RateLimiterClient;
};

const Abstract = StoreAbstract as typeof RateLimiterStoreAbstract;

/**
 * A rate-limiter-flexible limiter whose points are shared by all processes.
 *
 * @example
 * ```ts
 * const storeClient = await openRateLimiterClient("limits");
 * const limiter = new RateLimiterRaftKV({ storeClient, points: 5, duration: 1 });
 * ```
 */
export class RateLimiterRaftKV extends Abstract {
  private readonly keyspace: PointsKeyspace;

  /**
   * @param options - The limiter's options, including `storeClient`.
   * @throws `INVALID_OPTION`, or the package's own error, if an option is invalid.
   */
  constructor(options: RateLimiterRaftKVOptions) {
    super(checkStoreClient(options));
    // All options of the package are properties of its limiters.
    const wrong = Object.keys(options).find((name) => name !== "storeClient" && !(name in this));
    if (wrong !== undefined) {
      throw optionError(`There is no option ${wrong} here.`);
    }
    this.keyspace = RateLimiterClient.keyspaceOf(options.storeClient);
  }

  /**
   * Consumes points. Blocking a key takes a second command, which the node's `close()` waits for.
   *
   * @param args - The key, points and options, as for any limiter of the package.
   * @returns The key's status.
   * @throws A `RateLimiterRes` if the limit is exceeded, and the errors of `Keyspace.command`.
   */
  override consume(
    ...args: Parameters<RateLimiterStoreAbstract["consume"]>
  ): Promise<RateLimiterRes> {
    const taken = super.consume(...args);
    return this.blockDuration > 0 ? this.keyspace.beforeClose(taken) : taken;
  }

  /** @internal Store hook: adds points or replaces the count. */
  async _upsert(
    key: string,
    points: number,
    duration: number,
    replaces = false,
  ): Promise<Consumed | null> {
    if (!Number.isFinite(points))
      throw invalidOption("The number of points", points, "a finite number");
    checkNotTimestamp("duration", duration / 1000, "seconds");
    const change = { points, duration: Math.min(duration, DURATION_MS_MAX), replaces };
    return this.keyspace.command(key, change);
  }

  /** @internal Store hook: reads the count. */
  async _get(key: string): Promise<Consumed | null> {
    return (await this.keyspace.query(key, null)) ?? null;
  }

  /** @internal Store hook: deletes the count and returns whether it existed. */
  async _delete(key: string): Promise<boolean> {
    return (await this.keyspace.command(key, "delete")) !== null;
  }

  /** @internal Store hook: converts a result of `_upsert` or `_get`. */
  _getRateLimiterRes(_key: string, changed: number, [points, left]: Consumed): RateLimiterRes {
    return new RateLimiterRes(Math.max(this.points - points, 0), left, points, points === changed);
  }
}

function checkStoreClient(options: RateLimiterRaftKVOptions): RateLimiterRaftKVOptions {
  if (!isPlainObject(options))
    throw invalidOption("The value passed as options", options, "an object");
  const { storeClient } = options;
  if (storeClient instanceof RateLimiterClient) return options;
  throw invalidOption(
    "The option storeClient",
    storeClient,
    "the result of openRateLimiterClient()",
  );
}
