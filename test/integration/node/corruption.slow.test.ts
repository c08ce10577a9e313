/** Detection and repair of corrupted snapshots. */

import {
  closeSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { OWN_CALL } from "../../../ts/calls/call.ts";
import { FOR_HOSTS, groupRoute } from "../../../ts/calls/write/requests.ts";
import type { NodeOptions, RaftKVNode } from "../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "./support/cluster.ts";
import { add, counters, KEYS, MEMORY, open, textOf } from "./support/counters.ts";
import { coreOf, replicaOf } from "./support/internals.ts";
import { scratchDirectory } from "./support/nodes.ts";
import { waitForPlacement } from "./support/placement.ts";
import { eventually, waitForShards } from "./support/waiting.ts";

function largestSnapshot(dataDir: string): string {
  const folder = join(dataDir, "snapshots");
  const files = readdirSync(folder).map((name) => join(folder, name));
  const [largest = ""] = files.sort((a, b) => statSync(b).size - statSync(a).size);
  return largest;
}

/** Opens a node, writes all keys and waits for a snapshot. */
async function openFilledNode(dataDir: string, options: NodeOptions): Promise<RaftKVNode> {
  const node = await open(dataDir, options);
  await add(node, Array.from(Array(KEYS).keys()), 1);
  const isWritten = () => readdirSync(join(dataDir, "snapshots")).join().includes(".writing");
  await eventually(
    "a snapshot",
    () => coreOf(node).engine.statistics().snapshots > 0 && !isWritten(),
  );
  return node;
}

/** Overwrites parts of the largest snapshot. */
function damage(dataDir: string): void {
  const largest = largestSnapshot(dataDir);
  const file = openSync(largest, "r+");
  writeSync(file, Buffer.alloc(1_000_000, 1), 0, 1_000_000, 1_000_000);
  // Also corrupt the upper half, which a split reads.
  writeSync(file, Buffer.alloc(1_000, 1), 0, 1_000, Math.floor(0.75 * statSync(largest).size));
  closeSync(file);
}

it("reading corrupted data fails with DATA_CORRUPTED and never reports a missing key", async () => {
  const dataDir = scratchDirectory();
  let node = await open(dataDir);
  await add(node, Array.from(Array(KEYS).keys()), 1);
  await node.close();
  // Reopening empties the cache.
  node = await open(dataDir);
  damage(dataDir);
  const outcomes = new Set<unknown>();
  for (let key = 0; key < KEYS; key += 7) {
    const text = node.kv.query("kv", `key-${key}`, null);
    outcomes.add(await text.catch((error: { code: string }) => error.code));
  }
  // Intact keys are served only until the node detects the corruption.
  outcomes.delete(textOf(1));
  expect(outcomes).toEqual(new Set(["DATA_CORRUPTED"]));
  await expect(node.fleet.admin.backup(scratchDirectory())).rejects.toThrow(/kv_0.*"Lost shard"/);
  await node.close();
});

/** Starts three nodes that have data on disk and empty caches. */
async function startColdCluster(more: NodeOptions = {}) {
  const seeds = await freeAddresses(3);
  const directories = seeds.map(() => scratchDirectory());
  const openOne = (at: number) => {
    const options = { ...QUICK_CLUSTER, seeds, logger: null, listen: seeds[at] };
    return open(directories[at] as string, { ...options, ...more });
  };
  const openAll = () => Promise.all(directories.map((_, at) => openOne(at)));
  const some = Array.from(Array(KEYS / 2).keys());
  const former = await openAll();
  expect(await add(former[0] as RaftKVNode, some, 1)).toEqual(new Set([1]));
  await Promise.all(former.map((node) => node.close()));
  const nodes = await openAll();
  const names = await Promise.all(nodes.map((node) => node.fleet.nodeName()));
  const led = await eventually("a leader", async () => {
    const [shard] = await (nodes[0] as RaftKVNode).kv.shards("kv");
    const at = names.indexOf(shard?.leader ?? "");
    if (at < 0) return false;
    // Any leader but the preferred one would soon transfer leadership.
    const { fleet, nodeId } = coreOf(nodes[at] as RaftKVNode);
    return fleet.groups.get("kv_0")?.members[0] === nodeId && at;
  });
  return { nodes, led, directories, openOne, some, other: nodes[(led + 1) % 3] as RaftKVNode };
}

async function damagedAtLeader(more: NodeOptions = {}) {
  const cluster = await startColdCluster(more);
  damage(cluster.directories[cluster.led] as string);
  return cluster;
}

type Damaged = Awaited<ReturnType<typeof damagedAtLeader>>;

it.each(
  Object.entries<(cluster: Damaged) => Promise<void>>({
    async queries({ nodes, some }) {
      for (const key of some.filter((key) => key % 97 === 0)) {
        const texts = await Promise.all(
          nodes.map((node) => node.kv.query("kv", `key-${key}`, null)),
        );
        expect(new Set(texts)).toEqual(new Set([textOf(1)]));
      }
    },
    async listings({ other, some }) {
      expect(await other.kv.listKeysInShard("kv_0")).toHaveLength(some.length);
    },
    async backups({ other, some }) {
      const made = await other.fleet.admin.backup(join(scratchDirectory(), "backup"));
      expect(made).toMatchObject({ keys: some.length });
    },
    async splits({ other }) {
      await other.kv.setKeyspacePolicy("kv", { maxShards: 2 });
      await other.fleet.admin.split("kv_0");
      expect(await other.kv.shards("kv")).toHaveLength(2);
    },
  }),
)("%s succeed although the leader's snapshot is corrupted", async (_, operation) => {
  const cluster = await damagedAtLeader();
  await operation(cluster);
  await Promise.all(cluster.nodes.map((node) => node.close()));
});

it("a corrupted leader is not used as the reference in consistency checks", async () => {
  const { nodes, some, other } = await damagedAtLeader({ replicaCheckInterval: 200 });
  // Only replicas that have changed are checked.
  await add(other, [KEYS], 1);
  await setTimeout(4_000);
  expect(await add(other, some, 1)).toEqual(new Set([2]));
  await Promise.all(nodes.map((node) => node.close()));
});

it("a corrupted replica refuses to be the source of a rebuild", async () => {
  const { nodes, led } = await damagedAtLeader();
  const node = nodes[led] as RaftKVNode;
  const state = coreOf(node).engine.shardState(replicaOf(node, "kv_0").group);
  const readAll = () => {
    while (state?.next());
  };
  expect(readAll).toThrow(expect.objectContaining({ code: "DATA_CORRUPTED" }));
  await Promise.all(nodes.map((node) => node.close()));
});

it("another node takes over from a corrupted leader and repairs its replica", async () => {
  const { nodes, led, directories, openOne, some, other } = await damagedAtLeader();
  const sample = some.filter((key) => key % 97 === 0);
  expect(await add(other, sample, 1)).toEqual(new Set([2]));
  for (const key of sample) expect(await other.kv.query("kv", `key-${key}`, null)).toBe(textOf(2));
  // In the second round, the corruption is detected at startup.
  for (const isFoundAtStart of [false, true]) {
    if (isFoundAtStart) {
      await nodes[led]?.close();
      damage(directories[led] as string);
      nodes[led] = await openOne(led);
    }
    const node = nodes[led] as RaftKVNode;
    const replica = () => replicaOf(node, "kv_0");
    const status = () => coreOf(node).engine.shardInfo(replica().group);
    await expect.poll(status, { timeout: 20_000 }).toMatchObject({ keys: some.length });
    await expect.poll(() => replica().whole).toBe(true);
  }
  await Promise.all(nodes.map((node) => node.close()));
});

async function problemsOf(node: RaftKVNode): Promise<string> {
  return (await node.fleet.admin.status()).problems.join();
}

function waitForRepair(node: RaftKVNode): Promise<boolean> {
  return eventually("a cluster without problems", async () => (await problemsOf(node)) === "");
}

async function damagedOf(node: RaftKVNode): Promise<string[]> {
  const { verified, groups } = await node.fleet.admin.verify();
  const damaged = groups.flatMap(({ replicas }) => replicas.filter(({ damaged }) => damaged));
  expect(verified).toBe(damaged.length === 0);
  return damaged.map(({ node }) => node);
}

it.each([
  ["truncated", (file: string) => truncateSync(file, statSync(file).size >> 1)],
  ["deleted", (file: string) => rmSync(file)],
])("a snapshot %s while its node was down is repaired from other replicas", async (_, corrupt) => {
  const { nodes, led, directories, openOne, some, other } = await startColdCluster();
  await nodes[led]?.close();
  corrupt(largestSnapshot(directories[led] as string));
  expect(await add(other, [1], 1)).toEqual(new Set([2]));
  const node = await openOne(led);
  nodes[led] = node;
  await eventually("equal replicas", async () => (await node.fleet.admin.verify()).verified);
  const { group } = replicaOf(node, "kv_0");
  expect(coreOf(node).engine.shardInfo(group)).toMatchObject({ keys: some.length });
  expect(await coreOf(node).engine.scrub(group)).toBe(true);
  await Promise.all(nodes.map((node) => node.close()));
});

it("a data directory in a newer format is rejected without being reported as corrupted", async () => {
  const dataDir = scratchDirectory();
  await (await open(dataDir)).close();
  writeFileSync(join(dataDir, "format"), "99\n");
  await expect(open(dataDir)).rejects.toMatchObject({
    code: "INVALID_OPTION",
    action: "fix",
    message: expect.stringMatching(/format 99.*release that wrote it/),
  });
});

it("corruption on all nodes fails verify, and status reports that no replica is readable", async () => {
  const { nodes, directories, other } = await startColdCluster();
  directories.forEach(damage);
  expect(await damagedOf(other)).toHaveLength(3);
  await expect
    .poll(() => problemsOf(other), { timeout: 20_000 })
    .toMatch(/kv_0 is damaged on .* no replica can be read/);
  await Promise.all(nodes.map((node) => node.close()));
});

it("a corrupted follower of an idle shard is reported until it is repaired", async () => {
  const { nodes, directories, led, other } = await startColdCluster();
  const leader = nodes[led] as RaftKVNode;
  const isSafe = async (node: RaftKVNode) =>
    (await leader.fleet.admin.safeToStop(await node.fleet.nodeName())).safe;
  const held = vi.spyOn(coreOf(other).engine, "rebuildShard").mockResolvedValue(false);
  damage(directories[nodes.indexOf(other)] as string);
  expect(await damagedOf(leader)).toEqual([await other.fleet.nodeName()]);
  await eventually("a rebuild", () => held.mock.calls.length > 0);
  expect(await problemsOf(leader)).toContain("do not stop any node until it is repaired");
  expect(await other.fleet.metrics()).toMatch(/^raftkv_replicas_damaged 1/m);
  expect([await isSafe(leader), await isSafe(other)]).toEqual([false, true]);
  held.mockRestore();
  await waitForRepair(leader);
  expect(await damagedOf(leader)).toEqual([]);
  expect(await isSafe(leader)).toBe(true);
  await Promise.all(nodes.map((node) => node.close()));
});

it.each([false, true])(
  "no data is lost when the node with the last intact replica leaves (corruption known: %s)",
  async (isKnown) => {
    const { nodes, directories, led, other, some } = await startColdCluster();
    directories.toSpliced(led, 1).forEach(damage);
    if (isKnown) await other.fleet.admin.verify();
    await nodes[led]?.fleet.deactivate();
    expect(await add(other, some, 1)).toEqual(new Set([2]));
    await Promise.all(nodes.map((node) => node.close()));
  },
);

it("unreadable snapshot files leave verify incomplete and block the removal of replicas", async () => {
  const { nodes, directories, led, other, some } = await startColdCluster();
  const folder = join(directories[led] as string, "snapshots");
  renameSync(folder, `${folder}.aside`);
  symlinkSync(folder, folder);
  expect((await other.fleet.admin.verify()).groups).toMatchObject([{ result: "incomplete" }]);
  const left = other.fleet.deactivate();
  expect(await Promise.race([left, setTimeout(3_000, "waits")])).toBe("waits");
  rmSync(folder);
  renameSync(`${folder}.aside`, folder);
  await left;
  expect(await add(nodes[led] as RaftKVNode, some, 1)).toEqual(new Set([2]));
  await Promise.all(nodes.map((node) => node.close()));
});

it("corrupted data written by a single node is repaired from nodes that joined later", async () => {
  const [listen = "", ...addresses] = await freeAddresses(3);
  const options = { ...QUICK_CLUSTER, seeds: [listen], listen, logger: null, memory: 16 * MEMORY };
  const dataDir = scratchDirectory();
  let first = await openFilledNode(dataDir, options);
  const others = await Promise.all(
    addresses.map((listen) => open(scratchDirectory(), { ...options, listen })),
  );
  await waitForPlacement([first, ...others]);
  await first.close();
  damage(dataDir);
  first = await open(dataDir, options);
  await eventually("equal replicas", async () => (await first.fleet.admin.verify()).verified);
  await Promise.all([first, ...others].map((node) => node.close()));
});

it.each([
  ["overwritten", damage],
  ["deleted", (dataDir: string) => rmSync(largestSnapshot(dataDir))],
])("a shard held in memory writes a new snapshot when its file is %s", async (_, corrupt) => {
  const dataDir = scratchDirectory();
  const options = { memory: 16 * MEMORY, replicaCheckInterval: 2, logger: null };
  let node = await openFilledNode(dataDir, options);
  const snapshots = () => coreOf(node).engine.statistics().snapshots;
  const before = snapshots();
  corrupt(dataDir);
  await eventually("another snapshot", () => snapshots() > before, 60_000);
  await node.close();
  node = await open(dataDir, options);
  expect(await add(node, Array.from(Array(KEYS).keys()), 1)).toEqual(new Set([2]));
  await node.close();
});

it("a corrupted sole replica fails calls with DATA_CORRUPTED and can be restored from a backup", async () => {
  const [dataDir, backup] = [scratchDirectory(), join(scratchDirectory(), "backup")];
  const node = await openFilledNode(dataDir, { logger: null });
  await node.fleet.admin.backup(backup);
  await node.fleet.close();
  damage(dataDir);
  // Without the index, the corruption is detected at startup.
  rmSync(largestSnapshot(dataDir).replace(/snapshot$/, "index"));
  await node.fleet.activate("zone");
  await node.kv.init();
  const opened = () => node.kv.openKeyspace("kv", counters, null, { maxShards: 1 });
  const [code, once] = ["DATA_CORRUPTED", { retry: 0 }];
  await expect(opened()).rejects.toMatchObject({ code });
  await expect(node.kv.command("kv", "key-1", 1, once)).rejects.toMatchObject({ code });
  await expect(node.kv.query("kv", "key-1", null, once)).rejects.toMatchObject({ code });
  await node.kv.deregisterKeyspace("kv");
  await opened();
  await node.fleet.admin.restore(backup);
  expect(await add(node, [1], 1)).toEqual(new Set([2]));
  await waitForRepair(node);
  await node.close();
});

it("a corrupted sole replica fails key listings but does not stop other shards", async () => {
  const dataDir = scratchDirectory();
  const node = await open(dataDir, { logger: null });
  await node.kv.setKeyspacePolicy("kv", { maxShards: 2, minShards: 2 });
  await waitForShards(node, "kv", 2);
  await add(node, Array.from(Array(2 * KEYS).keys()), 1);
  await node.fleet.close();
  damage(dataDir);
  rmSync(largestSnapshot(dataDir).replace(/snapshot$/, "index"));
  await node.fleet.activate("zone");
  await node.kv.init();
  const keyspace = await node.kv.openKeyspace("kv", counters, null, { maxShards: 2, minShards: 2 });
  const calls = Array.from({ length: 50 }, (_, key) =>
    node.kv.command("kv", `key-${key}`, 1, { retry: 0 }).catch(({ code }) => code),
  );
  expect(new Set(await Promise.all(calls))).toEqual(new Set([2, "DATA_CORRUPTED"]));
  const listed = async () => {
    for await (const _ of keyspace.keys());
  };
  await expect(listed()).rejects.toMatchObject({ code: "DATA_CORRUPTED" });
  const upper = (await node.kv.shards("kv"))[1]?.name as string;
  await node.kv.setKeyspacePolicy("kv", { maxShards: 3 });
  await expect(node.fleet.admin.merge(upper)).rejects.toMatchObject({ code: "DATA_CORRUPTED" });
  await node.kv.setKeyspacePolicy("kv", { maxShards: 4, minShards: 4 });
  await eventually("splits", async () => (await node.kv.shards("kv")).length === 4);
  await node.close();
});

it.each(["RaftFleet.Fleet", "RaftKV.Keyspaces"])(
  "a corrupted snapshot of %s is rewritten by a running node but fails a startup",
  async (name) => {
    const dataDir = scratchDirectory();
    const node = await open(dataDir, { logger: null });
    const { client, engine } = coreOf(node);
    const { group } = replicaOf(node, name);
    const ballast = { ballast: "x".repeat(500_000) };
    while (engine.statistics().snapshots === 0)
      await client.command(groupRoute(group), FOR_HOSTS, ballast, OWN_CALL);
    const corrupt = () => {
      const bytes = readFileSync(largestSnapshot(dataDir));
      writeFileSync(largestSnapshot(dataDir), bytes.fill(1, 200, 220));
    };
    corrupt();
    expect(await engine.scrub(group)).toBe(false);
    await eventually("an intact snapshot", () => engine.scrub(group));
    await node.close();
    corrupt();
    await expect(open(dataDir)).rejects.toMatchObject({ code: "DATA_CORRUPTED" });
  },
);

it("a node reports its deleted data directory while a backup is still possible", async () => {
  const dataDir = scratchDirectory();
  const node = await openFilledNode(dataDir, { logger: null, replicaCheckInterval: 100 });
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  expect(await problemsOf(node)).toBe("");
  rmSync(dataDir, { recursive: true, maxRetries: 3 });
  await eventually("the warning", () => warnings.join().includes(`${dataDir} was deleted`));
  expect(await problemsOf(node)).toContain("make a backup");
  expect(await node.fleet.admin.backup(join(scratchDirectory(), "backup"))).toMatchObject({
    keys: KEYS,
  });
  await node.close();
});
