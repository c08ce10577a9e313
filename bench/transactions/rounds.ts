/** Measures transfers in rounds that alternate between the entrants. */
import type { Deployment } from "../headline/deployment.ts";
import { merge, quantileOf } from "../headline/histogram.ts";
import { coresUsed, windowAfter } from "../headline/rounds.ts";
import { checkBalances, type Method } from "./bank.ts";
import type { Pairs } from "./tellers.ts";

/** One row of a table: a contender and the way in which it transfers. */
export interface Entrant {
  readonly label: string;
  readonly deployment: Deployment;
  readonly method: Method;
  readonly pairs: Pairs;
  /** The number of callers in each process. */
  readonly callers: readonly number[];
}

export interface Schedule {
  readonly rounds: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
}

/** Latencies are in milliseconds. */
export interface TransferRound {
  readonly perSecond: number;
  readonly p50: number | null;
  readonly p99: number | null;
  readonly worstMs: number;
  /** The transfers of each caller. */
  readonly counts: readonly number[];
  readonly abandoned: number;
  /** CPU time per transfer of all application processes and servers. */
  readonly cpuMicroseconds: number | null;
}

/** Each entrant's rounds, by label. */
export type TransferResults = ReadonlyMap<string, readonly TransferRound[]>;

export async function measureRound(
  { deployment, method, pairs, callers }: Entrant,
  { seconds, warmUpSeconds }: Omit<Schedule, "rounds">,
): Promise<TransferRound> {
  const window = windowAfter(warmUpSeconds, seconds);
  const loads = deployment.applications.map((application, at) =>
    application.call("transfer", { method, pairs, callers: callers[at] ?? 0, window }),
  );
  const [samples, cores] = await Promise.all([
    Promise.all(loads),
    coresUsed(deployment.cpu, window),
  ]);
  const counts = samples.flatMap((sample) => sample.counts);
  const latencies = merge(samples.map((sample) => sample.latencies));
  const perSecond = counts.reduce((sum, count) => sum + count, 0) / seconds;
  return {
    perSecond,
    p50: quantileOf(latencies, 0.5),
    p99: quantileOf(latencies, 0.99),
    worstMs: Math.max(...samples.map((sample) => sample.worstMs)),
    counts,
    abandoned: samples.reduce((sum, sample) => sum + sample.abandoned, 0),
    cpuMicroseconds: cores > 0 && perSecond > 0 ? (cores * 1e6) / perSecond : null,
  };
}

/** Throws if a contender's balances are wrong afterwards. */
export async function measureRounds(
  entrants: readonly Entrant[],
  schedule: Schedule,
): Promise<TransferResults> {
  const results = new Map(entrants.map(({ label }) => [label, [] as TransferRound[]]));
  for (let round = 0; round < schedule.rounds; round++) {
    // The order rotates, so that no entrant is always first.
    const order = [...entrants];
    order.push(...order.splice(0, round % order.length));
    for (const entrant of order) {
      results.get(entrant.label)?.push(await measureRound(entrant, schedule));
    }
  }
  for (const { applications } of new Set(entrants.map(({ deployment }) => deployment))) {
    const ledgers = await Promise.all(applications.map((it) => it.call("ledger", null)));
    checkBalances((await applications[0]?.call("balances", null)) ?? [], ledgers);
  }
  return results;
}
