/** Headline results, their medians, and their ratios to Redis. */
import { type ContenderName, SCENARIOS, type Scenario } from "./scenarios.ts";

/** One contender's figures. Latencies are in milliseconds, and `null` means no data. */
export interface Round {
  readonly perSecond: number;
  readonly p50: number | null;
  readonly p99: number | null;
  /** Only where reads and writes are mixed. */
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
  readonly rounds: Partial<Record<ContenderName, readonly Round[]>>;
}

/** The results of a run so far. */
export interface HeadlineResults {
  readonly results: ScenarioResult[];
  /** Skipped parts and measurement conditions. */
  readonly notes: string[];
  readonly failures: string[];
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
  contender: ContenderName,
  figure: Figure,
): number | null {
  return median((rounds[contender] ?? []).map((round) => round[figure]));
}

/** The median of the Redis that has as many copies of the data as the other contenders. */
export function figureOfRedis(result: ScenarioResult, figure: Figure): number | null {
  const redis = scenarioOf(result).contenders.includes("one-redis") ? "one-redis" : "redis";
  return figureOf(result, redis, figure);
}

/** A contender's median divided by that of Redis. */
export function ratioToRedis(
  result: ScenarioResult,
  contender: ContenderName,
  figure: Figure,
): number | null {
  const [own, base] = [figureOf(result, contender, figure), figureOfRedis(result, figure)];
  return own === null || base === null || base === 0 ? null : own / base;
}

export function scenarioOf({ scenario }: ScenarioResult): Scenario {
  const found = SCENARIOS.find(({ name }) => name === scenario);
  if (found === undefined) throw new Error(`no such scenario: ${scenario}`);
  return found;
}
