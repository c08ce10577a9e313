/** Options of one call. */

import { RaftKVError } from "../../base/errors.ts";
import { COMMAND_ID_LENGTH_MAX, OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import {
  checkNames,
  describeInput,
  invalidOption,
  isRecord,
  validateInput,
} from "../../base/validation.ts";
import { type CallSettings, DEFAULT_CALL } from "../../calls/call.ts";
import { SNAPSHOT_MS_MAX } from "../../calls/read/snapshot-reads.ts";
import type { TransactionSettings } from "../../calls/transactions/run.ts";

/** Highest retry count accepted in call options. */
const RETRIES_MAX = 1_000_000;

/** Options of one command or query. Times are milliseconds. */
export interface CallOptions {
  /** Timeout per attempt. Default 500. */
  readonly timeout?: number | undefined;
  /** Retries after finding no leader or getting no reply. Default 3. */
  readonly retry?: number | undefined;
  /** Delay before each `retry`. Default 1000. */
  readonly retryInterval?: number | undefined;
  /** Retries while the key moves between shards. Default 3. */
  readonly shardLockRetry?: number | undefined;
  /** Delay before each `shardLockRetry`. Default 200. */
  readonly shardLockRetryInterval?: number | undefined;
  /** Aborts the call. */
  readonly signal?: AbortSignal | undefined;
  /** For queries: "stale" allows a lagging replica to answer. Default "linearizable". */
  readonly consistency?: "linearizable" | "stale" | undefined;
}

/** Options of one command. */
export interface CommandOptions extends CallOptions {
  /**
   * An idempotency key. For at least ten minutes, a command with the same key and id, from any
   * node, returns the first result instead of being applied again. A shard without room for a new
   * id rejects it with `OVERLOADED`.
   */
  readonly id?: string | undefined;
}

/** Options of one transaction. */
export interface TransactionOptions {
  /** The time for all attempts together, in milliseconds. Default 10,000. */
  readonly timeout?: number | undefined;
  /** Aborts the transaction. */
  readonly signal?: AbortSignal | undefined;
  /**
   * An idempotency key. For 24 hours, a transaction with the same id, from any node, returns the
   * first result instead of being applied again.
   */
  readonly id?: string | undefined;
}

/** Options of one snapshot. */
export interface SnapshotOptions {
  /** The time for all runs of the callback, in milliseconds. Default 60,000; at most an hour. */
  readonly timeout?: number | undefined;
  /** Aborts the snapshot. */
  readonly signal?: AbortSignal | undefined;
}

/** Validated `SnapshotOptions`. */
export interface SnapshotSettings extends Pick<CallSettings, "timeout" | "signal" | "trace"> {}

const SNAPSHOT_TIMEOUT_MS = 60_000;
const TRANSACTION_TIMEOUT_MS = 10_000;
const TRANSACTION_NAMES = ["timeout", "signal", "id"] as const;

/** @internal */
export const CALL_OPTION_NAMES = [
  "timeout",
  "retry",
  "retryInterval",
  "shardLockRetry",
  "shardLockRetryInterval",
  "signal",
  "consistency",
] as const satisfies readonly (keyof CallOptions)[];
const COMMAND_NAMES = [
  "id",
  ...CALL_OPTION_NAMES,
] as const satisfies readonly (keyof CommandOptions)[];

/** @internal The options of the many commands of one call, which may wait for each other. */
export class BurstOptions implements CommandOptions {
  declare readonly id?: undefined;
  readonly settings: CallSettings;

  /** @throws `INVALID_OPTION` */
  constructor(options: CallOptions | undefined, mayInsertTerms: boolean) {
    this.settings = { ...resolveCallOptions(options), burst: { mayInsertTerms, isPaced: false } };
  }
}

/** Validates a single-value command's options and adds defaults. @throws `INVALID_OPTION` */
export function resolveCommandOptions(options: CommandOptions | undefined): CallSettings {
  if (options === undefined) return DEFAULT_CALL;
  return validateInput("INVALID_OPTION", "The options of a call", () => {
    if (options instanceof BurstOptions) return options.settings;
    const settings = complete(options, COMMAND_NAMES);
    return options.id === undefined ? settings : { id: checkedId(options.id), ...settings };
  });
}

/** Resolves the options of a query or bulk command, which take no `id`. @throws `INVALID_OPTION` */
export function resolveCallOptions(options: CallOptions | undefined): CallSettings {
  if (options === undefined) return DEFAULT_CALL;
  return validateInput("INVALID_OPTION", "The options of a call", () => {
    if (isRecord(options) && options.id !== undefined) {
      throw new RaftKVError("INVALID_OPTION", "Only a command on one value can have an id.");
    }
    return complete(options);
  });
}

/** Validates a transaction's options and adds defaults. @throws `INVALID_OPTION` */
export function resolveTransactionOptions(
  options: TransactionOptions | undefined,
): TransactionSettings {
  if (options === undefined)
    return { timeout: TRANSACTION_TIMEOUT_MS, signal: undefined, id: undefined };
  return validateInput("INVALID_OPTION", "The options of a transaction", () => {
    const { timeout, signal } = complete(options, TRANSACTION_NAMES);
    const id = options.id === undefined ? undefined : checkedId(options.id);
    return {
      timeout: options.timeout === undefined ? TRANSACTION_TIMEOUT_MS : timeout,
      signal,
      id,
    };
  });
}

/** Validates a snapshot's options and adds defaults. @throws `INVALID_OPTION` */
export function resolveSnapshotOptions(options: SnapshotOptions = {}): SnapshotSettings {
  return validateInput("INVALID_OPTION", "The options of a snapshot", () => {
    const { timeout, signal } = complete(options, ["timeout", "signal"]);
    if (timeout > SNAPSHOT_MS_MAX)
      throw invalidOption("timeout", timeout, `at most ${SNAPSHOT_MS_MAX} milliseconds`);
    return { timeout: options.timeout === undefined ? SNAPSHOT_TIMEOUT_MS : timeout, signal };
  });
}

function checkedId(id: unknown): string {
  if (typeof id === "string" && id !== "" && id.length <= COMMAND_ID_LENGTH_MAX) return id;
  throw invalidOption("id", id, `a string of 1 to ${COMMAND_ID_LENGTH_MAX} characters`);
}

function complete(
  options: CallOptions,
  names: readonly string[] = CALL_OPTION_NAMES,
): CallSettings {
  if (!isRecord(options)) {
    throw new RaftKVError(
      "INVALID_OPTION",
      `The options of a call have to be an object such as { timeout: 500 }, not ${describeInput(options)}.`,
    );
  }
  checkNames("call option", options, names);
  return {
    timeout: time("timeout", options, 1),
    retry: count("retry", options),
    retryInterval: time("retryInterval", options, 0),
    shardLockRetry: count("shardLockRetry", options),
    shardLockRetryInterval: time("shardLockRetryInterval", options, 0),
    signal: signal(options.signal),
    consistency: consistency(options.consistency),
  };
}

function time(
  name: "timeout" | "retryInterval" | "shardLockRetryInterval",
  options: CallOptions,
  least: number,
): number {
  const value: unknown = options[name];
  if (value === undefined) return DEFAULT_CALL[name];
  if (typeof value === "number" && value >= least && value <= OPTION_TIME_MAX_MS) return value;
  throw invalidOption(name, value, `a time in milliseconds from ${least} to ${OPTION_TIME_MAX_MS}`);
}

function count(name: "retry" | "shardLockRetry", options: CallOptions): number {
  const value: unknown = options[name];
  if (value === undefined) return DEFAULT_CALL[name];
  if (Number.isInteger(value) && (value as number) >= 0 && (value as number) <= RETRIES_MAX) {
    return value as number;
  }
  throw invalidOption(name, value, `a whole number from 0 to ${RETRIES_MAX}`);
}

function signal(value: unknown): AbortSignal | undefined {
  if (value === undefined || value instanceof AbortSignal) return value;
  throw invalidOption("signal", value, "an AbortSignal, such as AbortSignal.timeout(1000)");
}

function consistency(value: unknown): "linearizable" | "stale" {
  if (value === undefined) return DEFAULT_CALL.consistency;
  if (value === "linearizable" || value === "stale") return value;
  throw invalidOption("consistency", value, '"linearizable" or "stale"');
}
