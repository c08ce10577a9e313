/**
 * Checks a `ValuePerKey` module by running it twice on equal input, with a shard's own executor.
 */

import { isPromise } from "node:util/types";
import { comparableText, copyValue, type Key, keyIdentity } from "../../../base/codec/index.ts";
import { withLegacyRules } from "../../../base/codec/legacy-rules.ts";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { checkArguments } from "../../../base/validation.ts";
import { checkModule } from "../../../config/options/checks.ts";
import { callChecks } from "../../../node/models/define-value.ts";
import { ReplicaContext } from "../../../replica/machine/context.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import { type Alarm, type Alarms, withoutAlarm } from "../../../shard/module/alarms.ts";
import { alarmModule, CommandRunner } from "../../../shard/module/command.ts";
import { describeThrown, ignoreRejection } from "../../../shard/module/describe.ts";
import { describeKey } from "../../../shard/module/describe-key.ts";
import type { PlainModule, ValuePerKey } from "../../../shard/module/module.ts";
import { QUERY_CONTEXT, runQueryWithExpiry } from "../../../shard/module/query.ts";
import { schemaFailureIn } from "../../../shard/module/schema-refusal.ts";
import { findCloneProblems } from "./clone-problems.ts";
import { type ModuleExamples, type ResolvedExamples, resolveExamples } from "./examples.ts";
import { WATCHED } from "./nondeterminism.ts";
import { ObservedModule } from "./observed.ts";
import { Findings, type ModuleProblem, type ModuleReport } from "./report.ts";
import { runTwice } from "./run-twice.ts";

/** The keyspace name used in messages. */
const KEYSPACE = "checked";
/** The simulated start time and the interval between commands. */
const START_MS = 1_750_000_000_000;
const STEP_MS = 1_000;
/** Expiry is postponed for this many commands, so that values with short TTLs are exercised too. */
const EXPIRY_GRACE_COMMANDS = 20;

/** A key's simulated state. `ends` is its expiry time, or 0. */
interface Entry {
  key: unknown;
  value: unknown;
  size: number;
  ends: number;
  alarms: Alarms | null;
  /** The number of commands for which expiry has been postponed. */
  spared: number;
}

const NO_VALUE = { value: undefined, size: 0, ends: 0, alarms: null, spared: 0 } as const;

const expiryOf = ({ ends }: Entry) => ends || Number.POSITIVE_INFINITY;

/** The key and argument of one call. */
type Step = Pick<ModuleProblem, "key" | "argument">;

/** The function being run. An alarm is reported as a command with the alarm's name as argument. */
type CallKind = "command" | "query" | "alarm";

const whereOf = (called: CallKind) => (called === "alarm" ? "command" : called);

/**
 * Checks a module without starting a node. Commands run on each key in order, queries after each
 * command, and `alarm` for each alarm set. Every call runs twice with equal input and `context`.
 *
 * The check finds state kept outside the value, data that cannot be copied, malformed results and
 * forbidden mutations. It cannot prove their absence, and fails if the examples do not exercise the
 * module. It is synchronous, and instruments `Date`, `Math.random` and similar globals while a
 * callback runs.
 *
 * The clock advances one second per call. Besides `context`, the check recognizes `Date`,
 * `Math.random`, `performance.now`, `process.hrtime`, and the global `crypto.randomUUID` and
 * `crypto.getRandomValues`. Other sources cause false `"impure"` reports.
 *
 * @param module - The module to check.
 * @param examples - The commands, queries and keys to run it with.
 * @returns A report of the problems found.
 * @throws `INVALID_MODULE`, `INVALID_ARGUMENT`, `INVALID_OPTION` or `INVALID_KEY` if the check
 *   cannot run.
 */
export function checkValuePerKey<Value, Key, Command, Ret, Query, QueryRet, Plain = never>(
  module: ValuePerKey<Value, Key, Command, Ret, Query, QueryRet> | PlainModule<Plain>,
  examples: ModuleExamples<Value, Key, Command, Ret, Query, QueryRet>,
): ModuleReport {
  checkArguments(arguments, {
    usage: "checkValuePerKey(module, examples)",
    remedy: "Pass the options with the examples.",
  });
  const resolved = resolveExamples(examples);
  checkModule(module, resolved.hook);
  return new ModuleCheck(module as ValuePerKey, resolved).run();
}

/**
 * Like {@link checkValuePerKey}, but throws if it finds a problem.
 *
 * @param module - The module to check.
 * @param examples - The commands, queries and keys to run it with.
 * @returns The report of a successful check.
 * @throws `INVALID_MODULE` with the report as its message.
 * @example
 * ```ts
 * assertValuePerKey(counter, { commands: [1, 5, -2], queries: [null] });
 * ```
 */
export function assertValuePerKey<Value, Key, Command, Ret, Query, QueryRet, Plain = never>(
  module: ValuePerKey<Value, Key, Command, Ret, Query, QueryRet> | PlainModule<Plain>,
  examples: ModuleExamples<Value, Key, Command, Ret, Query, QueryRet>,
): ModuleReport {
  checkArguments(arguments, {
    usage: "assertValuePerKey(module, examples)",
    remedy: "Pass the options with the examples.",
  });
  const report = checkValuePerKey(module, examples);
  if (report.ok) return report;
  throw new RaftKVError("INVALID_MODULE", String(report));
}

class ModuleCheck {
  private readonly findings = new Findings();
  private readonly examples: ResolvedExamples;
  private readonly module: ObservedModule;
  private readonly names: ReturnType<typeof callChecks>;
  private readonly runner: CommandRunner;
  private readonly alarmRunner: CommandRunner;
  private readonly context = new ReplicaContext(() => undefined);
  private readonly entries = new Map<unknown, Entry>();

  constructor(module: ValuePerKey, examples: ResolvedExamples) {
    this.examples = examples;
    this.module = new ObservedModule(module, this.context);
    this.names = callChecks(module);
    this.runner = new CommandRunner(KEYSPACE, this.module);
    this.alarmRunner = new CommandRunner(KEYSPACE, alarmModule(this.module));
    for (const runner of [this.runner, this.alarmRunner]) runner.isNative = true;
  }

  run(): ModuleReport {
    const { commands, keys, queries } = this.examples;
    let hasQueries = false;
    for (const argument of commands) {
      const isKnown = this.isKnown("commands", argument);
      const asked = queries().filter((query) => this.isKnown("queries", query));
      hasQueries ||= asked.length > 0;
      for (const key of keys) {
        if (isKnown) this.command(key, argument);
        for (const query of asked) this.query(key, query);
      }
      const now = this.nextTime - STEP_MS;
      for (const entry of this.entries.values()) this.fireDueAlarms(entry, now);
    }
    for (const entry of this.entries.values()) {
      this.fireDueAlarms(entry, Number.POSITIVE_INFINITY);
      if (entry.ends !== 0) this.expire(entry);
    }
    this.findings.conclude(hasQueries);
    return this.findings;
  }

  /** Reports a call that a keyspace would refuse before it reaches any of the module's functions. */
  private isKnown(kind: "commands" | "queries", argument: unknown): boolean {
    try {
      this.names?.[kind].check(argument);
      return true;
    } catch (error) {
      const { message } = error as RaftKVError;
      this.findings.add({ kind: "unknown", where: "example", key: undefined, argument, message });
      return false;
    }
  }

  /** Fires the alarms due by `until`. Alarms that they set wait for the next call. */
  private fireDueAlarms(entry: Entry, until: number): void {
    for (const alarm of entry.alarms ?? []) {
      const isDue = alarm.at <= until && alarm.at < expiryOf(entry);
      if (isDue && entry.alarms?.includes(alarm)) this.alarm(entry, alarm);
    }
  }

  private expire(entry: Entry): void {
    const { key, value, size } = entry;
    const { hook } = this.examples;
    const notify = () => hook?.onValueExpired?.(value, size, key);
    this.hook({ key, argument: undefined }, undefined, notify, hook?.untilDone);
    Object.assign(entry, NO_VALUE);
  }

  private alarm(entry: Entry, alarm: Alarm): void {
    const { key, value, size, alarms } = entry;
    const { hook } = this.examples;
    this.enter(entry, alarm.at);
    entry.alarms = alarms && withoutAlarm(alarms, alarm);
    const step = { key: copyValue(key), argument: alarm.name };
    this.change("alarm", step, entry, alarm.name, (next, nextSize) =>
      hook?.onAlarm?.(value, size, key, alarm.name, next, nextSize),
    );
  }

  private command(key: unknown, given: unknown): void {
    const step = { key, argument: given };
    const copied = this.copyArgument(step);
    if (copied === undefined) return;
    const argument = copied.copy;
    const { hook } = this.examples;
    const entry = this.entryOf(key);
    if (expiryOf(entry) <= this.nextTime) this.fireDueAlarms(entry, this.nextTime);
    if (expiryOf(entry) <= this.nextTime && ++entry.spared > EXPIRY_GRACE_COMMANDS)
      this.expire(entry);
    const { value, size } = entry;
    this.enter(entry);
    this.change("command", step, entry, argument, (next, nextSize) =>
      hook?.onCommandCommitted?.(value, size, entry.key, argument, this.runner.ret, next, nextSize),
    );
  }

  /** Runs a command or alarm, and calls `notify` if it succeeds. */
  private change(
    called: "command" | "alarm",
    step: Step,
    entry: Entry,
    argument: unknown,
    notify: (next: unknown, nextSize: number) => unknown,
  ): void {
    const { findings } = this;
    const runner = called === "alarm" ? this.alarmRunner : this.runner;
    const { value, size } = entry;
    const before = comparableText(value);
    const copy = copyValue(value);
    runner.ends = entry.ends;
    runner.alarms = entry.alarms;
    const second = new CommandRunner(KEYSPACE, runner.module);
    const input = [value, size, entry.key, argument, this.context] as const;
    const { refusal, different } = runTwice(runner, second, ...input);
    findings.commands++;
    if (this.isImpure(different)) this.reportImpure(called, step, different);
    else if (refusal !== null) this.reportRefusal(called, step, refusal);
    this.checkKey(called, step, entry);
    const changed = comparableText(value) !== before;
    if (refusal !== null) {
      if (changed) entry.value = copy;
      return;
    }
    if (changed && this.examples.inPlace === "reported") {
      this.reportMutation(called, step, "changed the previous value in place");
    }
    const { ret, next } = runner;
    if (called === "command") this.checkOutput("command", step, ret);
    if (changed && next === value && runner.isMarkedUnchanged) {
      this.reportMutation(called, step, "changed the value, and set context.unchanged");
    }
    const nextSize = next === undefined ? 0 : runner.nextSize;
    const problems = findCloneProblems("nextValue", next);
    for (const problem of [...findCloneProblems("ret", ret), ...problems]) {
      this.reportUnclonable("command", step, problem);
    }
    this.hook(step, next, () => notify(next, nextSize), this.examples.hook?.untilDone);
    entry.value = problems.length === 0 ? next : roundTrip(next);
    entry.size = entry.value === undefined ? 0 : nextSize;
    entry.ends = entry.value === undefined ? 0 : runner.ends;
    entry.alarms = entry.value === undefined ? null : runner.alarms;
    if (expiryOf(entry) <= this.context.now) this.expire(entry);
  }

  private query(key: unknown, given: unknown): void {
    const entry = this.entryOf(key);
    if (entry.value === undefined) return;
    const step = { key, argument: given };
    if (this.copyArgument(step) === undefined) return;
    const { findings } = this;
    const before = comparableText(entry.value);
    const copy = { ...entry, key: copyValue(entry.key), value: copyValue(entry.value) };
    this.enter(entry);
    const first = this.runQuery(entry, copyValue(given), step);
    const changed = comparableText(entry.value) !== before;
    this.checkKey("query", step, entry);
    if (changed) entry.value = copyValue(copy.value);
    this.enterAgain();
    const second = this.runQuery(copy, copyValue(given), null);
    findings.queries++;
    const different = ["ret", "load"].filter((_, at) => first[at] !== second[at]).join(", ");
    if (this.isImpure(different)) this.reportImpure("query", step, different);
    else if (first[2] !== null) this.reportRefusal("query", step, first[2]);
    if (changed)
      this.reportMutation("query", step, "changed the value: the change is not replicated");
  }

  /** Runs a query and returns its result and load in comparable form, with any refusal. */
  private runQuery(
    entry: Entry,
    argument: unknown,
    step: Step | null,
  ): readonly [ret: string, load: number, refusal: Refusal | null] {
    const counter = { load: 0 };
    const answered = (value: unknown, size: number, key: unknown, arg: unknown, ret: unknown) => {
      if (step === null) return;
      for (const problem of findCloneProblems("ret", ret))
        this.reportUnclonable("query", step, problem);
      this.checkOutput("query", step, ret);
      const { hook } = this.examples;
      this.hook(step, value, () => hook?.onQueryAnswered?.(value, size, key, arg, ret));
    };
    const observer = { answered, committed: ignore, hookFailed: ignore, changed: ignore };
    const ret = runQueryWithExpiry(
      KEYSPACE,
      this.module,
      counter,
      entry,
      argument,
      observer,
      QUERY_CONTEXT,
    );
    if (ret instanceof Refusal) return [`refused: ${ret.message}`, 0, ret];
    return [comparableText(ret), counter.load, null];
  }

  private checkOutput(where: "command" | "query", step: Step, result: unknown): void {
    try {
      const parse = this.names?.outputs?.parserOf(KEYSPACE, step.argument);
      parse?.(roundTrip(result), step.key, "not applied");
    } catch (error) {
      this.findings.add({ kind: "invalid", where, ...step, message: messageOf(error) });
    }
  }

  private hook(step: Step, value: unknown, call: () => unknown, isAwaited = false): void {
    const name = `the hook, on key ${describeKey(step.key)},`;
    const add = (what: string) =>
      this.findings.add({ kind: "hook", where: "hook", ...step, message: `${name} ${what}` });
    const before = comparableText(value);
    try {
      const given = call();
      if (isPromise(given) && !isAwaited)
        add("returned a promise: it is not awaited, and a rejection is only a warning");
      ignoreRejection(given);
    } catch (thrown) {
      ignoreRejection(thrown);
      add(`threw: ${describeThrown(thrown)}`);
    }
    if (comparableText(value) !== before) add("changed the value: the change is not replicated");
  }

  /** Copies the argument as a node would. Returns `undefined` if it cannot be copied. */
  private copyArgument(step: Step): { copy: unknown } | undefined {
    const problems = findCloneProblems("the argument", step.argument);
    for (const problem of problems) this.reportUnclonable("example", step, problem);
    try {
      return { copy: copyValue(step.argument) };
    } catch {
      return undefined;
    }
  }

  private get nextTime(): number {
    return START_MS + (this.context.index + 1) * STEP_MS;
  }

  /** Advances the context to the next log entry. The time stops just before the key's expiry. */
  private enter(entry: Entry, least = 0): void {
    const { context, examples } = this;
    const index = context.index + 1;
    context.now = Math.min(Math.max(least, this.nextTime), expiryOf(entry) - 1);
    context.enter(index, context.now, examples.seed, index);
    this.module.begin();
  }

  /** Resets the context to the same log entry, for the second run. */
  private enterAgain(): void {
    const { context, examples } = this;
    context.enter(context.index, context.now, examples.seed, context.index);
  }

  private entryOf(key: unknown): Entry {
    const identity = keyIdentity(key as Key);
    return this.entries.getOrInsertComputed(identity, () => ({ key: storedKey(key), ...NO_VALUE }));
  }

  private checkKey(called: CallKind, step: Step, entry: Entry): void {
    if (comparableText(entry.key) === comparableText(step.key)) return;
    this.reportMutation(called, step, "changed its key");
    entry.key = storedKey(step.key);
  }

  /** Two runs may differ only if the module used a clock or a random source. */
  private isImpure(different: string): boolean {
    return different !== "" && !this.module.detector.wasTriggered;
  }

  private reportImpure(called: CallKind, step: Step, parts: string): void {
    const message =
      `the ${called} on key ${describeKey(step.key)} returned different results when run twice on equal ` +
      `input: ${parts}. It used no clock or random source that the check observes (${WATCHED}). ` +
      "It may be executed more than once, so it must keep all state in its value.";
    this.findings.add({ kind: "impure", where: whereOf(called), ...step, message });
  }

  private reportMutation(called: CallKind, step: Step, what: string): void {
    const message = `the ${called} on key ${describeKey(step.key)} ${what}`;
    this.findings.add({ kind: "changed", where: whereOf(called), ...step, message });
  }

  private reportUnclonable(where: ModuleProblem["where"], step: Step, problem: string): void {
    const message = `on key ${describeKey(step.key)}, ${problem}`;
    this.findings.add({ kind: "unclonable", where, ...step, message });
  }

  /** A module may throw to reject a call. Any other failure is a problem. */
  private reportRefusal(called: CallKind, step: Step, { message }: Refusal): void {
    const where = whereOf(called);
    const schema = schemaFailureIn(message);
    if (schema !== undefined) {
      const finding = { where, ...step, message: schema.message };
      if (schema.code === "INVALID_ARGUMENT") this.findings.refused(finding);
      else this.findings.add({ kind: "invalid", ...finding });
      return;
    }
    const { threw, outcome } = this.module;
    if (threw) {
      this.findings.refused({ where, ...step, message });
      return;
    }
    const [ret, , next] = Array.isArray(outcome) ? (outcome as unknown[]) : [];
    const problems = [...findCloneProblems("ret", ret), ...findCloneProblems("nextValue", next)];
    for (const problem of problems) this.reportUnclonable(where, step, problem);
    if (problems.length === 0) this.findings.add({ kind: "malformed", where, ...step, message });
  }
}

/** Returns the value as a snapshot would restore it. */
function roundTrip(value: unknown): unknown {
  try {
    return copyValue(value);
  } catch {
    return undefined;
  }
}

function ignore(): void {}

/** A copy of a key as modules receive it: unlike values, keys never contain a Buffer. */
function storedKey(key: unknown): unknown {
  return withLegacyRules(() => copyValue(key));
}
