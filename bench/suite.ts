/** Workload types and the workload runner. */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Peers } from "./contenders/peers.ts";
import type { Plan } from "./headline/plan.ts";
import { type Operation, type OtherCpu, runClients } from "./loop.ts";
import { type Figures, type Summary, summaryOf } from "./statistics.ts";

/** The duration and sizes of a benchmark run. */
export interface Extent {
  readonly name: "full" | "quick" | "tiny";
  readonly rounds: number;
  readonly seconds: number;
  readonly clients: readonly number[];
  readonly bytes: readonly number[];
  readonly shards: readonly number[];
  /** The base key count of the large-data workloads. */
  readonly manyKeys: number;
  readonly splitKeys: number;
  readonly idleGroups: number;
  readonly failovers: number;
}

export const EXTENTS: Readonly<Record<Extent["name"], Extent>> = {
  full: {
    name: "full",
    rounds: 10,
    seconds: 0.3,
    clients: [1, 64, 1024, 4096],
    bytes: [5, 100, 1024],
    shards: [1, 4, 16, 64],
    manyKeys: 1_000_000,
    splitKeys: 100_000,
    idleGroups: 1000,
    failovers: 3,
  },
  quick: {
    name: "quick",
    rounds: 2,
    seconds: 0.15,
    clients: [1, 1024],
    bytes: [5],
    shards: [1, 16],
    manyKeys: 100_000,
    splitKeys: 20_000,
    idleGroups: 100,
    failovers: 1,
  },
  tiny: {
    name: "tiny",
    rounds: 2,
    seconds: 0.05,
    clients: [1, 16],
    bytes: [5],
    shards: [1, 2],
    manyKeys: 1000,
    splitKeys: 1000,
    idleGroups: 5,
    failovers: 1,
  },
};

export type Role = "raft-kv" | "ceiling" | "peer";

/** One contender's operation in a case, with the CPU meter of its other processes. */
export interface Runner {
  readonly name: string;
  readonly role: Role;
  readonly operation: Operation;
  readonly otherCpu?: OtherCpu;
}

/** One runner's result in a case. */
export interface Entry {
  readonly name: string;
  readonly role: Role;
  readonly summary: Summary;
}

/** The results of interleaved runners. Ratios compare the first entry with each other one. */
export interface Case {
  readonly what: string;
  readonly clients: number;
  readonly bytes: number;
  readonly entries: readonly Entry[];
}

/** A metric outside the throughput tables, with one value per round. */
export interface Measure {
  readonly what: string;
  readonly unit: string;
  readonly values: readonly number[];
  /** The upper bound for the median value. */
  readonly goal?: number;
  /** The lower bound for the median value. */
  readonly minimum?: number;
}

export interface Outcome {
  readonly cases: readonly Case[];
  readonly measures: readonly Measure[];
  /** Lines of Markdown, for results that are neither cases nor measures. */
  readonly tables?: readonly string[];
}

/** The environment passed to a workload. */
export interface Context {
  readonly extent: Extent;
  /** An empty temporary directory. */
  readonly directory: string;
  readonly peers: Peers;
  /** The headline options, for a workload that uses the headline's deployments. */
  readonly plan?: Plan;
  log(line: string): void;
}

/** A named benchmark, listed in registry.ts. */
export interface Workload {
  readonly name: string;
  readonly title: string;
  run(context: Context): Promise<Outcome>;
}

/** A workload's outcome or failure. */
export interface Result {
  readonly workload: string;
  readonly title: string;
  readonly seconds: number;
  readonly outcome: Outcome;
  readonly failure?: string;
}

/** Runs every runner once in each round, one after the other. */
export async function runCase(
  { extent, log }: Context,
  what: Pick<Case, "what" | "clients" | "bytes">,
  runners: readonly Runner[],
): Promise<Case> {
  log(`  ${what.what}, ${what.clients} clients, ${what.bytes} bytes`);
  const rounds: Figures[][] = runners.map(() => []);
  for (let round = 0; round < extent.rounds; round++) {
    for (const [at, { operation, otherCpu }] of runners.entries()) {
      rounds[at]?.push(await runClients(what.clients, extent.seconds, operation, otherCpu));
    }
  }
  const entries = runners.map(({ name, role }, at) => {
    return { name, role, summary: summaryOf(rounds[at] ?? []) };
  });
  return { ...what, entries };
}

/** Runs a workload. An exception is reported in the result's `failure`. */
export async function runWorkload(
  { name, title, run }: Workload,
  context: Context,
): Promise<Result> {
  const directory = join(context.directory, name);
  mkdirSync(directory, { recursive: true });
  context.log(`${name}: ${title}`);
  const start = performance.now();
  const done = (rest: Pick<Result, "outcome" | "failure">): Result => {
    return { workload: name, title, seconds: (performance.now() - start) / 1000, ...rest };
  };
  try {
    return done({ outcome: await run({ ...context, directory }) });
  } catch (error) {
    const failure = error instanceof Error ? (error.stack ?? error.message) : String(error);
    context.log(`  failed: ${failure}`);
    return done({ outcome: { cases: [], measures: [] }, failure });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
