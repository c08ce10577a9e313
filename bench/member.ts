/**
 * A member in a child process, which member-process.ts controls. Its arguments are the node options
 * as JSON and, optionally, a built checkout to run instead of this build.
 */
import { createNode, openStore, SplitMergePolicy } from "raft-kv";
import { type Callers, runCallers } from "./callers.ts";
import { loadBuild } from "./compare.ts";
import { registers } from "./contenders/raft-kv.ts";
import { fillKeys, keyAt } from "./key-load.ts";
import { runClients } from "./loop.ts";

const [, , options = "{}", folder] = process.argv;
const build = folder === undefined ? { createNode, SplitMergePolicy } : await loadBuild(folder);
const node = build.createNode(JSON.parse(options));

const open = () => openStore({ kv: node.kv });

const calls = {
  /** Returns the node's name. */
  async activate(_: null) {
    await node.fleet.activate("bench");
    await node.kv.init();
    return node.fleet.nodeName();
  },
  close: (_: null) => node.close(),
  async openRegisters(name: string) {
    await node.kv.openKeyspace(name, registers, null, new build.SplitMergePolicy({ maxShards: 1 }));
  },
  runCallers: (callers: Callers) => runCallers(node, callers),
  async openStore(_: null) {
    await open();
  },
  fill: async (keys: number) => fillKeys(await open(), keys),
  /** Reads random keys of a filled store, one at a time. */
  async read({ keys, seconds }: { keys: number; seconds: number }) {
    const store = await open();
    return runClients(1, seconds, async () => {
      const key = keyAt(Math.floor(Math.random() * keys));
      if ((await store.get(key)) === undefined) throw new Error(`${key} is lost`);
    });
  },
  async cpuMicroseconds(_: null) {
    const { user, system } = process.cpuUsage();
    return user + system;
  },
  /** In bytes, after a garbage collection. */
  async memory(_: null) {
    const gauge = /^raftkv_keys_memory_bytes\S* (.+)/m.exec(await node.fleet.metrics());
    if (gauge === null) throw new Error("the metrics lack raftkv_keys_memory_bytes");
    globalThis.gc?.();
    const peak = process.resourceUsage().maxRSS * 1024;
    return { keys: Number(gauge[1]), resident: process.memoryUsage.rss(), peak };
  },
};

export type Calls = typeof calls;

process.on("message", ([name, argument]: [keyof Calls, never]) => {
  calls[name](argument).then(
    (result) => process.send?.({ result }),
    (error: unknown) => process.send?.({ error: String(error) }),
  );
});
// Do not outlive an interrupted benchmark.
process.on("disconnect", () => process.exit());
