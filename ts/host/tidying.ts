/**
 * Work that machines have left for later, in slices of the event loop, until none is left: a shard
 * counts what it is about to move, and takes dropped entries out of the key index.
 */
import { TIDY_PAUSE_MS, TIDY_SLICE_MS_MAX } from "../limits.ts";
import type { StateMachine } from "../machine/machine.ts";

/** See the head of this file. */
export class Tidying {
  private readonly machines = new Set<StateMachine>();
  private timer: NodeJS.Timeout | undefined;

  /** Has a machine tidy up, if it has anything to do. */
  begin(machine: StateMachine): void {
    if (this.machines.has(machine) || machine.tidy?.() !== true) return;
    this.machines.add(machine);
    this.goOnLater();
  }

  /** Ends it. */
  close(): void {
    this.machines.clear();
    clearTimeout(this.timer);
  }

  private goOnLater(): void {
    this.timer ??= setTimeout(() => this.slice(), TIDY_PAUSE_MS).unref();
  }

  private slice(): void {
    this.timer = undefined;
    const end = performance.now() + TIDY_SLICE_MS_MAX;
    for (const machine of this.machines) {
      while (machine.tidy?.() === true) {
        if (performance.now() < end) continue;
        this.goOnLater();
        return;
      }
      this.machines.delete(machine);
    }
  }
}
