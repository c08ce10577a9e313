/** `raft-kv import` compared with a program's own writes, and the CLI's memory at two sizes. */
import { execFile } from "node:child_process";
import { createWriteStream, rmSync } from "node:fs";
import { join } from "node:path";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { createNode, openStore, type RaftKVNode } from "raft-kv";
import { valuesOf } from "../contenders/contender.ts";
import { CLI } from "../contenders/serve.ts";
import { CLIENTS, fillKeys, VALUE_BYTES } from "../key-load.ts";
import type { Workload } from "../suite.ts";

/** The small import, whose memory is compared, has this many times fewer records. */
const SMALL_DIVISOR = 4;
const LINES_PER_WRITE = 1_000;

/** Preloaded into the CLI. It samples, because `maxRSS` would start at the parent's peak. */
const MEMORY_PROBE = `let peak = 0;
  const sample = () => (peak = Math.max(peak, process.memoryUsage.rss()));
  setInterval(sample, 10).unref();
  process.on("exit", () => console.error(sample()));`;

/** A command's duration, including process startup, and its peak resident memory. */
interface CliRun {
  readonly seconds: number;
  readonly mebibytes: number;
}

/** Writes the records that `fillKeys` would. */
async function writeRecords(path: string, keys: number): Promise<void> {
  const value = valuesOf(VALUE_BYTES);
  function* lines() {
    for (let start = 0; start < keys; start += LINES_PER_WRITE) {
      const line = (_: unknown, at: number) =>
        `${JSON.stringify({ key: `key-${start + at}`, value: value() })}\n`;
      yield Array.from({ length: Math.min(LINES_PER_WRITE, keys - start) }, line).join("");
    }
  }
  await pipeline(lines(), createWriteStream(path));
}

async function runCli(node: RaftKVNode, args: string[], keys: number): Promise<CliRun> {
  const probe = ["--import", `data:text/javascript,${encodeURIComponent(MEMORY_PROBE)}`];
  const command = [...probe, CLI, ...args, "--json", "--connect", `${node.fleet.adminAddress}`];
  const start = performance.now();
  const { stdout, stderr } = await promisify(execFile)(process.execPath, command);
  const seconds = (performance.now() - start) / 1000;
  const { records, created = records } = JSON.parse(stdout);
  if (created !== keys) throw new Error(`expected ${keys} keys: ${stdout}`);
  return { seconds, mebibytes: Number(stderr) / 2 ** 20 };
}

/** Runs `work` on a new durable node with an empty store. */
async function onNewNode<T>(dataDir: string, work: (node: RaftKVNode) => Promise<T>): Promise<T> {
  const node = createNode({ dataDir, admin: { port: 0 }, logLevel: "error" });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    await openStore({ kv: node.kv });
    return await work(node);
  } finally {
    await node.close();
    rmSync(dataDir, { recursive: true });
  }
}

async function writeDirectly({ kv }: RaftKVNode, keys: number): Promise<number> {
  const store = await openStore({ kv });
  return fillKeys({ set: (key, value) => store.set(key, value) }, keys, (turn) => turn);
}

export const importing: Workload = {
  name: "import",
  title: `raft-kv import into a store on one durable node, vs store.set from ${CLIENTS} callers`,
  run: async ({ directory, extent }) => {
    const [keys, fewer] = [extent.manyKeys, Math.ceil(extent.manyKeys / SMALL_DIVISOR)];
    const pathOf = (name: string) => join(directory, name);
    await writeRecords(pathOf("all"), keys);
    await writeRecords(pathOf("fewer"), fewer);
    const dataDir = pathOf("node");
    const rounds: { own: number; imported: CliRun; exported: CliRun }[] = [];
    while (rounds.length < extent.failovers) {
      const own = await onNewNode(dataDir, (node) => writeDirectly(node, keys));
      const transfers = await onNewNode(dataDir, async (node) => ({
        imported: await runCli(node, ["import", pathOf("all")], keys),
        exported: await runCli(node, ["export", pathOf("exported"), "--overwrite"], keys),
      }));
      rounds.push({ own, ...transfers });
    }
    const small = await onNewNode(dataDir, (it) => runCli(it, ["import", pathOf("fewer")], fewer));
    const measure = (what: string, unit: string, of: (round: (typeof rounds)[0]) => number) => {
      return { what, unit, values: rounds.map(of) };
    };
    const slowdown = measure(
      "import time vs own writes",
      "x",
      (it) => it.imported.seconds / it.own,
    );
    const memory = (count: number) => `peak memory of an import of ${count} keys`;
    const measures = [
      measure("own writes", "keys/s", ({ own }) => keys / own),
      measure("import", "keys/s", ({ imported }) => keys / imported.seconds),
      { ...slowdown, goal: 2 },
      measure("export", "keys/s", ({ exported }) => keys / exported.seconds),
      { what: memory(fewer), unit: "MiB", values: [small.mebibytes] },
      measure(memory(keys), "MiB", ({ imported }) => imported.mebibytes),
      measure("peak memory of the export", "MiB", ({ exported }) => exported.mebibytes),
    ];
    return { cases: [], measures };
  },
};
