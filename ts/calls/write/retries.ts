/** The retry policy for commands. */

import { type Outcome, RaftKVError, withoutStack } from "../../base/errors.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { Budget } from "../../base/flow/budget.ts";
import type { CallClock } from "../../base/flow/deadline.ts";
import { REDIRECTS_MAX } from "../../base/limits.ts";
import type { CallMetrics } from "../../base/metrics/call-metrics.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { COMMAND_REFUSAL, ROUTE_GROUP } from "../../replica/addon/frames.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import { isFinal } from "../../replica/machine/sessions.ts";
import { currentStampIn, isBeingRestored } from "../../shard/protocol/refusals.ts";
import {
  type CallSite,
  type ClientContext,
  CONVERTING_GROUP,
  callError,
  commandError,
  conversionError,
  DEFAULT_CALL_MS,
  overloadError,
  rejected,
  siteOf,
  storageFailure,
  totalTimeoutMs,
  withOutcome,
} from "../call.ts";
import { AbandonedRequests, type Cancellations } from "./cancellation.ts";
import {
  awaitsLeader,
  defaultRoute,
  type InFlightRequests,
  outcomeOf,
  pauseAfterRefusal,
  queueInLane,
  RETRYABLE,
  retryJitterMs,
  type SlowRequest,
  startAttempt,
} from "./in-flight.ts";
import type { Lanes } from "./lanes.ts";
import type { ManyCommands } from "./many-commands.ts";
import {
  groupRoute,
  type Requests,
  type Resolve,
  type RetryRecord,
  readRecord,
  recordKey,
  retryFrame,
  setRecordHash,
} from "./requests.ts";
import { type StampClock, withStamp } from "./stamps.ts";

/** Bytes of requests awaiting a resend above which only short requests are admitted. */
export const WAITING_BYTES_MAX: number = 256 * 1024 * 1024;
/**
 * Requests issued after the oldest pending one. Replicas retain the results of all of them, at 80
 * bytes or more each.
 */
export const REQUEST_WINDOW_MAX = 5_000_000;

/** The interval at which a command asks whether a restore has finished. */
const RESTORE_RETRY_MS = 200;

/** Components shared with the `CommandSender`. */
interface Shared {
  readonly requests: Requests<SlowRequest>;
  readonly lanes: Lanes;
  readonly pending: InFlightRequests;
  readonly retries: RetryBatcher;
  readonly cancellations: Cancellations;
  readonly bursts: BurstProgress;
  readonly clock: CallClock;
  readonly metrics: CallMetrics;
  readonly stamps: StampClock;
}

/**
 * Handles requests that were refused or are slow. Each is resent immediately, after a delay or
 * after its predecessors on the key, or else it fails.
 */
export class RetryPolicy {
  private readonly requests: Requests<SlowRequest>;
  private readonly lanes: Lanes;
  private readonly pending: InFlightRequests;
  private readonly retries: RetryBatcher;
  private readonly cancellations: Cancellations;
  private readonly clock: CallClock;
  private readonly metrics: CallMetrics;
  private readonly context: ClientContext;
  private readonly bursts: BurstProgress;
  private readonly stamps: StampClock;
  /** The approximate size of the requests queued here, which the engine does not count. */
  readonly waitingBytes: Budget = new Budget(WAITING_BYTES_MAX);
  /** The number of no-leader refusals, and whether any request may be waiting for a leader. */
  private refusals = 0;
  private isLeaderAwaited = false;
  /**
   * Groups that answered a slow request since the last timeout check, while a leader is awaited.
   */
  private readonly served = new Set<number | null>();

  constructor(shared: Shared, context: ClientContext) {
    this.requests = shared.requests;
    this.lanes = shared.lanes;
    this.pending = shared.pending;
    this.retries = shared.retries;
    this.cancellations = shared.cancellations;
    this.clock = shared.clock;
    this.metrics = shared.metrics;
    this.context = context;
    this.bursts = shared.bursts;
    this.stamps = shared.stamps;
  }

  /** Handles a request that the engine rejected. `isClosed` means that the client is closing. */
  engineRejected(state: SlowRequest, reason: number, unknown: boolean, isClosed: boolean): void {
    state.unknown ||= unknown;
    // The request was in flight twice, and the other reply has already scheduled a retry.
    if (state.waiting && RETRYABLE.has(reason)) return;
    switch (reason) {
      case COMMAND_REFUSAL.notLeader:
        this.retryLater(state);
        return;
      case COMMAND_REFUSAL.unknownGroup:
        this.unknownGroup(state);
        return;
      case COMMAND_REFUSAL.storageFailed:
        this.lanes.setLeaderless(state, false);
        this.fail(state, storageFailure(this.context, state.home, outcomeOf(state)));
        return;
      case COMMAND_REFUSAL.denied: {
        const denial = this.context.denial?.(state.home) as RaftKVError;
        this.lanes.setLeaderless(state, false);
        this.fail(state, withOutcome(denial, outcomeOf(state)));
        return;
      }
      default:
        // If the group stopped while the node is open, the retry finds out why.
        if (isClosed) this.giveUp(state, "CLOSED");
        else this.retryLater(state);
    }
  }

  /** Advances the requests whose attempt or delay has ended. */
  checkTimeLimits(now: number): void {
    this.waitingBytes.reset();
    this.isLeaderAwaited = false;
    for (const state of [...this.requests.slow.values()]) {
      if (state.waiting) this.waitingBytes.spend(state.record.length);
      if (this.requests.next - state.request > REQUEST_WINDOW_MAX) {
        this.failLagging(state);
        continue;
      }
      if (awaitsLeader(state)) {
        if (this.isServed(state)) this.sendToLeader(state);
        else this.isLeaderAwaited = true;
      }
      if (state.deadline > now) continue;
      if ((state.isQueued || !state.waiting) && this.bursts.prolong(state, now)) continue;
      if (state.isQueued) {
        this.giveUp(state, this.lanes.isLeaderless(state) ? "NO_LEADER" : "TIMEOUT");
      } else if (state.waiting) {
        this.resend(state);
      } else {
        this.attemptTimedOut(state, now);
      }
    }
    this.served.clear();
    this.bursts.findSubstituteLeaders(now, this.requests.slow.size > 0);
  }

  private isServed(state: SlowRequest): boolean {
    return this.served.size > 0 && this.served.has(this.pending.firstDestination(state));
  }

  /** Resends a request now that its group has a leader. */
  sendToLeader(state: SlowRequest): void {
    this.lanes.setLeaderless(state, false);
    this.resend(state);
  }

  /** Queues a request after its predecessors in its lane. */
  queueInLane(state: SlowRequest): void {
    queueInLane(state, this.clock.now());
    this.clock.start();
  }

  /** If the request is in flight, makes later requests on its key wait for it. */
  fence(request: number): void {
    const state = this.pending.promote(request);
    if (state?.waiting === false) this.lanes.fence(state);
  }

  /** Removes a slow request and returns its resolver. */
  take(request: number): Resolve | undefined {
    const state = this.requests.slow.get(request);
    if (state === undefined) return undefined;
    this.bursts.answered(state);
    if (this.isLeaderAwaited) this.served.add(this.pending.firstDestination(state));
    this.lanes.setLeaderless(state, false);
    this.forget(state);
    return state.resolve;
  }

  private forget(state: SlowRequest): void {
    this.requests.slow.delete(state.request);
    this.retries.delete(state);
    state.onSettled?.();
    if (this.lanes.leave(state)) this.advance(state);
  }

  /** Sends the next eligible requests in this request's lane. */
  advance(state: SlowRequest): void {
    for (const next of this.lanes.next(state)) {
      startAttempt(next, this.clock.now());
      this.retries.add(next);
    }
  }

  /** Removes a request and rejects it. */
  fail(state: SlowRequest, error: RaftKVError): void {
    this.requests.failed(state.request);
    this.forget(state);
    this.reject(state.resolve, error);
  }

  /** Rejects a request that has already been removed. */
  reject(resolve: Resolve, error: RaftKVError): void {
    this.metrics.failed(error.code);
    resolve(rejected(error));
  }

  /** Fails a request that may still be applied, or whose retry the shard may be expecting. */
  giveUp(
    state: SlowRequest,
    code: Parameters<typeof callError>[0],
    outcome: Outcome = outcomeOf(state),
  ): void {
    const group = code === "NO_LEADER" ? this.pending.destination(state) : null;
    const reason = group !== null && this.context.isRuined?.(group) ? "DATA_CORRUPTED" : code;
    const target = this.context.target(state.home);
    if (group === CONVERTING_GROUP) this.withdraw(state, conversionError(target, outcome));
    else this.withdraw(state, callError(reason, outcome, target));
  }

  /** Rejects a request that has queued for longer than its overloaded shard allows. */
  shed(state: SlowRequest): void {
    const target = this.context.target(state.home);
    this.withdraw(state, overloadError("command_queue_delay", target, outcomeOf(state)));
  }

  /**
   * Fails a request regardless of its timeout. It blocks the session's acknowledgement, so other
   * shards would retain results until their nodes ran out of memory.
   */
  private failLagging(state: SlowRequest): void {
    const message =
      `the command got no reply while this node issued ${REQUEST_WINDOW_MAX} later commands, whose results cannot be retained any longer. ` +
      "Its shard or group may have no leader. Check `npx raft-kv status` and try again later";
    const outcome = state.waiting ? outcomeOf(state) : "unknown";
    this.withdraw(
      state,
      new RaftKVError("TIMEOUT", message, { outcome, ...this.context.target(state.home) }),
    );
  }

  private withdraw(state: SlowRequest, error: RaftKVError): void {
    if (error.code === "TIMEOUT" || error.code === "ABORTED") this.cancellations.cancel(state);
    this.retries.abandoned.add(state);
    // Forwarded commands wait for the key's last local command, which is now the predecessor.
    this.fence(state.previous);
    this.fail(state, error);
  }

  /** Handles a refusal from the group. */
  refused(state: SlowRequest, refusal: Refusal): void {
    // A duplicate reply: a retry is already scheduled.
    if (state.waiting && !isFinal(refusal)) return;
    this.lanes.setLeaderless(state, false);
    switch (refusal.code) {
      case "MOVED":
        this.moved(state, refusal.group);
        return;
      case "STALE":
      case "BELOW_RANGE":
      case "ABOVE_RANGE":
        this.moved(state, undefined);
        return;
      case "NOT_YET":
        if (isBeingRestored(refusal)) this.awaitRestore(state);
        else this.retryShard(state);
        return;
      case "BAD_STAMP":
        this.badStamp(state, currentStampIn(refusal));
        return;
      default: {
        const error = this.errorOf(state, refusal);
        // That code reports an outage.
        if (error.code !== "SHARD_BUSY") this.bursts.many.refused(state);
        this.fail(state, error);
      }
    }
  }

  /** The stack here has only internal frames. That of a thrown error is kept in `cause`. */
  private errorOf(state: SlowRequest, refusal: Refusal): RaftKVError {
    const { home, call } = state;
    const site = refusal.code === "COMMAND_FAILED" ? this.siteOf(state) : this.context.target(home);
    const make = () => commandError(refusal, site, call.id);
    return refusal.thrown === undefined ? make() : withoutStack(make);
  }

  private siteOf({ home, record }: SlowRequest): CallSite {
    const target = this.context.target(home);
    const sent = target.keyspace === undefined ? undefined : readRecord(record);
    if (target.keyspace === undefined || sent === undefined) return target;
    const hasNamedCalls = this.context.hasNamedCalls?.(home);
    return siteOf({ name: target.keyspace, hasNamedCalls }, sent.key, sent.argument);
  }

  /**
   * Handles a refusal by the eviction fence. A new stamp bypasses the fence, so a request gets one
   * only if every attempt so far was answered as not applied.
   */
  private badStamp(state: SlowRequest, current: number): void {
    this.stamps.adopt(current);
    if (state.unknown) {
      this.giveUp(state, "SESSION_EXPIRED");
      return;
    }
    state.record = withStamp(state.record, current);
    this.moved(state, undefined);
  }

  /** Follows a moved key immediately, up to `REDIRECTS_MAX` times. */
  private moved(state: SlowRequest, group: number | undefined): void {
    this.metrics.retried("moved", state.call.trace);
    state.route = group === undefined ? defaultRoute(state) : groupRoute(group);
    if (++state.moves > REDIRECTS_MAX) {
      this.retryShard(state);
      return;
    }
    // On another route, the retry could overtake an earlier, unanswered request on its key.
    for (const other of this.pending.sharingKeys(state)) this.lanes.fence(other);
    this.sendAgain(state);
  }

  private unknownGroup(state: SlowRequest): void {
    state.route = defaultRoute(state);
    // Another shard owns the hash of a removed shard, although this node may not know which yet.
    const absence = this.context.absence(state.call.place?.keyspace ?? state.route);
    if (absence !== undefined) {
      this.lanes.setLeaderless(state, false);
      this.fail(state, withOutcome(absence, outcomeOf(state)));
      return;
    }
    // The group is being created here, is changing members, or cannot be located at present.
    this.retryLater(state);
  }

  private retryShard(state: SlowRequest): void {
    this.metrics.retried("shard_transition", state.call.trace);
    if (state.lockAttempts++ >= state.call.shardLockRetry) {
      this.giveUp(state, "SHARD_TRANSITION_TIMEOUT");
      return;
    }
    state.moves = 0;
    this.wait(state, state.call.shardLockRetryInterval);
  }

  private awaitRestore(state: SlowRequest): void {
    this.metrics.retried("shard_transition", state.call.trace);
    state.lockAttempts = 1;
    const left = state.until - this.clock.now();
    const jitter = retryJitterMs(this.refusals++, this.requests.slow.size);
    if (left <= 0) this.giveUp(state, "RESTORE_IN_PROGRESS");
    else this.wait(state, Math.min(left, RESTORE_RETRY_MS + jitter));
  }

  private retryLater(state: SlowRequest): void {
    const mismatch = this.context.clusterMismatch?.();
    if (mismatch !== undefined) {
      this.lanes.setLeaderless(state, false);
      this.withdraw(state, withOutcome(mismatch, outcomeOf(state)));
      return;
    }
    this.metrics.retried("no_leader", state.call.trace);
    const now = this.clock.now();
    this.bursts.prolong(state, now);
    this.isLeaderAwaited = true;
    const pause = pauseAfterRefusal(
      state,
      now,
      retryJitterMs(this.refusals++, this.requests.slow.size),
    );
    if (pause !== null) this.wait(state, pause);
    this.lanes.setLeaderless(state, true);
    if (pause === null) this.giveUp(state, "NO_LEADER");
  }

  /**
   * Extends or ends an attempt that timed out. The engine still holds the command and answers every
   * command it accepted, so resending would only add load.
   */
  private attemptTimedOut(state: SlowRequest, now: number): void {
    this.metrics.retried("no_answer", state.call.trace);
    const { timeout, retryInterval } = state.call;
    if (state.until <= now) this.giveUp(state, "TIMEOUT", "unknown");
    else state.deadline = Math.min(now + retryInterval + timeout, state.until);
  }

  private wait(state: SlowRequest, milliseconds: number): void {
    this.context.missed();
    const { isFirst, second } = this.lanes.enter(state);
    if (second !== undefined) this.queueInLane(second);
    if (!isFirst) {
      this.queueInLane(state);
      return;
    }
    state.waiting = true;
    state.deadline = this.clock.now() + milliseconds;
    this.clock.start();
  }

  /** Ends the delay of a waiting request. */
  resend(state: SlowRequest): void {
    this.queueInLane(state);
    this.advance(state);
  }

  /** Resends an in-flight request, preserving the order on its key. */
  sendAgain(state: SlowRequest): void {
    if (this.lanes.has(state.lane)) {
      this.lanes.enter(state);
      this.resend(state);
      return;
    }
    state.deadline = this.clock.now() + state.call.timeout;
    this.retries.add(state);
  }
}

/** Callbacks for submitting retries. */
export interface RetryBatcherContext {
  /** The lowest request number that is not settled. */
  acknowledged(): number;
  /** Reports requests that the engine rejected. */
  refused(states: readonly SlowRequest[], error: unknown): void;
  /** Reports a submission, so that timeout checks start. */
  sent(): void;
}

const byRequest = (a: RetryRecord, b: RetryRecord) => a.request - b.request;

/** Batches the retries of one tick into a frame, in request number order. */
export class RetryBatcher {
  /** Abandoned requests whose placeholders accompany the retries. */
  readonly abandoned = new AbandonedRequests();
  private readonly engine: Pick<NativeEngine, "submit" | "hashKey">;
  private readonly context: RetryBatcherContext;
  private readonly states = new Set<SlowRequest>();
  /** The highest request that was ever added. */
  last = 0;
  private readonly batcher = new Batcher(() => this.flush());
  private closed = false;

  constructor(engine: Pick<NativeEngine, "submit" | "hashKey">, context: RetryBatcherContext) {
    this.engine = engine;
    this.context = context;
  }

  /** Sends a request again at the end of the tick. */
  add(state: SlowRequest): void {
    if (this.closed) return;
    this.last = Math.max(this.last, state.request);
    this.states.add(state);
    this.batcher.add();
  }

  /** Removes a settled request. */
  delete(state: SlowRequest): void {
    this.states.delete(state);
  }

  /** Stops all retries. */
  close(): void {
    this.closed = true;
    this.states.clear();
  }

  /** Submits the pending retries now. */
  flush(): void {
    if (this.states.size === 0) return;
    const states = [...this.states].sort(byRequest);
    this.states.clear();
    const base = this.context.acknowledged();
    for (const state of states) this.hashIfRouted(state);
    const rejected = states.filter(({ lockAttempts }) => lockAttempts > 0);
    const lastOnKey = new Map(rejected.map((state) => [state.lane, state]));
    const withdrawn = [...lastOnKey.values()].flatMap((last) => this.abandoned.before(last, base));
    try {
      const frame = retryFrame([...states, ...withdrawn].sort(byRequest), base);
      this.engine.submit(frame, frame.length, base);
    } catch (error) {
      this.context.refused(states, error);
    }
    this.context.sent();
  }

  /** A keyed command that is addressed directly to a group must carry its hash. */
  private hashIfRouted(state: SlowRequest): void {
    if (state.route === state.home || (state.home & ROUTE_GROUP) !== 0) return;
    const found = this.engine.hashKey(state.home, recordKey(state.record));
    if (found !== null) setRecordHash(state.record, found.hash, found.fingerprint);
  }
}

/**
 * Restarts a request's timeout whenever its shard makes progress on a burst. Executed without
 * yielding, the burst would block the event loop and stop the `CallClock`, so yielding must not
 * cause timeouts. The same applies while another node leads in place of this one, and to the
 * bursts of `ManyCommands` wherever the leader is.
 */
export class BurstProgress {
  /** The time of the last progress, by group. */
  readonly progressAt: Map<number | null, number> = new Map();
  readonly many: ManyCommands;
  private readonly pending: InFlightRequests;
  private readonly clock: CallClock;
  private readonly context: ClientContext;
  private ledInPlace: ReadonlySet<number | null> = new Set();

  constructor(
    pending: InFlightRequests,
    clock: CallClock,
    context: ClientContext,
    many: ManyCommands,
  ) {
    this.many = many;
    this.pending = pending;
    this.clock = clock;
    this.context = context;
  }

  /** Records that a slow request was answered. */
  answered(state: SlowRequest): void {
    if (this.ledInPlace.size === 0) return;
    const group = this.pending.firstDestination(state);
    if (this.ledInPlace.has(group)) this.progressAt.set(group, this.clock.now());
  }

  /** Finds groups with a substitute leader. This scans all groups, so it runs only under delay. */
  findSubstituteLeaders(now: number, hasSlowRequests: boolean): void {
    const early = now - DEFAULT_CALL_MS / 2;
    const takesLong = hasSlowRequests || this.pending.hasSentBefore(early);
    this.ledInPlace = new Set(takesLong ? this.context.ledInPlace?.() : []);
    // Only answers to slow requests are reported here, so promote the old ones.
    if (this.ledInPlace.size > 0) this.pending.sentBefore(early);
  }

  /** Extends an expired request if its shard made progress. Returns whether it has time left. */
  prolong(state: SlowRequest, now: number): boolean {
    if (state.until > now) return false;
    const { progressAt, pending } = this;
    const ofShard = progressAt.size === 0 ? undefined : progressAt.get(pending.destination(state));
    const at = Math.max(ofShard ?? -1, this.many.answeredAt(state) ?? -1);
    if (at < 0) return false;
    state.until = at + totalTimeoutMs(state.call);
    state.deadline = state.until;
    return state.until > now;
  }
}
