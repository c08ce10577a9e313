/** The JavaScript side of a node's replicas: the consumer of the engine's events. */
import { ENDED, within } from "../../base/flow/deadline.ts";
import { SLICE_MS, Slice, scheduler, type Task } from "../../base/flow/scheduler.ts";
import { DRAIN_BYTES_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../addon/engine.ts";
import {
  copyEvent,
  type EventBuffer,
  readBytes,
  readLong,
  readUtf8,
  toEventBuffer,
} from "../addon/event-buffer.ts";
import { ENGINE_LOG_LEVEL, EVENT, EVENT_TYPE, RUN_OUTCOME } from "../addon/frames.ts";
import type { StateMachine } from "../machine/machine.ts";
import { Sessions } from "../machine/sessions.ts";
import { SharedGroupMachine } from "../machine/shared-group-machine.ts";
import { DeferredCleanup } from "./cleanup.ts";
import { ConsistencyChecks, type Difference } from "./consistency-checks.ts";
import { parseEngineLog } from "./engine-log.ts";
import { dispatchClusterEvent, dispatchRefusals } from "./events.ts";
import { ForwardedResults, settleResults, WaitingTickets } from "./forwarded-results.ts";
import { Leases } from "./leases.ts";
import type { HostListener } from "./listener.ts";
import { CommandLogQuarantine, NativeQuarantine, type QuarantineContext } from "./quarantine.ts";
import { RaftSnapshots } from "./raft-snapshots.ts";
import { ReadIndexRounds } from "./read-index.ts";
import { Replica, type SelfIdentity } from "./replica.ts";
import { type Rebuildable, UnboundReplicas } from "./unbound.ts";

/** Time that a closing node waits for its logs while no command completes. */
const FINISH_MS_MAX = 500;

export type { Difference } from "./consistency-checks.ts";
export type { ClusterListener, HostCall, HostListener, PeerState } from "./listener.ts";

const NOTHING = new Uint8Array(0);

/** The replicas that a process can read without a message. */
export type LocalReplicas = Pick<Host, "replica" | "onceLeaderChanged">;

interface Hosted {
  readonly replica: Replica;
  readonly forwarded: ForwardedResults;
  /** Whether the `bound` event has arrived. Earlier events may belong to a previous opening. */
  isBound: boolean;
  /** For a shared group, its attached shards. */
  readonly shards: Set<Hosted>;
  /** For a shared group, its latest events of each kind about leadership. A newly bound shard gets them. */
  elected?: EventBuffer | undefined;
  ready?: EventBuffer | undefined;
}

/**
 * Applies entries, installs and writes snapshots, tracks leaders and delivers results.
 *
 * A group's events are handled in the engine's order. The host yields to the event loop after each
 * time slice; meanwhile the engine's bounded event queue provides backpressure.
 */
export class Host {
  readonly checks: ConsistencyChecks;
  readonly cleanup = new DeferredCleanup();
  readonly unbound: UnboundReplicas;
  private readonly engine: NativeEngine;
  private readonly listener: HostListener;
  private readonly self: SelfIdentity;
  private readonly leases: Leases;
  private readonly snapshots: RaftSnapshots;
  private readonly readIndex: ReadIndexRounds;
  private readonly waitingTickets = new WaitingTickets();
  /** Handles result requests for groups without a usable replica, by asking senders to retry. */
  private readonly fallbackResults: ForwardedResults;
  private readonly replicas = new Map<number, Hosted>();
  private touched = new Set<Replica>();
  private readonly leaderWaits = new Map<number, Set<() => void>>();
  private current: EventBuffer | undefined;
  /** While set, the engine pushes no events; the host calls `drain` until it is empty. */
  private pulling = false;
  private readonly task: Task = { resume: (slice) => this.work(slice) };
  private closed = false;

  constructor(engine: NativeEngine, self: SelfIdentity, listener: HostListener) {
    this.engine = engine;
    this.self = self;
    this.listener = listener;
    this.unbound = new UnboundReplicas(engine);
    this.leases = new Leases(engine);
    this.snapshots = new RaftSnapshots(engine, listener);
    this.readIndex = new ReadIndexRounds(engine);
    this.fallbackResults = new ForwardedResults(engine, new Sessions(), this.waitingTickets);
    this.checks = new ConsistencyChecks(self.node, (replica, difference) => {
      this.quarantine(replica, difference);
    });
  }

  /**
   * Creates a group's replica. Call it before the engine opens the group, because the first events
   * arrive before that call resolves. A shard in a shared group needs that group's open replica.
   */
  attach(
    group: number,
    name: string,
    build: (sessions: Sessions) => StateMachine,
    sharedGroup?: Replica,
  ): Replica {
    const difference = this.unbound.differenceOf(group);
    this.forgetOpening(group);
    const sessions = new Sessions();
    const { self, leases, readIndex, checks } = this;
    const forwarded = new ForwardedResults(this.engine, sessions, this.waitingTickets);
    const replica = new Replica(group, name, build(sessions), sessions, {
      settle: (request, result) => this.listener.settled(request, result),
      self,
      leases,
      readIndex,
      forwarded,
      checks,
      sharedGroup,
    });
    const hosted = { replica, forwarded, isBound: false, shards: new Set<Hosted>() };
    this.replicas.set(group, hosted);
    this.sharedGroupOf(replica)?.shards.add(hosted);
    if (difference !== null) this.quarantine(replica, difference);
    return replica;
  }

  /** Passes events to a shard in a shared group that is not bound in the engine, as a `bound` event would. */
  serveUnbound(shard: number): void {
    const hosted = this.replicas.get(shard);
    if (hosted?.isBound === false) this.bound(hosted);
  }

  /** Closes and removes a group's replica, and those of its shards. */
  detach(group: number): void {
    this.forgetOpening(group);
    const hosted = this.replicas.get(group);
    if (hosted === undefined) return;
    const { replica } = hosted;
    for (const shard of [...hosted.shards]) this.detach(shard.replica.group);
    this.sharedGroupOf(replica)?.shards.delete(hosted);
    this.snapshots.cancel(replica);
    this.checks.cancel(replica);
    replica.quarantine?.end();
    // The engine closes the group only after the leader has released its in-flight commands.
    if (!this.closed) {
      replica.native?.allowReadLeases(false);
      this.updateLeadership(replica, false, false);
    }
    replica.native?.end();
    this.replicas.delete(group);
    replica.end();
  }

  /** The replica of a group, if this node has one. */
  replica(group: number): Replica | undefined {
    return this.replicas.get(group)?.replica;
  }

  /** This node's leadership of a shard or group, whether or not its module is bound. */
  leadOf(group: number): Pick<Replica, "leading" | "confirmed"> {
    const id = this.replicas.has(group) ? group : (this.listener.raftGroupOf?.(group) ?? group);
    return this.replica(id) ?? this.unbound.lead(id);
  }

  /** All replicas of this node, apart from those of shared groups themselves. */
  *all(): IterableIterator<Replica> {
    for (const { replica } of this.replicas.values())
      if (!(replica.machine instanceof SharedGroupMachine)) yield replica;
  }

  /** Describes the problems of replicas that are still serving. */
  problems(): string[] {
    return this.snapshots.problems();
  }

  /**
   * Installs the leader's state at `index` in a quarantined replica. Returns `false` if that state
   * is too old. If it cannot be decoded, detaches the replica and rejects.
   */
  async rebuild(replica: Rebuildable, index: number): Promise<boolean> {
    try {
      return (await replica.quarantine?.install(index)) ?? false;
    } catch (error) {
      const hosted = this.replica(replica.group);
      if (hosted === replica) this.failReplica(hosted, error);
      throw error;
    }
  }

  /** Resolves once all received events have been handled. */
  async handled(): Promise<void> {
    while (this.current !== undefined && !this.closed) await scheduler.turnEnd();
  }

  /** Calls back at the group's next leader change. Returns a function that unsubscribes. */
  onceLeaderChanged(group: number, callback: () => void): () => void {
    const waiting = this.leaderWaits.getOrInsertComputed(group, () => new Set());
    waiting.add(callback);
    return () => {
      waiting.delete(callback);
      if (waiting.size === 0 && this.leaderWaits.get(group) === waiting) {
        this.leaderWaits.delete(group);
      }
    };
  }

  /** Receives a buffer of events. If `more` is set, further events must be pulled. */
  receive(bytes: Uint8Array, more: boolean): void {
    if (this.closed) return;
    this.pulling ||= more;
    this.current = toEventBuffer(bytes);
    const slice = new Slice(SLICE_MS, performance.now());
    if (this.work(slice)) scheduler.schedule("events", this.task);
    scheduler.servedMs += slice.usedMs;
  }

  /**
   * Lets native shards write their final log entries before shutdown. The timeout restarts as long
   * as `unsettled`, the number of pending commands, keeps falling.
   */
  async finish(unsettled: () => number): Promise<void> {
    const finished = Promise.allSettled(
      Array.from(this.all(), ({ native: kept }) => kept?.finish()),
    );
    let before: number;
    do before = unsettled();
    while ((await within(finished, FINISH_MS_MAX, undefined)) === ENDED && unsettled() < before);
  }

  /** Stops handling events. */
  close(): void {
    this.closed = true;
    this.snapshots.close();
    this.checks.close();
    this.cleanup.close();
    this.current = undefined;
    for (const group of [...this.replicas.keys()]) this.detach(group);
  }

  /** Handles events until the slice is over. Returns whether any are left. */
  private work(slice: Slice): boolean {
    if (this.closed) return false;
    while (this.current !== undefined) {
      const { current } = this;
      if (current.at < current.words.length) this.handleEvent(current);
      if (this.closed) return false;
      if (current.at >= current.words.length) this.current = this.pull();
      if (slice.isOver()) break;
    }
    this.notify();
    if (this.current === undefined) return false;
    if (!this.pulling) {
      this.pulling = true;
      this.engine.hold();
    }
    return true;
  }

  private pull(): EventBuffer | undefined {
    if (!this.pulling) return undefined;
    const next = this.engine.drain(DRAIN_BYTES_MAX);
    this.pulling = next !== null;
    return next === null ? undefined : toEventBuffer(next);
  }

  private notify(): void {
    const { touched } = this;
    if (touched.size === 0) return;
    this.touched = new Set();
    for (const replica of touched) {
      try {
        replica.native?.flush();
        replica.onApplied?.();
        this.cleanup.begin(replica.machine);
      } catch (error) {
        // This can fail while the engine closes, and must not affect other groups.
        this.listener.logged(
          ENGINE_LOG_LEVEL.error,
          `after entries of ${replica.name}: ${String(error)}`,
        );
      }
    }
  }

  private handleEvent(from: EventBuffer): void {
    const { words, at } = from;
    from.at += (words[at + EVENT.length] as number) >> 2;
    const type = words[at + EVENT.type] as number;
    const group = words[at + EVENT.group] as number;
    const payload = at + EVENT.rest;
    switch (type) {
      case EVENT_TYPE.commandsRefused:
        dispatchRefusals(this.listener, group, words, payload);
        this.engine.acknowledgeRefusal();
        return;
      case EVENT_TYPE.storageFailed:
        this.listener.storageFailed(words[payload] as number, readUtf8(from, payload + 1));
        this.stepDownAll();
        return;
      case EVENT_TYPE.logLine:
        this.handleLogMessage(from, payload);
        return;
      case EVENT_TYPE.results:
        this.handleResults(group, () => this.takeResults(readBytes(from, payload)));
        return;
      case EVENT_TYPE.putAnswers:
        this.handleResults(group, () => this.listener.putsAnswered?.(readBytes(from, payload)));
        return;
      case EVENT_TYPE.memberRemoved:
        this.detach(group);
        this.handleClusterEvent(type, group, from, payload);
        return;
      case EVENT_TYPE.shardRemoved:
        this.detach(words[payload] as number);
        this.handleClusterEvent(type, group, from, payload);
        return;
      case EVENT_TYPE.shardAdded:
      case EVENT_TYPE.memberWanted:
      case EVENT_TYPE.groupStopped:
      case EVENT_TYPE.call:
      case EVENT_TYPE.peerChanged:
      case EVENT_TYPE.streamRefused:
        this.handleClusterEvent(type, group, from, payload);
        return;
    }
    const hosted = this.replicas.get(group);
    if (type === EVENT_TYPE.resultsWanted && !(hosted?.isBound && hosted.replica.whole)) {
      this.fallbackResults.wanted(readLong(words, payload), words, payload + 4);
      return;
    }
    if (!hosted?.isBound) {
      if (type === EVENT_TYPE.run)
        this.engine.completeRun(readLong(words, payload), RUN_OUTCOME.notRun, NOTHING);
      else if (hosted === undefined) this.handleUnboundEvent(group, type, from, payload);
      else if (type === EVENT_TYPE.bound) this.bound(hosted);
      return;
    }
    this.deliver(hosted, type, from, payload);
    if (type === EVENT_TYPE.leaderChanged || type === EVENT_TYPE.leaderReady)
      this.shareLeadership(hosted, type, from, payload);
  }

  private sharedGroupOf({ sharedGroup }: Replica): Hosted | undefined {
    return sharedGroup && this.replicas.get(sharedGroup.group);
  }

  private bound(hosted: Hosted): void {
    hosted.isBound = true;
    const group = this.sharedGroupOf(hosted.replica);
    if (group?.elected) this.deliver(hosted, EVENT_TYPE.leaderChanged, group.elected, EVENT.rest);
    if (group?.ready && group.replica.leading)
      this.deliver(hosted, EVENT_TYPE.leaderReady, group.ready, EVENT.rest);
  }

  /** The engine reports leadership once per group. */
  private shareLeadership(hosted: Hosted, type: number, from: EventBuffer, payload: number): void {
    if (!(hosted.replica.machine instanceof SharedGroupMachine)) return;
    hosted[type === EVENT_TYPE.leaderChanged ? "elected" : "ready"] = toEventBuffer(
      copyEvent(from, payload),
    );
    for (const shard of [...hosted.shards])
      if (shard.isBound) this.deliver(shard, type, from, payload);
  }

  private deliver(hosted: Hosted, type: number, from: EventBuffer, payload: number): void {
    const { replica } = hosted;
    try {
      if (replica.quarantine?.take(type, from, payload) === true) return;
      this.handleReplicaEvent(hosted, type, from, payload);
    } catch (error) {
      if (replica.native === null) this.failReplica(replica, error);
      else replica.native.giveUp(error);
    }
  }

  /** Handles an event of a group that has no bound module or has been closed. */
  private handleUnboundEvent(
    group: number,
    type: number,
    from: EventBuffer,
    payload: number,
  ): void {
    if (type === EVENT_TYPE.stateLost) this.listener.unboundLost?.(group);
    else if (type === EVENT_TYPE.beginSnapshot) {
      this.engine.failSnapshot(
        group,
        readLong(from.words, payload),
        "the replica is out of service",
      );
    } else if (type === EVENT_TYPE.snapshotsFail) {
      const name = this.listener.unboundName?.(group);
      if (name !== undefined) this.snapshotsFail(group, name, from, payload);
    } else if (type === EVENT_TYPE.leaderReady) {
      this.unbound.led.add(group);
      this.listener.unboundElected?.(group);
    } else if (
      type === EVENT_TYPE.leaderChanged &&
      readLong(from.words, payload) !== this.self.node
    ) {
      this.unbound.led.delete(group);
    }
  }

  /** The engine reports any condition that persists when the group is reopened. */
  private forgetOpening(group: number): void {
    this.unbound.forget(group);
    this.snapshots.failing.delete(group);
  }

  private handleLogMessage(from: EventBuffer, payload: number): void {
    const { message, fields } = parseEngineLog(readUtf8(from, payload + 1));
    this.listener.logged(from.words[payload] as number, message, fields);
  }

  /** Takes a replica out of service after an internal error, because its state may be wrong. */
  private failReplica(replica: Replica, error: unknown): void {
    if (this.replica(replica.group) !== replica) return;
    this.snapshots.fail(replica, "the replica is out of service");
    this.detach(replica.group);
    this.listener.replicaFailed(replica, error);
  }

  /** Quarantines a replica. `difference` is `null` if its state is unreadable. */
  quarantine(replica: Replica, difference: Difference | null): void {
    const { group } = replica;
    const hosted = this.replicas.get(group);
    if (hosted?.replica !== replica || replica.quarantine !== null) return;
    this.snapshots.fail(replica, "the replica is about to be rebuilt");
    this.checks.cancel(replica);
    const context: QuarantineContext = {
      engine: this.engine,
      step: (type, from, payload) => this.handleReplicaEvent(hosted, type, from, payload),
      elected: () => this.listener.quarantinedElected?.(replica),
      released: (term) => {
        replica.allowReadLeases();
        if (term !== null && replica.leader === this.self.node) this.lead(replica, term);
        this.listener.replicaServesAgain?.(replica);
      },
    };
    replica.quarantines += 1;
    replica.quarantine =
      replica.native === null
        ? new CommandLogQuarantine(replica, context)
        : new NativeQuarantine(replica, { ...context, engine: this.engine }, difference === null);
    replica.allowReadLeases();
    this.listener.replicaDiffers?.(replica, difference);
    if (!replica.leading || replica.sharedGroup === undefined) return;
    // A shard that is bound on its group's leader hears of the election before it hears of damage.
    replica.leading = false;
    this.leaderChanged(replica);
    this.bound(hosted);
  }

  private handleReplicaEvent(
    hosted: Hosted,
    type: number,
    from: EventBuffer,
    payload: number,
  ): void {
    const { words, bytes } = from;
    const { replica } = hosted;
    switch (type) {
      case EVENT_TYPE.entryApplied:
        this.entryApplied(replica, type, from, payload, readLong(words, payload + 2));
        break;
      case EVENT_TYPE.putsApplied:
        this.entryApplied(replica, type, from, payload, readLong(words, payload));
        break;
      case EVENT_TYPE.run:
      case EVENT_TYPE.entryFailed:
      case EVENT_TYPE.roundDue:
        replica.native?.handle(type, from, payload);
        this.touched.add(replica);
        break;
      case EVENT_TYPE.entry:
        replica.apply(words, from.floats, bytes, payload);
        this.touched.add(replica);
        break;
      case EVENT_TYPE.entrySkipped:
        replica.skipTo(readLong(words, payload));
        break;
      case EVENT_TYPE.leaderChanged:
        replica.leader = readLong(words, payload);
        replica.term = readLong(words, payload + 2);
        if (replica.leader !== this.self.node) replica.leading = false;
        this.leaderChanged(replica);
        break;
      case EVENT_TYPE.leaderReady:
        this.lead(replica, readLong(words, payload));
        break;
      case EVENT_TYPE.beginSnapshot:
        this.snapshots.begin(replica, readLong(words, payload));
        break;
      case EVENT_TYPE.installSnapshot:
        this.snapshots.fail(replica, "a newer one is installed");
        this.checks.cancel(replica);
        replica.reset();
        break;
      case EVENT_TYPE.snapshotChunk:
        replica.restore(readBytes(from, payload));
        break;
      case EVENT_TYPE.snapshotInstalled:
        replica.restored();
        this.touched.add(replica);
        break;
      case EVENT_TYPE.snapshotsFail:
        this.snapshotsFail(replica.group, replica.name, from, payload);
        break;
      case EVENT_TYPE.stateLost:
        this.quarantine(replica, null);
        break;
      case EVENT_TYPE.readReady:
        this.readIndex.ready(replica.group, readLong(words, payload));
        break;
      case EVENT_TYPE.resultsWanted:
        hosted.forwarded.wanted(readLong(words, payload), words, payload + 4);
        break;
    }
  }

  /**
   * A lease holder or the caller of a put may know of this entry, so the leader's reads wait for it. They
   * resume only once its cached keys are updated, or discarded after an error.
   */
  private entryApplied(
    replica: Replica,
    type: number,
    from: EventBuffer,
    payload: number,
    index: number,
  ): void {
    try {
      replica.native?.handle(type, from, payload);
      this.touched.add(replica);
    } catch (error) {
      replica.native?.giveUp(error);
    }
    // A shared group's entry counts once all its parts have been handled, which `entrySkipped` reports.
    if (replica.sharedGroup === undefined) replica.skipTo(index);
  }

  /** Tracks snapshot write failures. Kind 0 means that the group has recovered. */
  private snapshotsFail(group: number, name: string, from: EventBuffer, payload: number): void {
    const [kind, message] = [from.words[payload] as number, readUtf8(from, payload + 1)];
    const { failing } = this.snapshots;
    const isFirst = failing.size === 0;
    if (kind === 0) {
      failing.delete(group);
      return;
    }
    failing.set(group, { name, message });
    if (isFirst) this.listener.snapshotsFail?.(name, kind, message);
  }

  private lead(replica: Replica, term: number): void {
    replica.leading = true;
    replica.ledTerm = term;
    if (replica.sharedGroup === undefined) this.engine.hostReady(replica.group, term, replica.time);
    this.leaderChanged(replica);
  }

  /** A storage failure ends all leaderships, but the engine sends no per-group event for it. */
  private stepDownAll(): void {
    for (const hosted of [...this.replicas.values()]) {
      const { replica } = hosted;
      if (replica.leader !== this.self.node) continue;
      hosted.elected = undefined;
      replica.leader = 0;
      replica.leading = false;
      this.leaderChanged(replica);
    }
  }

  private leaderChanged(replica: Replica): void {
    this.checks.leaderChanged(replica);
    // The engine forgets the permission when it reopens a group by itself.
    replica.allowReadLeases();
    this.listener.leaderChanged(replica);
    // This runs queued commands, so the listener must have installed the hooks first.
    this.updateLeadership(replica, replica.leading, replica.leader === this.self.node);
    const waiting = this.leaderWaits.get(replica.group);
    this.leaderWaits.delete(replica.group);
    for (const callback of waiting ?? []) callback();
  }

  private updateLeadership(
    { native: kept }: Replica,
    isLeading: boolean,
    isElected: boolean,
  ): void {
    if (kept === null) return;
    kept.lead(isLeading, isElected);
    this.cleanup.begin(kept);
  }

  /** No message from another node may interrupt event handling. */
  private handleClusterEvent(
    type: number,
    group: number,
    from: EventBuffer,
    payload: number,
  ): void {
    try {
      dispatchClusterEvent(this.listener, type, group, from, payload);
    } catch (error) {
      this.listener.logged(
        ENGINE_LOG_LEVEL.error,
        `an event of type ${type} failed: ${String(error)}`,
      );
    }
  }

  /** Delivers results sent by a remote leader. Throws if they cannot be decoded. */
  takeResults(bytes: Uint8Array): void {
    settleResults(bytes, this.self, (request, result) => this.listener.settled(request, result));
  }

  private handleResults(group: number, take: () => void): void {
    try {
      take();
    } catch (error) {
      // The affected calls time out with an unknown outcome.
      this.listener.logged(
        ENGINE_LOG_LEVEL.error,
        `results of group ${group} cannot be read: ${String(error)}`,
      );
    }
  }
}
