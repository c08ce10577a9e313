/**
 * A/B comparison of this build with another, interleaved in one process.
 *
 * On a shared machine, separate runs can differ by 50%. Consecutive samples of a few tens of
 * milliseconds see the same background load, so the median of their ratios resolves changes of a
 * few percent. Within a process, one of two identical builds stays ahead by about that much,
 * because load order affects memory layout and JIT compilation. Each round therefore gets its own
 * process, and rounds alternate the load order.
 */
import { statSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { fill, keyOf, valuesOf } from "./contenders/contender.ts";
import {
  type Build,
  openStore,
  operationsOf,
  type Registers,
  type Store,
} from "./contenders/raft-kv.ts";
import { hotKeyOperations } from "./hot-key.ts";
import { byRequest, type Operation, runClients } from "./loop.ts";
import { type Figures, quantile } from "./statistics.ts";
import type { Context } from "./suite.ts";

/** Samples per round duration, which gives 50 ms samples in a full run. */
const SAMPLES_PER_RUN = 6;
const PAIRS_PER_ROUND = 10;
/** Pairs discarded while the JIT warms up. */
const WARM_UP_PAIRS = 4;

/** The distribution of a ratio between the two builds, over all sample pairs. */
export interface RatioSummary {
  readonly median: number;
  /** The first and third quartiles. */
  readonly quartiles: readonly [number, number];
}

/** Computes the median and quartiles. */
export function summarizeRatios(ratios: readonly number[]): RatioSummary {
  const sorted = ratios.toSorted((a, b) => a - b);
  return {
    median: quantile(sorted, 0.5),
    quartiles: [quantile(sorted, 0.25), quantile(sorted, 0.75)],
  };
}

/** Loads the package from a built checkout. */
export async function loadBuild(folder: string): Promise<Build> {
  const module = resolve(folder, "dist/index.mjs");
  if (statSync(module, { throwIfNoEntry: false }) === undefined) {
    throw new Error(`${folder} has no dist/index.mjs: run "npm run build" in that checkout first`);
  }
  return await import(pathToFileURL(module).href);
}

/** Throughput and CPU per operation relative to the other build, for one pair of samples. */
interface Pair {
  readonly rate: number;
  readonly cpu: number;
}

/** The metrics that are compared. */
export type Rate = Pick<Figures, "perSecond" | "cpuMicroseconds">;

/** The operations that are compared. */
export const CALLS = ["set", "get", "set by request"] as const;

export type CallName = (typeof CALLS)[number];

/** Creates the named operation on a keyspace, with values of `bytes` bytes. */
export function operationOf(keyspace: Registers, what: CallName, bytes: number): Operation {
  const { set, get } = operationsOf(keyspace);
  if (what === "get") return (turn) => get(keyOf(turn));
  const value = valuesOf(bytes);
  const setting: Operation = (turn) => set(keyOf(turn), value());
  return what === "set" ? setting : byRequest(setting);
}

/** One round's results for one operation and client count. */
export interface Comparison {
  readonly what: string;
  readonly clients: number;
  readonly pairs: readonly Pair[];
}

/** Runs all rounds and prints their summary. `measure` runs one round in its own process. */
export async function compareWith(
  measure: (round: number) => Promise<readonly Comparison[]>,
  { extent, log }: Pick<Context, "extent" | "log">,
): Promise<void> {
  const rounds: (readonly Comparison[])[] = [];
  for (let round = 0; round < extent.rounds; round++) rounds.push(await measure(round));
  for (const [at, { what, clients }] of (rounds[0] ?? []).entries()) {
    const pairs = rounds.flatMap((comparisons) => comparisons[at]?.pairs ?? []);
    const rate = formatRatio(summarizeRatios(pairs.map((pair) => pair.rate)));
    const cpu = formatRatio(summarizeRatios(pairs.map((pair) => pair.cpu)));
    log(`${what}, ${clients} clients: throughput ${rate}, CPU per operation ${cpu}`);
  }
}

/** Measures both builds, interleaved. Odd rounds open the other build first. */
export async function measureRound(
  round: number,
  other: Build,
  { directory, extent }: Pick<Context, "directory" | "extent">,
): Promise<Comparison[]> {
  const isOwnFirst = round % 2 === 0;
  const builds = isOwnFirst ? [undefined, other] : [other, undefined];
  const stores: Store[] = [];
  const operations: Record<string, Operation>[] = [];
  try {
    for (const [at, build] of builds.entries()) {
      const store = await openStore(join(directory, `${round}-${at}`), build);
      stores.push(store);
      await fill(operationsOf(store.keyspace));
      const calls = CALLS.map((it) => [it, operationOf(store.keyspace, it, extent.bytes)]);
      operations.push({ ...Object.fromEntries(calls), ...(await hotKeyOperations(store)) });
    }
    const [own, others] = isOwnFirst ? operations : operations.toReversed();
    if (own === undefined || others === undefined) throw new Error("expected two stores");
    const comparisons: Comparison[] = [];
    for (const what of Object.keys(own)) {
      for (const clients of extent.clients) {
        const samplerOf = (of: typeof own) => () =>
          runClients(clients, extent.seconds / SAMPLES_PER_RUN, of[what] as Operation);
        const pairs = await samplePairs(samplerOf(own), samplerOf(others), isOwnFirst);
        comparisons.push({ what, clients, pairs });
      }
    }
    return comparisons;
  } finally {
    await Promise.all(stores.map(({ node }) => node.close()));
  }
}

/** Samples both builds in pairs, alternating which goes first. */
export async function samplePairs(
  own: () => Promise<Rate>,
  other: () => Promise<Rate>,
  isOwnFirst: boolean,
): Promise<Pair[]> {
  const pairs: Pair[] = [];
  for (let pair = -WARM_UP_PAIRS; pair < PAIRS_PER_ROUND; pair++) {
    const isFirst = (pair % 2 === 0) === isOwnFirst;
    const before = isFirst ? await own() : await other();
    const after = isFirst ? await other() : await own();
    const [mine, theirs] = isFirst ? [before, after] : [after, before];
    if (pair < 0) continue;
    pairs.push({
      rate: mine.perSecond / theirs.perSecond,
      cpu: mine.cpuMicroseconds / theirs.cpuMicroseconds,
    });
  }
  return pairs;
}

function formatRatio({ median, quartiles }: RatioSummary): string {
  const [low, high] = quartiles.map((ratio) => ratio.toFixed(2));
  return `${median.toFixed(3)} times (${low} to ${high})`;
}
