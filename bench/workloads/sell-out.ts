/** A sell-out: more buyers than units, so that the last `atomic` operations are refused. */
import { join } from "node:path";
import { openStore, type Store } from "raft-kv";
import type { Measure, Workload } from "../suite.ts";

const BUYERS = 500;
const ROUNDS = 15;
const WARM_UP_ROUNDS = 5;
/** The units in stock, and the goal for the duration relative to a sale that refuses nobody. */
const SALES = [
  { units: 450, goals: { 1: 1.2, 4: 2 } },
  { units: 0, goals: { 1: 1.2, 4: 1.2 } },
] as const;

/** Returns the milliseconds until all buyers have their answer. */
async function sell(store: Store, item: string, units: number): Promise<number> {
  await store.set(item, units);
  const buy = (_: unknown, buyer: number) =>
    store.atomic().increment(item, -1, { min: 0 }).set([item, buyer], true).commit();
  const start = performance.now();
  const sold = (await Promise.all(Array.from({ length: BUYERS }, buy))).filter(({ ok }) => ok);
  const duration = performance.now() - start;
  if (sold.length !== units) throw new Error(`sold ${sold.length} of ${units} units`);
  return duration;
}

async function measure(store: Store, shards: 1 | 4): Promise<Measure[]> {
  const measures: Measure[] = [];
  for (const { units, goals } of SALES) {
    const [durations, ratios]: [number[], number[]] = [[], []];
    for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
      const control = await sell(store, `control ${units} ${round}`, BUYERS);
      const duration = await sell(store, `item ${units} ${round}`, units);
      if (round < 0) continue;
      durations.push(duration);
      ratios.push(duration / control);
    }
    const what = `${BUYERS} buyers of ${units} units, shards: ${shards}`;
    measures.push(
      { what, unit: "ms", values: durations },
      { what: `${what}, vs enough units`, unit: "times", values: ratios, goal: goals[shards] },
    );
  }
  return measures;
}

export const sellOut: Workload = {
  name: "sell-out",
  title: "refused `atomic` operations on a hot key, on one durable node",
  async run({ directory }) {
    const measures: Measure[] = [];
    for (const shards of [1, 4] as const) {
      const dataDir = join(directory, `shards-${shards}`);
      const policy = { minShards: shards, maxShards: shards };
      const store = await openStore({ dataDir, policy, logger: null });
      measures.push(...(await measure(store, shards).finally(() => store.close())));
    }
    return { cases: [], measures };
  },
};
