/** Converts the addon's errors to `RaftKVError`. */

import {
  type BudgetName,
  ERROR_CODES,
  type ErrorCode,
  type Outcome,
  RaftKVError,
} from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { shareable } from "../../base/redaction.ts";

/** Calls the addon and converts any error. */
export function callNative<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw fromNativeError(error);
  }
}

/** Awaits an addon call and converts any error. */
export async function callNativeAsync<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    throw fromNativeError(error);
  }
}

/** N-API's codes for an argument of the wrong type, such as "NumberExpected". */
const WRONG_TYPE = /^(InvalidArg|.*Expected)$/;
const PUBLIC_CODES = new Set<string>(ERROR_CODES);

/** Maps internal error codes to a public code and outcome. */
const CODE_MAP: Readonly<Record<string, readonly [ErrorCode, Outcome?]>> = {
  NO_SUCH_GROUP: ["NOT_FOUND"],
  NO_SUCH_SNAPSHOT: ["NOT_FOUND"],
  NOT_LEADER: ["NO_LEADER"],
  TIMED_OUT: ["TIMEOUT", "unknown"],
  NODE_LOST: ["CLUSTER_MISMATCH", "not applied"],
  NODE_RUNS_ELSEWHERE: ["CLUSTER_MISMATCH", "not applied"],
  NOT_SENT: ["NO_LEADER", "not applied"],
  CREDENTIALS_REFUSED: ["INVALID_OPTION", "not applied"],
  MEMBER_TOO_OLD: ["CLUSTER_MISMATCH", "not applied"],
  CANNOT_LISTEN: ["INVALID_OPTION"],
  INVALID_TLS: ["INVALID_OPTION"],
};

/** Causes of `CLUSTER_MISMATCH` that make a data directory permanently unusable. */
const DIRECTORY_REFUSED: readonly unknown[] = ["NODE_LOST", "NODE_RUNS_ELSEWHERE"];

/**
 * Whether the error means that this data directory must not be used: the cluster has marked the
 * node as lost, or a copy of the directory is in use.
 */
export function isDataDirRejected(error: unknown): error is RaftKVError {
  if (!(error instanceof RaftKVError)) return false;
  return DIRECTORY_REFUSED.includes(Object(error.cause).code);
}

/** Whether the engine reported corrupted data. */
export function isUnreadable(error: unknown): boolean {
  return error instanceof RaftKVError && Object(error.cause).code === "DATA_CORRUPTED";
}

/** Converts an error thrown by the addon. */
export function fromNativeError(error: unknown): RaftKVError {
  if (error instanceof RaftKVError) return error;
  const { code, message } = Object(error) as { code?: unknown; message?: unknown };
  if (code === "OVERLOADED")
    return overloaded(budgetOf(String(message)), `${message}; retry later`, { cause: error });
  const [publicCode, outcome] = mapCode(String(code));
  const converted = new RaftKVError(publicCode, String(message), { cause: error, outcome });
  // The engine quotes no keys, but N-API quotes an argument that it cannot convert.
  const mayQuote = publicCode === "INVALID_ARGUMENT" || publicCode === "INTERNAL";
  return mayQuote ? converted : shareable(converted);
}

/** The engine has one error code for its three limits; only the message tells them apart. */
function budgetOf(message: string): BudgetName {
  if (/\d bytes/.test(message)) return "command_bytes";
  return message.includes("groups") ? "open_groups" : "peer_queue";
}

function mapCode(code: string): readonly [ErrorCode, Outcome?] {
  if (PUBLIC_CODES.has(code)) return [code as ErrorCode];
  return CODE_MAP[code] ?? [WRONG_TYPE.test(code) ? "INVALID_ARGUMENT" : "INTERNAL"];
}
