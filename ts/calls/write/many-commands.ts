/** Keeps the many commands of one call, such as `setMany`, from timing out behind each other. */
import { scheduler } from "../../base/flow/scheduler.ts";
import type { Burst } from "../call.ts";
import type { SlowRequest } from "./in-flight.ts";
import type { Resolve } from "./requests.ts";

/**
 * The commands in flight of a paced burst. A leader runs all those that await a unique check again
 * whenever its range changes, so it must not hold the whole burst.
 */
export const PACED_COMMANDS_MAX = 1_024;

/** When the burst with the request number `start` last got an answer. */
interface Answer {
  readonly start: number;
  at: number;
}

/** The state of one burst on one sender. */
interface Run {
  readonly route: number;
  /** The number of its first request. */
  readonly start: number;
  /** Its unsettled commands that are not held back. */
  inFlight: number;
  /** The commands that were held back. Those before `released` no longer are. */
  readonly held: (SlowRequest | undefined)[];
  released: number;
  isReleaseDue: boolean;
}

/** The dependencies of `ManyCommands`. */
export interface ManyCommandsContext {
  now(): number;
  /** Sends a request that was held back, after its predecessors on the key. */
  release(state: SlowRequest): void;
}

/**
 * Records the progress of bursts, and paces them. An answer counts for the burst itself and for later
 * commands on its keyspace, but not for earlier ones, so every wait ends.
 */
export class ManyCommands {
  private readonly context: ManyCommandsContext;
  private readonly runs = new WeakMap<Burst, Run>();
  /** By route. Both fields ascend, because an answer supersedes those of later bursts. */
  private readonly answers = new Map<number, Answer[]>();

  constructor(context: ManyCommandsContext) {
    this.context = context;
  }

  /** Whether the burst's next command must be held back. */
  isFull(burst: Burst | undefined): boolean {
    const run = burst?.isPaced ? this.runs.get(burst) : undefined;
    return (
      run !== undefined && (run.inFlight >= PACED_COMMANDS_MAX || run.released < run.held.length)
    );
  }

  /** Adds a request that is not held back, and returns the resolver to use for it. */
  add(burst: Burst, route: number, request: number, resolve: Resolve): Resolve {
    const run = this.runs.getOrInsertComputed(burst, () => {
      return { route, start: request, inFlight: 0, held: [], released: 0, isReleaseDue: false };
    });
    run.inFlight++;
    return (value) => {
      this.settled(run, value);
      resolve(value);
    };
  }

  /** Holds back a request of a burst that `isFull`. */
  hold(burst: Burst, state: SlowRequest): void {
    const run = this.runs.get(burst) as Run;
    const { resolve } = state;
    const at = run.held.push(state) - 1;
    state.isHeld = true;
    state.resolve = (value) => {
      run.held[at] = undefined;
      if (!state.isHeld) this.settled(run, value);
      resolve(value);
    };
  }

  /** Records a command's own failure, which is progress too. */
  refused({ call }: SlowRequest): void {
    const run = call.burst && this.runs.get(call.burst);
    if (run !== undefined) this.answered(run);
  }

  /** The time of the last answer that counts for a request, if any. */
  answeredAt({ home, request }: SlowRequest): number | undefined {
    const answers = this.answers.get(home);
    return answers?.[lastUpTo(answers, request)]?.at;
  }

  /** Drops the answers that count for no request from `acknowledged` on. */
  forget(acknowledged: number): void {
    for (const answers of this.answers.values()) answers.splice(0, lastUpTo(answers, acknowledged));
  }

  clear(): void {
    this.answers.clear();
  }

  private settled(run: Run, value: unknown): void {
    run.inFlight--;
    // A failure is a rejected promise.
    if (!(value instanceof Promise)) this.answered(run);
    if (run.isReleaseDue || run.released === run.held.length) return;
    run.isReleaseDue = true;
    // Not at once: an abort or a timeout is about to end the held commands, as not applied.
    scheduler.atTurnEnd(() => this.release(run));
  }

  private answered({ route, start }: Run): void {
    const answers = this.answers.getOrInsertComputed(route, () => []);
    while ((answers.at(-1)?.start ?? 0) > start) answers.pop();
    const last = answers.at(-1);
    if (last?.start === start) last.at = this.context.now();
    else answers.push({ start, at: this.context.now() });
  }

  private release(run: Run): void {
    run.isReleaseDue = false;
    while (run.inFlight < PACED_COMMANDS_MAX && run.released < run.held.length) {
      const state = run.held[run.released++];
      if (state === undefined) continue;
      state.isHeld = false;
      run.inFlight++;
      this.context.release(state);
    }
  }
}

/** The index of the last burst that starts no later than a request, or -1. */
function lastUpTo(answers: readonly Answer[], request: number): number {
  let [low, high] = [0, answers.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((answers[middle] as Answer).start <= request) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
