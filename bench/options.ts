/** The command line of `npm run bench`. */
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import type { Plan } from "./headline/plan.ts";
import { TIMINGS } from "./headline/run.ts";
import { CONTENDER_NAMES, type ContenderName, SCENARIOS } from "./headline/scenarios.ts";
import { WORKLOADS, workloadsOf } from "./registry.ts";
import { EXTENTS, type Extent, type Workload } from "./suite.ts";

export const USAGE = `usage: npm run bench -- [--all | --only NAME,NAME] [--quick | --tiny] [--rounds N] [--seconds N]
                        [--keep-addon] [--no-peers] [--insecure] [--output FOLDER]
         headline:      [--contenders NAME,NAME] [--delay MS,MS] [--rate N] [--keys N] [--profile FOLDER]
         others:        [--keys N]
       npm run bench -- --against FOLDER [--three] [--quick] [--clients N,N] [--bytes N]
                        [--delay MS] [--slow-sync MS] [--insecure]
       npm run bench -- --list | --install-peers`;

/** This program is bundled into bench/dist. */
const BENCH = resolve(import.meta.dirname, "..");

const FLAGS = {
  all: { type: "boolean", default: false },
  only: { type: "string" },
  quick: { type: "boolean", default: false },
  tiny: { type: "boolean", default: false },
  rounds: { type: "string" },
  seconds: { type: "string" },
  contenders: { type: "string" },
  delay: { type: "string" },
  rate: { type: "string" },
  profile: { type: "string" },
  clients: { type: "string" },
  bytes: { type: "string" },
  keys: { type: "string" },
  output: { type: "string", default: join(BENCH, "report") },
  against: { type: "string" },
  "slow-sync": { type: "string" },
  three: { type: "boolean", default: false },
  "no-peers": { type: "boolean", default: false },
  insecure: { type: "boolean", default: false },
  list: { type: "boolean", default: false },
  "install-peers": { type: "boolean", default: false },
  // Internal: marks a child process (isolated.ts).
  isolated: { type: "string" },
} as const;

const NUMBER_KINDS = {
  "positive integers": (value: number) => Number.isInteger(value) && value > 0,
  "positive numbers": (value: number) => Number.isFinite(value) && value > 0,
  "numbers from 0 to 100": (value: number) => value >= 0 && value <= 100,
};

export interface Options {
  readonly flags: ReturnType<typeof parseArgs<{ options: typeof FLAGS }>>["values"];
  readonly plan: Plan;
  /** The selected workloads outside the headline set, and their extent. */
  readonly workloads: readonly Workload[];
  readonly extent: Extent;
  /** The time that a comparison of two builds adds to every disk sync. */
  readonly slowSyncMs: number;
}

function parseNumbers(
  text: string | undefined,
  kind: keyof typeof NUMBER_KINDS = "positive integers",
): number[] | undefined {
  const numbers = text?.split(",").map((part) => (part.trim() === "" ? Number.NaN : Number(part)));
  if (numbers === undefined || numbers.every(NUMBER_KINDS[kind])) return numbers;
  throw new Error(`"${text}" is invalid: expected ${kind}`);
}

function parseContenders(text: string | undefined): readonly ContenderName[] {
  const names: readonly string[] = text?.split(",") ?? CONTENDER_NAMES;
  const unknown = names.find((name) => !CONTENDER_NAMES.some((known) => known === name));
  if (unknown === undefined) return CONTENDER_NAMES.filter((name) => names.includes(name));
  throw new Error(`no such contender: ${unknown}; choose from ${CONTENDER_NAMES.join(", ")}`);
}

/** Throws on an invalid argument. */
export function parseOptions(args: readonly string[]): Options {
  const { values: flags } = parseArgs({ args: [...args], options: FLAGS });
  if (flags.all && flags.only !== undefined) throw new Error("use either --all or --only");
  const only = flags.only?.split(",");
  const scenarios = SCENARIOS.filter(({ name }) => only?.includes(name) ?? true);
  const others = (only ?? []).filter((name) => !scenarios.some((it) => it.name === name));
  const contenders = parseContenders(flags.contenders);
  const unmatched = scenarios.find(
    (it) => !it.contenders.some((name) => contenders.includes(name)),
  );
  if (only !== undefined && unmatched !== undefined) {
    throw new Error(`${unmatched.name} runs only with ${unmatched.contenders.join(", ")}`);
  }
  const size = flags.tiny ? "tiny" : flags.quick ? "quick" : "full";
  const [preset, timing] = [EXTENTS[size], TIMINGS[size]];
  const rounds = parseNumbers(flags.rounds)?.[0];
  const seconds = parseNumbers(flags.seconds, "positive numbers")?.[0];
  const extent = {
    ...preset,
    rounds: rounds ?? preset.rounds,
    seconds: seconds ?? preset.seconds,
    clients: parseNumbers(flags.clients) ?? preset.clients,
    bytes: parseNumbers(flags.bytes)?.[0] ?? preset.bytes,
    keys: parseNumbers(flags.keys)?.[0] ?? preset.keys,
  };
  const plan = {
    scenarios,
    contenders,
    delays:
      parseNumbers(flags.delay, "numbers from 0 to 100") ?? (only === undefined ? [0, 1] : [0]),
    timing: {
      ...timing,
      rounds: rounds ?? timing.rounds,
      delayedRounds: rounds ?? timing.delayedRounds,
      seconds: seconds ?? timing.seconds,
      requestsPerSecond: parseNumbers(flags.rate)?.[0] ?? timing.requestsPerSecond,
      keysMax: parseNumbers(flags.keys)?.[0] ?? timing.keysMax,
    },
    peersFolder: resolve(process.env.RAFT_KV_BENCH_PEERS ?? join(BENCH, "peers")),
    profileFolder: flags.profile === undefined ? undefined : resolve(flags.profile),
  };
  const [slowSyncMs = 0] = parseNumbers(flags["slow-sync"], "numbers from 0 to 100") ?? [];
  if (slowSyncMs > 0 && flags.against === undefined) throw new Error("--slow-sync needs --against");
  const workloads = flags.all ? WORKLOADS : workloadsOf(others);
  return { flags, plan, extent, workloads, slowSyncMs };
}
