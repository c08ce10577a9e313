/** What the event `warning` says of failures that ended no call. */
import { type ErrorCode, RaftKVError } from "../errors.ts";

/**
 * It has the code of a cause that lies with the disk, or passes by itself: only what was not foreseen asks for a report.
 * `isStoring`: the node still takes commands.
 */
export function warningOf(message: string, cause: unknown, isStoring: boolean): RaftKVError {
  if (cause instanceof RaftKVError && cause.code === "DATA_CORRUPTED")
    return new RaftKVError(cause.code, message, { cause });
  const isForeseen =
    cause instanceof RaftKVError && (cause.action === "retry" || cause.code.startsWith("STORAGE_"));
  if (!isForeseen) return new RaftKVError("INTERNAL", message, { cause });
  return new RaftKVError(cause.code, message, { cause, action: isStoring ? "retry" : undefined });
}

/** A group's snapshots cannot be stored. */
export function warningOfSnapshots(group: string, code: ErrorCode, reason: string): RaftKVError {
  const message =
    `no snapshot of group ${group} can be stored: ${reason}; ` +
    "the group goes on, its log grows, and a snapshot is tried again by itself";
  return new RaftKVError(code, message, { group, action: "retry" });
}
