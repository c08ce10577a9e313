/** Runs one-shot and interactive transactions to their end, over any number of attempts. */
import { createHash } from "node:crypto";
import type { Key } from "../../base/codec/key.ts";
import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { resultValue } from "../../replica/host/replica.ts";
import type { Refusal, Result } from "../../replica/machine/machine.ts";
import { type PackedAnswer, unpackAnswer } from "../../replica/machine/result.ts";
import type { Operation } from "../../shard/protocol/transaction-messages.ts";
import type { Commit, Coordinator } from "./coordinator.ts";
import type { TransactionRecord } from "./ids.ts";
import type { AttemptFailure } from "./metrics.ts";
import { Plan, type PlannedKey, type PlannedKeyspace, planKey } from "./plan.ts";
import { conflict, TimeLimit } from "./time-limit.ts";

/** The options of a transaction, with defaults applied. */
export interface TransactionSettings {
  readonly timeout: number;
  readonly id: string | undefined;
  readonly signal: AbortSignal | undefined;
}

/** A transaction's access to its node. */
export interface TransactionPorts {
  /** The current coordinator, which changes when a node leaves its cluster. */
  coordinator(): Coordinator;
  /** Enables transactions, or returns `undefined` if they are enabled. */
  enable(): Promise<void> | undefined;
  /** Opens the keyspace of idempotency keys. */
  openIds(): Promise<PlannedKeyspace>;
  findId(id: string, signal: AbortSignal | undefined): Promise<TransactionRecord | undefined>;
}

/** A command or query as the application called it. */
export interface TransactionCall {
  readonly keyspace: PlannedKeyspace;
  readonly key: Key;
  readonly operation: Operation;
}

/** The state that the attempts of one transaction share. */
abstract class TransactionRun {
  protected readonly ports: TransactionPorts;
  protected readonly limit: TimeLimit;
  private readonly settings: TransactionSettings;
  private idKey: PlannedKey | undefined;

  constructor(ports: TransactionPorts, settings: TransactionSettings) {
    this.ports = ports;
    this.settings = settings;
    this.limit = new TimeLimit(ports.coordinator().client.clock, settings.timeout, settings.signal);
  }

  /** Resolves to the transaction's result, or to that of an earlier one with the same id. */
  async run(): Promise<unknown> {
    const { ports, limit, settings } = this;
    const { metrics, engine } = ports.coordinator();
    try {
      limit.check();
      const enabling = ports.enable();
      if (enabling !== undefined) await limit.wait(enabling);
      if (settings.id !== undefined)
        this.idKey = planKey(engine, await limit.wait(ports.openIds()), settings.id);
      const result = await this.execute();
      metrics.commits++;
      return result;
    } catch (error) {
      if (error instanceof RaftKVError) metrics.failed(error.code);
      throw error;
    } finally {
      // A transaction that needs no log entry would let a loop of them starve the event loop.
      await scheduler.yieldIfDue();
    }
  }

  protected abstract execute(): Promise<unknown>;

  /** Identifies the transaction's content, to detect an id that is reused for another. */
  protected abstract checksum(): string;

  protected get hasId(): boolean {
    return this.idKey !== undefined;
  }

  /** Adds the id to a commit. It is the home key, so all other results are known by its turn. */
  protected withId(keys: readonly PlannedKey[], result: () => unknown): Commit {
    const { idKey } = this;
    if (idKey === undefined) return { keys };
    const beforeDecision = () => {
      const record: TransactionRecord = { checksum: this.checksum(), result: result() };
      idKey.operations = [[true, encodeValue(record)]];
    };
    return { keys: [...keys, idKey], beforeDecision };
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
  ) {
    super(ports, settings);
    this.calls = calls;
  }

  protected async execute(): Promise<unknown> {
    const { ports, limit } = this;
    const { engine } = ports.coordinator();
    const plan = new Plan();
    const slots = this.calls.map(({ keyspace, key, operation }) => {
      const planned = plan.key(engine, keyspace, key);
      return [planned, planned.operations.push(operation) - 1] as const;
    });
    plan.checkSize();
    const results = () => slots.map(([key, at]) => resultOf(key.results[at] as PackedAnswer));
    const commit = this.withId(plan.keys, results);
    if (commit.keys.length === 0) return [];
    await ports.coordinator().afterCommands(plan.keys, limit);
    try {
      for (;;) {
        const coordinator = ports.coordinator();
        const failure = await coordinator.attempt(commit, limit);
        if (failure === null) return results();
        await coordinator.backOff(failure, limit);
      }
    } catch (error) {
      return this.earlierResultOr(error);
    }
  }

  protected checksum(): string {
    const calls = this.calls.map(({ keyspace, key, operation }) =>
      keyspace.generatesCalls ? [keyspace.name] : [keyspace.name, key, operation],
    );
    return createHash("sha256").update(encodeValue(calls)).digest("base64").slice(0, 22);
  }
}

/** One run of an interactive transaction's callback. */
export class CallbackRun {
  readonly plan: Plan = new Plan();
  /** Whether a key has changed between two calls on it. */
  isOutdated = false;
  private readonly ports: TransactionPorts;
  private readonly limit: TimeLimit;
  /** The last call on each key. Calls on one key run in call order, even if not awaited. */
  private readonly tails = new Map<PlannedKey, Promise<unknown>>();
  private readonly unsettled = new Set<Promise<unknown>>();
  private hasReturned = false;

  constructor(ports: TransactionPorts, limit: TimeLimit) {
    this.ports = ports;
    this.limit = limit;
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

  private checkRunning(): void {
    if (!this.hasReturned) return;
    const message = "the transaction has ended. Await every call before the callback returns";
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }

  private start({ keyspace, key, operation }: TransactionCall): Promise<unknown> {
    const coordinator = this.ports.coordinator();
    const planned = this.plan.key(coordinator.engine, keyspace, key);
    const turn = this.tails.get(planned) ?? coordinator.afterCommands([planned], this.limit);
    return this.forCallback(this.dryRun(turn, planned, operation));
  }

  private forCallback(call: Promise<unknown>): Promise<unknown> {
    const result: Promise<unknown> = call.catch((error) => {
      // The callback need not handle this: it will run again, or the transaction fails with it.
      if (this.isOutdated || this.hasReturned) result.catch(() => undefined);
      throw error;
    });
    return result;
  }

  /** Refuses further calls and waits for those that the callback did not await. */
  async end(): Promise<void> {
    this.hasReturned = true;
    const outcomes = await Promise.allSettled(this.unsettled);
    for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
  }

  private dryRun(turn: unknown, key: PlannedKey, operation: Operation): Promise<unknown> {
    const run = async () => {
      await turn;
      this.plan.checkSize(operation[1].length);
      const answer = await this.ports.coordinator().dryRun(key, operation, this.limit);
      if (answer !== null) return resultOf(answer);
      this.isOutdated = true;
      throw conflict(this.limit.retries + 1);
    };
    const result = run();
    const settled = () => void this.unsettled.delete(result);
    this.unsettled.add(result);
    this.tails.set(key, result.then(settled, settled));
    return result;
  }
}

/** `transaction()`: the callback reads and drafts changes, and the commit validates its reads. */
export class InteractiveRun extends TransactionRun {
  private readonly callback: (run: CallbackRun) => unknown;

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
    for (;;) {
      const earlier = this.hasId ? await this.findEarlier() : undefined;
      if (earlier !== undefined) return earlier.result;
      const run = new CallbackRun(this.ports, this.limit);
      const outcome = await this.limit.wait(settle(run, this.callback)).catch((error: unknown) => {
        run.end().catch(() => undefined);
        throw error;
      });
      try {
        if (!run.isOutdated && (await this.conclude(run.plan, outcome))) {
          if (outcome.status === "rejected") throw outcome.reason;
          return outcome.value;
        }
      } catch (error) {
        return this.earlierResultOr(error);
      }
      await this.ports.coordinator().backOff("outdated", this.limit);
    }
  }

  /**
   * Commits the callback's changes. After an exception it only validates the reads, since stale ones
   * may have caused it. Returns `false` if a read is outdated.
   */
  private async conclude(plan: Plan, outcome: PromiseSettledResult<unknown>): Promise<boolean> {
    const keys = plan.keys.filter(({ read }) => read !== undefined);
    const commits = outcome.status === "fulfilled";
    if (!commits) for (const key of keys) key.discardChanges();
    plan.checkSize();
    const commit = commits ? this.withId(keys, () => outcome.value) : { keys };
    const isReadOnly = commit.keys === keys && !keys.some(({ read }) => read?.isWrite);
    // A single key was consistent when it was last read.
    if (isReadOnly && keys.length <= 1 && !keys[0]?.read?.isSliding) return true;
    // A key that was created and deleted in between looks unchanged, so absence needs locks.
    const needsLocks = !isReadOnly || keys.some(({ read }) => !read?.exists);
    for (;;) {
      const coordinator = this.ports.coordinator();
      const failure: AttemptFailure | null = needsLocks
        ? await coordinator.attempt(commit, this.limit)
        : await coordinator.validate(keys, this.limit);
      if (failure === null || failure === "outdated") return failure === null;
      await coordinator.backOff(failure, this.limit);
    }
  }
}

async function settle(
  run: CallbackRun,
  callback: (run: CallbackRun) => unknown,
): Promise<PromiseSettledResult<unknown>> {
  try {
    const value = await callback(run);
    await run.end();
    return { status: "fulfilled", value };
  } catch (reason) {
    await run.end().catch(() => undefined);
    return { status: "rejected", reason };
  }
}

function resultOf(answer: PackedAnswer): unknown {
  return resultValue(unpackAnswer(answer) as Exclude<Result, Refusal>);
}
