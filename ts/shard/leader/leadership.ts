/** Dispatches commands on a shard's leader and handles gaining and losing leadership. */

import { identityOfEncoded } from "../../base/codec/key.ts";
import type { BlockedKeys } from "../../base/codec/key-prefix.ts";
import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { isClientNode } from "../../base/limits.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import type { ReplicaContext } from "../../replica/machine/context.ts";
import { EncodedResult, Refusal, type Result } from "../../replica/machine/machine.ts";
import { isFinal } from "../../replica/machine/sessions.ts";
import type { CachedKey } from "../cache/cached-key.ts";
import type { CommittedKey } from "../cache/committed.ts";
import type { KeyCache } from "../cache/key-cache.ts";
import { type Call, encodedKey, parkedArgument, readArgument } from "../commands/calls.ts";
import { acknowledgeBelow, type Sender, Senders } from "../commands/senders.ts";
import {
  type Answer,
  AWAITS_TRANSFER,
  isDiscarded,
  isStep,
  noLeader,
  type Released,
  RUN_AGAIN,
  readApplyResult,
  type StepCommand,
  stale,
} from "../format/entry.ts";
import type { CommandRunner } from "../module/command.ts";
import type { Expiry } from "../module/expiry.ts";
import type { ShardObserver } from "../module/observer.ts";
import type { CommandId } from "../protocol/command-id.ts";
import type { HostedShard } from "../protocol/hosted-shard.ts";
import { beingRestored, unreadableRefusal } from "../protocol/refusals.ts";
import type { ClearCommand, ShardCommand, ShardReply } from "../protocol/requests.ts";
import { blocksKey } from "../protocol/restore-scope.ts";
import { AlarmDispatcher, ExpiryScanner, QueryExpiry } from "./expiry/expiry.ts";
import { Intake, OpenTickets } from "./intake/intake.ts";
import { beingMoved } from "./read/reads.ts";
import { ScanExpiry } from "./read/scan-expiry.ts";
import type { Subscriptions } from "./read/subscriptions.ts";
import { ShardClock } from "./shard-clock.ts";
import type { ShardContext } from "./shard-context.ts";
import type { Pause } from "./transactions/pauses.ts";
import { ShardTransactions } from "./transactions/shard-transactions.ts";
import { checkHandoffLimit } from "./transfer/handoff-limit.ts";
import { UniqueTerms, type UniqueTermsContext } from "./unique/unique-terms.ts";
import { BulkOperations } from "./write/bulk-operations.ts";
import { KeyQueues } from "./write/key-queues.ts";
import type { ControlSection } from "./write/proposals.ts";
import { PutGate } from "./write/put-gate.ts";

/** The hash, the length and the expiry time that precede each key of a "puts applied" event. */
const PUT_KEY_HEADER_BYTES = 16;

/** The dependencies of `Leadership`. */
export interface LeadershipContext
  extends Omit<ShardContext, "notifyChanged" | "notifyOfEntry" | "decodeLimiter" | "isListening"> {
  readonly group: number;
  readonly shard: HostedShard & {
    load: number;
    readonly heldSince: number | null;
    readonly mayBeBlocked: readonly BlockedKeys[];
    readonly applied: number;
  };
  readonly keys: KeyCache;
  readonly subscriptions: Subscriptions;
  readonly holders: Pick<UniqueTermsContext, "holdersOf" | "isSettled">;
  /** Hashes an encoded key, or returns `null` while the keyspace has no routes here. */
  readonly hashOf: (encoded: Uint8Array) => KeyHash | null;
  /** A consensus group's implicit key, used by keyless commands; `null` for a shard. */
  readonly onlyKey: CachedKey | null;
  readonly runner: CommandRunner;
  readonly alarmRunner: CommandRunner;
  readonly time: ReplicaContext;
  /** Whether followers or clients may hold read leases. */
  readonly mayGrantLeases: () => boolean;
  /** The keyspace's default TTL. */
  expiry(): Expiry | null;
  /** The refusal for a hash that the shard does not own, or `null`. */
  outside(hash: number): Refusal | null;
  /** Whether the host could do without seeing puts. */
  mayAllowPuts(): boolean;
  /** Reports that a transfer step was, or may have been, applied. */
  moved(): void;
  /** Reports that commands were returned to their callers. Later queued ones must follow. */
  gaveUp(): void;
  /** Reports that an abandoned entry was applied after all, so its hook events are pending. */
  missed(): void;
}

/**
 * Connects the leader's components. Commands on owned keys go to `KeyQueues`. Forwarded commands on
 * other keys, and transfer steps, are logged unexecuted for the state machine to decide.
 */
export class Leadership {
  readonly clock: ShardClock;
  readonly intake: Intake;
  readonly queryExpiry: QueryExpiry;
  readonly scanExpiry: ScanExpiry;
  readonly transactions: ShardTransactions;
  readonly puts: PutGate;
  readonly unique: UniqueTerms;
  private readonly context: LeadershipContext;
  private readonly queues: KeyQueues;
  private readonly bulk: BulkOperations;
  private readonly scanner: ExpiryScanner;
  private readonly alarms: AlarmDispatcher;
  readonly senders: Senders = new Senders();
  private readonly tickets: OpenTickets;
  private readonly parked = new ParkedCalls();
  /** Callbacks that reject the pending transfer steps with an unknown outcome. */
  private readonly steps = new Set<() => void>();
  /** The local callers' session, set by the first local command since the last flush. */
  private own: Sender | null = null;
  private onFlushed: (() => void) | null = null;
  /** The cumulative size of the entries of puts. */
  private putBytes = 0;
  /** Whether a batch was committed. Other entries, such as checks, must not enable puts. */
  private hasWritten = false;

  constructor(context: LeadershipContext) {
    this.context = context;
    this.clock = new ShardClock(context);
    this.tickets = new OpenTickets(context.sendResults);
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
      expiry: context.expiry,
      resume: (run) => this.resume(run),
      scheduleDue: (due, isAlarm) => this.scanner.expect(due, isAlarm),
      batchCommitted: ({ load, hash }, isChanged) => {
        shard.load += load;
        this.hasWritten = true;
        if (isChanged) context.subscriptions.changed(hash);
      },
      settled: (call, result) => this.settled(call, result),
      take: (call) => this.dispatch(call),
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
      alarmFailed: ({ message, thrown }) =>
        context.failed(
          new RaftKVError("COMMAND_FAILED", `an alarm: ${message}`, { cause: thrown }),
        ),
    });
    this.intake = new Intake({
      take: (call, isForHost) => this.dispatchForwarded(call, isForHost),
      resume: (take) => this.resume(take),
      engine,
      time,
      submitter: context.submitter,
      senders: this.senders,
      tickets: this.tickets,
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
      group,
      keys,
      queues: this.queues,
      range: () => shard.range,
      blocked: () => shard.mayBeBlocked,
      spool: context.spool,
      puts: this.puts,
      hashOf: context.hashOf,
      module: () => runner.module,
      observer: () => shard.observer,
      resume: (work) => this.resume(work),
      outside: (hash) => context.outside(hash),
      settled: (call, result) => this.settled(call, result),
      cleared: (hash) => context.subscriptions.changed(hash),
      refused: ({ message, thrown }, count) => {
        const what = `a command on all keys, on ${count} of them: ${message}`;
        context.failed(new RaftKVError("COMMAND_FAILED", what, { cause: thrown }));
      },
    });
    const { queues, bulk, clock } = this;
    this.queryExpiry = new QueryExpiry({ shard, keys, queues, bulk, clock });
    this.scanExpiry = new ScanExpiry({
      engine,
      group,
      mayBeDue: (now) => this.scanner.mayBeDue(now),
      logTime: async () => void (await this.logAlone(() => undefined)),
    });
    this.alarms = new AlarmDispatcher({
      tick: () => this.clock.tick(),
      shard,
      keys,
      heap: context.heap,
      queues,
      bulk,
      flush: () => this.writeNow(),
    });
    this.transactions = this.createTransactions();
  }

  private createUniqueTerms(): UniqueTerms {
    const { shard, holders, transactionPeers } = this.context;
    return new UniqueTerms({
      keyspace: shard.keyspace,
      holdersOf: holders.holdersOf,
      isSettled: holders.isSettled,
      owns: (hash) => shard.owns(hash),
      // A bulk operation may be waiting for it.
      barrier: async () => void (await this.logAlone(() => undefined, false)),
      hasIntentBefore: (epoch) => this.transactions.hasIntentBefore(epoch),
      isPaused: () => this.transactions.isInBackupCut,
      window: () => transactionPeers.checkWindow(shard.keyspace),
      probe: (writer, insertions) => transactionPeers.probe(writer, insertions),
    });
  }

  /** Enforces the unique indexes of a set, unless a newer one is in force. */
  enforce(indexes: IndexSet): void {
    if (indexes.version <= this.unique.version) return;
    this.writeNow();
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
      changed: ({ hash }) => subscriptions.changed(hash),
      scheduleDue: (due, isAlarm) => this.scanner.expect(due, isAlarm),
      deliverHookEvents: (index) => shard.observer && this.deliverHookEvents(shard.observer, index),
      returnWaitingCommands: (key) => {
        // Each holds a ticket, and a sender has only a few for the whole shard.
        for (const call of key.takeWaiting()) {
          if (call.ticket === null) key.wait(call);
          else this.sendCall(call);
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

  /** Whether any stored key may have expired or have an alarm to fire. */
  mayBeDue(now: number): boolean {
    return this.scanner.mayBeDue(now);
  }

  /** Schedules an expiry scan. */
  scheduleExpiryScan(): void {
    this.scanner.expect(0);
  }

  /** Deletes expired keys and fires due alarms, such as those that a restore has held. */
  scanNow(): void {
    this.scanner.wake();
  }

  /** Proposes the deletion of expired keys. */
  private proposeExpired(sections: Uint8Array, taken: () => void): void {
    if (this.isBlocking) {
      this.onceFree(() => this.proposeExpired(sections, taken));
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

  /** Delivers the hook events left by earlier leaders or owners, up to log index `upTo`. */
  deliverHookEvents(observer: ShardObserver, upTo: number = Number.POSITIVE_INFINITY): void {
    this.queues.deliverHookEvents(observer, upTo);
  }

  /** Proposes the batches of this event-loop turn. */
  flush(): void {
    this.own = null;
    this.queues.endTurn();
    this.onFlushed?.();
  }

  /** See `KeyQueues.roundDue`. */
  roundDue(): void {
    this.queues.roundDue();
  }

  /** Starts leading. */
  begin(): void {
    this.clock.lead(this.queues.inFlight.hasUnanswered);
    this.scanner.start();
    this.queues.ids.start();
    this.transactions.begin();
    this.puts.update();
  }

  /** Runs a command from the local fast path. */
  runLocal(call: Call): void {
    call.sender = this.own ??= this.beginLocal();
    this.dispatchInBurst(call);
    if (this.queues.isFull) this.writeNow();
  }

  private writeNow(): void {
    this.own = null;
    this.queues.flush();
  }

  private beginLocal(): Sender {
    this.clock.tick();
    return this.ownSender();
  }

  /** The local callers' session, with an up-to-date acknowledgement. */
  private ownSender(): Sender {
    const { callers, callerSession } = this.context;
    const sender = this.senders.own(callerSession.node, callerSession.incarnation);
    acknowledgeBelow(sender, callers.acknowledged());
    return sender;
  }

  /** Whether a command may run now: not during a bulk operation or inside another command. */
  get isFree(): boolean {
    return !this.bulk.isBlocking && !this.queues.isRunning;
  }

  /** Whether a bulk operation blocks all other work. */
  get isBlocking(): boolean {
    return this.bulk.isBlocking;
  }

  /** Calls back once no bulk operation is pending. */
  onceFree(callback: () => void): void {
    this.bulk.hold(callback);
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
      this.context.missed();
      this.transactions.abandonedEntryApplied(index);
    }
    const { effects, released, needsFence } = readApplyResult(result);
    this.queues.sessions.enablesFence = needsFence;
    this.queues.committed(number, index, since, effects, deliveredAt);
    for (const command of released) {
      for (const call of this.parked.take(command)) this.answered(call, command.answer);
    }
    // Let the resumed batches acknowledge earlier results, without waiting for new calls.
    if (!this.queues.isIdle) this.ownSender();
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
    return new Promise((resolve, reject) => {
      const giveUp = () => reject(noLeader());
      const onResult = (effect: unknown) => {
        this.steps.delete(giveUp);
        this.context.moved();
        this.transactions.rangeChanged();
        resolve(effect as ShardReply | Refusal);
      };
      const send = () => {
        const fault = checkHandoffLimit(this.context, step, this.queues);
        if (fault !== null && step.type === "begin") return onResult(fault);
        // The handoff then finds its transfer aborted, unless an earlier handoff was in flight.
        if (fault !== null)
          this.sendStep({ type: "abort", transfer: step.transfer }, () => undefined);
        if (step.type === "begin") this.queues.ids.beforeSending(this.queues.sessions.senders);
        if (step.type === "open") this.queues.ids.beforeReceiving();
        this.clock.now();
        this.sendStep(step, onResult);
      };
      this.steps.add(giveUp);
      if (this.bulk.isBlocking) this.bulk.hold(send);
      else send();
    });
  }

  private sendStep(step: StepCommand, onResult: (effect: unknown) => void): void {
    this.queues.send({ call: null, write: (writer) => writer.addStep(step), onResult });
  }

  /** Replicates a step of building indexes. Also resolves if it may have been lost. */
  async indexKeys(declared?: IndexSet): Promise<void> {
    await this.logAlone((writer) => writer.addIndexKeys(declared));
  }

  /** Adds or forgets idempotency keys. Resolves to `false` if the entry may have been lost. */
  restoreIds(ids: readonly CommandId[]): Promise<boolean> {
    return this.logAlone((writer) => this.queues.ids.writeRestored(writer, ids));
  }

  /** Replicates an entry with the current time. Resolves to `false` if it may have been lost. */
  private logAlone(write: ControlSection["write"], yieldsToBulk = true): Promise<boolean> {
    return new Promise((resolve) => {
      const giveUp = () => resolve(false);
      const onResult = () => {
        this.steps.delete(giveUp);
        resolve(true);
      };
      const send = () => {
        this.clock.now();
        this.queues.sendAlone({ call: null, write, onResult });
      };
      this.steps.add(giveUp);
      if (yieldsToBulk && this.bulk.isBlocking) this.bulk.hold(send);
      else send();
    });
  }

  get bytesLogged(): number {
    return this.queues.inFlight.bytes + this.putBytes;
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
    for (const step of this.steps) step();
    this.intake.clear();
    this.tickets.clear();
    this.queues.hookQueue.stop();
    this.queues.clear();
    this.unique.beginEpoch();
    this.alarms.clear();
    this.scanner.stop();
    this.queues.ids.stop();
    this.puts.close();
    this.transactions.stop();
    this.transactions.reset();
  }

  /** Reports an unexpected error and abandons all pending work. */
  fail(error: unknown): void {
    this.context.failed(error);
    this.giveUp();
  }

  stepDown(): void {
    this.queues.hookQueue.stop();
    this.queues.ids.stop();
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
    this.parked.clear();
    this.queues.clear();
    this.unique.beginEpoch();
    this.bulk.clear();
    this.alarms.clear();
    this.scanner.startAgain();
    this.transactions.reset();
    this.puts.reset();
    this.senders.clear();
    this.own = null;
    this.tickets.giveUp();
    for (const step of this.steps) step();
    this.steps.clear();
    for (const { request, isProposed: isWritten } of here)
      callers.returnToCaller(request, isWritten);
    this.context.gaveUp();
  }

  private dispatchForwarded(call: Call, isForHost: boolean): void {
    const isClient = isClientNode(call.sender.node);
    // A shard with an implicit key is an application's consensus group.
    const isForMembers = isForHost || this.context.onlyKey !== null;
    if (isClient && isForMembers) this.settled(call, membersOnly());
    else if (isForHost) this.dispatchForHost(call);
    else if (call.keyEnd === call.keyStart) this.dispatchKeyless(call);
    else if (this.isBlocking) this.onceFree(() => this.dispatchInBurst(call));
    else this.dispatch(call);
    // Flush early, so that the engine persists these commands while the next ones run.
    if (this.queues.isFull) this.writeNow();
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

  /** Dispatches a command, deferring it if a synchronous burst has used up its time. */
  private dispatchInBurst(call: Call): void {
    const { shard, keys } = this.context;
    if (scheduler.isBurstOver() && shard.owns(call.hash))
      this.queues.deferred.deferUntilCommit(keys.get(call));
    this.dispatch(call);
  }

  /** Dispatches a keyed command. A resumed one runs even if a bulk operation has arrived since. */
  private dispatch(call: Call): void {
    const { shard, keys } = this.context;
    const isOwned = shard.owns(call.hash);
    if (isOwned && (shard.blocked === undefined || !this.isBlocked(call))) {
      // The state machine would also find it stale, and refuse the whole batch.
      if (call.request < call.sender.acknowledged) this.settled(call, stale());
      else this.queues.take(keys.get(call), call);
      return;
    }
    // Earlier commands on the key must be redirected first.
    const key = keys.findOf(call);
    if (key !== undefined && !key.isIdle) key.wait(call);
    else if (call.ticket !== null) this.sendCall(call);
    else
      this.settled(
        call,
        isOwned ? beingRestored() : (this.context.outside(call.hash) ?? beingMoved()),
      );
  }

  /** Whether a restore blocks a command's key. Transactions are checked before they claim theirs. */
  private isBlocked(call: Call): boolean {
    const { shard, keys } = this.context;
    if (shard.blocked === undefined || call.hasNoCaller || !shard.owns(call.hash)) return false;
    return blocksKey(shard.blocked, keys.get(call).key);
  }

  /** Logs a command on an unowned, locked or blocked key, to be parked, redirected or retried. */
  private sendCall(call: Call): void {
    this.queues.send({
      call,
      write: (writer) => {
        writer.addCall(call.sender, call.request, encodedKey(call), parkedArgument(call));
      },
      onResult: (effect) => this.answered(call, (effect as readonly Answer[])[0]),
    });
  }

  private answered(call: Call, answer: Answer): void {
    const mustWait =
      answer === RUN_AGAIN || (answer instanceof Refusal && answer.code === "NOT_YET");
    if (mustWait && this.isBlocked(call)) this.settled(call, beingRestored());
    else if (answer === RUN_AGAIN) this.dispatch(call);
    else if (answer === AWAITS_TRANSFER) this.parked.add(call);
    else this.settled(call, answer);
  }

  private dispatchKeyless(call: Call): void {
    call.key = this.context.onlyKey;
    if (call.key !== null) {
      this.dispatch(call);
      return;
    }
    let command: ShardCommand | ClearCommand | null | undefined;
    try {
      command = readArgument(call) as typeof command;
    } catch (thrown) {
      this.settled(call, unreadableRefusal(thrown));
      return;
    }
    if (typeof command?.type !== "string") this.settled(call, noSuchCommand("without a type"));
    else if (command.type === "allWithin" || command.type === "clear") this.bulk.add(call, command);
    else if (isClientNode(call.sender.node)) this.settled(call, membersOnly());
    else if (command.type === "place") this.bulk.add(call, command);
    else if (command.type === "placeSpooled") this.bulk.addSpooled(call, command);
    else if (isStep(command)) this.dispatchStep(call, command);
    else this.settled(call, noSuchCommand(`of type ${String(command.type)}`));
  }

  /** A step comes as a command if its sender found no native leader to call. */
  private dispatchStep(call: Call, step: StepCommand): void {
    const onResult = (reply: ShardReply | Refusal) =>
      this.settled(call, reply instanceof Refusal ? reply : new EncodedResult(encodeValue(reply)));
    this.step(step).then(onResult, () => undefined); // On failure the ticket was already returned.
  }

  /** A consensus group is restored this way, because its other commands go to the module. */
  private dispatchForHost(call: Call): void {
    const command = readArgument(call) as ShardCommand | null | undefined;
    if (command?.type === "place") this.bulk.add(call, command);
    else if (command?.type === "placeSpooled") this.bulk.addSpooled(call, command);
    else this.sendCheck(call);
  }

  /** Requests checksums. The result is their log index. */
  private sendCheck(call: Call): void {
    this.queues.send({
      call,
      write: (writer) => writer.addCheck(),
      onResult: (index) => this.settled(call, index as number),
    });
  }

  private settled(call: Call, result: Result): void {
    const { ticket } = call;
    this.context.heap.calls++;
    // The call lives until its whole buffer settles, and must not pin the result or the value.
    call.result = undefined;
    if (ticket === null) {
      this.context.callers.settled(call.request, result);
      if (isFinal(result)) call.key = null;
      if (result instanceof Refusal) result.thrown = undefined;
      return;
    }
    this.tickets.settled(ticket, call, result);
  }
}

function hasTransactions(): Refusal {
  return new Refusal("REJECTED", "the shard has unfinished transactions");
}

function membersOnly(): Refusal {
  return new Refusal("REJECTED", "only members may send this command");
}

function noSuchCommand(which: string): Refusal {
  return new Refusal("REJECTED", `a native shard has no command ${which}`);
}

/** The calls that the state machine has parked until their keys arrive by transfer. */
class ParkedCalls {
  /** Keyed by session and request number. */
  private readonly calls = new Map<string, Call[]>();

  /** Adds a call. A command may arrive twice, and each call needs a reply. */
  add(call: Call): void {
    const name = nameOf(call.sender, call.request);
    const calls = this.calls.get(name);
    if (calls === undefined) this.calls.set(name, [call]);
    else calls.push(call);
  }

  /** Removes a released command's calls. One parked by another leader has none, and is retried. */
  take(command: Released): readonly Call[] {
    const name = nameOf(command, command.request);
    const calls = this.calls.get(name) ?? [];
    this.calls.delete(name);
    return calls;
  }

  clear(): void {
    this.calls.clear();
  }
}

function nameOf({ node, incarnation }: Pick<Released, "node" | "incarnation">, request: number) {
  return `${node}/${incarnation}/${request}`;
}
