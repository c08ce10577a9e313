/**
 * Has the engine read this node's snapshots to their end, one at a time, round after round. Comparisons read none whose keys
 * are in memory, or do not change: damage would gather there until no replica is sound.
 */
import { SCRUB_INTERVALS, SCRUB_PAUSE_MS_MAX, SCRUB_REST_FACTOR } from "../limits.ts";
import type { ComparisonPorts } from "./comparisons.ts";
import type { Cancel } from "./membership.ts";

/** What they act through. */
export interface ScrubPorts extends Pick<ComparisonPorts, "interval" | "schedule" | "now"> {
  /** The groups of which there is a replica here. */
  groups(): Iterable<number>;
  /** The engine sees to what it finds. */
  scrub(group: number): Promise<unknown>;
}

/** See the head of this file. */
export class Scrubs {
  private readonly ports: ScrubPorts;
  private timer: Cancel | undefined;
  private isStopped = false;

  constructor(ports: ScrubPorts) {
    this.ports = ports;
  }

  /** Begins, unless it has. */
  start(): void {
    if (this.timer === undefined) void this.run();
  }

  /** Ends for good. */
  stop(): void {
    this.isStopped = true;
    this.timer?.();
  }

  private async run(): Promise<void> {
    const { ports } = this;
    for (;;) {
      await this.pause(ports.interval * SCRUB_INTERVALS);
      for (const group of [...ports.groups()]) {
        const begun = ports.now();
        await ports.scrub(group).catch(() => undefined);
        await this.pause((ports.now() - begun) * SCRUB_REST_FACTOR);
      }
    }
  }

  /** Never ends once it is stopped. */
  private pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      if (this.isStopped) return;
      this.timer = this.ports.schedule(Math.min(ms, SCRUB_PAUSE_MS_MAX), resolve);
    });
  }
}
