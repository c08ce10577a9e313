/**
 * The messages of the commit protocol (docs/internals/transactions.md). They are encoded with the
 * value codec, so their field names are wire format.
 */
import type { Key } from "../../base/codec/key.ts";
import type { PackedAnswer } from "../../replica/machine/result.ts";
import type {
  Duplicate,
  ProbeReply,
  ProbeRequest,
  TermChange,
  TermInsertion,
} from "./unique-terms.ts";

/** Identifies an attempt as a request of its coordinator's session. */
export type AttemptId = readonly [node: number, incarnation: number, request: number];

/** The home key's keyspace number and hash, and the attempt's stamp. */
export type Home = readonly [keyspace: number, hash: number, stamp: number];

/** Locates an intent: its keyspace number, the hash of one of its keys, and its log index. */
export type Participant = readonly [keyspace: number, hash: number, position: number];

/**
 * A command or query with its encoded argument. With `isRestore`, the argument is a backup entry
 * that replaces the key. Only members may send that. With `owner`, it waits unless the restore with
 * that token blocks the key.
 */
export type Operation = readonly [
  isCommand: boolean,
  argument: Uint8Array,
  isRestore?: true,
  owner?: string | undefined,
];

/**
 * One key of a request. `draft` holds the base version and the uncommitted changes from an earlier
 * dry run. Only leaders decode it.
 */
export type KeyPlan = readonly [key: Key, operations: readonly Operation[], draft?: Uint8Array];

/** Some operations of a request's key: the key's index, and theirs from `from` to before `end`. */
export type OperationRange = readonly [key: number, from: number, end: number];

/**
 * One transaction in a shared request. `mustPass` is the outcome that other shards rely on, or
 * `null` if the leader is free to accept or refuse it. `place` is its index in the batch.
 */
export type MemberPlan = readonly [
  mustPass: boolean | null,
  ranges: readonly OperationRange[],
  place: number,
];

/** What participants do to unique indexes. The coordinator relays it to the home shard. */
export interface RelayedTerms {
  /** The terms that they have marked. */
  readonly gains?: readonly TermInsertion[];
  /** Only for requests with `duplicates`. */
  readonly termChanges?: readonly TermChange[];
}

/** Optional fields of a request with keys. */
interface KeyedOptions {
  /**
   * The caller's reservation. The request uses its keys, and fails instead of waiting for another
   * transaction. A dry run then adds its keys to it, and a prepare or decision ends it.
   */
  readonly turn?: number;
  /** The request combines transactions, so it fails with a retry that names the `culprits`. */
  readonly isShared?: boolean;
  /**
   * The transactions of a shared request, which the leader runs one after the other. A refused one
   * changes nothing and has its refusal among the results. Other operations do not run.
   */
  readonly members?: readonly MemberPlan[];
  /**
   * The places of the batch's members that must violate a unique index. Leaders run them and undo
   * them. Absent if the batch has drafts, whose terms belong to no single member.
   */
  readonly duplicates?: readonly number[];
}

/** Queues for keys, and holds them for the caller's further requests. Repeating it is harmless. */
export interface ReserveRequest extends KeyedOptions {
  readonly type: "reserve";
  readonly keys: readonly KeyPlan[];
}

/** Renews the caller's reservation or intent with this number, or ends such a reservation. */
export interface LeaseRequest {
  readonly type: "renew" | "release";
  readonly request: number;
}

/** A key's index in a request, and that of its failed operation. Without one, it is outdated. */
export type Culprit = readonly [key: number, operation?: number];

/** Runs operations without any effect. Drafts alone are checked for being current. */
export interface DryRunRequest extends KeyedOptions {
  readonly type: "dryRun";
  /** Identifies the requests of one validation. */
  readonly request?: number;
  readonly keys: readonly KeyPlan[];
}

/** Locks keys on a participant and stages their changes. */
export interface PrepareRequest extends KeyedOptions {
  readonly type: "prepare";
  readonly request: number;
  readonly home: Home;
  readonly keys: readonly KeyPlan[];
  /** Whether to queue for other attempts' locks, which could deadlock parallel prepares. */
  readonly waits: boolean;
  /** Tells a leader of 0.5.0 that the coordinator passes the reply's `gains` to the home shard. */
  readonly relaysGains?: true;
}

/** Commits the attempt on its home shard. */
export interface DecideRequest extends KeyedOptions, RelayedTerms {
  readonly type: "decide";
  readonly request: number;
  readonly acknowledged: number;
  readonly home: Home;
  readonly keys: readonly KeyPlan[];
  readonly participants: readonly Participant[];
  /**
   * Set if the keys are on several shards of one Raft group, which then commit in one log entry. Gives
   * each shard and the number of its keys, in lock order. The last is the home shard.
   */
  readonly parts?: readonly (readonly [shard: number, keys: number])[];
}

/** A decision that names the shards of its keys. */
export type JointRequest = DecideRequest & Required<Pick<DecideRequest, "parts">>;

/** Removes an intent. Only members may send a commit, or name another node's attempt. */
export interface ResolveRequest {
  readonly type: "resolve";
  readonly attempt: AttemptId;
  readonly hash: number;
  /** 0 aborts the attempt's intent at any position. */
  readonly position: number;
  readonly isCommitted: boolean;
}

/** Asks the home shard for the attempt's outcome, and aborts it if it is undecided. */
export interface RecoverRequest {
  readonly type: "recover";
  readonly attempt: AttemptId;
  readonly home: Home;
}

/** A request that needs its keys. */
export type KeyedRequest = ReserveRequest | DryRunRequest | PrepareRequest | DecideRequest;

/** A request of the commit protocol. */
export type CommitRequest = KeyedRequest | LeaseRequest | ResolveRequest | RecoverRequest;

/** A request to a shard's leader. */
export type TransactionRequest = CommitRequest | ProbeRequest;

/** A key after a dry run. */
export interface DraftReply {
  readonly draft: Uint8Array;
  /** The draft without its changes, if it has any. */
  readonly base?: Uint8Array;
  /** Whether the key existed when it was first read. */
  readonly exists: boolean;
  /** Whether the draft has a change or a hook event to commit. */
  readonly isWrite: boolean;
  /** The key has a sliding TTL, which only the commit or the validation renews. */
  readonly isSliding?: true;
}

/**
 * Why a request had no effect, although a new attempt may succeed.
 * - `outdated`: a key has changed since it was read, or the attempt was aborted by recovery.
 * - `locked`: another attempt holds a key.
 * - `moved`: the shard does not own a key, or is paused for a handoff or a backup.
 * - `overloaded`: the shard has too many unfinished transactions.
 */
export type RetryReason = "outdated" | "locked" | "moved" | "overloaded";

/** The reply to a request. Replies to `decide` are final, except the last four. */
export type TransactionReply =
  | {
      readonly type: "done";
      /** The results of all operations, in the order of the request. */
      readonly results?: readonly PackedAnswer[];
      readonly drafts?: readonly DraftReply[];
      /** The approximate size of the results and drafts. */
      readonly bytes?: number;
      /** The log index of a prepare. */
      readonly position?: number;
      /** The unique terms that a prepare has marked, and that the home shard must check. */
      readonly gains?: readonly TermInsertion[];
      readonly termChanges?: readonly TermChange[];
      /** To `recover`: the intents that commit. Absent if the attempt has aborted. */
      readonly participants?: readonly Participant[];
    }
  | {
      readonly type: "retry";
      readonly reason: RetryReason;
      /** With `moved`: a restore blocks one of the keys. */
      readonly isRestoring?: true;
      /** With `moved`: the leader cannot commit the `parts` together, so they need two-phase commit. */
      readonly isApart?: true;
      readonly culprits?: readonly Culprit[];
      /** Set if one of the `members` had another outcome than it must. Only refusals are filled in. */
      readonly results?: readonly PackedAnswer[];
      /** The members that violate a unique index, if they are not those that the request named. */
      readonly duplicates?: readonly Duplicate[];
    }
  | ProbeReply
  /** To `reserve`: it keeps its place in the queues if it is repeated at once. */
  | { readonly type: "queued" }
  /** An operation failed. A dry run also reports the key as it was read. */
  | {
      readonly type: "failed";
      readonly answer: PackedAnswer;
      readonly drafts?: readonly DraftReply[];
      readonly culprit?: Culprit;
      /** The key that violates a unique index, which may be another shard's. 0.5.0 omits it. */
      readonly violator?: Pick<TermChange, "keyspace" | "key">;
    }
  /** The request is invalid, too large, or outside the caller's role. */
  | {
      readonly type: "rejected";
      readonly code: "INVALID_ARGUMENT" | "TRANSACTION_TOO_LARGE" | "ACCESS_DENIED";
      readonly message: string;
    }
  /** This copy of the request had no effect, because the eviction fence refused its stamp. */
  | { readonly type: "badStamp"; readonly current: number }
  /** This copy had no effect, because it reached neither the leader nor the owner. */
  | { readonly type: "elsewhere"; readonly leader: number }
  /** This copy had no effect, because a queue between the caller and the leader was full. */
  | { readonly type: "busy" }
  /** The request may have taken effect. */
  | { readonly type: "unknown" };

export const APART: TransactionReply = { type: "retry", reason: "moved", isApart: true };
export const BUSY: TransactionReply = { type: "busy" };
export const DONE: TransactionReply = { type: "done" };
export const ELSEWHERE: TransactionReply = { type: "elsewhere", leader: 0 };
export const QUEUED: TransactionReply = { type: "queued" };
export const UNKNOWN: TransactionReply = { type: "unknown" };

/** The reply that asks for a new attempt. */
export function retryFor(reason: RetryReason): TransactionReply {
  return { type: "retry", reason };
}

/** The name of an attempt, for use as a `Map` key. */
export function attemptName([node, incarnation, request]: AttemptId): string {
  return `${node}/${incarnation}/${request}`;
}
