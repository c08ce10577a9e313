/** A shard leader's part in the cut of a backup or a snapshot. */

import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { CUT_DRAIN_MS, CUT_PAUSE_MS } from "../../base/limits.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { readStoredTransactions } from "../../shard/format/transactions.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { snapshotTime } from "../../shard/leader/read/reads.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import type { Pause } from "../../shard/leader/transactions/pauses.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { BackupScans, OpenedScan, PinRequest } from "./scans.ts";
import { SnapshotPins } from "./snapshot-pins.ts";

const CALL = "backup.cut";

/**
 * A pause for a removal also stops transactions within a shard, and waits for commit records. A
 * snapshot of one shard cannot see half a transaction, so it stops none.
 */
export type Purpose = "backup" | "removal" | "snapshot" | "snapshot of one shard";

/** A paused shard and its range. */
export interface PausedShard extends HashRange {
  readonly group: number;
  /** False if it still had unfinished transactions when the wait ended. */
  readonly isDrained: boolean;
}

/** The steps of a cut, in order. `cut` is an ID that the coordinator chooses. */
interface Steps {
  /** Pauses cross-shard transactions and waits for those in flight. */
  pause(cut: string, groups: readonly number[], purpose: Purpose): Promise<PausedShard[]>;
  pin(cut: string, ranges: readonly PinRequest[]): Promise<OpenedScan[]>;
  /** Pins views for the snapshots of some processes, instead of scans. */
  pinViews(cut: string, groups: readonly number[], holders: readonly number[]): Promise<void>;
  /** Ends the pause. @throws `NO_LEADER` if it was interrupted on any shard */
  confirm(cut: string): Promise<void>;
  /** Restarts the idle timeout of the pinned scans. */
  renew(cut: string): Promise<void>;
  /** Ends the pause and closes the scans or views. */
  release(cut: string): Promise<void>;
}

const NO_PAUSE: Pause = {
  drained: Promise.resolve(true),
  isHeld: () => true,
  release: () => undefined,
};

interface NodePause {
  readonly purpose: Purpose;
  readonly holds: ReadonlyMap<number, Pause>;
  /** For a snapshot, the time of each shard. */
  readonly times: ReadonlyMap<number, number>;
  readonly timer: NodeJS.Timeout;
  shards: readonly PausedShard[];
}

interface ParticipantContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly engine: NativeEngine;
  readonly backupScans: BackupScans;
  readonly settings: { readonly memory: number };
}

/**
 * Runs the steps of a cut on locally led shards. A pause is not replicated, so a cut is valid only
 * if every leader confirms, after all shards were pinned, that it has led and paused throughout.
 */
export class CutParticipant {
  readonly pins: SnapshotPins;
  private readonly context: ParticipantContext;
  private readonly node: number;
  private readonly pauses = new Map<string, NodePause>();
  /** The cuts whose pause has yet to begin. One that is released meanwhile must not begin it. */
  private readonly starting = new Set<string>();
  private readonly steps: Steps = {
    pause: (cut, groups, purpose) => this.pause(cut, groups, purpose),
    pin: async (cut, ranges) => {
      this.pauseOf(cut);
      return this.context.backupScans.pin(cut, ranges);
    },
    pinViews: async (cut, groups, holders) => {
      const { times } = this.pauseOf(cut);
      const requests = groups.map((group) => ({ group, now: times.get(group) as number }));
      if (!this.pins.pin(cut, requests, holders)) throw interrupted();
    },
    confirm: (cut) => this.confirm(cut),
    renew: async (cut) => this.context.backupScans.renew(cut),
    release: async (cut) => {
      this.resume(cut);
      this.context.backupScans.unpin(cut);
      this.pins.unpin(cut);
    },
  };

  constructor(context: ParticipantContext, node: number) {
    this.context = context;
    this.node = node;
    this.pins = new SnapshotPins(context);
    context.calls.handle(CALL, ({ step, args }) =>
      this.runLocal(step as keyof Steps, args as unknown[]),
    );
  }

  /** Runs a step on any node. */
  async run<S extends keyof Steps>(
    node: number,
    step: S,
    ...args: Parameters<Steps[S]>
  ): Promise<Awaited<ReturnType<Steps[S]>>> {
    const reply =
      node === this.node
        ? this.runLocal(step, args)
        : this.context.backupScans.callPeer(node, { type: CALL, step, args }, CUT_PAUSE_MS);
    return (await reply) as Awaited<ReturnType<Steps[S]>>;
  }

  /**
   * Ends the pauses for cuts, and the peer's snapshots. The peer may be a cut's coordinator, or a node
   * that the coordinator waits for. Otherwise, this costs the cut one attempt.
   */
  peerLost(peer: number): void {
    for (const [cut, { purpose }] of this.pauses) if (purpose !== "removal") this.resume(cut);
    this.pins.holderGone(peer);
  }

  private runLocal(step: keyof Steps, args: readonly unknown[]): unknown {
    if (Object.hasOwn(this.steps, step)) return Reflect.apply(this.steps[step], undefined, args);
    throw new RaftKVError("INVALID_ARGUMENT", `a backup cut has no step ${step}`);
  }

  private async pause(
    cut: string,
    groups: readonly number[],
    purpose: Purpose,
  ): Promise<PausedShard[]> {
    const times = await this.prepare(cut, groups, purpose);
    const holds = new Map(groups.map((group) => [group, this.hold(group, purpose)]));
    const timer = setTimeout(() => this.resume(cut), CUT_PAUSE_MS).unref();
    const pause: NodePause = { purpose, holds, times, timer, shards: [] };
    this.pauses.set(cut, pause);
    pause.shards = await Promise.all(
      [...holds].map(async ([group, { drained }]) => {
        // A client's cache must not outlive the keyspace, whose name may be registered again.
        if (purpose === "removal")
          await this.context.engine.suspendClientLeases(group, CUT_PAUSE_MS);
        const isDrained = (await within(drained, CUT_DRAIN_MS, undefined)) === true;
        return { ...this.rangeOf(group), group, isDrained };
      }),
    );
    return [...pause.shards];
  }

  /** Does the waiting that needs no pause. Returns the shards' times if it is for a snapshot. */
  private async prepare(cut: string, groups: readonly number[], purpose: Purpose) {
    this.starting.add(cut);
    try {
      // This also wakes idle shards, before any transaction has to wait for that.
      await this.confirmLeadership(groups);
      const times = new Map(purpose.startsWith("snapshot") ? await this.timesOf(groups) : []);
      if (!this.starting.has(cut)) throw interrupted();
      return times;
    } finally {
      this.starting.delete(cut);
    }
  }

  private async confirm(cut: string): Promise<void> {
    const { holds, shards } = this.pauseOf(cut);
    await this.confirmLeadership([...holds.keys()]);
    const isIntact = shards.every(({ group, start, end }) => {
      const range = this.rangeOf(group);
      return holds.get(group)?.isHeld() && range.start === start && range.end === end;
    });
    this.resume(cut);
    if (!isIntact) throw interrupted();
  }

  private resume(cut: string): void {
    this.starting.delete(cut);
    const pause = this.pauses.get(cut);
    if (pause === undefined) return;
    this.pauses.delete(cut);
    clearTimeout(pause.timer);
    for (const hold of pause.holds.values()) hold.release();
  }

  private pauseOf(cut: string): NodePause {
    const pause = this.pauses.get(cut);
    if (pause === undefined) throw interrupted();
    return pause;
  }

  private hold(group: number, purpose: Purpose): Pause {
    if (purpose === "snapshot of one shard") return NO_PAUSE;
    const { host, engine } = this.context;
    const machine = nativeShardOf(host.replica(group)?.machine);
    if (machine !== undefined) {
      const { transactions } = machine;
      return purpose === "removal"
        ? transactions.pauseForRemoval(CUT_PAUSE_MS)
        : transactions.pause(CUT_PAUSE_MS);
    }
    // A shard without its module runs no transactions, but may have intents from before,
    // and the module may be bound at any time. It must stay removable.
    const before = engine.shardInfo(group);
    const { intents } = readStoredTransactions(engine.describeTransactions(group));
    return {
      drained: Promise.resolve(intents.length === 0 || purpose === "removal"),
      isHeld: () => engine.shardInfo(group)?.applied === before?.applied,
      release: () => undefined,
    };
  }

  private timesOf(groups: readonly number[]): Promise<(readonly [group: number, now: number])[]> {
    const times = groups.map(async (group) => {
      const machine = this.context.host.replica(group)?.machine;
      const now = machine instanceof NativeShard ? await snapshotTime(machine) : undefined;
      if (now === undefined || now instanceof Refusal) throw interrupted();
      return [group, now] as const;
    });
    return Promise.all(times);
  }

  private rangeOf(group: number): HashRange {
    const range = this.context.engine.shardInfo(group);
    return { start: range?.start ?? 0, end: range?.end ?? 0 };
  }

  private async confirmLeadership(groups: readonly number[]): Promise<void> {
    const { host } = this.context;
    if (!groups.every((group) => host.leadOf(group).leading)) throw interrupted();
    const checks = groups.map((it) => host.replica(it)?.readable() ?? host.leadOf(it).confirmed());
    const confirmed = Promise.all(checks).catch(() => ENDED);
    if ((await within(confirmed, CUT_DRAIN_MS, undefined)) === ENDED) throw interrupted();
  }
}

function interrupted(): RaftKVError {
  const message = "a shard changed its leader or range, or took too long to pause";
  return new RaftKVError("NO_LEADER", message, { outcome: "not applied" });
}
