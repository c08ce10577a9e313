/** A shard leader's part in taking a consistent snapshot. */

import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, ENDED, pause as sleep, within } from "../../base/flow/deadline.ts";
import { HASH_END, SNAPSHOT_DRAIN_MS, SNAPSHOT_PAUSE_MS } from "../../base/limits.ts";
import type { Replica, SelfIdentity } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { readStoredTransactions } from "../../shard/format/transactions.ts";
import type { NativeShard } from "../../shard/leader/native-shard.ts";
import { mayRenew, snapshotTime } from "../../shard/leader/read/reads.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import type { Pause } from "../../shard/leader/transactions/pauses.ts";
import { STUCK_MS } from "../../shard/leader/transactions/shard-transactions.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import { callPeer, ReadViews, type ReadViewsContext, SCANNER } from "./read-views.ts";
import type { OpenedScan, ScanRequest } from "./shard-scan.ts";

const CALL = { step: "backup.cut", scan: "backup.open" } as const;

/** A member that takes longer than this to answer is late, with the default `electionTimeout`. */
const LATE_MS = 300;
/** After a pause, a shard's writes get this multiple of the time that it took. */
const INTERVAL_FACTOR = 3;
/** The interval after a long pause exceeds it by at most this much. */
const INTERVAL_EXTRA_MS_MAX = 100;
/** Snapshots of fewer shards keep beginning new intervals, so all shards may never be free at once. */
const INTERVAL_WAITS_MAX = 3;
/** The longest wait for a shard's clock to reach the snapshot's time. */
const CLOCK_WAIT_MS_MAX = 50;

/**
 * A pause for a removal also stops transactions within a shard, and waits for commit records. A
 * snapshot of one shard cannot see half a transaction, so it stops none. Nor does one of a shared
 * group, which reads all its shards at one log entry. Only 0.5.0 treats `"backup"` differently from
 * `"snapshot"`.
 */
export type Purpose =
  "backup" | "removal" | "snapshot" | "snapshot of one shard" | "snapshot of one group";

/** The reply to `prepare`. */
export interface Readiness {
  /** The latest of the shards' clocks. */
  readonly time: number;
  /** The groups that this node does not lead with a quorum. */
  readonly leaderless: readonly number[];
  /** The groups whose transactions do not finish. */
  readonly stuck: readonly number[];
}

/** A paused shard and its range. */
export interface PausedShard extends HashRange {
  readonly group: number;
  /** False if it still had unfinished transactions when the wait ended. */
  readonly isDrained: boolean;
}

/**
 * The steps of a snapshot, in order. The coordinator chooses `id`. Their names are wire format.
 * 0.5.0 lacks `prepare`, the optional arguments and all times.
 */
interface Steps {
  /** Does all waiting that needs no pause. */
  prepare(groups: readonly number[], purpose: Purpose, ignoresLocks: boolean): Promise<Readiness>;
  /**
   * Pauses cross-shard transactions and waits for those in flight. With the `time` from `prepare`,
   * the pause is a short lease, which each step renews.
   */
  pause(
    id: string,
    groups: readonly number[],
    purpose: Purpose,
    time?: number,
  ): Promise<PausedShard[]>;
  /**
   * Opens views for the queries of some processes, and returns the least time for their TTLs. With
   * `freezes`, the logs do not grow from then until `confirm`, so all nodes' views are of one moment.
   * Returns `null` if a snapshot of one group needs a pause after all.
   */
  pinViews(
    id: string,
    groups: readonly number[],
    holders: readonly number[],
    freezes: boolean,
  ): Promise<number | undefined | null>;
  /** The same for scans. */
  pin(
    id: string,
    ranges: readonly ScanRequest[],
    freezes?: boolean,
  ): Promise<(OpenedScan & { readonly time?: number })[] | null>;
  /** Sets the time for TTLs, and ends the pause. @throws `NO_LEADER` if that was interrupted */
  confirm(id: string, time?: number): Promise<void>;
  /** Renews the leases of the pause and of the scans. */
  renew(id: string): Promise<void>;
  /** Ends the pause and closes the views. */
  release(id: string): Promise<void>;
}

const NO_PAUSE: Pause = {
  drained: Promise.resolve(true),
  isHeld: () => true,
  release: () => undefined,
};

interface NodePause {
  readonly purpose: Purpose;
  readonly holds: ReadonlyMap<number, Pause>;
  readonly lease: Deadline;
  readonly ended: PromiseWithResolvers<void>;
  /** The least time at which this node's views may judge TTLs. */
  time: number;
  shards: readonly PausedShard[];
  frozen?: Frozen | undefined;
}

/** The shards that propose nothing. */
interface Frozen {
  readonly groups: readonly number[];
  /** The last index of each one's log. */
  ends: readonly number[];
  /** The last entry up to there that had a part for it. */
  applied: readonly (number | undefined)[];
}

interface ParticipantContext extends ReadViewsContext {
  readonly groups: ReadViewsContext["groups"] & {
    sharedGroupOf(shard: number): Replica | undefined;
  };
  readonly settings: { readonly memory: number; readonly electionTimeout: number };
}

/**
 * Runs the steps of a snapshot on locally led shards. A pause is not replicated, so a snapshot is
 * valid only if every leader confirms, after all views were opened, that it has led and paused
 * throughout. Any number of snapshots may overlap.
 */
export class SnapshotParticipant {
  readonly views: ReadViews;
  /** The time within which a member must answer while shards are paused. */
  readonly lateMs: number;
  private readonly context: ParticipantContext;
  private readonly node: number;
  private readonly pauses = new Map<string, NodePause>();
  /** The snapshots whose pause has yet to begin. One that is released meanwhile must not begin it. */
  private readonly starting = new Set<string>();
  /** By group, the end of the interval that its writes get after its last pause. */
  private readonly intervals = new Map<number, Promise<void>>();
  private readonly steps: Steps = {
    prepare: (...args) => this.prepare(...args),
    pause: (...args) => this.pause(...args),
    pinViews: async (id, groups, holders, freezes) => {
      if (freezes) await this.freeze(this.pauseOf(id), groups);
      const pause = this.pauseOf(id);
      return this.open(pause, () => this.views.openViews(id, groups, holders))?.time ?? null;
    },
    pin: async (id, ranges, freezes) => {
      if (freezes) await this.freeze(this.pauseOf(id), [...this.pauseOf(id).holds.keys()]);
      const pause = this.pauseOf(id);
      const atOneEntry = pause.purpose === "snapshot of one group";
      const opened = this.open(pause, () => this.views.openScans(id, ranges, atOneEntry));
      return opened?.views.map((scan) => ({ ...scan, time: opened.time })) ?? null;
    },
    confirm: (...args) => this.confirm(...args),
    renew: async (id) => {
      if (this.pauses.has(id)) this.holdProposals(this.pauseOf(id).frozen?.groups ?? []);
      this.views.renew(SCANNER, id);
    },
    release: async (id) => {
      this.resume(id);
      this.views.close(id);
    },
  };

  constructor(context: ParticipantContext, identity: SelfIdentity) {
    this.context = context;
    this.node = identity.node;
    this.views = new ReadViews(context, identity);
    this.lateMs = Math.max(LATE_MS, (LATE_MS * context.settings.electionTimeout) / 1_000);
    context.calls.handle(CALL.step, ({ step, args }) =>
      this.runLocal(step as keyof Steps, args as unknown[]),
    );
    context.calls.handle(CALL.scan, ({ group, from }) =>
      this.scan(this.node, Number(group), Number(from)),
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
        : callPeer(this.context.calls, node, { type: CALL.step, step, args }, SNAPSHOT_PAUSE_MS);
    return (await reply) as Awaited<ReturnType<Steps[S]>>;
  }

  /** Opens a view of one shard on its leader as it is, without regard to transactions. */
  async scan(node: number, group: number, from: number): Promise<OpenedScan> {
    if (node !== this.node)
      return (await callPeer(this.context.calls, node, {
        type: CALL.scan,
        group,
        from,
      })) as OpenedScan;
    await this.confirmLeadership([group]);
    const id = randomUUID();
    const scans = this.views.openScans(id, [{ group, start: from, end: HASH_END }]);
    this.views.setTime(id, () => this.shardOf(group)?.now ?? 0);
    return scans?.[0] as OpenedScan;
  }

  /**
   * Ends the pauses for snapshots, and the peer's views. The peer may be a coordinator, or a node
   * that the coordinator waits for. Otherwise, this costs the snapshot one attempt.
   */
  peerLost(peer: number): void {
    for (const [id, { purpose }] of this.pauses) if (purpose !== "removal") this.resume(id);
    this.views.holderGone(peer);
  }

  private runLocal(step: keyof Steps, args: readonly unknown[]): unknown {
    if (Object.hasOwn(this.steps, step)) return Reflect.apply(this.steps[step], undefined, args);
    throw new RaftKVError("INVALID_ARGUMENT", `a snapshot has no step ${step}`);
  }

  private async prepare(groups: readonly number[], purpose: Purpose, ignoresLocks: boolean) {
    for (let waits = 0; stopsWrites(purpose) && waits < INTERVAL_WAITS_MAX; waits++) {
      const intervals = groups.flatMap((group) => this.intervals.get(group) ?? []);
      if (intervals.length === 0) break;
      await Promise.all(intervals);
    }
    const readiness = { time: 0, leaderless: [] as number[], stuck: [] as number[] };
    const prepareShard = async (group: number) => {
      // This also wakes an idle shard, before any transaction has to wait for that.
      if (!(await this.leads(group))) return void readiness.leaderless.push(group);
      const time = ignoresLocks ? (this.shardOf(group)?.now ?? 0) : await this.afterLocks(group);
      if (time === undefined) readiness.stuck.push(group);
      else readiness.time = Math.max(readiness.time, time);
    };
    await Promise.all(groups.map(prepareShard));
    return readiness;
  }

  /** Returns a shard's time once its current transactions have finished, unless they are stuck. */
  private async afterLocks(group: number): Promise<number | undefined> {
    const shard = this.shardOf(group);
    // Without the module, this node finishes no transaction and expires nothing.
    if (shard === undefined) return this.hasStoredIntents(group) ? undefined : 0;
    // A new attempt would meet new locks, so this one waits unless a transaction is stuck.
    const now = await snapshotTime(shard, STUCK_MS - shard.transactions.statistics.oldestLockMs);
    return now instanceof Refusal ? undefined : now;
  }

  private async pause(id: string, groups: readonly number[], purpose: Purpose, prepared?: number) {
    const time = prepared ?? (await this.prepareFor(id, groups, purpose));
    const holds = new Map(groups.map((group) => [group, this.hold(group, purpose)]));
    const isLeased = prepared !== undefined && stopsWrites(purpose);
    // A stall of this node alone does not end the lease: it delays no other node's shards.
    const lease = new Deadline(isLeased ? this.lateMs * 1.5 : SNAPSHOT_PAUSE_MS);
    const ended = Promise.withResolvers<void>();
    const timer = setInterval(() => lease.isOver() && this.resume(id), this.lateMs / 6).unref();
    void ended.promise.then(() => clearInterval(timer));
    if (stopsWrites(purpose)) this.leaveInterval(groups, ended.promise);
    const pause: NodePause = { purpose, holds, lease, ended, time, shards: [] };
    this.pauses.set(id, pause);
    pause.shards = await Promise.all(
      [...holds].map(async ([group, { drained }]) => {
        // A client's cache must not outlive the keyspace, whose name may be registered again.
        if (purpose === "removal")
          await this.context.engine.suspendClientLeases(group, SNAPSHOT_PAUSE_MS);
        const isDrained = (await within(drained, SNAPSHOT_DRAIN_MS, undefined)) === true;
        return { ...this.rangeOf(group), group, isDrained };
      }),
    );
    return [...pause.shards];
  }

  /** Prepares a pause whose coordinator has not: that of a removal, or one of 0.5.0. */
  private async prepareFor(id: string, groups: readonly number[], purpose: Purpose) {
    this.starting.add(id);
    try {
      const ignoresLocks = !purpose.startsWith("snapshot");
      const { time, leaderless, stuck } = await this.prepare(groups, purpose, ignoresLocks);
      if (!this.starting.has(id) || leaderless.length + stuck.length > 0) throw interrupted();
      return time;
    } finally {
      this.starting.delete(id);
    }
  }

  /** Keeps the pauses of any number of coordinators from adding up to a permanent one. */
  private leaveInterval(groups: readonly number[], ended: Promise<void>): void {
    const { intervals } = this;
    const begun = performance.now();
    const interval: Promise<void> = ended.then(async () => {
      const tookMs = performance.now() - begun;
      await sleep(Math.min(tookMs * INTERVAL_FACTOR, tookMs + INTERVAL_EXTRA_MS_MAX));
      for (const group of groups) if (intervals.get(group) === interval) intervals.delete(group);
    });
    for (const group of groups) intervals.set(group, interval);
  }

  /** Holds back new entries, and waits until those in the logs are applied. */
  private async freeze(pause: NodePause, groups: readonly number[]): Promise<void> {
    const { host, engine, settings } = this.context;
    const frozen: Frozen = { groups, ends: [], applied: [] };
    pause.frozen = frozen;
    this.holdProposals(groups);
    const drain = async () => {
      frozen.ends = await this.logEnds(groups);
      const replicaOf = (it: number) => host.replica(it) ?? this.context.groups.sharedGroupOf(it);
      await Promise.all(groups.map((it, at) => replicaOf(it)?.applies(frozen.ends[at] as number)));
      frozen.applied = groups.map((it) => engine.shardSummary(it)?.applied);
    };
    const drained = drain().catch(() => ENDED);
    if ((await within(drained, settings.electionTimeout, undefined)) === ENDED) throw interrupted();
  }

  /** The engine ends a hold by itself, so this process delays writes no longer than a failover would. */
  private holdProposals(groups: readonly number[]): void {
    const { engine, settings } = this.context;
    if (groups.length > 0) engine.holdProposals(groups, settings.electionTimeout);
  }

  /** Ends the hold. Returns whether the shards got no entry during it, which alone ensures safety. */
  private async thaw(pause: NodePause): Promise<boolean> {
    if (pause.frozen === undefined) return true;
    const { engine, settings } = this.context;
    const { groups, ends, applied } = pause.frozen;
    const current = await this.logEnds(groups).catch((): number[] => []);
    const isUnchanged = async (shard: number, at: number) => {
      const [end, shared] = [current[at], this.context.groups.sharedGroupOf(shard)];
      if (end === undefined || end === ends[at] || shared === undefined) return end === ends[at];
      // A shared log grows with the writes of other shards. Applying them shows whose they are.
      await shared.applies(end);
      return engine.shardSummary(shard)?.applied === applied[at];
    };
    const checked = Promise.all(groups.map(isUnchanged)).catch(() => [false]);
    const results = await within(checked, settings.electionTimeout, undefined);
    this.endHold(pause);
    return results !== ENDED && !results.includes(false);
  }

  /** The engine has one hold per shard, which ends with the last snapshot that needs it. */
  private endHold(pause: NodePause): void {
    const { engine } = this.context;
    const groups = pause.frozen?.groups ?? [];
    pause.frozen = undefined;
    const needed = new Set(this.pauses.values().flatMap(({ frozen }) => frozen?.groups ?? []));
    const free = groups.filter((group) => !needed.has(group));
    if (free.length > 0 && !engine.isEnding) engine.holdProposals(free, 0);
  }

  private logEnds(groups: readonly number[]): Promise<number[]> {
    const { engine } = this.context;
    return Promise.all(groups.map(async (group) => (await engine.groupStatus(group)).lastIndex));
  }

  /**
   * Opens this node's views, and returns them with the least time for their TTLs. Both functions
   * return `null` if the shards must be paused first.
   */
  private open<Views>(pause: NodePause, openViews: () => Views | null) {
    const groups = [...pause.holds.keys()];
    const isOneGroup = pause.purpose === "snapshot of one group";
    // An intent that is applied after this check cannot commit before this thread reports it.
    if (isOneGroup && groups.some((it) => this.hasStoredIntents(it))) return null;
    const before = groups.map((it) => this.logTime(it));
    const views = openViews();
    if (views === null) return null;
    // A view may lack the keys that expired by its log's time, so no view may have an earlier one.
    for (const group of groups) pause.time = Math.max(pause.time, this.logTime(group));
    const { time, frozen } = pause;
    if (frozen !== undefined || groups.length === 1) return { views, time };
    // Without a hold, a renewal can begin and end before `confirm` looks for it.
    for (const [at, group] of groups.entries()) {
      const shard = this.shardOf(group);
      if (shard === undefined) continue;
      if (mayRenew(shard, before[at] as number, time)) throw interrupted();
      if (isOneGroup && shard.now < Math.floor(time) && shard.mayHaveExpired(time)) return null;
    }
    return { views, time };
  }

  private async confirm(id: string, time?: number): Promise<void> {
    const pause = this.pauseOf(id);
    const { holds, shards } = pause;
    const groups = [...holds.keys()];
    const times = await this.timesAt(groups, time ?? pause.time);
    const timeOf = (group: number) => times.get(group) as number;
    // A key that the view omits as expired must not come back.
    const isRenewed = groups.some((group) => {
      const shard = this.shardOf(group);
      return shard !== undefined && mayRenew(shard, this.logTime(group), timeOf(group));
    });
    if (isRenewed || !(await this.thaw(pause))) throw interrupted();
    await this.confirmLeadership(groups);
    const isIntact = shards.every(({ group, start, end }) => {
      const range = this.rangeOf(group);
      return holds.get(group)?.isHeld() && range.start === start && range.end === end;
    });
    const isRunning = this.pauses.has(id);
    this.resume(id);
    if (!isIntact || !isRunning) throw interrupted();
    // Nor may a later leader with a slower clock bring it back.
    const logged = groups.map((it) => this.shardOf(it)?.scanAt(timeOf(it), false, (now) => now));
    if ((await Promise.all(logged)).some((it) => it instanceof Refusal)) throw interrupted();
    this.views.setTime(id, timeOf);
  }

  /**
   * Each shard's time for a snapshot at `time`. A shard whose clock is far behind keeps its own, or
   * one member's wrong clock would remove the others' keys from backups.
   */
  private async timesAt(groups: readonly number[], time: number): Promise<Map<number, number>> {
    const clockOf = (group: number) => this.shardOf(group)?.now ?? this.context.engine.timeOfDay();
    const lags = groups.map((it) => time - clockOf(it)).filter((it) => it <= CLOCK_WAIT_MS_MAX);
    const lagMs = Math.max(0, ...lags);
    // A timer may fire early.
    if (lagMs > 0) await sleep(lagMs + 2);
    return new Map(groups.map((group) => [group, Math.min(time, clockOf(group))]));
  }

  private resume(id: string): void {
    this.starting.delete(id);
    const pause = this.pauses.get(id);
    if (pause === undefined) return;
    this.pauses.delete(id);
    pause.ended.resolve();
    this.endHold(pause);
    for (const hold of pause.holds.values()) hold.release();
  }

  /** Also renews its lease. */
  private pauseOf(id: string): NodePause {
    const pause = this.pauses.get(id);
    if (pause === undefined) throw interrupted();
    pause.lease.renew();
    return pause;
  }

  private hold(group: number, purpose: Purpose): Pause {
    if (purpose === "snapshot of one shard") return NO_PAUSE;
    if (purpose === "snapshot of one group") {
      // Another leader could commit an intent while the views are being opened.
      const termOf = () => this.context.groups.sharedGroupOf(group)?.term;
      const term = termOf();
      return { ...NO_PAUSE, isHeld: () => termOf() === term };
    }
    const transactions = this.shardOf(group)?.transactions;
    if (transactions !== undefined) {
      return purpose === "removal"
        ? transactions.pauseForRemoval(SNAPSHOT_PAUSE_MS)
        : transactions.pause(SNAPSHOT_PAUSE_MS);
    }
    // A shard without its module runs no transactions, but may have intents from before,
    // and the module may be bound at any time. It must stay removable.
    const { engine } = this.context;
    const before = engine.shardInfo(group);
    return {
      drained: Promise.resolve(!this.hasStoredIntents(group) || purpose === "removal"),
      isHeld: () => engine.shardInfo(group)?.applied === before?.applied,
      release: () => undefined,
    };
  }

  private hasStoredIntents(group: number): boolean {
    return (
      readStoredTransactions(this.context.engine.describeTransactions(group)).intents.length > 0
    );
  }

  private shardOf(group: number): NativeShard | undefined {
    return nativeShardOf(this.context.host.replica(group)?.machine);
  }

  private logTime(group: number): number {
    return this.context.engine.shardSummary(group)?.time ?? 0;
  }

  private rangeOf(group: number): HashRange {
    const range = this.context.engine.shardInfo(group);
    return { start: range?.start ?? 0, end: range?.end ?? 0 };
  }

  /** A deposed leader would miss its successor's writes. */
  private async leads(group: number): Promise<boolean> {
    const { host } = this.context;
    if (!host.leadOf(group).leading) return false;
    const confirmed = host.replica(group)?.readable() ?? host.leadOf(group).confirmed();
    return (await within(confirmed, SNAPSHOT_DRAIN_MS, undefined).catch(() => ENDED)) !== ENDED;
  }

  private async confirmLeadership(groups: readonly number[]): Promise<void> {
    if ((await Promise.all(groups.map((it) => this.leads(it)))).includes(false))
      throw interrupted();
  }
}

/** Whether a snapshot for this purpose makes any write wait. */
export function stopsWrites(purpose: Purpose): boolean {
  return purpose === "snapshot" || purpose === "backup";
}

function interrupted(): RaftKVError {
  const message = "a shard changed its leader or range, or took too long to pause";
  return new RaftKVError("NO_LEADER", message, { outcome: "not applied" });
}
