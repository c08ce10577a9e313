/** Fills one shard with ten minutes' worth of idempotency keys, then splits and merges it. */
import { join } from "node:path";
import { openStore, type Store } from "../contenders/raft-kv.ts";
import type { Measure, Workload } from "../suite.ts";

const KEYS = 1000;
const CALLERS = 256;
/** The rate that a shard must sustain. */
const IDS_PER_SECOND_MIN = 5000;

function gauge(metrics: string, name: string): number {
  return Number(new RegExp(`^raftkv_${name} (.+)`, "m").exec(metrics)?.[1]);
}

function increment({ keyspace }: Store, number: number): Promise<unknown> {
  return keyspace.command(`key-${number % KEYS}`, "increment", { id: `request-${number}` });
}

/** Sends the ids from `from` up to `to`, and returns their rate per second. */
async function fill(store: Store, from: number, to: number): Promise<number> {
  const started = performance.now();
  let next = from;
  const caller = async () => {
    while (next < to) await increment(store, next++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return ((to - from) / (performance.now() - started)) * 1000;
}

/** Splits or merges while one caller sends new ids, numbered from `from`. */
async function move(store: Store, kind: "split" | "merge", from: number): Promise<Measure[]> {
  const { node, keyspace } = store;
  const moved = new Promise<{ pause: number }>((resolve) => node.kv.events.once(kind, resolve));
  const last = (await keyspace.shards()).at(-1)?.name as string;
  const started = performance.now();
  let isOver = false;
  const call = async () => {
    for (let next = from; !isOver; next++) await increment(store, next);
  };
  const moving = node.fleet.admin[kind](last).finally(() => {
    isOver = true;
  });
  const [{ pause }] = await Promise.all([moved, moving, call()]);
  return [
    { what: `${kind}: range closed`, unit: "ms", values: [pause] },
    { what: `${kind}: total time`, unit: "ms", values: [performance.now() - started] },
  ];
}

export const ids: Workload = {
  name: "ids",
  title: "idempotency keys: rate, memory, and a split and a merge of a shard that is full of them",
  run: async ({ directory, extent }) => {
    const store = await openStore(join(directory, "node"));
    try {
      const count = 3 * extent.manyKeys;
      await fill(store, 0, 0.9 * count);
      const rate = await fill(store, 0.9 * count, count);
      const metrics = await store.node.fleet.metrics();
      const bytes = gauge(metrics, "idempotency_key_bytes") / gauge(metrics, "idempotency_keys");
      await store.node.kv.setKeyspacePolicy("registers", { maxShards: 2 });
      const what = `rate of the last tenth of ${count} ids`;
      const measures: Measure[] = [
        { what, unit: "ids/s", values: [rate], minimum: IDS_PER_SECOND_MIN },
        { what: "memory per id", unit: "bytes", values: [bytes] },
        ...(await move(store, "split", count)),
        ...(await move(store, "merge", 2 * count + 1e6)),
      ];
      if ((await increment(store, 0)) !== 1) throw new Error("the first id was forgotten");
      return { cases: [], measures };
    } finally {
      await store.node.close();
    }
  },
};
