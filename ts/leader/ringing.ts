/**
 * Has alarms do what they do, of keys that the engine found. Very many may be due at one moment: between some of
 * them and the next, everything else has its turn.
 */
import { ENDINGS_LOOK_MS_MIN, GOING_ON_MS_MAX, KEYS_RUNG_AT_ONCE } from "../limits.ts";
import { Slice } from "../machine/slice.ts";
import type { Lines } from "./lines.ts";
import type { LiveHeap } from "./live-heap.ts";
import type { LiveKey } from "./live-key.ts";
import type { LiveKeys } from "./live-keys.ts";
import type { Sweeps } from "./sweeps.ts";

/** What it acts through. */
export interface RingingContext {
  readonly lines: Lines;
  readonly keys: LiveKeys;
  readonly heap: LiveHeap;
  readonly sweeps: Sweeps;
  /** Has the next commands see the time that it is. */
  tick(): void;
  /** Hands over what came of it. */
  flush(): void;
}

/** See the head of this file. */
export class Ringing {
  private readonly context: RingingContext;
  private due: Iterator<LiveKey, void> | null = null;

  constructor(context: RingingContext) {
    this.context = context;
  }

  /** Begins with keys as `LiveKeys.named` reads them; calls back once all was applied, or some time later. */
  begin(found: Uint8Array, taken: () => void): void {
    const due = this.context.keys.named(found);
    this.due = due;
    this.goOn(due, taken);
  }

  /** Forgets the keys that are left. */
  clear(): void {
    this.due = null;
  }

  private goOn(due: Iterator<LiveKey, void>, taken: () => void): void {
    const { lines, heap, sweeps, tick, flush } = this.context;
    if (this.due !== due) return;
    if (sweeps.isHolding) {
      sweeps.hold(() => this.goOn(due, taken));
      return;
    }
    tick();
    let isDone = false;
    const slice = new Slice().renew(GOING_ON_MS_MAX);
    for (let rung = 0; rung < KEYS_RUNG_AT_ONCE && !isDone && !slice.isOverBehind(rung); rung++) {
      const { value: key } = due.next();
      if (key) lines.catchUp(key);
      else isDone = true;
      if (lines.isFull) flush();
    }
    flush();
    heap.trim();
    if (!isDone) setImmediate(() => this.goOn(due, taken));
    // Their values may be waited for.
    else if (!lines.onceTaken(taken)) setTimeout(taken, ENDINGS_LOOK_MS_MIN).unref();
  }
}
