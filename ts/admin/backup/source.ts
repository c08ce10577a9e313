/** The cluster side of a backup. */
import {
  type BackupSource,
  type ChunkBatch,
  type ClusterDescription,
  describeKeyspace,
  type OpenedRange,
  type Registration,
} from "../../backup/ports.ts";
import { emptyReport } from "../../directory/commands.ts";
import { shardName } from "../../directory/state.ts";
import { RaftKVError } from "../../errors.ts";
import { SEE_LOST_SHARD } from "../../fleet/lost-nodes.ts";
import { groupById, holdersOf } from "../../fleet/state.ts";
import { Deadline, pause } from "../../flow/deadline.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS, HASH_END } from "../../limits.ts";
import { findKeyspace, findRegistered } from "../lookup.ts";
import { keyspaceViews } from "../overview.ts";
import type { AdminPorts } from "../ports.ts";

/** Finds the leader of each hash range and scans it, retrying while shards or leaders change. */
export class ClusterSource implements BackupSource {
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  /** `signal` cancels waits for a shard. */
  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
  }

  async describe(): Promise<ClusterDescription> {
    const { ports } = this;
    // Keyspaces come from the local directory replica. A no-op command brings it up to date.
    ports.checkInitialized();
    await ports.directoryCommand(emptyReport(Date.now()));
    const keyspaces = keyspaceViews(ports.directory()).map(({ name, policy, replicas }) => {
      const { number, settings, shards: entries } = findKeyspace(ports, name);
      const shards = entries.map(({ name, start, end }) => ({ name, start, end }));
      return { ...describeKeyspace({ ...settings, name, policy, replicas }), number, shards };
    });
    const { clusterId } = ports.fleet();
    return { clusterName: ports.clusterName, clusterId, keyspaces };
  }

  async open(keyspace: Registration, from: number): Promise<OpenedRange> {
    if (!Number.isInteger(from) || from < 0 || from >= HASH_END) {
      throw new RaftKVError("INVALID_ARGUMENT", `${from} is not a valid hash`);
    }
    const { ports } = this;
    const deadline = new Deadline(BACKUP_OWNER_WAIT_MS);
    for (;;) {
      ports.checkFollows();
      const { shards } = findRegistered(ports, keyspace, "backup");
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
          if (!ports.isBound(keyspace.name)) throw noCode(keyspace);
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
    return this.ports.readings.next(node, number, pieces);
  }

  async close(reading: string): Promise<void> {
    const [node, number] = parseScanId(reading);
    await this.ports.readings.close(node, number);
  }

  private async begin(shard: string, group: number, from: number): Promise<OpenedRange> {
    const { ports } = this;
    // A recovered fleet may have reused the group ID.
    if (groupById(ports.fleet(), group)?.name !== shard) throw noLeader(shard);
    const leader = await this.leaderOf(group);
    if (leader === 0) throw noLeader(shard);
    const begun = await ports.readings.begin(leader, group, from);
    const reading = `${leader}:${begun.reading}`;
    const at = new Date(begun.at).toISOString();
    return { ...begun, reading, at, node: ports.nameOf(leader), shard };
  }

  /**
   * Returns 0 if there is none. `ports.leader` omits leaders that lack the code, so also query the
   * replicas.
   */
  private async leaderOf(group: number): Promise<number> {
    const { ports } = this;
    const leader = await ports.leader(group);
    if (leader !== 0) return leader;
    const holders = holdersOf(ports.fleet(), group).filter(
      (node) => !ports.unreachable().has(node),
    );
    return (await ports.reports.quorumsOf(holders, [group])).get(group)?.leader ?? 0;
  }
}

function parseScanId(reading: string): [node: number, number: number] {
  const [node, number] = reading.split(":").map(Number);
  if (!Number.isSafeInteger(node) || !Number.isSafeInteger(number)) {
    throw new RaftKVError("INVALID_ARGUMENT", `${JSON.stringify(reading)} is not a valid scan ID`);
  }
  return [node as number, number as number];
}

function noLeader(shard: string): RaftKVError {
  const message = `${shard} currently has no leader`;
  return new RaftKVError("NO_LEADER", message, { shard, outcome: "not applied" });
}

function noCode({ name }: Registration): RaftKVError {
  const message = `no node has opened the keyspace ${name}: open it, deregister it, or back up the other keyspaces by name`;
  return new RaftKVError("NO_LEADER", message, { keyspace: name, outcome: "not applied" });
}
