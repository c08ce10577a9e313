/** The transactions of the queue and the streams, and what their errors mean. */

import { type Keyspace, RaftKVError, type RaftKVFunctions } from "../node/core-api.ts";

/** Error codes after which no further call can succeed. */
const TERMINAL_CODES: ReadonlySet<string> = new Set([
  "ACCESS_DENIED",
  "CLOSED",
  "NOT_ACTIVE",
  "NO_SUCH_KEYSPACE",
]);

/** Whether an error ends a part's background work. */
export function isTerminal(error: unknown): boolean {
  return error instanceof RaftKVError && TERMINAL_CODES.has(error.code);
}

/**
 * Whether a part's module has refused a call with this message. No field of the thrown error would
 * do, because a result that outlives its leader keeps only the message.
 */
export function isRefusal(error: unknown, message: string): boolean {
  if (!(error instanceof RaftKVError)) return false;
  return ["COMMAND_FAILED", "QUERY_FAILED"].includes(error.code) && error.message.includes(message);
}

/** Commits commands atomically. Returns `false` if they were based on an outdated read. */
export async function transact<K, Command, Query>(
  kv: Pick<RaftKVFunctions, "atomic">,
  keyspace: Keyspace<K, Command, unknown, Query, unknown>,
  commands: readonly (readonly [K, Command])[],
  isOutdated: (error: unknown) => boolean,
): Promise<boolean> {
  const operation = kv.atomic();
  // An unavailable shard of old data must not hold up this process's commands on a head.
  operation.keepsCallOrder = false;
  for (const [key, command] of commands) operation.command(keyspace, key, command);
  try {
    await operation.commit();
    return true;
  } catch (error) {
    if (isOutdated(error)) return false;
    throw error;
  }
}
