/** Calls a module's `command` callback and validates its return value. */

import { isPromise } from "node:util/types";
import {
  checkStorable,
  copyValue,
  encodePooled,
  HAS_METHODS,
  isPrimitive,
} from "../../base/codec/index.ts";
import { refuseNewProperties } from "../../base/codec/read-only-types.ts";
import { MalformedOutcome } from "../../replica/machine/data-machine.ts";
import type { EntryContext, Result } from "../../replica/machine/machine.ts";
import { EncodedResult, Refusal } from "../../replica/machine/machine.ts";
import { type Alarms, type AlarmTimes, alarmTimes, parseAlarms } from "./alarms.ts";
import { describeThrown, describeValue, ignoreRejection } from "./describe.ts";
import { describeOwner } from "./describe-key.ts";
import { ALARM, validateExpiryTime } from "./expiry.ts";
import { withFunction } from "./failed-function.ts";
import type { CommandContext, ValuePerKey } from "./module.ts";
import { OutsideCheck } from "./outside-objects.ts";
import { SchemaViolation, schemaRefusal } from "./schema-refusal.ts";
import type { TermChecks } from "./term-checks.ts";
import type { TermConverter } from "./term-converter.ts";
import { WorkMeter } from "./work-meter.ts";

/** The time and random source of a command. */
export type CommandTime = Pick<EntryContext, "now" | "random">;

/** The remedy for an assignment to another property of a context. */
export const CONTEXT_MEMBERS = "a command can set only endsAt, alarms and unchanged on its context";

/** The context passed to commands. One instance is reused, so callbacks must not retain it. */
class ReusedContext implements CommandContext {
  now = 0;
  /** The expiry time if the command assigns none; 0 means never. */
  ends = 0;
  /** The unvalidated value assigned to `endsAt`. */
  assignedExpiry: unknown = undefined;
  isExpiryAssigned = false;
  /** The key's alarms if the command assigns none. */
  currentAlarms: Alarms | null = null;
  /** The unvalidated value assigned to `alarms`. */
  assignedAlarms: unknown = undefined;
  areAlarmsAssigned = false;
  unchanged: boolean | undefined = false;
  entry: CommandTime | null = null;
  /** The check of the running command, while that is on trial. */
  outside: OutsideCheck | null = null;
  readonly random = (): number => {
    if (this.entry === null) throw new Error("random() was called after the command had ended");
    return this.entry.random();
  };

  static {
    refuseNewProperties(ReusedContext.prototype, CONTEXT_MEMBERS);
  }

  get endsAt(): number | undefined {
    if (this.isExpiryAssigned) return this.assignedExpiry as number | undefined;
    return this.ends === 0 ? undefined : this.ends;
  }

  set endsAt(endsAt: number | undefined) {
    this.assignedExpiry = endsAt;
    this.isExpiryAssigned = true;
  }

  /** Reading counts as an assignment, so that a change in place takes effect. */
  get alarms(): AlarmTimes | undefined {
    if (!this.areAlarmsAssigned) this.alarms = alarmTimes(this.currentAlarms);
    return this.assignedAlarms as AlarmTimes | undefined;
  }

  set alarms(alarms: AlarmTimes | undefined) {
    this.assignedAlarms = alarms;
    this.areAlarmsAssigned = true;
  }
}

/** Names the value that a wrapper has made for a command to change, in place of the stored one. */
export function setWorkingValue(context: CommandContext, value: unknown): void {
  if (context instanceof ReusedContext) context.outside?.receivers.push(value);
}

const NO_ALARMS = "alarms are unavailable in a legacy shard";

/**
 * Runs the commands of one keyspace. After `run` returns `null`, the fields hold the outcome.
 *
 * If the callback throws, or returns a promise, a malformed tuple or an unstorable value, `run`
 * returns a `Refusal` that names the keyspace, the key and the problem.
 */
export class CommandRunner {
  /** The result as sent to the caller and retained for retries. */
  result: Result = undefined;
  /** The unencoded result, for the leader hook. */
  ret: unknown = undefined;
  load = 0;
  next: unknown = undefined;
  nextSize = 0;
  /** Input: the default expiry time in Unix ms, 0 for never. Output: the expiry time after the command. */
  ends = 0;
  /** Input and output: the key's alarms. */
  alarms: Alarms | null = null;
  /** Otherwise alarms are refused and assigned expiry times are ignored. */
  isNative = false;
  /** Whether to validate a new value in full. Unnecessary if it is encoded before it commits. */
  checksWhole = true;
  /** If `false`, a new value is neither copied nor validated until it is encoded. */
  copies = true;
  /** See `isIsolated`. */
  isIsolated = false;
  /** Set if the keyspace has declared indexes. */
  termChecks: TermChecks | null = null;
  /** Set if, in addition, the module has `upgrade`. */
  converter: TermConverter | null = null;
  module: ValuePerKey;
  /** Callers time their commands with it, because only they know the key's hash. */
  readonly meter: WorkMeter = new WorkMeter();
  private readonly keyspace: string;
  private readonly context = new ReusedContext();

  constructor(keyspace: string, module: ValuePerKey) {
    this.keyspace = keyspace;
    this.module = module;
  }

  /** Runs later commands as another runner of the keyspace would. */
  configureAs(other: CommandRunner): void {
    this.module = other.module;
    this.isNative = other.isNative;
    this.checksWhole = other.checksWhole;
    this.copies = other.copies;
    this.isIsolated = other.isIsolated;
    this.termChecks = other.termChecks;
    this.converter = other.converter;
  }

  /** Reports each read of `context.now`. Other runners keep it a plain field, which is faster. */
  watchClock(onRead: () => void): void {
    let now = 0;
    Object.defineProperty(this.context, "now", {
      get: () => {
        onRead();
        return now;
      },
      set: (time: number) => {
        now = time;
      },
    });
  }

  /** Whether the last command set `context.unchanged`. */
  get isMarkedUnchanged(): boolean {
    return this.context.unchanged === true;
  }

  /** Runs a command. After a refusal, the state must not change. */
  run(
    previous: unknown,
    size: number,
    key: unknown,
    argument: unknown,
    entry: CommandTime,
  ): Refusal | null {
    const { context } = this;
    context.now = entry.now;
    context.entry = entry;
    context.ends = this.ends;
    context.isExpiryAssigned = false;
    context.currentAlarms = this.alarms;
    context.areAlarmsAssigned = false;
    context.unchanged = false;
    let problem: string | null;
    let cause: unknown;
    let isCalling = true;
    let refusal: Refusal | null = null;
    const outside = this.isIsolated ? OutsideCheck.begin(this.module, previous, argument) : null;
    if (outside !== null) context.outside = outside;
    try {
      const outcome: unknown = this.module.command(previous, size, key, argument, context);
      isCalling = false;
      problem = this.acceptOutcome(outcome, previous) ?? this.acceptExpiry();
      if (problem === null && context.areAlarmsAssigned) problem = this.acceptAlarms();
      if (problem === null && this.converter !== null) this.convert(this.converter);
      const isKept = this.isMarkedUnchanged && this.next === previous && !this.isIsolated;
      if (problem === null && !isKept) refusal = this.termChecks?.check(key, this.next) ?? null;
    } catch (thrown) {
      ignoreRejection(thrown);
      problem = describeThrown(thrown);
      // `instanceof` alone could throw for a Proxy.
      const isMalformed = Error.isError(thrown) && thrown instanceof MalformedOutcome;
      if (isCalling && !isMalformed) cause = thrown;
    }
    context.entry = null;
    if (outside !== null) {
      context.outside = null;
      const leak = outside.end(problem === null ? this.next : undefined);
      problem ??= leak;
    }
    if (problem === null) return refusal;
    const failure = commandFailed(this.keyspace, key, problem, cause);
    // Every replica of a legacy shard runs the command, and all releases must store the same result.
    return this.isNative ? withFunction(failure, this.module, argument) : failure;
  }

  /** Releases the outcome, so that each shard does not keep its last value alive. */
  releaseOutcome(): void {
    this.result = undefined;
    this.ret = undefined;
    this.next = undefined;
  }

  /** `upgrade` may derive an indexed field from one that the command has changed. */
  private convert(converter: TermConverter): void {
    const converted = converter.convert(this.next);
    if (converted === this.next) return;
    this.next = converted;
    this.context.unchanged = false;
  }

  private acceptExpiry(): string | null {
    const { isExpiryAssigned: isGiven, assignedExpiry: given } = this.context;
    if (isGiven && this.isNative) {
      const problem = given === undefined ? null : validateExpiryTime(given);
      if (problem !== null) return problem;
      this.ends = given === undefined ? 0 : Math.min(Math.ceil(given as number), ALARM - 1);
    }
    return null;
  }

  private acceptAlarms(): string | null {
    const alarms = parseAlarms(this.context.assignedAlarms, this.alarms);
    if (typeof alarms === "string") return alarms;
    if (alarms === this.alarms) return null;
    this.alarms = alarms;
    if (alarms === null) return null;
    if (typeof this.module.alarm === "function") return this.isNative ? null : NO_ALARMS;
    return "the module has no function alarm, which context.alarms needs";
  }

  private acceptOutcome(outcome: unknown, previous: unknown): string | null {
    if (!Array.isArray(outcome) || outcome.length !== 4) {
      ignoreRejection(outcome);
      return `it must return [ret, load, nextValue, nextSize], not ${describeValue(outcome)}`;
    }
    const ret: unknown = outcome[0];
    const load: unknown = outcome[1];
    let next: unknown = outcome[2];
    const nextSize: unknown = outcome[3];
    if (!isAmount(load)) return describeInvalidAmount("load", load);
    if (!isAmount(nextSize)) return describeInvalidAmount("nextSize", nextSize);
    if (!isPrimitive(next) && (this.copies || next instanceof Promise)) {
      const problem = validateStorable("nextValue", next, this.checksWhole ? previous : next);
      if (problem === HAS_METHODS) {
        next = copyValue(next);
      } else if (problem !== null) {
        ignoreRejection(ret);
        return problem;
      }
    }
    this.result = toResult(ret);
    this.ret = ret;
    this.load = load;
    this.next = next;
    this.nextSize = nextSize;
    return null;
  }
}

/** Adapts a module so that a command fires the alarm named by its argument. */
export function alarmModule(module: ValuePerKey): ValuePerKey {
  return {
    command: (value, size, key, name, context) => {
      if (typeof module.alarm === "function") {
        return module.alarm(value, size, key, name as string, context);
      }
      throw new Error(`the module has no function alarm, and the alarm ${String(name)} is due`);
    },
    query: module.query,
    alarm: () => [undefined, 0, undefined, 0],
  };
}

/** The refusal of a write on which application code has failed. */
export function commandFailed(
  keyspace: string,
  key: unknown,
  problem: string,
  thrown: unknown,
): Refusal {
  if (SchemaViolation.is(thrown)) return schemaRefusal("COMMAND_FAILED", keyspace, key, thrown);
  const name = describeOwner(keyspace, key);
  return new Refusal("COMMAND_FAILED", `command of ${name}: ${problem}`, undefined, thrown);
}

/** Whether a value is a valid load or size. */
export function isAmount(value: unknown): value is number {
  return typeof value === "number" && value >= 0 && value < Number.POSITIVE_INFINITY;
}

/** The validation error for a load or size. */
export function describeInvalidAmount(name: string, value: unknown): string {
  ignoreRejection(value);
  return `${name} must be a finite number of 0 or more, not ${describeValue(value)}`;
}

/** Converts a callback's return value to a result. Throws if it cannot be encoded. */
function toResult(ret: unknown): Result {
  if (isPrimitive(ret)) return ret as Result;
  if (typeof ret === "object") return new EncodedResult(encodeRet(ret as object));
  throw new Error(`the result cannot be ${describeValue(ret)}`);
}

function encodeRet(ret: object): Uint8Array {
  if (isPromise(ret)) {
    ignoreRejection(ret);
    throw new Error("the result cannot be a promise");
  }
  try {
    return encodePooled(ret);
  } catch (thrown) {
    throw new Error(`the result cannot be sent: ${describeThrown(thrown)}`);
  }
}

function validateStorable(
  name: string,
  value: unknown,
  previous: unknown,
): string | null | typeof HAS_METHODS {
  if (typeof value !== "object") return `${name} cannot be ${describeValue(value)}`;
  if (isPromise(value)) {
    ignoreRejection(value);
    return `${name} cannot be a promise`;
  }
  const problem = checkStorable(value, previous);
  return typeof problem === "string" ? `${name} cannot be stored: ${problem}` : problem;
}
