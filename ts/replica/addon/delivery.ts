/** Delivers engine events to their consumer. */
import { atTickEnd, SLICE_MS, scheduler } from "../../base/flow/scheduler.ts";
import { DRAIN_BYTES_MAX } from "../../base/limits.ts";
import type { Binding } from "./binding.ts";
import type { OnEvents } from "./engine-types.ts";
import { callNative } from "./errors.ts";

const { nextTick } = process;

/**
 * Delivers events without starving the event loop. Node.js runs up to 1,000 thread-safe function
 * calls in a row if each is queued before the previous one returns. On a busy node that always
 * happens, and the application's timers and sockets would wait for most of a second.
 */
export class EventDelivery {
  readonly onEvents: OnEvents;
  /** Whether the consumer is responsible for requesting the next events. */
  isPulling = false;
  /** Undefined until the engine is open. */
  private native: Binding.NativeEngine | undefined;
  /** When delivery must next yield to the event loop. */
  private yieldAt = 0;

  constructor(onEvents: OnEvents) {
    this.onEvents = onEvents;
  }

  /** Called once the engine is open. */
  attach(native: Binding.NativeEngine): void {
    this.native = native;
  }

  /** The callback for the engine's wake-ups. */
  readonly onWake = (events: Buffer | null, more: boolean): void => {
    this.isPulling ||= more;
    if (events === null) return;
    const startedAt = performance.now();
    this.onEvents(events, more);
    if (this.isPulling || performance.now() < this.yieldAt) return;
    this.native?.hold();
    this.resumeLater(startedAt);
  };

  /**
   * Resumes delivery in an immediate. The first immediate runs before timers and sockets, so a long
   * wake-up waits for a second one. A wake-up is long if, together with the continuations it
   * resolved, it took a whole slice and at least half as long as the application's preceding turn.
   */
  private resumeLater(startedAt: number): void {
    const sinceTurn = startedAt - (this.yieldAt - SLICE_MS);
    let wasLong = false;
    const measure = () => {
      wasLong = performance.now() - startedAt >= Math.max(SLICE_MS, sinceTurn / 2);
    };
    atTickEnd(() => nextTick(measure));
    scheduler.atTurnEnd(() => (wasLong ? scheduler.atTurnEnd(this.resume) : this.resume()));
  }

  /** See `NativeEngine.drain`. */
  drain(maxBytes: number): Buffer | null {
    const events = callNative(() => this.native?.drain(maxBytes) ?? null);
    this.isPulling = events !== null;
    return events;
  }

  /** See `NativeEngine.hold`. */
  hold(): void {
    this.native?.hold();
    this.isPulling = true;
  }

  /** Starts a new slice and makes the consumer pull the queued events, unless it already does. */
  readonly resume = (): void => {
    this.yieldAt = performance.now() + SLICE_MS;
    if (this.isPulling) return;
    const events = this.drain(DRAIN_BYTES_MAX);
    if (events !== null) this.onEvents(events, true);
  };
}
