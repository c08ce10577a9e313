/** Builds the commands of a transaction's steps from their arguments. */
import { checkArguments, checkOptions } from "../../base/validation.ts";
import type { StoreCommand } from "./module.ts";

/** Options of a write in a transaction. The timeout, signal and `id` belong to the whole of it. */
export interface StoreTtlOptions {
  /** Milliseconds until the key expires, or `Infinity` for no expiry. */
  readonly ttl?: number | undefined;
}

/** Adds the options to the command. @throws `INVALID_OPTION` for a name that is not `known` */
export function withOptions(
  command: StoreCommand,
  options: StoreTtlOptions | undefined,
  known: readonly string[] = ["ttl"],
): StoreCommand {
  if (options === undefined) return command;
  checkOptions(options, known);
  return { ...command, ...options };
}

/** @throws `INVALID_OPTION` if the caller passed a second key */
export function deleteCommand(args: ArrayLike<unknown>): StoreCommand {
  checkArguments(args, { usage: "delete(key)", count: 1, remedy: "Call it once for each key." });
  return { type: "delete" };
}
