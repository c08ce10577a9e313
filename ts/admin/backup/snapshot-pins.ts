/** The views that a node has pinned for snapshot reads. */
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { ANSWER_BYTES, ANSWER_BYTES_MAX } from "../../base/limits.ts";
import { tooLong } from "../../calls/read/read-server.ts";
import {
  SNAPSHOT_CALL,
  SNAPSHOT_IDLE_MS_MAX,
  SNAPSHOT_MS_MAX,
  SNAPSHOT_READS_PER_CALL_MAX,
  type SnapshotAnswer,
  type SnapshotRead,
} from "../../calls/read/snapshot-reads.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { isUnreadable } from "../../replica/addon/errors.ts";
import type { Host } from "../../replica/host/host.ts";
import type { Replica } from "../../replica/host/replica.ts";
import { estimateResultBytes, Refusal, type Result } from "../../replica/machine/machine.ts";
import { packAnswer } from "../../replica/machine/result.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { PinnedShard, type ShardView } from "../../shard/leader/read/pinned-shard.ts";

/** Cuts that one node holds for snapshots. Concurrent snapshots share one. */
export const SNAPSHOT_CUTS_MAX = 1_024;
/** The share of the node's `memory` that pins may keep from being freed. */
const RETAINED_MEMORY_SHARE = 0.5;
/** The interval at which leases and memory are checked. */
const CHECK_INTERVAL_MS = 200;
/** After this long, an RPC leaves its remaining reads to the next one. */
const REPLY_MS = 50;

/** A shard to pin, and the time at which its TTLs are judged. */
export interface ViewRequest {
  readonly group: number;
  readonly now: number;
}

interface Pin {
  readonly shard: PinnedShard;
  /** False once the replica is found damaged. */
  isSound(): boolean;
}

interface PinnedCut {
  /** By group. Empty once the cut has been dropped for its memory. */
  readonly pins: Map<number, Pin>;
  /** The leases of the processes that read it, by node ID. */
  readonly holders: Map<number, Deadline>;
  readonly age: Deadline;
}

interface PinsContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly engine: NativeEngine;
  readonly settings: { readonly memory: number };
}

/**
 * Holds and serves pinned views. A view outlives its replica's leadership, range and even removal,
 * so only the failure of this node loses it. It is freed when its last holder releases it,
 * disconnects or falls silent.
 */
export class SnapshotPins {
  private readonly context: PinsContext;
  /** Oldest first. */
  private readonly cuts = new Map<string, PinnedCut>();
  private isWatching = false;

  constructor(context: PinsContext) {
    this.context = context;
    const { calls } = context;
    const open = { fromClients: true };
    calls.handle(SNAPSHOT_CALL.read, ({ reads }, { node }) => this.read(node, reads), open);
    calls.handle(SNAPSHOT_CALL.renew, ({ cut }, { node }) => this.renew(node, `${cut}`), open);
    calls.handle(SNAPSHOT_CALL.release, ({ cut }, { node }) => this.release(node, `${cut}`), open);
    calls.onClientGone((client) => this.holderGone(client));
  }

  /** The number of cuts that are held. */
  get size(): number {
    return this.cuts.size;
  }

  /** Pins local shards at one instant. Returns false if one is not served here. @throws `OVERLOADED` */
  pin(id: string, requests: readonly ViewRequest[], holders: readonly number[]): boolean {
    const { host, engine } = this.context;
    if (this.cuts.size >= SNAPSHOT_CUTS_MAX) {
      const advice = `a member holds ${SNAPSHOT_CUTS_MAX} snapshots that began at different moments. Finish some of them first`;
      throw overloaded("snapshots", advice);
    }
    const replicas = requests.map(({ group }) => host.replica(group));
    if (!replicas.every((it) => it?.whole && it.machine instanceof NativeShard)) return false;
    const views = engine.pinShards(requests.map(({ group }) => group));
    if (views === null) return false;
    const pins = requests.map(({ group, now }, at): [number, Pin] => {
      const replica = replicas[at] as Replica;
      const [source, { quarantines }] = [replica.machine as NativeShard, replica];
      source.gate?.expose(source.applied);
      const shard = new PinnedShard(engine, source, views[at] as ShardView, now);
      return [group, { shard, isSound: () => replica.quarantines === quarantines }];
    });
    const leases = holders.map((node) => [node, new Deadline(SNAPSHOT_IDLE_MS_MAX)] as const);
    const age = new Deadline(SNAPSHOT_MS_MAX);
    this.cuts.set(id, { pins: new Map(pins), holders: new Map(leases), age });
    if (!this.isWatching) void this.watch();
    return true;
  }

  /** Answers the first of some reads, and as many of the others as fit in one reply. */
  async read(holder: number, reads: unknown): Promise<SnapshotAnswer[]> {
    if (!Array.isArray(reads) || reads.length > SNAPSHOT_READS_PER_CALL_MAX || !reads.every(isRead))
      throw new RaftKVError("INVALID_ARGUMENT", "malformed snapshot read");
    const answers: SnapshotAnswer[] = [];
    const until = performance.now() + REPLY_MS;
    let total = 0;
    for (const read of reads) {
      await scheduler.yieldIfDue();
      const result = await this.readOne(holder, read);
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

  /** Restarts a holder's lease. */
  renew(holder: number, id: string): void {
    this.cuts.get(id)?.holders.get(holder)?.renew();
  }

  /** Ends a holder's lease. */
  release(holder: number, id: string): void {
    const holders = this.cuts.get(id)?.holders;
    if (holders?.delete(holder) && holders.size === 0) this.unpin(id);
  }

  /** Ends the leases of a process that has disconnected. */
  holderGone(holder: number): void {
    for (const id of this.cuts.keys()) this.release(holder, id);
  }

  /** Frees a cut, whoever holds it. */
  unpin(id: string): void {
    const cut = this.cuts.get(id);
    if (cut !== undefined) closeViews(cut);
    this.cuts.delete(id);
  }

  /** Frees all cuts. */
  stop(): void {
    for (const id of this.cuts.keys()) this.unpin(id);
  }

  private async readOne(
    holder: number,
    [id, group, request]: SnapshotRead,
  ): Promise<{ readonly value: Result } | { readonly lost: "gone" | "too large" }> {
    const cut = this.cuts.get(id);
    if (!cut?.holders.has(holder)) return { lost: "gone" };
    this.renew(holder, id);
    const pin = cut.pins.get(group);
    try {
      if (pin?.isSound()) return { value: await pin.shard.read(request) };
    } catch (error) {
      if (cut.pins.size > 0 && !isUnreadable(error))
        return { value: new Refusal("REJECTED", `the read failed: ${messageOf(error)}`) };
    }
    return { lost: cut.pins.size === 0 && this.cuts.has(id) ? "too large" : "gone" };
  }

  private async watch(): Promise<void> {
    this.isWatching = true;
    while (this.cuts.size > 0) {
      await pause(CHECK_INTERVAL_MS, undefined, true);
      for (const [id, { holders, age }] of this.cuts) {
        for (const [holder, lease] of holders) if (lease.isOver()) this.release(holder, id);
        if (age.isOver()) this.unpin(id);
      }
      // It fails only while the engine closes.
      await this.limitMemory().catch(() => undefined);
    }
    this.isWatching = false;
  }

  /** Keeps the newest cuts that fit. Each view is charged what the next newer one does not share. */
  private async limitMemory(): Promise<void> {
    const { engine, settings } = this.context;
    const bytesMax = settings.memory * RETAINED_MEMORY_SHARE;
    const cuts = [...this.cuts.values()].reverse();
    const shardsOf = ({ pins }: PinnedCut) => [...pins.values()].map(({ shard }) => shard);
    if (sum(cuts.flatMap(shardsOf).map(({ view }) => view.bytes)) <= bytesMax) return;
    const newer = new Map<number, { readonly cut: PinnedCut; readonly view: ShardView }>();
    let total = 0;
    for (const cut of cuts) {
      const measured = shardsOf(cut).map(({ group, view }) => {
        const next = newer.get(group);
        newer.set(group, { cut, view });
        // That cut may have been released during the measurement.
        return engine.bytesRetained(view, next?.cut.pins.size ? next.view : undefined);
      });
      const bytes = sum(await Promise.all(measured));
      if (total + bytes > bytesMax) closeViews(cut);
      else total += bytes;
    }
  }
}

function closeViews({ pins }: PinnedCut): void {
  for (const { shard } of pins.values()) shard.view.close();
  pins.clear();
}

function isRead(read: unknown): read is SnapshotRead {
  return Array.isArray(read) && read[2] instanceof Uint8Array;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, it) => total + it, 0);
}
