/**
 * Batches a node's commands into entries, then appends, forwards or rejects them.
 *
 * Commands from one node to one group stay in order: an entry is sent once its predecessor's
 * position is decided, commands on a key with an unacknowledged rejection are rejected too, and
 * responses arrive in entry order. The real engine guarantees the same per key while pipelining.
 * Clearing `keepsOrder` disables all but the response order, to prove that violations are detected.
 */
import { COMMAND_REFUSAL } from "../../ts/replica/addon/frames.ts";
import type { EngineCore } from "./engine-core.ts";
import { batchOf, entryOf, type SubmittedRecord } from "./frames.ts";
import type { Outcome, SimulatedGroup } from "./group.ts";

/** How long results are waited for, as `RESULTS_WAIT` of the engine. */
const RESULTS_WAIT_MS = 4_000;
export const FORWARD_ATTEMPTS_MAX = 4;
/** How long a new connection waits for an answer, as `HELLO_WAIT` of the transport. */
export const HELLO_WAIT_MS = 5_000;
/** How long a node may be silent before its peers consider it down. */
export const SILENT_MS = 1_000;
/** How long a replaced leader's response is waited for, as `FORMER_LEADER_WAIT` of the engine. */
const FORMER_LEADER_WAIT_MS = 200;
const LEADER_POLL_MS = 20;

interface Batch {
  readonly bytes: Uint8Array;
  readonly records: readonly SubmittedRecord[];
}

/** A node's command queue for one group. */
export interface Forwarder {
  /** Enqueues a batch. */
  add(number: number, acknowledged: number, records: readonly SubmittedRecord[]): void;
  /** Rejects queued commands after the local replica is removed. */
  end(): void;
}

/** The forwarder for groups that replicate commands rather than mutations. */
export class CommandLogForwarder implements Forwarder {
  private readonly engine: EngineCore;
  private readonly group: number;
  private pending: Batch[] = [];
  private busy = false;
  /** Appended entries that are neither committed nor lost yet. */
  private undecided = 0;
  private appendedInTerm = 0;
  /** Incremented on each rejection. Entries sent in an earlier epoch are rejected too. */
  private epoch = 0;
  /** Arrival time of the last response. */
  private answeredAt = 0;

  constructor(engine: EngineCore, group: number) {
    this.engine = engine;
    this.group = group;
  }

  private get world() {
    return this.engine.world;
  }

  add(number: number, acknowledged: number, records: readonly SubmittedRecord[]): void {
    const early = records.filter((record) => this.engine.overtakes(record));
    if (early.length > 0) this.refuse(early, false);
    const taken = records.filter((record) => !early.includes(record));
    if (taken.length === 0) return;
    const bytes = batchOf(this.engine.session, number, acknowledged, taken);
    this.pending.push({ bytes, records: taken });
    this.scheduleSend(this.world.time.between(0, 0.4));
  }

  end(): void {
    const waiting = this.takeWaiting();
    if (waiting.length > 0) this.refuse(waiting, false, COMMAND_REFUSAL.closed);
  }

  private scheduleSend(delay: number): void {
    if (this.busy || this.pending.length === 0) return;
    this.busy = true;
    const { time } = this.world;
    time.schedule(this.engine.owner, delay, () => {
      this.busy = false;
      if (this.pending.length === 0) return;
      const group = this.world.groups.get(this.group);
      // Entries appended under another leader may still be lost.
      const waits = this.undecided > 0 && group?.term === this.appendedInTerm && group.leader === 0;
      const moved = this.undecided > 0 && group?.term !== this.appendedInTerm;
      if ((waits || moved) && this.world.chaos.keepsOrder) {
        this.scheduleSend(2);
        return;
      }
      const batches = this.pending.splice(0);
      const records = batches.flatMap((batch) => batch.records);
      const entry = entryOf(batches.map(({ bytes }) => bytes));
      if (group !== undefined && this.engine.leads(group)) this.append(group, entry, records);
      else this.forward(entry, records);
    });
  }

  private append(
    group: SimulatedGroup,
    entry: Uint8Array,
    records: readonly SubmittedRecord[],
  ): void {
    this.appended(group);
    group.append(entry, (outcome) => {
      this.undecided--;
      if (outcome !== "applied") this.refuse(records, outcome === "unknown");
    });
    this.scheduleSend(0.1);
  }

  private appended(group: SimulatedGroup): void {
    this.undecided++;
    this.appendedInTerm = group.term;
  }

  private forward(
    entry: Uint8Array,
    records: readonly SubmittedRecord[],
    attempt = 1,
    hint = 0,
    /** The epoch of the first attempt. */
    epoch = this.epoch,
  ): void {
    const { engine, world } = this;
    const others = engine.othersOf(this.group);
    const known = hint !== 0 ? hint : engine.presumedLeader(this.group);
    const to = others.includes(known) ? known : others[attempt % Math.max(1, others.length)];
    if (to === undefined) {
      this.refuse(records, false);
      return;
    }
    const wantsResults = !engine.isBound(this.group);
    this.busy = true;
    const { time, chaos } = world;
    const over = (then: () => void) => {
      time.schedule(engine.owner, time.between(0.3, 4), () => {
        this.busy = false;
        then();
        this.scheduleSend(0.1);
      });
    };
    if (time.chance(chaos.lost)) {
      // The message may still arrive late.
      if (time.chance(0.5))
        time.schedule(undefined, time.between(500, 6_000), () => this.deliverLate(entry));
      time.schedule(undefined, time.between(100, 900), () =>
        over(() => this.refuse(records, true)),
      );
      return;
    }
    time.schedule(undefined, time.between(0.3, 4), () => {
      const there = world.engine(to);
      if (there !== undefined && !there.isAwake) {
        // The outcome is unknown, unless the peer never responded to this process.
        const isKnown = engine.openedAt < there.haltedAt;
        const wait = isKnown ? SILENT_MS : HELLO_WAIT_MS;
        time.schedule(engine.owner, SILENT_MS, () => engine.findSuccessor(this.group));
        this.awaitSilentPeer(to, time.now + wait, (isReplaced) =>
          over(() => this.refuse(records, isKnown || isReplaced)),
        );
        return;
      }
      const group = world.groups.get(this.group);
      if (epoch !== this.epoch && chaos.keepsOrder) {
        over(() => this.refuse(records, false));
        return;
      }
      if (there !== undefined && group !== undefined && there.leads(group)) {
        this.busy = false;
        this.appendThere(there, group, entry, records, wantsResults);
        this.scheduleSend(0.1);
        if (time.chance(chaos.doubled)) {
          time.schedule(undefined, time.between(1, 3_000), () => this.deliverLate(entry));
        }
        return;
      }
      const leaderHint = there?.knownLeader(this.group) ?? 0;
      over(() => {
        if (attempt >= FORWARD_ATTEMPTS_MAX) this.refuse(records, false);
        else this.forward(entry, records, attempt + 1, leaderHint === to ? 0 : leaderHint, epoch);
      });
    });
  }

  /** Waits until `until`, or only briefly once the local replica knows another leader. */
  private awaitSilentPeer(to: number, until: number, then: (isReplaced: boolean) => void): void {
    const { time } = this.world;
    const leader = this.engine.knownLeader(this.group);
    const left = until - time.now;
    if (left <= FORMER_LEADER_WAIT_MS) time.schedule(undefined, left, () => then(false));
    else if (leader !== 0 && leader !== to)
      time.schedule(undefined, FORMER_LEADER_WAIT_MS, () => then(true));
    else time.schedule(undefined, LEADER_POLL_MS, () => this.awaitSilentPeer(to, until, then));
  }

  private appendThere(
    there: EngineCore,
    group: SimulatedGroup,
    entry: Uint8Array,
    records: readonly SubmittedRecord[],
    wantsResults: boolean,
  ): void {
    const { engine, world } = this;
    const { time, chaos } = world;
    const later = (least: number, most: number, then: () => void) => {
      this.answeredAt = Math.max(this.answeredAt, time.now + time.between(least, most));
      time.schedule(engine.owner, this.answeredAt - time.now, then);
    };
    this.appended(group);
    group.append(entry, (outcome: Outcome, index) => {
      this.undecided--;
      if (outcome !== "applied") {
        this.refuse(records, outcome === "unknown");
      } else if (!wantsResults) {
        if (time.chance(chaos.lost)) later(5, 200, () => this.refuse(records, true));
      } else if (time.chance(chaos.lost)) {
        later(5, 2_000, () => this.refuse(records, true));
      } else {
        let answered = false;
        const answer = (results: Uint8Array | null) => {
          if (answered) return;
          answered = true;
          later(0.3, 4, () => {
            if (results === null) this.refuse(records, true);
            else engine.pushResults(this.group, results);
          });
        };
        there.wantResults(group, index, entry, answer);
        time.schedule(undefined, RESULTS_WAIT_MS, () => answer(null));
      }
    });
  }

  /** Delivers a delayed duplicate to the leader at that time. */
  private deliverLate(entry: Uint8Array): void {
    const group = this.world.groups.get(this.group);
    const leader = group === undefined ? undefined : this.world.engine(group.leader);
    if (group !== undefined && leader?.leads(group)) group.append(entry, () => undefined);
  }

  private refuse(
    records: readonly SubmittedRecord[],
    unknown: boolean,
    reason: number = COMMAND_REFUSAL.notLeader,
  ): void {
    if (!this.engine.isRunning) return;
    this.epoch++;
    this.engine.refuse(this.group, reason, records, unknown);
    if (!this.world.chaos.keepsOrder) return;
    const behind = this.takeWaiting();
    if (behind.length > 0) this.refuse(behind, false, reason);
  }

  private takeWaiting(): SubmittedRecord[] {
    return this.pending.splice(0).flatMap((batch) => batch.records);
  }
}
