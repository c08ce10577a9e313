/** Forwards a node's commands to the leader of a native shard. */

import { COMMAND_REFUSAL } from "../../ts/replica/addon/frames.ts";
import { settleResults } from "../../ts/replica/host/forwarded-results.ts";
import type { Result } from "../../ts/replica/machine/machine.ts";
import { isFinal } from "../../ts/replica/machine/sessions.ts";
import { FORWARD_ATTEMPTS_MAX, type Forwarder, HELLO_WAIT_MS, SILENT_MS } from "./forwarder.ts";
import { batchOf, entryOf, type SubmittedRecord } from "./frames.ts";
import type { NativeShardEngine, RunResult } from "./native-shard-engine.ts";

/** These mirror the engine's limits. */
const DRAIN_WAIT_MS = 500;
const FORMER_LEADER_WAIT_MS = 200;
const PROGRESS_INTERVAL_MS = 20;
const ENTRIES_IN_FLIGHT_MAX = 8;
/** How often to check whether a response can still arrive. */
const POLL_MS = 50;

interface Batch {
  readonly number: number;
  readonly acknowledged: number;
  readonly records: readonly SubmittedRecord[];
}

/** An entry in flight. */
interface InFlightEntry {
  readonly entry: Uint8Array;
  readonly follows: number;
  readonly records: readonly SubmittedRecord[];
  isOver: boolean;
  /**
   * The sender learned that some commands were not applied. This must stay true: the engine never
   * resends an entry that may have arrived.
   */
  isRejected?: boolean;
}

const NOTHING = new Uint8Array(0);
const NOT_RUN: RunResult = { outcome: "notRun", results: NOTHING };
const UNKNOWN: RunResult = { outcome: "unknown", results: NOTHING };

/**
 * Pipelines entries. Each names its predecessor, and the leader's JS runtime enforces the order.
 * After a rejection, later commands wait for the pipeline to drain or are rejected too.
 */
export class NativeForwarder implements Forwarder {
  private readonly engine: NativeShardEngine;
  private readonly group: number;
  private pending: Batch[] = [];
  private isListed = false;
  private inFlight = 0;
  /** The first batch of the last entry. */
  private last = 0;
  /** An entry was rejected since the pipeline was last empty. */
  private isBroken = false;
  /** Draining timed out, so new commands are rejected. */
  private isStuck = false;
  /** Arrival time of the last message to each node, for FIFO delivery. */
  private readonly arrivals = new Map<number, number>();
  /** Arrival time of the last response, for FIFO delivery. */
  private answeredAt = 0;

  constructor(engine: NativeShardEngine, group: number) {
    this.engine = engine;
    this.group = group;
  }

  private get world() {
    return this.engine.world;
  }

  add(number: number, acknowledged: number, records: readonly SubmittedRecord[]): void {
    const isStuck = this.isStuck && this.inFlight > 0;
    const early = records.filter((record) => isStuck || this.engine.overtakes(record));
    if (early.length > 0) this.refuse(early, false);
    const taken = records.filter((record) => !early.includes(record));
    if (taken.length === 0) return;
    this.pending.push({ number, acknowledged, records: taken });
    this.scheduleSend();
  }

  /** Cancels the requests that are still unsent, and returns them. */
  withdraw(requests: readonly number[]): number[] {
    const waiting = this.pending.flatMap(({ records }) => records.map(({ request }) => request));
    const stays = ({ request }: SubmittedRecord) => !requests.includes(request);
    this.pending = this.pending
      .map((batch) => ({ ...batch, records: batch.records.filter(stays) }))
      .filter(({ records }) => records.length > 0);
    return waiting.filter((request) => requests.includes(request));
  }

  end(): void {
    this.refuseWaiting(COMMAND_REFUSAL.closed);
  }

  private scheduleSend(): void {
    if (this.isListed || this.pending.length === 0) return;
    this.isListed = true;
    const { time } = this.world;
    time.schedule(this.engine.owner, time.between(0, 0.4), () => {
      this.isListed = false;
      if (this.pending.length === 0 || this.inFlight >= ENTRIES_IN_FLIGHT_MAX) return;
      if (this.isBroken && this.inFlight > 0 && this.world.chaos.keepsOrder)
        this.startDrainTimeout();
      else this.send();
    });
  }

  private startDrainTimeout(): void {
    this.world.time.schedule(this.engine.owner, DRAIN_WAIT_MS, () => {
      if (!this.isBroken || this.inFlight === 0 || this.pending.length === 0) return;
      this.isStuck = true;
      this.refuseWaiting(COMMAND_REFUSAL.notLeader);
    });
  }

  private send(): void {
    const batches = this.pending.splice(0);
    const follows = this.inFlight === 0 ? 0 : this.last;
    if (this.inFlight++ === 0) {
      this.isBroken = false;
      this.isStuck = false;
    }
    this.last = batches[0]?.number ?? 0;
    const flight: InFlightEntry = {
      entry: entryOf(
        batches.map((it) => batchOf(this.engine.session, it.number, it.acknowledged, it.records)),
      ),
      follows: this.world.chaos.keepsOrder ? follows : 0,
      records: batches.flatMap(({ records }) => records),
      isOver: false,
    };
    const requests = flight.records.map(({ request }) => request);
    this.world.trace("sends", this.engine.node, this.group, this.last, follows, ...requests);
    const { group } = this;
    if (this.engine.runsCommandsOf(group)) {
      const { entry } = flight;
      this.engine.run(group, entry, flight.follows, false, (ran) => this.settle(flight, ran));
    } else {
      this.forward(flight, 1, 0);
    }
  }

  private settle(flight: InFlightEntry, { outcome, results, putAnswers }: RunResult): void {
    if (flight.isOver || !this.engine.isRunning) return;
    flight.isOver = true;
    this.inFlight--;
    if (outcome !== "done") this.refuse(flight.records, outcome === "unknown");
    else if (putAnswers !== undefined) this.engine.push(putAnswers);
    else if (results.length > 0) this.engine.pushResults(this.group, results);
    this.scheduleSend();
  }

  /** Settles a forwarded entry when its response arrives. */
  private answer(flight: InFlightEntry, ran: RunResult, least = 0.3, most = 4): void {
    const { time } = this.world;
    this.answeredAt = Math.max(this.answeredAt, time.now + time.between(least, most));
    const wait = this.answeredAt - time.now;
    time.schedule(this.engine.owner, wait, () => this.settle(flight, ran));
  }

  private forward(flight: InFlightEntry, attempt: number, hint: number): void {
    const { engine, world } = this;
    const { time, chaos } = world;
    const others = engine.othersOf(this.group);
    const known = hint !== 0 ? hint : engine.presumedLeader(this.group);
    const to = others.includes(known) ? known : others[attempt % Math.max(1, others.length)];
    if (to === undefined) {
      this.answer(flight, NOT_RUN, 0, 0.1);
      return;
    }
    if (time.chance(chaos.lost)) {
      if (time.chance(0.5)) this.deliverLate(flight, 6_000);
      this.answer(flight, UNKNOWN, 100, 900);
      return;
    }
    const arrival = Math.max(this.arrivals.get(to) ?? 0, time.now + time.between(0.3, 4));
    this.arrivals.set(to, arrival);
    time.schedule(undefined, arrival - time.now, () => this.arrive(flight, to, attempt));
  }

  private arrive(flight: InFlightEntry, to: number, attempt: number): void {
    const { engine, world } = this;
    const { time, chaos } = world;
    const there = world.engine(to) as NativeShardEngine | undefined;
    const { group } = this;
    if (there !== undefined && !there.isAwake) {
      // The outcome is unknown, unless the peer never responded to this process.
      const isKnown = engine.openedAt < there.haltedAt;
      const wait = isKnown ? SILENT_MS : HELLO_WAIT_MS;
      time.schedule(engine.owner, SILENT_MS, () => engine.findSuccessor(this.group));
      this.answer(flight, isKnown ? UNKNOWN : NOT_RUN, wait, wait);
      return;
    }
    if (there === undefined || !there.runsCommandsOf(group)) {
      const leaderHint = there?.knownLeader(this.group) ?? 0;
      if (attempt >= FORWARD_ATTEMPTS_MAX) this.answer(flight, NOT_RUN);
      else {
        const wait = leaderHint === 0 || leaderHint === to ? PROGRESS_INTERVAL_MS : 0;
        time.schedule(engine.owner, wait + time.between(0.3, 4), () =>
          this.forward(flight, attempt + 1, leaderHint === to ? 0 : leaderHint),
        );
      }
      return;
    }
    if (time.chance(chaos.doubled)) this.deliverLate(flight, 3_000);
    const isLost = time.chance(chaos.lost);
    there.run(group, flight.entry, flight.follows, true, (ran) => {
      flight.isRejected = !isLost && this.isRejection(ran);
      if (isLost) this.answer(flight, UNKNOWN, 5, 2_000);
      else this.answer(flight, ran);
    });
    this.watch(flight, there);
  }

  private isRejection({ outcome, results }: RunResult): boolean {
    if (results.length === 0) return outcome === "notRun";
    const all: Result[] = [];
    settleResults(results, this.engine.session, (_request, result) => all.push(result));
    return !all.every(isFinal);
  }

  /** Stops waiting for a node that is unresponsive or no longer leads. */
  private watch(flight: InFlightEntry, there: NativeShardEngine, since = 0): void {
    const { time } = this.world;
    // Poll all entries at the same instants, so that they time out in send order.
    time.schedule(this.engine.owner, POLL_MS - (time.now % POLL_MS), () => {
      if (flight.isOver) return;
      const leader = this.engine.knownLeader(this.group);
      const isFormer = leader !== 0 && leader !== there.node;
      const isSilent = !there.isAwake;
      const begun = isFormer || isSilent ? since || time.now : 0;
      const wait = isFormer ? FORMER_LEADER_WAIT_MS : SILENT_MS;
      if (begun !== 0 && time.now - begun >= wait) this.settle(flight, UNKNOWN);
      else this.watch(flight, there, begun);
    });
  }

  /** Delivers a delayed duplicate to the leader at that time. */
  private deliverLate(flight: InFlightEntry, most: number): void {
    const { entry, follows } = flight;
    const { time } = this.world;
    time.schedule(undefined, time.between(1, most), () => {
      if (flight.isRejected) return;
      const { world, group } = this;
      const leader = world.engine(world.groupOf(group)?.leader ?? 0) as
        | NativeShardEngine
        | undefined;
      if (leader?.runsCommandsOf(group)) leader.run(group, entry, follows, true, () => undefined);
    });
  }

  private refuse(
    records: readonly SubmittedRecord[],
    unknown: boolean,
    reason: number = COMMAND_REFUSAL.notLeader,
  ): void {
    if (!this.engine.isRunning) return;
    this.isBroken = true;
    this.engine.refuse(this.group, reason, records, unknown);
    if (this.world.chaos.keepsOrder) this.refuseWaiting(reason);
  }

  private refuseWaiting(reason: number): void {
    const records = this.pending.splice(0).flatMap((batch) => batch.records);
    if (records.length > 0) this.refuse(records, false, reason);
  }
}
