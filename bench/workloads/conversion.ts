/** The time to convert stored values for an index, relative to `commandOnAllKeys`. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createNode, defineModel, type RaftKVNode } from "raft-kv";
import type { Workload } from "../suite.ts";

const SHARDS = 4;
const KEYS_PER_WAVE = 2_000;
const CALL_INTERVAL_MS = 5;
const TIME_RATIO_MAX = 2;
const OPTIONS = { policy: { minShards: SHARDS, maxShards: SHARDS } };
const PATIENT = { timeout: 600_000 };

interface OldOrder {
  tenant: string;
  total: number;
  visits: number;
}

type Order = Omit<OldOrder, "total"> & { cents: number };

const Old = defineModel({
  initial: (key: number): OldOrder => ({ tenant: `tenant ${key % 100}`, total: key, visits: 0 }),
  commands: { visit: (order) => ++order.visits },
});

const New = defineModel({
  initial: (_key: number): Order => ({ tenant: "", cents: 0, visits: 0 }),
  upgrade: (order: OldOrder | Order): Order =>
    "total" in order
      ? { tenant: order.tenant, cents: 100 * order.total, visits: order.visits }
      : order,
  commands: { visit: (order) => ++order.visits, migrate() {} },
});

type Way = "index" | "command";

interface Timing {
  readonly seconds: number;
  readonly cpuSeconds: number;
  readonly slowestCallMs: number;
}

/** Times one way to convert all values, while one caller keeps sending commands. */
async function convert({ kv }: RaftKVNode, keys: number, way: Way): Promise<Timing> {
  const old = await kv.openKeyspace("orders", Old, OPTIONS);
  for (let from = 0; from < keys; from += KEYS_PER_WAVE) {
    const length = Math.min(KEYS_PER_WAVE, keys - from);
    await Promise.all(
      Array.from({ length }, (_, at) => old.at(from + at).visit(undefined, PATIENT)),
    );
  }
  const orders = await kv.openKeyspace("orders", New, OPTIONS);
  let [isDone, slowestCallMs] = [false, 0];
  const calling = (async () => {
    for (let turn = 0; !isDone; await sleep(CALL_INTERVAL_MS)) {
      const sentAt = performance.now();
      await orders.at((turn++ * 7919) % keys).visit(undefined, PATIENT);
      slowestCallMs = Math.max(slowestCallMs, performance.now() - sentAt);
    }
  })();
  const [start, cpu] = [performance.now(), process.cpuUsage()];
  if (way === "index") await kv.createIndex("orders", "cents", ["tenant", "cents"]);
  else await orders.commandOnAllKeys("migrate", PATIENT);
  const [seconds, { user, system }] = [(performance.now() - start) / 1_000, process.cpuUsage(cpu)];
  isDone = true;
  await calling;
  if (way === "index" && (await orders.index("cents").count(PATIENT)) !== keys)
    throw new Error("the index lacks keys");
  return { seconds, cpuSeconds: (user + system) / 1e6, slowestCallMs };
}

async function timeOf(dataDir: string, keys: number, way: Way): Promise<Timing> {
  const node = createNode({ dataDir, logger: null });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    return await convert(node, keys, way);
  } finally {
    await node.close();
    rmSync(dataDir, { recursive: true, force: true });
  }
}

export const conversion: Workload = {
  name: "conversion",
  title: `converting values for a new index beside \`commandOnAllKeys\`, on ${SHARDS} shards`,
  async run({ directory, extent: { manyKeys: keys, rounds }, log }) {
    const dataDir = join(directory, "orders");
    const timings = { index: [] as Timing[], command: [] as Timing[] };
    const ways = ["index", "command"] as const;
    // These only warm up the JIT compiler.
    for (const way of ways) await timeOf(dataDir, Math.min(keys, 20_000), way);
    for (let round = 0; round < Math.min(rounds, 3); round++) {
      for (const way of round % 2 === 0 ? ways : ways.toReversed()) {
        log(`  ${keys} keys, ${way}`);
        timings[way].push(await timeOf(dataDir, keys, way));
      }
    }
    const of = (way: Way, field: keyof Timing) => timings[way].map((it) => it[field]);
    const ratios = (field: keyof Timing) =>
      of("index", field).map((own, at) => own / (of("command", field)[at] as number));
    const what = `${keys} keys: building the index`;
    const measures = [
      { what, unit: "s", values: of("index", "seconds") },
      {
        what: `${what}, vs the command`,
        unit: "times",
        values: ratios("seconds"),
        goal: TIME_RATIO_MAX,
      },
      { what: `${what}, CPU time vs the command`, unit: "times", values: ratios("cpuSeconds") },
      { what: `${what}, slowest call`, unit: "ms", values: of("index", "slowestCallMs") },
      {
        what: `${keys} keys: the command, slowest call`,
        unit: "ms",
        values: of("command", "slowestCallMs"),
      },
    ];
    return { cases: [], measures };
  },
};
