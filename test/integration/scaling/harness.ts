/**
 * Checks that the work per call does not grow with the number of callers or with unrelated data.
 * Each operation runs with 1, 20 and 400 callers, on one key and on many, with small and ten times
 * larger data, from a member and from a client of three members.
 *
 * `RAFT_KV_TEST_WORK=1` prints every measurement.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { connect, type RaftKVClient, type RaftKVNode } from "../../../ts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { combine, observeEngines, type Work, workSoFar } from "./work.ts";

export type Kv = RaftKVNode["kv"];

const ORIGINS = ["member", "client"] as const;
const CALLERS = [1, 20, 400] as const;
/** The items in the small and the large data set. */
const SIZES = [400, 4_000] as const;
/** A lone caller makes several calls in turn, so that a cost paid once does not set the baseline. */
const LONE_CALLS = 4;
/** Work that is linear in the data would grow tenfold, and in the callers 400-fold. */
const GROWTH_MAX = 3;
/** Per call: what background tasks may add, and what is too little to compare. */
const SLACK: Work = {
  entries: 1,
  bytesWritten: 512,
  requests: 2,
  bytesRead: 2_048,
  retries: 2,
  objectsDecoded: 20,
};
/**
 * One background task, such as archiving a queue's jobs, outweighs the work of a few calls. Cases
 * with few callers therefore always take this many samples, and the least counts.
 */
const SAMPLES_OF_FEW = 3;
const FEW_CALLERS_MAX = 20;
/** Keeps elections and comparisons of replicas, whose work is no call's, out of the measurements. */
const UNDISTURBED = { electionTimeout: 5_000, replicaCheckInterval: 3_600_000 };

/** One call of an operation. */
export interface Call {
  /** The same for all callers, or one of the data set's keys for each. */
  readonly key: string;
  /** Different for each call. */
  readonly id: string;
}

/** An operation, with an optional step before each call whose work is not counted. */
export type Operation<Subject> =
  | ((subject: Subject, call: Call) => Promise<unknown>)
  | {
      prepare(subject: Subject, call: Call): Promise<unknown>;
      run(subject: Subject, call: Call): Promise<unknown>;
      /** A bounded cost that a call pays or not, depending on where its data lies. */
      readonly allowance?: Partial<Work>;
    };

/** A store, keyspace or part, and its operations. */
export interface Suite<Subject> {
  open(kv: Kv, name: string): Promise<Subject>;
  /** Adds one item of the data set. Keys are `keyAt(0)`, `keyAt(1)` and so on. */
  fill(subject: Subject, key: string): Promise<unknown>;
  /** Whether calls meet on one key whatever they are given, so that one pass is enough. */
  readonly isOneKey?: boolean;
  readonly operations: Readonly<Record<string, Operation<Subject>>>;
}

interface Case {
  readonly origin: string;
  readonly size: number;
  readonly callers: number;
}

const CASES: readonly Case[] = ORIGINS.flatMap((origin) =>
  SIZES.flatMap((size) => CALLERS.map((callers) => ({ origin, size, callers }))),
);

export const keyAt = (at: number): string => `key-${String(at).padStart(5, "0")}`;

let cluster: TestCluster;
let client: RaftKVClient;
let lastId = 0;

/** Starts the members and the client for the tests of this file. */
export function useCluster(): void {
  beforeAll(async () => {
    observeEngines();
    cluster = await createTestCluster({ options: UNDISTURBED, timeout: 60_000 });
    client = await connect({ seeds: cluster.nodes.map(({ address }) => address), logger: null });
  });
  afterAll(async () => {
    await client?.close();
    await cluster?.close();
  });
}

/** The `kv` of each member and of the client. */
export function allKvs(): Kv[] {
  return [...cluster.nodes, client].map(({ kv }) => kv as Kv);
}

/** Keeps a keyspace's leaders where they are. Spreading would move them ten seconds later, amid a measurement. */
export async function pinLeaders(keyspace: string): Promise<void> {
  const { kv, fleet } = cluster.nodes[0]!;
  for (const { name } of await kv.shards(keyspace))
    await fleet.admin.transferLeader(name, (await cluster.leaderOf(name)).name);
}

async function measure<Subject>(
  subject: Subject,
  operation: Operation<Subject>,
  callers: number,
  isOneKey: boolean,
): Promise<Work> {
  const { prepare, run } = "run" in operation ? operation : { prepare: undefined, run: operation };
  const calls = Array.from({ length: callers === 1 ? LONE_CALLS : callers }, (_, at) => ({
    key: keyAt(isOneKey ? 0 : at),
    id: `id-${++lastId}`,
  }));
  if (prepare) await Promise.all(calls.map((call) => prepare(subject, call)));
  const before = await workSoFar(cluster.nodes);
  if (callers > 1) {
    const running = calls.map((call) => run(subject, call));
    // After a failure, no call may reach into the next measurement.
    await Promise.allSettled(running);
    await Promise.all(running);
  } else for (const call of calls) await run(subject, call);
  return combine(await workSoFar(cluster.nodes), before, (a, b) => (a - b) / calls.length);
}

/** Describes each kind of work that grew too much. */
function growthOf(baseline: Work, work: Work, slack: Work): string[] {
  return (Object.keys(work) as (keyof Work)[])
    .filter((kind) => work[kind] > GROWTH_MAX * baseline[kind] + slack[kind])
    .map((kind) => `${kind} per call: ${baseline[kind].toFixed(1)} to ${work[kind].toFixed(1)}`);
}

/** Compares every case with one caller on the small data set. */
async function findGrowth(slack: Work, workOf: (one: Case) => Promise<Work>): Promise<string[]> {
  const lone = { size: SIZES[0], callers: 1 };
  // The first calls also fill caches.
  for (const origin of ORIGINS) await workOf({ ...lone, origin });
  // A member works like a client for the shards that it does not lead, which vary between cases.
  const baseline = combine(
    await workOf({ ...lone, origin: "member" }),
    await workOf({ ...lone, origin: "client" }),
    Math.max,
  );
  const found: string[] = [];
  for (const one of CASES) {
    let work = await workOf(one);
    const samples = one.callers <= FEW_CALLERS_MAX ? SAMPLES_OF_FEW : 1;
    for (let n = 1; n < samples; n++) work = combine(work, await workOf(one), Math.min);
    const where = `${one.origin}, ${one.callers} callers, ${one.size} items`;
    found.push(...growthOf(baseline, work, slack).map((growth) => `${where}: ${growth}`));
  }
  return found;
}

/** Declares a test for each operation of a suite. */
export function scales<Subject>(title: string, suite: Suite<Subject>): void {
  describe(title, () => {
    const subjects = new Map<string, Subject>();
    beforeAll(async () => {
      for (const size of SIZES) {
        const name = `${title.replaceAll(" ", "-")}-${size}`;
        const [member] = await Promise.all(cluster.nodes.map(({ kv }) => suite.open(kv, name)));
        subjects.set(`member ${size}`, member!);
        subjects.set(`client ${size}`, await suite.open(client.kv, name));
        await Promise.all(Array.from({ length: size }, (_, at) => suite.fill(member!, keyAt(at))));
      }
      await cluster.settled();
    });
    test.each(Object.entries(suite.operations))("%s", async (name, operation) => {
      const found: string[] = [];
      const slack = { ...SLACK, ...("run" in operation && operation.allowance) };
      for (const keys of suite.isOneKey ? ["many keys"] : ["one key", "many keys"]) {
        const growth = await findGrowth(slack, async ({ origin, size, callers }) => {
          const subject = subjects.get(`${origin} ${size}`)!;
          const work = await measure(subject, operation, callers, keys === "one key");
          if (process.env.RAFT_KV_TEST_WORK) {
            console.log(title, name, keys, origin, callers, size, JSON.stringify(work));
          }
          return work;
        });
        found.push(...growth.map((line) => `${keys}, ${line}`));
      }
      expect(found).toEqual([]);
    });
  });
}
