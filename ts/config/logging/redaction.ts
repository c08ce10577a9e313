/**
 * Redacts application data from errors. Callers, events and the logger get the full message.
 * Traces, system dumps and the dashboard may be seen by others, and get the redacted one.
 */
import { type ErrorCode, RaftKVError } from "../../base/errors.ts";

/** Codes whose messages may contain keys or values. */
const SENSITIVE_CODES: ReadonlySet<ErrorCode> = new Set([
  ...(["COMMAND_FAILED", "QUERY_FAILED", "NOT_DETERMINISTIC", "DATA_CLONE"] as const),
  ...(["INVALID_KEY", "INVALID_ARGUMENT", "INVALID_MODULE", "RESTORE_CONFLICT"] as const),
  "INVALID_TERM",
]);

/** An error's message, or only its code and location if it may contain application data. */
export function redactedMessage(error: RaftKVError): string {
  return SENSITIVE_CODES.has(error.code) ? placeholder(error) : error.message;
}

/** The error without its cause, and without any message that may contain application data. */
export function redactError(reason: unknown): RaftKVError {
  if (!(reason instanceof RaftKVError)) return redactError(new RaftKVError("INTERNAL", ""));
  const { code, cause, action, outcome, keyspace, shard, group, node, budget } = reason;
  // The message of an unexpected error could contain anything.
  const isSafe = code !== "INTERNAL" && !SENSITIVE_CODES.has(code);
  if (isSafe && cause === undefined) return reason;
  const details = { action, outcome, keyspace, shard, group, node, budget };
  return new RaftKVError(code, isSafe ? reason.message : placeholder(reason), details);
}

function placeholder({ code, keyspace, group }: RaftKVError): string {
  const place = keyspace ?? group;
  const where = place === undefined ? "" : ` (${place})`;
  return `${code}${where}: message redacted because it may contain keys or values`;
}
