/** The start of the write path: submits the commands of this node's callers. */
import type { KeyIdentity } from "../../base/codec/key.ts";
import { captureValue, encodeCaptured, TOO_LARGE } from "../../base/codec/value.ts";
import type { BudgetName, RaftKVError } from "../../base/errors.ts";
import { untilCalled } from "../../base/flow/abort-signals.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { CallClock } from "../../base/flow/deadline.ts";
import { isClientNode, REQUESTS_IN_FLIGHT_MAX, TIME_LIMIT_CHECK_MS } from "../../base/limits.ts";
import { CallMetrics } from "../../base/metrics/call-metrics.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import { COMMAND_REFUSAL, ROUTE_GROUP } from "../../replica/addon/frames.ts";
import { resultValue } from "../../replica/host/replica.ts";
import { Refusal, type Result } from "../../replica/machine/machine.ts";
import { CachedKey, NOT_FOUND_YET } from "../../shard/cache/cached-key.ts";
import { Call, type Callers, type EvictedKey } from "../../shard/commands/calls.ts";
import { IdempotencyKey } from "../../shard/commands/idempotency.ts";
import type { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Put } from "../../shard/module/module.ts";
import {
  asError,
  type Burst,
  type CallSettings,
  type ClientContext,
  callError,
  DEFAULT_CALL,
  DEFAULT_CALL_MS,
  overloadError,
  refuse,
  unreadableResult,
  withOutcome,
} from "../call.ts";
import { Cancellations } from "./cancellation.ts";
import {
  awaitsLeader,
  defaultRoute,
  InFlightRequests,
  type Moves,
  outcomeOf,
  type SlowRequest,
  slowRequest,
} from "./in-flight.ts";
import { Lanes } from "./lanes.ts";
import { ManyCommands } from "./many-commands.ts";
import { readPutAnswers } from "./puts.ts";
import { type CommandBuffer, laneName, Outbox, Requests, type Resolve } from "./requests.ts";
import { BurstProgress, RetryBatcher, RetryPolicy } from "./retries.ts";
import { StampClock } from "./stamps.ts";

/** Requests up to this size are exempt from the byte budget. Their count bounds them. */
const SHORT_RECORD_BYTES = 1024;
/**
 * Added to the number of requests in flight when dividing the argument budgets of the local fast
 * path. It keeps the largest share far below `ARGUMENT_BYTES_MAX`, so that a held argument always
 * fits in a record, even with an idempotency key.
 */
const HELD_SHARES_MIN = 64;
/**
 * Argument elements shared among commands on the local fast path. An argument that exceeds its
 * share waits in encoded form, outside V8's heap.
 */
const HELD_PARTS_SHARED: number = 128 * 1024;
/** Smallest share of `HELD_PARTS_SHARED`. */
const HELD_PARTS_MIN = 16;
/**
 * Argument bytes shared among commands on the local fast path. An argument that exceeds its share
 * goes through the engine and counts towards its queue.
 */
const HELD_BYTES_SHARED: number = 64 * 1024 * 1024;
/** Smallest share of `HELD_BYTES_SHARED`. */
const HELD_BYTES_MIN = 1024;
/** Outbox size that triggers a flush before the end of the tick. */
const OUTBOX_FLUSH_BYTES = 64 * 1024;
/** Commands in the outbox that trigger a flush before the end of the tick. */
const OUTBOX_FLUSH_COMMANDS = 512;

let captured: Resolve = () => {};
const capture = (resolve: Resolve) => {
  captured = resolve;
};

/**
 * Numbers commands, encodes them into the outbox, submits them to the engine in batches and settles
 * their promises. `KeyQueues` documents the whole write path.
 *
 * Invariants:
 * - Every promise settles exactly once, whatever happens to the node.
 * - A retry reuses its request number, so a command takes effect at most once
 *   (docs/internals/exactly-once.md).
 * - While a command waits for a retry, this node's later commands on the same key wait too. Calls
 *   therefore take effect in call order even if they are not awaited.
 */
export class CommandSender {
  readonly metrics = new CallMetrics();
  /** Runs while any command is in flight. */
  readonly clock = new CallClock(TIME_LIMIT_CHECK_MS, (now) => this.checkTimeLimits(now));
  /** The fast path for shards that this node leads. */
  readonly local: LocalCalls;
  private readonly engine: NativeEngine;
  private readonly context: ClientContext;
  private readonly requests = new Requests<SlowRequest>();
  private readonly lanes = new Lanes();
  private readonly outbox = new Outbox();
  private readonly pending: InFlightRequests;
  readonly stamps: StampClock;
  /** How many commands got their result from a leader's engine. */
  appliedAsPuts = 0;
  private encoding = false;
  /** The number of requests from `reserve`. */
  private reserved = 0;
  private readonly retries: RetryBatcher;
  private readonly cancellations: Cancellations;
  private readonly bursts: BurstProgress;
  private readonly many = new ManyCommands({
    now: () => this.clock.now(),
    release: (state) => this.retryPolicy.resend(state),
  });
  private readonly retryPolicy: RetryPolicy;
  private closed: RaftKVError | undefined;
  private readonly batcher = new Batcher(
    () => this.flush(),
    () => this.inFlight > (this.outbox.current?.offsets.length ?? 0),
  );

  constructor(engine: NativeEngine, context: ClientContext) {
    this.engine = engine;
    this.context = context;
    this.stamps = new StampClock(isClientNode(engine.identity().node));
    this.pending = new InFlightRequests(engine, this.requests, this.outbox);
    this.local = new LocalCalls(this.requests, {
      lastRetried: () => (this.lanes.empty ? this.retries.last : this.sent),
      isFree: (route, key) =>
        (this.lanes.empty || !this.lanes.has(laneName(route, key.identity))) &&
        !this.encoding &&
        this.closed === undefined,
      isFull: (settings) => this.many.isFull(settings.burst),
      add: (call, settings) => this.addLocal(call, settings),
      settled: (request, result) => this.settled(request, result),
      refused: (request, reason, unknown) => this.refused(request, reason, unknown),
      madeProgress: (group) => this.bursts.progressAt.set(group, this.clock.now()),
    });
    this.retries = new RetryBatcher(engine, {
      acknowledged: () => this.requests.acknowledged(),
      refused: (states, error) => {
        for (const state of states)
          this.retryPolicy.fail(state, withOutcome(asError(error), outcomeOf(state)));
      },
      sent: () => this.clock.start(),
    });
    const { requests, lanes, pending, retries, clock, metrics } = this;
    this.cancellations = new Cancellations({
      withdraw: context.withdraw,
      engine,
      requests,
      pending,
      clock,
      reject: (state) => this.retryPolicy.shed(state),
    });
    this.bursts = new BurstProgress(pending, clock, context, this.many);
    const shared = { requests, lanes, pending, retries, clock, metrics, bursts: this.bursts };
    this.retryPolicy = new RetryPolicy(
      { ...shared, cancellations: this.cancellations, stamps: this.stamps },
      context,
    );
  }

  /** The number of unsettled requests. */
  get inFlight(): number {
    return this.requests.inFlight;
  }

  /** How many commands were sent, settled or not. */
  get sent(): number {
    return this.requests.next - 1;
  }

  /**
   * Submits a command through the engine.
   *
   * @param route A keyspace number, or `groupRoute(group)`.
   * @param key The key, `NO_KEY` to address a whole group, or `FOR_HOSTS` to address its runtimes.
   * @param known The locally cached key, or else the key's hash.
   * @param put What the command does, if the leader's engine can apply it.
   */
  command(
    route: number,
    key: unknown,
    argument: unknown,
    call: CallSettings = DEFAULT_CALL,
    known?: CachedKey | KeyHash,
    put?: Put,
  ): Promise<unknown> {
    if (this.closed !== undefined) return this.refuse(this.closed);
    if (this.inFlight >= REQUESTS_IN_FLIGHT_MAX)
      return this.overloaded("commands_in_flight", route);
    if (call.signal?.aborted) {
      return this.refuse(callError("ABORTED", "not applied", this.context.target(route)));
    }
    if (this.encoding) {
      // Reentrant call from a getter of another argument, whose record is half written.
      return Promise.resolve().then(() => this.command(route, key, argument, call, known));
    }
    if (known instanceof CachedKey) this.fenceLocal(known.lastLocal);
    while (this.local.unkeyed.length > 0) this.fenceLocal(this.local.unkeyed.pop() as number);
    const isFirst = this.batcher.add();
    const buffer = this.outbox.current ?? this.openBuffer();
    this.encoding = true;
    try {
      buffer.add(route, key, argument, call.place?.hash, call.id, put);
    } catch (error) {
      return this.refuse(error);
    } finally {
      this.encoding = false;
    }
    if (this.retryPolicy.waitingBytes.isExhausted && buffer.lastBytes > SHORT_RECORD_BYTES) {
      buffer.removeLast();
      return this.overloaded("command_bytes", route);
    }
    const isOnKey = (route & ROUTE_GROUP) === 0;
    if (isOnKey) {
      this.local.recordForwarded(known);
      this.metrics.commands++;
    }
    const promise = new Promise<unknown>(capture);
    const resolve = isFirst && isOnKey ? this.metrics.timed(captured, route) : captured;
    const isHeld = this.many.isFull(call.burst);
    if (isHeld || (!this.lanes.empty && this.lanes.has(buffer.lane(buffer.last)))) {
      this.addToLane(buffer, resolve, call, isHeld);
      return promise;
    }
    this.addFast(buffer, resolve, call);
    if (
      buffer.offsets.length >= OUTBOX_FLUSH_COMMANDS ||
      buffer.writer.length >= OUTBOX_FLUSH_BYTES
    ) {
      this.flush();
    }
    return promise;
  }

  /**
   * Fences a local request. If leadership has moved, later requests could otherwise overtake it.
   */
  private fenceLocal(request: number): void {
    if (!this.requests.isInFlight(request)) return;
    this.flush();
    this.retryPolicy.fence(request);
  }

  private addLocal(call: Call, settings: CallSettings): Promise<unknown> {
    const isFirst = this.batcher.add();
    const buffer = this.outbox.current ?? this.openBuffer();
    buffer.addLocal(call);
    this.metrics.commands++;
    const promise = new Promise<unknown>(capture);
    const resolve = isFirst ? this.metrics.timed(captured, call.route) : captured;
    this.addFast(buffer, resolve, settings);
    return promise;
  }

  /**
   * Numbers a request that is sent by other means: a transaction's attempt. Shards retain its
   * outcome until `release`.
   */
  reserve(): number {
    // A buffer's request numbers are consecutive, so the gap ends this buffer.
    this.flush();
    const request = this.requests.next;
    this.requests.add(() => undefined);
    this.reserved++;
    this.clock.start();
    return request;
  }

  release(request: number): void {
    this.reserved--;
    this.requests.take(request);
  }

  /** Resolves once the commands called so far on these keys have settled. `undefined`: there are none. */
  afterCommands(
    keys: readonly { route: number; identity: KeyIdentity }[],
  ): Promise<unknown> | undefined {
    if (this.inFlight <= this.reserved) return undefined;
    this.flush();
    const lanes = new Set(keys.map(({ route, identity }) => laneName(route, identity)));
    const earlier = this.pending.onKeys(new Set(keys.map(({ route }) => route)), lanes);
    const settled = (state: SlowRequest) =>
      new Promise<void>((resolve) => {
        const { onSettled } = state;
        state.onSettled = () => {
          onSettled?.();
          resolve();
        };
      });
    return earlier.length === 0 ? undefined : Promise.all(earlier.map(settled));
  }

  /** Rejects a command before submission and counts the failure. */
  refuse(error: unknown): Promise<never> {
    this.metrics.failed(asError(error).code);
    return refuse(error);
  }

  private overloaded(budget: BudgetName, route: number): Promise<never> {
    return this.refuse(overloadError(budget, this.context.target(route)));
  }

  /** Delivers a request's result. */
  settled(request: number, result: Result): void {
    if (result instanceof Refusal) {
      const state = this.slow(request);
      if (state !== undefined) this.retryPolicy.refused(state, result);
      return;
    }
    const resolve = this.take(request);
    if (resolve === undefined) return;
    try {
      resolve(resultValue(result));
    } catch (error) {
      this.retryPolicy.reject(resolve, unreadableResult(error));
    }
  }

  /** Delivers the answers of a leader's engine. */
  putsAnswered(answers: Uint8Array): void {
    readPutAnswers(answers, (request, result) => {
      if (!(result instanceof Refusal)) this.appliedAsPuts++;
      this.settled(request, result);
    });
  }

  /** Handles a rejection by the engine, after submitting all commands called so far. */
  refused(request: number, reason: number, unknown: boolean): void {
    this.flush();
    const state = this.pending.promote(request);
    if (state !== undefined)
      this.retryPolicy.engineRejected(state, reason, unknown, this.closed !== undefined);
  }

  /** Immediately resends the requests that wait for a leader. */
  leaderAppeared(): void {
    for (const state of this.requests.slow.values()) {
      // Reset the backoff: one more refusal of an in-flight attempt must not cause a long delay.
      state.refusals = 0;
      if (awaitsLeader(state)) this.retryPolicy.sendToLeader(state);
    }
  }

  /**
   * Resends the requests whose results would have arrived through a removed local replica. The
   * other members still have those results.
   */
  replicaRemoved(group: number): void {
    this.flush();
    for (const state of this.pending.sentTo(group)) {
      if (state.waiting) continue;
      state.unknown = true;
      this.retryPolicy.sendAgain(state);
    }
  }

  /**
   * Prepares for a routing change: fences the in-flight requests on moving keys, so that later
   * calls cannot overtake them.
   */
  routesChanging(route: number, moves: Moves): void {
    this.flush();
    for (const state of this.pending.moving(route, moves)) {
      // The redirect target may have handed the key off, and later calls would bypass it.
      if (state.waiting) state.route = defaultRoute(state);
      else this.lanes.fence(state);
    }
  }

  /** Makes later calls wait for the requests in flight on their keys, whatever path they take. */
  fenceAll(): void {
    this.flush();
    for (const state of this.pending.all()) if (!state.waiting) this.lanes.fence(state);
  }

  /** Whether a command awaits its answer, rather than a retry. */
  get awaitsAnswers(): boolean {
    const { slow } = this.requests;
    let unanswered = this.inFlight - this.reserved;
    for (const { waiting } of slow.values()) if (waiting) unanswered--;
    return unanswered > 0;
  }

  /** Immediately resends waiting requests after a routing change. */
  routesChanged(): void {
    for (const state of this.requests.slow.values()) {
      if (state.waiting && !state.isQueued) this.retryPolicy.resend(state);
    }
  }

  /** Orders future calls after the in-flight requests of `former` on the same key. */
  follow(former: CommandSender): void {
    former.flush();
    const all = former.pending.all();
    this.lanes.follow(all, former.requests.next, (before) => this.retryPolicy.advance(before));
  }

  /** Submits buffered commands and rejects later calls with `error`. */
  refuseNew(error: RaftKVError): void {
    this.flush();
    this.retries.close();
    this.cancellations.isClosed = true;
    this.closed ??= error;
  }

  /** Rejects all unsettled requests and later calls with `error`. */
  close(error: RaftKVError): void {
    this.closed ??= error;
    this.retries.close();
    this.clock.stop();
    const unknown = withOutcome(error, "unknown");
    this.requests.drain((_request, resolve) => this.retryPolicy.reject(resolve, unknown));
    for (const state of [...this.requests.slow.values()]) this.retryPolicy.fail(state, unknown);
    this.outbox.clear();
  }

  /** Submits the outbox now instead of later in this event-loop turn. */
  flush(): void {
    this.retries.flush();
    const buffer = this.outbox.take(this.clock.now());
    if (buffer === undefined) return;
    this.clock.start();
    if (buffer.writer.length === 0) return;
    try {
      this.engine.submit(buffer.writer.bytes, buffer.writer.length, buffer.base);
    } catch (error) {
      this.engineRejected(buffer, error);
    }
  }

  private openBuffer(): CommandBuffer {
    const { requests, outbox } = this;
    outbox.reclaim(requests.ringTail);
    const buffer = outbox.open(requests.next, requests.acknowledged());
    buffer.stamp = this.stamps.now();
    return buffer;
  }

  /** Registers the buffer's last request. */
  private addFast(buffer: CommandBuffer, resolve: Resolve, call: CallSettings): void {
    if (call !== DEFAULT_CALL) buffer.setSettings(call);
    this.requests.add(call === DEFAULT_CALL ? resolve : this.resolverOf(buffer, resolve, call));
  }

  /** The resolver of the buffer's last request, which serves its signal and its burst. */
  private resolverOf(
    buffer: CommandBuffer,
    given: Resolve,
    call: CallSettings,
    isHeld = false,
  ): Resolve {
    const { signal, burst } = call;
    const resolve = signal === undefined ? given : this.abortable(given, signal);
    if (burst === undefined || isHeld) return resolve;
    return this.many.add(burst, buffer.route(buffer.last), buffer.last, resolve);
  }

  /** Wraps the next request's resolver so that `signal` can abort the request. */
  private abortable(resolve: Resolve, signal: AbortSignal): Resolve {
    const request = this.requests.next;
    return untilCalled(resolve, signal, () => this.abort(request));
  }

  private abort(request: number): void {
    // Aborted from a getter of an argument whose record is half written.
    if (this.encoding) {
      queueMicrotask(() => this.abort(request));
      return;
    }
    const state = this.slow(request);
    if (state !== undefined)
      this.retryPolicy.giveUp(state, "ABORTED", state.isQueued ? outcomeOf(state) : "unknown");
  }

  /** Moves the buffer's last request to its lane. */
  private addToLane(
    buffer: CommandBuffer,
    given: Resolve,
    call: CallSettings,
    isHeld: boolean,
  ): void {
    const resolve = this.resolverOf(buffer, given, call, isHeld);
    const state = slowRequest(buffer.last, buffer, resolve, call, this.clock.now());
    if (isHeld) this.many.hold(call.burst as Burst, state);
    this.requests.addSlow(state);
    this.lanes.enter(state);
    this.retryPolicy.queueInLane(state);
    this.retryPolicy.waitingBytes.spend(state.record.length);
    // A buffer's request numbers are consecutive, so the gap ends this buffer.
    buffer.removeLast();
    this.flush();
  }

  /** Flushes the outbox and promotes an unsettled request to a `SlowRequest`. */
  private slow(request: number): SlowRequest | undefined {
    if (this.outbox.current !== undefined) this.flush();
    return this.pending.promote(request);
  }

  /** Removes an unsettled request and returns its resolver. */
  private take(request: number): Resolve | undefined {
    return this.requests.take(request) ?? this.retryPolicy.take(request);
  }

  private engineRejected(buffer: CommandBuffer, error: unknown): void {
    const cause = asError(error);
    for (const request of buffer.written()) {
      this.requests.failed(request);
      this.take(request)?.(this.refuse(withOutcome(cause, "not applied")));
    }
    this.outbox.dropSettled(this.requests, -1);
  }

  private checkTimeLimits(now: number): void {
    this.pending.promoteDue(now);
    for (const state of this.pending.sentBefore(now - DEFAULT_CALL_MS)) {
      if (!this.bursts.prolong(state, now)) this.retryPolicy.giveUp(state, "TIMEOUT", "unknown");
    }
    this.outbox.reclaim(this.requests.ringTail);
    this.outbox.dropSettled(this.requests);
    this.retries.abandoned.forget(this.requests.acknowledged(), this.requests.next);
    this.many.forget(this.requests.acknowledged());
    this.retryPolicy.checkTimeLimits(now);
    this.cancellations.flush(now);
    if (this.inFlight > 0) return;
    this.clock.stop();
    this.bursts.progressAt.clear();
    this.many.clear();
    this.retryPolicy.waitingBytes.reset();
  }
}

type RequestNumbers = Pick<
  Requests<object>,
  "next" | "acknowledged" | "areSettledBelow" | "isDrained" | "isInFlight" | "inFlight"
>;

/** The fast path's dependencies on the client. */
export interface LocalCallsContext {
  /** Whether a command may start now, with no earlier request queued on its key. */
  isFree(route: number, key: CachedKey): boolean;
  /** Whether the command has to wait for others of its burst. */
  isFull(settings: CallSettings): boolean;
  /** Registers a command under the next request number. */
  add(call: Call, settings: CallSettings): Promise<unknown>;
  settled(request: number, result: Result): void;
  refused(request: number, reason: number, unknown: boolean): void;
  madeProgress(group: number): void;
  /** An upper bound on the numbers of retried and queued requests. */
  lastRetried(): number;
}

/**
 * The local fast path: passes commands directly to a shard that this node leads, without encoding
 * them. Going through the engine would wake two more threads per write, and running at the call
 * site finds the key in the CPU cache.
 *
 * The path stays open while other shards lack a leader, so that their outage does not slow this
 * one.
 */
export class LocalCalls implements Callers {
  /** Pending local requests whose keys were evicted. Forwarded commands must not overtake them. */
  readonly unkeyed: number[] = [];
  private readonly sent = new ForwardedKeys();
  /** The last request submitted through the engine, on any key, excluding retries. */
  private lastOfAll = 0;
  private readonly requests: RequestNumbers;
  private readonly context: LocalCallsContext;

  constructor(requests: RequestNumbers, context: LocalCallsContext) {
    this.requests = requests;
    this.context = context;
  }

  /** Records that the next request is forwarded, so that local calls do not overtake it. */
  recordForwarded(key: CachedKey | KeyHash | undefined): void {
    this.lastOfAll = this.requests.next;
    // A getter of the argument may have caused the key's eviction.
    if (key instanceof CachedKey && key.holder !== null) key.lastSent = this.lastOfAll;
    else this.sent.note(this.lastOfAll, key?.hash);
  }

  openFrom(hash: number): number {
    return Math.max(this.sent.last(hash), this.context.lastRetried()) + 1;
  }

  evicted(key?: EvictedKey): void {
    this.sent.note(key?.lastSent ?? this.lastOfAll, key?.hash);
    if (key === undefined || !this.requests.isInFlight(key.lastLocal)) return;
    this.sent.note(key.lastLocal, key.hash);
    this.unkeyed.push(key.lastLocal);
  }

  acknowledged(): number {
    return this.requests.acknowledged();
  }

  settled(request: number, result: Result): void {
    this.context.settled(request, result);
  }

  returnToCaller(request: number, unknown: boolean): void {
    this.context.refused(request, COMMAND_REFUSAL.notLeader, unknown);
  }

  madeProgress(group: number): void {
    this.context.madeProgress(group);
  }

  /**
   * Runs a command locally. Returns `null` if it must take the regular path.
   * @throws `DATA_CLONE` if the argument cannot be copied.
   */
  command(
    route: number,
    key: CachedKey,
    argument: unknown,
    settings: CallSettings,
  ): Promise<unknown> | null {
    if (!this.isNext(route, key)) return null;
    if (settings.burst !== undefined && this.context.isFull(settings)) return null;
    const request = this.requests.next;
    const among = this.requests.inFlight + HELD_SHARES_MIN;
    const bytesMax = Math.max(HELD_BYTES_SHARED / among, HELD_BYTES_MIN) | 0;
    const partsMax = Math.max(HELD_PARTS_SHARED / among, HELD_PARTS_MIN) | 0;
    const shard = key.shard as NativeShard;
    const held =
      shard.sharedArguments === null
        ? captureValue(argument, bytesMax, partsMax)
        : shard.sharedArguments.hold(argument, bytesMax, partsMax);
    // The regular path accounts for large arguments. A getter may also have called on this key.
    if (held === TOO_LARGE || (request !== this.requests.next && !this.isNext(route, key)))
      return null;
    if (settings.signal?.aborted) return null;
    const call = Call.local(route, key, this.requests.next, held);
    if (settings.id !== undefined)
      call.id = new IdempotencyKey(key.encoded, settings.id, encodeCaptured(held));
    call.previous = key.lastLocal;
    key.lastLocal = this.requests.next;
    const promise = this.context.add(call, settings);
    shard.callLocal(call);
    return promise;
  }

  /** Whether a local command may start without overtaking a forwarded one on its key. */
  private isNext(route: number, key: CachedKey): boolean {
    const { requests } = this;
    if (key.openFrom === NOT_FOUND_YET) key.openFrom = this.openFrom(key.hash);
    const isAlone = requests.areSettledBelow(key.openFrom) && requests.isDrained(key.lastSent);
    return isAlone && requests.inFlight < REQUESTS_IN_FLIGHT_MAX && this.context.isFree(route, key);
  }
}

const BUCKETS: number = 2 ** 16;

/**
 * The last forwarded request for each uncached key. If the key is cached later, local commands must
 * not overtake that request. Keys share hash buckets, so a number may be too high but never too
 * low.
 */
export class ForwardedKeys {
  private readonly byHash: number[] = new Array<number>(BUCKETS).fill(0);
  private ofAny = 0;

  /** Records a request on a key with this hash, or on all keys if none is given. */
  note(request: number, hash?: number): void {
    if (request <= this.ofAny) return;
    if (hash === undefined) this.ofAny = request;
    else this.byHash[hash % BUCKETS] = Math.max(this.last(hash), request);
  }

  /** An upper bound on the requests recorded for this hash. */
  last(hash: number): number {
    return Math.max(this.byHash[hash % BUCKETS] as number, this.ofAny);
  }
}
