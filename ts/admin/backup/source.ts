/** The cluster that a backup is made of, seen from one of its nodes. */

import type {
  BackupSource,
  ClusterDescription,
  EntriesPiece,
  NamedRange,
  OpenedRange,
  Registration,
} from "../../backup/ports.ts";
import { Patience } from "../../client/patience.ts";
import { pause } from "../../client/pause.ts";
import { emptyReport } from "../../directory/commands.ts";
import type { DirectoryState, KeyspaceEntry } from "../../directory/state.ts";
import { isPublished } from "../../directory/workflow.ts";
import { RaftKVError } from "../../errors.ts";
import { SEE_LOST_SHARD } from "../../fleet/lost.ts";
import { holdersOf } from "../../fleet/state.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS, HASH_END } from "../../limits.ts";
import { findKeyspace, findRegistered } from "../finding.ts";
import { keyspaceViews } from "../overview.ts";
import type { AdminPorts } from "../ports.ts";

/** See the head of this file. */
export class ClusterSource implements BackupSource {
  private readonly ports: AdminPorts;

  constructor(ports: AdminPorts) {
    this.ports = ports;
  }

  async describe(): Promise<ClusterDescription> {
    const { ports } = this;
    // Nobody is asked for the keyspaces, so what is known of them here has to be up to date.
    ports.checkInitialized();
    await ports.directoryCommand(emptyReport(Date.now()));
    const keyspaces = keyspaceViews(ports.directory()).map(({ name, policy, replicas }) => {
      const entry = findKeyspace(ports, name);
      return {
        name,
        policy,
        replicas,
        number: entry.number,
        shards: rangesOf(ports.directory(), entry),
      };
    });
    const { clusterId } = ports.fleet();
    return { clusterName: ports.clusterName, clusterId, keyspaces };
  }

  async open(keyspace: Registration, from: number): Promise<OpenedRange> {
    if (!Number.isInteger(from) || from < 0 || from >= HASH_END) {
      throw new RaftKVError("INVALID_ARGUMENT", `${from} is no hash`);
    }
    const { ports } = this;
    const patience = new Patience(BACKUP_OWNER_WAIT_MS);
    for (;;) {
      ports.checkFollows();
      const { shards } = findRegistered(ports, keyspace, "backup");
      const shard = shards.find((known) => known.start <= from && from < known.end);
      try {
        if (shard === undefined) throw noLeader(keyspace.name);
        const leader = await this.leaderOf(shard.group);
        if (leader === 0) throw noLeader(shard.name);
        const begun = await ports.readings.begin(leader, shard.group, from);
        const node = ports.nameOf(leader);
        const reading = `${leader}:${begun.reading}`;
        const at = new Date(begun.at).toISOString();
        return { ...begun, reading, at, node, shard: shard.name };
      } catch (error) {
        const passes = error instanceof RaftKVError && error.action === "retry";
        if (!passes) throw error;
        if (patience.isOver()) {
          if (!ports.isBound(keyspace.name)) throw noCode(keyspace);
          throw error.code === "NO_LEADER" ? noLeader((shard ?? keyspace).name) : error;
        }
      }
      await pause(BACKUP_OWNER_POLL_MS);
    }
  }

  async next(reading: string): Promise<EntriesPiece | null> {
    const [node, number] = partsOf(reading);
    return this.ports.readings.next(node, number);
  }

  async close(reading: string): Promise<void> {
    const [node, number] = partsOf(reading);
    await this.ports.readings.close(node, number);
  }

  /** 0: none. Callers are told of no leader that lacks the code. */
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

/** With the shards that splits are making: these may own their ranges before the directory hears of it. */
function rangesOf({ workflows }: DirectoryState, keyspace: KeyspaceEntry): NamedRange[] {
  const ranges = keyspace.shards.map(({ name, start, end }) => ({ name, start, end }));
  for (const split of workflows.values()) {
    if (split.kind !== "split" || split.keyspace !== keyspace.name || isPublished(split)) continue;
    ranges.push({ name: split.receiver.name, start: split.start, end: split.end });
  }
  return ranges;
}

function partsOf(reading: string): [node: number, number: number] {
  const [node, number] = reading.split(":").map(Number);
  if (!Number.isSafeInteger(node) || !Number.isSafeInteger(number)) {
    throw new RaftKVError("INVALID_ARGUMENT", `${JSON.stringify(reading)} names no reading`);
  }
  return [node as number, number as number];
}

function noLeader(shard: string): RaftKVError {
  const message = `no node leads ${shard} at present. ${SEE_LOST_SHARD} if no replica is left`;
  return new RaftKVError("NO_LEADER", message, { shard, outcome: "not applied" });
}

function noCode({ name }: Registration): RaftKVError {
  const message = `no program has opened the keyspace ${name}: open it, deregister it, or save the others by name`;
  return new RaftKVError("NO_LEADER", message, { keyspace: name, outcome: "not applied" });
}
