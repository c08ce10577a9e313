/** Call latency during snapshots, splits, merges and new replicas, on large and on small shards. */
import { join } from "node:path";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { createNode, type RaftKVNode } from "raft-kv";
import { Member } from "../contenders/cluster.ts";
import { valuesOf } from "../contenders/contender.ts";
import { freePorts } from "../contenders/peers.ts";
import { operationsOf, type Registers, registers } from "../contenders/raft-kv.ts";
import { fillKeys, VALUE_BYTES } from "../key-load.ts";
import { KEYSPACE } from "../large-node.ts";
import { quantile } from "../statistics.ts";
import type { Extent, Measure, Workload } from "../suite.ts";

const CLIENTS = 64;
/** The shard counts that hold the same keys. */
const LAYOUTS = [1, 16] as const;
/** The default policy's limit of 2 GiB, in multiples of a million keys. */
const LARGEST = 8;
const POLL_MS = 100;
const WAIT_MS_MAX = 300_000;
/** The duration of the phase with snapshots only, in round durations. */
const SNAPSHOT_ROUNDS = 30;
/** How long the load continues after an operation, to cover its cleanup, in round durations. */
const AFTER_ROUNDS = 5;

/** Polls less often than `until`, because listing the shards competes with the calls. */
async function waitFor(what: string, condition: () => Promise<boolean>): Promise<void> {
  for (let waited = 0; !(await condition()); waited += POLL_MS) {
    if (waited > WAIT_MS_MAX) throw new Error(`timed out waiting for ${what}`);
    await sleep(POLL_MS);
  }
}

/** Alternates writes and reads of all keys during `work`. */
async function measure(
  what: string,
  { keyspace, keys }: { readonly keyspace: Registers; readonly keys: number },
  work: () => Promise<unknown>,
): Promise<Measure[]> {
  const [{ set, get }, value] = [operationsOf(keyspace), valuesOf(VALUE_BYTES)];
  const latencies: number[] = [];
  let [isOver, turn] = [false, 0];
  const client = async () => {
    while (!isOver) {
      const key = `key-${(++turn * 7919) % keys}`;
      const isWrite = turn % 2 === 0;
      const start = performance.now();
      await (isWrite ? set(key, value()) : get(key));
      latencies.push(performance.now() - start);
      if (!isWrite) await setImmediate();
    }
  };
  const start = performance.now();
  const clients = Array.from({ length: CLIENTS }, client);
  const working = work().finally(() => {
    isOver = true;
  });
  await Promise.all([working, ...clients]);
  const seconds = (performance.now() - start) / 1000;
  const sorted = Float64Array.from(latencies).sort();
  return [
    { what: `${what}: duration`, unit: "s", values: [seconds] },
    { what: `${what}: calls`, unit: "/s", values: [sorted.length / seconds] },
    { what: `${what}: p99`, unit: "ms", values: [quantile(sorted, 0.99)] },
    { what: `${what}: p99.9`, unit: "ms", values: [quantile(sorted, 0.999)] },
    { what: `${what}: max latency`, unit: "ms", values: [quantile(sorted, 1)] },
  ];
}

async function snapshotsOf(node: RaftKVNode): Promise<number> {
  return Number(/^raftkv_snapshots_total\S* (\d+)/m.exec(await node.metrics())?.[1]);
}

async function measurePhases(
  node: RaftKVNode,
  members: readonly Member[],
  shards: number,
  { manyKeys: keys, seconds }: Extent,
): Promise<Measure[]> {
  // Without a threshold, nothing would merge.
  const exactly = (count: number) => {
    return { minShards: count, maxShards: 2 * shards, maxKeysPerShard: 10 * keys };
  };
  const keyspace = await node.kv.openKeyspace(KEYSPACE, registers, null, exactly(shards));
  await fillKeys(operationsOf(keyspace), keys, (turn) => turn);
  const layout = `${shards} × ${Math.round(keys / shards)} keys`;
  const phase = (what: string, work: () => Promise<unknown>) =>
    measure(`${layout}, ${what}`, { keyspace, keys }, async () => {
      await work();
      await sleep(AFTER_ROUNDS * seconds * 1000);
    });
  const reshard = async (count: number) => {
    await node.kv.setKeyspacePolicy(KEYSPACE, exactly(count));
    const isDone = async () => (await node.kv.shards(KEYSPACE)).length === count;
    await waitFor(`${count} shards`, isDone);
  };
  const replicate = async () => {
    const join = async (member: Member) => {
      await member.start([]);
      await member.request({ call: "run", large: { what: "first get" } });
    };
    await Promise.all(members.map(join));
    const views = () => node.fleet.admin.shards(KEYSPACE);
    const isDone = async () => (await views()).every((shard) => shard.members.length === 3);
    await waitFor("three voters", isDone);
  };
  const before = await snapshotsOf(node);
  return [
    ...(await phase("snapshots", () => sleep(SNAPSHOT_ROUNDS * seconds * 1000))),
    {
      what: `${layout}, snapshots written`,
      unit: "",
      values: [(await snapshotsOf(node)) - before],
    },
    ...(await phase("splits", () => reshard(2 * shards))),
    ...(await phase("merges", () => reshard(shards))),
    ...(await phase("two new replicas", replicate)),
  ];
}

async function measureLayout(directory: string, shards: number, extent: Extent) {
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const [own, ...others] = addresses.map((listen, at) => {
    return { dataDir: join(directory, `node-${at}`), listen, seeds: addresses.slice(0, 1) };
  });
  const node = createNode(own);
  const members = others.map((options) => new Member(options));
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    return await measurePhases(node, members, shards, extent);
  } finally {
    await Promise.all(members.map((member) => member.kill()));
    await node.close();
  }
}

export const shardSize: Workload = {
  name: "shard-size",
  title: "latency during snapshots, splits, merges and new replicas: one large shard or 16 small",
  run: async ({ directory, extent }) => {
    const measures: Measure[] = [];
    for (const shards of LAYOUTS) {
      measures.push(...(await measureLayout(join(directory, `${shards}`), shards, extent)));
    }
    return { cases: [], measures };
  },
};

export const largestShard: Workload = {
  name: "largest-shard",
  title: "the same on the largest shard of the default policy, and on an eighth of it",
  run: async ({ directory, extent }) => {
    const small = await measureLayout(join(directory, "small"), 1, extent);
    const manyKeys = LARGEST * extent.manyKeys;
    const large = await measureLayout(join(directory, "large"), 1, { ...extent, manyKeys });
    const ratios = large.flatMap(({ what, values: [tail = 0] }, at): Measure[] => {
      const values = [tail / (small[at]?.values[0] ?? 0)];
      const ratio = { what: `${what} vs an eighth of the keys`, unit: "x", values, goal: 2 };
      return what.endsWith("p99.9") ? [ratio] : [];
    });
    return { cases: [], measures: [...small, ...large, ...ratios] };
  },
};
