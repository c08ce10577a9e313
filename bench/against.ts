/**
 * This build beside another one, both in one process, in short turns.
 *
 * On a shared machine two runs differ by half, whatever was changed. Two turns of a few hundredths of
 * a second that follow each other meet the same neighbours, so the median of their ratios shows what
 * a change makes of a few per cent. Within a process one of two equal builds is ahead by as much all the
 * time: the one opened first lies elsewhere in memory, and the compiler met it first. So each round has
 * a process of its own, and every other one opens the builds in the other order.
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
import { byRequest, type Operation, runClients } from "./loop.ts";
import { onOneValue } from "./one-value.ts";
import { type Figures, quantile } from "./statistics.ts";
import type { Context } from "./suite.ts";

/** How many turns take as long as a workload runs in each round: 50 ms each in a full run. */
const TURNS_PER_RUN = 6;
/** Pairs of turns in each round. */
const PAIRS_PER_ROUND = 10;
/** Pairs before those that count, so that both are compiled. */
const WARM_UP_PAIRS = 4;

/** A ratio of this build to the other one, over all pairs of turns. */
export interface Middle {
  readonly median: number;
  /** Half of the pairs are between these. */
  readonly quartiles: readonly [number, number];
}

/** The middle of some ratios. */
export function middleOf(ratios: readonly number[]): Middle {
  const sorted = ratios.toSorted((a, b) => a - b);
  return {
    median: quantile(sorted, 0.5),
    quartiles: [quantile(sorted, 0.25), quantile(sorted, 0.75)],
  };
}

/** The build in a folder that has what `npm run build` makes. */
export async function buildIn(folder: string): Promise<Build> {
  const module = resolve(folder, "dist/index.mjs");
  if (statSync(module, { throwIfNoEntry: false }) === undefined) {
    throw new Error(`${folder} has no dist/index.mjs: name a checkout after "npm run build" there`);
  }
  return await import(pathToFileURL(module).href);
}

/** How many times the other build's rate and CPU this one has, in one pair of turns. */
interface Pair {
  readonly rate: number;
  readonly cpu: number;
}

/** What two builds are compared by. */
export type Rate = Pick<Figures, "perSecond" | "cpuMicroseconds">;

/** What is compared. */
export const CALLS = ["set", "get", "set by request"] as const;

/** One of these. */
export type CallName = (typeof CALLS)[number];

/** Makes such calls on a keyspace, with values of so many bytes. */
export function operationOf(keyspace: Registers, what: CallName, bytes: number): Operation {
  const { set, get } = operationsOf(keyspace);
  if (what === "get") return (turn) => get(keyOf(turn));
  const value = valuesOf(bytes);
  const setting: Operation = (turn) => set(keyOf(turn), value());
  return what === "set" ? setting : byRequest(setting);
}

/** What one round came to, in one case. */
export interface Comparison {
  readonly what: string;
  readonly clients: number;
  readonly pairs: readonly Pair[];
}

/** Says what all rounds together came to; `measure` gives one of them, in a process of its own. */
export async function compareWith(
  measure: (round: number) => Promise<readonly Comparison[]>,
  { extent, say }: Pick<Context, "extent" | "say">,
): Promise<void> {
  const rounds: (readonly Comparison[])[] = [];
  for (let round = 0; round < extent.rounds; round++) rounds.push(await measure(round));
  for (const [at, { what, clients }] of (rounds[0] ?? []).entries()) {
    const pairs = rounds.flatMap((comparisons) => comparisons[at]?.pairs ?? []);
    const rate = wordsOf(middleOf(pairs.map((pair) => pair.rate)));
    const cpu = wordsOf(middleOf(pairs.map((pair) => pair.cpu)));
    say(`${what}, ${clients} clients: ${rate} the operations, ${cpu} the CPU of each`);
  }
}

/** Runs the calls of both builds in turns; odd rounds open the other one first. */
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
      const store = await openStore(join(directory, `${round}-${at}`), 1, build);
      stores.push(store);
      await fill(operationsOf(store.keyspace));
      const calls = CALLS.map((it) => [it, operationOf(store.keyspace, it, extent.bytes[0] ?? 1)]);
      operations.push({ ...Object.fromEntries(calls), ...(await onOneValue(store)) });
    }
    const [own, others] = isOwnFirst ? operations : operations.toReversed();
    if (own === undefined || others === undefined) throw new Error("two stores are compared");
    const comparisons: Comparison[] = [];
    for (const what of Object.keys(own)) {
      for (const clients of extent.clients) {
        const turnOf = (of: typeof own) => () =>
          runClients(clients, extent.seconds / TURNS_PER_RUN, of[what] as Operation);
        const pairs = await inTurns(turnOf(own), turnOf(others), isOwnFirst);
        comparisons.push({ what, clients, pairs });
      }
    }
    return comparisons;
  } finally {
    await Promise.all(stores.map(({ node }) => node.close()));
  }
}

/** Runs both in turns, each as often first as second. */
export async function inTurns(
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

function wordsOf({ median, quartiles }: Middle): string {
  const [low, high] = quartiles.map((ratio) => ratio.toFixed(2));
  return `${median.toFixed(3)} times (${low} to ${high})`;
}
