/** The directory's commands, queries and replies. Field names are wire and log format. */

import type { GroupOverrides } from "../../base/group-overrides.ts";
import type { IndexDefinition, UniqueStage } from "../../base/indexes/definition.ts";
import type { SplitMergePolicyFields } from "../../base/policy.ts";
import type { Sharing } from "../../base/sharing.ts";
import type {
  DirectoryState,
  IndexRollouts,
  KeyspaceEntry,
  KeyspaceLabels,
  KeyspaceSettings,
} from "./state.ts";
import type { Workflow, WorkflowStep } from "./workflow.ts";

/** The node that executes a workflow, and its lease. `now` is the sender's clock. */
export interface WorkflowLease {
  readonly node: number;
  readonly now: number;
  /** The lease duration in milliseconds. */
  readonly lockPeriod: number;
}

/** One shard's statistics. They are accepted only if group and range match the directory. */
export interface ReportedShard {
  readonly keyspace: string;
  readonly name: string;
  readonly group: number;
  readonly start: number;
  readonly end: number;
  readonly keys: number;
  readonly size: number;
  readonly load: number;
}

/** Adds a keyspace, and the workflow that makes its first shard. */
export interface Register extends WorkflowLease {
  readonly type: "register";
  readonly name: string;
  readonly policy: SplitMergePolicyFields;
  readonly settings: KeyspaceSettings;
  readonly token: string;
}

/** Drops a keyspace's entry at once, and starts the workflow that removes its groups. */
export interface Deregister extends WorkflowLease {
  readonly type: "deregister";
  readonly name: string;
}

/** Recreates an in-memory keyspace empty after all replicas of one of its shards were lost. */
export interface Renew extends WorkflowLease {
  readonly type: "renew";
  readonly name: string;
  /** The token of the lost shard's group. */
  readonly token: string;
}

/** Replaces a keyspace's policy; candidates follow the new one from then on. */
export interface SetPolicy {
  readonly type: "setPolicy";
  readonly name: string;
  readonly policy: SplitMergePolicyFields;
}

/** Changes the options of a keyspace's current and future shards. */
export interface SetKeyspaceOptions {
  readonly type: "setKeyspaceOptions";
  readonly name: string;
  /**
   * The command fails with `INDEX_CONFLICT` unless the indexes have this version. 0.5.0 ignores this
   * when it replays the log after a rollback, and the repeated command then corrects its state.
   */
  readonly ifIndexVersion?: number;
  /** Omitted options are unchanged. */
  readonly options:
    | IndexRollouts
    | (GroupOverrides &
        KeyspaceLabels &
        Partial<
          Pick<
            KeyspaceSettings,
            | "replicas"
            | "ordered"
            | "hold"
            | "indexes"
            | "verified"
            | "conversion"
            | "duplicated"
            | "keepsPolicy"
            | "decisions"
            | "wasImported"
          >
        >);
}

/** Adds the indexes that a keyspace lacks, all or none. */
export interface AddIndexes {
  readonly type: "addIndexes";
  readonly name: string;
  readonly indexes: readonly IndexDefinition[];
}

/** Removes an index, if the keyspace still has it. */
export interface DropIndex {
  readonly type: "dropIndex";
  readonly name: string;
  readonly number: number;
}

/** Ends a stage of a unique index, if the index is in it. */
export interface EndIndexStage {
  readonly type: "endIndexStage";
  readonly name: string;
  readonly number: number;
  readonly stage: UniqueStage;
}

/** Statistics of the shards that a node leads. */
export interface Report {
  readonly type: "report";
  readonly now: number;
  readonly shards: readonly ReportedShard[];
}

/** Starts the transfers that are due by the rules of 0.4.0; see `plan-replay.ts`. */
export interface Plan extends WorkflowLease {
  readonly type: "plan";
  readonly ineligiblePeriod: number;
  /** Whether legacy shards migrate. Only old logs lack it. */
  readonly keepsShards?: boolean;
}

/** Starts the split of one shard, whatever its statistics are. */
export interface SplitShard extends WorkflowLease {
  readonly type: "split";
  readonly shard: string;
  /** Where the new shard goes if it shares a group. Needs feature level 5. */
  readonly sharing?: Sharing;
}

/** Starts the merge of one shard into its left neighbour, whatever their statistics are. */
export interface MergeShard extends WorkflowLease {
  readonly type: "merge";
  readonly shard: string;
}

/** Starts the migration of one shard, whatever else runs. */
export interface ConvertShard extends WorkflowLease {
  readonly type: "convert";
  readonly shard: string;
}

/** Starts to copy a shard into another group. It keeps its name. Needs feature level 5. */
export interface MoveShard extends WorkflowLease {
  readonly type: "move";
  readonly shard: string;
  /** The id that the shard must still have. */
  readonly group: number;
  /** Where it goes if it shares a group. */
  readonly sharing: Sharing;
}

/** Records that a step was carried out. Late and repeated ones change nothing. */
export interface Advance extends WorkflowLease {
  readonly type: "advance";
  readonly workflow: number;
  readonly step: WorkflowStep;
  /** The group that the step `createGroup` made. */
  readonly group?: number;
}

/** Aborts a workflow if no key has changed owner. Late and repeated commands are ignored. */
export interface Fail extends WorkflowLease {
  readonly type: "fail";
  readonly workflow: number;
  readonly step: WorkflowStep;
  readonly reason: string;
  /** The sender has already aborted the transfer and can no longer hand off. */
  readonly senderAborted?: boolean;
}

/** Acquires or renews a workflow's lease. */
export interface Claim extends WorkflowLease {
  readonly type: "claim";
  readonly workflow: number;
  /** The sender leads the directory, so it may preempt the previous owner. */
  readonly leads?: boolean;
  /** The sender's term. Log entries from before 0.3.0 may lack it. */
  readonly term?: number;
}

/** A command to the directory. */
export type DirectoryCommand =
  | Register
  | Deregister
  | Renew
  | SetPolicy
  | SetKeyspaceOptions
  | AddIndexes
  | DropIndex
  | EndIndexStage
  | Report
  | Plan
  | SplitShard
  | MergeShard
  | ConvertShard
  | MoveShard
  | Advance
  | Fail
  | Claim;

/** The reasons for rejecting a directory command. */
export type DirectoryErrorCode =
  | "ALREADY_REGISTERED"
  | "INDEX_CONFLICT"
  | "INVALID_POLICY"
  | "NO_SUCH_KEYSPACE"
  | "NO_SUCH_SHARD"
  | "SHARD_BUSY"
  | "SPLIT_IMPOSSIBLE"
  | "MERGE_IMPOSSIBLE"
  | "INVALID_OPTION";

/** A command that changed nothing, and why. */
export interface DirectoryError {
  readonly ok: false;
  readonly code: DirectoryErrorCode;
  readonly message: string;
}

/** The reply to each type of command. */
export interface DirectoryReplies {
  register: { readonly ok: true; readonly number: number } | DirectoryError;
  deregister: { readonly ok: true; readonly workflow: number } | DirectoryError;
  /** `renewed` is whether the keyspace depended on the lost shard. */
  renew: { readonly ok: true; readonly renewed: boolean };
  setPolicy: { readonly ok: true } | DirectoryError;
  setKeyspaceOptions: { readonly ok: true } | DirectoryError;
  addIndexes: { readonly ok: true } | DirectoryError;
  endIndexStage: { readonly ok: true } | DirectoryError;
  dropIndex: { readonly ok: true } | DirectoryError;
  /** The names of the shards whose statistics were accepted. */
  report: { readonly ok: true; readonly taken: readonly string[] };
  /** The ids of the workflows that were started. */
  plan: { readonly ok: true; readonly started: readonly number[] };
  /** The workflow that was started. */
  split: { readonly ok: true; readonly workflow: Workflow } | DirectoryError;
  merge: { readonly ok: true; readonly workflow: Workflow } | DirectoryError;
  move: { readonly ok: true; readonly workflow: Workflow } | DirectoryError;
  convert: { readonly ok: true };
  /** The workflow as it is now; `null` when it is over. */
  advance: { readonly ok: true; readonly workflow: Workflow | null };
  fail: { readonly ok: true; readonly workflow: Workflow | null };
  /** `mine` is whether the sender holds the lease. */
  claim: { readonly ok: true; readonly workflow: Workflow | null; readonly mine: boolean };
}

/** Any reply. */
export type DirectoryReply = DirectoryReplies[DirectoryCommand["type"]] | DirectoryError;

/** A read of the directory's state. */
export type DirectoryQuery =
  | { readonly type: "state" }
  | { readonly type: "keyspaces" }
  | { readonly type: "keyspace"; readonly name: string };

/** The answer to each type of query; names are sorted. */
export interface DirectoryAnswers {
  state: DirectoryState;
  keyspaces: readonly string[];
  keyspace: KeyspaceEntry | null;
}

/** Any answer. */
export type DirectoryAnswer = DirectoryAnswers[DirectoryQuery["type"]];

/** A no-op command that serves as a barrier: its reply follows all earlier entries. */
export function emptyReport(now: number): Extract<DirectoryCommand, { type: "report" }> {
  return { type: "report", now, shards: [] };
}
