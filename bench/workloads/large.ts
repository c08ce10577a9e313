/** Ten times the usual keys on a node whose memory has no room for them: filled in, killed, and used. */
import { join } from "node:path";
import { Member } from "../contenders/cluster.ts";
import { KEYS } from "../contenders/contender.ts";
import { evict, usedBytes, warm, writtenBytes } from "../disk.ts";
import type { Filled, LargeStep } from "../large-node.ts";
import { VALUE_BYTES } from "../many.ts";
import type { Figures } from "../statistics.ts";
import type { Context, Measure, Workload } from "../suite.ts";

const MEMORY = "512 MiB";
const MIB: number = 2 ** 20;
const PARTS = 10;

async function take<Result>(node: Member, large: LargeStep): Promise<Result> {
  return JSON.parse(await node.ask({ call: "run", large }));
}

async function fill(node: Member, { directory, extent, say }: Context): Promise<Measure[]> {
  const before = writtenBytes(directory);
  const parts: Filled[] = [];
  await node.start([]);
  for (let from = 0; parts.length < PARTS; from += extent.manyKeys) {
    const keys = from + extent.manyKeys;
    const part = await take<Filled>(node, { what: "fill", from, keys });
    const resident = `${Math.round(part.resident / MIB)} MiB`;
    say(`  ${keys} keys: ${part.seconds.toFixed(1)} s, ${part.shards} shards, ${resident}`);
    parts.push(part);
  }
  await node.kill();
  const after = writtenBytes(directory);
  const data = PARTS * extent.manyKeys * VALUE_BYTES;
  const written = before === null || after === null ? [] : [(after - before) / data];
  const seconds = parts.reduce((sum, part) => sum + part.seconds, 0);
  const growth = seconds / PARTS / (parts[0] as Filled).seconds;
  const most = (of: "resident" | "heap") => [Math.max(...parts.map((part) => part[of])) / MIB];
  return [
    { what: `filling ${PARTS * extent.manyKeys} keys`, unit: "s", values: [seconds] },
    { what: "time for a key, to that of the first tenth", unit: "x", values: [growth], goal: 1.2 },
    { what: "most resident memory", unit: "MiB", values: most("resident"), goal: 1024 },
    { what: "most of V8's heap", unit: "MiB", values: most("heap"), goal: 200 },
    { what: "written for each byte", unit: "B", values: written, goal: 8 },
    { what: "on disk for each byte", unit: "B", values: [usedBytes(directory) / data], goal: 3 },
  ].filter(({ values }) => values.length > 0);
}

async function restart(node: Member, { extent }: Context): Promise<Measure> {
  const values: number[] = [];
  while (values.length < extent.failovers) {
    await node.kill();
    const start = performance.now();
    await node.start([]);
    await take(node, { what: "first get" });
    values.push((performance.now() - start) / 1000);
  }
  return { what: "from the start after kill -9 to the first answer", unit: "s", values, goal: 3 };
}

async function use(node: Member, { directory, extent }: Context): Promise<Measure[]> {
  const all = PARTS * extent.manyKeys;
  const seconds = extent.seconds * extent.rounds;
  const gets = async (where: string): Promise<Measure[]> => {
    const { p50, p99 } = await take<Figures>(node, { what: "get", keys: all, seconds });
    return [
      { what: `get of a key ${where}, p50`, unit: "us", values: [p50 * 1000], goal: 150 },
      { what: `get of a key ${where}, p99`, unit: "us", values: [p99 * 1000], goal: 1000 },
    ];
  };
  const mix = async (keys: number) =>
    (await take<Figures>(node, { what: "mix", keys, seconds })).perSecond;
  const snapshots = join(directory, "snapshots");
  await warm(snapshots);
  const cached = await gets("in the system's cache");
  const rates: number[] = [];
  const times: number[] = [];
  while (rates.length < extent.failovers) {
    const rate = await mix(all);
    rates.push(rate);
    times.push((await mix(KEYS)) / rate);
  }
  return [
    ...cached,
    ...(evict(snapshots) ? await gets("on disk only") : []),
    { what: "Zipf mix", unit: "/s", values: rates },
    { what: "Zipf mix, time to that on keys in use", unit: "x", values: times, goal: 1.67 },
  ];
}

export const large: Workload = {
  name: "large",
  title: `more data than ${MEMORY} of memory take: filling, restart, keys on disk`,
  run: async (context) => {
    const node = new Member({ dataDir: context.directory, memory: MEMORY });
    try {
      const filled = await fill(node, context);
      const restarted = await restart(node, context);
      return { cases: [], measures: [...filled, restarted, ...(await use(node, context))] };
    } finally {
      await node.kill();
    }
  },
};
