/** Headline results, their medians, and their evaluation against the targets. */
import { type Entrant, SCENARIOS, type Scenario, type Target } from "./scenarios.ts";

/** One contender's figures. Latencies are in milliseconds, and `null` means no data. */
export interface Round {
  readonly perSecond: number;
  readonly p50: number | null;
  readonly p99: number | null;
  readonly readP99: number | null;
  readonly writeP99: number | null;
  /** CPU time per operation of all application processes and servers. */
  readonly cpuMicroseconds: number | null;
  /** The CPU time per operation of the busiest thread, and its name. */
  readonly threadMicroseconds: number | null;
  readonly thread: string | null;
  /** The share of a core that the network relay used, which `cpuMicroseconds` excludes. */
  readonly relayCores: number | null;
  /** The share of reads on followers and clients that they answered themselves. */
  readonly localShare: number | null;
}

/** The fields of a round that are numbers. */
export type Figure = Exclude<keyof Round, "thread">;

/** A finished scenario. */
export interface ScenarioResult {
  readonly scenario: string;
  /** The added round-trip time. */
  readonly delayMs: number;
  readonly rounds: Partial<Record<Entrant, readonly Round[]>>;
}

/** The results of a run so far. */
export interface HeadlineResults {
  readonly results: ScenarioResult[];
  /** Skipped parts and measurement conditions. */
  readonly notes: string[];
  readonly failures: string[];
}

export interface Verdict {
  readonly scenario: Scenario;
  readonly target: Target;
  /** `null` if the run lacks a contender that the target needs. */
  readonly value: number | null;
  readonly isMet: boolean;
}

/** The median of the values that are not `null`. */
export function median(values: readonly (number | null)[]): number | null {
  const sorted = values.filter((value) => value !== null).sort((a, b) => a - b);
  const [low, high] = [sorted[(sorted.length - 1) >> 1], sorted[sorted.length >> 1]];
  return low === undefined || high === undefined ? null : (low + high) / 2;
}

/** The median of one figure over a contender's rounds. */
export function figureOf(
  { rounds }: ScenarioResult,
  contender: Entrant,
  figure: Figure,
): number | null {
  return median((rounds[contender] ?? []).map((round) => round[figure]));
}

/** A contender's median divided by that of the Redis with as many copies of the data. */
export function ratioToRedis(
  result: ScenarioResult,
  contender: Entrant,
  figure: Figure,
): number | null {
  const redis = scenarioOf(result).contenders.includes("one-redis") ? "one-redis" : "redis";
  return ratioOf(result, contender, redis, figure);
}

function ratioOf(
  result: ScenarioResult,
  one: Entrant,
  other: Entrant,
  figure: Figure,
): number | null {
  const [own, base] = [figureOf(result, one, figure), figureOf(result, other, figure)];
  return own === null || base === null || base === 0 ? null : own / base;
}

export function scenarioOf({ scenario }: ScenarioResult): Scenario {
  const found = SCENARIOS.find(({ name }) => name === scenario);
  if (found === undefined) throw new Error(`no such scenario: ${scenario}`);
  return found;
}

/** Evaluates the targets of every scenario that ran without delay. */
export function evaluateTargets(results: readonly ScenarioResult[]): Verdict[] {
  return results
    .filter(({ delayMs }) => delayMs === 0)
    .flatMap((result) => {
      const scenario = scenarioOf(result);
      return scenario.targets.map((target) => {
        const { contender, metric, bound } = target;
        const isMinimum = metric === "throughputRatio";
        const figure = isMinimum ? "perSecond" : "p50";
        const ratio = target.isToBaseline
          ? ratioOf(result, contender, "baseline", figure)
          : ratioToRedis(result, contender, figure);
        const value = metric === "readP99" ? figureOf(result, contender, metric) : ratio;
        const isMet = value !== null && (isMinimum ? value >= bound : value <= bound);
        return { scenario, target, value, isMet };
      });
    });
}
