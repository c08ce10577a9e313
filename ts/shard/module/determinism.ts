/** Detects nondeterministic commands. */
import { comparableText, copyValue } from "../../base/codec/index.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import { type CommandCheck, CommandRunner, type CommandTime } from "./command.ts";
import type { ValuePerKey } from "./module.ts";

/** Non-deterministic commands reported each time that a node leads a shard. */
const DETERMINISM_REPORTS_MAX = 100;

/** Receives the key and the names of the outcome fields that differed. */
export type ReportDifference = (key: unknown, parts: string) => void;

/** The outcome fields, by their documented names. */
const PARTS = [
  "the error",
  "ret",
  "load",
  "nextValue",
  "nextSize",
  "context.endsAt",
  "context.alarms",
] as const;

/**
 * Runs each command again on copies of its input and reports differences. Only the first outcome
 * takes effect.
 *
 * This detects the use of randomness, clocks and module state within one process. Replica checksums
 * detect differences between nodes.
 */
export class DeterminismCheck implements CommandCheck {
  private readonly second: CommandRunner;
  private readonly report: ReportDifference;
  private reports = 0;

  constructor(keyspace: string, module: ValuePerKey, report: ReportDifference) {
    this.second = new CommandRunner(keyspace, module);
    this.report = report;
  }

  run(
    runner: CommandRunner,
    previous: unknown,
    size: number,
    key: unknown,
    argument: unknown,
    entry: CommandTime,
  ): Refusal | null {
    let copies: readonly [unknown, unknown, unknown] | undefined;
    try {
      copies = [copyValue(previous), copyValue(key), copyValue(argument)];
    } catch {
      // Without copies, the second run is skipped.
    }
    const drawn = new RandomRecorder(entry);
    const { ends, alarms, isNative } = runner;
    Object.assign(this.second, { ends, alarms, isNative });
    const refusal = runner.call(previous, size, key, argument, drawn);
    if (copies === undefined) return refusal;
    const [previousCopy, keyCopy, argumentCopy] = copies;
    const first = this.parts(runner, refusal);
    const again = this.second.call(previousCopy, size, keyCopy, argumentCopy, drawn.replay());
    const other = this.parts(this.second, again);
    const different = PARTS.filter((_, at) => first[at] !== other[at]);
    if (different.length > 0) this.reportDifference(key, different);
    return refusal;
  }

  private parts(runner: CommandRunner, refusal: Refusal | null): string[] {
    const { ret, load, next, nextSize, ends, alarms } = runner;
    const parts =
      refusal === null ? [null, ret, load, next, nextSize, ends, alarms] : [refusal.message];
    return PARTS.map((_, at) => comparableText(parts[at]));
  }

  private reportDifference(key: unknown, different: readonly string[]): void {
    if (this.reports++ >= DETERMINISM_REPORTS_MAX) return;
    this.report(key, different.join(", "));
  }
}

/** Records the random numbers that a command draws. */
class RandomRecorder implements CommandTime {
  readonly now: number;
  private readonly entry: CommandTime;
  private readonly numbers: number[] = [];

  constructor(entry: CommandTime) {
    this.now = entry.now;
    this.entry = entry;
  }

  random(): number {
    const number = this.entry.random();
    this.numbers.push(number);
    return number;
  }

  /** Replays them. Extra draws get synthetic numbers, so the entry's generator does not advance. */
  replay(): CommandTime {
    let at = 0;
    return { now: this.now, random: () => this.numbers[at++] ?? 1 / (at + 1) };
  }
}
