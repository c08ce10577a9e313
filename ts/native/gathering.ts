/**
 * Has what several callbacks of one turn of the event loop bring go to the engine together. A service has a callback for
 * each request: one by one, each call would pay for an entry or a message of its own, ten times what it costs itself.
 *
 * Nothing waits for an answer, for a timer, or beyond the turn in which it came. Where nothing is on its way, nobody is
 * likely to follow, and it goes at the end of its tick.
 */
import { GATHERING_MS_MAX } from "../limits.ts";

/** Taken now: a test that fakes timers for a while would leave a turn that never ends. */
const { setImmediate } = globalThis;
const SETTLED = Promise.resolve();

/** As `queueMicrotask`, in a fraction of the time. */
export function atTickEnd(callback: () => void): void {
  void SETTLED.then(callback);
}

/** See the head of this file. */
export class Gathering {
  private readonly send: () => void;
  private readonly isBusy: () => boolean;
  private isTickWatched = false;
  private isTurnWatched = false;
  /** Nothing has waited from before this. */
  private since = 0;

  /** `send` sends all that waits, which may be nothing. `isBusy`: is anything on its way that it has sent? */
  constructor(send: () => void, isBusy: () => boolean = () => true) {
    this.send = send;
    this.isBusy = isBusy;
  }

  /** Something has come, and more may in this tick. Whether it is the first there. */
  add(): boolean {
    if (this.isTickWatched) return false;
    this.isTickWatched = true;
    atTickEnd(this.tickEnds);
    return true;
  }

  /** Has what is there wait for further callbacks. */
  wait(): void {
    const now = performance.now();
    if (!this.isTurnWatched) {
      this.isTurnWatched = true;
      this.since = now;
      this.atTurnEnd(this.turnEnds);
    } else if (now - this.since >= GATHERING_MS_MAX) {
      // In a long turn the engine is to work meanwhile, or its answers would be too late for the next one.
      this.since = now;
      this.send();
    }
  }

  private atTurnEnd(callback: () => void): void {
    setImmediate(callback);
  }

  private readonly tickEnds = (): void => {
    this.isTickWatched = false;
    if (this.isBusy()) this.wait();
    else this.send();
  };

  private readonly turnEnds = (): void => {
    this.isTurnWatched = false;
    this.send();
  };
}
