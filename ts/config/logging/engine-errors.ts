/** Translates engine codes and background failures into errors, warnings and log levels. */
import { type ErrorCode, RaftKVError } from "../../base/errors.ts";
import { ENGINE_LOG_LEVEL, STORAGE_FAILURE, STREAM_REFUSAL } from "../../replica/addon/frames.ts";
import type { LogLevel } from "../options/logger.ts";

const STORAGE_CODES: Readonly<Record<number, ErrorCode>> = {
  [STORAGE_FAILURE.full]: "STORAGE_FULL",
  [STORAGE_FAILURE.failed]: "STORAGE_FAILED",
  [STORAGE_FAILURE.corrupted]: "DATA_CORRUPTED",
  [STORAGE_FAILURE.runsElsewhere]: "CLUSTER_MISMATCH",
};

const LEVELS: Readonly<Record<number, LogLevel>> = {
  [ENGINE_LOG_LEVEL.error]: "error",
  [ENGINE_LOG_LEVEL.warn]: "warn",
  [ENGINE_LOG_LEVEL.info]: "info",
  [ENGINE_LOG_LEVEL.debug]: "debug",
};

/** Rejection reasons that indicate another cluster, a duplicate node or a lost node. */
const MISMATCH_REASONS: readonly number[] = [
  STREAM_REFUSAL.otherName,
  STREAM_REFUSAL.otherCluster,
  STREAM_REFUSAL.otherProcess,
  STREAM_REFUSAL.lost,
];

/** The error cause for a node identity that another process is using. */
export const RUNS_ELSEWHERE = { code: "NODE_RUNS_ELSEWHERE" } as const;

/** The error cause for a node that the cluster was recovered without. */
export const DECLARED_LOST = { code: "NODE_LOST" } as const;

/** The error cause for a node whose cluster was founded in the place of an older one. */
export const DISPLACED = { code: "CLUSTER_DISPLACED" } as const;

/** The error code of a kind of storage failure. */
export function codeOfStorageFailure(kind: number): ErrorCode {
  return STORAGE_CODES[kind] ?? "STORAGE_FAILED";
}

/** Maps an engine log level to the logger's. */
export function toLogLevel(level: number): LogLevel {
  return LEVELS[level] ?? "info";
}

/** Whether a connection was rejected because a node does not belong to this cluster. */
export function isClusterMismatch(reason: number): boolean {
  return MISMATCH_REASONS.includes(reason);
}

/** Returns a cause if the rejection permanently bars this data directory. */
export function causeOfRefusal(
  reason: number,
  node: number,
): { readonly code: string } | undefined {
  if (reason === STREAM_REFUSAL.lost) return DECLARED_LOST;
  // Node 0 means that a seed rejected this node. Otherwise a duplicate may have dialed in, which
  // must not stop this node.
  if (reason === STREAM_REFUSAL.otherProcess && node === 0) return RUNS_ELSEWHERE;
  return undefined;
}

/** Adds the data directory's path to a storage error. Other errors pass through. */
export function withDataDir(error: unknown, dataDir: string): unknown {
  if (!(error instanceof RaftKVError) || error.code === "INTERNAL") return error;
  if (error.code === "DATA_DIR_LOCKED") {
    const remedy =
      "To run several processes on one directory, as under PM2 or node:cluster, give all of them " +
      "the option shared: true (RAFT_KV_SHARED=true)";
    return new RaftKVError(error.code, `${error.message}. ${remedy}`, { cause: error });
  }
  if (error.message.includes(dataDir)) return error;
  const message = `the data directory ${dataDir} cannot be opened: ${error.message}`;
  return new RaftKVError(error.code, message, { cause: error });
}

/**
 * Wraps a background failure for the `warning` event. Storage and transient errors keep their code,
 * and only unexpected ones become `INTERNAL`. `isWritable` is false after a storage failure.
 */
export function toWarning(message: string, cause: unknown, isWritable: boolean): RaftKVError {
  if (cause instanceof RaftKVError && cause.code === "DATA_CORRUPTED")
    return new RaftKVError(cause.code, message, { cause });
  const isExpected =
    cause instanceof RaftKVError && (cause.action === "retry" || cause.code.startsWith("STORAGE_"));
  if (!isExpected) return new RaftKVError("INTERNAL", message, { cause });
  return new RaftKVError(cause.code, message, { cause, action: isWritable ? "retry" : undefined });
}

/** The warning for a group whose snapshots cannot be written. */
export function snapshotWarning(group: string, code: ErrorCode, reason: string): RaftKVError {
  const message =
    `no snapshot of group ${group} can be stored: ${reason}; ` +
    "the group keeps serving, but its log grows until an automatic retry succeeds";
  return new RaftKVError(code, message, { group, action: "retry" });
}
