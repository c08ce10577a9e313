/** The text of a report: figures, and one section per workload. */
import { numberText } from "../headline/markdown.ts";
import { quantile } from "../statistics.ts";
import type { Result } from "../suite.ts";

const MIB: number = 2 ** 20;

/** Formats a throughput compactly. */
export function rateText(perSecond: number): string {
  if (perSecond >= 1e6) return `${(perSecond / 1e6).toFixed(2)} M`;
  if (perSecond >= 1e4) return `${(perSecond / 1e3).toFixed(0)} k`;
  return perSecond.toFixed(0);
}

export function sizeText(bytes: number): string {
  return `${Math.round(bytes / MIB).toLocaleString("en-US")} MiB`;
}

/** Formats the median of some measurements, followed by their range if there are several. */
export function medianText(values: readonly number[], unit: string): string {
  const sorted = values.toSorted((a, b) => a - b);
  const [least, median, most] = [0, 0.5, 1].map((share) => numberText(quantile(sorted, share)));
  return least === most ? `${median} ${unit}` : `${median} ${unit} (${least}–${most})`;
}

export function workloadSection({ workload, title, seconds, lines, failure }: Result): string[] {
  const head = ["", `## ${title}`, "", `\`--only ${workload}\` took ${seconds.toFixed(0)} s.`];
  return [...head, ...(failure === undefined ? lines : ["", "Failed:", "", "```", failure, "```"])];
}
