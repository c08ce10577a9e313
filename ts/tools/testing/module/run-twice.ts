/** Detects nondeterministic commands. */
import { comparableText, copyValue } from "../../../base/codec/index.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { CommandRunner, CommandTime } from "../../../shard/module/command.ts";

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
 * Runs a command on `runner`, and again on `second` with copies of its input. `different` names the
 * outcome fields that differ, as they do if the command uses randomness, clocks or module state.
 */
export function runTwice(
  runner: CommandRunner,
  second: CommandRunner,
  ...[previous, size, key, argument, time]: Parameters<CommandRunner["run"]>
): { readonly refusal: Refusal | null; readonly different: string } {
  let copies: readonly [unknown, unknown, unknown] | undefined;
  try {
    copies = [copyValue(previous), copyValue(key), copyValue(argument)];
  } catch {
    // Without copies, the second run is skipped.
  }
  const drawn = new RandomRecorder(time);
  const { ends, alarms, isNative } = runner;
  Object.assign(second, { ends, alarms, isNative });
  const refusal = runner.run(previous, size, key, argument, drawn);
  if (copies === undefined) return { refusal, different: "" };
  const [previousCopy, keyCopy, argumentCopy] = copies;
  const first = partsOf(runner, refusal);
  const again = second.run(previousCopy, size, keyCopy, argumentCopy, drawn.replay());
  const other = partsOf(second, again);
  return { refusal, different: PARTS.filter((_, at) => first[at] !== other[at]).join(", ") };
}

function partsOf(runner: CommandRunner, refusal: Refusal | null): string[] {
  const { ret, load, next, nextSize, ends, alarms } = runner;
  const parts =
    refusal === null ? [null, ret, load, next, nextSize, ends, alarms] : [refusal.message];
  return PARTS.map((_, at) => comparableText(parts[at]));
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
