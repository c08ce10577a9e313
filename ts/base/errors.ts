/** The error class of the public API, and its codes. */

/** The recommended response to an error. */
export type ErrorAction =
  /** The same call may succeed later. */
  | "retry"
  /** The call, the configuration or user code has to change first. */
  | "fix"
  /** The node is unusable. Remove the cause, then activate it again. */
  | "reopen"
  /** Data corruption or a bug in raft-kv. Keep the data directory and report it. */
  | "report";

/** Whether a command that failed may have taken effect. */
export type Outcome = "unknown" | "not applied";

/** The outcome of a failed call. `"applied"`: only its result was refused, by an `output` schema. */
export type CallOutcome = Outcome | "applied";

/** One reason why a schema has refused an argument, a value or a result. */
export interface SchemaIssue {
  /** The validator's message, which may quote the data. */
  readonly message: string;
  /** The property names and array indexes that lead to the refused part. */
  readonly path: readonly (string | number)[];
  /** The validator's further strings, numbers and booleans, such as Zod's `code`. */
  readonly [detail: string]: unknown;
}

/** The limit that an `OVERLOADED` error ran into. Later releases may add names. */
export type BudgetName =
  | "commands_in_flight"
  | "command_bytes"
  | "command_queue_delay"
  | "queries_in_flight"
  | "query_queue_delay"
  | "local_query_delay"
  | "hook_backlog"
  | "idempotency_keys"
  | "outgoing_rpcs"
  | "incoming_rpcs"
  | "peer_queue"
  | "open_groups"
  | "backups"
  | "snapshots"
  | "rebuilds"
  | "transfer_bytes"
  | "transaction_bytes"
  | "admin_requests"
  | "cache_waiters"
  | "message_bytes"
  | "queue_add_bytes"
  | "queue_capacity";

const ACTIONS = {
  ABORTED: "retry",
  ACCESS_DENIED: "fix",
  ADDRESS_IN_USE: "fix",
  ALREADY_ADDED: "fix",
  ALREADY_REGISTERED: "fix",
  BACKUP_DAMAGED: "fix",
  BACKUP_FAILED: "retry",
  CLEANUP_ONGOING: "retry",
  CLOSED: "reopen",
  CLUSTER_MISMATCH: "fix",
  COMMAND_FAILED: "fix",
  CONFLICT: "retry",
  DATA_CLONE: "fix",
  DATA_CORRUPTED: "report",
  DATA_DIR_LOCKED: "fix",
  HISTORY_GONE: "fix",
  INDEX_CONFLICT: "fix",
  INDEX_NOT_READY: "fix",
  INTERNAL: "report",
  INVALID_ARGUMENT: "fix",
  INVALID_CURSOR: "fix",
  INVALID_ID: "fix",
  INVALID_KEY: "fix",
  INVALID_KEYSPACE_NAME: "fix",
  INVALID_MODULE: "fix",
  INVALID_OPTION: "fix",
  INVALID_POLICY: "fix",
  INVALID_TERM: "fix",
  INVALID_VALUE: "fix",
  INVALID_ZONE: "fix",
  MERGE_IMPOSSIBLE: "fix",
  MODULE_NOT_BOUND: "fix",
  NOT_ACTIVE: "fix",
  NOT_DETERMINISTIC: "fix",
  NOT_FOUND: "fix",
  NOT_INACTIVE: "fix",
  NOT_ORDERED: "fix",
  NO_LEADER: "retry",
  NO_SUCH_INDEX: "fix",
  NO_SUCH_KEYSPACE: "fix",
  NO_SUCH_SHARD: "fix",
  OVERLOADED: "retry",
  QUERY_FAILED: "fix",
  RESTORE_CONFLICT: "fix",
  RESTORE_IN_PROGRESS: "retry",
  RESTORE_SUPERSEDED: "fix",
  SESSION_EXPIRED: "retry",
  SHARD_BUSY: "retry",
  SHARD_TRANSITION_TIMEOUT: "retry",
  SNAPSHOT_EXPIRED: "fix",
  SPLIT_IMPOSSIBLE: "fix",
  STORAGE_FAILED: "reopen",
  STORAGE_FULL: "reopen",
  TIMEOUT: "retry",
  TRANSACTION_TOO_LARGE: "fix",
  UNIQUE_VIOLATION: "fix",
  UPGRADE_REQUIRED: "fix",
} as const satisfies Record<string, ErrorAction>;

/** Every value of `RaftKVError.code`. */
export type ErrorCode = keyof typeof ACTIONS;

/** Every error code, sorted. */
export const ERROR_CODES = Object.freeze(Object.keys(ACTIONS)) as readonly ErrorCode[];

/** What became of one write of `setMany` or `deleteMany`. */
export type WriteOutcome = "applied" | Outcome;

/** A key on which `commandOnAllKeys` failed. */
export interface KeyFailure {
  /** The key, which is unchanged. */
  readonly key: unknown;
  /** What the command threw, or why its value cannot be stored. */
  readonly message: string;
  /** The issues, if a schema has refused the call. */
  readonly issues?: readonly SchemaIssue[];
}

/** Optional context for a `RaftKVError`. */
export interface ErrorDetails {
  readonly cause?: unknown;
  readonly outcome?: CallOutcome | undefined;
  readonly keyspace?: string | undefined;
  readonly key?: unknown;
  readonly function?: string | undefined;
  readonly issues?: readonly SchemaIssue[] | undefined;
  readonly shard?: string | undefined;
  readonly group?: string | undefined;
  readonly node?: string | undefined;
  readonly index?: string | undefined;
  /** For `OVERLOADED`. Defaults to the budget of `cause`. */
  readonly budget?: BudgetName | undefined;
  /** Overrides the code's default action. */
  readonly action?: ErrorAction | undefined;
}

/**
 * The error type of all raft-kv functions. Branch on `code`, or on `action` if the exact cause does
 * not matter. The message is for people: it states the problem and the remedy.
 *
 * A module's exception is copied into `cause`, with its own `cause`, `issues` and `errors`.
 * Properties beyond a total of 16 KiB are left out, and the two lists are shortened.
 *
 * @example
 * ```ts
 * try {
 *   await counters.command("sales", { add: 1 });
 * } catch (error) {
 *   if (!(error instanceof RaftKVError) || error.outcome !== "unknown") throw error;
 *   console.warn("the sale may or may not have been counted");
 * }
 * ```
 */
export class RaftKVError extends Error {
  /** The stable identifier of the failure. */
  readonly code: ErrorCode;
  /** The recommended response. */
  readonly action: ErrorAction;
  /** For a command: whether it may have been applied despite the error. */
  declare readonly outcome?: CallOutcome;
  /** The affected keyspace, if known. */
  declare readonly keyspace?: string;
  /** The key on which a command or query failed, or that a schema refused. */
  declare readonly key?: unknown;
  /**
   * With `key`: the name of the command or query, if the module has named functions. A caller
   * without the module gets it in `COMMAND_FAILED`, `QUERY_FAILED` and a schema's refusal, unless
   * the leader runs 0.5.0. A transaction's `UNIQUE_VIOLATION` has it if one command ran on the key.
   */
  declare readonly function?: string;
  /** For `INVALID_VALUE`, and `INVALID_ARGUMENT` from a schema: the validator's first issues. */
  declare readonly issues?: readonly SchemaIssue[];
  /** The affected shard, if known. */
  declare readonly shard?: string;
  /** The affected consensus group, if known. */
  declare readonly group?: string;
  /** The node on which the failure occurred, if known. */
  declare readonly node?: string;
  /** The name of the affected index, if any. */
  declare readonly index?: string;
  /** For `UNIQUE_VIOLATION` from adding an index: up to 100 groups of up to 10 keys with equal terms. */
  declare readonly duplicates?: readonly (readonly unknown[])[];
  /** For `OVERLOADED`: the exhausted budget. */
  declare readonly budget?: BudgetName;
  /** For an atomic operation whose command or query threw: the index of that call, from 0. */
  declare readonly step?: number;
  /** For a command on all keys that failed on some: the number of keys that it changed. */
  declare readonly changed?: number;
  /** With `changed`: the number of keys on which it failed. */
  declare readonly failed?: number;
  /** With `changed`: the first ten of those keys. */
  declare readonly failures?: readonly KeyFailure[];
  /** For `setMany` and `deleteMany`, once they have begun to write: the outcome for each key. */
  declare readonly outcomes?: readonly WriteOutcome[];

  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = code;
    this.action = details.action ?? ACTIONS[code];
    // Calls that need a fix are rejected before they have any effect.
    const outcome = details.outcome ?? (ACTIONS[code] === "fix" ? "not applied" : undefined);
    if (outcome !== undefined) this.outcome = outcome;
    if (details.keyspace !== undefined) this.keyspace = details.keyspace;
    if (details.key !== undefined) this.key = details.key;
    if (details.function !== undefined) this.function = details.function;
    if (details.issues !== undefined) this.issues = details.issues;
    if (details.shard !== undefined) this.shard = details.shard;
    if (details.group !== undefined) this.group = details.group;
    if (details.node !== undefined) this.node = details.node;
    if (details.index !== undefined) this.index = details.index;
    if (code !== "OVERLOADED") return;
    const { cause, budget = cause instanceof RaftKVError ? cause.budget : undefined } = details;
    if (budget !== undefined) this.budget = budget;
  }
}

// Like the built-in errors, keep `name` on the prototype and non-enumerable.
Object.defineProperty(RaftKVError.prototype, "name", {
  value: "RaftKVError",
  writable: true,
  configurable: true,
});

/** Creates an error without a stack trace. Capturing one costs more than a successful call. */
export function withoutStack<T extends Error>(make: () => T): T {
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0);
  try {
    return make();
  } finally {
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  }
}

/** The message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Whether a call that failed with this error may succeed on retry. */
export function isTransient(error: unknown): boolean {
  return error instanceof RaftKVError && error.action === "retry";
}

const UNAVAILABLE: readonly ErrorCode[] = ["NO_LEADER", "TIMEOUT", "CLOSED", "NOT_ACTIVE"];

/** Whether a member failed a call because it could not serve, so that another may succeed. */
export function isMemberUnavailable(error: unknown): boolean {
  return error instanceof RaftKVError && UNAVAILABLE.includes(error.code);
}

/** Whether a unique index has refused a write, or has duplicates. */
export function isUniqueViolation(error: unknown): boolean {
  return error instanceof RaftKVError && error.code === "UNIQUE_VIOLATION";
}
