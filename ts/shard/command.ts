/**
 * Calls the user's `command` and checks strictly what it returns before anything changes.
 *
 * Whatever the callback does (throw anything, return a promise, a malformed tuple, a value that
 * cannot be stored), the outcome is a refusal with a message that names keyspace, key and fault.
 */
import { isNativeError, isPromise } from "node:util/types";
import {
  checkStorable,
  copyValue,
  encodeBriefly,
  HAS_METHODS,
  isPrimitive,
} from "../codec/index.ts";
import { Malformed } from "../machine/data-machine.ts";
import type { EntryContext, Result } from "../machine/machine.ts";
import { EncodedResult, Refusal } from "../machine/machine.ts";
import { type Alarms, type AlarmTimes, alarmsOf, alarmTimes } from "./alarms.ts";
import { describeOwner, describeThrown, describeValue, ignoreRejection } from "./describe.ts";
import { ALARM, faultOfEnd } from "./expiry.ts";
import type { CommandContext, ValuePerKey } from "./module.ts";

/** Time and chance of a command. */
export type CommandTime = Pick<EntryContext, "now" | "random">;

/** Runs a command, and looks at it while it does. */
export interface CommandCheck {
  /** Runs a command as `runner` does by itself. */
  run(
    runner: CommandRunner,
    previous: unknown,
    size: number,
    key: unknown,
    argument: unknown,
    entry: CommandTime,
  ): Refusal | null;
}

/** Time and chance of the entry being applied. One object for all commands; not to be kept. */
class ReusedContext implements CommandContext {
  now = 0;
  /** The end that counts if the command sets none; 0 = never. */
  ends = 0;
  /** What it set, if it did. */
  given: unknown = undefined;
  isGiven = false;
  /** The alarms that count if the command sets none. */
  kept: Alarms | null = null;
  /** What it set, if it did. */
  givenAlarms: unknown = undefined;
  areAlarmsGiven = false;
  unchanged: boolean | undefined = false;
  entry: CommandTime | null = null;
  readonly random = (): number => {
    if (this.entry === null) throw new Error("random() was called after the command had ended");
    return this.entry.random();
  };

  get endsAt(): number | undefined {
    if (this.isGiven) return this.given as number | undefined;
    return this.ends === 0 ? undefined : this.ends;
  }

  set endsAt(endsAt: number | undefined) {
    this.given = endsAt;
    this.isGiven = true;
  }

  get alarms(): AlarmTimes | undefined {
    return this.areAlarmsGiven ? (this.givenAlarms as AlarmTimes) : alarmTimes(this.kept);
  }

  set alarms(alarms: AlarmTimes | undefined) {
    this.givenAlarms = alarms;
    this.areAlarmsGiven = true;
  }
}

/** Says why no value's life can get an end now, if so. */
export type WhyEndless = () => string | null;
/** Says why no key can get an alarm now, if so. */
export type WhyAlarmless = () => string | null;

const NO_ALARMS =
  "no key can get an alarm here yet: the keyspace has to change over, which happens by itself once all " +
  "nodes run this release; consensus groups have none";

/** Runs commands of one keyspace; after `run` gave `null` its fields hold the outcome. */
export class CommandRunner {
  /** The user's result as it goes to the caller and into the retry table. */
  result: Result = undefined;
  /** The user's result itself, for the leader hook. */
  ret: unknown = undefined;
  load = 0;
  next: unknown = undefined;
  nextSize = 0;
  /** When the value's life ends, in milliseconds since 1970, 0 for never; to be set before `run`. */
  endsBefore = 0;
  /** The same after the command; to be set to what counts if that says nothing. */
  ends = 0;
  /** Those of the key; to be set before `run`. Behind it those that it has then. */
  alarms: Alarms | null = null;
  whyAlarmless: WhyAlarmless = () => NO_ALARMS;
  /** `null`: ends are not kept here, and one that a command sets is dropped. */
  whyEndless: WhyEndless | null = null;
  /** Called with the first end that is dropped. */
  endDropped: (() => void) | null = null;
  /** Runs the callback in place of this, if set. */
  check: CommandCheck | null = null;
  /** Is all of a new value looked at? Not where it is encoded before it counts. */
  checksWhole = true;
  /** `false`: a new value stays as it is, and is not looked at before it is encoded. */
  copies = true;
  /** Whose callback is called. */
  module: ValuePerKey;
  private readonly keyspace: string;
  private readonly context = new ReusedContext();

  constructor(keyspace: string, module: ValuePerKey) {
    this.keyspace = keyspace;
    this.module = module;
  }

  /** Has the last command said that it changed nothing in the value that it was given? */
  get saysUnchanged(): boolean {
    return this.context.unchanged === true;
  }

  /** Calls the callback, under the check if there is one. A refusal: nothing may change. */
  run(
    previous: unknown,
    size: number,
    key: unknown,
    argument: unknown,
    entry: CommandTime,
  ): Refusal | null {
    const { check } = this;
    return check === null
      ? this.call(previous, size, key, argument, entry)
      : check.run(this, previous, size, key, argument, entry);
  }

  /** Calls the callback. A refusal means that nothing may change. */
  call(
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
    context.isGiven = false;
    context.kept = this.alarms;
    context.areAlarmsGiven = false;
    context.unchanged = false;
    let fault: string | null;
    let cause: unknown;
    let isCalling = true;
    try {
      const outcome: unknown = this.module.command(previous, size, key, argument, context);
      isCalling = false;
      fault = this.take(outcome, previous) ?? this.takeEnd();
      if (fault === null && context.areAlarmsGiven) fault = this.takeAlarms();
    } catch (thrown) {
      ignoreRejection(thrown);
      fault = describeThrown(thrown);
      // A proxy may throw when it is asked what it is.
      const isMalformed = isNativeError(thrown) && thrown instanceof Malformed;
      if (isCalling && !isMalformed) cause = thrown;
    }
    context.entry = null;
    if (fault === null) return null;
    return commandFailed(this.keyspace, key, fault, cause);
  }

  /** Lets go of the outcome: each shard would keep its last value in memory. */
  forget(): void {
    this.result = undefined;
    this.ret = undefined;
    this.next = undefined;
  }

  private takeEnd(): string | null {
    const { isGiven, given } = this.context;
    if (isGiven) {
      if (given !== undefined && this.whyEndless === null) {
        this.endDropped?.();
        this.endDropped = null;
        return null;
      }
      const fault = given === undefined ? null : faultOfEnd(given);
      if (fault !== null) return fault;
      this.ends = given === undefined ? 0 : Math.min(Math.ceil(given as number), ALARM - 1);
    }
    const isNew = this.ends !== 0 && this.ends !== this.endsBefore;
    return isNew && this.whyEndless !== null ? this.whyEndless() : null;
  }

  private takeAlarms(): string | null {
    const alarms = alarmsOf(this.context.givenAlarms, this.alarms);
    if (typeof alarms === "string") return alarms;
    this.alarms = alarms;
    if (alarms === null) return null;
    if (typeof this.module.alarm === "function") return this.whyAlarmless();
    return "the module has no function alarm, which context.alarms needs";
  }

  private take(outcome: unknown, previous: unknown): string | null {
    if (!Array.isArray(outcome) || outcome.length !== 4) {
      ignoreRejection(outcome);
      return `it must return [ret, load, nextValue, nextSize], not ${describeValue(outcome)}`;
    }
    const ret: unknown = outcome[0];
    const load: unknown = outcome[1];
    let next: unknown = outcome[2];
    const nextSize: unknown = outcome[3];
    if (!isAmount(load)) return faultyAmount("load", load);
    if (!isAmount(nextSize)) return faultyAmount("nextSize", nextSize);
    if (!isPrimitive(next) && (this.copies || next instanceof Promise)) {
      const fault = storableFault("nextValue", next, this.checksWhole ? previous : next);
      if (fault === HAS_METHODS) {
        next = copyValue(next);
      } else if (fault !== null) {
        ignoreRejection(ret);
        return fault;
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

/** A module whose commands are the names of alarms. */
export function ringingOf(module: ValuePerKey): ValuePerKey {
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

/** What a failed command answers. */
function commandFailed(keyspace: string, key: unknown, fault: string, thrown: unknown): Refusal {
  const name = describeOwner(keyspace, key);
  return new Refusal("COMMAND_FAILED", `command of ${name}: ${fault}`, undefined, thrown);
}

/** Is it a load or size? */
export function isAmount(value: unknown): value is number {
  return typeof value === "number" && value >= 0 && value < Number.POSITIVE_INFINITY;
}

/** Says what is wrong with a load or size. */
export function faultyAmount(name: string, value: unknown): string {
  ignoreRejection(value);
  return `${name} must be a finite number of 0 or more, not ${describeValue(value)}`;
}

/** Turns what a user returned into a result; throws when it cannot be sent. */
function toResult(ret: unknown): Result {
  if (isPrimitive(ret)) return ret as Result;
  if (typeof ret === "object") return new EncodedResult(encodeRet(ret as object));
  throw new Error(`ret cannot be ${describeValue(ret)}`);
}

function encodeRet(ret: object): Uint8Array {
  if (isPromise(ret)) {
    ignoreRejection(ret);
    throw new Error("ret cannot be a promise");
  }
  try {
    return encodeBriefly(ret);
  } catch (thrown) {
    throw new Error(`ret cannot be sent: ${describeThrown(thrown)}`);
  }
}

function storableFault(
  name: string,
  value: unknown,
  previous: unknown,
): string | null | typeof HAS_METHODS {
  if (typeof value !== "object") return `${name} cannot be ${describeValue(value)}`;
  if (isPromise(value)) {
    ignoreRejection(value);
    return `${name} cannot be a promise`;
  }
  const fault = checkStorable(value, previous);
  return typeof fault === "string" ? `${name} cannot be stored: ${fault}` : fault;
}
