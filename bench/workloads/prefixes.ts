/** The store's `count` and `clear`, beside doing the same from the application. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { type Key, openStore, type Store } from "raft-kv";
import { CLIENTS, fillKeys, VALUE_BYTES } from "../key-load.ts";
import { quantile } from "../statistics.ts";
import type { Measure, Workload } from "../suite.ts";

const PREFIX = ["users"];
/** `count` must reach ten times the rate of `entries`, and `clear` five times that of its rival. */
const COUNT_TIME_RATIO_MAX = 0.1;
const CLEAR_TIME_RATIO_MAX = 0.2;
const PAGE_ENTRIES = 1_000;
/** The default policy starts a split well within this time. */
const SETTLED_MS = 6_000;
const POLL_MS = 200;

/** Waits until no shard has changed for a while, so that the split after filling is not timed. */
async function untilSettled(store: Store, quietMs: number): Promise<void> {
  let [layout, since] = ["", performance.now()];
  while (performance.now() - since < quietMs) {
    await sleep(POLL_MS);
    const states = (await store.kv.shards("store")).map(({ state }) => state);
    if (`${states}` === layout && states.every((state) => state === "serving")) continue;
    [layout, since] = [`${states}`, performance.now()];
  }
}

async function countEntries(store: Store): Promise<number> {
  let count = 0;
  for await (const _ of store.entries({ prefix: PREFIX })) count++;
  return count;
}

/** Lists only the keys, and fetches each page while the previous one is being deleted. */
async function listAndDelete(store: Store): Promise<number> {
  const list = (cursor?: string) =>
    store.list({ prefix: PREFIX, limit: PAGE_ENTRIES, values: false, cursor });
  const remove = ({ key }: { key: Key }) => store.delete(key);
  let deleted = 0;
  for (let page = await list(); ;) {
    const next = page.cursor === undefined ? undefined : list(page.cursor);
    deleted += (await Promise.all(page.entries.map(remove))).filter(Boolean).length;
    if (next === undefined) return deleted;
    page = await next;
  }
}

async function secondsOf(keys: number, work: () => Promise<number>): Promise<number> {
  const since = performance.now();
  const found = await work();
  if (found !== keys) throw new Error(`found ${found} of ${keys} keys`);
  return (performance.now() - since) / 1000;
}

/** Runs `work` beside one caller that writes another key, and adds its latencies to `times`. */
async function besideWriter<T>(store: Store, times: number[], work: Promise<T>): Promise<T> {
  let isRunning = true;
  const write = async () => {
    while (isRunning) {
      const since = performance.now();
      await store.increment("other");
      times.push(performance.now() - since);
    }
  };
  const stop = () => {
    isRunning = false;
  };
  return (await Promise.all([work.finally(stop), write()]))[0];
}

export const prefixes: Workload = {
  name: "prefixes",
  title: `counting and clearing a prefix of a store, filled by ${CLIENTS} clients`,
  run: async ({ directory, extent: { manyKeys: keys, rounds }, log }) => {
    const dataDir = join(directory, "store");
    const seconds = { entries: [], count: [], listed: [], clear: [] } as Record<
      "entries" | "count" | "listed" | "clear",
      number[]
    >;
    const writes: number[] = [];
    for (let round = 0; round < Math.min(rounds, 3); round++) {
      const kinds = ["listed", "clear"] as const;
      for (const kind of round % 2 === 0 ? kinds : kinds.toReversed()) {
        const store = await openStore({ dataDir, ordered: true });
        try {
          const set = (key: string, value: unknown) => store.set([...PREFIX, key], value);
          const filling = await fillKeys({ set }, keys, (turn) => (turn * 7919) % keys);
          log(`  ${keys} keys: ${filling.toFixed(1)} s`);
          await untilSettled(store, Math.min(SETTLED_MS, filling * 1000));
          const count = () => store.count({ prefix: PREFIX });
          if (kind === "listed") {
            seconds.entries.push(await secondsOf(keys, () => countEntries(store)));
            seconds.listed.push(await secondsOf(keys, () => listAndDelete(store)));
          } else {
            const clear = () => store.clear({ prefix: PREFIX });
            seconds.count.push(await secondsOf(keys, count));
            seconds.clear.push(await secondsOf(keys, clear));
            await fillKeys({ set }, Math.ceil(keys / 5), (turn) => turn);
            await besideWriter(store, writes, clear());
          }
          await secondsOf(0, count);
        } finally {
          await store.close();
          rmSync(dataDir, { recursive: true, force: true });
        }
      }
    }
    const ratios = (own: number[], rival: number[]) => own.map((it, at) => it / (rival[at] ?? 0));
    const what = `${keys} values of ${VALUE_BYTES} bytes`;
    const measures: Measure[] = [
      { what: `entries, ${what}`, unit: "s", values: seconds.entries },
      { what: `count, ${what}`, unit: "s", values: seconds.count },
      { what: `list and delete, ${what}`, unit: "s", values: seconds.listed },
      { what: `clear, ${what}`, unit: "s", values: seconds.clear },
      {
        what: "another key's write while a fifth as many are cleared, p99",
        unit: "ms",
        values: [quantile(Float64Array.from(writes).sort(), 0.99)],
      },
      {
        what: "count time vs entries",
        unit: "x",
        values: ratios(seconds.count, seconds.entries),
        goal: COUNT_TIME_RATIO_MAX,
      },
      {
        what: "clear time vs list and delete",
        unit: "x",
        values: ratios(seconds.clear, seconds.listed),
        goal: CLEAR_TIME_RATIO_MAX,
      },
    ];
    return { cases: [], measures };
  },
};
