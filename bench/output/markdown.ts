/** The Markdown report, with one table per workload. */
import { boundText, evaluateGoals, type GoalResult, goalOf } from "../goals.ts";
import { ratioOf } from "../statistics.ts";
import type { Case, Measure, Result } from "../suite.ts";

/** Formats a throughput compactly. */
export function rateText(perSecond: number): string {
  if (perSecond >= 1e6) return `${(perSecond / 1e6).toFixed(2)} M`;
  if (perSecond >= 1e4) return `${(perSecond / 1e3).toFixed(0)} k`;
  return perSecond.toFixed(0);
}

function duration(milliseconds: number): string {
  return milliseconds < 1
    ? `${(milliseconds * 1000).toFixed(0)} us`
    : `${milliseconds.toFixed(1)} ms`;
}

/** Formats a throughput ratio. */
export function ratioText(ratio: number | null): string {
  if (ratio === null) return "-";
  return ratio >= 10 ? ratio.toFixed(0) : ratio.toFixed(2);
}

function caseRows(workload: string, one: Case): string[] {
  const { what, clients, bytes, entries } = one;
  const [own] = entries;
  return entries.map((entry, at) => {
    const { name, summary } = entry;
    const goal = goalOf(workload, one, entry);
    const ratio = own === undefined || at === 0 ? "" : ratioText(ratioOf(own.summary, summary));
    const cells = [
      ...[what, clients, bytes, name],
      `${rateText(summary.perSecond)} (${summary.spread.map(rateText).join(" to ")})`,
      ...[summary.p50, summary.p99, summary.max].map(duration),
      `${summary.cpuMicroseconds.toFixed(1)} us`,
      ratio,
      goal === undefined ? "" : `>= ${goal.ratio}`,
    ];
    return `| ${cells.join(" | ")} |`;
  });
}

function measureRow(measure: Measure): string {
  const { what, unit, values } = measure;
  const shown = values.map((value) => value.toPrecision(3)).join(", ");
  return `| ${what} | ${shown} ${unit} | ${boundText(measure)} |`;
}

function goalRow({ what, goal, value, unit, isReached }: GoalResult): string {
  return `| ${what} | ${goal} | ${value.toPrecision(3)} ${unit} | ${isReached ? "yes" : "no"} |`;
}

/** Renders the workloads' sections. `plots` names the workloads that have an SVG plot. */
export function markdown(
  results: readonly Result[],
  plots: readonly string[],
  rounds: string,
): string[] {
  const lines = ["", "## Other workloads", ""];
  lines.push(
    `Each figure is the best of ${rounds}, which were interleaved; the spread is`,
    "in brackets. The ratio is the throughput of a case's first row divided by that of the given row.",
  );
  const goals = evaluateGoals(results);
  if (goals.length > 0) {
    lines.push("", "### Goals", "", "| metric | goal | measured | reached |", "|---|---|---|---|");
    lines.push(...goals.map(goalRow));
  }
  for (const { workload, title, seconds, outcome, failure } of results) {
    lines.push("", `### ${workload}: ${title}`, "", `Took ${seconds.toFixed(0)} s.`);
    if (failure !== undefined) lines.push("", "Failed:", "", "```", failure, "```");
    if (plots.includes(workload)) lines.push("", `![${title}](${workload}.svg)`);
    if (outcome.cases.length > 0) {
      lines.push(
        "",
        "| operation | clients | bytes | contender | per second (spread) | p50 | p99 | max | CPU/op | ratio | goal |",
        "|---|---|---|---|---|---|---|---|---|---|---|",
        ...outcome.cases.flatMap((one) => caseRows(workload, one)),
      );
    }
    if (outcome.measures.length > 0) {
      lines.push("", "| metric | rounds | goal |", "|---|---|---|");
      lines.push(...outcome.measures.map(measureRow));
    }
    lines.push(...(outcome.tables ?? []));
  }
  return lines;
}
