/** The public administration API. */

import { verifyBackup } from "../backup/open.ts";
import { listPoints, type RestorePoint } from "../backup/points/catalog.ts";
import { restoreBackup } from "../backup/restoring/restore.ts";
import { openStorage } from "../backup/storage/open.ts";
import type { BackupOptions, BackupView, RestoreOptions, RestoreView } from "../backup/types.ts";
import { saveBackup } from "../backup/writing/save.ts";
import { scheduler } from "../base/flow/scheduler.ts";
import { HASH_END, KEYS_PAGE, TOP_SHARDS_MAX } from "../base/limits.ts";
import { checkOptions, invalidOption, isRecord, optionError } from "../base/validation.ts";
import { guardArguments } from "../calls/argument-guards.ts";
import { refuse } from "../calls/call.ts";
import type { ScheduleStanding } from "../calls/schedules/status.ts";
import type { RecoveryResult } from "../cluster/recovery/result.ts";
import { checkBackupOptions, checkRestoreOptions, checkStatusOptions } from "./backup/options.ts";
import { ClusterSource } from "./backup/source.ts";
import { ClusterTarget } from "./backup/target.ts";
import { invalidInput, requireString } from "./input.ts";
import { findKeyspace, findLatest } from "./lookup.ts";
import { command, get, type KeysOptions, keys, query } from "./operations/data.ts";
import { type DrainOptions, drain, safeToStop, transferLeader } from "./operations/maintenance.ts";
import { mergeShard, splitShard } from "./operations/resharding.ts";
import { schedules } from "./operations/schedules.ts";
import { finalizeUpgrade } from "./operations/upgrade.ts";
import { verify } from "./operations/verify.ts";
import type { AdminPorts } from "./ports.ts";
import { groups, keyspaceViews, nodes, shardViews, status, top } from "./status/overview.ts";
import { sysdump } from "./status/sysdump.ts";
import type {
  DrainView,
  GroupView,
  Json,
  KeyspaceView,
  KeysView,
  MovedShard,
  NodeView,
  RecoverOptions,
  SafetyView,
  ShardInformation,
  StatusView,
  StoredValue,
  TopView,
  TransferredLeader,
  UpgradeView,
  VerifyView,
} from "./types.ts";

/** `RaftFleet.recoverGroups` of the node. */
export type Recover = (options: RecoverOptions) => Promise<RecoveryResult>;

/**
 * `RaftFleet.admin`: inspects and manages the whole cluster from any node. Each method has a CLI
 * equivalent, and rejects with a `RaftKVError` on failure.
 *
 * @example
 * ```ts
 * const { healthy, problems } = await RaftFleet.admin.status();
 * if (!healthy) console.error(problems.join("\n"));
 * ```
 */
export class AdminFunctions {
  private readonly activePorts: () => AdminPorts;
  private readonly recoverGroups: Recover;

  /** `ports` returns the active node's ports, or throws `NOT_ACTIVE`. */
  constructor(ports: () => AdminPorts, recoverGroups: Recover) {
    this.activePorts = ports;
    this.recoverGroups = recoverGroups;
  }

  /**
   * Summarises the cluster's health.
   *
   * @returns Totals, problems and warnings.
   */
  async status(): Promise<StatusView> {
    return status(await this.ports());
  }

  /**
   * Lists the nodes.
   *
   * @returns All nodes, sorted by zone and name.
   */
  async nodes(): Promise<NodeView[]> {
    return nodes(await this.ports());
  }

  /**
   * Lists the consensus groups and shards. Shards that share a Raft group have the same `sharedGroup`.
   *
   * @returns System groups first, then application groups and shards, sorted by name.
   */
  async groups(): Promise<GroupView[]> {
    return groups(await this.ports());
  }

  /**
   * Lists the keyspaces.
   *
   * @returns All keyspaces, sorted by name.
   * @throws `NOT_ACTIVE` before `RaftKV.init`.
   */
  async keyspaces(): Promise<KeyspaceView[]> {
    const ports = await this.ports();
    ports.checkInitialized();
    return keyspaceViews(ports.directory());
  }

  /**
   * Lists a keyspace's shards.
   *
   * @param keyspace - The keyspace name.
   * @returns The shards in hash order.
   * @throws `NO_SUCH_KEYSPACE` if the keyspace does not exist.
   */
  async shards(keyspace: string): Promise<readonly ShardInformation[]> {
    const ports = await this.ports();
    const { name } = await findLatest(findKeyspace, ports, requireString("keyspace", keyspace));
    return shardViews(ports, name);
  }

  /**
   * Lists the schedules in a keyspace.
   *
   * @param keyspace - The name passed to `openSchedules`.
   * @returns Each schedule's next, current and last run.
   * @throws `NO_SUCH_KEYSPACE` if the keyspace does not exist.
   * @throws `INVALID_ARGUMENT` if it holds values other than schedules.
   */
  async schedules(keyspace: string): Promise<ScheduleStanding[]> {
    return schedules(await this.ports(), requireString("keyspace", keyspace));
  }

  /**
   * Lists the busiest shards.
   *
   * @param limit - The maximum number of shards. Default 20.
   * @returns The shards in descending order of load.
   */
  async top(limit = 20): Promise<TopView> {
    return top(await this.ports(), requireInteger("limit", limit, 1, TOP_SHARDS_MAX));
  }

  /**
   * Transfers a group's leadership to a voter, which stays the preferred leader while it is a
   * voter. The transfer waits until that node has bound the group's code.
   *
   * A shard that shares its Raft group is first copied into a group of its own, so that the other
   * shards keep their leader. The name of a shared group moves them all, without a copy.
   *
   * @param group - The name of a consensus group, shard or shared group.
   * @param node - A node name or address.
   * @returns The group and its new leader, once the transfer is complete.
   * @throws `NOT_FOUND` if the group or node does not exist.
   * @throws `INVALID_ARGUMENT` if the node is not a voter or is unreachable.
   * @throws `TIMEOUT` if the transfer is still in progress.
   */
  async transferLeader(group: string, node: string): Promise<TransferredLeader> {
    return transferLeader(
      await this.ports(),
      requireString("group", group),
      requireString("node", node),
    );
  }

  /**
   * Moves all voters and leaders off a node so that it can be stopped. The node keeps serving its
   * callers. Activating it again cancels the drain. A group whose code only this node has moves
   * once another node binds that code.
   *
   * @param node - A node name or address.
   * @param options - Whether to wait for, undo or only follow the drain.
   * @returns The drain's progress.
   * @throws `NOT_FOUND` if the node does not exist.
   * @throws `INVALID_ARGUMENT` if no other node could take over.
   * @throws `TIMEOUT` if the drain is still in progress.
   * @throws `ABORTED` if the drain is undone while this call waits for or follows it.
   */
  async drain(node: string, options: DrainOptions = {}): Promise<DrainView> {
    checkOptions(options, ["wait", "undo", "follow"], "option of drain");
    for (const [name, flag] of Object.entries(options)) {
      if (typeof (flag ?? false) !== "boolean") throw invalidOption(name, flag, "true or false");
    }
    return drain(await this.ports(), requireString("node", node), options);
  }

  /**
   * Checks whether every group stays available if a node stops.
   *
   * @param node - A node name or address.
   * @returns The verdict, with a reason for each group at risk.
   * @throws `NOT_FOUND` if the node does not exist.
   */
  async safeToStop(node: string): Promise<SafetyView> {
    return safeToStop(await this.ports(), requireString("node", node));
  }

  /**
   * Raises the cluster's feature level now, instead of a day after the last member was upgraded.
   * If the members' release has a new level, that rules out a rollback for good.
   *
   * @returns The level, and whether a rollback is still possible.
   * @throws `UPGRADE_REQUIRED` if a member, reachable or not, lacks the level.
   */
  async finalizeUpgrade(): Promise<UpgradeView> {
    return finalizeUpgrade(await this.ports());
  }

  /**
   * Splits a shard at the midpoint of its hash range. The keyspace's policy still applies and
   * merges small shards again unless `minShards` prevents it.
   *
   * @param shard - The shard name.
   * @returns The names of both halves, once the split is complete.
   * @throws `NO_SUCH_SHARD` if the shard does not exist.
   * @throws `SHARD_BUSY` if it is being split or merged, or too many transfers are running.
   * @throws `SPLIT_IMPOSSIBLE` if it has a single key, or the keyspace is at `maxShards`.
   * @throws `TIMEOUT` if the split is still in progress.
   */
  async split(shard: string): Promise<MovedShard> {
    return splitShard(await this.ports(), requireString("shard", shard));
  }

  /**
   * Merges a shard into its left neighbour. The keyspace's policy still applies and splits the
   * result again if it is too large.
   *
   * @param shard - The shard name.
   * @returns The names of the removed and the remaining shard, once the merge is complete.
   * @throws `NO_SUCH_SHARD`, `SHARD_BUSY` or `TIMEOUT`, as `split` does.
   * @throws `MERGE_IMPOSSIBLE` for a keyspace's first shard, or at `minShards`.
   */
  async merge(shard: string): Promise<MovedShard> {
    return mergeShard(await this.ports(), requireString("shard", shard));
  }

  /**
   * Compares the checksums of each group's replicas at the same log index. This scans every
   * replica's state and snapshot. Divergence is handled by the periodic comparisons, which emit
   * `replicaDivergence`.
   *
   * @param group - One shard or group. Default: all shards and application groups.
   * @returns The checksums and the verdict for each group.
   * @throws `NOT_FOUND` if the group does not exist.
   */
  async verify(group?: string): Promise<VerifyView> {
    return verify(
      await this.ports(),
      group === undefined ? undefined : requireString("group", group),
    );
  }

  /**
   * Reads a stored value without calling the keyspace's module.
   *
   * @param keyspace - The keyspace name.
   * @param key - The key as JSON.
   * @returns The value as JSON, with its size and shard.
   * @throws `NO_SUCH_KEYSPACE` if the keyspace does not exist.
   */
  async get(keyspace: string, key: Json): Promise<StoredValue> {
    return get(await this.ports(), requireString("keyspace", keyspace), key);
  }

  /**
   * Runs the module's command on a key.
   *
   * @param keyspace - The keyspace name.
   * @param key - The key as JSON.
   * @param argument - The command's argument as JSON.
   * @param options - An idempotency key, as for `RaftKV.command`.
   * @returns The command's result as JSON.
   * @throws The same errors as `RaftKV.command`.
   */
  async command(
    keyspace: string,
    key: Json,
    argument?: Json,
    options?: { readonly id?: string | undefined },
  ): Promise<Json> {
    const { id, ...others } = isRecord(options) ? options : {};
    if (
      options != null &&
      !(isRecord(options) && Object.values(others).every((it) => it === undefined))
    ) {
      const usage = "admin.command(keyspace, key, argument, { id })";
      throw optionError(
        `${usage} takes no other options. For a timeout or retries, call RaftKV.command().`,
      );
    }
    try {
      // Submit synchronously, to preserve call order and capture the argument's current value.
      return await command(
        this.activePorts(),
        requireString("keyspace", keyspace),
        key,
        argument,
        id,
      );
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Runs the module's query on a key.
   *
   * @param keyspace - The keyspace name.
   * @param key - The key as JSON.
   * @param argument - The query's argument as JSON.
   * @returns The query's result as JSON.
   * @throws The same errors as `RaftKV.query`.
   */
  async query(keyspace: string, key: Json, argument?: Json): Promise<Json> {
    return query(await this.ports(), requireString("keyspace", keyspace), key, argument);
  }

  /**
   * Lists one page of keys in hash order.
   *
   * @param keyspace - The keyspace name.
   * @param options - The cursor and page size.
   * @returns The keys as JSON, and the cursor of the next page.
   * @throws `NO_SUCH_KEYSPACE` if the keyspace does not exist.
   */
  async keys(keyspace: string, options: KeysOptions = {}): Promise<KeysView> {
    checkOptions(options, ["from", "limit"], "option of keys");
    return keys(await this.ports(), requireString("keyspace", keyspace), {
      from: requireInteger("from", options.from ?? 0, 0, HASH_END),
      limit: requireInteger("limit", options.limit ?? KEYS_PAGE, 1, KEYS_PAGE),
    });
  }

  /**
   * Writes an online backup to a directory or to S3. It shows one moment, with every write
   * acknowledged before the backup began and no partial transaction. Consensus groups, index definitions
   * and idempotency keys are included.
   *
   * @param directory - A new or empty directory, or `s3://bucket/prefix`. The backup appears there
   *   only when complete.
   * @param options - Keyspace selection, lost shards, progress and cancellation.
   * @returns The backup's manifest.
   * @throws `INVALID_ARGUMENT` if the location is not empty, or is another kind of URL.
   * @throws `NOT_FOUND` if an S3 location is given and the AWS SDK is not installed.
   * @throws `NO_SUCH_KEYSPACE` if a keyspace does not exist or is removed during the backup.
   * @throws `BACKUP_FAILED` if the files cannot be written, or nodes keep failing meanwhile.
   * @throws `NO_LEADER` if a shard stays without a leader.
   * @throws `DATA_CLONE` if a value exceeds 1 GiB.
   * @throws `NO_SUCH_SHARD` if `lost` names an unknown shard.
   * @throws `BACKUP_DAMAGED` if the backup in `lostFrom` is damaged.
   * @throws `NOT_ACTIVE` until `RaftKV.init` has finished.
   * @throws `ABORTED` if the signal is aborted.
   */
  async backup(directory: string, options: BackupOptions = {}): Promise<BackupView> {
    const given = checkBackupOptions(options);
    return saveBackup(
      new ClusterSource(await this.ports(), given.signal),
      requireString("directory", directory),
      given,
    );
  }

  /**
   * Verifies every byte of a backup. Needs no cluster or active node.
   *
   * @param directory - The backup's directory, or `s3://bucket/prefix`.
   * @param options - Progress, cancellation, and the time of a restore point other than the newest.
   * @returns The backup's manifest.
   * @throws `BACKUP_DAMAGED`, naming the file and the damage.
   * @throws `BACKUP_FAILED` if the files cannot be read.
   */
  async backupStatus(
    directory: string,
    options: Pick<RestoreOptions, "onProgress" | "signal" | "time"> = {},
  ): Promise<BackupView> {
    const given = checkStatusOptions(options);
    return verifyBackup(requireString("directory", directory), given);
  }

  /**
   * Lists the restore points that the `backup` option has written. Needs no cluster or active node.
   *
   * @param location - A directory or `s3://bucket/prefix`.
   * @returns The points, cluster by cluster and oldest first. Pass one's `location` and `time` to `restore`.
   * @throws `BACKUP_FAILED` if the location cannot be read.
   */
  async restorePoints(location: string): Promise<RestorePoint[]> {
    const storage = await openStorage(requireString("location", location));
    return listPoints(storage).finally(() => storage.close());
  }

  /**
   * Verifies a backup, then restores it into this cluster, whose nodes and shards may differ.
   * Missing keyspaces are registered with their saved policy and options. No commands or hooks run.
   * Keys that already have the same value count as restored, so an interrupted restore can be
   * repeated. The keyspaces' jobs, schedules, alarms and hooks wait until it has finished.
   *
   * @param directory - The backup's directory, or `s3://bucket/prefix`.
   * @param options - What to restore and how, progress and cancellation. With `exact`, keys that the
   *   backup lacks are deleted.
   * @returns The clusters, the point, key counts for each keyspace, and what was left alone. With
   *   `dryRun`, they say what would happen.
   * @throws `BACKUP_DAMAGED` or `BACKUP_FAILED`, as `backupStatus` does.
   * @throws `RESTORE_CONFLICT` if a key has a different value and `overwrite` is not set, if a queue
   *   has changed and `exact` is not set, or if its jobs keep running. This is checked before writing.
   * @throws `MODULE_NOT_BOUND` if no node has a keyspace's code.
   * @throws `UNIQUE_VIOLATION` if a unique index refuses a saved key. This is checked before writing.
   * @throws `INVALID_ARGUMENT` if an option does not suit a built-in part, or if it is unclear which
   *   cluster or keyspaces are meant. The message names the choices.
   * @throws `NO_SUCH_KEYSPACE` if a keyspace is removed during the restore.
   * @throws `NO_LEADER` if a shard stays without a leader.
   * @throws `ABORTED` if the signal is aborted.
   */
  async restore(directory: string, options: RestoreOptions = {}): Promise<RestoreView> {
    const given = checkRestoreOptions(options);
    return restoreBackup(
      requireString("directory", directory),
      new ClusterTarget(await this.ports(), given.signal),
      given,
    );
  }

  /**
   * Resumes the jobs, schedules, alarms and hooks that wait for an interrupted restore or import,
   * although some of their data may be missing. Call it only when neither is running.
   *
   * @returns The names of the keyspaces that were waiting.
   * @throws `NO_LEADER` if the directory or a queue's shard stays without a leader.
   */
  async abandonRestore(): Promise<string[]> {
    return new ClusterTarget(await this.ports()).abandon();
  }

  /**
   * Recovers the cluster after the permanent loss of nodes.
   *
   * @param options - As for `RaftFleet.recoverGroups`, but the `node-` prefix is optional.
   * @returns The dropped nodes and the outcome for each affected group.
   * @throws The same errors as `RaftFleet.recoverGroups`.
   */
  async recover(options: RecoverOptions): Promise<RecoveryResult> {
    const { lostNodes } = Object(options) as { readonly lostNodes?: unknown };
    if (!Array.isArray(lostNodes)) return this.recoverGroups(options);
    const withPrefix = (name: unknown) =>
      typeof name === "string" && !name.startsWith("node-") ? `node-${name}` : name;
    return this.recoverGroups({ ...options, lostNodes: lostNodes.map(withPrefix) as string[] });
  }

  /**
   * Collects diagnostics. The dump contains no keys, values or secrets.
   *
   * @returns State, settings, statistics and recent log messages of all reachable nodes.
   */
  async sysdump(): Promise<Json> {
    return sysdump(await this.ports());
  }

  /** Many calls resolve without I/O, so yield in case the application polls in a loop. */
  private ports(): AdminPorts | Promise<AdminPorts> {
    return scheduler.yieldIfDue()?.then(this.activePorts) ?? this.activePorts();
  }
}

guardArguments(AdminFunctions, "admin", {
  status: "",
  nodes: "",
  groups: "",
  keyspaces: "",
  shards: "keyspace",
  schedules: "keyspace",
  top: "limit",
  transferLeader: "group, node",
  drain: "node, options",
  safeToStop: { takes: "node", remedy: "Check and stop one node at a time." },
  finalizeUpgrade: { takes: "", remedy: "It always enables the newest level." },
  split: { takes: "shard", remedy: "The split point is chosen automatically." },
  merge: { takes: "shard", remedy: "The neighbouring shard is chosen automatically." },
  verify: "group",
  get: "keyspace, key",
  command: "keyspace, key, argument, options",
  query: {
    takes: "keyspace, key, argument",
    remedy: "For a timeout or a stale read, call RaftKV.query().",
  },
  keys: "keyspace, options",
  backup: "directory, options",
  backupStatus: "directory, options",
  restorePoints: { takes: "location", remedy: "Filter the result to select points." },
  restore: "directory, options",
  abandonRestore: "",
  recover: "options",
  sysdump: "",
});

function requireInteger(name: string, value: unknown, min: number, max: number): number {
  if (Number.isInteger(value) && (value as number) >= min && (value as number) <= max) {
    return value as number;
  }
  throw invalidInput(`${name} must be an integer from ${min} to ${max}`);
}
