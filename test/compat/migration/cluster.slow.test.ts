/** Clusters and backups that earlier releases wrote (`write-cluster.mjs`) open whole. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { VERSION } from "../../../ts/base/version.ts";
import { FEATURE_LEVEL, PREVIOUS_RELEASE } from "../../../ts/cluster/placement/feature-level.ts";
import { isSharedGroup } from "../../../ts/cluster/placement/group.ts";
import { openStore, type RaftKVNode } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import {
  keepCounting,
  openCounters,
  waitForGroups,
} from "../../integration/node/sharing/support.ts";
import { coreOf } from "../../integration/node/support/internals.ts";
import {
  newNode,
  openNode,
  QUICK,
  scratchDirectory,
} from "../../integration/node/support/nodes.ts";
import { eventually, shardNames } from "../../integration/node/support/waiting.ts";
import { convertWithKills } from "./kills.ts";
import { ADDRESSES, COUNT, contents, JOBS, SPLIT_KEYS, sum, values } from "./program.mjs";
import { unpackSample } from "./samples.mjs";

const KEYSPACES = ["values", "counts", "split"];
/** The six keys of the store, and the head of the queue. */
const PART_KEYS = 7;
const PATIENT = { timeout: 5_000, retry: 20 };

// The samples' addresses are fixed, so concurrent runs of this file take turns.
const turn = createServer();
beforeAll(async () => {
  const listen = () => once(turn.listen(9470, "127.0.0.1"), "listening").then(Boolean, () => false);
  await eventually("another run of this file to end", listen);
});
afterAll(() => void turn.close());

async function start(sample: string, at: number): Promise<RaftKVNode> {
  const dataDir = join(sample, `node-${at}`);
  const node = newNode({
    ...QUICK,
    balancingInterval: 50,
    dataDir,
    listen: ADDRESSES[at]!,
    seeds: ADDRESSES,
  });
  await node.fleet.activate(`zone-${at}`);
  await node.kv.init();
  return node;
}

async function bindModules({ kv, fleet }: RaftKVNode): Promise<void> {
  for (const name of KEYSPACES) await kv.bindKeyspace(name, values);
  await fleet.bindGroupModule("sum", sum);
}

async function checkKeyspaces(
  node: RaftKVNode,
  checkCounts?: (node: RaftKVNode) => Promise<void>,
): Promise<void> {
  const { kv } = node;
  const read = (keyspace: string, keys: readonly (typeof contents)[number][0][]) =>
    Promise.all(keys.map((key) => kv.query(keyspace, key, null, PATIENT)));
  const keys = contents.map(([key]) => key);
  expect(await read("values", keys)).toEqual(contents.map(([, value]) => value));
  if (checkCounts !== undefined) await checkCounts(node);
  else expect(await read("counts", [0, 1, 2])).toEqual([COUNT, COUNT, COUNT]);
  const integers = Array.from({ length: SPLIT_KEYS }, (_, key) => key);
  expect(await read("split", integers)).toEqual(integers);
}

/** The samples have a store and a queue from 0.3.0 on. */
async function checkParts({ kv }: RaftKVNode): Promise<void> {
  const store = await openStore({ kv, name: "store" });
  const keys = ["a0", "b0", "a1", "b1", "a2", "b2"];
  expect(await Promise.all(keys.map((key) => store.get(key, PATIENT)))).toEqual([0, 0, 1, 1, 2, 2]);
  const { jobs } = await (await openQueue("jobs", { kv })).list("waiting");
  expect(jobs).toMatchObject(JOBS);
}

it("the parts of a cluster of 0.5.0 move into one group once its upgrade is final", async () => {
  const sample = unpackSample("cluster-0.5.0.json.br", scratchDirectory());
  const nodes = await Promise.all([0, 1, 2].map((at) => start(sample, at)));
  const [first] = nodes as [RaftKVNode];
  await Promise.all(nodes.map(bindModules));
  await Promise.all(nodes.map(checkParts));
  await Promise.all(nodes.map((node) => openCounters(node, ["new"])));
  expect(coreOf(first).fleet.groups.all().filter(isSharedGroup)).toEqual([]);
  expect((await first.fleet.admin.status()).upgrade).toMatchObject({ rollbackTo: "0.5.0" });

  const stop = keepCounting(first, ["new"]);
  await first.fleet.admin.finalizeUpgrade();
  await waitForGroups(first, ["store", "jobs", "new"], 1);
  await stop();
  await Promise.all(nodes.map(checkParts));
  await checkKeyspaces(first);
  expect(await shardNames(first, "store")).toEqual(["store_0"]);
});

describe.each([
  { release: "0.1.0", isMidSplit: true },
  { release: "0.2.0-format-5", isMidSplit: true },
  { release: "0.2.0-format-7", isMidSplit: false },
  { release: "0.3.0", isMidSplit: true, hasParts: true },
  { release: "0.4.0", isMidSplit: true, hasParts: true },
  { release: "0.5.0", isMidSplit: true, hasParts: true, savesGroups: true },
])("release $release", ({ release, isMidSplit, hasParts, savesGroups }) => {
  const unpack = () => unpackSample(`cluster-${release}.json.br`, scratchDirectory());

  it("upgrades by stopping all nodes, and serves before the last one returns", async () => {
    const sample = unpack();
    const [first, second] = await Promise.all([start(sample, 0), start(sample, 1)]);
    const splits = async () =>
      (await first.fleet.admin.status()).transfers.filter(({ kind }) => kind === "split").length;
    await expect.poll(splits).toBe(Number(isMidSplit));
    await Promise.all([first, second].map(bindModules));
    await checkKeyspaces(first);
    if (hasParts) await Promise.all([first, second].map(checkParts));
    for (const { kv } of [first, second])
      await kv.openKeyspace("new", values, null, { maxShards: 1 }, { ordered: true });
    const added = second.kv.atomic().command("new", "a", { add: 1 });
    expect(await added.command("new", "b", { add: 2 }).commit({ timeout: 20_000 })).toEqual([1, 2]);

    // A node that is down blocks the level after its own, since that level's release lets it return.
    const upgrade = async () => (await first.fleet.admin.status()).upgrade;
    const { level } = PREVIOUS_RELEASE;
    if (release === "0.4.0") expect((await upgrade())?.featureLevel).toBeLessThan(level);
    else expect((await upgrade())?.featureLevel).toBe(level);
    expect((await upgrade())?.waitsFor).toHaveLength(release === "0.5.0" ? 1 : 0);
    const addOnce = () => first.kv.command("new", "c", { add: 1 }, { ...PATIENT, id: "once" });
    expect(await addOnce()).toBe(1);

    const third = await start(sample, 2);
    await bindModules(third);
    if (hasParts) await checkParts(third);
    await third.kv.bindKeyspace("new", values);
    await eventually("the split, the migration and rebalancing to finish", async () => {
      const { healthy, transfers } = await third.fleet.admin.status();
      const names = (await Promise.all(KEYSPACES.map((name) => shardNames(third, name)))).flat();
      const isNative = release !== "0.1.0" || names.every((name) => name.endsWith("b"));
      const groups = await third.fleet.admin.groups();
      const isReplicated = groups.every((it) => it.state === "ok" && it.members.length === 3);
      return healthy && isReplicated && transfers.length === 0 && isNative;
    });
    const shards = await third.kv.shards("split");
    expect(shards).toHaveLength(isMidSplit ? 2 : 1);
    expect(shards.reduce((keys, shard) => keys + shard.keys, 0)).toBe(SPLIT_KEYS);
    for (const { version } of await third.fleet.admin.nodes()) expect(version).toBe(VERSION);
    const format = Number(readFileSync(join(sample, "node-2", "format"), "utf8"));
    expect(format).toBe(10);
    const view = { featureLevel: level, newestLevel: FEATURE_LEVEL, rollbackTo: "0.5.0" };
    await expect.poll(upgrade).toMatchObject(view);
    expect(await addOnce()).toBe(1);

    // A backup has the group, or names it.
    const saved = await third.fleet.admin.backup(join(scratchDirectory(), "backup"));
    const listed = release === "0.1.0" ? saved.omitted : saved.keyspaces;
    expect(listed?.map(({ name }) => name)).toContain("group:sum");

    // From here on, every quorum includes the node that returned last.
    await first.close();
    await checkKeyspaces(third);
    if (hasParts) await checkParts(third);
    expect(await third.fleet.command("sum", 4, PATIENT)).toBe(10);
    expect(await third.kv.command("counts", 0, { add: 1 }, PATIENT)).toBe(COUNT + 1);
  });

  it("restores its backup", async () => {
    const node = await openNode(QUICK);
    for (const name of KEYSPACES) await node.kv.openKeyspace(name, values, null, { maxShards: 1 });
    await node.fleet.bindGroupModule("sum", sum);
    const { keys } = await node.fleet.admin.restore(join(unpack(), "backup"));
    const others = (hasParts ? PART_KEYS : 0) + (savesGroups ? 1 : 0);
    expect(keys).toBe(contents.length + 3 + SPLIT_KEYS + others);
    if (savesGroups) expect(await node.fleet.command("sum", 4, PATIENT)).toBe(10);
    await checkKeyspaces(node);
    if (hasParts) await checkParts(node);
  });

  it("returns to its backup exactly", async () => {
    const node = await openNode(QUICK);
    for (const name of KEYSPACES) await node.kv.openKeyspace(name, values, null, { maxShards: 1 });
    const backup = join(unpack(), "backup");
    const restore = () => node.fleet.admin.restore(backup, { keyspaces: KEYSPACES, exact: true });
    await restore();
    for (const name of KEYSPACES) await node.kv.command(name, "newer", { set: 1 });
    const { keyspaces } = await restore();
    expect(keyspaces).toMatchObject(KEYSPACES.map(() => ({ placed: 0, deleted: 1 })));
    await checkKeyspaces(node);
  });
});

it.runIf(process.env.RAFT_KV_TEST_LONG)(
  "a cluster of 0.1.0 loses nothing if leaders are killed at every step of its conversion",
  async () => {
    const sample = unpackSample("cluster-0.1.0.json.br", scratchDirectory());
    const options = ADDRESSES.map((listen, at) => ({
      dataDir: join(sample, `node-${at}`),
      listen,
      seeds: ADDRESSES,
    }));
    const { points, checkCounts } = await convertWithKills(options, KEYSPACES);
    expect(points).toEqual(expect.arrayContaining(["split finish", "copying", "awaiting"]));
    const nodes = await Promise.all([start(sample, 0), start(sample, 1), start(sample, 2)]);
    await Promise.all(nodes.map(bindModules));
    await checkKeyspaces(nodes[0], checkCounts);
  },
);
