/**
 * How many bytes of all transfers together may be on their way: what has lately been seen to arrive within
 * `TRANSFER_ARRIVAL_MS`. Callers and heartbeats share that way. The best rate counts: a chunk is also late when
 * cores are busy, and a smaller one would not have come sooner.
 */
import { TRANSFER_ARRIVAL_MS, TRANSFER_INSTALLS_BYTES, TRANSFER_RATE_MS } from "../limits.ts";

/** A short burst says little of a link: no more than so many times its bytes are concluded from it. */
const GROWTH_MAX = 4;

/** A chunk on its way, from when it is asked for. */
export interface Passage {
  /** The receiver has taken so many bytes in; 0 where there were none, or they were lost. */
  end(arrived: number): void;
}

/** See the head of this file. */
export class Capacity {
  private readonly elapsed: () => number;
  private underWay = 0;
  private arrived = 0;
  /** What was seen to fit, and when: each is later and less than the one before it. */
  private seen: { readonly bytes: number; readonly at: number }[] = [];

  constructor(elapsed: () => number) {
    this.elapsed = elapsed;
  }

  /** Bytes for which there is room now; less than none where too many are on their way. */
  get free(): number {
    const since = this.elapsed() - TRANSFER_RATE_MS;
    const best = this.seen.find(({ at }) => at >= since)?.bytes ?? 0;
    return Math.min(best, TRANSFER_INSTALLS_BYTES) - this.underWay;
  }

  /** Takes room for a chunk, whether there is any or not. */
  take(bytes: number): Passage {
    const [asked, before] = [this.elapsed(), this.arrived];
    this.underWay += bytes;
    return {
      end: (arrived) => {
        this.underWay -= bytes;
        this.arrived += arrived;
        if (arrived > 0) this.note(this.arrived - before, asked);
      },
    };
  }

  private note(arrived: number, since: number): void {
    const at = this.elapsed();
    const bytes = arrived * Math.min(TRANSFER_ARRIVAL_MS / (at - since), GROWTH_MAX);
    this.seen = this.seen.filter((one) => one.bytes > bytes && one.at >= at - TRANSFER_RATE_MS);
    this.seen.push({ bytes, at });
  }
}
