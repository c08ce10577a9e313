/** Public options and results of backup and restore. */

import type { KeyPrefix } from "../base/codec/key-prefix.ts";
import type { GroupOverrides } from "../base/group-overrides.ts";
import type { IndexDeclarations } from "../base/indexes/definition.ts";

/** A moment in the life of a hash range. It tells a restore which idempotency keys came later. */
export interface ShardPosition {
  /** Identifies the cluster and the keyspace's registration. Only within it are versions ordered. */
  readonly history: string;
  /** The shard's change counter, which splits and merges never lower. */
  readonly version: number;
}

/** A file of idempotency keys or of pending hook calls. */
export interface IdsFile extends Pick<BackupKeyspace, "file" | "bytes" | "sha256"> {
  readonly count: number;
}

/** Data that a backup could not include, or that a restore leaves alone. */
export interface Omission {
  /** The name that it would have among the backup's `keyspaces`. */
  readonly name: string;
  readonly reason: string;
  /** The number of the last restore point that has it. That point does not expire meanwhile. */
  readonly lastPoint?: number;
  /** That point's time, in ISO 8601. */
  readonly lastTime?: string;
}

/** What a restore did to the idempotency keys of commands and transactions. */
export interface RestoredIds {
  /** IDs from the backup. Their retries get the first result. */
  readonly saved: number;
  /** IDs whose writes the restore undid. They can be applied again. */
  readonly forgotten: number;
  /**
   * Transactions of which it left only some writes in place, by undoing or by bringing back the
   * others. Their IDs stay known, unless `reapply` is set.
   */
  readonly partlyUndone: number;
  /** The first 100 of them, each with the keyspaces of the keys that were not restored. */
  readonly examples?: readonly { readonly id: string; readonly keyspaces: readonly string[] }[];
}

/** A hash range, captured at one index of its shard's log. */
export interface BackupRange {
  /** The shard that owned the range. */
  readonly shard: string;
  /** First hash value. */
  readonly start: number;
  /** The end of the range, exclusive. */
  readonly end: number;
  /** The last log index included. */
  readonly index: number;
  /** Ranges that are lost, or from before 0.5.0, lack it. */
  readonly position?: ShardPosition;
  /** The capture time by the shard leader's clock, in ISO 8601. */
  readonly at: string;
  /** The leader's name. */
  readonly node: string;
  readonly keys: number;
  /**
   * Set if the shard was lost. Any keys come from an earlier backup taken at `at`; `index` is 0 and
   * `node` is empty.
   */
  readonly lost?: true;
}

/**
 * A saved keyspace with its option overrides, which backups from before 0.3.0 may lack. A consensus
 * group is saved as `group:NAME`, with its state as the only key.
 */
export interface BackupKeyspace extends GroupOverrides {
  readonly name: string;
  /** Its `SplitMergePolicy`. */
  readonly policy: { readonly [field: string]: number };
  /** Replicas of each shard. */
  readonly replicas: number;
  /** The built-in part that the keyspace belongs to, if any. Backups from before 0.3.0 may lack it. */
  readonly builtIn?: { readonly kind: string; readonly version: number };
  /** Set if the members hosted that part for clients. */
  readonly isHosted?: true;
  /** Set if the keyspace has an ordered index. A restore builds it again. */
  readonly ordered?: true;
  /** Its declared indexes, if it has any. A restore builds their entries again. */
  readonly indexes?: IndexDeclarations | undefined;
  readonly keys: number;
  /** Name of the file with its entries, in the directory of the backup. */
  readonly file: string;
  readonly bytes: number;
  /** SHA-256 of the file, in hexadecimal digits. */
  readonly sha256: string;
  /** The files with the idempotency keys of its commands, if it has any. */
  readonly ids?: readonly IdsFile[];
  /** The calls that its `untilDone` hook had yet to complete. */
  readonly hookCalls?: IdsFile;
  /** In hash order. The ranges cover the hash space without overlap. */
  readonly ranges: readonly BackupRange[];
}

/** A backup's manifest. */
export interface BackupView {
  readonly format: "raft-kv backup";
  /** The version of the file format. */
  readonly formatVersion: number;
  /** The version of the key hash. */
  readonly hashVersion: number;
  /** The version of raft-kv that made it. */
  readonly madeBy: string;
  readonly clusterName: string;
  readonly clusterId: string | null;
  /** In ISO 8601. */
  readonly startedAt: string;
  readonly finishedAt: string;
  /** Keys of all its keyspaces. */
  readonly keys: number;
  /** The total size of the entry files. */
  readonly bytes: number;
  /** Set if no keyspaces were selected, so that one it lacks did not exist. Not set before 0.5.0. */
  readonly isWhole?: true;
  /** Its keyspaces and consensus groups. */
  readonly keyspaces: readonly BackupKeyspace[];
  /** The keyspaces and consensus groups that it lacks although they were not left out by name, if any. */
  readonly omitted?: readonly Omission[];
}

/** The progress of a backup, verification or restore. */
export interface BackupProgress {
  /**
   * - `save`: reading the cluster.
   * - `check`: checking the files, and then comparing them with the cluster.
   * - `unique`: looking for conflicts on unique indexes.
   * - `delete`: finding the keys that the backup lacks, and deleting them unless it is a dry run.
   * - `place`: writing into the cluster.
   */
  readonly step: "save" | "check" | "unique" | "delete" | "place";
  readonly keyspace: string;
  /** Keys processed in this step, across all keyspaces. */
  readonly keys: number;
  /** The completed fraction of this step, from 0 to 1. */
  readonly done: number;
}

/** Receives periodic progress updates. */
export type OnProgress = (progress: BackupProgress) => void;

/** The result of restoring one keyspace. */
export interface RestoredKeyspace {
  /** Its name in the cluster. */
  readonly name: string;
  /** Keys of the backup, within `prefix` if that is set. */
  readonly keys: number;
  /** Keys that did not exist, or were overwritten. */
  readonly placed: number;
  /** Keys that already had the same value, or whose module kept the current value. */
  readonly equal: number;
  /** The `placed` keys that had a different value. */
  readonly overwritten: number;
  /** Keys that an exact restore deleted. */
  readonly deleted: number;
  /** The saved calls of its `untilDone` hook, which run after the restore. */
  readonly hookCalls?: number;
  /** The jobs that a queue had before an exact restore replaced them with the saved ones. */
  readonly replacedJobs?: number;
  /** The saved indexes that the keyspace lacked, and gets. */
  readonly addedIndexes?: readonly string[];
  /** The saved indexes that it goes on lacking, such as those dropped since the backup. */
  readonly skippedIndexes?: readonly string[];
  /** What restoring means for its built-in part, or for the keys that a copy finds there. */
  readonly note?: string;
}

/** The result of `admin.restore`: what it did, or with `dryRun` what it would do. */
export interface RestoreView {
  readonly directory: string;
  /** The cluster that was saved. */
  readonly from: { readonly name: string; readonly id: string | null };
  /** The cluster that is restored into. */
  readonly into: { readonly name: string; readonly id: string | null };
  /** When the restored backup or point began, in ISO 8601. It has all earlier acknowledged writes. */
  readonly time: string;
  readonly keys: number;
  readonly keyspaces: readonly RestoredKeyspace[];
  /** The keyspaces and groups that are not restored. Empty for a copy. */
  readonly leftAlone: readonly Omission[];
  /** The keyspaces, groups and lost shards that the backup lacks. */
  readonly omitted: readonly Omission[];
  /** Absent if no idempotency key was concerned. */
  readonly ids?: RestoredIds;
  /** Set if no saved key has the `prefix`. It names the likely cause. */
  readonly warning?: string;
}

/** Options of `admin.backup`. */
export interface BackupOptions {
  /** Names of keyspaces, and `group:NAME` for consensus groups; all of them by default. */
  readonly keyspaces?: readonly string[] | undefined;
  /** Shards to skip because no replica is left. */
  readonly lost?: readonly string[] | undefined;
  /** An earlier backup from which to copy the lost shards' keys. By default they are omitted. */
  readonly lostFrom?: string | undefined;
  readonly onProgress?: OnProgress | undefined;
  /** Cancels the backup and removes its partial files. */
  readonly signal?: AbortSignal | undefined;
}

/** Options of `admin.restore`. */
export interface RestoreOptions {
  /** Names of saved keyspaces, and `group:NAME` for consensus groups; all of them by default. */
  readonly keyspaces?: readonly string[] | undefined;
  /** Overwrite existing keys whose value differs. It deletes no key and no job. Default false. */
  readonly overwrite?: boolean | undefined;
  /** Return to exactly the saved state: overwrite keys, and delete those that the backup lacks. */
  readonly exact?: boolean | undefined;
  /** Restore only the keys with this prefix, as in `list`. No other key is written or deleted. */
  readonly prefix?: KeyPrefix | undefined;
  /** Restore one keyspace under this name. The copy has no alarms. */
  readonly as?: string | undefined;
  /**
   * Also forget the IDs of transactions of which only some keys are restored. Feeding them again then
   * repeats their other writes, such as adding a job.
   */
  readonly reapply?: boolean | undefined;
  /** Check and count what the restore would do, and change nothing. */
  readonly dryRun?: boolean | undefined;
  /**
   * Use the last restore point captured by this time: a `Date`, Unix milliseconds, or text with a
   * time zone, such as `"2026-11-25 14:30 +01:00"`. By default, the latest point is used.
   */
  readonly time?: Date | number | string | undefined;
  readonly onProgress?: OnProgress | undefined;
  /** Cancels the restore, which can be run again. */
  readonly signal?: AbortSignal | undefined;
}
