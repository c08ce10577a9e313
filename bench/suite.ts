/** Workload types and the workload runner. */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Peers } from "./contenders/peers.ts";
import type { Plan } from "./headline/plan.ts";

/** The duration and sizes of a benchmark run. */
export interface Extent {
  readonly name: "full" | "quick" | "tiny";
  /** These four apply to a comparison of two builds. */
  readonly rounds: number;
  readonly seconds: number;
  readonly clients: readonly number[];
  readonly bytes: number;
  /** The number of keys in a workload's data set. */
  readonly keys: number;
  /** How often a workload repeats an event that it times. */
  readonly repeats: number;
}

export const EXTENTS: Readonly<Record<Extent["name"], Extent>> = {
  full: {
    name: "full",
    rounds: 10,
    seconds: 0.3,
    clients: [1, 64, 1024, 4096],
    bytes: 5,
    keys: 1_000_000,
    repeats: 3,
  },
  quick: {
    name: "quick",
    rounds: 2,
    seconds: 0.15,
    clients: [1, 1024],
    bytes: 5,
    keys: 100_000,
    repeats: 1,
  },
  tiny: {
    name: "tiny",
    rounds: 2,
    seconds: 0.05,
    clients: [1, 16],
    bytes: 5,
    keys: 1000,
    repeats: 1,
  },
};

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
  /** Returns the results as lines of Markdown. */
  run(context: Context): Promise<string[]>;
}

/** A workload's lines of Markdown, or its failure. */
export interface Result {
  readonly workload: string;
  readonly title: string;
  readonly seconds: number;
  readonly lines: readonly string[];
  readonly failure?: string;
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
  const done = (rest: Pick<Result, "lines" | "failure">): Result => {
    return { workload: name, title, seconds: (performance.now() - start) / 1000, ...rest };
  };
  try {
    const lines = await run({ ...context, directory });
    for (const line of lines) context.log(line);
    return done({ lines });
  } catch (error) {
    const failure = error instanceof Error ? (error.stack ?? error.message) : String(error);
    context.log(`  failed: ${failure}`);
    return done({ lines: [], failure });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
