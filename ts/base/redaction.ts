/**
 * Keeps application data out of diagnostics. Callers, event listeners and the logger get an error
 * in full. Diagnostics channels, system dumps and the dashboard may be seen by others. They get its
 * code and place, and its message only if that was declared shareable, so a new error cannot leak.
 */
import { RaftKVError } from "./errors.ts";

/** A copy or a wrapper of an error is not shareable. */
const shareableTexts = new WeakMap<RaftKVError, string>();

/**
 * Declares that an error's message, or else `text`, has no key, value, argument or id, and quotes no
 * exception of the application. Names of nodes, keyspaces, indexes and files are fine.
 */
export function shareable(error: RaftKVError, text: string = error.message): RaftKVError {
  shareableTexts.set(error, text);
  return error;
}

/** The shareable text of anything thrown. */
export function redactedMessage(thrown: unknown): string {
  const error = thrown instanceof RaftKVError ? thrown : undefined;
  const text = error && shareableTexts.get(error);
  if (text !== undefined) return text;
  const { code = "INTERNAL", keyspace, group, index, budget } = error ?? {};
  const facts = [keyspace ?? group, index && `index ${index}`, budget && `budget ${budget}`];
  const known = facts.filter((fact) => fact !== undefined).join(", ");
  return `${code}${known && ` (${known})`}: message redacted because it may contain keys or values`;
}

/** A new error with only the shareable text and the properties that classify it. */
export function redactError(thrown: unknown): RaftKVError {
  const message = redactedMessage(thrown);
  if (!(thrown instanceof RaftKVError)) return new RaftKVError("INTERNAL", message);
  const { code, action, outcome, keyspace, shard, group, node, index, budget } = thrown;
  const details = { action, outcome, keyspace, shard, group, node, index, budget };
  return new RaftKVError(code, message, details);
}
