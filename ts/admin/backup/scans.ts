/** Shard scans for backups. */

import { decodeMessage, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { Deadline, ENDED, within } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  BACKUP_BATCH_BYTES,
  BACKUP_BATCH_MS,
  BACKUP_CALL_MS,
  BACKUP_IDLE_MS_MAX,
  BACKUP_OWNER_POLL_MS,
  BACKUP_PIECE_BYTES,
  HASH_END,
} from "../../base/limits.ts";
import type { NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { type Spool, type SpoolHandle, timeoutForPayload } from "../../calls/rpc/spool.ts";
import { SEE_LOST_SHARD } from "../../cluster/placement/lost-nodes.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { ChangeQuery } from "../../replica/addon/engine-types.ts";
import { isUnreadable } from "../../replica/addon/errors.ts";
import type { Host } from "../../replica/host/host.ts";
import type { Replica, SelfIdentity } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import { BackupReader } from "../../shard/leader/transfer/backup-reader.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import { hasLargeChunk } from "../backup-file/format.ts";
import type { ChangeBase, ChunkBatch, EntryChunk, OpenedRange } from "../backup-file/ports.ts";
import { filterChunk } from "../backup-file/range-filter.ts";

/** Backups that read from a node concurrently. */
const BACKUPS_MAX = 4;
/** Time that a backup waits for a new leader after it finds damaged keys. */
const BACKUP_FAILOVER_WAIT_MS = 2_000;

/** RPC names. In their messages, `reading` is the scan ID. */
const CALL = { open: "backup.open", next: "backup.next", close: "backup.close" } as const;

/** Each incarnation has its own IDs, because a backup may still use one from before a restart. */
const IDS_PER_INCARNATION: number = 2 ** 24;

/** The reply to `backup.open`. */
export interface OpenedScan extends Pick<OpenedRange, "mark" | "delta"> {
  readonly reading: number;
  readonly start: number;
  readonly end: number;
  readonly index: number;
  /** Upper bound on the number of keys. */
  readonly keys: number;
  /** Entries come in hash order. An export by 0.5.0 resumes only if this is set. */
  readonly isSorted: true;
  /** The shard's change counter. */
  readonly changes: number;
  /** Unix time in milliseconds. */
  readonly at: number;
}

/** A range that a cut pins. The shard must own all of it. */
export interface PinRequest extends HashRange {
  readonly group: number;
  readonly base?: ChangeBase | undefined;
}

/** A range of a local shard, frozen at one log index. */
interface Range {
  readonly shard: string;
  readonly index: number;
  readonly entries: BackupReader;
  /** False once the replica is found damaged. */
  isSound(): boolean;
}

type NextReply = ChunkBatch | { readonly spooled: SpoolHandle } | null;

interface Scan extends Range {
  readonly group: number;
  /** Entries from this hash onward are dropped. */
  readonly end: number;
  readonly backup: Backup;
}

/** The scans of one cut, or a single scan. They expire together. */
interface Backup {
  readonly id: string;
  readonly scans: Set<number>;
  timer: NodeJS.Timeout | undefined;
  expiresAt: number;
}

interface ScansContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly spool: Spool;
  readonly engine: NativeEngine;
  readonly groups: { unbound(group: number): { readonly name: string } | undefined };
}

/**
 * Serves scans of locally led shards to a backup running on any node. A scan returns a range in
 * chunks, as of one log index, while commands continue. Idle scans expire.
 */
export class BackupScans {
  private readonly engine: NativeEngine;
  private readonly groups: ScansContext["groups"];
  private readonly host: Host;
  private readonly calls: NodeRpc;
  private readonly spool: Spool;
  private readonly node: number;
  private readonly open = new Map<number, Scan>();
  private readonly backups = new Map<string, Backup>();
  private lastScanId: number;

  constructor(
    { host, calls, engine, groups, spool }: ScansContext,
    { node, incarnation }: SelfIdentity,
  ) {
    this.engine = engine;
    this.groups = groups;
    this.host = host;
    this.calls = calls;
    this.spool = spool;
    this.node = node;
    this.lastScanId = incarnation * IDS_PER_INCARNATION;
    calls.handle(CALL.open, ({ group, from }) => this.beginLocal(Number(group), Number(from)));
    calls.handle(CALL.next, async ({ reading, pieces }) => {
      const next = await this.nextLocal(Number(reading), Number(pieces));
      if (!hasLargeChunk(next)) return next;
      return { spooled: spool.hold(encodeValue(next)) } satisfies NextReply;
    });
    calls.handle(CALL.close, ({ reading }) => this.end(Number(reading)));
  }

  /** Closes all scans. */
  stop(): void {
    for (const number of [...this.open.keys()]) this.end(number);
  }

  /** Opens a scan on the group's leader. @throws `NO_LEADER`, `SHARD_BUSY`, `OVERLOADED` */
  async begin(node: number, group: number, from: number): Promise<OpenedScan> {
    if (node === this.node) return this.beginLocal(group, from);
    return (await this.callPeer(node, { type: CALL.open, group, from })) as OpenedScan;
  }

  /** See `BackupSource.next`. @throws `NO_LEADER` if the scan has ended */
  async next(node: number, reading: number, pieces: number): Promise<ChunkBatch | null> {
    if (node === this.node) return this.nextLocal(reading, pieces);
    const message = { type: CALL.next, reading, pieces };
    const reply = (await this.callPeer(node, message)) as NextReply;
    if (reply === null || !("spooled" in reply)) return reply;
    return decodeMessage(await this.spool.download(reply.spooled)) as ChunkBatch;
  }

  /** Closes a scan early. */
  async close(node: number, reading: number): Promise<void> {
    if (node === this.node) this.end(reading);
    else await this.callPeer(node, { type: CALL.close, reading });
  }

  /** Opens the local scans of a cut, all or none. @throws `NO_LEADER`, `SHARD_BUSY`, `OVERLOADED` */
  pin(id: string, requests: readonly PinRequest[]): OpenedScan[] {
    if (this.backups.size >= BACKUPS_MAX) {
      throw overloaded("backups", "wait until another backup of this node has finished");
    }
    const backup: Backup = { id, scans: new Set(), timer: undefined, expiresAt: 0 };
    try {
      return requests.map((request) => this.add(backup, request));
    } catch (error) {
      this.unpin(id);
      throw error;
    }
  }

  /** Restarts the idle timeout of a cut's local scans. */
  renew(id: string): void {
    const backup = this.backups.get(id);
    if (backup !== undefined) this.postponeExpiry(backup);
  }

  /** Closes a cut's local scans. */
  unpin(id: string): void {
    for (const number of [...(this.backups.get(id)?.scans ?? [])]) this.end(number);
  }

  /** Reports a closed or failed peer as `NO_LEADER`, so that the caller tries the next leader. */
  async callPeer(
    node: number,
    message: RpcMessage,
    timeoutMs: number = BACKUP_CALL_MS,
  ): Promise<unknown> {
    try {
      return await this.calls.call(node, message, timeoutMs);
    } catch (error) {
      const isGone = error instanceof RaftKVError && error.action === "reopen";
      throw isGone ? notLeader(error) : error;
    }
  }

  private async beginLocal(group: number, from: number): Promise<OpenedScan> {
    const replica = this.host.replica(group);
    const lead = this.host.leadOf(group);
    if (!lead.leading) throw notLeader();
    // Confirm leadership first: a deposed leader would miss its successor's writes.
    const readable = replica?.readable() ?? lead.confirmed().catch(() => ENDED);
    if ((await within(readable, BACKUP_CALL_MS, undefined)) === ENDED) throw notLeader();
    const [scan] = this.pin(`scan ${this.lastScanId}`, [{ group, start: from, end: HASH_END }]);
    return scan as OpenedScan;
  }

  private add(backup: Backup, { group, start, end: limit, base }: PinRequest): OpenedScan {
    const query = base && {
      start,
      end: limit,
      mark: markOf(backup.id),
      since: base.since,
      kept: [...base.kept],
    };
    const replica = this.host.replica(group);
    const range =
      replica === undefined
        ? this.unboundRange(group, start, query)
        : this.rangeOf(replica, start, query);
    const reading = ++this.lastScanId;
    const { keys, changes, delta } = range.entries;
    const end = Math.min(range.entries.end, limit);
    this.open.set(reading, { ...range, group, end, backup });
    this.backups.set(backup.id, backup);
    backup.scans.add(reading);
    this.postponeExpiry(backup);
    const scan = { reading, start, end, keys, changes, index: range.index, at: Date.now() };
    return { ...scan, isSorted: true, ...(query && { mark: query.mark }), ...(delta && { delta }) };
  }

  private rangeOf(replica: Replica, from: number, query: ChangeQuery | undefined): Range {
    const { name, applied } = replica;
    const machine = nativeShardOf(replica.machine);
    if (!replica.whole || machine === undefined) throw notLeader();
    const { quarantines } = replica;
    // The frozen state outlives a replica that is moved or merged away.
    const isSound = () => replica.quarantines === quarantines;
    const entries = machine.ownedEntries(from, query);
    if (entries instanceof Refusal) throw new RaftKVError("SHARD_BUSY", entries.message);
    return { shard: name, index: applied, entries, isSound };
  }

  /** Native shards hold encoded values, so they can be scanned without their module. */
  private unboundRange(group: number, from: number, query: ChangeQuery | undefined): Range {
    const { engine, groups, host } = this;
    const [stored, status] = [groups.unbound(group), engine.shardInfo(group)];
    const isSound = () => groups.unbound(group) === stored && !host.unbound.isInQuarantine(group);
    if (stored === undefined || status === null || !isSound()) throw notLeader();
    // Without the module, this node expires nothing, so its clock binds no later leader.
    const reading = query
      ? engine.readChanges(group, query)
      : engine.readShard(group, from, status.time);
    if (reading === null) throw notLeader();
    const entries = new BackupReader(reading, from);
    return { shard: stored.name, index: status.applied, entries, isSound };
  }

  private async nextLocal(number: number, pieces: number): Promise<ChunkBatch | null> {
    const until = performance.now() + BACKUP_BATCH_MS;
    const first = await this.nextChunk(number);
    if (first === null) return null;
    const further: EntryChunk[] = [];
    let remainingBytes = BACKUP_BATCH_BYTES - first.entries.length;
    while (
      further.length + 1 < pieces &&
      remainingBytes >= BACKUP_PIECE_BYTES &&
      performance.now() < until
    ) {
      await scheduler.yieldIfDue();
      const chunk = await this.nextChunk(number);
      if (chunk === null) return { ...first, further, isLast: true };
      further.push(chunk);
      remainingBytes -= chunk.entries.length;
    }
    return { ...first, further };
  }

  /** Skips empty chunks, which the file format does not allow. */
  private async nextChunk(number: number): Promise<EntryChunk | null> {
    for (;;) {
      const chunk = await this.read(number).catch((error) => this.failed(number, error));
      if (chunk?.count !== 0) return chunk;
      await scheduler.yieldIfDue();
    }
  }

  /** If local data is unreadable, waits for leadership to move before reporting corruption. */
  private async failed(number: number, error: unknown): Promise<never> {
    const { group, shard } = this.open.get(number) ?? {};
    this.end(number);
    if (group === undefined || !isUnreadable(error)) throw error;
    const hasMoved = () => !this.host.leadOf(group).leading;
    if (await repeatUntil(new Deadline(BACKUP_FAILOVER_WAIT_MS), BACKUP_OWNER_POLL_MS, hasMoved))
      throw scanEnded();
    const message = `keys of ${shard} cannot be read. ${SEE_LOST_SHARD} if no other node has them`;
    throw new RaftKVError("DATA_CORRUPTED", message, { shard, cause: error });
  }

  private async read(number: number): Promise<EntryChunk | null> {
    const reading = this.open.get(number);
    if (reading === undefined) throw scanEnded();
    const { entries, backup, end } = reading;
    this.postponeExpiry(backup);
    const next = reading.isSound() ? entries.next() : ENDED;
    // Bound the wait: if the disk stalls, another node takes over as leader.
    const chunk = next instanceof Promise ? await within(next, BACKUP_CALL_MS, undefined) : next;
    if (chunk === ENDED) throw scanEnded();
    if (chunk === null) {
      this.end(number);
      return null;
    }
    // The caller must download and store this chunk before it requests the next.
    if (this.open.has(number)) this.postponeExpiry(backup, chunk.entries.length);
    return end < entries.end ? filterChunk({ start: entries.start, end }, chunk) : chunk;
  }

  private postponeExpiry(backup: Backup, bytes = 0): void {
    const timeoutMs = timeoutForPayload(BACKUP_IDLE_MS_MAX, bytes);
    const expiresAt = performance.now() + timeoutMs;
    if (expiresAt <= backup.expiresAt) return;
    clearTimeout(backup.timer);
    backup.expiresAt = expiresAt;
    backup.timer = setTimeout(() => this.unpin(backup.id), timeoutMs).unref();
  }

  private end(number: number): void {
    const reading = this.open.get(number);
    if (reading === undefined) return;
    this.open.delete(number);
    reading.entries.close();
    const { backup } = reading;
    backup.scans.delete(number);
    if (backup.scans.size > 0) return;
    clearTimeout(backup.timer);
    this.backups.delete(backup.id);
  }
}

/** The last 48 bits of a cut's UUID, which are random. */
function markOf(cut: string): number {
  return Number.parseInt(cut.slice(-12), 16) + 1;
}

function notLeader(cause?: RaftKVError): RaftKVError {
  return new RaftKVError("NO_LEADER", "the contacted node is not the shard's leader", {
    cause,
    outcome: "not applied",
  });
}

function scanEnded(): RaftKVError {
  return new RaftKVError("NO_LEADER", "the shard scan has ended", {
    outcome: "not applied",
  });
}
