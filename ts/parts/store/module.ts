/** The store's commands and queries. */

import { isDeepStrictEqual } from "node:util";
import { checkKeySize } from "../../base/codec/store-key.ts";
import { withoutStack } from "../../base/errors.ts";
import { checkDuration, invalidOption, isPlainObject } from "../../base/validation.ts";
import {
  type CommandContext,
  type CommandOutcome,
  copyValue,
  type Key,
  type Keyspace,
  type ValuePerKey,
} from "../../node/core-api.ts";
import type { Put } from "../../shard/module/module.ts";
import { applyPut, DELETION } from "../../shard/module/put.ts";
import { unknownRequest } from "../unknown-request.ts";

/** Inclusive limits for the result of an increment. */
interface Bounds {
  readonly min?: number | bigint | undefined;
  readonly max?: number | bigint | undefined;
}

/**
 * Nodes of other versions and HTTP clients send these, so the names are permanent. The store sends
 * `check`, `min` and `max` only in transactions, which require that all nodes know them.
 */
export type StoreCommand = { readonly ttl?: number | undefined } & (
  | { readonly type: "set" | "setIfAbsent"; readonly value: unknown }
  | { readonly type: "compareAndSet"; readonly expected: unknown; readonly value: unknown }
  | ({ readonly type: "increment"; readonly amount: number | bigint } & Bounds)
  | { readonly type: "expire" | "delete" }
  | { readonly type: "check"; readonly expected: unknown }
);

type StoreQuery = "get" | "ttl";

/** The keyspace behind a store. */
export type StoreKeyspace = Keyspace<Key, StoreCommand, unknown, StoreQuery, unknown>;

/** Aborts a transaction. Callers of any version match this text, so it is permanent. */
const CHECK_FAILED = "a check of the store failed";
const OUT_OF_BOUNDS = failedCheck("the total would be out of bounds");
const UNEXPECTED_VALUE = failedCheck("the key does not have the expected value");

/** The fields of each command, besides `type`. */
const FIELDS = new Map<unknown, { required: readonly string[]; optional: readonly string[] }>([
  ["set", { required: ["value"], optional: ["ttl"] }],
  ["setIfAbsent", { required: ["value"], optional: ["ttl"] }],
  ["compareAndSet", { required: ["expected", "value"], optional: ["ttl"] }],
  ["increment", { required: ["amount"], optional: ["ttl", "min", "max"] }],
  ["expire", { required: ["ttl"], optional: [] }],
  ["delete", { required: [], optional: [] }],
  ["check", { required: ["expected"], optional: [] }],
]);

/**
 * Stores the application's keys and values without an envelope, and TTLs as the keys' expiry times.
 * Watches, backups and the CLI therefore show the data as it was written, and reading a value
 * requires no knowledge of this module.
 */
export const storeModule: ValuePerKey<unknown, Key, StoreCommand, unknown, StoreQuery, unknown> = {
  kind: "store",
  builtInVersion: 1,
  isCheck: (command) => (command as StoreCommand | null)?.type === "check",
  valueQuery: "get",
  readsLocally: true,
  asPut(key, command) {
    try {
      const put = putOf(command);
      if (put !== undefined) {
        checkFields(command);
        checkCommand(key, command);
      }
      return put;
    } catch {
      // The leader reports it.
      return undefined;
    }
  },
  command(current, size, key, command, context) {
    checkFields(command);
    checkCommand(key, command);
    const exists = current !== undefined;
    switch (command.type) {
      case "set":
      case "setIfAbsent":
      case "delete":
        return applyPut(putOf(command) as Put, current, size, context);
      case "compareAndSet":
        if (!isEqual(current, command.expected)) return skip(current, context);
        return write(true, command.value, command.ttl, context);
      case "increment": {
        const total = add(current, command.amount);
        if (total < (command.min ?? total) || total > (command.max ?? total)) {
          throw OUT_OF_BOUNDS;
        }
        return write(total, total, exists ? undefined : command.ttl, context);
      }
      case "expire":
        context.unchanged = true;
        return write(exists, current, command.ttl, context);
      case "check":
        if (!isEqual(current, command.expected)) {
          throw UNEXPECTED_VALUE;
        }
        context.unchanged = true;
        return write(true, current, undefined, context);
    }
  },
  query(value, _size, _key, query, context) {
    if (query === "get") return [value, 1];
    if (query === "ttl") return [(context.endsAt ?? Infinity) - context.now, 1];
    throw unknownRequest("query", '"get" or "ttl"');
  },
};

/** Whether a failed command's message, which starts with its key, reports a failed check. */
export function isFailedCheck(message: string): boolean {
  return message.endsWith(OUT_OF_BOUNDS.message) || message.endsWith(UNEXPECTED_VALUE.message);
}

/** An ordinary outcome. A new error, or a stack trace, would cost more than the command. */
function failedCheck(reason: string): Error {
  return withoutStack(() => new Error(`${CHECK_FAILED}: ${reason}`));
}

function putOf(command: StoreCommand): Put | undefined {
  switch (command.type) {
    case "set":
      return { value: command.value, ifAbsent: false, ttl: command.ttl ?? Infinity };
    case "setIfAbsent":
      return { value: command.value, ifAbsent: true, ttl: command.ttl };
    case "delete":
      return DELETION;
    default:
      return undefined;
  }
}

/** Validates a command's key and arguments. @throws `INVALID_KEY`, `INVALID_OPTION` */
export function checkCommand(key: Key, command: StoreCommand): void {
  const { type, ttl } = command;
  if (type !== "delete" && type !== "expire" && type !== "check") checkKeySize(key);
  if ((ttl !== undefined || type === "expire") && ttl !== Infinity) checkDuration("ttl", ttl);
  if ((type === "set" || type === "setIfAbsent") && command.value === undefined) {
    throw invalidOption(
      "The value",
      undefined,
      "defined: store null, or call delete to remove the key",
    );
  }
  if (type !== "increment") return;
  checkNumeric("The amount", command.amount);
  if (command.min !== undefined) checkNumeric("The option min", command.min);
  if (command.max !== undefined) checkNumeric("The option max", command.max);
  if ((command.min ?? -Infinity) > (command.max ?? Infinity)) {
    throw invalidOption("The option min", command.min, `at most max, which is ${command.max}`);
  }
}

function checkNumeric(name: string, value: unknown): void {
  if (typeof value === "bigint" || Number.isFinite(value)) return;
  throw invalidOption(name, value, "a finite number or a bigint");
}

/** An unknown field may be a typo or a newer version's condition, so it must not be ignored. */
function checkFields(command: unknown): void {
  if (isPlainObject(command)) {
    const fields = FIELDS.get(command.type);
    const isKnown = (name: string) =>
      name === "type" || fields?.required.includes(name) || fields?.optional.includes(name);
    const isComplete = fields?.required.every((name) => name in command);
    if (isComplete && Object.keys(command).every(isKnown)) return;
  }
  const forms = [...FIELDS].map(
    ([type, { required }]) => `{${[`type: "${type}"`, ...required].join(", ")}}`,
  );
  throw unknownRequest("command", forms.join(" or "));
}

/** An undefined `ttl` preserves the key's expiry time. */
function write(
  result: unknown,
  value: unknown,
  ttl: number | undefined,
  context: CommandContext,
): CommandOutcome<unknown, unknown> {
  if (value === undefined) return [result, 1, undefined, 0];
  if (ttl !== undefined) {
    context.endsAt = ttl === Infinity ? undefined : context.now + Math.ceil(ttl);
  }
  return [result, 1, value, 1];
}

function skip(current: unknown, context: CommandContext): CommandOutcome<unknown, unknown> {
  context.unchanged = true;
  return write(false, current, undefined, context);
}

function isEqual(current: unknown, expected: unknown): boolean {
  if (typeof current !== "object") return current === expected || Object.is(current, expected);
  // A value must equal its own copy, or a compare-and-set loop would never end. Copying removes the
  // change tracking of a large Map.
  return isDeepStrictEqual(copyValue(current), copyValue(expected));
}

function add(current: unknown, amount: number | bigint): number | bigint {
  if (current !== undefined && typeof current !== typeof amount) {
    throw new Error(
      `cannot add a ${typeof amount} to a value of type ${typeof current}: ` +
        "both must be numbers, or both bigints",
    );
  }
  if (typeof amount === "bigint") return ((current ?? 0n) as bigint) + amount;
  const total = ((current ?? 0) as number) + amount;
  if (Math.abs(total) <= Number.MAX_SAFE_INTEGER) return total;
  throw new Error("the total would be outside the safe integer range: use bigints");
}
