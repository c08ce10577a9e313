/** The replicated state machine interface, with its commands and results. */

/** Inputs from the log entry being applied, which are the same on every replica. */
export interface EntryContext {
  /** Index of the entry in the group's log. */
  readonly index: number;
  /** The proposing leader's time in Unix milliseconds. It never decreases within a group. */
  readonly now: number;
  /** The next number of the entry's seeded generator, 0 <= n < 1. */
  random(): number;
  /** Answers a command that was parked earlier, perhaps in another entry. */
  settle(origin: CommandOrigin, result: Result): void;
}

/** Identifies a command for deduplication. */
export interface CommandOrigin {
  /** Node id of the sender. */
  readonly node: number;
  /** Increases each time the sender opens its data directory. */
  readonly incarnation: number;
  /** Request number, unique within (node, incarnation). */
  readonly request: number;
  /** Hash of the command's key, 27 bits; 0 for a command without a key. */
  readonly hash: number;
}

/**
 * A command in a log entry. The object is reused and its bytes are borrowed, so a machine must copy
 * anything it retains.
 */
export interface Command extends CommandOrigin {
  /** 32 further bits of the key's hash. */
  readonly fingerprint: number;
  /** The buffer that holds key and argument. */
  readonly bytes: Uint8Array;
  /** Where the encoded key starts; it ends at `argumentStart`. Empty for a command without a key. */
  readonly keyStart: number;
  /** Where the encoded argument starts. It is self-delimiting and may be followed by padding. */
  readonly argumentStart: number;
}

/** The result of a command or query that had no effect. */
export class Refusal {
  readonly code: RefusalCode;
  readonly message: string;
  /** The key's new group, if `code` is "MOVED". */
  readonly group: number | undefined;
  /**
   * The callback's exception. It is node-local, excluded from snapshots and transfers, and cleared
   * once the caller has been answered.
   */
  thrown: unknown;

  constructor(code: RefusalCode, message: string, group?: number, thrown?: unknown) {
    this.code = code;
    this.message = message;
    this.group = group;
    this.thrown = thrown;
  }
}

/**
 * - `COMMAND_FAILED`, `QUERY_FAILED`: a callback threw or returned a malformed value. Final.
 * - `MOVED`: retry at the group that the refusal names.
 * - `BELOW_RANGE`, `ABOVE_RANGE`: the shard does not own the key. Refresh the route.
 * - `NOT_YET`: the shard is about to own the key but cannot park the command, or the sender's
 *   earlier command on the key awaits its retry. Retry later.
 * - `STALE`: the batch arrived late or out of order. Resend with the retry flag.
 * - `BAD_STAMP`: the eviction fence refused this attempt. Resend with a new stamp, but only if no
 *   earlier attempt can have been applied.
 * - `REJECTED`: the command is invalid in the machine's current state. Final.
 * - `ACCESS_DENIED`: the caller's role may not read the shard. Final, and never logged.
 */
export type RefusalCode =
  | "COMMAND_FAILED"
  | "QUERY_FAILED"
  | "MOVED"
  | "BELOW_RANGE"
  | "ABOVE_RANGE"
  | "NOT_YET"
  | "STALE"
  | "BAD_STAMP"
  | "REJECTED"
  | "ACCESS_DENIED";

/** An object result, encoded so that the caller, the sessions and the state never share it. */
export class EncodedResult {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

/** A character takes up to three bytes, which decides whether a long text fits in a message. */
const MEASURED_TEXT_LENGTH_MIN: number = 1024 * 1024;

/** Estimates a result's encoded size. */
export function estimateResultBytes(result: Result): number {
  if (typeof result === "string") {
    return result.length < MEASURED_TEXT_LENGTH_MIN ? result.length : Buffer.byteLength(result);
  }
  return result instanceof EncodedResult ? result.bytes.length : 0;
}

/** Returned by `apply` when the answer comes later, by `EntryContext.settle`. */
export const PARKED: unique symbol = Symbol("parked");

/** The result of a command or query. Objects must be wrapped in an `EncodedResult`. */
export type Result =
  undefined | null | boolean | number | string | bigint | Refusal | EncodedResult;

/**
 * A result retained for retries until its sender acknowledges it. A non-final refusal marks a
 * request that awaits its retry.
 */
export interface RetainedResult extends CommandOrigin {
  readonly result: Result;
}

/** The session operations that a range transfer needs. */
export interface RetainedResults {
  /** Results of commands whose key hash is in [start, end). */
  within(start: number, end: number): RetainedResult[];
  /** Imports results from another shard. */
  adopt(results: readonly RetainedResult[]): void;
  /** The position of each session. */
  marks(): SessionMark[];
  /** Imports session positions from another shard. Positions only advance. */
  adoptMarks(marks: readonly SessionMark[]): void;
  /** The number of requests that await their retry. */
  readonly awaitingRetry: number;
  /** Whether an earlier command with the same sender and hash awaits its retry. */
  wouldOvertake(origin: CommandOrigin): boolean;
  /** Whether a request is acknowledged or from an old incarnation, and so must not be applied. */
  isObsolete(origin: CommandOrigin): boolean;
}

/**
 * A session's position. The sender no longer waits for requests below `acknowledged`. Batches up to
 * `lastBatch` (absent in data from before 0.3.0) are stale, also in the shard that receives the keys.
 */
export interface SessionMark {
  readonly node: number;
  readonly incarnation: number;
  readonly acknowledged: number;
  readonly lastBatch?: number;
  /** When the session was last seen, in Unix milliseconds. */
  readonly heard?: number;
}

/** Writes a point-in-time snapshot in bounded pieces while commands continue. */
export interface SnapshotWriter {
  /** Returns the next piece, of at most about `bytes` bytes, or `null` at the end. */
  next(bytes: number): Uint8Array | null;
  /** Releases the snapshot, whether or not it is complete. */
  close(): void;
}

/** A snapshot for rebuilding another replica. */
export interface StateCopy extends SnapshotWriter {
  /** Index of the last entry in it. */
  readonly index: number;
}

/** Incrementally computes a point-in-time checksum while commands continue. */
export interface ChecksumPass {
  /** Processes about `bytes` bytes. Returns 16 hexadecimal digits when done, otherwise `null`. */
  next(bytes: number): string | null;
  /** Releases the pass, whether or not it is complete. */
  close(): void;
}

/** Decides whether this node may currently serve linearizable reads without a quorum check. */
export interface ReadGate {
  canRead(): boolean;
  /**
   * Holds back later reads until the runtime has processed the log up to `index`. To be called
   * before showing state from the engine, which can be ahead of the runtime's cached keys.
   */
  expose(index: number): void;
}

/**
 * A deterministic function of its log. Every replica makes the same calls in the same order, so
 * `apply` must not use clocks, randomness, I/O or promises; the entry supplies time and a seed. No
 * command or query may cause a method to throw.
 */
export interface StateMachine {
  /** Set by the replica, so that reads need not look it up. */
  gate?: ReadGate | null;
  /** Applies one command and returns its result. */
  apply(command: Command, context: EntryContext): Result | typeof PARKED;
  /** Answers an encoded read-only request. */
  query(request: Uint8Array): Result;
  /** Like `query`, but returns a promise instead of blocking on a disk read. */
  queryFromMemory?(request: Uint8Array): Result | Promise<Fetched>;
  /** Starts a snapshot of the current state. Several may be open at once. */
  snapshot(): SnapshotWriter;
  /** Starts a checksum of the present state, which is equal on equal replicas. */
  checksum(): ChecksumPass;
  /** Forgets all state; `restore` calls follow with the pieces of a snapshot, in order. */
  reset(): void;
  /** Loads the next snapshot piece. */
  restore(piece: Uint8Array): void;
  /** Called after the last piece. */
  restored(): void;
  /**
   * Performs one small step of deferred work with no visible effect, such as freeing memory.
   * Returns whether work remains. Each node calls it independently.
   */
  tidy?(): boolean;
}

/**
 * The outcome of an asynchronous disk read: the result, `"stuck"` if the disk did not respond, or
 * `undefined` if `query` is now unlikely to block.
 */
export type Fetched = { readonly result: Result } | "stuck" | undefined;
