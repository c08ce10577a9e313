/** Data sets that exceed the node's memory limit. */
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, it } from "vitest";
import { freeAddresses, QUICK_CLUSTER } from "./support/cluster.ts";
import { add, KEYS, MEMORY, open, textOf } from "./support/counters.ts";
import { coreOf } from "./support/internals.ts";
import { scratchDirectory } from "./support/nodes.ts";
import { eventually } from "./support/waiting.ts";

it("evicted keys keep their values through reads, writes and a restart", async () => {
  const dataDir = scratchDirectory();
  const all = Array.from({ length: KEYS }, (_, key) => key);
  const some = all.filter((key) => key % 7 === 0);
  let node = await open(dataDir);
  const memoryUsed = () => coreOf(node).engine.statistics().shardBytes;
  expect(await add(node, all, 1)).toEqual(new Set([1]));
  await expect.poll(memoryUsed, { timeout: 20_000 }).toBeLessThan(MEMORY);
  expect(await add(node, some, 4)).toEqual(new Set([5]));
  for (const again of [false, true]) {
    if (again) {
      await node.close();
      node = await open(dataDir);
      expect(memoryUsed()).toBeLessThan(MEMORY);
    }
    for (let key = 0; key < KEYS; key += 61) {
      const found = await node.kv.query("kv", `key-${key}`, null);
      expect(found).toBe(textOf(key % 7 === 0 ? 5 : 1));
    }
  }
  expect(await add(node, some, 2)).toEqual(new Set([7]));
  const [shard] = await node.kv.shards("kv");
  expect(shard).toMatchObject({ keys: KEYS, size: KEYS });
  await node.close();
});

it("evicted keys are replicated to joining nodes and can be updated there", async () => {
  const addresses = await freeAddresses(3);
  const options = { ...QUICK_CLUSTER, seeds: addresses.slice(0, 1), logger: null };
  const openOne = (at: number) => open(scratchDirectory(), { ...options, listen: addresses[at] });
  const first = await openOne(0);
  // More entries than the log retains below a snapshot.
  const all = Array.from(Array(KEYS).keys());
  for (let from = 0; from < KEYS; from += 20) await add(first, all.slice(from, from + 20), 1);
  const others = await Promise.all([openOne(1), openOne(2)]);
  const members = async () => (await first.kv.shards("kv"))[0]?.members.length;
  await expect.poll(members, { timeout: 20_000 }).toBe(3);
  const sample = all.filter((key) => key % 301 === 0);
  for (const key of sample) expect(await add(first, [key, key + 1], 1)).toEqual(new Set([2]));
  await first.close();
  expect(await add(others[0], sample, 1)).toEqual(new Set([3]));
  expect(await others[1].kv.query("kv", "key-2", null)).toBe(textOf(1));
  await Promise.all(others.map((node) => node.close()));
});

it("a reopened node serves immediately and loads its keys in the background", async () => {
  const dataDir = scratchDirectory();
  const files = (ending: string) =>
    readdirSync(join(dataDir, "snapshots")).filter((file) => file.endsWith(ending));
  const indexes = () => files(".index");
  let node = await open(dataDir, { memory: 16 * MEMORY });
  const memoryUsed = () => coreOf(node).engine.statistics().shardBytes;
  const all = Array.from(Array(KEYS / 3).keys());
  await add(node, all, 1);
  // Keep writing until a fresh snapshot contains almost everything.
  const others = all.slice(0, 200).map((key) => KEYS + key);
  let seen = new Set(indexes());
  for (; seen.size < 2; seen = new Set([...seen, ...indexes()])) {
    await add(node, others, 1);
    await setTimeout(10);
    // A snapshot in progress would miss further writes.
    await eventually("no snapshot in progress", () => files(".writing").length === 0);
  }
  // The file gets its final name before the snapshot is counted.
  await eventually(
    "the snapshot to be counted",
    () => coreOf(node).engine.statistics().snapshots >= seen.size,
  );
  const bytes = memoryUsed();
  // If the index is missing or corrupted, the whole snapshot is loaded at startup.
  const changes = [
    { change: () => undefined, isLazy: true },
    { change: (path: string) => writeFileSync(path, "no index"), isLazy: false },
    { change: (path: string) => rmSync(path), isLazy: false },
  ];
  for (const { change, isLazy } of changes) {
    await node.close();
    for (const name of indexes()) change(join(dataDir, "snapshots", name));
    node = await open(dataDir, { memory: 16 * MEMORY });
    expect(memoryUsed() < bytes / 2).toBe(isLazy);
    expect((await node.kv.shards("kv"))[0]).toMatchObject({ keys: all.length + 200 });
    for (const key of all.filter((key) => key % 97 === 0)) {
      expect(await node.kv.query("kv", `key-${key}`, null)).toBe(textOf(1));
    }
    await expect.poll(memoryUsed, { timeout: 20_000 }).toBeGreaterThan(bytes * 0.9);
  }
  await node.close();
});
