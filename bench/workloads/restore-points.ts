/** The rate of writes while restore points are written to a directory, relative to none. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createNode, type NodeOptions, openStore, type RaftKVNode, type Store } from "raft-kv";
import { valuesOf } from "../contenders/contender.ts";
import { fillKeys, VALUE_BYTES } from "../key-load.ts";
import type { Extent, Workload } from "../suite.ts";

const CALLERS = 32;
const INTERVAL_MS: Readonly<Record<Extent["name"], number>> = {
  full: 60_000,
  quick: 6_000,
  tiny: 1_000,
};
/** The shares of the keys that are written. */
const SHARES = [0.001, 1];
const POLL_MS = 250;

/** Writes random ones of the first `keys` keys until `done` resolves, and returns their rate. */
async function rateOf(store: Store, keys: number, done: Promise<unknown>): Promise<number> {
  const [value, start] = [valuesOf(VALUE_BYTES), performance.now()];
  let [written, isDone] = [0, false];
  const caller = async () => {
    for (; !isDone; written++) await store.set(`key-${Math.floor(Math.random() * keys)}`, value());
  };
  const stop = () => {
    isDone = true;
  };
  await Promise.all([done.finally(stop), ...Array.from({ length: CALLERS }, caller)]);
  return (written * 1_000) / (performance.now() - start);
}

async function untilNextPoint({ fleet }: RaftKVNode): Promise<void> {
  const read = async () => (await fleet.admin.status()).restorePoints;
  const before = (await read())?.last?.id;
  for (let points = await read(); points?.last?.id === before; points = await read()) {
    if (points?.failures) throw new Error(points.lastFailure?.message);
    await sleep(POLL_MS);
  }
}

export const restorePoints: Workload = {
  name: "restore-points",
  title: "writes with restore points, on one durable node",
  async run({ directory, extent }) {
    const every = INTERVAL_MS[extent.name];
    const withStore = async <T>(
      options: NodeOptions,
      use: (store: Store, node: RaftKVNode) => Promise<T>,
    ) => {
      const node = createNode({ dataDir: join(directory, "data"), logger: null, ...options });
      try {
        await node.fleet.activate("bench");
        await node.kv.init();
        return await use(await openStore({ kv: node.kv }), node);
      } finally {
        await node.close();
      }
    };
    // From the end of one point to the end of the next, a window has exactly one point's cost.
    const rates = (options: NodeOptions, window: (node: RaftKVNode) => Promise<unknown>) =>
      withStore(options, async (store, node) => {
        const keys = SHARES.map((share) => Math.ceil(share * extent.manyKeys));
        await rateOf(store, keys[0] as number, options.backup ? window(node) : sleep(every / 10));
        const found: number[] = [];
        for (const count of keys) found.push(await rateOf(store, count, window(node)));
        return found;
      });
    await withStore({}, (store) =>
      fillKeys({ set: (key, value) => store.set(key, value) }, extent.manyKeys, (turn) => turn),
    );
    // The first run after filling is slower, so it is discarded.
    await rates({ backup: null }, () => sleep(every / 2));
    const baseline = () => rates({ backup: null }, () => sleep(every));
    const rounds: number[][] = [];
    let before = await baseline();
    while (rounds.length < extent.failovers) {
      const backup = { to: join(directory, "points"), every };
      const withPoints = await rates({ backup }, untilNextPoint);
      const after = await baseline();
      const without = (at: number) => ((before[at] as number) + (after[at] as number)) / 2;
      rounds.push(withPoints.map((rate, at) => rate / without(at)));
      before = after;
    }
    const measures = SHARES.map((share, at) => ({
      what: `writes to ${100 * share} % of the keys with a point every ${every / 1000} s, vs none`,
      unit: "times",
      values: rounds.map((round) => round[at] as number),
      minimum: 0.95,
    }));
    return { cases: [], measures };
  },
};
