/** The public rate limiter. */

import {
  checkArguments,
  checkOptions,
  checkString,
  invalidOption,
  optionError,
  rejectOnThrow,
} from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import type { Keyspace } from "../../node/core-api.ts";
import { openPart, type PartOptions } from "../part.ts";
import {
  ALGORITHM_NAMES,
  countName,
  evaluateLimits,
  type Limit,
  type LimitCall,
  limitModule,
} from "./module.ts";
import { type LimitStanding, toStatus, unpackStatus } from "./status.ts";

export type { Limit, LimitStanding };

/** Options of {@link openLimiter}. */
export interface LimiterOptions extends PartOptions {
  /** The limit for each key, or several limits that must all allow a call. */
  readonly limits: Limit | readonly Limit[];
}

type LimitKeyspace = Keyspace<
  string,
  LimitCall | "reset",
  LimitStanding | string | null,
  LimitCall,
  LimitStanding
>;

const POINTS_MAX = 1_000_000_000;
/** A year. */
const PER_MS_MAX = 366 * 86_400_000;

/** A rate limiter that counts per key across all processes. Created by {@link openLimiter}. */
export class Limiter {
  private readonly keyspace: LimitKeyspace;
  /** The argument for consuming one point. It is frozen so that it is copied only once. */
  private readonly onePoint: LimitCall;
  /** The most points that one call can ever consume. */
  private readonly pointsMax: number;

  /** @internal Created by `openLimiter`. */
  constructor(keyspace: LimitKeyspace, limits: readonly Limit[]) {
    this.keyspace = keyspace;
    const frozen = Object.freeze(limits.map((limit) => Object.freeze(limit)));
    this.onePoint = Object.freeze({ points: 1, limits: frozen, brief: true });
    this.pointsMax = Math.min(...limits.map(({ points }) => points));
  }

  /**
   * Consumes points if all limits allow it. Otherwise consumes nothing.
   *
   * @param key - The subject of the limit, such as a user id or IP address.
   * @param points - A whole number from 1 to the smallest limit's `points`. Default: 1.
   * @returns The key's status. `allowed` is `false` if a limit would be exceeded.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  consume(key: string, points = 1): Promise<LimitStanding> {
    return rejectOnThrow(() => {
      checkString("key", key);
      if (!Number.isInteger(points) || points < 1 || points > this.pointsMax) {
        throw invalidOption(
          "The number of points",
          points,
          `a whole number from 1 to ${this.pointsMax}`,
        );
      }
      const call = points === 1 ? this.onePoint : { ...this.onePoint, points };
      return (this.keyspace.command(key, call) as Promise<LimitStanding | string>).then(
        unpackStatus,
      );
    });
  }

  /**
   * Reads a key's status without consuming points.
   *
   * @param key - The subject of the limit.
   * @returns The status. `allowed` says whether one point is available.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async get(key: string): Promise<LimitStanding> {
    checkString("key", key);
    const { onePoint } = this;
    return (
      (await this.keyspace.query(key, onePoint)) ??
      toStatus(evaluateLimits({}, onePoint, Date.now(), false))
    );
  }

  /**
   * Restores all points of a key.
   *
   * @param key - The subject of the limit.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async reset(key: string): Promise<void> {
    checkString("key", key);
    await this.keyspace.command(key, "reset");
  }
}

guardArguments(Limiter, "limiter", {
  consume: { takes: "key, points", remedy: "Set the limits in openLimiter()." },
  get: "key",
  reset: { takes: "key", remedy: "Call it once for each key.", isHandler: true },
});

/**
 * Opens a rate limiter shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The limits and the node to use.
 * @returns The limiter.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const limiter = await openLimiter("api", { limits: { points: 100, per: 60_000 } });
 * const { allowed, retryAfter } = await limiter.consume("ada");
 * ```
 */
export async function openLimiter(name: string, options: LimiterOptions): Promise<Limiter> {
  checkArguments(arguments, "openLimiter(name, options)");
  checkOptions(options, ["kv", "policy", "limits"]);
  const limits = [options.limits].flat().map(checkLimit);
  if (limits.length === 0)
    throw invalidOption("The option limits", options.limits, "one or more limits");
  const names = limits.map(countName);
  const twice = names.find((each, at) => names.indexOf(each) !== at);
  if (twice !== undefined) {
    throw optionError(`The option limits contains "${twice}" twice. Keep only the stricter limit.`);
  }
  return new Limiter(await openPart(name, limitModule, options, ["limits"]), limits);
}

function checkLimit(limit: Limit): Limit {
  checkOptions(limit, ["points", "per", "algorithm"], "option of a limit");
  const { points, per, algorithm = "fixed window" } = limit;
  if (!Number.isInteger(points) || points < 1 || points > POINTS_MAX) {
    throw invalidOption("points of a limit", points, `a whole number from 1 to ${POINTS_MAX}`);
  }
  if (!Number.isInteger(per) || per < 1 || per > PER_MS_MAX) {
    throw invalidOption("per of a limit", per, "a whole number of milliseconds, up to one year");
  }
  if (!ALGORITHM_NAMES.includes(algorithm)) {
    throw invalidOption("algorithm of a limit", algorithm, `one of ${ALGORITHM_NAMES.join(", ")}`);
  }
  return { points, per, algorithm };
}
