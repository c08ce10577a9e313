/** Reads a view of a shard as bytes, for backups, restore points and exports. */

import { RaftKVError } from "../../base/errors.ts";
import { Deadline, ENDED, within } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  BACKUP_BATCH_BYTES,
  BACKUP_BATCH_MS,
  BACKUP_CALL_MS,
  BACKUP_OWNER_POLL_MS,
  BACKUP_PIECE_BYTES,
} from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { isUnreadable } from "../../replica/addon/errors.ts";
import type { Host } from "../../replica/host/host.ts";
import { ENCODED_GROUP_HOLD_KEY } from "../../shard/leader/group-hold.ts";
import { HookEventPage } from "../../shard/leader/hooks/pending-events.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import { BackupReader } from "../../shard/leader/transfer/backup-reader.ts";
import type { ChangeBase, ChunkBatch, EntryChunk } from "../../shard/protocol/scan.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { HostedGroup } from "../groups/descriptor.ts";
import { SEE_LOST_SHARD } from "../placement/lost-nodes.ts";

/** Time that a scan waits for a new leader after it finds damaged keys. */
const FAILOVER_WAIT_MS = 2_000;

/** A range to scan. It ends earlier if its shard does. */
export interface ScanRequest extends HashRange {
  readonly group: number;
  readonly base?: ChangeBase | undefined;
}

/** Describes an open scan. Field names are wire format; see `OpenedRange` for the others. */
export interface OpenedScan extends HashRange {
  /** The scan's ID on its node. */
  readonly reading: number;
  readonly index: number;
  readonly keys: number;
  /** Entries come in hash order. An export by 0.5.0 resumes only if this is set. */
  readonly isSorted: true;
  /** The shard's change counter. */
  readonly changes: number;
  /** Unix time in milliseconds. */
  readonly at: number;
  readonly mark?: number;
  readonly delta?: { readonly isUnchanged: boolean };
  readonly hasHookCalls?: true;
  readonly isHeld?: true;
}

/** The dependencies of `ShardScan`. */
export interface ScanContext {
  readonly host: Host;
  readonly engine: NativeEngine;
  readonly groups: { unbound(group: number): HostedGroup | undefined };
}

/**
 * Returns a range of a local shard in chunks, as of one log index, while commands continue. Native
 * shards hold encoded values, so this needs no module.
 */
export class ShardScan {
  readonly group: number;
  readonly opened: OpenedScan;
  private readonly host: Host;
  private readonly engine: NativeEngine;
  private readonly shard: string;
  private readonly entries: BackupReader;
  /** False once the replica is found damaged. The view outlives one that is moved or merged away. */
  private readonly isSound: () => boolean;
  /** Reads the hook calls that were pending, from a position on. */
  private readonly hookCalls: (from: number, bytes: number) => Buffer | null;
  private hookCallsRead = 0;
  private isClosed = false;

  /** `mark` names this moment for later requests with a `base`. @throws `NO_LEADER`, `SHARD_BUSY` */
  constructor(context: ScanContext, request: ScanRequest, reading: number, mark: number) {
    const { host, engine, groups } = context;
    const { group, start, base } = request;
    const [replica, status] = [host.replica(group), engine.shardInfo(group)];
    const [machine, unbound] = [nativeShardOf(replica?.machine), groups.unbound(group)];
    const quarantines = replica?.quarantines;
    this.isSound = replica
      ? () => replica.quarantines === quarantines
      : () => groups.unbound(group) === unbound && !host.unbound.isInQuarantine(group);
    const isReadable = replica ? replica.whole && machine !== undefined : unbound && this.isSound();
    if (!isReadable || status === null) throw notLeader();
    const refusal = machine?.outside(start);
    if (refusal) throw new RaftKVError("SHARD_BUSY", refusal.message);
    const cursor = base
      ? engine.readChanges(group, { ...base, kept: [...base.kept], start, end: request.end, mark })
      : engine.readShard(group, start, status.time);
    if (cursor === null) throw notLeader();
    machine?.gate?.expose(machine.applied);
    const { keys, changes, isDelta, isUnchanged } = cursor;
    const end = Math.min(cursor.end, request.end);
    const index = replica?.applied ?? status.applied;
    this.group = group;
    this.host = host;
    this.engine = engine;
    this.shard = `${(replica ?? unbound)?.name}`;
    this.entries = new BackupReader(cursor, end);
    const after = machine === undefined ? 0 : machine.hookCallsOwedAfter;
    this.hookCalls = (from, bytes) =>
      after === null ? null : cursor.hookEvents(after, from, bytes);
    // Only a consensus group stores its hold. A keyspace's shard might have to read the disk for it.
    const isGroup = replica
      ? replica.machine !== machine
      : unbound?.settings.keyspace === undefined;
    const isHeld = isGroup && engine.findRecord(group, ENCODED_GROUP_HOLD_KEY) !== null;
    this.opened = {
      ...(new HookEventPage(this.hookCalls(0, 0)).count > 0 && { hasHookCalls: true }),
      ...(isHeld && { isHeld }),
      ...{ reading, start, end, keys, changes, index, at: Date.now(), isSorted: true },
      ...(base && { mark }),
      ...(isDelta && { delta: { isUnchanged } }),
    };
  }

  /** Whether no key of the shard has changed since the scan was opened. */
  isCurrent(): boolean {
    // Unlike the shard's published state, a cursor cannot lag behind an entry that is applied.
    const cursor = this.engine.readShard(this.group, this.opened.start, 0);
    cursor?.close();
    return cursor?.changes === this.opened.changes;
  }

  /** Sets the time at which TTLs are judged. A scan with a mark includes expired keys. */
  set now(time: number) {
    if (this.opened.mark === undefined) this.entries.now = time;
  }

  /** Returns up to `pieces` chunks, or `null` at the end. @throws `NO_LEADER`, `DATA_CORRUPTED` */
  async next(pieces: number): Promise<ChunkBatch | null> {
    const until = performance.now() + BACKUP_BATCH_MS;
    const first = await this.nextChunk();
    if (first === null) return null;
    const further: EntryChunk[] = [];
    let remainingBytes = BACKUP_BATCH_BYTES - first.entries.length;
    while (
      further.length + 1 < pieces &&
      remainingBytes >= BACKUP_PIECE_BYTES &&
      performance.now() < until
    ) {
      await scheduler.yieldIfDue();
      const chunk = await this.nextChunk();
      if (chunk === null) return { ...first, further, isLast: true };
      further.push(chunk);
      remainingBytes -= chunk.entries.length;
    }
    return { ...first, further };
  }

  /** Returns further pending hook calls as entries, or `null` at their end. @throws `NO_LEADER` */
  nextHookCalls(): EntryChunk | null {
    if (this.isClosed || !this.isSound()) throw scanEnded();
    const page = new HookEventPage(this.hookCalls(this.hookCallsRead, BACKUP_PIECE_BYTES));
    const chunk = page.toEntries();
    this.hookCallsRead += chunk.count;
    return chunk.count === 0 ? null : chunk;
  }

  close(): void {
    this.isClosed = true;
    this.entries.close();
  }

  /** Skips empty chunks, which the file format does not allow. */
  private async nextChunk(): Promise<EntryChunk | null> {
    for (;;) {
      const chunk = await this.read().catch((error) => this.failed(error));
      if (chunk?.count !== 0) return chunk;
      await scheduler.yieldIfDue();
    }
  }

  private async read(): Promise<EntryChunk | null> {
    // A closed cursor looks like one at its end.
    const next = !this.isClosed && this.isSound() ? this.entries.next() : ENDED;
    // Bound the wait: if the disk stalls, another node takes over as leader.
    const chunk = next instanceof Promise ? await within(next, BACKUP_CALL_MS, undefined) : next;
    if (chunk === ENDED) throw scanEnded();
    return chunk;
  }

  /** If local data is unreadable, waits for leadership to move before reporting corruption. */
  private async failed(error: unknown): Promise<never> {
    if (!isUnreadable(error)) throw error;
    const { shard } = this;
    const hasMoved = () => !this.host.leadOf(this.group).leading;
    if (await repeatUntil(new Deadline(FAILOVER_WAIT_MS), BACKUP_OWNER_POLL_MS, hasMoved))
      throw scanEnded();
    const message = `keys of ${shard} cannot be read. ${SEE_LOST_SHARD} if no other node has them`;
    throw new RaftKVError("DATA_CORRUPTED", message, { shard, cause: error });
  }
}

/** The error of a node that cannot serve a shard, so that the caller tries the next leader. */
export function notLeader(cause?: RaftKVError): RaftKVError {
  const message = "the contacted node is not the shard's leader";
  return new RaftKVError("NO_LEADER", message, { cause, outcome: "not applied" });
}

/** The error for a scan that is no longer open. */
export function scanEnded(): RaftKVError {
  return new RaftKVError("NO_LEADER", "the shard scan has ended", { outcome: "not applied" });
}
