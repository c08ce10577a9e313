/** The automatic policy under expensive commands: it spreads them, and later merges them again. */

import { setTimeout as sleep } from "node:timers/promises";
import { startNodes, until } from "../contenders/cluster.ts";
import { hashing } from "../slow-node.ts";
import type { Measure, Workload } from "../suite.ts";

const NAME = "hashing";
const CALLERS = 64;
const KEYS = 10_000;
/** Shorter than the time for which load must last before a shard splits. */
const MEASURE_MS = 3_000;
const WARM_UP_MS = 500;

async function measure(directory: string): Promise<{ measures: Measure[]; reasons: string[] }> {
  const { node, members, close } = await startNodes(directory);
  let [completed, isCalling] = [0, true];
  try {
    for (const member of members) await member.request({ call: "run", slow: { binds: NAME } });
    const keyspace = await node.kv.openKeyspace(NAME, hashing);
    const leaders = async () => (await keyspace.shards()).map(({ leader }) => leader ?? "");
    const caller = async () => {
      for (; isCalling; completed++) await keyspace.command(Math.floor(Math.random() * KEYS), null);
    };
    const throughput = async () => {
      await sleep(WARM_UP_MS);
      const [before, start] = [completed, performance.now()];
      await sleep(MEASURE_MS);
      return ((completed - before) * 1_000) / (performance.now() - start);
    };
    const seconds = async (what: string, since: number, isDone: (of: string[]) => boolean) => {
      await until(what, async () => isDone(await sleep(250).then(leaders)));
      return (performance.now() - since) / 1_000;
    };
    const [start, callers] = [performance.now(), Array.from({ length: CALLERS }, caller)];
    const calling = Promise.all(callers);
    const together = await Promise.race([throughput(), calling.then(() => 0)]);
    const toSpread = await seconds(
      "two leaders",
      start,
      (of) => new Set(of.filter(Boolean)).size > 1,
    );
    const spread = await throughput();
    isCalling = false;
    await calling;
    const toMerge = await seconds("one shard", performance.now(), (of) => of.length === 1);
    const { decisions = [] } = await node.fleet.admin.status();
    const measures = [
      { what: "commands with one leader", unit: "per s", values: [together] },
      { what: "commands after spreading", unit: "per s", values: [spread] },
      { what: "gain", unit: "×", values: [spread / together], minimum: 1.3 },
      { what: "from the first command until a second member leads", unit: "s", values: [toSpread] },
      { what: "from the last command until one shard", unit: "s", values: [toMerge] },
    ];
    return { measures, reasons: decisions.map(({ text }) => `- ${text}`) };
  } finally {
    isCalling = false;
    await close();
  }
}

export const spreading: Workload = {
  name: "spreading",
  title: "three members with default options, and 64 callers whose commands compute a slow hash",
  run: async ({ directory }) => {
    const { measures, reasons } = await measure(directory);
    return { cases: [], measures, tables: reasons };
  },
};
