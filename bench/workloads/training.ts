/**
 * Runs the engine's hot paths that no other workload reaches, for the profile of scripts/train.mjs.
 * Its durations only show how the training is weighted.
 */
import { createNode, type DataModule, openStore, type RaftKVNode, type ValuePerKey } from "raft-kv";
import { registers } from "../contenders/raft-kv.ts";
import { numberText, table } from "../headline/markdown.ts";
import { hotKeyOperations } from "../hot-key.ts";
import { fillKeys, keyAt } from "../key-load.ts";
import { runClients } from "../loop.ts";
import { until } from "../member-process.ts";
import type { Extent, Workload } from "../suite.ts";

/** Less than the evicted keys take in a `--quick` run. */
const MEMORY = "32 MiB";
const EVICTED_VALUE_BYTES = 2000;
const CALLERS = [1, 64, 1024];
const KEYS_PER_GROUP = 1000;

type Step = (node: RaftKVNode, extent: Extent) => Promise<void>;

async function runEach(operation: (turn: number) => Promise<unknown>, seconds: number) {
  for (const callers of CALLERS) await runClients(callers, seconds, operation);
}

const evictedKeys: Step = async ({ fleet, kv }, extent) => {
  const [keys, seconds] = [Math.ceil(extent.keys / 5), extent.seconds];
  const store = await openStore({ kv, name: "evicted", policy: { maxShards: 2 } });
  await fillKeys(store, keys, EVICTED_VALUE_BYTES);
  await runEach((turn) => store.get(keyAt((turn * 7919) % keys)), seconds);
  await runEach((turn) => store.set(keyAt((turn * 7919) % keys), turn), seconds);
  for (const change of ["split", "merge"] as const) {
    await fleet.admin[change]((await kv.shards("evicted")).at(-1)?.name ?? "");
  }
  const listed = await Array.fromAsync(store.entries({ values: false }));
  const counts = [listed.length, await store.count(), await store.clear()];
  if (counts.some((count) => count !== keys)) throw new Error(`found ${counts} of ${keys} keys`);
};

const expiry: Step = async ({ kv }, { keys }) => {
  const store = await openStore({ kv, name: "expiring" });
  await fillKeys({ set: (key, value) => store.set(key, value, { ttl: 500 }) }, keys);
  await until("the keys to expire", async () => {
    return (await kv.shards("expiring")).every((shard) => shard.keys === 0);
  });
};

const alarms: Step = async ({ kv }, { keys }) => {
  let fired = 0;
  const module: ValuePerKey<string, string, string, null, null, string> = {
    command: (_before, _size, _key, text, context) => {
      context.alarms = { soon: context.now + 500 };
      return [null, 1, text, 0];
    },
    alarm: (text) => {
      fired++;
      return [null, 1, text, 0];
    },
    query: (text) => [text, 1],
  };
  const keyspace = await kv.openKeyspace("alarms", module);
  await fillKeys({ set: (key, text) => keyspace.command(key, text) }, keys / 10);
  await until("the alarms to fire", async () => fired >= keys / 10);
};

const watches: Step = async ({ kv }, { keys }) => {
  const store = await openStore({ kv, name: "watched" });
  await store.set("first", 0);
  let filling: Promise<void> | undefined;
  let seen = 0;
  for await (const _ of store.watch({ present: true })) {
    // The first key shows that the watch has begun.
    filling ??= fillKeys(store, keys / 10);
    if (++seen > keys / 10) break;
  }
  await filling;
};

const hotKeys: Step = async (node, { seconds }) => {
  const keyspace = await node.kv.openKeyspace("registers", registers);
  const operations = Object.values(await hotKeyOperations({ node, keyspace }));
  let ids = 0;
  operations.push((turn) => keyspace.command(keyAt(turn), "increment", { id: `id-${ids++}` }));
  for (const operation of operations) await runEach(operation, seconds);
};

const groups: Step = async ({ fleet }, { keys, seconds }) => {
  const module: DataModule<number, number, number, null, number> = {
    init: () => 0,
    command: (state, arg) => [state + arg, state + arg],
    query: (state) => state,
  };
  const count = Math.ceil(keys / KEYS_PER_GROUP);
  for (let at = 0; at < count; at++) await fleet.addConsensusGroup(`group-${at}`, 1, { module });
  await runEach((turn) => fleet.command(`group-${turn % count}`, 1), seconds);
};

const STEPS: Readonly<Record<string, Step>> = {
  "Evicted keys: reads, a split, a merge and a listing": evictedKeys,
  Expiry: expiry,
  Alarms: alarms,
  "A watch": watches,
  "Hot keys, large values and idempotency keys": hotKeys,
  "Consensus groups": groups,
};

export const training: Workload = {
  name: "training",
  title: "Further engine paths, for profile-guided optimization",
  async run({ directory, extent }) {
    await using node = createNode({ dataDir: directory, memory: MEMORY });
    await node.fleet.activate("bench");
    await node.kv.init();
    const rows: string[][] = [];
    for (const [label, step] of Object.entries(STEPS)) {
      const start = performance.now();
      await step(node, extent);
      rows.push([label, `${numberText((performance.now() - start) / 1000)} s`]);
    }
    return table(["Step", "Duration"], rows);
  },
};
