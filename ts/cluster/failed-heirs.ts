/**
 * Nodes that were handed a group and lost the election, as one does whose votes wait for a slow disk. Each time the group is
 * without a leader for a while: so they get none that can stay where it is, for longer with each failure in a row.
 */
import { HEIR_PAUSE_MS_MAX, HEIR_PAUSE_MS_MIN } from "../limits.ts";

const LONGER = 4;

/** See the head of this file. */
export class FailedHeirs {
  private readonly schedule: (delay: number, callback: () => void) => unknown;
  private readonly pauses = new Map<number, { readonly ms: number; isOver: boolean }>();

  constructor(schedule: (delay: number, callback: () => void) => unknown) {
    this.schedule = schedule;
  }

  /** Is a node to be left alone for now? */
  has(node: number): boolean {
    return this.pauses.get(node)?.isOver === false;
  }

  /** An election is over that `heir` was to win. Those that go on at the same time count as one. */
  elected(heir: number, winner: number): void {
    if (this.has(heir)) return;
    const before = this.pauses.get(heir)?.ms ?? 0;
    if (winner === heir) {
      this.pauses.delete(heir);
      return;
    }
    const ms = Math.min(Math.max(LONGER * before, HEIR_PAUSE_MS_MIN), HEIR_PAUSE_MS_MAX);
    const pause = { ms, isOver: false };
    this.pauses.set(heir, pause);
    this.schedule(ms, () => {
      pause.isOver = true;
    });
  }
}
