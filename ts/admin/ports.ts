/** The admin layer's dependencies. */

import type { KeyspaceDescription } from "../backup/ports.ts";
import type { Key } from "../base/codec/key.ts";
import type { KeyPrefix } from "../base/codec/key-prefix.ts";
import type { PreviewOptions } from "../base/codec/preview.ts";
import type { RaftKVError } from "../base/errors.ts";
import type { IndexDefinition } from "../base/indexes/definition.ts";
import type { Spool } from "../calls/rpc/spool.ts";
import type { DirectoryCommand, DirectoryReplies } from "../cluster/directory/commands.ts";
import type { BuiltInId, DirectoryState } from "../cluster/directory/state.ts";
import type { FleetCommand } from "../cluster/placement/commands.ts";
import type { FleetState } from "../cluster/placement/state.ts";
import type { SnapshotParticipant } from "../cluster/snapshots/participant.ts";
import type { KeyHash } from "../replica/addon/engine-types.ts";
import type { ValuePerKey } from "../shard/module/module.ts";
import type {
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
} from "../shard/protocol/requests.ts";
import type { ConflictChecks } from "./backup/conflicts.ts";
import type { ShardIdCalls } from "./backup/shard-ids.ts";
import type { ValuePreview } from "./browse-types.ts";
import type { NodeReports } from "./reports/reports.ts";
import type { StreamsMonitor } from "./streams/monitor.ts";
import type { ShardInformation } from "./types.ts";

/** Up to a limit of a keyspace's keys, and their total number. */
export interface KeySample {
  readonly total: number;
  readonly keys: readonly unknown[];
}

/**
 * Stale reads of schedules from the nearest replica. They neither wait for a leader nor wake a
 * quiescent group.
 */
export interface ScheduleReads {
  /** The schedules' clock, as Unix time in milliseconds. */
  now(): number;
  /** Names of the keyspaces that hold schedules. */
  keyspaces(): readonly string[];
  /** @throws if no replica is available */
  keys(keyspace: string, limit: number): Promise<KeySample>;
  /** @throws if no replica is available */
  value(keyspace: string, key: unknown): Promise<unknown>;
}

/** As `KeyspaceIndex.status` returns it. */
export interface IndexState extends IndexDefinition {
  readonly progress: number;
  readonly isReady: boolean;
  readonly invalid: number;
  readonly invalidKeys: readonly Key[];
}

/** The calls of `KeyspaceIndex`, which validate their options, and need no module. */
export interface IndexPorts {
  all(keyspace: string): Promise<readonly IndexState[]>;
  status(keyspace: string, index: string): Promise<IndexState>;
  list(
    keyspace: string,
    index: string,
    options: object,
  ): Promise<{
    readonly entries: readonly { readonly key: unknown; readonly value: unknown }[];
    readonly cursor: string | null;
  }>;
  count(keyspace: string, index: string, options: object): Promise<number>;
  /** Resolves after the build. @throws `UNIQUE_VIOLATION` with `duplicates` */
  add(keyspace: string, index: IndexDefinition): Promise<void>;
  drop(keyspace: string, index: string): Promise<void>;
}

/** Access to the active node, implemented in `node/`. */
export interface AdminPorts {
  /** This node's id. */
  readonly node: number;
  readonly clusterName: string;
  /** The interval over which load is measured, in milliseconds. */
  readonly statsInterval: number;
  readonly reports: NodeReports;
  readonly snapshots: SnapshotParticipant;
  readonly conflicts: ConflictChecks;
  readonly shardIds: ShardIdCalls;
  readonly spool: Spool;
  readonly schedules: ScheduleReads;
  /** Absent from the ports that a node uses for its own work. */
  readonly streams?: StreamsMonitor;
  readonly indexes: IndexPorts;
  /** This node's configuration warnings. */
  readonly warnings: readonly string[];
  storageFailure(): RaftKVError | undefined;
  /** The local copy of the fleet state. */
  fleet(): FleetState;
  /** Enables a feature level for good. @throws `UPGRADE_REQUIRED` while a member lacks it */
  enableFeatureLevel(level: number): Promise<void>;
  /** The local copy of the directory state. @throws `NOT_ACTIVE` before `RaftKV.init` */
  directory(): DirectoryState;
  /** Whether `RaftKV.init` was called on this node. */
  readonly hasDirectory: boolean;
  /** @throws `NOT_ACTIVE` until `RaftKV.init` has finished, as the directory may be stale */
  checkInitialized(): void;
  /** Runs `proceed` once this node knows a keyspace, or that it does not exist. Keeps call order. */
  afterLookup<T>(keyspace: string, proceed: () => T | Promise<T>): Promise<T>;
  /** Nodes that are unreachable from this one, and since when. */
  unreachable(): Map<number, Date>;
  /** Whether the node is affected by a partial network partition. */
  isCut(node: number): boolean;
  /** Tracks nodes that are excluded from leadership after repeated stalls or restarts. */
  readonly leaderOffload: { warnings(): string[]; pardon(node: number): void };
  nameOf(node: number): string;
  /** The group's leader, or 0 if unknown. */
  leader(group: number): Promise<number>;
  /** @throws if the fleet rejects the command */
  fleetCommand(command: FleetCommand): Promise<void>;
  /** @throws if the directory rejects the command */
  directoryCommand<C extends DirectoryCommand>(
    command: C,
  ): Promise<Extract<DirectoryReplies[C["type"]], { ok: true }>>;
  /** Makes every replica checksum its state, and returns the log index at which they do. */
  beginChecksums(group: number): Promise<number>;
  /** The owner fields of a directory command that starts a workflow. */
  ownership(): { readonly node: number; readonly now: number; readonly lockPeriod: number };
  /** A linearizable read of a shard. */
  shardRead(group: number, read: ShardRead): Promise<ShardReadReply>;
  /** Runs a shard-level command. @throws if it is rejected or times out */
  shardCommand(group: number, command: ShardCommand): Promise<ShardReply>;
  /** The hash of an encoded key in a keyspace, `null` when there is no such keyspace. */
  hashOf(keyspace: number, key: Uint8Array): KeyHash | null;
  /** Whether any node has the code of a keyspace, or of a group under its name in a backup. */
  isBound(keyspace: string): boolean;
  /** Registers a keyspace if necessary, and waits until it is serving. @throws `NO_LEADER` */
  register(keyspace: KeyspaceDescription): Promise<void>;
  /** Removes a keyspace and its data, as `deregisterKeyspace` does. */
  deregister(keyspace: string): Promise<void>;
  /** Adds a consensus group with its saved settings. @throws `ALREADY_ADDED` */
  addGroup(name: string, saved: KeyspaceDescription): Promise<void>;
  /** Adds the indexes that a keyspace lacks, without waiting for their builds. */
  addIndexes(keyspace: string, indexes: readonly IndexDefinition[]): Promise<void>;
  /** Enforces a restored keyspace's new unique indexes, and waits until they are ready. */
  completeIndexes(keyspace: string): Promise<void>;
  /** Writes backup entries in one transaction. @throws `UNIQUE_VIOLATION` */
  commitEntries(
    keyspace: { readonly name: string; readonly number: number; readonly owner?: string },
    entries: readonly { readonly key: Key; readonly bytes: Uint8Array }[],
    signal: AbortSignal | undefined,
  ): Promise<void>;
  /** Whether this release has a built-in module, in that version or a later one. */
  canHost(builtIn: BuiltInId): boolean;
  /** Applies the `jobCounter` of a keyspace's module. Undefined if the key cannot be read. */
  countJobs(keyspace: string): Promise<{ total: number; leased: number } | undefined>;
  /** Waits until the reachable members know which keyspaces are held. Returns those on 0.5.0. */
  spreadHolds(): Promise<number[]>;
  /** The `restoreMarker` of a keyspace's module, if this node knows the module. */
  restoreMarker(keyspace: string): string | undefined;
  /** Whether any member's model for a keyspace has `upgrade`. */
  hasUpgrade(keyspace: string): boolean;
  /** A keyspace's module, if this node knows it. */
  moduleOf(keyspace: string): ValuePerKey | undefined;
  /** Reads a stored value from the shard that owns the key. */
  value(keyspace: string, key: Key): Promise<{ value: unknown; size: number; shard: string }>;
  /** Like `value`, but transfers only the beginning of its text. `null` for a missing key. */
  preview(keyspace: string, key: Key, options: PreviewOptions): Promise<ValuePreview | null>;
  shards(keyspace: string): Promise<readonly ShardInformation[]>;
  /** About `limit` keys, starting at hash `from`. `next` is the next page's cursor. */
  keys(
    keyspace: string,
    from: number,
    limit: number,
  ): Promise<{ readonly keys: readonly unknown[]; readonly next: number }>;
  /** One page of an ordered keyspace's keys, as `Keyspace.list` returns it. */
  orderedKeys(
    keyspace: string,
    options: {
      readonly prefix: KeyPrefix | undefined;
      readonly cursor: string | undefined;
      readonly limit: number;
    },
  ): Promise<{ readonly keys: readonly unknown[]; readonly cursor: string | null }>;
  command(keyspace: string, key: Key, argument: unknown, id?: string): Promise<unknown>;
  query(keyspace: string, key: Key, argument: unknown): Promise<unknown>;
  /** @throws `CLOSED` or the storage error if the node no longer receives cluster updates */
  checkFollows(): void;
}
