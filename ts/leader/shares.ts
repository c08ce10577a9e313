/**
 * Shares the event loop of a leader among the nodes whose commands it runs, and its own program.
 *
 * What a node sends runs at once while that node has time left. The rest runs in slices, one in each turn of the event
 * loop: the nodes take turns, and within a node's slices its shards do.
 */
import { BURST_MS_MAX, COMMANDS_PER_LOOK, SHARE_MS } from "../limits.ts";
import { Slice } from "../machine/slice.ts";
import { atTickEnd } from "../native/gathering.ts";

/** Taken now: a test may fake timers. */
const { setImmediate } = globalThis;

/** Commands that wait for a slice. */
export interface LeftOver {
  /** Takes one in a turn of its own, and further ones until the slice is over. Whether any are left. It does not throw. */
  resume(slice: Slice): boolean;
}

/** The commands of one node for one shard. */
export interface Work extends LeftOver {
  /** As `resume`, in the turn in which they have come. */
  run(slice: Slice): boolean;
}

/** See the head of this file. */
export class Shares {
  private readonly length: number;
  private readonly slice = new Slice();
  /** By node, in the order of their turns. */
  private readonly waiting = new Map<number, Set<LeftOver>>();
  /** When the others will have had as much time as each node has had. */
  private readonly evenAt = new Map<number, number>();
  private readonly burst = new Slice();
  private sinceLook = 0;
  private tick: "unwatched" | "short" | "long" = "unwatched";

  /** `length`: the milliseconds of a slice. */
  constructor(length: number = SHARE_MS) {
    this.length = length;
  }

  /** Commands of a node have come. */
  take(node: number, work: Work): void {
    const { waiting, evenAt } = this;
    if (waiting.get(node)?.add(work) !== undefined) return;
    const begun = performance.now();
    const ahead = Math.max(0, (evenAt.get(node) ?? 0) - begun);
    const isLeft = work.run(this.slice.renew(this.length - ahead, begun));
    const now = performance.now();
    evenAt.set(node, now + Math.min(ahead + now - begun, this.length));
    if (isLeft) this.queue(node, work);
  }

  /** Has commands wait for a node's next slice. */
  queue(node: number, work: LeftOver): void {
    const { waiting } = this;
    if (waiting.get(node)?.add(work) !== undefined) return;
    waiting.set(node, new Set([work]));
    if (waiting.size === 1) this.leave();
  }

  /** Counts a command that comes outside of any slice, as those of the program do. Have such come for too long without a pause? */
  isBurstOver(): boolean {
    if (++this.sinceLook === COMMANDS_PER_LOOK) this.lookAtBurst();
    return this.tick === "long";
  }

  private lookAtBurst(): void {
    this.sinceLook = 0;
    if (this.tick === "unwatched") {
      this.burst.renew(BURST_MS_MAX);
      atTickEnd(this.tickEnds);
    }
    this.tick = this.burst.isOver() ? "long" : "short";
  }

  private readonly tickEnds = (): void => {
    this.tick = "unwatched";
  };

  private leave(): void {
    this.slice.leave();
    this.atTurnEnd(this.turnEnds);
  }

  private atTurnEnd(callback: () => void): void {
    setImmediate(callback);
  }

  private readonly turnEnds = (): void => {
    const { waiting, slice } = this;
    const [node, works] = waiting.entries().next().value as [number, Set<LeftOver>];
    slice.resume(this.length, () => {
      for (const work of works) {
        works.delete(work);
        if (work.resume(slice)) works.add(work);
        if (slice.isOver()) break;
      }
    });
    waiting.delete(node);
    if (works.size > 0) waiting.set(node, works);
    else this.evenAt.clear();
    if (waiting.size > 0) this.leave();
  };
}
