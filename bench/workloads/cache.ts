/** A cache with a bound: what that costs its writers, how far it is exceeded, and whether the right entries stay. */
import type { RaftKVFunctions } from "raft-kv";
import { type Cache, openCache } from "raft-kv/parts";
import { fillKeys, zipf } from "../many.ts";
import { onOneNode } from "../one-node.ts";
import type { Measure, Workload } from "../suite.ts";

const lifetime = 3_600_000;
/** So many times what it may have is written, or asked for. */
const TIMES = 10;
const ASKERS = 64;
const COUNT_EVERY_MS = 20;

/** How many seconds that takes, and the longest of its calls. */
async function fill(cache: Cache, keys: number): Promise<[all: number, longest: number]> {
  let longest = 0;
  const set = async (key: string, value: string) => {
    const begun = performance.now();
    await cache.set(key, value);
    longest = Math.max(longest, performance.now() - begun);
  };
  return [await fillKeys({ set }, keys, (turn) => turn), longest / 1000];
}

/** Clients that never rest set new keys. */
async function flood(kv: RaftKVFunctions, maxEntries: number): Promise<Measure[]> {
  const unbounded = await fill(await openCache("unbounded", { kv, lifetime }), TIMES * maxEntries);
  const cache = await openCache("flooded", { kv, lifetime, maxEntries });
  let most = 0;
  const count = async () => {
    const shards = await kv.shards("flooded");
    most = Math.max(
      most,
      shards.reduce((all, { keys }) => all + keys, 0),
    );
  };
  const timer = setInterval(count, COUNT_EVERY_MS);
  const bounded = await fill(cache, TIMES * maxEntries).finally(() => clearInterval(timer));
  await count();
  return [
    {
      what: "time for new keys, to that without a bound",
      unit: "",
      values: [bounded[0] / unbounded[0]],
    },
    { what: "their longest wait, to that", unit: "", values: [bounded[1] / unbounded[1]] },
    { what: `most entries meanwhile, to ${maxEntries}`, unit: "", values: [most / maxEntries] },
  ];
}

/** How often a Map of so many entries misses; `isRenewed`: a hit makes its key the last one to go. */
function missesOf(keys: readonly string[], most: number, isRenewed: boolean): number {
  const kept = new Set<string>();
  const oldest = kept.values();
  let misses = 0;
  for (const key of keys) {
    if (!kept.has(key)) misses++;
    else if (isRenewed) kept.delete(key);
    if (kept.add(key).size > most) kept.delete(oldest.next().value as string);
  }
  return misses;
}

async function asked(kv: RaftKVFunctions, maxEntries: number): Promise<Measure[]> {
  const cache = await openCache("asked", { kv, lifetime, maxEntries });
  const all = TIMES * maxEntries;
  const keys = Array.from({ length: 2 * all }, () => `key-${zipf(all, Math.random())}`);
  let [next, misses] = [0, 0];
  const asker = async () => {
    while (next < keys.length) await cache.wrap(keys[next++] as string, () => ++misses);
  };
  await Promise.all(Array.from({ length: ASKERS }, asker));
  return [true, false].map((isRenewed) => ({
    what: `misses by Zipf's law, to a Map that drops what was ${isRenewed ? "used" : "written"} longest ago`,
    unit: "",
    values: [misses / missesOf(keys, maxEntries, isRenewed)],
  }));
}

export const cache: Workload = {
  name: "cache",
  title: "a cache with a bound, beside one without and beside Maps",
  run: (context) =>
    onOneNode(context, async (kv) => {
      const maxEntries = Math.ceil(context.extent.manyKeys / 50);
      return {
        cases: [],
        measures: [...(await flood(kv, maxEntries)), ...(await asked(kv, maxEntries))],
      };
    }),
};
