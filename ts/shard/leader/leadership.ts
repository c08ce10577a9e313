/** Runs a shard's leader: from its election, through each turn, until it steps down. */

import { identityOfEncoded } from "../../base/codec/key.ts";
import { copyValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { atTickEnd } from "../../base/flow/scheduler.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { HASH_END } from "../../base/limits.ts";
import { NO_EXPIRY_FILTER } from "../../replica/addon/engine-types.ts";
import { ImmediatePages } from "../../replica/addon/pages.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { CachedKey } from "../cache/cached-key.ts";
import type { CommittedKey } from "../cache/committed.ts";
import type { Call } from "../commands/calls.ts";
import { isDiscarded, readApplyResult, type StepCommand } from "../format/entry.ts";
import type { ModelUpgrade } from "../module/module.ts";
import type { ShardObserver } from "../module/observer.ts";
import { schemaFailureIn } from "../module/schema-refusal.ts";
import type { CommandId } from "../protocol/command-id.ts";
import type { ShardReply } from "../protocol/requests.ts";
import { ControlEntries } from "./control-entries.ts";
import { Dispatcher } from "./dispatcher.ts";
import { AlarmDispatcher, ExpiryScanner, QueryExpiry } from "./expiry/expiry.ts";
import { deliverPending } from "./hooks/pending-events.ts";
import { IndexCoverage } from "./index-coverage.ts";
import { Intake } from "./intake/intake.ts";
import type { LeaderContext } from "./leader-context.ts";
import { isUnlisted, readHolders } from "./read/listing.ts";
import { ScanExpiry } from "./read/scan-expiry.ts";
import { ResultExpiry } from "./result-expiry.ts";
import { ShardClock } from "./shard-clock.ts";
import type { Pause } from "./transactions/pauses.ts";
import { ShardTransactions } from "./transactions/shard-transactions.ts";
import { UniqueTerms } from "./unique/unique-terms.ts";
import { BulkOperations } from "./write/bulk-operations.ts";
import { KeyQueues } from "./write/key-queues.ts";
import { KeyRewriter } from "./write/key-rewriter.ts";
import { PutGate } from "./write/put-gate.ts";

/** The hash, the length and the expiry time that precede each key of a "puts applied" event. */
const PUT_KEY_HEADER_BYTES = 16;

/**
 * Creates and connects the leader's components, and starts, flushes and resets them together. It
 * exists on every replica, and is idle unless this node leads.
 */
export class Leadership {
  readonly clock: ShardClock;
  readonly dispatcher: Dispatcher;
  readonly intake: Intake;
  readonly scanner: ExpiryScanner;
  readonly queryExpiry: QueryExpiry;
  readonly scanExpiry: ScanExpiry;
  private readonly resultExpiry: ResultExpiry;
  readonly transactions: ShardTransactions;
  readonly puts: PutGate;
  readonly unique: UniqueTerms;
  readonly coverage: IndexCoverage;
  private readonly context: LeaderContext;
  private readonly queues: KeyQueues;
  private readonly bulk: BulkOperations;
  private readonly control: ControlEntries;
  private readonly alarms: AlarmDispatcher;
  private isLeading = false;
  /** Local commands deferred to the end of the turn. */
  private readonly deferredCalls: Call[] = [];
  /** Whether `endTurn` is scheduled. */
  private isTurnWatched = false;
  private onFlushed: (() => void) | null = null;
  /** The cumulative size of the entries of puts. */
  private putBytes = 0;
  /** Whether a batch was committed. Other entries, such as checks, must not enable puts. */
  private hasWritten = false;

  constructor(context: LeaderContext) {
    this.context = context;
    this.clock = new ShardClock(context);
    const { engine, group, node, runner, alarmRunner, time, shard, keys, callers } = context;
    this.puts = new PutGate({
      engine,
      group,
      isEligible: context.mayAllowPuts,
      isBusy: () => this.bulk.isBlocking || !this.transactions.isIdle,
      barrier: (onResult) =>
        this.queues.sendAlone({ call: null, write: () => undefined, onResult }),
    });
    this.unique = this.createUniqueTerms();
    this.queues = new KeyQueues({
      unique: this.unique,
      conflicted: () => this.puts.pause(),
      insertsTerm: () => this.puts.countInsertion(),
      observer: () => shard.observer,
      expose: (index) => shard.gate?.expose(index),
      engine,
      group,
      node,
      runner,
      alarmRunner,
      time,
      idBudget: context.idBudget,
      heap: context.heap,
      expiry: () => shard.expiry,
      resume: (run) => this.resume(run),
      scheduleDue: (due, isAlarm) => this.scanner.expect(due, isAlarm),
      batchCommitted: ({ load, hash }, isChanged) => {
        shard.load += load;
        this.hasWritten = true;
        this.puts.countWrites(1);
        if (isChanged) context.subscriptions.changed(hash);
      },
      settled: (call, result) => this.dispatcher.settled(call, result),
      take: (call) => this.dispatcher.dispatch(call),
      madeProgress: () => callers.madeProgress(group),
      becameIdle: (key) => {
        if (key.value === undefined || !shard.owns(key.hash)) keys.drop(key);
      },
      setWeight: (key, bytes) => keys.weigh(key, bytes),
      resumed: () => {
        this.flush();
        this.bulk.advance();
      },
      failed: (error) => this.fail(error),
      stepTimedOut: () => this.bulk.giveWay(),
      alarmFailed: (refusal, key) => context.failed(warningOf("an alarm", refusal, key)),
    });
    this.scanner = new ExpiryScanner({
      hasExpiryHook: () => shard.observer?.expired !== undefined,
      engine,
      group,
      failed: context.failed,
      now: () => this.clock.now(),
      logged: () => this.bytesLogged,
      isHookBehind: () => this.queues.hookQueue.blocksExpiry,
      isHeld: () => shard.heldSince !== null,
      write: (sections, taken) => this.proposeExpired(sections, taken),
      fireAlarms: (found, taken) => this.alarms.begin(found, taken),
    });
    this.bulk = new BulkOperations({
      now: () => this.clock.now(),
      engine,
      keyspace: shard.keyspace,
      group,
      keys,
      queues: this.queues,
      range: () => shard.range,
      blocked: () => shard.mayBeBlocked,
      admitsRestore: (command) => shard.admitsRestore(command),
      spool: context.spool,
      puts: this.puts,
      hashOf: context.hashOf,
      module: () => runner.module,
      observer: () => shard.observer,
      resume: (work) => this.resume(work),
      outside: (hash) => shard.outside(hash),
      settled: (call, result) => this.dispatcher.settled(call, result),
      cleared: (hash) => context.subscriptions.changed(hash),
      refused: (refusal, count) =>
        context.failed(warningOf(`a command on all keys, on ${count} of them`, refusal)),
    });
    const { queues, bulk, clock } = this;
    this.control = new ControlEntries(context, queues, bulk, clock, (work) =>
      this.runOutsideEvent(work),
    );
    this.dispatcher = new Dispatcher(context, queues, bulk, clock, (step) => this.step(step));
    this.intake = new Intake({
      take: (call, isForHost) => this.dispatcher.dispatchForwarded(call, isForHost),
      resume: (take) => this.resume(take),
      engine,
      time,
      submitter: context.submitter,
      senders: this.dispatcher.senders,
      tickets: this.dispatcher.tickets,
    });
    const flush = () => this.dispatcher.writeNow();
    const dueKeys = { shard, keys, heap: context.heap, queues, bulk, clock, flush };
    this.queryExpiry = new QueryExpiry(dueKeys);
    this.alarms = new AlarmDispatcher(dueKeys);
    const resume = (work: () => void) => this.runOutsideEvent(work);
    this.resultExpiry = new ResultExpiry({
      engine,
      group,
      erasure: context.erasure,
      queues,
      resume,
    });
    this.scanExpiry = new ScanExpiry({
      engine,
      group,
      mayBeDue: (now) => this.scanner.mayBeDue(now),
      logTime: async () => void (await this.control.logAlone(() => undefined)),
    });
    this.transactions = this.createTransactions();
    this.coverage = this.createCoverage();
  }

  private createCoverage(): IndexCoverage {
    const { queues, bulk } = this;
    const { engine, group, shard, keys, hashOf, upgrades, failed } = this.context;
    const barrier = () => this.control.logAlone(() => undefined);
    const run = (work: () => void) => this.runOutsideEvent(work);
    const owns = (hash: number) => shard.owns(hash);
    const converter = () => this.coverage.converter;
    return new IndexCoverage({
      cluster: upgrades,
      rewriter: new KeyRewriter({ keys, queues, bulk, hashOf, owns, converter, run, barrier }),
      range: () => shard.range,
      records: (from, bytes) => engine.currentRecords(group, from, NO_EXPIRY_FILTER, bytes, false),
      changes: (after, known, bytes) => engine.changes(group, after, known, bytes),
      drain: async () => {
        if (!(await barrier())) return false;
        const { locks } = this.transactions;
        const locked = locks.lockedKeys(() => true);
        if (locked.length === 0) return true;
        return (await new Promise((resolve) => locks.afterRelease(locked, resolve))) === "unlocked";
      },
      failed,
    });
  }

  /** Adopts the module's `upgrade` and the keyspace's indexes. Writes are converted from now on. */
  convertFor(upgrade: ModelUpgrade | undefined, { indexes }: IndexSet): void {
    const { coverage, unique, context } = this;
    const before = coverage.converter;
    coverage.configure(upgrade, indexes);
    const { converter } = coverage;
    if (converter === before) return;
    unique.converter = context.runner.converter = context.alarmRunner.converter = converter;
    if (!this.isLeading) return;
    // The batches that are being checked have run without it.
    this.dispatcher.writeNow();
    unique.beginEpoch();
  }

  private createUniqueTerms(): UniqueTerms {
    const { engine, group, shard, transactionPeers, upgrades } = this.context;
    const pages = new ImmediatePages();
    return new UniqueTerms({
      keyspace: shard.keyspace,
      isUnlisted: (index, terms) =>
        !upgrades.belongsToOtherRelease(index) && isUnlisted(engine, pages, group, index, terms),
      holdersOf: async (index, terms, { start, end }) =>
        this.coverage.coveredBelow(index) < HASH_END || upgrades.belongsToOtherRelease(index)
          ? null
          : readHolders(engine, group, {
              start,
              end: Math.min(end, shard.range.end),
              index,
              terms,
            }),
      coversOtherReleases: (index) => upgrades.coversOtherReleases(index),
      // A check holds its key, for which this shard's own conversion may be waiting.
      isBlocked: async (keyspace, index) =>
        (keyspace === shard.keyspace && this.coverage.needsConversion(index)) ||
        upgrades.isBlocked(keyspace, index),
      mustAnnounce: () => this.coverage.mustAnnounce,
      announce: () => this.coverage.announce(),
      isSettled: (key) => shard.answerListedFromCache(key, undefined) === undefined,
      owns: (hash) => shard.owns(hash),
      // A bulk operation may be waiting for it.
      barrier: async () => void (await this.control.logAlone(() => undefined, false)),
      hasIntentBefore: (epoch) => this.transactions.hasIntentBefore(epoch),
      isPaused: () => this.transactions.isPausedForSnapshot,
      window: () => transactionPeers.checkWindow(shard.keyspace),
      probe: (writer, insertions) => transactionPeers.probe(writer, insertions),
    });
  }

  /** Enforces the unique indexes of a set, unless a newer one is in force. */
  enforce(indexes: IndexSet): void {
    if (indexes.version <= this.unique.version) return;
    this.dispatcher.writeNow();
    this.unique.setIndexes(indexes);
  }

  private createTransactions(): ShardTransactions {
    const { context, queues, bulk, queryExpiry } = this;
    const { engine, shard, keys, runner, time, hashOf, subscriptions } = context;
    return new ShardTransactions({
      engine,
      shard,
      keys,
      runner,
      time,
      hashOf,
      queues,
      bulk,
      queryExpiry,
      puts: this.puts,
      unique: this.unique,
      peers: context.transactionPeers,
      run: (work) =>
        this.runOutsideEvent(() => {
          work();
          bulk.advance();
        }),
      tick: () => this.clock.tick(),
      fail: (error) => this.fail(error),
      mayBeMoving: () => this.control.stepsInFlight > 0,
      changed: ({ hash }) => subscriptions.changed(hash),
      scheduleDue: (due, isAlarm) => this.scanner.expect(due, isAlarm),
      deliverHookEvents: (index) => shard.observer && this.deliverHookEvents(shard.observer, index),
      returnWaitingCommands: (key) => {
        // Each holds a ticket, and a sender has only a few for the whole shard.
        for (const call of key.takeWaiting()) {
          if (call.ticket === null) key.wait(call);
          else this.dispatcher.sendCall(call);
        }
      },
    });
  }

  /** A key's committed state. */
  committed(key: CachedKey): CommittedKey {
    const { isFresh, former } = key;
    const committed = this.queues.values.committedKey(key);
    // The engine may have shown a put that follows the key's batch, and that it has yet to announce.
    if (former === null && key.former !== null && key.former.version !== key.version) {
      const { shard } = this.context;
      shard.gate?.expose(shard.applied);
    }
    // A decoded value takes more memory than its bytes did.
    if (!isFresh) this.context.heap.trim();
    return committed;
  }

  /** The keys that only seem expired at `now`. No further key is renewed at an earlier time. */
  renewals(now: number): CachedKey[] {
    if (!this.scanner.mayBeDue(now)) return [];
    // Commands otherwise see the time at which their turn began.
    this.clock.now();
    return this.queues.busy().filter((key) => key.isBeingRenewed(now));
  }

  /** Proposes the deletion of expired keys. */
  private proposeExpired(sections: Uint8Array, taken: () => void): void {
    if (this.bulk.isBlocking) {
      this.bulk.hold(() => this.proposeExpired(sections, taken));
      return;
    }
    const { shard, heap, time } = this.context;
    this.queues.sendAlone({
      call: null,
      write: (writer) => writer.addSections(sections),
      onResult: (_effect, index) => {
        if (shard.observer?.expired !== undefined) this.deliverHookEvents(shard.observer, index);
        heap.dropExpired(time.now);
        taken();
      },
    });
  }

  /** Delivers the hook events left by earlier leaders or owners, ahead of new ones. */
  deliverEarlierHookEvents(): void {
    const { observer } = this.context.shard;
    if (observer === null || !this.isLeading) return;
    const { observesCommands, expired, alarmFired } = observer;
    if (observesCommands === false && expired === undefined && alarmFired === undefined) return;
    this.deliverHookEvents(observer, Number.POSITIVE_INFINITY);
  }

  /** The same, in a microtask. */
  scheduleHookEvents(): void {
    if (this.context.shard.observer !== null && this.isLeading)
      queueMicrotask(() => this.deliverEarlierHookEvents());
  }

  /** Delivers pending hook events up to log index `upTo`. */
  private deliverHookEvents(observer: ShardObserver, upTo: number): void {
    const { engine, group, shard } = this.context;
    const { hookQueue, mark } = this.queues;
    if (observer.effect === undefined) {
      hookQueue.stop();
      const expose = (index: number) => shard.gate?.expose(index);
      deliverPending({ engine, group, expose }, mark, observer, upTo);
    } else if (upTo < Number.POSITIVE_INFINITY) hookQueue.announce(1);
    else hookQueue.begin();
  }

  /** Accepts a local command. Its result is proposed at the end of the turn. */
  callLocal(call: Call): void {
    this.watchTurn();
    const { deferredCalls, bulk, queues } = this;
    // No command runs during a bulk operation or inside another command.
    if (!this.isLeading || deferredCalls.length > 0 || bulk.isBlocking || queues.isRunning)
      deferredCalls.push(call);
    else this.runLocal(call);
  }

  private runLocal(call: Call): void {
    try {
      this.dispatcher.runLocal(call);
    } catch (error) {
      this.fail(error);
      // The call may not have reached its key's queue.
      this.context.callers.returnToCaller(call.request, call.isProposed);
    }
  }

  /** Schedules `endTurn`. */
  watchTurn(): void {
    if (this.isTurnWatched) return;
    this.isTurnWatched = true;
    // Two microtasks, so that callers chained by promises share one entry, even if some await a
    // query first.
    atTickEnd(() => atTickEnd(this.endTurn));
  }

  /** Runs the deferred local commands, or returns them if this node does not lead, and flushes. */
  readonly endTurn = (): void => {
    this.isTurnWatched = false;
    if (this.isLeading && this.bulk.isBlocking) {
      this.bulk.hold(this.endTurn);
      // An expiry or a transfer step may have passed the bulk operation.
      if (this.bulk.isBehindOthers) this.flushOrFail();
      return;
    }
    if (!this.isLeading) this.returnDeferred();
    for (const call of this.deferredCalls.splice(0)) this.runLocal(call);
    this.flushOrFail();
  };

  private returnDeferred(): void {
    for (const { request } of this.deferredCalls.splice(0))
      this.context.callers.returnToCaller(request, false);
  }

  /** Like `flush`, but never throws. */
  flushOrFail(): void {
    try {
      this.flush();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Proposes the batches of this event-loop turn. */
  flush(): void {
    this.dispatcher.endTurn();
    this.onFlushed?.();
  }

  /** See `KeyQueues.roundDue`. */
  roundDue(): void {
    this.queues.roundDue();
  }

  /** Starts leading. */
  begin(): void {
    this.isLeading = true;
    this.clock.lead(this.queues.inFlight.hasUnanswered);
    if (!this.context.onlyTransfers) this.scanner.start();
    this.queues.ids.start();
    this.resultExpiry.start();
    this.transactions.begin();
    this.coverage.reset(true);
    this.puts.update();
  }

  /** Handles the apply result of an entry that this leader proposed. */
  applied(
    number: number,
    index: number,
    since: number,
    result: Uint8Array,
    deliveredAt: number,
  ): void {
    if (isDiscarded(result)) {
      this.proposalFailed();
      return;
    }
    if (!this.queues.inFlight.has(number)) {
      // The entry was abandoned, but may have changed cached keys or the shard's range.
      this.context.keys.invalidateValues();
      this.context.subscriptions.notifyAll();
      this.context.moved();
      this.deliverEarlierHookEvents();
      this.transactions.abandonedEntryApplied(index);
    }
    if (this.bulk.isBlocking) this.context.shard.refreshGroupHold();
    const { effects, released, needsFence } = readApplyResult(result);
    this.queues.sessions.enablesFence = needsFence;
    this.queues.committed(number, index, since, effects, deliveredAt);
    this.dispatcher.release(released);
    // Let the resumed batches acknowledge earlier results, without waiting for new calls.
    if (!this.queues.isIdle) this.dispatcher.ownSender();
    this.bulk.advance();
    if (this.hasWritten) this.puts.hostWrote();
  }

  /** Catches up with an entry of puts, given its size and its list of keys. Returns their number. */
  putsApplied(index: number, bytes: number, list: Buffer): number {
    const { keys, subscriptions } = this.context;
    let count = 0;
    for (let at = 0; at < list.length; count++) {
      const [hash, ends] = [list.readUInt32LE(at), list.readDoubleLE(at + 8)];
      const start = at + PUT_KEY_HEADER_BYTES;
      at = start + list.readUInt32LE(at + 4);
      const key = keys.isEmpty ? undefined : keys.find(identityOfEncoded(list.subarray(start, at)));
      if (key !== undefined) this.queues.invalidate(key);
      if (ends !== 0) this.scanner.expect(ends);
      subscriptions.changed(hash);
    }
    this.putBytes += bytes;
    this.puts.applied(index);
    this.puts.countWrites(count);
    return count;
  }

  /** Handles a failed or indeterminate proposal. Other in-flight entries may be lost too. */
  proposalFailed(): void {
    this.queues.inFlight.proposalFailed();
    this.giveUp(this.queues.busy());
  }

  /** Replicates a transfer step. @throws `NO_LEADER`, even if the step may have been applied */
  step(step: StepCommand): Promise<ShardReply | Refusal> {
    const pause = step.type === "handOver" ? this.transactions.pauseForHandoff() : null;
    return pause === null ? this.logStep(step) : this.handOverAfter(pause, step);
  }

  /** Intents and commit records do not move, so the handoff waits for them. Its caller retries. */
  private async handOverAfter(pause: Pause, step: StepCommand): Promise<ShardReply | Refusal> {
    try {
      if (!(await pause.drained) || !pause.isHeld()) return hasTransactions();
      const reply = this.logStep(step);
      this.runOutsideEvent(() => undefined);
      return await reply;
    } finally {
      pause.release();
    }
  }

  private logStep(step: StepCommand): Promise<ShardReply | Refusal> {
    return this.control.logStep(step, () => {
      this.context.moved();
      this.transactions.rangeChanged();
    });
  }

  /** Replicates a step of building indexes. Also resolves if it may have been lost. */
  async indexKeys(declared?: IndexSet): Promise<void> {
    await this.control.logAlone((writer) => writer.addIndexKeys(declared));
  }

  /** Adds or forgets idempotency keys. Resolves to `false` if that may not have happened. */
  async restoreIds(ids: readonly CommandId[], owner: string | undefined): Promise<boolean> {
    let isAdmitted = false;
    const isLogged = await this.control.logAlone((writer) => {
      isAdmitted = this.context.shard.admitsRestore({ owner });
      this.queues.ids.writeRestored(writer, isAdmitted ? ids : []);
    });
    return isLogged && isAdmitted;
  }

  get hasUnansweredProposals(): boolean {
    return this.queues.inFlight.hasUnanswered;
  }

  get bytesLogged(): number {
    return this.queues.inFlight.bytes + this.putBytes;
  }

  /** The log index after which hook events are owed, or `null` if the hook is not `untilDone`. */
  get hookCallsOwedAfter(): number | null {
    const { observer } = this.context.shard;
    return observer !== null && !observer.effect ? null : this.queues.mark.deliveredUpTo;
  }

  get hookCallsWaiting(): number {
    const { hookQueue } = this.queues;
    return this.context.shard.observer === null ? hookQueue.storedCount : hookQueue.waiting;
  }

  /** Resolves once all local commands and the hook delivery mark are in the log. */
  async finish(): Promise<void> {
    const { checks } = this.queues;
    const isOwn = ({ ticket }: Call) => ticket === null;
    const isHeldBack = (key: CachedKey) => checks.needsCheck(key) || checks.checking.has(key);
    const hasOwn = (key: CachedKey) =>
      key.waiting.some(isOwn) || (isHeldBack(key) && key.batch.some(isOwn));
    while (this.queues.busy().some(hasOwn)) {
      await new Promise<void>((resolve) => {
        this.onFlushed = resolve;
      });
    }
    return this.queues.finish();
  }

  /** Stops all use of the engine. The callers of local commands may outlive it, and retry them. */
  close(): void {
    const { callers, keys } = this.context;
    for (const { request, isProposed } of keys.clear(this.queues.busy()))
      callers.returnToCaller(request, isProposed);
    this.coverage.close();
    this.control.giveUp();
    this.intake.clear();
    this.dispatcher.tickets.clear();
    this.queues.hookQueue.stop();
    this.queues.clear();
    this.unique.beginEpoch();
    this.alarms.clear();
    this.scanner.stop();
    this.queues.ids.stop();
    this.resultExpiry.stop();
    this.puts.close();
    this.transactions.stop();
    this.transactions.reset();
    this.returnDeferred();
  }

  /** Reports an unexpected error and abandons all pending work. */
  fail(error: unknown): void {
    this.context.failed(error);
    this.giveUp();
  }

  stepDown(): void {
    this.isLeading = false;
    this.coverage.reset(false);
    this.queues.hookQueue.stop();
    this.queues.ids.stop();
    this.resultExpiry.stop();
    this.scanner.stop();
    this.transactions.stop();
    this.giveUp(this.queues.busy());
  }

  /**
   * Returns all unfinished commands to their senders, because leadership is or may be lost. `busy`
   * defaults to all keys, since an unexpected error can leave the queues inconsistent.
   */
  giveUp(busy: readonly CachedKey[] = this.context.keys.all()): void {
    const { callers, keys, subscriptions } = this.context;
    const here = keys.clear(busy);
    subscriptions.notifyAll();
    this.intake.clear();
    this.queues.clear();
    this.unique.beginEpoch();
    this.bulk.clear();
    this.alarms.clear();
    this.scanner.startAgain();
    this.transactions.reset();
    this.puts.reset();
    this.dispatcher.giveUp();
    this.control.giveUp();
    for (const { request, isProposed: isWritten } of here)
      callers.returnToCaller(request, isWritten);
    this.returnDeferred();
  }

  private resume(take: () => void): void {
    this.queues.deferred.isBacklogged = true;
    this.runOutsideEvent(take);
  }

  private runOutsideEvent(work: () => void): void {
    try {
      this.clock.tick();
      work();
      this.flush();
      this.context.heap.trim();
    } catch (error) {
      this.fail(error);
    }
  }
}

function hasTransactions(): Refusal {
  return new Refusal("REJECTED", "the shard has unfinished transactions");
}

/** The warning for a refusal. Its message is logged, so it leaves out a schema's issues. */
function warningOf(source: string, { message, thrown }: Refusal, key?: unknown): RaftKVError {
  const { code = "COMMAND_FAILED", summary = message, details } = schemaFailureIn(message) ?? {};
  const site = { ...details, key: copyValue(key), cause: thrown };
  return new RaftKVError(code, `${source}: ${summary}`, site);
}
