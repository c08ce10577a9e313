/** When this node's event loop was held in the last minute, and for how long callers of other nodes would have waited. */
import { STALL_MS_MAX, STALL_MS_MIN, STALLS_KNOWN_MS } from "../limits.ts";

interface Stall {
  readonly begun: number;
  readonly ended: number;
  readonly counts: number;
  /** Would it have been one on a node that leads nothing? */
  readonly isOfNode: boolean;
}

/** See the head of this file. All times are milliseconds of one clock. */
export class StallRecord {
  private readonly since: number;
  /** The last one first. */
  private stalls: Stall[] = [];

  constructor(now: number) {
    this.since = now;
  }

  /** A timer has fired, behind so much work for groups. Was that late enough for a stall of the node's own? */
  add(due: number, now: number, served: number): boolean {
    if (now - due < STALL_MS_MIN) return false;
    const earlier = this.stalls.filter(({ ended }) => due - ended < STALLS_KNOWN_MS);
    const counts = Math.min(now - due, STALL_MS_MAX);
    const isOfNode = now - due - served >= STALL_MS_MIN;
    this.stalls = [{ begun: due, ended: now, counts, isOfNode }, ...earlier];
    return isOfNode;
  }

  /** From when on the last of those come to so much, if they do. */
  beginOf(total: number): number | undefined {
    let sum = 0;
    for (const { begun, counts } of this.stalls.filter(({ isOfNode }) => isOfNode)) {
      sum += counts;
      if (sum >= total) return begun;
    }
    return undefined;
  }

  /** What all stalls come to from a moment on; infinity where nobody looked then. */
  totalFrom(moment: number): number {
    if (moment < this.since) return Number.POSITIVE_INFINITY;
    return this.stalls.reduce((sum, { ended, counts }) => (ended > moment ? sum + counts : sum), 0);
  }
}
