/** What the page knows: the newest view, and the samples of the last minutes. Pure. */
import type { Past, Sample, View } from "../types.ts";

/** Milliseconds of the past that are kept. */
const KEPT_MS = 300_000;

/** What colours show. */
export type Metric = "load" | "keys";

/** See the head of this file. */
export class Model {
  samples: Sample[] = [];
  view: View | undefined;
  metric: Metric = "load";

  /** Takes in the past, in place of what was known of it. */
  takePast({ samples }: Past): void {
    this.samples = [];
    for (const sample of samples) this.add(sample);
  }

  /** Takes in how things are. */
  takeView(view: View): void {
    this.view = view;
    this.add(view.sample);
    const oldest = view.at - KEPT_MS;
    while ((this.samples[0]?.at ?? oldest) < oldest) this.samples.shift();
  }

  /** It takes the place of those that are not older: the node's clock may have been set back. */
  private add(sample: Sample): void {
    const { samples } = this;
    samples.splice(samples.findLastIndex(({ at }) => at < sample.at) + 1);
    samples.push(sample);
  }
}
