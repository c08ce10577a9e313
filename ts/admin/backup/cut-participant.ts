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
import { STUCK_MS } from "../../shard/leader/transactions/shard-transactions.ts";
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
  /**
   * Pins views for the snapshots of some processes, instead of scans. With `freezes`, the logs do not
   * grow from then until `confirm`, so that all nodes' views are of one moment.
   */
  pinViews(
    cut: string,
    groups: readonly number[],
    holders: readonly number[],
    freezes: boolean,
  ): Promise<void>;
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
  /** The groups that propose nothing, and the last indexes of their logs. */
  frozen?: { readonly groups: readonly number[]; ends: readonly number[] } | undefined;
}

interface ParticipantContext {
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly engine: NativeEngine;
  readonly backupScans: BackupScans;
  readonly settings: { readonly memory: number; readonly electionTimeout: number };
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
    pinViews: async (cut, groups, holders, freezes) => {
      if (freezes) await this.freeze(this.pauseOf(cut), groups);
      const { times } = this.pauseOf(cut);
      // Expiry up to the log's time is final too, and other readers may have seen it.
      const timeOf = (group: number) =>
        Math.max(times.get(group) as number, this.context.engine.shardSummary(group)?.time ?? 0);
      const requests = groups.map((group) => ({ group, now: timeOf(group) }));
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

  /**
   * Holds back new entries, and waits until those in the logs are applied. The engine ends the hold
   * by itself, so a frozen process delays writes no longer than a failover would.
   */
  private async freeze(pause: NodePause, groups: readonly number[]): Promise<void> {
    const { engine, host, settings } = this.context;
    const frozen = { groups, ends: [] as number[] };
    pause.frozen = frozen;
    engine.holdProposals(groups, settings.electionTimeout);
    const drain = async () => {
      frozen.ends = await this.logEnds(groups);
      await Promise.all(
        groups.map((it, at) => host.replica(it)?.applies(frozen.ends[at] as number)),
      );
    };
    const drained = drain().catch(() => ENDED);
    if ((await within(drained, settings.electionTimeout, undefined)) === ENDED) throw interrupted();
  }

  /** Ends the hold. Returns whether the logs have not grown during it, which alone ensures safety. */
  private async thaw(pause: NodePause): Promise<boolean> {
    if (pause.frozen === undefined) return true;
    const { groups, ends } = pause.frozen;
    const current = await this.logEnds(groups).catch((): number[] => []);
    this.endHold(pause);
    return ends.every((end, at) => current[at] === end);
  }

  private endHold(pause: NodePause): void {
    const { engine } = this.context;
    if (pause.frozen !== undefined && !engine.isEnding)
      engine.holdProposals(pause.frozen.groups, 0);
    pause.frozen = undefined;
  }

  private logEnds(groups: readonly number[]): Promise<number[]> {
    const { engine } = this.context;
    return Promise.all(groups.map(async (group) => (await engine.groupStatus(group)).lastIndex));
  }

  private async confirm(cut: string): Promise<void> {
    const pause = this.pauseOf(cut);
    const { holds, shards } = pause;
    if (!(await this.thaw(pause))) throw interrupted();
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
    this.endHold(pause);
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
      if (!(machine instanceof NativeShard)) throw interrupted();
      // A new attempt would meet new locks, so this one waits unless a transaction is stuck.
      const lockWaitMs = STUCK_MS - machine.transactions.statistics.oldestLockMs;
      const now = await snapshotTime(machine, lockWaitMs);
      if (now instanceof Refusal) throw interrupted();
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
