/** Decides when to flush a batch. */
import { atTickEnd, scheduler } from "./scheduler.ts";

/**
 * Batches the items of one tick or, while earlier batches are in flight, of one event-loop turn. A
 * server handles each request in its own callback, and a log entry or message per call would cost
 * ten times as much as the call. Nothing waits for a reply, a timer or a later turn.
 */
export class Batcher {
  private readonly flush: () => void;
  private readonly isBusy: () => boolean;
  private isTickWatched = false;
  private isTurnWatched = false;

  /** `flush` must tolerate an empty batch. Without `isBusy`, `add` flushes every tick. */
  constructor(flush: () => void, isBusy: () => boolean = () => false) {
    this.flush = flush;
    this.isBusy = isBusy;
  }

  /** Notes a new item. Returns whether it is the first of this tick. */
  add(): boolean {
    if (this.isTickWatched) return false;
    this.isTickWatched = true;
    atTickEnd(this.onTickEnd);
    return true;
  }

  /** Notes a new item that waits for the end of the turn. */
  addForTurn(): void {
    if (this.isTurnWatched) return;
    this.isTurnWatched = true;
    scheduler.atTurnEnd(this.onTurnEnd);
  }

  private readonly onTickEnd = (): void => {
    this.isTickWatched = false;
    if (this.isBusy()) this.addForTurn();
    else this.flush();
  };

  private readonly onTurnEnd = (): void => {
    this.isTurnWatched = false;
    this.flush();
  };
}
