/** What the engine's numbers mean to a program: reasons, kinds of failures, levels of lines. */
import { type ErrorCode, RaftKVError } from "../errors.ts";
import { LINE_LEVEL, STORAGE_FAILURE, STREAM_REFUSAL } from "../native/frames.ts";
import type { LogLevel } from "../options/logger.ts";

const STORAGE_CODES: Readonly<Record<number, ErrorCode>> = {
  [STORAGE_FAILURE.full]: "STORAGE_FULL",
  [STORAGE_FAILURE.failed]: "STORAGE_FAILED",
  [STORAGE_FAILURE.corrupted]: "DATA_CORRUPTED",
  [STORAGE_FAILURE.runsElsewhere]: "CLUSTER_MISMATCH",
};

const LEVELS: Readonly<Record<number, LogLevel>> = {
  [LINE_LEVEL.error]: "error",
  [LINE_LEVEL.warn]: "warn",
  [LINE_LEVEL.info]: "info",
  [LINE_LEVEL.debug]: "debug",
};

/** Those for which a node does not belong here: another cluster, or a copy of a node. */
const STRANGER_REASONS: readonly number[] = [
  STREAM_REFUSAL.otherName,
  STREAM_REFUSAL.otherCluster,
  STREAM_REFUSAL.otherProcess,
  STREAM_REFUSAL.lost,
];

/** The cause of errors that say that a node runs elsewhere. */
export const RUNS_ELSEWHERE = { code: "NODE_RUNS_ELSEWHERE" } as const;

/** The same of those that say that its cluster went on without it. */
export const GIVEN_UP = { code: "NODE_LOST" } as const;

/** The error code of a kind of storage failure. */
export function codeOfStorageFailure(kind: number): ErrorCode {
  return STORAGE_CODES[kind] ?? "STORAGE_FAILED";
}

/** How severe a line of the engine's is. */
export function levelOfLine(level: number): LogLevel {
  return LEVELS[level] ?? "info";
}

/** Was a stream refused because a node does not belong here? */
export function isOfStranger(reason: number): boolean {
  return STRANGER_REASONS.includes(reason);
}

/** Why the refusal of a stream ends with a data directory for good, if it does. */
export function causeOfRefusal(
  reason: number,
  node: number,
): { readonly code: string } | undefined {
  if (reason === STREAM_REFUSAL.lost) return GIVEN_UP;
  // Without a node it is this one that was refused, by whoever is at a seed's address. Otherwise it
  // may be a copy that dialled this node, which must not stop for that.
  if (reason === STREAM_REFUSAL.otherProcess && node === 0) return RUNS_ELSEWHERE;
  return undefined;
}

/** An error of the storage, with the directory that it is about; others as they are. */
export function namingDirectory(error: unknown, dataDir: string): unknown {
  if (!(error instanceof RaftKVError) || error.code === "INTERNAL") return error;
  if (error.message.includes(dataDir)) return error;
  const message = `the data directory ${dataDir} cannot be opened: ${error.message}`;
  return new RaftKVError(error.code, message, { cause: error });
}
