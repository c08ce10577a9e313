/** Routes the reads and writes of commands' idempotency keys to the shards that own them. */

import { isSavedGroup } from "../../backup/group-names.ts";
import type { IdPage, IdQuery, IdStore } from "../../backup/id-store.ts";
import type { Registration } from "../../backup/ports.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS } from "../../base/limits.ts";
import type { DirectoryShard, KeyspaceEntry } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import type { CommandId } from "../../shard/protocol/command-id.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { AdminPorts } from "../ports.ts";
import { findRegistered } from "./groups.ts";
import { checkedOwner } from "./holds.ts";
import { historyOf, leaderOf, splitOffAt } from "./leaders.ts";

/** Follows splits, merges and failovers, for a bounded time per call. */
export class ClusterIdStore implements IdStore {
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
  }

  list(keyspace: Registration, query: IdQuery): Promise<IdPage> {
    return this.retry(keyspace, "backup", (entry) => {
      const shard = ownerOf(entry, query.start);
      return this.listShard(entry, shard, query).catch((error: unknown) => {
        const other = splitOffAt(this.ports, entry.name, query.start, shard);
        if (other === undefined) throw error;
        return this.listShard(entry, { ...shard, ...other }, query);
      });
    });
  }

  private async listShard(
    entry: KeyspaceEntry,
    shard: DirectoryShard,
    query: IdQuery,
  ): Promise<IdPage> {
    const { ports } = this;
    const { start, upTo = Number.MAX_SAFE_INTEGER } = query;
    const { group } = shard;
    // Another shard numbers its segments differently, so the range starts over.
    const resume = query.resume?.group === group ? query.resume : undefined;
    const after = query.after?.history === historyOf(ports, entry) ? query.after.version : 0;
    const limit = Math.min(resume?.end ?? query.end, shard.end);
    const wanted = { group, start, end: limit, after, upTo, segment: resume?.segment ?? 0 };
    const page = await ports.shardIds.list(await this.leaderOf(shard), wanted);
    if (!contains(page, start)) throw moving(entry);
    const { ids, next: segment } = page;
    const end = Math.min(limit, page.end);
    if (segment !== 0) return { ids, next: { ...query, resume: { group, end, segment } } };
    return { ids, next: end < query.end ? { ...query, start: end, resume: undefined } : null };
  }

  write(keyspace: Registration, ids: readonly CommandId[]): Promise<void> {
    const { ports } = this;
    let left = ids;
    return this.retry(keyspace, "restore", async (entry) => {
      let hashed = left.map((id) => {
        const hash = isSavedGroup(entry.name) ? 0 : ports.hashOf(entry.number, id[0])?.hash;
        if (hash === undefined) throw moving(keyspace);
        return { id, hash };
      });
      const write = async (shard: DirectoryShard) => {
        const own = hashed.filter(({ hash }) => contains(shard, hash)).map(({ id }) => id);
        if (own.length === 0) return;
        const request = { group: shard.group, owner: await checkedOwner(ports, keyspace) };
        const owned = await ports.shardIds.write(await this.leaderOf(shard), request, own);
        hashed = hashed.filter(({ hash }) => !contains(shard, hash) || !contains(owned, hash));
        left = hashed.map(({ id }) => id);
      };
      for (const shard of routedShards(entry)) await write(shard);
      if (left.length > 0) throw moving(keyspace);
    });
  }

  private async leaderOf(shard: DirectoryShard): Promise<number> {
    const leader = await leaderOf(this.ports, shard);
    if (leader !== 0) return leader;
    throw new RaftKVError("NO_LEADER", `${shard.name} has no leader`, { shard: shard.name });
  }

  private async retry<T>(
    keyspace: Registration,
    work: "backup" | "restore",
    attempt: (entry: KeyspaceEntry) => Promise<T>,
  ): Promise<T> {
    for (const deadline = new Deadline(BACKUP_OWNER_WAIT_MS); ;) {
      this.signal?.throwIfAborted();
      this.ports.checkFollows();
      try {
        return await attempt(findRegistered(this.ports, keyspace, work));
      } catch (error) {
        if (!(error instanceof RaftKVError) || error.action !== "retry" || deadline.isOver())
          throw error;
      }
      await pause(BACKUP_OWNER_POLL_MS);
    }
  }
}

function ownerOf(keyspace: KeyspaceEntry, hash: number): DirectoryShard {
  const shard = routedShards(keyspace).find((it) => contains(it, hash));
  if (shard === undefined) throw moving(keyspace);
  return shard;
}

function contains({ start, end }: HashRange, hash: number): boolean {
  return start <= hash && hash < end;
}

function moving({ name }: Registration): RaftKVError {
  const message = `keys of ${name} are moving between shards; try again later`;
  return new RaftKVError("NO_LEADER", message, { keyspace: name });
}
