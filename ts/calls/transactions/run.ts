/** Runs one-shot and interactive transactions to their end, over any number of attempts. */

import { hash } from "node:crypto";
import { Rows } from "../../base/codec/encoder.ts";
import type { Key } from "../../base/codec/key.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { type CallOutcome, type ErrorCode, RaftKVError, withoutStack } from "../../base/errors.ts";
import { within } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";

import { answerValue, type PackedAnswer } from "../../replica/machine/result.ts";
import type { Operation } from "../../shard/protocol/transaction-messages.ts";
import type { RecordTemplate } from "../../shard/protocol/transaction-record.ts";
import { AttemptHistory, type RetryCause } from "./batch-commit.ts";
import type { CallOrder, Ticket } from "./call-order.ts";
import type { Coordinator } from "./coordinator.ts";
import type { TransactionRecord } from "./ids.ts";
import { CommitJobs, type PlannedJob, type PreparedJob } from "./jobs.ts";
import { KnownSteps } from "./known-steps.ts";
import {
  type Commit,
  Plan,
  type PlannedKey,
  type PlannedKeyspace,
  planKey,
  refusalError,
  withViolatingFunction,
} from "./plan.ts";
import type { ReplicaSteps } from "./replica-steps.ts";
import type { QueuedCallback } from "./reserved-batches.ts";
import { conflict, TimeLimit } from "./time-limit.ts";

/** The runs that a callback loses before it reserves its keys, which blocks other writers. */
const LOSSES_BEFORE_RESERVING = 2;
/**
 * An attempt that waits for another key holds the heads of its queues, and so holds up their workers.
 * After this long, the next one puts its jobs in the inbox.
 */
const HEADS_HELD_MS_MAX = 500;

/** The options of a transaction, with defaults applied. */
export interface TransactionSettings {
  readonly timeout: number;
  readonly id: string | undefined;
  readonly signal: AbortSignal | undefined;
  /** Counts attempts if the transaction is traced. */
  readonly trace?: { attempts: number; outcome?: "ok" | CallOutcome } | undefined;
  /** Recognizes the message of a failed command that makes `atomic` resolve to a `FailedCheck`. */
  readonly isFailedCheck?: ((message: string) => boolean) | undefined;
}

/** An ordinary way for `atomic` to apply nothing. An error would cost more than a commit. */
export class FailedCheck {
  /** The index of the failed call. */
  readonly step: number | undefined;

  constructor(step: number | undefined) {
    this.step = step;
  }
}

/** A transaction's access to its node. */
export interface TransactionPorts {
  readonly endpoint: { readonly order: CallOrder };
  /** The current coordinator, which changes when a node leaves its cluster. */
  coordinator(): Coordinator;
  replicaSteps(): ReplicaSteps;
  /** Enables transactions, or returns `undefined` if they are enabled. */
  enable(): Promise<void> | undefined;
  /** Opens the keyspace of idempotency keys. */
  openIds(): Promise<PlannedKeyspace>;
  /** The key of an id in that keyspace. */
  keyOfId(id: string): Key;
  findId(id: string, signal: AbortSignal | undefined): Promise<TransactionRecord | undefined>;
}

/** A command or query as the application called it. */
export interface TransactionCall {
  readonly keyspace: PlannedKeyspace;
  readonly key: Key;
  readonly operation: Operation;
  /** Set if it adds a job to a queue. */
  readonly job?: PreparedJob | undefined;
}

/** What an id's record says about the result. The argument is that of `Commit.recordIds`. */
type RecordedResult = (
  placeOf?: (key: PlannedKey) => number,
) => Pick<TransactionRecord, "result"> | Pick<RecordTemplate, "resultPlaces">;

/** The state that the attempts of one transaction share. */
abstract class TransactionRun {
  protected readonly ports: TransactionPorts;
  protected readonly limit: TimeLimit;
  protected readonly settings: TransactionSettings;
  /** Its place in the call order, which it leaves as soon as its outcome is known. */
  protected ticket: Ticket | undefined;
  protected idKey: PlannedKey | undefined;
  /** Whether a commit has met other transactions of this node. */
  protected wasBatched = false;

  constructor(ports: TransactionPorts, settings: TransactionSettings) {
    this.ports = ports;
    this.settings = settings;
    this.limit = new TimeLimit(ports.coordinator().client.clock, settings.timeout, settings.signal);
  }

  /** Resolves to the transaction's result, or to that of an earlier one with the same id. */
  async run(): Promise<unknown> {
    const { ports, limit, settings } = this;
    const { metrics, engine } = ports.coordinator();
    const start = performance.now();
    try {
      limit.check();
      const enabling = ports.enable();
      if (enabling !== undefined) await limit.wait(enabling);
      if (settings.id !== undefined)
        this.idKey = planKey(engine, await limit.wait(ports.openIds()), ports.keyOfId(settings.id));
      const result = await this.execute();
      if (result instanceof FailedCheck) {
        metrics.failed("COMMAND_FAILED");
        metrics.failedChecks++;
        if (settings.trace !== undefined) settings.trace.outcome = "not applied";
      } else metrics.commits++;
      return result;
    } catch (error) {
      if (error instanceof RaftKVError) metrics.failed(error.code);
      throw error;
    } finally {
      this.ticket?.leave();
      metrics.durations.observe(performance.now() - start);
      // A transaction that needs no log entry would let a loop of them starve the event loop.
      await scheduler.yieldIfDue();
    }
  }

  protected abstract execute(): Promise<unknown>;

  /** Identifies the transaction's content, to detect an id that is reused for another. */
  protected abstract checksum(): string;

  /** Like `commit`, with the jobs on the heads of their queues if possible. */
  protected commitWithJobs(
    commit: Commit,
    jobs: CommitJobs,
    history: AttemptHistory,
    isDoomed?: () => boolean,
  ): Promise<boolean> {
    if (jobs.isEmpty) return this.commit(commit, history, isDoomed);
    return this.reportTo(jobs, commit, async () => {
      const keys = jobs.dispatch(commit.keys, this.ports.coordinator());
      if (keys !== undefined) {
        const result = await this.commitOnHeads(commit, keys, jobs, history, isDoomed);
        if (result !== undefined) return result;
        jobs.divert();
      }
      return this.commit(commit, history, isDoomed);
    });
  }

  /** Returns `undefined` if nothing was applied, and the jobs have to go to the inbox. */
  private async commitOnHeads(
    commit: Commit,
    keys: readonly PlannedKey[],
    jobs: CommitJobs,
    history: AttemptHistory,
    isDoomed: (() => boolean) | undefined,
  ): Promise<boolean | undefined> {
    const onHeads: Commit = { ...commit, keys };
    const since = performance.now();
    let isDiverted = false;
    const givesUp = (failure?: RetryCause) => {
      if (isDoomed?.()) return true;
      if (failure === undefined) return false;
      const isBlocked = failure === "locked" && performance.now() - since > HEADS_HELD_MS_MAX;
      isDiverted = isBlocked || !this.ports.coordinator().areInOneGroup(keys);
      return isDiverted;
    };
    try {
      const isCommitted = await this.commit(onHeads, history, givesUp);
      if (isDiverted || (onHeads.refused !== undefined && jobs.isRefused)) return undefined;
      if (onHeads.refused !== undefined) commit.refused = onHeads.refused;
      return isCommitted;
    } catch (error) {
      const isRefused = jobs.isRefused && hasCode(error, "COMMAND_FAILED");
      if (isRefused || hasCode(error, "TRANSACTION_TOO_LARGE")) return undefined;
      throw error;
    }
  }

  /** Runs a commit, and tells the queues what became of its jobs. */
  protected async reportTo(
    jobs: CommitJobs,
    commit: Commit,
    run: () => Promise<boolean>,
  ): Promise<boolean> {
    try {
      const isFinal = await run();
      const isApplied = isFinal && commit.refused === undefined;
      const moving = jobs.end(isApplied ? "applied" : "not applied", this.limit.leftMs);
      if (moving === undefined) return isFinal;
      this.ticket?.leave();
      await within(moving, undefined, this.settings.signal);
      return isFinal;
    } catch (error) {
      const isUnknown = error instanceof RaftKVError && error.outcome === "unknown";
      void jobs.end(isUnknown ? "unknown" : "not applied");
      throw error;
    }
  }

  /**
   * Repeats a commit until it succeeds or is `refused`, or returns `false` if a read is outdated.
   * Contention costs a bounded number of attempts, since later ones are alone and have reserved
   * their keys.
   */
  protected async commit(
    commit: Commit,
    history: AttemptHistory,
    isDoomed?: (lastFailure?: RetryCause) => boolean,
  ): Promise<boolean> {
    const hasReads = commit.keys.some(({ read }) => read !== undefined);
    for (let lastFailure: RetryCause | undefined; ;) {
      if (isDoomed?.(lastFailure)) return false;
      const coordinator = this.ports.coordinator();
      const failure = await coordinator.commits.attempt(commit, history);
      this.wasBatched ||= history.wasBatched;
      if (failure === null || (failure === "outdated" && hasReads)) return failure === null;
      history.hasFailed = true;
      lastFailure = failure;
      await this.backOff(failure);
      if (failure === "restoring") await coordinator.awaitRestore(commit.keys, this.limit);
    }
  }

  /** Waits before another attempt, and counts it in the trace. */
  protected backOff(cause: RetryCause, willQueue?: boolean): Promise<void> {
    const { trace } = this.settings;
    if (trace !== undefined) trace.attempts++;
    return this.ports.coordinator().backOff(cause, this.limit, willQueue);
  }

  /** Adds the id to a commit. It sorts last, so all other results are known when it runs. */
  protected withId(keys: readonly PlannedKey[], result: RecordedResult): Commit {
    const { idKey } = this;
    if (idKey === undefined) return { keys };
    const recordIds: Commit["recordIds"] = (placeOf) => {
      const named = ({ keyspace, key }: PlannedKey) =>
        [keyspace.name, key, keyspace.number] as const;
      const written = keys.filter(mayWrite).map(named);
      const used = written.length > 0 ? { written: new Rows(written) } : { read: keys.map(named) };
      const record = { checksum: this.checksum(), ...result(placeOf), ...used };
      idKey.operations = [[true, encodeValue(record)]];
    };
    return { keys: [...keys, idKey], recordIds };
  }

  /** The record of an earlier transaction with this id. @throws `INVALID_ID` */
  protected async findEarlier(): Promise<TransactionRecord | undefined> {
    const { id, signal } = this.settings;
    if (id === undefined) return undefined;
    const record = await this.limit.wait(this.ports.findId(id, signal));
    if (record === undefined || record.checksum === this.checksum()) return record;
    const message =
      "this id was already used for a different transaction. Retry a transaction with its original calls, and use a new id for another";
    throw new RaftKVError("INVALID_ID", message);
  }

  /** A repeated transaction fails on its id, or earlier on the effects of its first run. */
  protected async earlierResultOr(error: unknown): Promise<unknown> {
    const isUnknown = error instanceof RaftKVError && error.outcome === "unknown";
    const isTransient = error instanceof RaftKVError && error.action === "retry";
    const earlier = isUnknown || isTransient ? undefined : await this.findEarlier();
    if (earlier === undefined) throw error;
    return earlier.result;
  }
}

/** `atomic()`: the leaders evaluate all calls during the commit. */
export class AtomicRun extends TransactionRun {
  private readonly calls: readonly TransactionCall[];

  constructor(
    ports: TransactionPorts,
    settings: TransactionSettings,
    calls: readonly TransactionCall[],
    ticket: Ticket | undefined,
  ) {
    super(ports, settings);
    this.ticket = ticket;
    this.calls = calls;
  }

  /** `output` schemas run last, so that they also see the results of a repeated transaction. */
  override run(): Promise<unknown> {
    const hasOutputs = this.calls.some(({ keyspace }) => keyspace.outputs !== undefined);
    return hasOutputs ? super.run().then((results) => this.parse(results)) : super.run();
  }

  private parse(results: unknown): unknown {
    if (results instanceof FailedCheck) return results;
    const hasCommand = this.calls.some(({ operation: [isCommand] }) => isCommand);
    return this.calls.map((call, step) => {
      try {
        return parseResult(
          call,
          (results as unknown[])[step],
          hasCommand ? "applied" : "not applied",
        );
      } catch (error) {
        throw Object.assign(error as RaftKVError, { step });
      }
    });
  }

  protected async execute(): Promise<unknown> {
    const { ports, limit } = this;
    const { engine } = ports.coordinator();
    const plan = new Plan();
    const plannedJobs: PlannedJob[] = [];
    const plannedSlots = this.calls.map(({ keyspace, key, operation, job }) => {
      const planned = plan.key(engine, keyspace, key);
      if (job !== undefined) plannedJobs.push([job, planned]);
      return [planned, planned.operations.push(operation) - 1] as const;
    });
    plan.checkSize();
    const jobs = new CommitJobs(plannedJobs);
    const slots = () => plannedSlots.map((slot) => jobs.locate(slot));
    const results = () => slots().map(([key, at]) => answerValue(key.results[at] as PackedAnswer));
    const commit = this.withId(plan.keys, (placeOf) =>
      placeOf
        ? { resultPlaces: slots().map(([key, at]) => placeOf(key) + at) }
        : { result: results() },
    );
    if (commit.keys.length === 0) return [];
    const history = new AttemptHistory(limit, this.ticket);
    // By then, the commands that were held before it have been sent.
    if (!history.isNext) await history.untilNext();
    await ports.coordinator().afterCommands(plan.keys, limit);
    let thrown: unknown;
    try {
      await this.commitWithJobs(commit, jobs, history);
      if (commit.refused === undefined) return results();
    } catch (error) {
      thrown = error;
    }
    const at = slots().findIndex(([key, index]) => key.thrownBy === index);
    const step = at < 0 ? undefined : at;
    const failure = commit.refused?.refusal ?? (thrown instanceof RaftKVError ? thrown : undefined);
    if (failure?.code === "COMMAND_FAILED" && this.settings.isFailedCheck?.(failure.message)) {
      const earlier = this.idKey && (await this.findEarlier());
      return earlier === undefined ? new FailedCheck(step) : earlier.result;
    }
    const error = withViolatingFunction(errorOf(commit) ?? thrown, plan.keys);
    if (step !== undefined && isModuleFailure(error)) Object.assign(error, { step });
    return this.earlierResultOr(error);
  }

  protected checksum(): string {
    const calls = this.calls.map(({ keyspace, key, operation }) =>
      keyspace.generatesCalls ? [keyspace.name] : [keyspace.name, key, operation],
    );
    return hash("sha256", encodeValue(calls), "base64").slice(0, 22);
  }
}

/** What the runs of a callback share. */
interface RunContext {
  readonly ports: TransactionPorts;
  readonly limit: TimeLimit;
  /** `CallOrder.next` when the transaction was called. */
  readonly calledAt: number;
  /** The keys of earlier runs. */
  readonly known: Plan;
  /** The keyspaces, by number, in which a command with a known result has failed after all. */
  readonly unpredictable: Set<number>;
  readonly isFirst: boolean;
}

/**
 * One run of an interactive transaction's callback. A step is answered by the caller if its result
 * is known, or else by this node's replica in a first run, or else by the key's leader.
 */
export class CallbackRun {
  readonly plan: Plan = new Plan();
  /** The jobs among the deferred commands, once those are planned. */
  readonly jobs: PlannedJob[] = [];
  /** The keys that it has read, or tried to. */
  readonly readKeys: Set<PlannedKey> = new Set();
  /** Whether a follower's replica has answered a step, so that even a single read may be stale. */
  hasUsedReplica = false;
  /** Whether a key has changed between two calls on it, stayed locked, or has `skippedWrites`. */
  isOutdated = false;
  /** Whether a key stayed locked before it was even read. */
  wasBlocked = false;
  /** The node's earlier writes that it has not waited for. The next run must follow them. */
  readonly skippedWrites: Promise<unknown>[] = [];
  readonly queued: QueuedCallback | undefined;
  private readonly context: RunContext;
  private readonly knownSteps = new KnownSteps();
  /** The last call on each key. Calls on one key run in call order, even if not awaited. */
  private readonly tails = new Map<PlannedKey, Promise<unknown>>();
  private readonly unsettled = new Set<Promise<unknown>>();
  private readonly deferred: (TransactionCall | Promise<TransactionCall>)[] = [];
  private hasReturned = false;
  /** The size of the arguments of deferred commands, and of calls that have not been answered. */
  private capturedBytes = 0;
  /** Fails the run even if the callback ignores it, so that no part of a large write commits. */
  private tooLarge: unknown;

  constructor(context: RunContext, queued: QueuedCallback | undefined) {
    this.context = context;
    this.queued = queued;
  }

  get hasDeferred(): boolean {
    return this.deferred.length > 0;
  }

  /** Whether it has seen the uncommitted changes of other transactions. */
  get isDependent(): boolean {
    return this.plan.keys.some(({ inherited }) => inherited !== undefined);
  }

  /** Lets `copy` take as many bytes as the transaction has left. @throws `TRANSACTION_TOO_LARGE` */
  capture<Call extends Pick<TransactionCall, "operation">>(copy: (bytesMax: number) => Call): Call {
    if (this.tooLarge !== undefined) throw this.tooLarge;
    try {
      const call = copy(TRANSACTION_BYTES_MAX - this.capturedBytes);
      this.capturedBytes += call.operation[1].length;
      return call;
    } catch (error) {
      if (hasCode(error, "TRANSACTION_TOO_LARGE")) this.tooLarge = error;
      throw error;
    }
  }

  /** Runs a call on the transaction's view of its key. */
  call(call: TransactionCall): Promise<unknown> {
    this.checkRunning();
    return this.start(call);
  }

  /** Like `call`, for a call that `prepare` starts once its keyspace is known. */
  callLater(prepare: (start: CallbackRun["call"]) => Promise<unknown>): Promise<unknown> {
    this.checkRunning();
    const result = prepare((call) => this.start(call));
    const settled = () => void this.unsettled.delete(result);
    this.unsettled.add(result);
    result.then(settled, settled);
    return this.forCallback(result);
  }

  /** Adds a command that runs at the commit. It is a promise until its keyspace is known. */
  defer(call: TransactionCall | Promise<TransactionCall>): void {
    if (call instanceof Promise) call.catch(() => undefined);
    this.checkRunning();
    this.deferred.push(call);
  }

  /** Refuses further calls and waits for those that the callback did not await. */
  async end(): Promise<void> {
    this.hasReturned = true;
    const outcomes = await Promise.allSettled(this.unsettled);
    for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
    if (this.tooLarge !== undefined) throw this.tooLarge;
  }

  /** Adds the deferred commands to the plan, once the callback has returned. */
  async planDeferred(): Promise<void> {
    for (const call of this.deferred) {
      const { keyspace, key, operation, job } = await call;
      const planned = this.plan.key(this.context.ports.coordinator().engine, keyspace, key);
      if (job !== undefined) this.jobs.push([job, planned]);
      if (planned.operations.push(operation) === 1) await this.inOrder(planned, () => undefined);
    }
    this.plan.checkSize();
  }

  /** Runs the deferred commands without reading their keys. @throws `COMMAND_FAILED` */
  async tryDeferred(): Promise<void> {
    for (const key of this.plan.keys) {
      if (key.operations.length === this.knownSteps.pendingOn(key).length) continue;
      const copy = Object.assign(key.blank(), { read: key.read });
      await this.dryRun(copy, key.operations).catch((error: unknown) => {
        if (isCommandFailure(error)) throw error;
      });
    }
  }

  /**
   * Whether the commit has failed on a command whose result the callback was told in advance. The
   * next run then waits for that keyspace's commands, so that the error is thrown by its step.
   */
  noteMisprediction(): boolean {
    const key = this.knownSteps.findRefused();
    if (key !== undefined) this.context.unpredictable.add(key.route);
    return key !== undefined;
  }

  private checkRunning(): void {
    if (!this.hasReturned) return;
    const message = "the transaction has ended. Await every call before the callback returns";
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }

  private start(call: TransactionCall): Promise<unknown> {
    const { keyspace, key, operation, job } = call;
    if (job !== undefined) {
      // It cannot fail, and its result is known.
      this.deferred.push(call);
      return Promise.resolve(job.id);
    }
    const planned = this.plan.key(this.context.ports.coordinator().engine, keyspace, key);
    const run = async () => {
      try {
        // A loop of steps that need no message would starve the event loop, and with it the timeout.
        await scheduler.yieldIfDue();
        this.plan.checkSize(operation[1].length);
        const known = this.answerInAdvance(planned, operation);
        if (known !== undefined) return known;
        this.readKeys.add(planned);
        if (planned.read === undefined && this.queued !== undefined) {
          await this.queued.inherit(planned);
          this.plan.checkSize(operation[1].length);
        }
        if (planned.operations.length > 0) await this.draftKnownSteps(planned);
        const before = planned.read;
        const result = answerValue(await this.evaluate(planned, [operation]));
        if (operation[0]) planned.recordCommand(operation);
        try {
          return parseResult(call, result, "not applied");
        } catch (error) {
          // As after any failed command, a callback that handles the error continues without it.
          if (operation[0]) planned.read = before ?? planned.firstRead;
          throw error;
        }
      } finally {
        this.capturedBytes -= operation[1].length;
      }
    };
    return this.forCallback(this.inOrder(planned, run));
  }

  /** Returns `undefined` if the step has to run. */
  private answerInAdvance(key: PlannedKey, operation: Operation): unknown {
    if (!operation[0]) return this.knownSteps.query(key, operation);
    const mustRun = this.context.unpredictable.has(key.route) || this.queued?.needsDraft(key);
    return mustRun ? undefined : this.knownSteps.command(key, operation);
  }

  /** Runs the key's known commands after all, because a step depends on what they leave. */
  private async draftKnownSteps(key: PlannedKey): Promise<void> {
    try {
      await this.evaluate(key, this.knownSteps.pendingOn(key));
    } catch (error) {
      if (!isCommandFailure(error)) throw error;
      this.context.unpredictable.add(key.route);
      this.isOutdated = true;
      throw conflict();
    }
    this.knownSteps.markDrafted(key);
  }

  /** Returns the first operation's result, as `dryRun` does. */
  private async evaluate(key: PlannedKey, operations: readonly Operation[]): Promise<PackedAnswer> {
    const { ports, isFirst } = this.context;
    const step = isFirst ? ports.replicaSteps().run(key, operations) : undefined;
    if (step === undefined) return this.dryRun(key, operations);
    this.hasUsedReplica = true;
    return step.answer;
  }

  private forCallback(call: Promise<unknown>): Promise<unknown> {
    const result: Promise<unknown> = call.catch((error) => {
      // The callback need not handle this: it will run again, or the transaction fails with it.
      if (this.isOutdated || this.hasReturned) result.catch(() => undefined);
      throw error;
    });
    return result;
  }

  /** Runs work after the key's earlier calls, and the first after the node's earlier writes. */
  private inOrder(key: PlannedKey, work: () => unknown): Promise<unknown> {
    const previous = this.tails.get(key) ?? this.beforeFirstUse(key);
    const result = Promise.resolve(previous).then(work);
    const settled = () => void this.unsettled.delete(result);
    this.unsettled.add(result);
    this.tails.set(key, result.then(settled, settled));
    return result;
  }

  /**
   * The node's writes may be queued behind the batch's reservation, so its callbacks never wait for
   * them. A run that would have to goes on only to find its other keys.
   */
  private beforeFirstUse(key: PlannedKey): Promise<unknown> | undefined {
    const { queued, context } = this;
    const hasWaited = queued !== undefined && context.known.find(key) !== undefined;
    const writes = hasWaited ? undefined : this.afterWrites(key);
    if (writes === undefined || queued?.reservation === undefined) return writes;
    this.isOutdated = true;
    writes.catch(() => undefined);
    this.skippedWrites.push(writes);
    return undefined;
  }

  private afterWrites(key: PlannedKey): Promise<unknown> | undefined {
    const { ports, limit, calledAt } = this.context;
    const afterCommands = () => ports.coordinator().afterCommands([key], limit);
    const named = { keyspace: key.keyspace.name, key: key.key };
    const held = ports.endpoint.order.afterKey(named, calledAt);
    return held === undefined ? afterCommands() : limit.wait(held).then(afterCommands);
  }

  private async dryRun(key: PlannedKey, operations: readonly Operation[]): Promise<PackedAnswer> {
    const { ports, limit } = this.context;
    const reservation = this.queued?.reservation;
    const answer = await ports.coordinator().dryRun(key, operations, limit, reservation);
    if (answer !== null) {
      ports.replicaSteps().noteLeaderStep(key);
      return answer;
    }
    this.isOutdated = true;
    this.wasBlocked ||= key.read === undefined;
    throw conflict();
  }
}

/**
 * `transaction()`: the callback reads and drafts changes, and the commit validates its reads. After
 * a few losses, it runs in a reserved batch on all the keys that it has used so far.
 */
export class InteractiveRun extends TransactionRun {
  private readonly callback: (run: CallbackRun) => unknown;
  private readonly history = new AttemptHistory(this.limit);
  private readonly calledAt = this.ports.endpoint.order.next;
  private known = new Plan();
  /** Those of the known keys that a run has read. */
  private readonly readKeys = new Set<PlannedKey>();
  private readonly unpredictable = new Set<number>();
  private losses = 0;
  private reserves = false;
  /** Whether deferred commands are tried before the commit, because one has failed there. */
  private triesDeferred = false;

  constructor(
    ports: TransactionPorts,
    settings: TransactionSettings,
    callback: (run: CallbackRun) => unknown,
  ) {
    super(ports, settings);
    this.callback = callback;
  }

  protected checksum(): string {
    return "";
  }

  protected async execute(): Promise<unknown> {
    const { ports, limit, calledAt, unpredictable } = this;
    for (let isFirst = true; ; isFirst = false) {
      // Most ids are new, and the commit finds one that is not.
      const earlier = isFirst ? undefined : this.idKey && (await this.findEarlier());
      if (earlier !== undefined) return earlier.result;
      const queued = this.reserves ? await this.joinBatch() : undefined;
      const context = { ports, limit, calledAt, known: this.known, unpredictable, isFirst };
      const run = new CallbackRun(context, queued);
      const outcome = await limit.wait(this.settle(run)).catch((error: unknown) => {
        queued?.leave();
        run.end().catch(() => undefined);
        throw error;
      });
      try {
        if (await this.conclude(run, outcome)) {
          if (outcome.status === "rejected") throw outcome.reason;
          return outcome.value;
        }
      } catch (error) {
        return this.earlierResultOr(error);
      } finally {
        queued?.leave();
      }
      this.recordLoss(run);
      const startsReserving = this.reserves && queued === undefined;
      await this.backOff("outdated", startsReserving);
      for (const writes of run.skippedWrites) await writes;
    }
  }

  private joinBatch(): Promise<QueuedCallback> {
    const { reservedBatches } = this.ports.coordinator();
    const { known, idKey } = this;
    const keys = idKey ? [...known.keys, idKey] : [...known.keys];
    return reservedBatches.enter({ keys, readKeys: [...this.readKeys] }, this.history);
  }

  private recordLoss({ plan: { keys }, readKeys, wasBlocked }: CallbackRun): void {
    this.losses++;
    const added = keys.filter((key) => this.known.find(key) === undefined);
    const fits = this.known.keys.length + added.length <= TRANSACTION_KEYS_MAX;
    if (!fits) {
      this.known = new Plan();
      this.readKeys.clear();
    }
    for (const key of fits ? added : keys) this.known.add(key.blank());
    for (const key of readKeys) this.readKeys.add(this.known.find(key) as PlannedKey);
    this.ports.replicaSteps().noteLoss(readKeys);
    // In a crowd, another race would have as many losers.
    const isCrowded =
      wasBlocked || this.wasBatched || this.ports.coordinator().reservedBatches.isBusy(keys);
    this.reserves ||= isCrowded || this.losses >= LOSSES_BEFORE_RESERVING;
  }

  private async settle(run: CallbackRun): Promise<PromiseSettledResult<unknown>> {
    try {
      const value = await this.callback(run);
      await run.end();
      await run.planDeferred();
      if (this.triesDeferred) await run.tryDeferred();
      return { status: "fulfilled", value };
    } catch (reason) {
      await run.end().catch(() => undefined);
      return { status: "rejected", reason };
    }
  }

  /**
   * Commits the callback's changes. After an exception it only validates the reads, since stale ones
   * may have caused it. Returns `false` if the callback must run again.
   */
  private async conclude(
    run: CallbackRun,
    outcome: PromiseSettledResult<unknown>,
  ): Promise<boolean> {
    const commits = outcome.status === "fulfilled";
    // The size may be that of the batch's other transactions.
    const isShared = run.queued !== undefined && (run.isDependent || !this.history.isAlone);
    const isCrowded = isShared && !commits && hasCode(outcome.reason, "TRANSACTION_TOO_LARGE");
    if (isCrowded) this.history.stopBatching();
    if (run.isOutdated || isCrowded) return false;
    if (!commits) for (const key of run.plan.keys) key.discardChanges();
    const keys = run.plan.keys.filter(({ read, operations }) => read || operations.length > 0);
    const commit: Commit = commits
      ? this.withId(keys, () => ({ result: outcome.value }))
      : { keys };
    this.ports.replicaSteps().noteCommit(keys);
    try {
      if (!(await this.commitRun(run, commit, new CommitJobs(commits ? run.jobs : []))))
        return false;
    } catch (reason) {
      // A leader may find the size before it finds a stale read, which may have caused it.
      if (run.hasUsedReplica && hasCode(reason, "TRANSACTION_TOO_LARGE")) return false;
      if (isCommandFailure(reason) && run.noteMisprediction()) return false;
      // Whether an id is taken depends on no read.
      const hasDeferred = commits && run.hasDeferred && this.idKey?.thrownBy === undefined;
      if (!hasDeferred || !isCommandFailure(reason)) throw withViolatingFunction(reason, keys);
      // Like an exception, the failure of a deferred command counts only if the reads were current.
      this.triesDeferred = true;
      this.history.stopBatching();
      if (await this.conclude(run, { status: "rejected", reason })) throw reason;
      return false;
    }
    if (commit.refused === undefined) return true;
    if (run.noteMisprediction()) return false;
    throw withViolatingFunction(errorOf(commit), keys);
  }

  private async commitRun(run: CallbackRun, commit: Commit, jobs: CommitJobs): Promise<boolean> {
    const { queued, isDependent, hasUsedReplica } = run;
    const { keys } = commit;
    if (keys.length === 0) return true;
    if (queued?.reservation !== undefined) {
      // A batch may not wait for a further key, and reserving a head would stop its workers.
      jobs.divert();
      return this.reportTo(jobs, commit, () => this.commitInBatch(queued, commit));
    }
    if (isDependent) return false;
    const isReadOnly = keys.every(
      ({ read, operations }) => read?.isWrite === false && operations.length === 0,
    );
    // A single key was consistent when its leader last read it, but a deferred command fails later.
    const isSingle = keys.length === 1 && !keys[0]?.read?.isSliding && !this.triesDeferred;
    if (isReadOnly && isSingle && !hasUsedReplica) return true;
    // A key that was created and deleted in between looks unchanged, so absence needs locks.
    if (!isReadOnly || (!isSingle && keys.some(({ read }) => !read?.exists))) {
      const history = new AttemptHistory(this.limit);
      return this.commitWithJobs(commit, jobs, history, () => this.wouldFollowBatch(keys));
    }
    for (;;) {
      const coordinator = this.ports.coordinator();
      const failure = await coordinator.validate(keys, this.limit);
      if (failure === null || failure === "outdated" || failure === "locked")
        return failure === null;
      await this.backOff(failure);
    }
  }

  private async commitInBatch(queued: QueuedCallback, commit: Commit): Promise<boolean> {
    const failure = await queued.commit(commit);
    if (failure === null || failure === "outdated") return failure === null;
    await this.backOff(failure);
    if (failure === "restoring")
      await this.ports.coordinator().awaitRestore(commit.keys, this.limit);
    return false;
  }

  /** Whether a first run's commit would wait for a reserved batch of this node, only to be outdated by it. */
  private wouldFollowBatch(keys: readonly PlannedKey[]): boolean {
    const readKeys = keys.filter(({ read }) => read !== undefined);
    return this.losses === 0 && this.ports.coordinator().reservedBatches.isBusy(readKeys);
  }
}

/** The error of a transaction that its batch has refused. Its `cause` has the stack that matters. */
function errorOf({ refused }: Commit): RaftKVError | undefined {
  return refused && withoutStack(() => refusalError(refused));
}

function hasCode(error: unknown, code: ErrorCode): boolean {
  return error instanceof RaftKVError && error.code === code;
}

/** Applies the call's `output` schema, if it has one. */
function parseResult(
  { keyspace, key, operation: [isCommand, argument] }: TransactionCall,
  result: unknown,
  outcome: CallOutcome,
): unknown {
  const parse = keyspace.outputs?.parserOf(keyspace.name, decodeValue(argument));
  // As in `parseAnswer`.
  const isMissing = !isCommand && result === undefined;
  return parse === undefined || isMissing ? result : parse(result, key, outcome);
}

function isModuleFailure(error: unknown): error is RaftKVError {
  return isCommandFailure(error) || hasCode(error, "QUERY_FAILED");
}

function isCommandFailure(error: unknown): boolean {
  const isFromSchema = error instanceof RaftKVError && error.issues !== undefined;
  return isFromSchema || hasCode(error, "COMMAND_FAILED") || hasCode(error, "INVALID_TERM");
}

function mayWrite({ keyspace: { isCheck }, read, operations }: PlannedKey): boolean {
  const writes = ([isCommand, argument]: Operation) =>
    isCommand && !isCheck?.(decodeValue(argument));
  return read?.isWrite === true || operations.some(writes);
}
