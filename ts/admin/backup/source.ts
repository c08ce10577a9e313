/** The cluster side of a backup. */

import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { declarationsOf } from "../../base/indexes/definition.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS, HASH_END } from "../../base/limits.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import { DIRECTORY_NAME, shardName } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import {
  type BackupSource,
  type ChunkBatch,
  type ClusterDescription,
  type CutSource,
  describeKeyspace,
  type OpenedRange,
  type Registration,
  type SourceKeyspace,
} from "../backup-file/ports.ts";
import { findKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import { keyspaceViews } from "../status/overview.ts";
import { CutCoordinator } from "./cut-coordinator.ts";
import { describeGroups, findRegistered, syncFleet } from "./groups.ts";
import { outsideRestores } from "./holds.ts";
import { ClusterIdStore } from "./id-store.ts";
import { leaderOf, noCode, parseScanId, toOpenedRange } from "./leaders.ts";

/** Finds the leader of each hash range and scans it, retrying while shards or leaders change. */
export class ClusterSource implements BackupSource {
  readonly cuts: CutSource;
  readonly ids: ClusterIdStore;
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  /** `signal` cancels waits for a shard. */
  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
    this.cuts = outsideRestores(ports, new CutCoordinator(ports, signal), signal);
    this.ids = new ClusterIdStore(ports, signal);
  }

  async describe(): Promise<ClusterDescription> {
    const { ports } = this;
    await syncFleet(ports);
    // A cluster that only has consensus groups needs no `RaftKV.init`.
    const own =
      ports.fleet().groups.get(DIRECTORY_NAME) === undefined ? [] : await this.describeKeyspaces();
    const { groups, omitted } = describeGroups(ports);
    const { clusterId } = ports.fleet();
    const needsCut = await ports.mayHaveTransactions();
    return {
      clusterName: ports.clusterName,
      clusterId,
      keyspaces: [...own, ...groups],
      needsCut,
      ...(omitted.length > 0 && { omitted }),
      servesIds: true,
    };
  }

  private async describeKeyspaces(): Promise<SourceKeyspace[]> {
    const { ports } = this;
    // Keyspaces come from the local directory replica. A no-op command brings it up to date.
    ports.checkInitialized();
    await ports.directoryCommand(emptyReport(Date.now()));
    return keyspaceViews(ports.directory()).map(({ name, policy, replicas }) => {
      const { number, settings, shards: entries } = findKeyspace(ports, name);
      const shards = entries.map(({ name, start, end }) => ({ name, start, end }));
      const stored = settings.indexes?.indexes ?? [];
      const indexes = stored.length === 0 ? undefined : declarationsOf(stored);
      return {
        ...describeKeyspace({ ...settings, name, policy, replicas, indexes }),
        number,
        shards,
      };
    });
  }

  async open(keyspace: Registration, from: number, allowsPartial = false): Promise<OpenedRange> {
    if (!Number.isInteger(from) || from < 0 || from >= HASH_END) {
      throw new RaftKVError("INVALID_ARGUMENT", `${from} is not a valid hash`);
    }
    const range = await this.openWithRetries(keyspace, from);
    // Checked after the range is pinned, so it cannot hold part of a transaction.
    if (allowsPartial || !(await this.ports.mayHaveTransactions())) return range;
    await this.close(range.reading).catch(() => undefined);
    const message =
      "this cluster has enabled transactions, which a backup of one shard at a time could split: use the raft-kv CLI of the nodes' release";
    throw new RaftKVError("UPGRADE_REQUIRED", message, { outcome: "not applied" });
  }

  private async openWithRetries(keyspace: Registration, from: number): Promise<OpenedRange> {
    const { ports } = this;
    const deadline = new Deadline(BACKUP_OWNER_WAIT_MS);
    for (;;) {
      ports.checkFollows();
      const shards = routedShards(findRegistered(ports, keyspace, "backup"));
      const shard = shards.find((known) => known.start <= from && from < known.end);
      const name = shard?.start === from ? shard.name : shardName(keyspace.name, from);
      try {
        if (shard === undefined) throw noLeader(keyspace.name);
        const range = await this.begin(shard.name, shard.group, from).catch((error) => {
          // After a recovery, the directory may predate a split.
          const { groups, lost } = ports.fleet();
          const splitOff = groups.get(name);
          if (splitOff === undefined || name === shard.name || lost.size === 0) throw error;
          return this.begin(name, splitOff.id, from).catch(() => Promise.reject(error));
        });
        return { ...range, overlaps: range.end > shard.end };
      } catch (error) {
        const isRetryable = error instanceof RaftKVError && error.action === "retry";
        if (!isRetryable) throw error;
        if (deadline.isOver()) {
          if (!ports.isBound(keyspace.name)) throw noCode(keyspace.name);
          const message = `${name} cannot be read: ${error.message}. ${SEE_LOST_SHARD} if this persists`;
          throw new RaftKVError(error.code, message, { shard: name, outcome: "not applied" });
        }
      }
      await pause(BACKUP_OWNER_POLL_MS);
      this.signal?.throwIfAborted();
    }
  }

  async next(reading: string, pieces = 1): Promise<ChunkBatch | null> {
    const [node, number] = parseScanId(reading);
    return this.ports.backupScans.next(node, number, pieces);
  }

  async close(reading: string): Promise<void> {
    const [node, number] = parseScanId(reading);
    await this.ports.backupScans.close(node, number);
  }

  private async begin(name: string, group: number, from: number): Promise<OpenedRange> {
    const { ports } = this;
    const leader = await leaderOf(ports, { name, group });
    if (leader === 0) throw noLeader(name);
    return toOpenedRange(ports, leader, name, await ports.backupScans.begin(leader, group, from));
  }
}

function noLeader(shard: string): RaftKVError {
  const message = `${shard} currently has no leader`;
  return new RaftKVError("NO_LEADER", message, { shard, outcome: "not applied" });
}
