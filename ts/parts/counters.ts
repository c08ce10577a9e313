/** Atomic counters. */

import { checkArguments, invalidOption } from "../base/validation.ts";
import { guardArguments } from "../calls/argument-guards.ts";
import type { Keyspace } from "../node/core-api.ts";
import { type Change, countersModule } from "./counters-module.ts";
import { openPart, type PartOptions } from "./part.ts";

/** Named atomic counters shared by all processes. Created by {@link openCounters}. */
export class Counters {
  private readonly keyspace: Keyspace<string, Change, number, null, number>;

  /** @internal Created by `openCounters`. */
  constructor(keyspace: Keyspace<string, Change, number, null, number>) {
    this.keyspace = keyspace;
  }

  /**
   * Atomically adds to a counter.
   *
   * @param name - The counter's name.
   * @param amount - A finite number, which may be negative. Default: 1.
   * @returns The new value.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async add(name: string, amount = 1): Promise<number> {
    return this.keyspace.command(name, { add: checkNumber("amount", amount) });
  }

  /**
   * Sets a counter.
   *
   * @param name - The counter's name.
   * @param value - A finite number.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async set(name: string, value: number): Promise<void> {
    await this.keyspace.command(name, { set: checkNumber("value", value) });
  }

  /**
   * Reads a counter.
   *
   * @param name - The counter's name.
   * @returns The value, or 0 if the counter was never written.
   * @throws The errors of `Keyspace.query`.
   */
  async get(name: string): Promise<number> {
    return (await this.keyspace.query(name, null)) ?? 0;
  }
}

guardArguments(Counters, "counters", {
  add: {
    takes: "name, amount",
    remedy: "For a TTL or an idempotency key, use a keyspace of your own.",
  },
  set: {
    takes: "name, value",
    remedy: "For a TTL or a conditional write, use a keyspace of your own.",
  },
  get: "name",
});

/**
 * Opens a set of counters shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The counters.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const visits = await openCounters("visits");
 * const total = await visits.add("/home");
 * ```
 */
export async function openCounters(name: string, options: PartOptions = {}): Promise<Counters> {
  checkArguments(arguments, "openCounters(name, options)");
  return new Counters(await openPart(name, countersModule, options));
}

function checkNumber(name: string, value: number): number {
  if (Number.isFinite(value)) return value;
  throw invalidOption(`The ${name}`, value, "a finite number");
}
