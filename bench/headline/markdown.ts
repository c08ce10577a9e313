/** Headline results as Markdown tables and as console lines. */
import {
  type Figure,
  figureOf,
  figureOfRedis,
  ratioToRedis,
  type ScenarioResult,
  scenarioOf,
} from "./results.ts";
import { CONTENDER_NAMES, CONTENDERS, type ContenderName } from "./scenarios.ts";

/** Formats a number with three significant digits. */
export function numberText(value: number): string {
  return Number(value.toPrecision(3)).toLocaleString("en-US", { maximumFractionDigits: 3 });
}

export function timesText(ratio: number | null): string {
  return ratio === null ? "–" : `${ratio.toFixed(ratio >= 100 ? 0 : ratio >= 10 ? 1 : 2)}×`;
}

export function timeText(milliseconds: number | null): string {
  if (milliseconds === null) return "–";
  const isShort = milliseconds < 0.9995;
  return isShort ? `${numberText(milliseconds * 1000)} µs` : `${numberText(milliseconds)} ms`;
}

function microsecondsText(microseconds: number | null): string {
  return timeText(microseconds === null ? null : microseconds / 1000);
}

function percentText(share: number | null): string {
  return share === null ? "–" : `${(share * 100).toFixed(0)}%`;
}

export function networkText(delayMs: number): string {
  return delayMs === 0 ? "Loopback" : `${delayMs} ms of added round-trip time`;
}

export function contendersOf({ rounds }: ScenarioResult): ContenderName[] {
  return CONTENDER_NAMES.filter((name) => rounds[name] !== undefined);
}

export function table(head: readonly string[], rows: readonly (readonly string[])[]): string[] {
  if (rows.length === 0) return [];
  const line = (cells: readonly string[]) => `| ${cells.join(" | ")} |`;
  return ["", line(head), `|${"---|".repeat(head.length)}`, ...rows.map(line)];
}

/** A contender's cells, by column title. */
function cellsOf(result: ScenarioResult, name: ContenderName): Record<string, string> {
  const of = (figure: Figure) => figureOf(result, name, figure);
  const rates = (result.rounds[name] ?? []).map(({ perSecond }) => perSecond);
  const rate = numberText(of("perSecond") ?? 0);
  const cpuText = microsecondsText(of("cpuMicroseconds"));
  const thread = result.rounds[name]?.at(-1)?.thread;
  const threadText = `${microsecondsText(of("threadMicroseconds"))}${thread ? ` (${thread})` : ""}`;
  const versus = (figure: Figure) => timesText(ratioToRedis(result, name, figure));
  const relay = result.delayMs === 0 ? {} : { "Relay CPU": percentText(of("relayCores")) };
  if (scenarioOf(result).group === "open-loop") {
    return {
      "Requests/s": rate,
      p50: timeText(of("p50")),
      "p50 vs. Redis": versus("p50"),
      p99: timeText(of("p99")),
      "p99 vs. Redis": versus("p99"),
      "CPU/request": cpuText,
      "Reads under a lease": percentText(of("localShare")),
      ...relay,
    };
  }
  return {
    "Operations/s": rate,
    Range: `${numberText(Math.min(...rates))}–${numberText(Math.max(...rates))}`,
    "vs. Redis": versus("perSecond"),
    p50: timeText(of("p50")),
    p99: timeText(of("p99")),
    "Write p99": timeText(of("writeP99")),
    "CPU/operation": cpuText,
    "Busiest thread": threadText,
    "Reads under a lease": percentText(of("localShare")),
    ...relay,
  };
}

/** All figures of scenarios that have the same kind of load. */
function detailTable(results: readonly ScenarioResult[]): string[] {
  const rows = results.flatMap((result) =>
    contendersOf(result).map((name, at) => ({
      Workload: at === 0 ? scenarioOf(result).title : "",
      Store: CONTENDERS[name],
      ...cellsOf(result, name),
    })),
  );
  return table(Object.keys(rows[0] ?? {}), rows.map(Object.values));
}

/** Throughput relative to Redis, with one row per scenario. */
function summaryTable(results: readonly ScenarioResult[]): string[] {
  const entrants = results.flatMap((result) => scenarioOf(result).contenders);
  const others = CONTENDER_NAMES.filter(
    (name) => !name.endsWith("redis") && entrants.includes(name),
  );
  const rows = results.flatMap((result) => {
    const redis = figureOfRedis(result, "perSecond");
    const ratios = others.map((name) => timesText(ratioToRedis(result, name, "perSecond")));
    return redis === null ? [] : [[scenarioOf(result).title, `${numberText(redis)}/s`, ...ratios]];
  });
  return table(["Workload", "Redis", ...others.map((name) => CONTENDERS[name])], rows);
}

/** The headline sections of the report. */
export function headlineMarkdown(results: readonly ScenarioResult[]): string[] {
  return [...new Set(results.map((result) => result.delayMs))].flatMap((delayMs) => {
    const inGroups = (...groups: string[]) =>
      results.filter((it) => it.delayMs === delayMs && groups.includes(scenarioOf(it).group));
    return [
      ...["", `### ${networkText(delayMs)}`],
      ...["main", "parts", "further"].flatMap((group) => summaryTable(inGroups(group))),
      ...detailTable(inGroups("main", "parts", "further")),
      ...detailTable(inGroups("open-loop")),
    ];
  });
}

/** A finished scenario, for the console. */
export function resultLines(result: ScenarioResult): string[] {
  const rows = contendersOf(result).map((name) => {
    const cells = Object.entries(cellsOf(result, name)).filter(([, text]) => text !== "–");
    return `  ${name.padEnd(13)} ${cells.map((cell) => cell.join(" ")).join(" | ")}`;
  });
  return [`${scenarioOf(result).title} (${networkText(result.delayMs)})`, ...rows];
}
