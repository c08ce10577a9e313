/** The rate at which callers write keys with `setMany`, relative to single calls. */
import { openStore, type Store } from "raft-kv";
import { keyOf } from "../contenders/contender.ts";
import type { Workload } from "../suite.ts";

const CALLERS = 32;
const KEYS_PER_CALL = 100;
const ROUNDS = 5;
const ROUND_MS = 1_000;
const VALUE = "v".repeat(100);

/** Returns the keys written per second. `write` returns how many it wrote from `turn` on. */
async function rateOf(write: (turn: number) => Promise<number>): Promise<number> {
  const start = performance.now();
  let written = 0;
  const caller = async (_: unknown, at: number) => {
    for (let turn = at * KEYS_PER_CALL; performance.now() < start + ROUND_MS;) {
      const count = await write(turn);
      turn += count;
      written += count;
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return (written * 1_000) / (performance.now() - start);
}

async function ratioOf(store: Store): Promise<number> {
  const single = await rateOf((turn) => store.set(keyOf(turn), VALUE + turn).then(() => 1));
  const many = await rateOf(async (turn) => {
    const entry = (_: unknown, at: number) => [keyOf(turn + at), VALUE + turn] as const;
    await store.setMany(Array.from({ length: KEYS_PER_CALL }, entry));
    return KEYS_PER_CALL;
  });
  return many / single;
}

export const setMany: Workload = {
  name: "set-many",
  title: "`setMany` beside `set`, on one durable node",
  async run({ directory }) {
    const store = await openStore({ dataDir: directory, logger: null });
    const values: number[] = [];
    try {
      await ratioOf(store);
      for (let round = 0; round < ROUNDS; round++) values.push(await ratioOf(store));
    } finally {
      await store.close();
    }
    const what = `keys per second with ${KEYS_PER_CALL} per call, vs one, from ${CALLERS} callers`;
    return { cases: [], measures: [{ what, unit: "times", values, minimum: 2 }] };
  },
};
