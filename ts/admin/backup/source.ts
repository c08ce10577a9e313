/** The cluster side of a backup. */

import {
  type BackupSource,
  type ChunkBatch,
  type ClusterDescription,
  describeKeyspace,
  type OpenedRange,
  type Registration,
  type ScannedKeyspace,
  type ScannedSnapshot,
  type SnapshotSource,
  type SourceKeyspace,
} from "../../backup/ports.ts";
import type { Omission } from "../../backup/types.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { declarationsOf } from "../../base/indexes/definition.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS, HASH_END } from "../../base/limits.ts";
import { DIRECTORY_NAME } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import {
  OBSTACLE,
  ShardsUnavailable,
  type SnapshotCoordinator,
} from "../../cluster/snapshots/coordinator.ts";
import { findKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import { keyspaceViews } from "../status/overview.ts";
import { describeGroups, findRegistered, syncDirectory, syncFleet } from "./groups.ts";
import { outsideRestores } from "./holds.ts";
import { ClusterIdStore } from "./id-store.ts";
import {
  coordinatorOf,
  leaderOf,
  noCode,
  parseScanId,
  splitOffAt,
  toOpenedRange,
} from "./leaders.ts";

/** How long an optional keyspace must be unreadable to be left out. A failover is faster. */
const OMISSION_WAIT_MS = 3_000;

/** Takes snapshots and scans them, retrying while shards or leaders change. */
export class ClusterSource implements BackupSource {
  readonly snapshots: SnapshotSource;
  readonly ids: ClusterIdStore;
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  /** `signal` cancels waits for a shard. */
  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
    const coordinator = coordinatorOf(ports, "backup");
    const snapshots: SnapshotSource = {
      take: (keyspaces) => this.take(coordinator, keyspaces),
      renew: (handle) => coordinator.renew(handle),
      release: (handle) => coordinator.release(handle),
    };
    this.snapshots = outsideRestores(ports, snapshots, signal);
    this.ids = new ClusterIdStore(ports, signal);
  }

  async describe(): Promise<ClusterDescription> {
    const { ports } = this;
    await syncFleet(ports);
    // A cluster that only has consensus groups needs no `RaftKV.init`.
    const own =
      ports.fleet().groups.get(DIRECTORY_NAME) === undefined ? [] : await this.describeKeyspaces();
    const { groups, omitted } = describeGroups(ports);
    const { clusterId, restorePoints } = ports.fleet();
    return {
      clusterName: ports.clusterName,
      clusterId,
      keyspaces: [...own, ...groups],
      needsCut: true,
      ...(omitted.length > 0 && { omitted }),
      ...(restorePoints && { writesPoints: true }),
      servesIds: true,
    };
  }

  private async describeKeyspaces(): Promise<SourceKeyspace[]> {
    const { ports } = this;
    ports.checkInitialized();
    await syncDirectory(ports);
    return keyspaceViews(ports.directory()).map(({ name, policy, replicas }) => {
      const { number, settings, shards: entries } = findKeyspace(ports, name);
      const shards = entries.map(({ name, start, end }) => ({ name, start, end }));
      const stored = settings.indexes?.indexes ?? [];
      const indexes = stored.length === 0 ? undefined : declarationsOf(stored);
      return {
        ...describeKeyspace({ ...settings, name, policy, replicas, indexes }),
        number,
        shards,
        ...(settings.wasImported && { wasImported: true }),
      };
    });
  }

  async open(keyspace: Registration, from: number): Promise<OpenedRange> {
    if (!Number.isInteger(from) || from < 0 || from >= HASH_END) {
      throw new RaftKVError("INVALID_ARGUMENT", `${from} is not a valid hash`);
    }
    const { ports } = this;
    return this.retry(async () => {
      ports.checkFollows();
      const shards = routedShards(findRegistered(ports, keyspace, "backup"));
      const shard = shards.find((known) => known.start <= from && from < known.end);
      if (shard === undefined) throw noLeader(keyspace, keyspace.name);
      const range = await this.scan(keyspace, shard, from).catch((error) => {
        const other = splitOffAt(ports, keyspace.name, from, shard);
        if (other === undefined) throw error;
        return this.scan(keyspace, other, from).catch(() => Promise.reject(error));
      });
      // A shard that was recovered from before its split has stale copies of its neighbour's keys.
      return { ...range, end: Math.min(range.end, shard.end) };
    });
  }

  async next(reading: string, pieces = 1): Promise<ChunkBatch | null> {
    return this.ports.snapshots.views.next(...parseScanId(reading), pieces);
  }

  async close(reading: string): Promise<void> {
    await this.ports.snapshots.views.closeScan(...parseScanId(reading));
  }

  private async scan(
    keyspace: Registration,
    shard: { readonly name: string; readonly group: number },
    from: number,
  ): Promise<OpenedRange> {
    const { ports } = this;
    const leader = await leaderOf(ports, shard);
    if (leader === 0) throw noLeader(keyspace, shard.name);
    const scan = await ports.snapshots.scan(leader, shard.group, from);
    return toOpenedRange(ports, leader, shard.name, scan);
  }

  private async take(
    coordinator: SnapshotCoordinator,
    keyspaces: readonly ScannedKeyspace[],
  ): Promise<ScannedSnapshot> {
    const omissions = new Omissions(keyspaces, (name) => this.ports.isBound(name));
    const { ranges, ...handle } = await this.retry(() =>
      coordinator.openScans(omissions.remaining).catch((error: unknown) => {
        omissions.record(error);
        throw error;
      }),
    );
    const opened = ranges.map(({ shard: { node, name, keyspace }, scan }) => {
      return { ...toOpenedRange(this.ports, node, name, scan), keyspace };
    });
    return { ...handle, ranges: opened, omitted: omissions.omitted };
  }

  private async retry<T>(attempt: () => Promise<T>): Promise<T> {
    for (const deadline = new Deadline(BACKUP_OWNER_WAIT_MS); ;) {
      try {
        return await attempt();
      } catch (error) {
        if (!(error instanceof RaftKVError) || error.action !== "retry") throw error;
        if (deadline.isOver()) throw this.explain(error);
      }
      await pause(BACKUP_OWNER_POLL_MS, this.signal);
      this.signal?.throwIfAborted();
    }
  }

  private explain({ code, keyspace, shard, message }: RaftKVError): RaftKVError {
    if (shard !== undefined && keyspace !== undefined && !this.ports.isBound(keyspace))
      return noCode(keyspace);
    const advice = shard === undefined ? "Try again later" : `${SEE_LOST_SHARD} if this persists`;
    const details = { keyspace, shard, outcome: "not applied" } as const;
    return new RaftKVError(code, `${message}. ${advice}`, details);
  }
}

/** Leaves out the optional keyspaces that stay unreadable over the attempts at a snapshot. */
class Omissions {
  readonly omitted: Omission[] = [];
  remaining: readonly ScannedKeyspace[];
  private readonly isBound: (keyspace: string) => boolean;
  /** By keyspace, the time since it has been unreadable. */
  private failing = new Map<string, Deadline>();

  constructor(keyspaces: readonly ScannedKeyspace[], isBound: (keyspace: string) => boolean) {
    this.remaining = keyspaces;
    this.isBound = isBound;
  }

  /** Takes the error of an attempt. */
  record(error: unknown): void {
    const failing = new Map<string, Deadline>();
    for (const omission of this.lastingObstacles(error)) {
      const deadline = this.failing.get(omission.name) ?? new Deadline(OMISSION_WAIT_MS);
      failing.set(omission.name, deadline);
      const wanted = this.remaining.find(({ name }) => name === omission.name);
      if (!wanted?.isOptional || !deadline.isOver()) continue;
      this.remaining = this.remaining.filter((it) => it !== wanted);
      this.omitted.push(omission);
    }
    this.failing = failing;
  }

  /** Transactions, splits and conversions finish, unless a shard is lost or lacks its module. */
  private lastingObstacles(error: unknown): Omission[] {
    if (error instanceof ShardsUnavailable) {
      const mayStayStuck =
        this.omitted.length > 0 || this.remaining.some(({ name }) => !this.isBound(name));
      return error.obstacles
        .filter(([, kind]) => kind !== "stuck" || mayStayStuck)
        .map(([{ keyspace, name }, kind]) => {
          return { name: keyspace, reason: `${name} cannot be read: ${OBSTACLE[kind]}` };
        });
    }
    const { keyspace: name, message: reason } = error as RaftKVError;
    return name === undefined || this.isBound(name) ? [] : [{ name, reason }];
  }
}

function noLeader({ name: keyspace }: Registration, shard: string): RaftKVError {
  const message = `${shard} cannot be read: ${OBSTACLE.leaderless}`;
  return new RaftKVError("NO_LEADER", message, { keyspace, shard, outcome: "not applied" });
}
