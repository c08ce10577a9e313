/** One process's callers of a part, and its worker if the part has jobs. */
import { runOperations, type Sample, sharedNow, type Window } from "../closed-loop.ts";
import type { PartUser } from "./part.ts";

export class PartCallers {
  readonly user: PartUser;
  private window: Window = { from: 0, to: 0 };
  private jobsInWindow = 0;
  private owed = 0;

  constructor(user: PartUser) {
    this.user = user;
    user.work?.(() => {
      const now = sharedNow();
      this.owed--;
      if (now >= this.window.from && now < this.window.to) this.jobsInWindow++;
    });
  }

  async run(nextKey: () => string, callers: number, window: Window): Promise<Sample> {
    const { operate, work } = this.user;
    if (work === undefined) return runOperations(operate, nextKey, callers, window);
    [this.window, this.jobsInWindow] = [window, 0];
    const add = (key: string, text: string) => {
      this.owed++;
      return operate(key, text);
    };
    const sample = await runOperations(add, nextKey, callers, window);
    return { ...sample, jobs: this.jobsInWindow };
  }

  /** The jobs that this process added, less those that its worker ran. */
  jobsOwed(): number {
    return this.owed;
  }
}
