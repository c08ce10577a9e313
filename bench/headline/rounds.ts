/** Measures one scenario in rounds that alternate between the contenders. */
import { setTimeout as sleep } from "node:timers/promises";
import { waitForJobs } from "./checkouts.ts";
import { type Sample, sharedNow, type Window } from "./closed-loop.ts";
import { keyAt, newValue } from "./data.ts";
import { relayCpu } from "./delay.ts";
import type { Application, Deployment } from "./deployment.ts";
import { merge, quantileOf } from "./histogram.ts";
import { requestSender } from "./http-service.ts";
import { runArrivals } from "./open-loop.ts";
import type { Timing } from "./plan.ts";
import type { Round } from "./results.ts";
import {
  type CheckoutLoad,
  type ContenderName,
  type DataSet,
  type Entrant,
  type Scenario,
  SMALL_DATA,
  type StoreLoad,
} from "./scenarios.ts";
import { busiestThread, threadTimes } from "./threads.ts";

const HTTP_WARM_UP_CALLERS = 64;
/** HTTP rounds are longer, to have enough requests for a p99. */
const HTTP_ROUND_FACTOR = 2;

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

async function httpLoad({ applications }: Deployment, timing: Timing): Promise<Load> {
  const ports = applications.map((it, at) => it.call("serve", { createsSessions: at === 0 }));
  const send = requestSender(await Promise.all(ports));
  // The measured rate is too low to get the request path optimized.
  const { to } = windowAfter(0, timing.jitSeconds);
  const caller = async () => {
    while (sharedNow() < to) await send();
  };
  await Promise.all(Array.from({ length: HTTP_WARM_UP_CALLERS }, caller));
  return async (window) => [await runArrivals(send, timing.requestsPerSecond, window)];
}

async function checkoutLoad(
  deployment: Deployment,
  load: CheckoutLoad,
  timing: Timing,
): Promise<Load> {
  const run: Load = (window) =>
    Promise.all(deployment.applications.map((it) => it.call("checkout", { load, window })));
  // The warm-up after startup ran no transactions.
  await run(windowAfter(timing.jitSeconds, 0));
  await auditShop(deployment);
  return run;
}

async function prepareLoad(
  deployment: Deployment,
  { load }: Scenario,
  timing: Timing,
): Promise<Load> {
  if (load.kind === "http") return httpLoad(deployment, timing);
  if (load.kind === "store") return storeLoad(deployment, load);
  if (load.kind === "checkout") return checkoutLoad(deployment, load, timing);
  const { applications } = deployment;
  const perSecond = load.perSecond / applications.length;
  return (window) =>
    Promise.all(applications.map((it) => it.call("arrive", { perSecond, window })));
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
async function refill(deployment: Deployment, load: StoreLoad, timing: Timing): Promise<void> {
  if (!FILLS_A_CACHE.includes(deployment.name)) return;
  const busy = storeLoad(deployment, { ...load, callers: [32, 32, 32] });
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
    readP99: quantileOf(reads, 0.99),
    writeP99: quantileOf(writes, 0.99),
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

/** Throws if any command so far was lost or repeated on an audited key. */
async function audit({ applications }: Deployment, data: DataSet): Promise<void> {
  const all = await Promise.all(applications.map((it) => it.call("receipts", data)));
  await applications[0]?.call("audit", all);
}

/** Waits for the workers, and throws if any part of a checkout was lost or repeated. */
async function auditShop({ applications }: Deployment): Promise<void> {
  await waitForJobs("the number of jobs that ran", async () => {
    const owed = await Promise.all(applications.map((it) => it.call("jobsOwed", null)));
    // A job may run more than once.
    return Math.max(
      0,
      owed.reduce((sum, jobs) => sum + jobs),
    );
  });
  const ledgers = await Promise.all(applications.map((it) => it.call("checkoutLedger", null)));
  await applications[0]?.call("auditCheckouts", ledgers);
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
  const { load, baseline } = scenario;
  const seconds = timing.seconds * (load.kind === "http" ? HTTP_ROUND_FACTOR : 1);
  const entries = new Map<
    Entrant,
    { deployment: Deployment; data: DataSet; run: Load; rounds: Round[] }
  >();
  const fail = (deployment: Deployment, error: unknown) => {
    for (const [name, entry] of entries) if (entry.deployment === deployment) entries.delete(name);
    return onFailure(deployment, error);
  };
  for (const deployment of deployments) {
    const sets: [Entrant, DataSet][] = [[deployment.name, scenario.data]];
    if (baseline && deployment.name === "members") sets.push(["baseline", baseline.data]);
    try {
      onPrepare(deployment);
      for (const [name, whole] of sets) {
        const data = capped(whole, timing.keysMax);
        await deployment.use(data);
        const run = await prepareLoad(deployment, scenario, timing);
        entries.set(name, { deployment, data, run, rounds: [] });
      }
    } catch (error) {
      await fail(deployment, error);
    }
  }
  for (let round = 0; round < timing.rounds && entries.size > 0; round++) {
    onRound(round);
    // The order rotates, so that no contender is always first.
    const order = [...entries];
    order.push(...order.splice(0, round % order.length));
    for (const [name, { deployment, data, run, rounds }] of order) {
      if (!entries.has(name)) continue;
      try {
        await deployment.use(data);
        if (load.kind === "store") await refill(deployment, load, timing);
        rounds.push(await measureRound(deployment, run, { ...timing, seconds }));
        if (data.isShop) await auditShop(deployment);
        else await checkFreshness(deployment.applications, data);
        if (data.hasQuotas) await audit(deployment, data);
      } catch (error) {
        await fail(deployment, error);
      }
    }
  }
  return Object.fromEntries([...entries].map(([name, { rounds }]) => [name, rounds]));
}
