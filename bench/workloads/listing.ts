/** Ordered keyspaces: the cost of the index while filling, of a page as the data grows, and of a snapshot. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { createNode } from "raft-kv";
import { operationsOf, registers, type Store } from "../contenders/raft-kv.ts";
import { CLIENTS, fillKeys, VALUE_BYTES } from "../key-load.ts";
import { quantile } from "../statistics.ts";
import type { Measure, Workload } from "../suite.ts";

const SHARDS = 16;
const PAGE_ENTRIES = 50;
/** As in the workload `large`: a million keys about fit, and ten million do not. */
const MEMORY = "512 MiB";
/** An ordered keyspace must reach 0.7 of the rate. */
const FILL_TIME_RATIO_MAX = 1.43;
const PAGE_TIME_RATIO_MAX = 1.5;
const SNAPSHOT_RATE_RATIO_MIN = 0.8;
const PATIENT = { timeout: 600_000 };

async function withStore<T>(
  dataDir: string,
  ordered: boolean,
  use: (store: Store) => Promise<T>,
): Promise<T> {
  const node = createNode({ dataDir, memory: MEMORY });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    const policy = { minShards: SHARDS, maxShards: SHARDS };
    const keyspace = await node.kv.openKeyspace("registers", registers, null, policy, { ordered });
    return await use({ node, keyspace });
  } finally {
    await node.close();
    rmSync(dataDir, { recursive: true, force: true });
  }
}

/** Writes keys in random order, which is the index's worst case. Returns the seconds taken. */
function fill({ keyspace }: Store, keys: number): Promise<number> {
  return fillKeys(operationsOf(keyspace), keys, (turn) => (turn * 7919) % keys);
}

export const orderedFilling: Workload = {
  name: "ordered-filling",
  title: `filling ${SHARDS} shards with and without an ordered index, ${CLIENTS} clients`,
  run: async ({ directory, extent: { manyKeys: keys, rounds }, log }) => {
    const timeOf = (ordered: boolean) =>
      withStore(join(directory, "store"), ordered, (store) => fill(store, keys));
    const seconds = { ordered: [] as number[], unordered: [] as number[] };
    // The first fill only warms up the JIT compiler.
    await timeOf(true);
    for (let round = 0; round < Math.min(rounds, 4); round++) {
      const kinds = ["ordered", "unordered"] as const;
      for (const kind of round % 2 === 0 ? kinds : kinds.toReversed()) {
        log(`  ${keys} keys, ${kind}`);
        seconds[kind].push(await timeOf(kind === "ordered"));
      }
    }
    const ratios = seconds.ordered.map((time, at) => time / (seconds.unordered[at] as number));
    const what = `${keys} values of ${VALUE_BYTES} bytes`;
    const measures: Measure[] = [
      { what: `${what}, unordered`, unit: "s", values: seconds.unordered },
      { what: `${what}, ordered`, unit: "s", values: seconds.ordered },
      { what: "fill time vs unordered", unit: "x", values: ratios, goal: FILL_TIME_RATIO_MAX },
    ];
    return { cases: [], measures };
  },
};

/** Lists pages with their values from random keys, one at a time. Returns the median in ms. */
async function pageTime({ keyspace }: Store, keys: number, seconds: number): Promise<number> {
  const times: number[] = [];
  for (const end = performance.now() + 1000 * seconds; performance.now() < end;) {
    // Keys sort as strings, so those that start with 9 come last and may not fill a page.
    const start = `key-${Math.floor(Math.random() * 0.9 * keys)}`.replace("key-9", "key-8");
    const since = performance.now();
    const { entries } = await keyspace.list({ start, limit: PAGE_ENTRIES, query: "get" });
    times.push(performance.now() - since);
    if (entries.length !== PAGE_ENTRIES) throw new Error(`a page has ${entries.length} entries`);
  }
  return quantile(Float64Array.from(times).sort(), 0.5);
}

export const listing: Workload = {
  name: "listing",
  title: `a page of ${PAGE_ENTRIES} entries from ${SHARDS} shards, with ten times the keys`,
  run: ({ directory, extent: { manyKeys, rounds, seconds }, log }) =>
    withStore(join(directory, "small"), true, (small) =>
      withStore(join(directory, "large"), true, async (large) => {
        const [few, many] = [
          { store: small, keys: manyKeys, values: [] as number[] },
          { store: large, keys: 10 * manyKeys, values: [] as number[] },
        ];
        for (const { store, keys } of [few, many]) {
          log(`  ${keys} keys: ${(await fill(store, keys)).toFixed(1)} s`);
          await pageTime(store, keys, rounds * seconds);
        }
        for (let round = 0; round < rounds; round++) {
          for (const { store, keys, values } of [few, many])
            values.push(await pageTime(store, keys, seconds));
        }
        const ratios = many.values.map((time, at) => time / (few.values[at] as number));
        const what = "page time with ten times the keys";
        const measures: Measure[] = [
          ...[few, many].map(({ keys, values }) => ({
            what: `page, ${keys} keys`,
            unit: "ms",
            values,
          })),
          { what, unit: "x", values: ratios, goal: PAGE_TIME_RATIO_MAX },
        ];
        return { cases: [], measures };
      }),
    ),
};

/** Iterates over all entries, and returns their number per second. */
async function entryRate(keys: number, iterate: () => Promise<number>): Promise<number> {
  const since = performance.now();
  const count = await iterate();
  if (count !== keys) throw new Error(`${count} of ${keys} keys were listed`);
  return keys / ((performance.now() - since) / 1000);
}

async function countEntries(keyspace: Pick<Store["keyspace"], "entries">): Promise<number> {
  let count = 0;
  for await (const _ of keyspace.entries({ query: "get" })) count++;
  return count;
}

export const snapshotEntries: Workload = {
  name: "snapshot-entries",
  title: `iterating over ${SHARDS} shards with and without a snapshot`,
  run: ({ directory, extent: { manyKeys: keys, rounds }, log }) =>
    withStore(join(directory, "store"), true, async (store) => {
      const { node, keyspace } = store;
      const iterations = {
        ordinary: () => countEntries(keyspace),
        snapshot: () =>
          node.kv.snapshot([keyspace], (it) => countEntries(it.keyspace(keyspace)), PATIENT),
      };
      log(`  ${keys} keys: ${(await fill(store, keys)).toFixed(1)} s`);
      const rates = { ordinary: [] as number[], snapshot: [] as number[] };
      const kinds = ["snapshot", "ordinary"] as const;
      for (let round = 0; round < Math.min(rounds, 4); round++) {
        for (const kind of round % 2 === 0 ? kinds : kinds.toReversed()) {
          const rate = await entryRate(keys, iterations[kind]);
          log(`  ${kind}: ${Math.round(rate)} entries/s`);
          rates[kind].push(rate);
        }
      }
      const ratios = rates.snapshot.map((rate, at) => rate / (rates.ordinary[at] as number));
      const measures: Measure[] = [
        ...kinds.map((kind) => ({
          what: `${keys} entries, ${kind}`,
          unit: "/s",
          values: rates[kind],
        })),
        { what: "rate vs ordinary", unit: "x", values: ratios, minimum: SNAPSHOT_RATE_RATIO_MIN },
      ];
      return { cases: [], measures };
    }),
};
