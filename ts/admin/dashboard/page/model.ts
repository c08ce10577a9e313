/** The page's state. */
import type { HistoryMessage, Sample, View } from "../types.ts";

/** How long samples are retained. */
const RETENTION_MS = 300_000;

/** The metric that colours represent. */
export type Metric = "load" | "keys";

/** Holds the latest view and recent samples. */
export class Model {
  samples: Sample[] = [];
  view: View | undefined;
  metric: Metric = "load";

  /** Replaces all samples. */
  setHistory({ samples }: HistoryMessage): void {
    this.samples = [];
    for (const sample of samples) this.add(sample);
  }

  /** Stores a view and drops expired samples. */
  setView(view: View): void {
    this.view = view;
    this.add(view.sample);
    const oldest = view.at - RETENTION_MS;
    while ((this.samples[0]?.at ?? oldest) < oldest) this.samples.shift();
  }

  /** Replaces samples with the same or a later time, since the node's clock may step back. */
  private add(sample: Sample): void {
    const { samples } = this;
    samples.splice(samples.findLastIndex(({ at }) => at < sample.at) + 1);
    samples.push(sample);
  }
}
