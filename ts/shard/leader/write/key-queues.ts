/** The core of the write path: queues, batches and commits a shard's commands per key. */

import { Batcher } from "../../../base/flow/batcher.ts";
import { ENTRY_BYTES_MAX, MUTATION_BYTES_MAX } from "../../../base/limits.ts";
import type { NativeEngine, UnacknowledgedResults } from "../../../replica/addon/engine-types.ts";
import { Refusal, type Result } from "../../../replica/machine/machine.ts";
import { isFinal } from "../../../replica/machine/sessions.ts";
import {
  AsyncLoader,
  type AsyncLoaderContext,
  CachedKey,
  ValueLoader,
} from "../../cache/cached-key.ts";
import type { Committed } from "../../cache/committed.ts";
import type { Call } from "../../commands/calls.ts";
import { acknowledgeBelow, type Sender, sessionIn } from "../../commands/senders.ts";
import {
  type Answer,
  AWAITS_TRANSFER,
  answersIn,
  type Effect,
  EntryWriter,
  FENCE_EFFECT,
  notYet,
  RUN_AGAIN,
} from "../../format/entry.ts";
import { nextDueTime } from "../../module/alarms.ts";
import type { ShardObserver } from "../../module/observer.ts";
import { changesIn, notifyCommand, notifyExpiry } from "../hooks/images.ts";
import { DeliveryWatermark } from "../hooks/pending-events.ts";
import { HookRetryQueue } from "../hooks/retry-queue.ts";
import {
  CheckedBatches,
  type OnViolation,
  refusalOfStep,
  type Verdict,
} from "../unique/checked-batches.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import { BulkTally } from "./bulk-tally.ts";
import { DeferredKeys } from "./deferred-keys.ts";
import { EntrySessions } from "./entry-sessions.ts";
import {
  callsWithCaller,
  discardBatch,
  Executor,
  type ExecutorContext,
  isLate,
  unstorable,
  writeBatch,
} from "./executor.ts";
import { FlushPolicy } from "./flush-policy.ts";
import { KeyClaim } from "./key-claim.ts";
import {
  Admission,
  type AdmissionContext,
  type ControlSection,
  InFlightEntries,
} from "./proposals.ts";
import { encodeReplies } from "./replies.ts";
import { type IdAdmission, ShardIds, type ShardIdsContext } from "./shard-ids.ts";

/** Bytes of values that a bulk command reads or writes per log entry. */
const BULK_ENTRY_BYTES_MAX: number = 2 * 1024 * 1024;

/** The weight of values that a transaction may load, however small the cache is. */
const HELD_BYTES_MIN: number = 32 * 1024 * 1024;

/** The dependencies of `KeyQueues`. */
export interface KeyQueuesContext
  extends Omit<
    ExecutorContext,
    "refresh" | "committed" | "storedResult" | "backlogRefusal" | "checks"
  > {
  readonly engine: AsyncLoaderContext["engine"] &
    ShardIdsContext["engine"] &
    Pick<NativeEngine, "findRecord" | "pendingHookEvents"> &
    Pick<NativeEngine, "propose" | "mayPropose" | "shouldProposeEarly">;
  readonly group: number;
  readonly idBudget: IdAdmission;
  readonly unique: UniqueTerms;
  readonly heap: AdmissionContext["heap"];
  /** This node's id. */
  readonly node: number;
  /** See `ReadGate.expose`. */
  expose(index: number): void;
  /** Reports a committed expiry or alarm time. */
  scheduleDue(due: number, isAlarm: boolean): void;
  /** Reports a committed batch. */
  batchCommitted(key: CachedKey, isChanged: boolean): void;
  /** Delivers a command's result. */
  settled(call: Call, result: Result): void;
  /** Dispatches a command again, since its key may have moved. */
  take(call: Call): void;
  /** Reports a commit while commands were being deferred. */
  madeProgress(): void;
  /** Reports that commands must run or load again, because their key has changed meanwhile. */
  conflicted(): void;
  /** Reports a batch that gives its key a new unique term. */
  insertsTerm(): void;
  /** Reports that a key has become idle. */
  becameIdle(key: CachedKey): void;
  /** Updates the cache weight of a key's value. */
  setWeight(key: CachedKey, bytes: number): void;
  /** Runs commands outside an engine event. Never throws. */
  resume(run: () => void): void;
  /** Reports that commands ran after waiting for a value or for event-loop time. */
  resumed(): void;
  failed(error: unknown): void;
  /** Reports that the unique check of a bulk step has ended without a decision. */
  stepTimedOut(): void;
}

const NO_CALLS: readonly Call[] = [];

/**
 * Drives a shard's commands from arrival to reply. Commands run only on the leader. The log carries
 * their results, so followers apply entries without running application code.
 *
 * The write path:
 * 1. **Submit.** The caller numbers the command. If this node leads the shard, `LocalCalls` passes
 *    it directly to `NativeShard`; otherwise the engine forwards it to the leader's `Intake`.
 *    `Dispatcher` checks that the shard owns the key and calls `take`.
 * 2. **Admit.** The command queues on its `CachedKey` unless the key is ready (`KeyState`). A new
 *    batch needs capacity from `Admission` and the committed value from the cache or the engine. A
 *    due expiry or alarm is committed first.
 * 3. **Execute.** `Executor` runs the command on the cached value and adds it to the key's batch.
 *    If the command throws, the key rolls back to its `Savepoint`.
 * 4. **Propose.** At the end of the turn, `flush` encodes each batch as a mutation: base version,
 *    new value and results. `FlushPolicy` may make that earlier or later.
 * 5. **Replicate.** The engine persists and commits the entry. Each replica accepts a mutation only
 *    if the base version, the key's ownership and the senders' sessions still permit it.
 * 6. **Reply.** `committed` receives the apply result. An accepted batch notifies the hook and
 *    settles its calls. A refused batch invalidates the cached value, and its commands run again or
 *    get the shard's answer. The key's queued commands then form its next batch, within the time
 *    budget of `DeferredKeys`.
 *
 * A batch always starts from committed state, so each key has at most one in flight. The price is
 * that a single hot key leaves the event loop idle while its batch commits.
 */
export class KeyQueues {
  private readonly context: KeyQueuesContext;
  private readonly loader: AsyncLoader;
  private readonly admission: Admission;
  readonly deferred: DeferredKeys;
  readonly values: ValueLoader;
  readonly ids: ShardIds;
  readonly checks: CheckedBatches;
  /** Keys whose batches have not been proposed yet. */
  private open: CachedKey[] = [];
  private sections: ControlSection[] = [];
  /** Sections that are flushed like batches, because later commands may precede them in the log. */
  private batched: ControlSection[] = [];
  /** The keys that transactions hold. */
  readonly held: Set<CachedKey> = new Set();
  /** The keys that a put has changed while they were being loaded. */
  private readonly overtakenLoads = new Set<CachedKey>();
  readonly sessions: EntrySessions = new EntrySessions();
  readonly inFlight: InFlightEntries = new InFlightEntries();
  /** Whether the engine has released the batches, which then wait only for the end of the turn. */
  private isRoundDue = false;
  private onRound: (() => void) | null = null;
  private readonly roundBatcher = new Batcher(() => this.joinRound());
  private readonly policy: FlushPolicy;
  private readonly executor: Executor;
  /** The hook's delivery mark and retry queue. */
  readonly mark: DeliveryWatermark = new DeliveryWatermark(() => this.write([], 0));
  readonly hookQueue: HookRetryQueue;
  private idle: (() => void)[] = [];

  constructor(context: KeyQueuesContext) {
    this.context = context;
    this.values = new ValueLoader(context);
    const { engine, group, failed, heap, setWeight, take, madeProgress } = context;
    this.policy = new FlushPolicy(engine, group, this.inFlight);
    const resumed = () => {
      this.notifyIdle();
      context.resumed();
    };
    const found = (keys: readonly CachedKey[], committed: readonly Committed[]) => {
      this.deferred.begin();
      for (const [at, key] of keys.entries()) {
        if (!this.overtakenLoads.delete(key) && !key.isFresh && at < committed.length)
          this.values.found(key, committed[at] as Committed);
        this.resumeKey(key, NO_CALLS);
      }
      resumed();
    };
    this.loader = new AsyncLoader({ engine, group, found, failed });
    const resumeKey = (key: CachedKey) => this.resumeKey(key, NO_CALLS);
    this.admission = new Admission({ heap, setWeight, resumeKey });
    const expectsCommit = () => this.open.length + this.inFlight.size > 0;
    const resume = (run: () => void) =>
      context.resume(() => {
        run();
        resumed();
      });
    this.deferred = new DeferredKeys({ expectsCommit, take, resume, madeProgress, resumeKey });
    const send = (write: ControlSection["write"]) =>
      this.batch({ call: null, write, onResult: () => undefined });
    this.ids = new ShardIds({ engine, group, budget: context.idBudget, resume, send });
    const name = `${context.node}-${group}`;
    this.checks = new CheckedBatches({ unique: context.unique, name, resume });
    const refresh = (key: CachedKey) => this.values.refresh(key);
    this.hookQueue = new HookRetryQueue({
      engine,
      group,
      mark: this.mark,
      observer: context.observer,
      expose: context.expose,
    });
    this.executor = new Executor({
      refresh,
      ...context,
      checks: this.checks,
      committed: (key) => this.values.read(key),
      backlogRefusal: () => this.hookQueue.refusal,
      storedResult: (key, id) => this.ids.find(key.encoded, id),
    });
  }

  /** Whether application code is running. */
  get isRunning(): boolean {
    return this.executor.isRunning;
  }

  /** Set while it runs outside a batch. Commands that it sends wait until it has returned. */
  set isRunning(isRunning: boolean) {
    this.executor.isRunning = isRunning;
  }

  /** Runs a command now, or queues it on its key. */
  take(key: CachedKey, call: Call): void {
    if (call.hasNoCaller && call instanceof KeyClaim) {
      this.claim(key, call);
      return;
    }
    if (key.isEarly(call)) {
      this.context.settled(call, notYet());
      return;
    }
    // The shard may have just acquired the key. Commands that arrived before that go first.
    if (this.sections.length > 0 || this.sessions.isFull) this.flush();
    const hasBatch = key.isReady && key.first !== null;
    if (hasBatch && (isLate(key, call) || this.executor.hasHookChanged(key))) this.seal(key);
    if (key.isReady) this.prepare(key);
    if (key.isReady) this.run(key, call);
    else this.wait(key, call);
  }

  private claim(key: CachedKey, claim: KeyClaim): void {
    if (claim.isCancelled) return;
    key.seal();
    if (key.isReady) this.prepare(key);
    if (key.isReady) this.grant(key, claim);
    else this.wait(key, claim);
  }

  /** Gives an idle key to a transaction. */
  grant(key: CachedKey, claim: KeyClaim): void {
    key.state = "held";
    this.held.add(key);
    claim.onGranted(key);
    if (key.first === null) this.unloadIfHeavy(key);
  }

  /** Ends a claim that has just been granted with a batch of its own, which stores `value` if any. */
  rewrite(key: CachedKey, claim: KeyClaim, value: unknown): void {
    this.held.delete(key);
    key.state = "idle";
    key.add(claim);
    this.seal(key);
    if (value === undefined) return;
    key.chunked = null;
    key.set(value, key.size);
    try {
      key.capture();
    } catch (thrown) {
      discardBatch(key, unstorable(thrown));
    }
    this.admission.ran(key);
  }

  /** The weight of the values that one transaction may load, besides its largest. */
  get heldBytesMax(): number {
    return Math.max(HELD_BYTES_MIN, 2 * this.context.heap.bytesMax);
  }

  /** Held keys cannot be evicted, so a full cache drops their large values instead. */
  unloadIfHeavy(key: CachedKey): void {
    this.admission.unloadIfHeavy(key);
  }

  /** Takes keys back from a transaction and resumes their queues. */
  release(keys: readonly CachedKey[]): void {
    this.deferred.begin();
    for (const key of keys) {
      this.held.delete(key);
      key.overtaken = null;
      this.resumeKey(key, NO_CALLS);
    }
  }

  private wait(key: CachedKey, call: Call): void {
    if (key.firedAlarm !== null) key.overtaken ??= { since: this.context.time.now, times: 0 };
    this.policy.blocked++;
    key.wait(call);
  }

  /**
   * Drops what is cached of a key that a put may have changed. A batch stays, but takes no further
   * commands: the shard accepts it only if it ran on the current version.
   */
  invalidate(key: CachedKey): void {
    key.seal();
    if (key.first === null) key.unload();
    else key.former = null;
    if (key.state !== "loading") return;
    this.overtakenLoads.add(key);
    this.context.conflicted();
  }

  /** Processes a due expiry or alarm, unless the key is busy. */
  catchUp(key: CachedKey): void {
    if (key.isReady && key.first === null) this.prepare(key);
  }

  /** Admits the key, loads its value and processes a due expiry or alarm. */
  private prepare(key: CachedKey): void {
    if (key.state === "idle" && !this.admission.admits(key)) return;
    if (key.first === null && !key.isFresh && !this.values.rebuild(key)) {
      const committed = this.loader.find(key);
      if (committed === null) return;
      this.values.found(key, committed);
    }
    if (key.isDue(this.context.time.now)) this.expire(key);
  }

  /**
   * Logs a key's expiry before anything else happens to the key, so that it stays expired whatever
   * the next leader's clock says. An alarm that was due earlier fires first.
   */
  expire(key: CachedKey): void {
    if (key.first === null) {
      // The background scan may have deleted it already.
      if (key.isExpired(this.context.time.now) && this.loader.isGone(key)) {
        key.markDeleted();
        return;
      }
      this.values.refresh(key);
      if (this.executor.fireAlarm(key, this.context.time.now)) {
        this.admission.ran(key);
      } else {
        key.isExpiring = true;
        key.hasHookEvents = this.context.observer()?.expired !== undefined;
      }
    }
    this.seal(key);
  }

  /** Logs a query's TTL extension once the key is free, unless a command has changed the TTL. */
  extendTtl(key: CachedKey): void {
    const { ttlExtension } = key;
    if (ttlExtension === null || !key.isReady || key.first !== null) return;
    key.ttlExtension = null;
    if (this.values.refresh(key).ends !== ttlExtension.endsBefore) return;
    key.endsAfter = ttlExtension.ends;
    this.seal(key);
  }

  /** Includes the key in the next entry, without any further commands. */
  private seal(key: CachedKey): void {
    this.openBatch(key);
    key.seal();
  }

  private openBatch(key: CachedKey): void {
    if (key.state !== "idle") return;
    key.state = "open";
    this.open.push(key);
  }

  /** Proposes a section in an entry of its own. */
  sendAlone(part: ControlSection): void {
    this.flush();
    this.write([part], 0);
  }

  /** Hands `sections` as one entry to `proposer`, after proposing all that is pending. */
  sendThrough(proposer: Pick<NativeEngine, "propose">, sections: readonly ControlSection[]): void {
    this.flush();
    this.write(sections, 0, Number.POSITIVE_INFINITY, MUTATION_BYTES_MAX, proposer);
  }

  /**
   * Asks the batching rule about `writes` that are not queued here. Returns whether they have to
   * wait, and then calls `onRound` when this shard's next round begins.
   */
  awaitsRound(writes: number, onRound: () => void): boolean {
    const waits = this.isRoundDue || !this.policy.mayPropose(writes);
    this.onRound = waits ? onRound : null;
    return waits;
  }

  private roundBegins(): void {
    this.onRound?.();
    this.onRound = null;
  }

  /** Whether to flush before the turn ends. */
  get isFull(): boolean {
    return this.policy.isFull(this.open.length);
  }

  /** Whether nothing is queued or in flight. */
  get isIdle(): boolean {
    const isWritten = this.unproposed + this.sections.length + this.inFlight.size === 0;
    const isLoaded = this.loader.isIdle;
    return (
      isWritten && isLoaded && !this.isChecking && this.admission.isIdle && this.deferred.isIdle
    );
  }

  /** Whether a batch waits for the check of its unique terms. */
  get isChecking(): boolean {
    return this.checks.checking.size > 0;
  }

  private get unproposed(): number {
    return this.open.length + this.batched.length;
  }

  /** The keys with running or queued commands. */
  busy(): CachedKey[] {
    const written = this.inFlight.parts.filter((part) => part instanceof CachedKey);
    const { open, loader, admission, deferred, held } = this;
    const waiting = [...loader.loading, ...admission.waiting, ...deferred.waiting, ...held];
    return [...open, ...written, ...waiting, ...this.checks.checking];
  }

  /** Calls back once the latest entry is applied. Returns `false` if it already is. */
  onceApplied(callback: () => void): boolean {
    return this.inFlight.await(callback);
  }

  /** Calls back once all pending work is applied. */
  onceIdle(callback: () => void): void {
    this.idle.push(callback);
  }

  /**
   * Applies a bulk operation to idle keys in hash order, and proposes all changes and the outcome
   * of `call` as one entry. With a tally as `change`, runs the command on each key and may stop
   * early; `resultOf` then receives the first skipped hash.
   */
  applyBulk(
    keys: readonly CachedKey[],
    call: Call,
    resultOf: (next: number | undefined) => Result,
    change: BulkTally | ((key: CachedKey, perKeyCall: Call) => void),
    onViolation?: OnViolation,
  ): void {
    const done: CachedKey[] = [];
    let next: number | undefined;
    let bytes = 0;
    const { admission, deferred } = this;
    deferred.begin();
    for (const key of keys) {
      // Only this loop can use up the shard's quota, so the first key always runs.
      const isMuch =
        bytes > BULK_ENTRY_BYTES_MAX || admission.isOverQuota || deferred.isOverAfter(done.length);
      const mayEnd = change instanceof BulkTally && key.hash !== done.at(-1)?.hash;
      if (mayEnd && (isMuch || (done.length > 0 && change.endsBefore(done.length)))) {
        next = key.hash;
        break;
      }
      if (change instanceof BulkTally) this.runUnlessExpired(key, call.perKeyCall(), change);
      else change(key, call.perKeyCall());
      bytes += Math.max(key.measure(), key.bytes) + key.extraBytes;
      done.push(key);
    }
    this.open = [];
    const propose = () => this.writeBulk(done, call, resultOf(next));
    const conclude = (verdict: Verdict) => {
      const refusal = refusalOfStep(verdict, call, onViolation);
      if (refusal === null) return propose();
      for (const key of done) this.runAgain(key);
      this.context.settled(call, refusal);
      if (verdict.type === "timedOut") this.context.stepTimedOut();
    };
    if (this.checks.checkBulk(done, conclude)) this.sessions.clear();
    else propose();
  }

  private writeBulk(done: readonly CachedKey[], call: Call, result: Result): void {
    call.result = result;
    done[0]?.add(call);
    this.sessions.add(call);
    this.policy.executed = 0;
    // A tally has checked its values, and a restored one may be the work of many commands.
    this.write(done, 0, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY);
    this.sessions.clear();
  }

  /** Queues a section to follow the mutations in the next entry. */
  send(part: ControlSection): void {
    if (part.call !== null) {
      if (this.sessions.isFull) this.flush();
      this.sessions.add(part.call);
    }
    this.sections.push(part);
  }

  /** Queues a section that is not urgent and has no command. */
  batch(part: ControlSection): void {
    this.batched.push(part);
  }

  /** Acknowledges a sender's results with the next entry. */
  acknowledge({ node, incarnation, settled }: UnacknowledgedResults): void {
    acknowledgeBelow(sessionIn(this.sessions.senders, node, incarnation), settled);
  }

  /** Commits the executed commands, then the hook delivery mark. */
  async finish(): Promise<void> {
    this.flush();
    await new Promise<void>((resolve) => this.onceApplied(resolve) || resolve());
    if (this.mark.flush()) await new Promise<void>((resolve) => this.onceIdle(resolve));
  }

  /** Flushes at the end of a turn. Entries with only mutations may wait for the engine's next round. */
  endTurn(): void {
    this.policy.stopTiming();
    if (this.sections.length > 0) this.flush();
    else if (this.unproposed === 0 || this.isRoundDue) return;
    else if (this.policy.mayPropose()) this.flush();
  }

  /** Proposes the held batches at the end of the turn, so that callers just answered join them. */
  roundDue(): void {
    this.isRoundDue = true;
    this.roundBatcher.addForTurn();
  }

  private joinRound(): void {
    this.isRoundDue = false;
    this.roundBegins();
    try {
      this.flush();
    } catch (error) {
      this.context.failed(error);
    }
  }

  /** Proposes all pending batches and sections. */
  flush(): void {
    if (this.checks.hasInsertions) this.open = this.open.filter((key) => !this.startsCheck(key));
    const { open, batched, sections } = this;
    if (open.length + batched.length + sections.length === 0) return;
    const parts = [...open, ...batched, ...sections];
    this.open = [];
    this.policy.stopTiming();
    this.policy.restart();
    if (batched.length > 0) this.batched = [];
    this.sections = [];
    for (let from = 0; from < parts.length;) from = this.write(parts, from);
    this.sessions.clear();
  }

  /** Holds back a batch that gives its key a new unique term. Returns whether it did. */
  private startsCheck(key: CachedKey): boolean {
    if (!this.checks.needsCheck(key)) return false;
    this.context.insertsTerm();
    if (this.checks.passesAtOnce(key)) return false;
    this.checks.check(key, (verdict) => {
      if (verdict.type === "void") return this.runAgain(key);
      const refusal = verdict.type === "checked" ? verdict.violations.get(key) : verdict.refusal;
      if (refusal !== undefined) {
        if (this.checks.blame(key, verdict.refusals)) return this.runAgain(key);
        this.checks.ended(key);
        discardBatch(key, refusal);
      }
      // Proposing a bisected batch, which is empty, would undo the bisection.
      if (key.first === null) return this.runAgain(key);
      if (this.sessions.isFull) this.flush();
      for (const call of callsWithCaller(key.batch)) this.sessions.add(call);
      this.open.push(key);
    });
    return true;
  }

  /** Discards a batch that was never proposed, and dispatches its commands again. */
  private runAgain(key: CachedKey): void {
    key.invalidate();
    this.deferred.begin();
    this.resumeKey(key, callsWithCaller(key.batch));
  }

  /**
   * Completes an applied entry. `since` is the shard's change count before the entry. `effects`
   * holds refusals and replies by section index; all other sections were accepted.
   */
  committed(
    number: number,
    index: number,
    since: number,
    effects: ReadonlyMap<number, Effect>,
    deliveredAt: number,
  ): void {
    const { parts, first, bytes, onApplied } = this.inFlight.take(number);
    this.policy.blocked = 0;
    this.deferred.begin(deliveredAt);
    let version = since;
    let place = first;
    for (const part of parts) {
      const effect = effects.size === 0 ? undefined : effects.get(place);
      if (!(part instanceof CachedKey)) {
        part.onResult(effect, index, effects.get(FENCE_EFFECT) as Refusal | undefined);
        place++;
        continue;
      }
      const end = place + part.sections;
      if (effect === undefined) version = this.accepted(part, index, version);
      else this.refused(part, answersIn(effects, place, end), effects.has(FENCE_EFFECT));
      place = end;
    }
    this.deferred.isBacklogged ||= !this.admission.isIdle;
    this.admission.committed(bytes, deliveredAt);
    this.deferred.committed();
    onApplied?.();
    this.notifyIdle();
  }

  private notifyIdle(): void {
    if (this.isIdle) for (const callback of this.idle.splice(0)) callback();
  }

  /** Drops all state after leadership or a proposal may have been lost. */
  clear(): void {
    this.open = [];
    this.sections = [];
    this.batched = [];
    this.held.clear();
    this.overtakenLoads.clear();
    this.sessions.clear();
    this.idle = [];
    this.loader.clear();
    this.admission.clear();
    this.deferred.clear();
    this.checks.clear();
    this.inFlight.clear();
    this.policy.restart();
    this.policy.blocked = 0;
    this.mark.clear();
    this.roundBegins();
  }

  /** Completes an accepted batch and returns the shard's new change count. */
  private accepted(key: CachedKey, index: number, since: number): number {
    const { change, hasHookEvents, endsAfter } = key;
    const observer = hasHookEvents ? this.context.observer() : null;
    // With hook events, each command is a mutation of its own and takes a version.
    const countsEachCommand = hasHookEvents && !key.isExpiring;
    const changes = countsEachCommand ? changesIn(key.batch) : Number(change !== "keep");
    const version = since + changes;
    key.accepted(changes === 0 ? key.version : key.value === undefined ? 0 : version);
    if (key.isExpiring) {
      notifyExpiry(observer, key);
      key.markDeleted();
    } else {
      const next = nextDueTime(endsAfter, key.alarmsAfter);
      if (next !== 0) this.context.scheduleDue(next, key.alarmsAfter !== null);
    }
    this.context.batchCommitted(key, change !== "keep");
    if (observer?.effect !== undefined) this.hookQueue.announce(key.count || 1);
    else if (hasHookEvents) this.mark.markDelivered(index);
    for (const call of key.batch) this.complete(key, call, observer);
    this.resumeKey(key, NO_CALLS);
    if (key.alarmError !== null) this.catchUp(key);
    return version;
  }

  /** Notifies the hook and the caller of a committed command. */
  private complete(key: CachedKey, call: Call, observer: ShardObserver | null): void {
    if (call.hookImage !== null) notifyCommand(observer, key, call, call.hookImage);
    if (!call.hasNoCaller) this.context.settled(call, call.result);
  }

  private refused(key: CachedKey, answers: readonly Answer[], hasBadStamp: boolean): void {
    // After a bad stamp, the shard refuses all mutations without commands, since they may belong to
    // a bulk operation. The scan finds expiries and alarms again, but not a query's TTL extension.
    if (hasBadStamp && isTtlExtension(key))
      key.ttlExtension ??= { endsBefore: key.ends, ends: key.endsAfter };
    const again = settleRefused(key, answers, this.context.settled);
    if (again.length > 0) this.context.conflicted();
    key.invalidate();
    this.resumeKey(key, again);
  }

  /** Starts the key's next batch, with the commands in `first` ahead of the queued ones. */
  private resumeKey(key: CachedKey, first: readonly Call[]): void {
    key.begin();
    this.checks.ended(key);
    if (first.length === 0 && this.deferred.defers(key)) return;
    // Refused commands and failed alarms take precedence over a TTL extension.
    if (key.ttlExtension !== null && first.length === 0 && key.alarmError === null)
      this.extendTtl(key);
    const waiting = key.takeWaiting();
    for (const call of first) {
      this.context.take(call);
      // A later command may have caused the refusal, so the first one retries alone.
      key.seal();
    }
    this.deferred.take(key, waiting);
    if (key.isIdle) this.context.becameIdle(key);
    if (waiting.length > 0 && key.isIdle) key.overtaken = null;
  }

  /** Skips expired keys, which the engine still lists while they have a due alarm. */
  private runUnlessExpired(key: CachedKey, call: Call, tally: BulkTally): void {
    if (this.values.refresh(key).isExpired(this.context.time.now)) return;
    tally.count(key, call, () => this.run(key, call));
  }

  private run(key: CachedKey, call: Call): void {
    this.sessions.add(call);
    this.openBatch(key);
    this.policy.executed++;
    const { extraBytes } = key;
    this.executor.run(this.values.refresh(key), call);
    this.admission.ran(key, extraBytes);
    const isFull = key.isFull || key.hasTooManyFailures(this.inFlight.commitMs);
    if (isFull || this.admission.hasMuchToWrite || this.checks.isFull(key)) key.seal();
  }

  /** Proposes one entry, starting at `parts[from]`. Returns the index of the first part left. */
  private write(
    parts: readonly (CachedKey | ControlSection)[],
    from: number,
    bytesMax: number = ENTRY_BYTES_MAX,
    mutationBytesMax: number = MUTATION_BYTES_MAX,
    proposer: Pick<NativeEngine, "propose"> = this.context.engine,
  ): number {
    const { engine, group, node, time } = this.context;
    const writer = EntryWriter.take();
    const first = this.sessions.begin(writer, node, time.now) + this.mark.addTo(writer);
    writer.stampSource = this.context.observer()?.stampSource;
    let end = from;
    while (end < parts.length && (end === from || writer.length < bytesMax)) {
      const part = parts[end++] as CachedKey | ControlSection;
      if (part instanceof CachedKey) {
        const before = writer.length;
        writeBatch(writer, part, this.context.runner, mutationBytesMax, this.ids);
        const bytes = (part.chunkedBytes ?? writer.length - before) + part.extraBytes;
        if (part.change === "set") this.context.setWeight(part, bytes);
      } else {
        part.write(writer);
        part.call?.markProposed();
      }
    }
    const written = end - from === parts.length ? parts : parts.slice(from, end);
    this.admission.proposed(writer.length, end - from);
    const { length } = writer;
    writer.proposeLeadingFragments(engine, group, () => this.inFlight.add([], 0, 0));
    this.roundBegins();
    writer.propose(
      proposer,
      group,
      this.inFlight.add(written, first, length),
      encodeReplies(written),
    );
    return end;
  }
}

/** Whether the key's batch consists only of a query's TTL extension. */
function isTtlExtension(key: CachedKey): boolean {
  return (
    key.first === null && key.firedAlarm === null && !key.isChanged && key.endsAfter > key.ends
  );
}

/** Settles the commands of a refused batch that the shard answered. Returns those to rerun. */
function settleRefused(
  key: CachedKey,
  answers: readonly Answer[],
  settled: (call: Call, result: Result) => void,
): Call[] {
  const again: Call[] = [];
  /** The first retryable refusal of each sender. */
  const turned = new Map<Sender, Result>();
  for (const [at, call] of callsWithCaller(key.batch).entries()) {
    const before = turned.get(call.sender);
    const answer = answers[at] === RUN_AGAIN ? (before ?? RUN_AGAIN) : answers[at];
    if (answer === RUN_AGAIN || answer === AWAITS_TRANSFER) {
      again.push(call);
      continue;
    }
    // The shard would refuse the sender's later commands too.
    if (!isFinal(answer) && before === undefined) {
      turned.set(call.sender, answer);
    }
    // Reject those early, or they would get batches with other senders' commands refused.
    if (answer instanceof Refusal && answer.code === "NOT_YET") key.reject(call);
    settled(call, answer);
  }
  return again;
}
