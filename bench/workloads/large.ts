/** Ten times the usual keys on a node whose memory has no room for them: filled in, killed, and used. */
import { mkdirSync } from "node:fs";
import { totalmem } from "node:os";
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
/** What a node is told that is to have all keys alive, for which it takes an eighth of that; and what each takes. */
const ROOMY_MIB: number = 64 * 1024;
const ALIVE_BYTES = 1_000;
/** Turns in which the keys come alive that are asked for most. */
const MIX_WARM_UPS = 2;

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

async function read(node: Member, { directory, extent }: Context): Promise<Measure[]> {
  const step = {
    what: "get",
    keys: PARTS * extent.manyKeys,
    seconds: extent.seconds * extent.rounds,
  } as const;
  const gets = async (where: string): Promise<Measure[]> => {
    const { p50, p99 } = await take<Figures>(node, step);
    return [
      { what: `get of a key ${where}, p50`, unit: "us", values: [p50 * 1000], goal: 150 },
      { what: `get of a key ${where}, p99`, unit: "us", values: [p99 * 1000], goal: 1000 },
    ];
  };
  const snapshots = join(directory, "snapshots");
  await warm(snapshots);
  const cached = await gets("in the system's cache");
  return [...cached, ...(evict(snapshots) ? await gets("on disk only") : [])];
}

/** Gives a node all keys as live objects; `false`: this machine has no room for that. */
async function wakeAll(roomy: Member, { extent, say }: Context): Promise<boolean> {
  const keys = PARTS * extent.manyKeys;
  const hasRoom = 2 * keys * ALIVE_BYTES < totalmem();
  say(
    hasRoom
      ? `  ${keys} keys on a node that has them all alive`
      : "  too little memory to have all keys alive",
  );
  if (!hasRoom) return false;
  await roomy.start([], [`--max-old-space-size=${ROOMY_MIB}`]);
  await take(roomy, { what: "fill", from: 0, keys });
  await take(roomy, { what: "wake", keys });
  return true;
}

/** In turns with the same on a node that has all keys alive, and with a mix on so few that it has these alive itself. */
async function mix(node: Member, roomy: Member, context: Context): Promise<Measure[]> {
  const { directory, extent } = context;
  const all = PARTS * extent.manyKeys;
  const rateOf = async (of: Member, keys: number) =>
    (await take<Figures>(of, { what: "mix", keys, seconds: extent.seconds * extent.rounds }))
      .perSecond;
  const isAwake = await wakeAll(roomy, context);
  await warm(join(directory, "snapshots"));
  const [rates, toAlive, toFew]: [number[], number[], number[]] = [[], [], []];
  for (let turn = -MIX_WARM_UPS; turn < extent.failovers; turn++) {
    const rate = await rateOf(node, all);
    const alive = isAwake ? await rateOf(roomy, all) : null;
    if (turn < 0) continue;
    rates.push(rate);
    if (alive !== null) toAlive.push(alive / rate);
    toFew.push((await rateOf(node, KEYS)) / rate);
  }
  return [
    { what: "Zipf mix", unit: "/s", values: rates },
    { what: "Zipf mix, time to that with all keys alive", unit: "x", values: toAlive, goal: 1.67 },
    { what: `Zipf mix, time to that on ${KEYS} keys`, unit: "x", values: toFew },
  ].filter(({ values }) => values.length > 0);
}

export const large: Workload = {
  name: "large",
  title: `more data than ${MEMORY} of memory take: filling, restart, keys on disk`,
  run: async (whole) => {
    const context = { ...whole, directory: join(whole.directory, "tight") };
    mkdirSync(context.directory);
    const node = new Member({ dataDir: context.directory, memory: MEMORY });
    const roomy = new Member({ dataDir: join(whole.directory, "roomy"), memory: ROOMY_MIB * MIB });
    try {
      const measures = [
        ...(await fill(node, context)),
        await restart(node, context),
        ...(await read(node, context)),
        ...(await mix(node, roomy, context)),
      ];
      return { cases: [], measures };
    } finally {
      await Promise.all([node.kill(), roomy.kill()]);
    }
  },
};
