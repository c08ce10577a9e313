/** Exact restores, prefixes, dry runs and copies. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { KeyspaceSides } from "../../../ts/backup/restoring/keyspace-sides.ts";
import { openStore, type RaftKVNode, type ValuePerKey } from "../../../ts/index.ts";
import { openLocks, openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { FOUR_SHARDS, range } from "../node/listing/support.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { collect, eventually } from "../node/support/waiting.ts";

const HOUR_MS = 3_600_000;
const REFUSED = { code: "INVALID_ARGUMENT", outcome: "not applied" };

type Node = Pick<RaftKVNode, "kv" | "fleet">;
type Timed = { readonly value: number; readonly endsAt?: number; readonly alarm?: number };

const timed: ValuePerKey<number, string, Timed, null, null, unknown> = {
  command(_value, _size, _key, { value, endsAt, alarm }, context) {
    context.endsAt = endsAt;
    context.alarms = alarm === undefined ? undefined : { due: alarm };
    return [null, 1, value, 1];
  },
  alarm: (value) => [null, 1, -value, 1],
  query: (value, _size, _key, _query, { endsAt }) => [{ value, endsAt }, 1],
};

async function backUp({ fleet }: Node, options?: object): Promise<string> {
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory, options);
  return directory;
}

/** Backs up two tenants of 50 keys. Each then changes 10 keys, deletes 5 and adds 20. */
async function afterMistake(node: Node) {
  const indexes = { n: ["n"] } as const;
  const store = await openStore<{ n: number }>({ kv: node.kv, policy: FOUR_SHARDS, indexes });
  const keysOf = (from: number, to: number) =>
    ["acme", "acme2"].flatMap((tenant) => range(from, to).map((at) => [tenant, at]));
  await store.setMany(keysOf(0, 50).map((key) => [key, { n: 1 }]));
  const content = (tenant?: string) => collect(store.entries(tenant ? { prefix: [tenant] } : {}));
  const [directory, saved] = [await backUp(node), await content()];
  await store.setMany([...keysOf(0, 10), ...keysOf(50, 70)].map((key) => [key, { n: 2 }]));
  await store.deleteMany(keysOf(10, 15));
  return { store, directory, saved, content };
}

it("returns one prefix and then everything, as the dry runs say, on three members", async () => {
  await using cluster = await createTestCluster({ nodes: 3, start: ({ kv }) => openStore({ kv }) });
  const node = cluster.nodes[0]!;
  const { store, directory, saved, content } = await afterMistake(node);
  const readers = await Promise.all(cluster.nodes.map(({ kv }) => openStore({ kv })));
  const readAll = () =>
    Promise.all(
      readers.map((it) =>
        it.getMany([
          ["acme", 0],
          ["acme", 60],
        ]),
      ),
    );
  expect(await readAll()).toEqual(Array(3).fill([{ n: 2 }, { n: 2 }]));
  const [before, neighbour] = [await content(), await content("acme2")];
  const restore = async (options: object) =>
    (await node.fleet.admin.restore(directory, { exact: true, ...options })).keyspaces;
  const counts = { name: "store", keys: 50, placed: 15, overwritten: 10, equal: 35, deleted: 20 };

  expect(await restore({ prefix: ["acme"], dryRun: true })).toEqual([counts]);
  expect(await content()).toEqual(before);
  expect(await restore({ prefix: ["acme"] })).toEqual([counts]);
  expect(await content()).toEqual([...saved.slice(0, 50), ...neighbour]);
  expect(await readAll()).toEqual(Array(3).fill([{ n: 1 }, undefined]));
  expect(await store.index("n").count({ prefix: [2] })).toBe(30);

  expect(await restore({})).toEqual([{ ...counts, keys: 100, equal: 85 }]);
  expect(await content()).toEqual(saved);
});

it("shows its writes and deletions to a watch", async () => {
  const node = await openNode();
  const { store, directory } = await afterMistake(node);
  const watch = store.watch({ prefix: ["acme"] });
  const seen = new Map<unknown, unknown>();
  const following = (async () => {
    for await (const { key, after } of watch) seen.set((key as unknown[])[1], after);
  })();
  await eventually("the watch", async () => {
    await store.set(["acme", 60], { n: Math.random() });
    return seen.has(60);
  });
  await node.fleet.admin.restore(directory, { exact: true });
  await eventually("the changes", () => seen.get(60) === undefined && seen.has(10));
  await store.close();
  await following.catch(() => undefined);
  expect(seen.get(10)).toEqual({ n: 1 });
});

it("can be repeated after an interruption, and takes several passes beyond its memory", async () => {
  const node = await openNode();
  const { directory, saved, content } = await afterMistake(node);
  using _ = vi.spyOn(KeyspaceSides.prototype, "savedKeysMax").mockResolvedValue(10_000_000);
  const { place } = ClusterTarget.prototype;
  using placing = vi.spyOn(ClusterTarget.prototype, "place");
  placing.mockImplementationOnce(place).mockRejectedValueOnce(new Error("interrupted"));
  const steps: Record<string, number[]> = { delete: [], place: [] };
  const onProgress = ({ step, done }: { step: string; done: number }) => steps[step]?.push(done);
  const restore = (options = {}) =>
    node.fleet.admin.restore(directory, { exact: true, ...options });
  await expect(restore()).rejects.toMatchObject({ outcome: "unknown" });
  await restore({ onProgress });
  expect(await content()).toEqual(saved);
  expect(steps.delete).toEqual(steps.delete?.toSorted((a, b) => a - b));
  expect(steps.delete?.length).toBeGreaterThan(8);
  expect(steps.place?.at(-1)).toBe(1);
  expect(await node.fleet.admin.abandonRestore()).toEqual([]);
});

it("returns TTLs and alarms, and deletes a key whose saved value has expired", async () => {
  await using cluster = await createTestCluster({
    nodes: 1,
    start: ({ kv }) => kv.openKeyspace("timed", timed),
  });
  const node = cluster.nodes[0]!;
  const set = (key: string, command: Timed) => node.kv.command("timed", key, command);
  const now = Date.now();
  await set("brief", { value: 1, endsAt: now + HOUR_MS });
  await set("long", { value: 1, endsAt: now + 9 * HOUR_MS });
  await set("alarm", { value: 1, alarm: now + 3 * HOUR_MS });
  await set("plain", { value: 1 });
  const directory = await backUp(node);
  for (const key of ["brief", "long", "alarm"]) await set(key, { value: 1 });
  await set("plain", { value: 1, alarm: now + 3 * HOUR_MS });
  await cluster.advanceTime(2 * HOUR_MS);
  for (const dryRun of [true, false]) {
    const { keyspaces } = await node.fleet.admin.restore(directory, { exact: true, dryRun });
    expect(keyspaces).toMatchObject([{ placed: 3, deleted: 1 }]);
  }
  await cluster.advanceTime(2 * HOUR_MS);
  const get = (key: string) => node.kv.query("timed", key, null);
  await eventually("the alarm", async () => Object(await get("alarm")).value === -1);
  expect(await get("plain")).toEqual({ value: 1, endsAt: undefined });
  expect(await get("long")).toEqual({ value: 1, endsAt: now + 9 * HOUR_MS });
  expect(await get("brief")).toBeUndefined();
});

it("deletes nothing in the range of a lost shard", async () => {
  const node = await openNode();
  const store = await openStore({ kv: node.kv, policy: FOUR_SHARDS });
  await store.setMany(range(0, 100).map((at) => [at, at]));
  const directory = await backUp(node, { lost: ["store_0"] });
  await store.setMany(range(100, 200).map((at) => [at, at]));
  const restore = (options = {}) =>
    node.fleet.admin.restore(directory, { exact: true, ...options });
  const [{ keys = 0, deleted = 0 } = {}] = (await restore()).keyspaces;
  expect([keys < 100, deleted > 0, deleted < 100]).toEqual([true, true, true]);
  expect(await store.getMany(range(0, 100))).toEqual(range(0, 100));
  await expect(restore({ as: "copy" })).rejects.toMatchObject(REFUSED);
});

it("names the cause and the remedy for a file, and for another cluster's backup", async () => {
  const [other, node] = [await openNode(), await openNode()];
  await openStore({ kv: other.kv });
  await (await openStore({ kv: node.kv, name: "own" })).set("a", 1);
  const directory = await backUp(other);
  const exported = join(scratchDirectory(), "store.jsonl");
  writeFileSync(exported, "");
  const restore = (location: string) => node.fleet.admin.restore(location, { exact: true });
  await expect(restore(join(directory, "backup.json"))).rejects.toThrow(`this file: ${directory}`);
  await expect(restore(exported)).rejects.toThrow(/not a directory.* use raft-kv import/);
  await expect(restore(directory)).rejects.toThrow(/another cluster.* Check the location.* own/);
});

it("says why a prefix matches no saved key", async () => {
  const node = await openNode();
  const { directory } = await afterMistake(node);
  const warningOf = async (options: object) =>
    (await node.fleet.admin.restore(directory, { exact: true, ...options })).warning;
  for (const [prefix, cause] of [
    ["acme", 'write an array: ["acme"]'],
    ['["acme"]', "not its JSON text"],
    [["acme", 1], "fewer elements"],
    [["acmee"], "spelling"],
  ] as const)
    expect(await warningOf({ prefix })).toContain(cause);
  expect(await warningOf({ prefix: ["acme"], dryRun: true })).toBeUndefined();
});

it("copies a keyspace into a store without alarms, which a dry run does not create", async () => {
  const node = await openNode();
  const { kv, fleet } = node;
  const keyspace = await kv.openKeyspace("timed", timed, { policy: FOUR_SHARDS });
  await keyspace.command("a", { value: 1, alarm: Date.now() + HOUR_MS });
  const directory = await backUp(node);
  await keyspace.command("a", { value: 2 });
  const restore = async (options = {}) =>
    (await fleet.admin.restore(directory, { as: "before", ...options })).keyspaces;
  expect(await restore({ dryRun: true })).toMatchObject([{ name: "before", keys: 1, placed: 1 }]);
  expect(await kv.listKeyspaces()).toEqual(["timed"]);
  await restore();
  const copy = await openStore({ kv, name: "before" });
  expect(await copy.get("a")).toBe(1);
  expect(await keyspace.query("a", null)).toMatchObject({ value: 2 });
  // An alarm would make the two differ.
  await copy.delete("a");
  await copy.setMany([
    ["a", 1],
    ["b", 1],
  ]);
  const note = "it already has keys, which the copy of timed replaces";
  expect(await restore({ exact: true })).toMatchObject([{ equal: 1, deleted: 1, note }]);

  const live = await kv.openKeyspace("live", timed);
  await live.command("a", { value: 7 });
  const unrelated = {
    ...REFUSED,
    message: expect.stringContaining("not look like a copy of timed"),
  };
  for (const options of [{ exact: true }, { overwrite: true }, { exact: true, dryRun: true }])
    await expect(restore({ as: "live", ...options })).rejects.toMatchObject(unrelated);
  expect(await live.query("a", null)).toMatchObject({ value: 7 });

  const own = await kv.openKeyspace("own", timed);
  await restore({ as: "own" });
  expect(await own.query("a", null)).toMatchObject({ value: 1 });
  await openQueue("jobs", { kv });
  await expect(restore({ as: "jobs" })).rejects.toMatchObject({ code: "INVALID_MODULE" });
});

it("returns a queue with an archive and copies it", async () => {
  const node = await openNode();
  const { kv, fleet } = node;
  const queue = await openQueue<string>("jobs", { kv });
  const add = async (hundreds: number) => {
    for (const _ of range(0, hundreds))
      await queue.addMany(range(0, 100).map(() => ({ data: "x".repeat(20_000) })));
  };
  await add(3);
  const directory = await backUp(node);
  await add(2);
  const restore = (name: string, options: object) =>
    fleet.admin.restore(directory, { keyspaces: [name], ...options });
  const dryRun = () => restore("jobs", { exact: true, dryRun: true });
  // Jobs move to keys of their own in the background.
  await expect.poll(async () => (await dryRun()).keyspaces[0]?.deleted).toBeGreaterThan(0);
  await restore("jobs", { exact: true });
  expect(await queue.counts()).toMatchObject({ waiting: 300 });
  await restore("jobs", { as: "jobs-before" });
  expect(await (await openQueue("jobs-before", { kv })).counts()).toMatchObject({ waiting: 300 });
  let done = 0;
  queue.work(() => void done++, { concurrency: 50 });
  await eventually("the jobs", () => done >= 300);
});

it("refuses options that are unsafe or do not suit a part, and changes nothing", async () => {
  const node = await openNode();
  const { kv, fleet } = node;
  await Promise.all([
    openQueue("jobs", { kv }),
    openLocks("locks", { kv }),
    kv.openSchedules("schedules"),
  ]);
  const store = await openStore({ kv });
  const directory = await backUp(node);
  await store.set("new", 1);
  const refusals: [object, RegExp][] = [
    [{ keyspaces: ["locks"], overwrite: true }, /with their holders. Select the other/],
    [{ exact: true, prefix: "a" }, /prefix needs the keyspaces/],
    [{ keyspaces: ["jobs"], prefix: ["waiting"] }, /cannot be restored by prefix/],
    [{ keyspaces: ["schedules"], as: "copy" }, /cannot be copied/],
    [{ as: "copy" }, /one keyspace/],
    [{ keyspaces: ["store"], as: "store" }, /another name/],
    [{ keyspaces: ["store"], as: "raft-kv.transaction-ids" }, /reserved/],
    [{ keyspaces: ["store"], exact: true, prefix: "" }, /prefix is empty/],
    [{ keyspaces: ["store"], exact: true, prefix: 7 }, /prefix must be/],
    [{ keyspaces: ["store"], exact: true, prefix: undefined }, /prefix is undefined/],
    [{ keyspaces: ["store"], exact: true, as: undefined }, /as is undefined/],
    [{ exact: true, overwrite: false }, /omit overwrite/],
    [{ dryRun: "yes" }, /true or false/],
    [{ time: "2026-11-25 14:30" }, /no time zone/],
  ];
  for (const [options, problem] of refusals) {
    const refused = { ...REFUSED, message: expect.stringMatching(problem) };
    await expect(fleet.admin.restore(directory, options)).rejects.toMatchObject(refused);
  }
  expect(await store.get("new")).toBe(1);
});
