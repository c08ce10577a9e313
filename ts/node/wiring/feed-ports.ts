/** Connects watches to a node's replicas and to remote leaders. */

import { type Key, writeKey } from "../../base/codec/key.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, pause, within } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { DISK_WAIT_MS, FEED_WAIT_MS, HASH_END } from "../../base/limits.ts";
import { isAccessDenied } from "../../base/roles.ts";
import { type CallSettings, CONVERTING_GROUP, callError, OWN_CALL } from "../../calls/call.ts";
import type { CallOrder } from "../../calls/transactions/call-order.ts";
import type { EntryNotification } from "../../calls/watch/entry-notification.ts";
import { FeedBatch, type FeedPage, readPage } from "../../calls/watch/items.ts";
import type { HeldRange } from "../../calls/watch/start.ts";
import { Tails } from "../../calls/watch/tails.ts";
import type { FeedPorts } from "../../calls/watch/watch.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { groupById, isGroupDeleted } from "../../cluster/placement/state.ts";
import { EncodedResult } from "../../replica/machine/machine.ts";
import { readPresentLocally } from "../../shard/leader/read/present.ts";
import {
  type FeedReply,
  type FeedSelection,
  type PresentRead,
  type ShardRead,
  shardRead,
} from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import type { Gateway, LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { BRIEF_LOOKUP, removalLookup } from "../keyspaces/name-lookups.ts";

/** Poll interval for a remote leader that has promised no change notification. */
const FEED_REMOTE_POLL_MS = 20;

const READ_CALL: CallSettings = { ...OWN_CALL, timeout: 2_000, retry: 1, retryInterval: 50 };
/** Requests only the current end of a feed. */
const HEAD: ShardRead = shardRead.feed({ after: -1, known: 0, bytes: 0 });

/** `undefined` if no leader answered. Its `bytes` are `null` if the leader has no such data. */
type LeaderReply = FeedReply | undefined;

const keyWriter = new Writer(256);
const feeds = new WeakMap<Core, NodeFeeds>();

/** The ports for watching a keyspace on a node. */
export function feedPorts(core: Core, keyspaces: LocalKeyspaces, keyspace: string): FeedPorts {
  return feeds.getOrInsertComputed(core, () => new NodeFeeds(core, keyspaces)).of(keyspace);
}

/** Holds a process's writes to the shards of some hashes, or of all, while a watch starts. */
export function holdWrites(
  { core, keyspaces }: Gateway,
  order: CallOrder,
  keyspace: string,
  hashes: ReadonlySet<number> | null,
): HeldRange[] {
  const entry = keyspaces.directory?.keyspaces.get(keyspace);
  const hashOf = (key: Key) => {
    const number = keyspaces.directory?.keyspaces.get(keyspace)?.number;
    if (number === undefined) return 0;
    keyWriter.reset();
    writeKey(keyWriter, key);
    return core.engine.hashKey(number, keyWriter.bytes.subarray(0, keyWriter.length))?.hash ?? 0;
  };
  const shards = entry?.shards.length ? entry.shards : [{ group: -1, end: HASH_END }];
  const wanted = hashes && [...hashes];
  return shards.flatMap(({ group, end }, at) => {
    const start = shards[at - 1]?.end ?? 0;
    if (wanted?.some((hash) => hash >= start && hash < end) === false) return [];
    return { group, start, end, release: order.holdRange(keyspace, { start, end, hashOf }) };
  });
}

/** Ports for a watch that cannot start: every call throws `reason`. */
export function failingPorts(keyspace: string, reason: unknown): FeedPorts {
  const fail = (): never => {
    throw reason;
  };
  const tails = new Tails({
    head: fail,
    changes: fail,
    more: fail,
    isForgotten: fail,
    exists: fail,
    rewound: fail,
  });
  return {
    keyspace,
    tails,
    number: fail,
    cluster: fail,
    groups: fail,
    head: fail,
    present: fail,
    hashOf: fail,
    missed: fail,
  };
}

/**
 * Reads change feeds from local replicas, or from the leader if the local replica is missing or
 * lagging (after a restart, or on a slow disk). A lagging replica would present old values and
 * changes as current, and then drop its readers' history when it installs a snapshot.
 *
 * A replica can also be ahead of what the leader's queries return. Its changes are therefore held
 * back until the leader has shown the same position, or cannot be reached.
 */
class NodeFeeds {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private readonly tails: Tails;
  /** Requests for feed heads made in the current microtask, by group. */
  private readonly heads = new Map<number, Promise<LeaderReply>>();

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.tails = new Tails({
      head: (group) => this.head(group),
      changes: (group, wanted, notification) => this.changes(group, wanted, notification),
      more: (group, after) =>
        this.isCaughtUp(group)
          ? core.engine.waitForChanges(group, after, FEED_WAIT_MS)
          : pause(FEED_REMOTE_POLL_MS),
      isForgotten: (group) => isGroupDeleted(core.fleet, group),
      exists: (group) => groupById(core.fleet, group)?.state === "active",
      rewound: (group) => groupById(core.fleet, group)?.rewound,
    });
  }

  of(keyspace: string): FeedPorts {
    return {
      keyspace,
      tails: this.tails,
      number: () => this.entry(keyspace).number,
      cluster: () => this.core.fleet.clusterId,
      checkExists: () => {
        const lookup = removalLookup({ core: this.core, keyspaces: this.keyspaces }, keyspace);
        return this.core.lookups.after(lookup, BRIEF_LOOKUP, () => this.entry(keyspace));
      },
      missed: () => this.core.reads.missed(),
      groups: (hash) => this.groups(keyspace, hash),
      head: (group) => this.head(group),
      hashOf: (key) => this.core.engine.hashKey(this.entry(keyspace).number, key)?.hash ?? 0,
      present: (group, ...page) => this.present(group, shardRead.present(...page)),
    };
  }

  private hasReplica(group: number): boolean {
    return this.core.engine.shardSummary(group) !== null;
  }

  /** Whether there is a local replica that is not lagging. */
  private isCaughtUp(group: number): boolean {
    const { engine, host } = this.core;
    if (!this.hasReplica(group)) return false;
    return engine.isCurrent(group) || host.replica(group)?.leading === true;
  }

  private groups(keyspace: string, hash = 0): readonly number[] {
    const shards = routedShards(this.entry(keyspace));
    const groups = shards.map(({ group }) => group);
    const owner = shards.findIndex(({ end }) => hash < end);
    return owner > 0 ? [...groups.slice(owner), ...groups.slice(0, owner)] : groups;
  }

  private entry(keyspace: string): KeyspaceEntry {
    const entry = this.keyspaces.directory?.keyspaces.get(keyspace);
    if (entry !== undefined) return entry;
    throw new RaftKVError("NO_SUCH_KEYSPACE", `there is no keyspace ${keyspace} any more`, {
      keyspace,
    });
  }

  private async head(group: number): Promise<FeedBatch | null> {
    const isCaughtUp = this.isCaughtUp(group);
    const local = readBatch(this.core.engine.changes(group, -1, 0, 0));
    if (local !== null && isCaughtUp) return local;
    // Watches that start together share a request. A later one must not get an older reply.
    if (this.heads.size === 0) queueMicrotask(() => this.heads.clear());
    const asked = this.heads.getOrInsertComputed(group, () =>
      this.readFromLeader(group, HEAD, local === null),
    );
    return batchOf(await asked) ?? local;
  }

  /** Whether the leader's queries could still miss a change of a batch from the local replica. */
  private async isAheadOfLeader(group: number, batch: FeedBatch): Promise<boolean> {
    const head = batchOf(await this.readFromLeader(group, HEAD, true));
    return head !== null && head.next < batch.indexAt(batch.length - 1);
  }

  /** Only the leader has the latest values. Without one, those of the local replica will do. */
  private async present(group: number, read: PresentRead): Promise<FeedPage | null> {
    await scheduler.yieldIfDue();
    const remote = await this.readFromLeader(group, read, !this.hasReplica(group));
    const found = remote ?? readPresentLocally(this.core.engine, group, read);
    const reply = found instanceof Promise ? await within(found, DISK_WAIT_MS, undefined) : found;
    return reply === ENDED ? null : reply.bytes && readPage(reply.bytes, reply.expired);
  }

  private async changes(
    group: number,
    wanted: FeedSelection,
    notification?: EntryNotification,
  ): Promise<FeedBatch | null> {
    const { after, known, bytes, unwanted } = wanted;
    const local = readBatch(this.core.engine.changes(group, after, known, bytes, unwanted));
    const isUsable = local !== null && !local.isGone;
    if (isUsable) {
      const isEmpty = local.length === 0;
      if (isEmpty ? this.isCaughtUp(group) : !(await this.isAheadOfLeader(group, local)))
        return local;
    }
    // Another replica may be further ahead, or retain a longer history.
    const { waits } = this.core.reads;
    notification?.listen(waits, group);
    const read = shardRead.feed(notification ? { ...wanted, waiting: waits.node } : wanted);
    const remote = batchOf(await this.readFromLeader(group, read, !isUsable, notification));
    return remote === null || (remote.isGone && isUsable) ? local : remote;
  }

  /** Reads from the leader, through an election if `waits`. */
  private async readFromLeader(
    group: number,
    read: ShardRead,
    waits: boolean,
    notification?: EntryNotification,
  ): Promise<LeaderReply> {
    const { fleet, reads } = this.core;
    if (group === CONVERTING_GROUP || isGroupDeleted(fleet, group)) return undefined;
    const request = encodeValue(read);
    const once = async () => {
      const until = reads.clock.now() + READ_CALL.timeout;
      const attempt = await reads.attempt(group, request, OWN_CALL, until, {});
      return typeof attempt === "string" ? null : attempt.result;
    };
    // With outdated routes, the group may turn out to have been merged away.
    const checkExists = () => {
      if (isGroupDeleted(this.core.fleet, group))
        throw callError("NO_SUCH_SHARD", "not applied", {});
    };
    const result = await (waits
      ? reads.read(group, request, READ_CALL, {}, checkExists)
      : once()
    ).catch((error: unknown) => (isAccessDenied(error) ? Promise.reject(error) : null));
    const mismatch = this.core.feed?.mismatch;
    if (mismatch !== undefined) throw mismatch;
    if (!(result instanceof EncodedResult)) return undefined;
    const reply = decodeValue(result.bytes) as FeedReply;
    if (notification !== undefined) notification.isPromised = reply.tells === true;
    return reply;
  }
}

function batchOf(reply: LeaderReply): FeedBatch | null {
  return reply?.bytes ? new FeedBatch(reply.bytes, reply.unfiltered) : null;
}

function readBatch(bytes: Uint8Array | null): FeedBatch | null {
  return bytes ? new FeedBatch(bytes) : null;
}
