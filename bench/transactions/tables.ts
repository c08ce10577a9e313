/** The transaction benchmark's ratios and tables. */
import { numberText, table, timesText, timeText } from "../headline/markdown.ts";
import { median } from "../headline/results.ts";
import { CONTENDERS } from "../headline/scenarios.ts";
import type { TransferResults, TransferRound } from "./rounds.ts";

/** One entrant's figure divided by another's, for each round that has both. */
function ratiosOf(
  results: TransferResults,
  [label, base]: readonly [string, string],
  figure: "perSecond" | "p50",
): number[] {
  return (results.get(label) ?? []).flatMap((round, at) => {
    const [own, other] = [round[figure], results.get(base)?.[at]?.[figure]];
    return own === null || !other ? [] : [own / other];
  });
}

/** The transfers that each caller completed in all rounds. */
function countsPerCaller(rounds: readonly TransferRound[]): number[] {
  return (rounds[0]?.counts ?? []).map((_, caller) =>
    rounds.reduce((sum, { counts }) => sum + (counts[caller] ?? 0), 0),
  );
}

function medianTime(rounds: readonly TransferRound[], figure: "p50" | "p99"): string {
  return timeText(median(rounds.map((round) => round[figure])));
}

/** The first entrant is the base of the ratios. */
export function latencyTable(results: TransferResults): string[] {
  const [base = ""] = results.keys();
  const rows = [...results].map(([label, rounds]) => [
    label,
    medianTime(rounds, "p50"),
    timesText(median(ratiosOf(results, [label, base], "p50"))),
    medianTime(rounds, "p99"),
  ]);
  return table(["Call", "p50", "vs. command", "p99"], rows);
}

export function throughputTable(results: TransferResults): string[] {
  const rows = [...results].map(([label, rounds]) => {
    const rates = rounds.map(({ perSecond }) => perSecond);
    const versus = (base: string) =>
      timesText(median(ratiosOf(results, [label, base], "perSecond")));
    const perCaller = countsPerCaller(rounds);
    const cpu = median(rounds.map(({ cpuMicroseconds }) => cpuMicroseconds));
    return {
      Store: label,
      "Transfers/s": numberText(median(rates) ?? 0),
      Range: `${numberText(Math.min(...rates))}–${numberText(Math.max(...rates))}`,
      "vs. Redis": versus(CONTENDERS.redis),
      "vs. etcd": versus(CONTENDERS.etcd),
      p50: medianTime(rounds, "p50"),
      p99: medianTime(rounds, "p99"),
      Worst: timeText(Math.max(...rounds.map(({ worstMs }) => worstMs))),
      "Per caller": `${Math.min(...perCaller)}–${Math.max(...perCaller)}`,
      Abandoned: String(rounds.reduce((sum, { abandoned }) => sum + abandoned, 0)),
      "CPU/transfer": timeText(cpu === null ? null : cpu / 1000),
    };
  });
  return table(Object.keys(rows[0] ?? {}), rows.map(Object.values));
}
