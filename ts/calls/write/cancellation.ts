/** Cancels commands that have not run yet. */

import { TAG } from "../../base/codec/tags.ts";
import type { CallClock } from "../../base/flow/deadline.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { FLAG_STAMP, RECORD } from "../../replica/addon/frames.ts";
import { type ClientContext, DEFAULT_CALL_MS } from "../call.ts";
import { QueueDelayLimit, type TimedOutCall, timeoutOf } from "../load-shedding.ts";
import type { InFlightRequests, SlowRequest } from "./in-flight.ts";
import { type Requests, type RetryRecord, recordKey } from "./requests.ts";
import { stampOf, withStamp } from "./stamps.ts";

/** Dependencies on the client. */
interface Context extends Pick<ClientContext, "withdraw"> {
  readonly engine: Pick<NativeEngine, "withdraw">;
  readonly requests: Requests<SlowRequest>;
  readonly pending: InFlightRequests;
  readonly clock: CallClock;
  /** Rejects a request that is not in flight. */
  reject(state: SlowRequest): void;
}

/** The pending cancellations for one group. */
interface CancellationBatch {
  readonly requests: number[];
  overrun: TimedOutCall | undefined;
}

/** The last report from a group's leader. */
interface Progress {
  readonly applied: number;
  readonly heardAt: number;
  readonly delayLimit: QueueDelayLimit;
}

/**
 * Cancels commands that were abandoned or exceeded a busy shard's `QueueDelayLimit`. The engine
 * drops those it has not sent yet, and the leader is notified of the rest. The notification may be
 * lost or late, so only a command's own outcome says whether it ran.
 */
export class Cancellations {
  /** Set when the engine is closing and must not be called. */
  isClosed = false;
  private readonly context: Context;
  /** Both maps are keyed by group. */
  private readonly rounds = new Map<number, CancellationBatch>();
  private readonly progress = new Map<number, Progress>();

  constructor(context: Context) {
    this.context = context;
  }

  /** Schedules the cancellation of an abandoned request. */
  cancel(state: SlowRequest): void {
    const round = state.waiting || this.isClosed ? undefined : this.add(state);
    if (round === undefined) return;
    const overrun = timeoutOf(state.call, this.context.clock.now() - state.since);
    if ((overrun?.time ?? 0) > (round.overrun?.time ?? 0)) round.overrun = overrun;
  }

  /** Sends all due cancellations. */
  flush(now: number): void {
    if (this.isClosed) return;
    if (this.progress.size > 0) this.addOverdue(now);
    const { engine, requests: unsettled, reject, withdraw } = this.context;
    for (const [group, { requests, overrun }] of this.rounds) {
      this.rounds.delete(group);
      const unsent = new Set(engine.withdraw(group, requests));
      for (const request of unsent) {
        const state = unsettled.slow.get(request);
        if (state !== undefined) reject(state);
      }
      const sent = requests.filter((request) => !unsent.has(request));
      withdraw(group, sent, (applied) => this.recordProgress(group, applied, overrun));
    }
  }

  private addOverdue(now: number): void {
    const { requests, pending, reject } = this.context;
    let least = Number.POSITIVE_INFINITY;
    for (const [group, { delayLimit, heardAt }] of this.progress) {
      const allowed = delayLimit.at(now);
      if (Number.isFinite(allowed)) least = Math.min(least, allowed);
      else if (now - heardAt > DEFAULT_CALL_MS) this.progress.delete(group);
    }
    if (!Number.isFinite(least)) return;
    pending.sentBefore(now - least);
    for (const state of [...requests.slow.values()]) {
      if (now - state.since < least || (state.isCancelled && !state.waiting)) continue;
      const delayLimit = this.progress.get(pending.firstDestination(state) ?? -1)?.delayLimit;
      if (delayLimit === undefined || now - state.since < delayLimit.at(now, state.call)) continue;
      if (state.waiting) reject(state);
      else this.add(state);
    }
  }

  private add(state: SlowRequest): CancellationBatch | undefined {
    const group = this.context.pending.destination(state);
    if (group === null) return undefined;
    const round = this.rounds.get(group) ?? { requests: [], overrun: undefined };
    this.rounds.set(group, round);
    round.requests.push(state.request);
    state.isCancelled = true;
    return round;
  }

  /** Sheds load only if the shard makes progress. A stalled one may yet serve everyone in time. */
  private recordProgress(group: number, applied: number, overrun: TimedOutCall | undefined): void {
    const before = this.progress.get(group);
    const [heardAt, delayLimit] = [
      this.context.clock.now(),
      before?.delayLimit ?? new QueueDelayLimit(),
    ];
    this.progress.set(group, { applied, heardAt, delayLimit });
    if (overrun !== undefined && applied > (before?.applied ?? applied))
      delayLimit.shorten(overrun, heardAt);
  }
}

/**
 * Requests that the caller abandoned but whose retry a shard may still expect. Until that retry
 * arrives, the shard refuses this node's later commands on the key. The retries of those commands
 * are therefore preceded by unreadable placeholders, which give the abandoned requests an outcome.
 */
export class AbandonedRequests {
  /** Request numbers by lane. */
  private readonly byKey = new Map<string, number[]>();
  /** The next cleanup runs once all requests below this number are settled. */
  private nextCleanup = 0;

  add(state: SlowRequest): void {
    this.byKey.getOrInsert(state.lane, []).push(state.request);
  }

  /** Drops the requests below `acknowledged`, which no shard expects any more. */
  forget(acknowledged: number, next: number): void {
    if (this.byKey.size === 0 || acknowledged < this.nextCleanup) return;
    this.nextCleanup = next;
    for (const [key, requests] of this.byKey) {
      const left = requests.filter((request) => request >= acknowledged);
      if (left.length === 0) this.byKey.delete(key);
      else this.byKey.set(key, left);
    }
  }

  /** The placeholders to send before a retry. */
  before(state: SlowRequest, acknowledged: number): RetryRecord[] {
    if (this.byKey.size === 0) return [];
    const { record, route } = state;
    const all = this.byKey.get(state.lane) ?? [];
    const before = all.filter((request) => request >= acknowledged && request < state.request);
    return before.map((request) => ({ request, record: withdrawn(record), route }));
  }
}

/** Builds a placeholder: a record with the same key and stamp, and no argument. */
function withdrawn(record: Uint8Array): Uint8Array {
  const end = RECORD.headerBytes + recordKey(record).length;
  const stamp = stampOf(record);
  const bare = new Uint8Array((end + 4) & ~3);
  bare.set(record.subarray(0, end));
  bare[end] = TAG.withdrawn;
  const view = new DataView(bare.buffer);
  view.setUint32(RECORD.length * 4, bare.length, true);
  view.setUint32(RECORD.key * 4, view.getUint32(RECORD.key * 4, true) & ~FLAG_STAMP, true);
  return stamp === 0 ? bare : withStamp(bare, stamp);
}
