/** The read views that a node holds for snapshots, with their leases. */
import { decodeMessage, encodeValue } from "../../base/codec/value.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  ANSWER_BYTES,
  ANSWER_BYTES_MAX,
  BACKUP_CALL_MS,
  SNAPSHOT_IDLE_MS_MAX,
} from "../../base/limits.ts";
import { checkRight, type Role } from "../../base/roles.ts";
import { tooLong } from "../../calls/read/read-server.ts";
import {
  SNAPSHOT_CALL,
  SNAPSHOT_MS_MAX,
  SNAPSHOT_READS_PER_CALL_MAX,
  type SnapshotAnswer,
  type SnapshotRead,
} from "../../calls/read/snapshot-reads.ts";
import type { NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { type Spool, type SpoolHandle, timeoutForPayload } from "../../calls/rpc/spool.ts";
import { isUnreadable } from "../../replica/addon/errors.ts";
import type { Replica, SelfIdentity } from "../../replica/host/replica.ts";
import { estimateResultBytes, Refusal, type Result } from "../../replica/machine/machine.ts";
import { packAnswer } from "../../replica/machine/result.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { ReadView, type ShardView } from "../../shard/leader/read/read-view.ts";
import { type ChunkBatch, isLargeChunk } from "../../shard/protocol/scan.ts";
import {
  notLeader,
  type OpenedScan,
  type ScanContext,
  type ScanRequest,
  ShardScan,
  scanEnded,
} from "./shard-scan.ts";

/** Snapshots that one node holds for queries. Concurrent callers share one. */
export const HELD_SNAPSHOTS_MAX = 1_024;
/** Snapshots that one node holds for scans, which have no limit on age or memory. */
const SCANNED_SNAPSHOTS_MAX = 4;
/** The share of the node's `memory` that queried views may keep from being freed. */
const RETAINED_MEMORY_SHARE = 0.5;
/** The interval at which leases and memory are checked. */
const CHECK_INTERVAL_MS = 200;
/** After this long, an RPC leaves its remaining reads to the next one. */
const REPLY_MS = 50;
/** How often scans are reopened to get them at one log entry, before writes are held for that. */
const ALIGNMENTS_MAX = 8;
/** Each incarnation has its own scan IDs, because a reader may still use one from before a restart. */
const IDS_PER_INCARNATION: number = 2 ** 24;

/** The holder of scans. No node has this ID, since a CLI may read them through any member. */
export const SCANNER = 0;

/** The RPCs of scans, for members only. In their messages, `reading` is the scan ID. */
const SCAN_CALL = { next: "backup.next", close: "backup.close" } as const;

type NextReply = ChunkBatch | { readonly spooled: SpoolHandle } | null;

/** This node's part of a snapshot. */
interface HeldSnapshot {
  /** By group, with a check that the replica is undamaged. Emptied if they retain too much memory. */
  readonly views: Map<number, { readonly shard: ReadView; isSound(): boolean }>;
  /** The scans that have not reached their end. */
  readonly scans: Set<ShardScan>;
  /** The leases of the processes that read it, by node ID. */
  readonly holders: Map<number, Deadline>;
  readonly age?: Deadline;
}

/** The dependencies of `ReadViews`. */
export interface ReadViewsContext extends ScanContext {
  readonly calls: NodeRpc;
  readonly spool: Spool;
  readonly settings: { readonly memory: number };
}

/**
 * Holds and serves copy-on-write views of shards, which are either queried or scanned. A view
 * outlives its replica's leadership, range and even removal, so only the failure of this node loses
 * it. It is freed when its last holder releases it, disconnects or falls silent.
 */
export class ReadViews {
  private readonly context: ReadViewsContext;
  private readonly node: number;
  /** Oldest first. */
  private readonly snapshots = new Map<string, HeldSnapshot>();
  private readonly scans = new Map<number, { readonly id: string; readonly scan: ShardScan }>();
  private lastScanId: number;
  private isWatching = false;

  constructor(context: ReadViewsContext, { node, incarnation }: SelfIdentity) {
    this.context = context;
    this.node = node;
    this.lastScanId = incarnation * IDS_PER_INCARNATION;
    const { calls, spool } = context;
    const open = { fromClients: true, fromRoles: true };
    calls.handle(
      SNAPSHOT_CALL.read,
      ({ reads }, { node, role }) => this.read(node, reads, role),
      open,
    );
    calls.handle(SNAPSHOT_CALL.renew, ({ cut }, { node }) => this.renew(node, `${cut}`), open);
    calls.handle(SNAPSHOT_CALL.release, ({ cut }, { node }) => this.release(node, `${cut}`), open);
    calls.handle(SCAN_CALL.next, async ({ reading, pieces }): Promise<NextReply> => {
      const next = await this.nextLocal(Number(reading), Number(pieces));
      const isLarge = chunksOf(next).some(isLargeChunk);
      return isLarge ? { spooled: spool.hold(encodeValue(next)) } : next;
    });
    calls.handle(SCAN_CALL.close, ({ reading }) => this.endScan(Number(reading)));
    calls.onClientGone((client) => this.holderGone(client));
  }

  /** The number of snapshots that are held. */
  get size(): number {
    return this.snapshots.size;
  }

  /** Opens views of local shards at one instant, for queries. @throws `NO_LEADER`, `OVERLOADED` */
  openViews(id: string, groups: readonly number[], holders: readonly number[]): void {
    const { host, engine } = this.context;
    if (this.snapshots.size >= HELD_SNAPSHOTS_MAX) {
      const advice = `a member holds ${HELD_SNAPSHOTS_MAX} snapshots that began at different moments. Finish some of them first`;
      throw overloaded("snapshots", advice);
    }
    const replicas = groups.map((group) => host.replica(group));
    const areServed = replicas.every((it) => it?.whole && it.machine instanceof NativeShard);
    const opened = areServed ? engine.pinShards([...groups]) : null;
    if (opened === null) throw notLeader();
    const { views } = this.add(id, holders, new Deadline(SNAPSHOT_MS_MAX));
    for (const [at, replica] of (replicas as Replica[]).entries()) {
      const [source, { quarantines }] = [replica.machine as NativeShard, replica];
      source.gate?.expose(source.applied);
      const shard = new ReadView(engine, source, opened[at] as ShardView);
      views.set(shard.group, { shard, isSound: () => replica.quarantines === quarantines });
    }
  }

  /**
   * Opens scans of local shards, all or none. With `atOneEntry`, the shards share a group that keeps
   * applying entries, and the result is `null` if these always came between the scans.
   *
   * @throws `NO_LEADER`, `SHARD_BUSY`, `OVERLOADED`
   */
  openScans(id: string, requests: readonly ScanRequest[], atOneEntry = false): OpenedScan[] | null {
    if (new Set(this.scans.values().map((it) => it.id)).size >= SCANNED_SNAPSHOTS_MAX)
      throw overloaded("backups", "wait until another backup or export of this node has finished");
    // The last 48 bits of a UUID are random.
    const mark = Number.parseInt(id.slice(-12), 16) + 1;
    const opened: ShardScan[] = [];
    const openAt = (at: number) => {
      opened[at]?.close();
      opened[at] = new ShardScan(
        this.context,
        requests[at] as ScanRequest,
        ++this.lastScanId,
        mark,
      );
    };
    let isOpen = false;
    try {
      for (const at of requests.keys()) openAt(at);
      isOpen = !atOneEntry || this.align(opened, openAt);
    } finally {
      if (!isOpen) for (const scan of opened) scan.close();
    }
    if (!isOpen) return null;
    const { scans } = this.add(id, [SCANNER]);
    for (const scan of opened) {
      scans.add(scan);
      this.scans.set(scan.opened.reading, { id, scan });
    }
    return opened.map((scan) => scan.opened);
  }

  /** Sets the time at which a snapshot judges the TTLs of each group. */
  setTime(id: string, timeOf: (group: number) => number): void {
    const { views, scans = [] } = this.snapshots.get(id) ?? {};
    for (const [group, { shard }] of views ?? []) shard.now = timeOf(group);
    for (const scan of scans) scan.now = timeOf(scan.group);
  }

  /** Answers the first of some reads, and as many of the others as fit in one reply. */
  async read(holder: number, reads: unknown, role?: Role): Promise<SnapshotAnswer[]> {
    if (!Array.isArray(reads) || reads.length > SNAPSHOT_READS_PER_CALL_MAX || !reads.every(isRead))
      throw new RaftKVError("INVALID_ARGUMENT", "malformed snapshot read");
    const answers: SnapshotAnswer[] = [];
    const until = performance.now() + REPLY_MS;
    let total = 0;
    for (const read of reads) {
      await scheduler.yieldIfDue();
      const result = await this.readOne(holder, read, role);
      if ("lost" in result) answers.push(result.lost);
      else {
        const bytes = estimateResultBytes(result.value);
        answers.push(packAnswer(bytes > ANSWER_BYTES_MAX ? tooLong(bytes) : result.value));
        total += bytes;
      }
      if (total >= ANSWER_BYTES || performance.now() >= until) break;
    }
    return answers;
  }

  /** Continues a scan on any node; see `ShardScan.next`. */
  async next(node: number, reading: number, pieces: number): Promise<ChunkBatch | null> {
    if (node === this.node) return this.nextLocal(reading, pieces);
    const { calls, spool } = this.context;
    const message = { type: SCAN_CALL.next, reading, pieces };
    const reply = (await callPeer(calls, node, message)) as NextReply;
    if (reply === null || !("spooled" in reply)) return reply;
    return decodeMessage(await spool.download(reply.spooled)) as ChunkBatch;
  }

  /** Closes a scan on any node early. */
  async closeScan(node: number, reading: number): Promise<void> {
    if (node === this.node) this.endScan(reading);
    else await callPeer(this.context.calls, node, { type: SCAN_CALL.close, reading });
  }

  /** Restarts a holder's lease. */
  renew(holder: number, id: string): void {
    this.snapshots.get(id)?.holders.get(holder)?.renew();
  }

  /** Ends a holder's lease. */
  release(holder: number, id: string): void {
    const holders = this.snapshots.get(id)?.holders;
    if (holders?.delete(holder) && holders.size === 0) this.close(id);
  }

  /** Ends the leases of a process that has disconnected. */
  holderGone(holder: number): void {
    for (const id of this.snapshots.keys()) this.release(holder, id);
  }

  /** Frees a snapshot, whoever holds it. */
  close(id: string): void {
    const snapshot = this.snapshots.get(id);
    if (snapshot === undefined) return;
    this.snapshots.delete(id);
    closeViews(snapshot);
    for (const { opened } of snapshot.scans) this.endScan(opened.reading);
  }

  /** Frees all snapshots. */
  stop(): void {
    for (const id of this.snapshots.keys()) this.close(id);
  }

  /** Reopens the scans whose shards have changed, until all are of one entry. Returns whether they are. */
  private align(scans: readonly ShardScan[], reopen: (at: number) => void): boolean {
    const groups = [...new Set(scans.map(({ group }) => group))];
    for (let left = ALIGNMENTS_MAX; left > 0; left--) {
      // No entry is half applied at this instant, and a scan that is current afterwards shows it.
      const pinned = this.context.engine.pinShards(groups);
      if (pinned === null) throw notLeader();
      for (const view of pinned) view.close();
      const outdated = scans.flatMap((scan, at) => (scan.isCurrent() ? [] : [at]));
      if (outdated.length === 0) return true;
      for (const at of outdated) reopen(at);
    }
    return false;
  }

  private add(id: string, nodes: readonly number[], age?: Deadline): HeldSnapshot {
    const holders = new Map(nodes.map((node) => [node, new Deadline(SNAPSHOT_IDLE_MS_MAX)]));
    const snapshot: HeldSnapshot = {
      views: new Map(),
      scans: new Set(),
      holders,
      ...(age && { age }),
    };
    this.snapshots.set(id, snapshot);
    if (!this.isWatching) void this.watch();
    return snapshot;
  }

  private async readOne(
    holder: number,
    [id, group, request]: SnapshotRead,
    role: Role | undefined,
  ): Promise<{ readonly value: Result } | { readonly lost: "gone" | "too large" }> {
    const snapshot = this.snapshots.get(id);
    if (!snapshot?.holders.has(holder)) return { lost: "gone" };
    this.renew(holder, id);
    const view = snapshot.views.get(group);
    if (view !== undefined) checkRight(role, "read", view.shard.keyspace);
    try {
      if (view?.isSound()) return { value: await view.shard.read(request) };
    } catch (error) {
      if (snapshot.views.size > 0 && !isUnreadable(error))
        return { value: new Refusal("REJECTED", `the read failed: ${messageOf(error)}`) };
    }
    return { lost: snapshot.views.size === 0 && this.snapshots.has(id) ? "too large" : "gone" };
  }

  private async nextLocal(reading: number, pieces: number): Promise<ChunkBatch | null> {
    // The negated ID reads a scan's hook calls, whose end leaves the scan open.
    const open = this.scans.get(Math.abs(reading));
    if (open === undefined) throw scanEnded();
    this.renew(SCANNER, open.id);
    let next: ChunkBatch | null = null;
    try {
      next = reading < 0 ? open.scan.nextHookCalls() : await open.scan.next(pieces);
      return next;
    } finally {
      // The caller must download and store these chunks before it requests the next.
      const bytes = sum(chunksOf(next).map(({ length }) => length));
      const lease = new Deadline(timeoutForPayload(SNAPSHOT_IDLE_MS_MAX, bytes));
      this.snapshots.get(open.id)?.holders.set(SCANNER, lease);
      if (next === null || next.isLast) this.endScan(reading);
    }
  }

  private endScan(reading: number): void {
    const open = this.scans.get(reading);
    if (open === undefined) return;
    this.scans.delete(reading);
    open.scan.close();
    const scans = this.snapshots.get(open.id)?.scans;
    if (scans?.delete(open.scan) && scans.size === 0) this.close(open.id);
  }

  private async watch(): Promise<void> {
    this.isWatching = true;
    while (this.snapshots.size > 0) {
      await pause(CHECK_INTERVAL_MS, undefined, true);
      for (const [id, { holders, age }] of this.snapshots) {
        for (const [holder, lease] of holders) if (lease.isOver()) this.release(holder, id);
        if (age?.isOver()) this.close(id);
      }
      // It fails only while the engine closes.
      await this.limitMemory().catch(() => undefined);
    }
    this.isWatching = false;
  }

  /** Keeps the newest snapshots that fit. Each view is charged what the next newer one does not share. */
  private async limitMemory(): Promise<void> {
    const { engine, settings } = this.context;
    const bytesMax = settings.memory * RETAINED_MEMORY_SHARE;
    const snapshots = [...this.snapshots.values()].reverse();
    const shardsOf = ({ views }: HeldSnapshot) => [...views.values()].map(({ shard }) => shard);
    if (sum(snapshots.flatMap(shardsOf).map(({ view }) => view.bytes)) <= bytesMax) return;
    const newer = new Map<number, { readonly snapshot: HeldSnapshot; readonly view: ShardView }>();
    let total = 0;
    for (const snapshot of snapshots) {
      const measured = shardsOf(snapshot).map(({ group, view }) => {
        const next = newer.get(group);
        newer.set(group, { snapshot, view });
        // That snapshot may have been released during the measurement.
        return engine.bytesRetained(view, next?.snapshot.views.size ? next.view : undefined);
      });
      const bytes = sum(await Promise.all(measured));
      if (total + bytes > bytesMax) closeViews(snapshot);
      else total += bytes;
    }
  }
}

/** Calls a member. One that is closed or has failed is reported as `NO_LEADER`. */
export async function callPeer(
  calls: NodeRpc,
  node: number,
  message: RpcMessage,
  timeoutMs: number = BACKUP_CALL_MS,
): Promise<unknown> {
  try {
    return await calls.call(node, message, timeoutMs);
  } catch (error) {
    const isGone = error instanceof RaftKVError && error.action === "reopen";
    throw isGone ? notLeader(error) : error;
  }
}

function closeViews({ views }: HeldSnapshot): void {
  for (const { shard } of views.values()) shard.view.close();
  views.clear();
}

function chunksOf(batch: ChunkBatch | null): Uint8Array[] {
  return batch === null ? [] : [batch, ...(batch.further ?? [])].map(({ entries }) => entries);
}

function isRead(read: unknown): read is SnapshotRead {
  return Array.isArray(read) && read[2] instanceof Uint8Array;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, it) => total + it, 0);
}
