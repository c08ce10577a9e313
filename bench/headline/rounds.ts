/** Measures one scenario in rounds that alternate between the contenders. */
import { setTimeout as sleep } from "node:timers/promises";
import { waitForJobs } from "./checkouts.ts";
import { type Sample, sharedNow, type Window } from "./closed-loop.ts";
import { keyAt, newValue } from "./data.ts";
import { relayCpu } from "./delay.ts";
import type { Application, Deployment } from "./deployment.ts";
import { merge, quantileOf } from "./histogram.ts";
import type { Timing } from "./plan.ts";
import type { Round } from "./results.ts";
import {
  type ContenderName,
  type DataSet,
  type Scenario,
  SMALL_DATA,
  type StoreLoad,
} from "./scenarios.ts";
import { busiestThread, threadTimes } from "./threads.ts";

const WARM_UP_CALLERS = 32;
/** Transactions run much more code at a much lower rate, so the JIT compiler needs longer. */
const SHOP_WARM_UP_FACTOR = 5;

/** These lose their read leases, and with them their caches, while they wait for their turn. */
const FILLS_A_CACHE: readonly ContenderName[] = ["local-clients", "shared"];

/** Generates load from now until the window ends. */
type Load = (window: Window) => Promise<Sample[]>;

function storeLoad({ applications }: Deployment, load: StoreLoad): Load {
  const { readShare, blocksOthers } = load;
  return async (window) => {
    const samples = applications.map(async (application, at) => {
      const callers = load.callers[at] ?? 0;
      if (callers > 0) return [await application.call("run", { callers, readShare, window })];
      if (blocksOthers) await application.call("block", window);
      return [];
    });
    return (await Promise.all(samples)).flat();
  };
}

/** The load of a scenario. `callers` replaces its own number of callers or its arrival rate. */
function loadOf(
  deployment: Deployment,
  { load }: Scenario,
  timing: Timing,
  callers?: number,
): Load {
  const inEach =
    (run: (application: Application, window: Window) => Promise<Sample>): Load =>
    (window) =>
      Promise.all(deployment.applications.map((it) => run(it, window)));
  if (load.kind === "store") {
    return storeLoad(
      deployment,
      callers ? { ...load, callers: [callers, callers, callers] } : load,
    );
  }
  const count = callers ?? load.callers;
  if (count === undefined) {
    const perSecond = timing.requestsPerSecond / deployment.applications.length;
    return inEach((it, window) => it.call("arrive", { perSecond, window }));
  }
  if (load.kind === "checkout") {
    return inEach((it, window) =>
      it.call("checkout", { load: { ...load, callers: count }, window }),
    );
  }
  const call = load.kind === "part" ? "operate" : "request";
  return inEach((it, window) => it.call(call, { callers: count, window }));
}

export function windowAfter(warmUpSeconds: number, seconds: number): Window {
  const from = sharedNow() + warmUpSeconds * 1000;
  return { from, to: from + seconds * 1000 };
}

function capped(data: DataSet, keysMax = data.keys): DataSet {
  return { ...data, keys: Math.min(data.keys, keysMax) };
}

/** Runs reads and writes in every process until their code is optimized. */
export async function warmUp(
  deployment: Deployment,
  { jitSeconds, keysMax }: Timing,
): Promise<void> {
  await deployment.use(capped(SMALL_DATA, keysMax));
  const load = storeLoad(deployment, { kind: "store", readShare: 0.8, callers: [8, 8, 8] });
  await load(windowAfter(jitSeconds, 0));
}

/** Brings caches to their steady state, which a single caller would take several seconds to reach. */
async function refill(deployment: Deployment, scenario: Scenario, timing: Timing): Promise<void> {
  if (!FILLS_A_CACHE.includes(deployment.name)) return;
  const busy = loadOf(deployment, scenario, timing, WARM_UP_CALLERS);
  await busy(windowAfter(2 * timing.warmUpSeconds, 0));
}

/** Reads a meter at both ends of the window. */
async function readAround<T>(read: () => T, { from, to }: Window) {
  await sleep(Math.max(0, from - sharedNow()));
  const [start, before] = [sharedNow(), read()];
  await sleep(Math.max(0, to - sharedNow()));
  return { before, microseconds: (sharedNow() - start) * 1000, after: read() };
}

/** The mean number of cores used during the window, given a meter of CPU microseconds. */
export async function coresUsed(cpu: () => number, window: Window): Promise<number> {
  const { before, after, microseconds } = await readAround(cpu, window);
  return (after - before) / microseconds;
}

async function measureRound(deployment: Deployment, load: Load, timing: Timing): Promise<Round> {
  const window = windowAfter(timing.warmUpSeconds, timing.seconds);
  const [samples, cores, relayCores, threads] = await Promise.all([
    load(window),
    coresUsed(deployment.cpu, window),
    coresUsed(relayCpu, window),
    readAround(() => threadTimes(deployment.pids), window),
  ]);
  const sum = (count: (sample: Sample) => number | undefined) =>
    samples.reduce((total, sample) => total + (count(sample) ?? 0), 0);
  const followerReads = sum((sample) => sample.followerReads?.total);
  const reads = merge(samples.map((sample) => sample.reads));
  const writes = merge(samples.map((sample) => sample.writes));
  const all = merge([reads, writes]);
  // Operations whose jobs pile up are not finished.
  const finished = Math.min(
    sum((it) => it.operations),
    sum((it) => it.jobs ?? it.operations),
  );
  const perSecond = finished / timing.seconds;
  const perOperation = (used: number) =>
    used > 0 && perSecond > 0 ? (used * 1e6) / perSecond : null;
  const busiest = busiestThread(threads.before, threads.after);
  return {
    perSecond,
    p50: quantileOf(all, 0.5),
    p99: quantileOf(all, 0.99),
    writeP99: quantileOf(reads, 0.99) === null ? null : quantileOf(writes, 0.99),
    cpuMicroseconds: perOperation(cores),
    threadMicroseconds: perOperation((busiest?.microseconds ?? 0) / threads.microseconds),
    thread: busiest?.name ?? null,
    relayCores,
    localShare: followerReads > 0 ? sum((it) => it.followerReads?.local) / followerReads : null,
  };
}

/** Has each process write a popular key, and throws unless all then read exactly that value. */
export async function checkFreshness(
  applications: readonly Pick<Application, "call">[],
  data: DataSet,
): Promise<void> {
  for (const [at, writer] of applications.entries()) {
    const key = keyAt(data, at);
    const value = newValue(key);
    await writer.call("set", { key, value });
    for (const read of await Promise.all(applications.map((it) => it.call("get", key)))) {
      if (read !== value) throw new Error(`stale read of ${key}: got "${read}" after "${value}"`);
    }
  }
}

/** Waits until the workers have run every job. */
function drain({ applications }: Deployment, data: DataSet): Promise<void> {
  return waitForJobs("the number of jobs that ran", async () => {
    const owed = await Promise.all(applications.map((it) => it.call("jobsOwed", data)));
    // A job may run more than once.
    return Math.max(
      0,
      owed.reduce((sum, jobs) => sum + jobs),
    );
  });
}

/** Throws if a job, a part of a checkout or a command was lost or repeated, or a read is stale. */
async function audit(deployment: Deployment, data: DataSet): Promise<void> {
  const { applications } = deployment;
  if (data.isShop || data.part) await drain(deployment, data);
  else await checkFreshness(applications, data);
  if (data.isShop) {
    const ledgers = await Promise.all(applications.map((it) => it.call("checkoutLedger", null)));
    await applications[0]?.call("auditCheckouts", ledgers);
  }
  if (data.hasQuotas) {
    const all = await Promise.all(applications.map((it) => it.call("receipts", data)));
    await applications[0]?.call("audit", all);
  }
}

export interface Observer {
  /** A contender begins to load the scenario's data, if it lacks it. */
  onPrepare(deployment: Deployment): void;
  onRound(round: number): void;
  /** A call failed or returned a wrong result. */
  onFailure(deployment: Deployment, error: unknown): Promise<void>;
}

/** Returns the rounds of each contender that did not fail. */
export async function measureScenario(
  scenario: Scenario,
  deployments: readonly Deployment[],
  timing: Timing,
  { onPrepare, onRound, onFailure }: Observer,
): Promise<Record<string, Round[]>> {
  const data = capped(scenario.data, timing.keysMax);
  const results = new Map<Deployment, Round[]>(deployments.map((it) => [it, []]));
  const attempt = (deployment: Deployment, step: () => Promise<void>) =>
    step().catch((error: unknown) => {
      results.delete(deployment);
      return onFailure(deployment, error);
    });
  for (const deployment of deployments) {
    onPrepare(deployment);
    await attempt(deployment, async () => {
      const isNew = await deployment.use(data);
      // The warm-up after startup ran only the store's code.
      if (scenario.load.kind === "store") return;
      const callers = scenario.load.kind === "part" ? undefined : WARM_UP_CALLERS;
      const seconds = timing.jitSeconds * (data.isShop && isNew ? SHOP_WARM_UP_FACTOR : 1);
      await loadOf(deployment, scenario, timing, callers)(windowAfter(seconds, 0));
      await audit(deployment, data);
    });
  }
  for (let round = 0; round < timing.rounds && results.size > 0; round++) {
    onRound(round);
    // The order rotates, so that no contender is always first.
    const order = [...results];
    order.push(...order.splice(0, round % order.length));
    for (const [deployment, rounds] of order) {
      await attempt(deployment, async () => {
        await refill(deployment, scenario, timing);
        rounds.push(await measureRound(deployment, loadOf(deployment, scenario, timing), timing));
        await audit(deployment, data);
      });
    }
  }
  return Object.fromEntries([...results].map(([{ name }, rounds]) => [name, rounds]));
}
