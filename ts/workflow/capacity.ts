/**
 * How many bytes of all transfers together may be on their way: what has lately been seen to arrive within
 * `TRANSFER_ARRIVAL_MS`, beside what steps take anyhow. Callers and heartbeats share that way. The best rate counts: a
 * chunk is also late when cores are busy, and a smaller one would not have come sooner.
 */
import {
  TRANSFER_ARRIVAL_MS,
  TRANSFER_BUSY_ARRIVAL_MS,
  TRANSFER_INSTALLS_BYTES,
  TRANSFER_RATE_MS,
} from "../limits.ts";

/** A short burst says little of a link: no more than so many times its bytes are concluded from it. */
const GROWTH_MAX = 4;

/** A chunk on its way, from when it is asked for. */
export interface Passage {
  /** The receiver has taken so many bytes in; 0 where there were none, or they were lost. */
  end(arrived: number): void;
}

/** What has lately been seen to arrive within some time. */
class Fitting {
  withinMs: number;
  /** Each is later and less than the one before it. */
  private seen: { readonly bytes: number; readonly at: number }[] = [];

  constructor(withinMs: number) {
    this.withinMs = withinMs;
  }

  bytes(now: number): number {
    const best = this.seen.find(({ at }) => at >= now - TRANSFER_RATE_MS)?.bytes ?? 0;
    return Math.min(best, TRANSFER_INSTALLS_BYTES);
  }

  note(arrived: number, since: number, at: number): void {
    const bytes = arrived * Math.min(this.withinMs / (at - since), GROWTH_MAX);
    this.seen = this.seen.filter((one) => one.bytes > bytes && one.at >= at - TRANSFER_RATE_MS);
    this.seen.push({ bytes, at });
  }
}

/** See the head of this file. */
export class Capacity {
  private readonly elapsed: () => number;
  private underWay = 0;
  private arrived = 0;
  private readonly usual = new Fitting(TRANSFER_ARRIVAL_MS);
  private readonly busy = new Fitting(TRANSFER_BUSY_ARRIVAL_MS);

  constructor(elapsed: () => number) {
    this.elapsed = elapsed;
  }

  /** Bytes for which there is room now; less than none where too many are on their way. */
  get free(): number {
    return this.usual.bytes(this.elapsed()) - this.underWay;
  }

  /** The same for chunks that have to get ahead of callers, and wait behind them. */
  get freeIfBusy(): number {
    return this.busy.bytes(this.elapsed()) - this.underWay;
  }

  /** Within how many milliseconds chunks are to arrive. */
  get arrivalMs(): number {
    return this.usual.withinMs;
  }

  /** Times a step that brings no keys. What is returned is called with its answer, and says how long that took. */
  timeStep(): () => number {
    const [asked, isAlone] = [this.elapsed(), this.underWay === 0];
    return () => {
      const tookMs = this.elapsed() - asked;
      // A chunk takes two such: it is read, and taken in.
      const withinMs = Math.min(TRANSFER_ARRIVAL_MS + 2 * tookMs, TRANSFER_BUSY_ARRIVAL_MS);
      // Time behind other chunks would make room for more of them, without end.
      if (isAlone || withinMs < this.usual.withinMs) this.usual.withinMs = withinMs;
      return tookMs;
    };
  }

  /** Takes room for a chunk, whether there is any or not. */
  take(bytes: number): Passage {
    const [asked, before] = [this.elapsed(), this.arrived];
    this.underWay += bytes;
    return {
      end: (arrived) => {
        this.underWay -= bytes;
        this.arrived += arrived;
        if (arrived === 0) return;
        for (const fitting of [this.usual, this.busy])
          fitting.note(this.arrived - before, asked, this.elapsed());
      },
    };
  }
}
