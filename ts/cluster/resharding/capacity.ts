/** Limits the bytes in flight across all range transfers. */
import { TRANSFER_BUSY_ARRIVAL_MS, TRANSFER_INSTALLS_BYTES } from "../../base/limits.ts";

/** Time within which the chunks in flight of all transfers should arrive. */
export const TRANSFER_ARRIVAL_MS = 300;
/** Window over which the best transfer rate is tracked. */
const TRANSFER_RATE_MS = 10_000;

/** Caps extrapolation from one sample, because a short burst says little about a link. */
const GROWTH_MAX = 4;

/** The capacity held by a chunk from the time it is requested. */
export interface Reservation {
  /** Releases the capacity. `arrived` is the number of bytes installed, or 0 on failure. */
  end(arrived: number): void;
}

/** Estimates the bytes deliverable within `withinMs`, as the maximum of recent samples. */
class DeliveryEstimate {
  withinMs: number;
  /** Ordered by increasing time and decreasing bytes. */
  private samples: { readonly bytes: number; readonly at: number }[] = [];

  constructor(withinMs: number) {
    this.withinMs = withinMs;
  }

  bytes(now: number): number {
    const best = this.samples.find(({ at }) => at >= now - TRANSFER_RATE_MS)?.bytes ?? 0;
    return Math.min(best, TRANSFER_INSTALLS_BYTES);
  }

  record(arrived: number, since: number, at: number): void {
    const bytes = arrived * Math.min(this.withinMs / (at - since), GROWTH_MAX);
    this.samples = this.samples.filter(
      (one) => one.bytes > bytes && one.at >= at - TRANSFER_RATE_MS,
    );
    this.samples.push({ bytes, at });
  }
}

/**
 * Allows as many bytes as were recently delivered within `TRANSFER_ARRIVAL_MS` plus the base
 * latency, because commands and heartbeats share the link. It uses the best recent rate: a chunk
 * delayed by busy CPUs would not have arrived sooner if it were smaller.
 */
export class TransferCapacity {
  private readonly elapsed: () => number;
  private inFlight = 0;
  private arrived = 0;
  private readonly usual = new DeliveryEstimate(TRANSFER_ARRIVAL_MS);
  private readonly busy = new DeliveryEstimate(TRANSFER_BUSY_ARRIVAL_MS);

  constructor(elapsed: () => number) {
    this.elapsed = elapsed;
  }

  /** The available bytes; negative if too many are in flight. */
  get free(): number {
    return this.usual.bytes(this.elapsed()) - this.inFlight;
  }

  /** The larger allowance for a copy that must outpace heavy writes. */
  get freeIfBusy(): number {
    return this.busy.bytes(this.elapsed()) - this.inFlight;
  }

  /** The target latency of a chunk. */
  get arrivalMs(): number {
    return this.usual.withinMs;
  }

  /** Measures the base latency on a step without data. Call the returned function on its reply. */
  timeStep(): () => number {
    const [startedAt, isAlone] = [this.elapsed(), this.inFlight === 0];
    return () => {
      const tookMs = this.elapsed() - startedAt;
      // A chunk needs two round trips: read and install.
      const withinMs = Math.min(TRANSFER_ARRIVAL_MS + 2 * tookMs, TRANSFER_BUSY_ARRIVAL_MS);
      // Counting time queued behind chunks would raise the limit without bound.
      if (isAlone || withinMs < this.usual.withinMs) this.usual.withinMs = withinMs;
      return tookMs;
    };
  }

  /** Reserves capacity, even if that exceeds the limit. */
  reserve(bytes: number): Reservation {
    const [startedAt, before] = [this.elapsed(), this.arrived];
    this.inFlight += bytes;
    return {
      end: (arrived) => {
        this.inFlight -= bytes;
        this.arrived += arrived;
        if (arrived === 0) return;
        for (const estimate of [this.usual, this.busy])
          estimate.record(this.arrived - before, startedAt, this.elapsed());
      },
    };
  }
}
