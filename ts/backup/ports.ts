/**
 * The cluster interfaces of backup and restore, implemented in process and over HTTP. Field names
 * are wire format.
 */

import { type GroupOverrides, pickOverrides } from "../base/group-overrides.ts";
import type { IndexDefinition } from "../base/indexes/definition.ts";
import type { RestoreHold } from "../base/restore-hold.ts";
import type { ConflictRule } from "../shard/protocol/requests.ts";
import type { ChangeBase, ChunkBatch, EntryChunk } from "../shard/protocol/scan.ts";
import type { HashRange } from "../shard/protocol/status.ts";
import type { IdStore } from "./id-store.ts";
import type { BackupKeyspace, Omission, ShardPosition } from "./types.ts";

export type { ChunkBatch, EntryChunk };

/** The settings needed to recreate a keyspace. */
export type KeyspaceDescription = GroupOverrides &
  Pick<
    BackupKeyspace,
    "name" | "policy" | "replicas" | "builtIn" | "isHosted" | "ordered" | "indexes"
  >;

/** Copies only the fields of a `KeyspaceDescription`. */
export function describeKeyspace(keyspace: KeyspaceDescription): KeyspaceDescription {
  const { name, policy, replicas, builtIn, isHosted, ordered, indexes } = keyspace;
  const part = { ...(builtIn && { builtIn }), ...(isHosted && { isHosted }) };
  return {
    name,
    policy,
    replicas,
    ...pickOverrides(keyspace),
    ...part,
    ...(ordered && { ordered }),
    ...(indexes && { indexes }),
  };
}

/**
 * One registration of a keyspace. Once it is removed, operations fail with `NO_SUCH_KEYSPACE` even
 * if the name has been reused.
 */
export interface Registration {
  readonly name: string;
  /** Without it, the name alone identifies the keyspace. */
  readonly number?: number | undefined;
  /** The token of the restore that holds or writes it. Writes fail once that has lost its claim. */
  readonly owner?: string | undefined;
}

/** A shard, and the hashes that it owns. */
export interface NamedRange extends HashRange {
  readonly name: string;
}

/** A keyspace that may be saved. */
export interface SourceKeyspace extends KeyspaceDescription, Registration {
  readonly shards: readonly NamedRange[];
  /** Set once an import has written to it. */
  readonly wasImported?: true;
}

/** The cluster that is being backed up. */
export interface ClusterDescription {
  readonly clusterName: string;
  readonly clusterId: string | null;
  /** Its keyspaces, and then its consensus groups; see `group-names.ts`. */
  readonly keyspaces: readonly SourceKeyspace[];
  readonly omitted?: readonly Omission[];
  /** It has begun a history of restore points, at whichever destination. */
  readonly writesPoints?: true;
  /** Tells a CLI that no member runs 0.4.0. That of 0.5.0 saves idempotency keys only then. */
  readonly servesIds?: true;
  /** Makes the CLI of 0.5.0 take a snapshot. */
  readonly needsCut?: true;
}

/** An open scan of a range in hash order, as of one index of its shard's log. */
export interface OpenedRange {
  /** The scan ID. */
  readonly reading: string;
  readonly shard: string;
  readonly start: number;
  readonly end: number;
  readonly index: number;
  readonly at: string;
  readonly node: string;
  readonly position?: ShardPosition;
  /** Upper bound on the number of keys, or 0 if unknown. */
  readonly keys: number;
  /** Set if a `ChangeBase` was given: the name of this snapshot for later ones. `keys` is then exact. */
  readonly mark?: number;
  /** Set if the scan has only the changes since that base. A deleted key is a tombstone. */
  readonly delta?: { readonly isUnchanged: boolean };
  /** Set if calls of an `untilDone` hook were pending; see `hookCallsOf`. */
  readonly hasHookCalls?: true;
  /** Set if a consensus group had the hold of a restore. */
  readonly isHeld?: true;
}

/** The ID under which a scan's pending hook calls can be read, until its last entry has been. */
export function hookCallsOf(reading: string): string {
  return reading.replace(":", ":-");
}

/** A keyspace to include in a snapshot. */
export interface ScannedKeyspace extends Registration {
  readonly base?: ChangeBase | undefined;
  /** The ranges of lost shards, which are skipped. */
  readonly lost: readonly HashRange[];
  /** The `scopeOf` the keys that will be used, if not all. A restore of others is then no obstacle. */
  readonly scope?: string | undefined;
  /** It is left out if it cannot be read. */
  readonly isOptional?: boolean;
}

/** Identifies a snapshot, and the nodes that hold its scans. */
export interface SnapshotHandle {
  readonly id: string;
  readonly nodes: readonly number[];
}

/** Open scans that cover the selected keyspaces at one moment. */
export interface ScannedSnapshot extends SnapshotHandle {
  readonly ranges: readonly (OpenedRange & { readonly keyspace: string })[];
  /** The optional keyspaces that it lacks. */
  readonly omitted?: readonly Omission[];
}

/** Takes snapshots. Their scans are read through `BackupSource.next`. */
export interface SnapshotSource {
  /** Briefly pauses writes. @throws `NO_LEADER`, `NO_SUCH_KEYSPACE` */
  take(keyspaces: readonly ScannedKeyspace[]): Promise<ScannedSnapshot>;
  /** Restarts the idle timeout of all remaining scans. */
  renew(handle: SnapshotHandle): Promise<void>;
  /** Closes all remaining scans. */
  release(handle: SnapshotHandle): Promise<void>;
}

/** A cluster to back up. */
export interface BackupSource {
  /** Absent if the source's ranges are consistent with each other already. */
  readonly snapshots?: SnapshotSource;
  readonly ids?: IdStore;
  describe(): Promise<ClusterDescription>;
  /**
   * Opens a scan from hash `from` to the end of the shard that owns it. Unless the source is a
   * snapshot, each scan has a moment of its own, which suffices for the comparisons of a restore.
   */
  open(keyspace: Registration, from: number): Promise<OpenedRange>;
  /**
   * Returns up to `pieces` chunks (default 1), or `null` at the end.
   *
   * @throws `NO_LEADER` if the scan is no longer open
   */
  next(reading: string, pieces?: number): Promise<ChunkBatch | null>;
  /** Closes a scan early. */
  close(reading: string): Promise<void>;
}

/** The result of restoring a chunk. */
export interface PlacedEntries {
  readonly placed: number;
  readonly equal: number;
  /** Keys with a different value. Without `overwrite`, some entries were then not written. */
  readonly differing: number;
  /** With `keepExisting`: keys with a different value, which are then not in `differing`. */
  readonly kept?: number;
  /** With `exact`: keys that expired entries deleted. */
  readonly deleted?: number;
  /** The first such key, formatted for messages. */
  readonly example: string;
}

/** A keyspace that is ready to be restored into. */
export interface TargetKeyspace extends Registration {
  /** It may have keys, and so conflicts. */
  readonly needsCheck: boolean;
  /** Its keys depend on each other, so its module must know when they are being written. */
  readonly needsMarks?: boolean;
  /** The CLI of 0.5.0 refuses a node that does not set this. */
  readonly canHold: true;
  /** A queue's jobs, and those of them that workers hold. */
  readonly jobs?: { readonly total: number; readonly leased: number } | undefined;
  /** The built-in part that it belongs to, for the CLI of 0.5.0. */
  readonly kind?: string | undefined;
  /** The cluster's time, by which entries expire. */
  readonly now?: number;
  /** The unique indexes that writes are checked against. */
  readonly uniqueIndexes?: readonly IndexDefinition[];
  /** Its model has `upgrade`, so terms must be read from what `RestoreTarget.convert` returns. */
  readonly hasUpgrade?: true;
}

/** A keyspace to restore into. */
export interface WantedKeyspace extends KeyspaceDescription {
  /** It gets another keyspace's entries. If no node has a module for it, it is created as a store. */
  readonly isCopy?: true;
}

/** What a keyspace that `needsMarks` is told. */
export type RestoreStep = "start" | "finish";

/** A keyspace that a restore or an import writes. */
export interface HeldKeyspace extends Registration {
  /** The `scopeOf` the keys that it overwrites, if any. */
  readonly blocks?: string | undefined;
  /** The `scopeOf` the keys that it adds instead. All by default. */
  readonly adds?: string | undefined;
  /** When the restored backup or point began, in Unix milliseconds. */
  readonly point?: number | undefined;
  /** Whether it gets saved hook calls. */
  readonly hasHookCalls?: boolean | undefined;
}

/** A cluster to restore into. */
export interface RestoreTarget {
  /** Reads its current keys. */
  readonly source: BackupSource;
  /** Fails where `begin` would, and returns the keyspaces that exist. Changes nothing. */
  inspect(keyspaces: readonly WantedKeyspace[]): Promise<readonly TargetKeyspace[]>;
  /** Registers missing keyspaces, and returns all registrations. @throws `MODULE_NOT_BOUND` */
  begin(keyspaces: readonly WantedKeyspace[]): Promise<readonly TargetKeyspace[]>;
  /** Sets a `RestoreHold` on the keyspaces until `release`, and stops the restores that it supersedes. */
  hold(keyspaces: readonly HeldKeyspace[], by: RestoreHold["by"]): Promise<void>;
  /** Ends what `hold` began, which includes the interrupted runs that it has taken over. */
  release(keyspaces: readonly HeldKeyspace[], by: RestoreHold["by"]): Promise<void>;
  /** Announces a step of the restore to a keyspace that has `needsMarks`. */
  mark(keyspace: Registration, step: RestoreStep): Promise<void>;
  /** A dry run of `place`. A restore may give another rule only after `inspect`. */
  check(keyspace: Registration, entries: Uint8Array, rule?: ConflictRule): Promise<PlacedEntries>;
  /** Those of the entries whose terms `upgrade` changes, as they would be stored. @throws `MODULE_NOT_BOUND` */
  convert(keyspace: Registration, entries: Uint8Array): Promise<Uint8Array>;
  /** Overwrites keys in one transaction, whose limits apply. They may swap unique terms. */
  swap(keyspace: Registration, entries: Uint8Array): Promise<void>;
  /**
   * Writes entries to their current owners. Idempotent. With `keepExisting`, a key with a different
   * value is skipped instead of being a conflict.
   */
  place(keyspace: Registration, entries: Uint8Array, rule: ConflictRule): Promise<PlacedEntries>;
}
