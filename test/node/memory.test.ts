/** Data that is larger than the memory that it may take. */
import {
  closeSync,
  openSync,
  readdirSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, it } from "vitest";
import { createNode, type NodeOptions, type RaftKVNode, type ValuePerKey } from "../../ts/index.ts";
import { coreOf, replicaOf } from "./support/checksums.ts";
import { freeAddresses, QUICK_CLUSTER } from "./support/cluster.ts";
import { scratchDirectory } from "./support/nodes.ts";
import { eventually } from "./support/waiting.ts";

const KEYS = 60_000;
const MEMORY = 16 * 2 ** 20;

/** Counts, and fills the rest with what the count follows from. */
const counters: ValuePerKey<string, number, number, number, null, string> = {
  command(text, _size, _key, by) {
    const count = Number.parseInt(text ?? "0", 10) + by;
    return [count, 1, textOf(count), 1];
  },
  query: (text) => [text, 1],
};

function textOf(count: number): string {
  return `${count} `.padEnd(300, `${count % 10}`);
}

async function open(dataDir: string, more: NodeOptions = {}): Promise<RaftKVNode> {
  const node = createNode({ dataDir, memory: MEMORY, durability: "buffered", ...more });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("kv", counters, null, { maxShards: 1 });
  return node;
}

/** Adds to keys, many at a time, and returns what they came to. */
async function add(node: RaftKVNode, keys: readonly number[], by: number): Promise<Set<unknown>> {
  const counts = new Set<unknown>();
  for (let from = 0; from < keys.length; from += 2_000) {
    const some = keys.slice(from, from + 2_000);
    const calls = some.map((key) => node.kv.command("kv", `key-${key}`, by));
    for (const count of await Promise.all(calls)) counts.add(count);
  }
  return counts;
}

/** Writes over parts of the largest snapshot. */
function damage(dataDir: string): void {
  const folder = join(dataDir, "snapshots");
  const files = readdirSync(folder).map((name) => join(folder, name));
  const [largest = ""] = files.sort((a, b) => statSync(b).size - statSync(a).size);
  const file = openSync(largest, "r+");
  writeSync(file, Buffer.alloc(1_000_000, 1), 0, 1_000_000, 1_000_000);
  // A split takes the upper half.
  writeSync(file, Buffer.alloc(1_000, 1), 0, 1_000, Math.floor(0.75 * statSync(largest).size));
  closeSync(file);
}

it("rests on disk, and is what it was when it is asked for, changed, and opened again", async () => {
  const dataDir = scratchDirectory();
  const all = Array.from({ length: KEYS }, (_, key) => key);
  const some = all.filter((key) => key % 7 === 0);
  let node = await open(dataDir);
  const taken = () => coreOf(node).engine.statistics().shardBytes;
  expect(await add(node, all, 1)).toEqual(new Set([1]));
  await expect.poll(taken, { timeout: 20_000 }).toBeLessThan(MEMORY);
  expect(await add(node, some, 4)).toEqual(new Set([5]));
  for (const again of [false, true]) {
    if (again) {
      await node.close();
      node = await open(dataDir);
      expect(taken()).toBeLessThan(MEMORY);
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

it("that is damaged on disk answers with an error, and never as if there was nothing", async () => {
  const dataDir = scratchDirectory();
  let node = await open(dataDir);
  await add(node, Array.from(Array(KEYS).keys()), 1);
  await node.close();
  // Nothing of it is in use.
  node = await open(dataDir);
  damage(dataDir);
  const outcomes = new Set<unknown>();
  for (let key = 0; key < KEYS; key += 7) {
    const text = node.kv.query("kv", `key-${key}`, null);
    outcomes.add(await text.catch((error: { code: string }) => error.code));
  }
  // Once the node itself has met the damage it answers none of them.
  outcomes.delete(textOf(1));
  expect(outcomes).toEqual(new Set(["DATA_CORRUPTED"]));
  await node.close();
});

/** Three nodes that have no key in use, of which the one that leads has a damaged snapshot. */
async function damagedAtLeader(more: NodeOptions = {}) {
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
    // Another one would soon hand over.
    const { fleet, nodeId } = coreOf(nodes[at] as RaftKVNode);
    return fleet.groups.get("kv_0")?.members[0] === nodeId && at;
  });
  damage(directories[led] as string);
  return { nodes, led, directories, openOne, some, other: nodes[(led + 1) % 3] as RaftKVNode };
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
)("that is damaged where it is led fails no %s", async (_, meet) => {
  const cluster = await damagedAtLeader();
  await meet(cluster);
  await Promise.all(cluster.nodes.map((node) => node.close()));
});

it("that is damaged where it is led is no measure for the other replicas", async () => {
  const { nodes, some, other } = await damagedAtLeader({ replicaCheckInterval: 200 });
  // Replicas that have changed are compared.
  await add(other, [KEYS], 1);
  await setTimeout(4_000);
  expect(await add(other, some, 1)).toEqual(new Set([2]));
  await Promise.all(nodes.map((node) => node.close()));
});

it("that is damaged is not given for a rebuild", async () => {
  const { nodes, led } = await damagedAtLeader();
  const node = nodes[led] as RaftKVNode;
  const state = coreOf(node).engine.shardState(replicaOf(node, "kv_0").group);
  const readAll = () => {
    while (state?.next());
  };
  expect(readAll).toThrow(expect.objectContaining({ code: "DATA_CORRUPTED" }));
  await Promise.all(nodes.map((node) => node.close()));
});

it("that is damaged where it is led is served by another node, and comes back from there", async () => {
  const { nodes, led, directories, openOne, some, other } = await damagedAtLeader();
  const sample = some.filter((key) => key % 97 === 0);
  expect(await add(other, sample, 1)).toEqual(new Set([2]));
  for (const key of sample) expect(await other.kv.query("kv", `key-${key}`, null)).toBe(textOf(2));
  // The second time the damage is found by a process that starts.
  for (const isFoundAtStart of [false, true]) {
    if (isFoundAtStart) {
      await nodes[led]?.close();
      damage(directories[led] as string);
      nodes[led] = await openOne(led);
    }
    const node = nodes[led] as RaftKVNode;
    const replica = () => replicaOf(node, "kv_0");
    const standing = () => coreOf(node).engine.shardStanding(replica().group);
    await expect.poll(standing, { timeout: 20_000 }).toMatchObject({ keys: some.length });
    await expect.poll(() => replica().whole).toBe(true);
  }
  await Promise.all(nodes.map((node) => node.close()));
});

it("comes to nodes that join, and is changed there few keys at a time", async () => {
  const addresses = await freeAddresses(3);
  const options = { ...QUICK_CLUSTER, seeds: addresses.slice(0, 1), logger: null };
  const openOne = (at: number) => open(scratchDirectory(), { ...options, listen: addresses[at] });
  const first = await openOne(0);
  // More entries than a log keeps below its snapshot.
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

it("is there at once when a node is opened, and comes into memory while that serves", async () => {
  const dataDir = scratchDirectory();
  const files = (ending: string) =>
    readdirSync(join(dataDir, "snapshots")).filter((file) => file.endsWith(ending));
  const indexes = () => files(".index");
  let node = await open(dataDir, { memory: 16 * MEMORY });
  const taken = () => coreOf(node).engine.statistics().shardBytes;
  const all = Array.from(Array(KEYS / 3).keys());
  await add(node, all, 1);
  // Until a snapshot was written just now that lacks next to nothing.
  const others = all.slice(0, 200).map((key) => KEYS + key);
  let seen = new Set(indexes());
  for (; seen.size < 2; seen = new Set([...seen, ...indexes()])) {
    await add(node, others, 1);
    await setTimeout(10);
    // It would lack what is called meanwhile.
    await eventually("no snapshot under way", () => files(".writing").length === 0);
  }
  // Its file has its name before that.
  await eventually("that it counts", () => coreOf(node).engine.statistics().snapshots >= seen.size);
  const bytes = taken();
  // Without the index, or with a damaged one, the snapshot is read whole.
  const changes = [
    { change: () => undefined, rests: true },
    { change: (path: string) => writeFileSync(path, "no index"), rests: false },
    { change: (path: string) => rmSync(path), rests: false },
  ];
  for (const { change, rests } of changes) {
    await node.close();
    for (const name of indexes()) change(join(dataDir, "snapshots", name));
    node = await open(dataDir, { memory: 16 * MEMORY });
    expect(taken() < bytes / 2).toBe(rests);
    expect((await node.kv.shards("kv"))[0]).toMatchObject({ keys: all.length + 200 });
    for (const key of all.filter((key) => key % 97 === 0)) {
      expect(await node.kv.query("kv", `key-${key}`, null)).toBe(textOf(1));
    }
    await expect.poll(taken, { timeout: 20_000 }).toBeGreaterThan(bytes * 0.9);
  }
  await node.close();
});
