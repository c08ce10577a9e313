/** Runs the cleanup that state machines defer, such as removing dropped keys from the index. */
import { type Slice, scheduler, type Task } from "../../base/flow/scheduler.ts";
import type { StateMachine } from "../machine/machine.ts";

/** The delay between slices. A command takes several turns and would wait for a slice in each. */
const PAUSE_MS = 4;

/**
 * A background task that uses half a slice at a time and does not keep the process alive. Dropping
 * 50,000 moved keys at once would block for 30-70 ms. The engine frees its own copies on another
 * thread.
 */
export class DeferredCleanup implements Task {
  private readonly machines = new Set<StateMachine>();
  private timer: NodeJS.Timeout | undefined;

  /** Starts a machine's cleanup, if it has any. */
  begin(machine: StateMachine): void {
    if (this.machines.has(machine) || machine.tidy?.() !== true) return;
    this.machines.add(machine);
    this.resumeLater();
  }

  close(): void {
    this.machines.clear();
    clearTimeout(this.timer);
  }

  resume(slice: Slice): boolean {
    this.timer = undefined;
    slice.reserve(slice.lengthMs / 2);
    for (const machine of this.machines) {
      while (machine.tidy?.() === true) {
        if (!slice.isOver()) continue;
        this.resumeLater();
        return false;
      }
      this.machines.delete(machine);
    }
    return false;
  }

  private resumeLater(): void {
    this.timer ??= setTimeout(() => scheduler.schedule("background", this), PAUSE_MS).unref();
  }
}
