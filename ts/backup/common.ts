/** Keyspace selection and error conversion, shared by backup and restore. */
import { RaftKVError } from "../base/errors.ts";
import { nearestName } from "../base/suggestions.ts";
import { backupFailed } from "./format.ts";

/** Selects the named keyspaces, or all by default. @throws `NO_SUCH_KEYSPACE` */
export function selectKeyspaces<K extends { readonly name: string }>(
  all: readonly K[],
  names: readonly string[] | undefined,
  where: string,
): readonly K[] {
  if (names === undefined) return all;
  return [...new Set(names)].map((name) => {
    const found = all.find((keyspace) => keyspace.name === name);
    if (found !== undefined) return found;
    const message = `${where} has no keyspace ${name}.${hintFor(name, all)}`;
    throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace: name });
  });
}

/** A "Did you mean" suffix for an unknown name, or an empty string. */
export function hintFor(name: string, all: readonly { readonly name: string }[]): string {
  const known = all.map((one) => one.name);
  const near = nearestName(name, known);
  return near === null ? "" : ` Did you mean ${near}?`;
}

/** The error for a location or for options that cannot be followed. */
export function refusal(message: string, keyspace?: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { keyspace, outcome: "not applied" });
}

/** The error for an operation whose signal was aborted. */
export function aborted(): RaftKVError {
  return new RaftKVError("ABORTED", "the backup operation was aborted by its signal");
}

/** Converts a failure or cancellation to a typed error. */
export function toBackupError(signal: AbortSignal | undefined, error: unknown): RaftKVError {
  if (error instanceof RaftKVError) return error;
  if (signal?.aborted === true) return aborted();
  return backupFailed("the backup operation failed", error);
}

/** How to continue after an interrupted restore without the rest of its data. */
export const ABANDON_ADVICE =
  "continue with the data that is there: `npx raft-kv abandon-restore` or admin.abandonRestore()";
