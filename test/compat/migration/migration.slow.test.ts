/**
 * Data directories of earlier releases open without loss. Legacy shards migrate automatically,
 * after which changes to the application's code no longer affect stored values.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { openStore, type RaftKVNode, type ValuePerKey } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { WallClocks } from "../../chaos/support/clock.ts";
import { groupOf } from "../../integration/node/sharing/support.ts";
import { openNode, QUICK, scratchDirectory } from "../../integration/node/support/nodes.ts";
import { eventually, shardNames } from "../../integration/node/support/waiting.ts";
import { startCommand } from "../../integration/process/support/programs.ts";
import { COUNT, contents, LARGE, LAYERED, sum, values } from "./program.mjs";
import { unpackSample } from "./samples.mjs";

/** With a clock that is behind, a group's time continues from its last entry. */
const BEFORE_SAMPLES = Date.UTC(2027, 0);

/** Unpacks the sample data directory that `write-directory.mjs` wrote in this format. */
function storedDirectory(format: number): string {
  return unpackSample(`format-${format}.json.gz`, scratchDirectory());
}

async function open(dataDir: string, code: ValuePerKey = values): Promise<RaftKVNode> {
  const node = await openNode({ dataDir, ...QUICK });
  await node.kv.openKeyspace("values", code, null, { maxShards: 4 });
  await node.kv.openKeyspace("counts", code, null, { maxShards: 1 });
  await node.fleet.bindGroupModule("sum", sum);
  return node;
}

async function checkContents(node: RaftKVNode): Promise<void> {
  for (const [key, value] of contents) {
    expect(await node.kv.query("values", key, null)).toEqual(value);
  }
  for (const key of [0, 1, 2]) expect(await node.kv.query("counts", key, null)).toBe(COUNT);
  expect(await node.fleet.query("sum", null)).toBe(6);
}

/** Checks the key and size totals, which are exact only while no range is being transferred. */
async function checkTotals(node: RaftKVNode): Promise<void> {
  const shards = await node.kv.shards("values");
  expect(shards.reduce((keys, shard) => keys + shard.keys, 0)).toBe(contents.length);
  expect(shards.reduce((size, shard) => size + shard.size, 0)).toBe(2 * contents.length);
}

/** Waits until every shard has been replaced by a native one and all transfers have finished. */
async function waitForMigration(node: RaftKVNode, keyspaces: readonly string[]): Promise<void> {
  await eventually("all shards to migrate", async () => {
    const names = (await Promise.all(keyspaces.map((name) => shardNames(node, name)))).flat();
    const { transfers } = await node.fleet.admin.status();
    return names.every((name) => name.endsWith("b")) && transfers.length === 0;
  });
}

it("a format 2 directory opens intact, migrates, and keeps its values when the code changes", async () => {
  const directory = storedDirectory(2);
  const node = await open(directory);
  await checkContents(node);
  await waitForMigration(node, ["values", "counts"]);
  // Earlier releases refuse it from now on.
  expect(readFileSync(join(directory, "format"), "utf8")).toBe("10\n");
  await checkContents(node);
  await checkTotals(node);
  await node.close();

  const others: ValuePerKey = { ...values, command: () => ["another", 1, undefined, 0] };
  const again = await open(directory, others);
  await checkContents(again);
  expect(await again.kv.command("counts", 0, { add: 1 })).toBe("another");
  expect(await again.kv.query("counts", 0, null)).toBeUndefined();
});

it.each([3, 4, 5, 6, 7, 8, 9, 10, 11])(
  "a format %i directory with native shards opens intact",
  async (format) => {
    const node = await open(storedDirectory(format));
    await checkContents(node);
    expect(await node.kv.query("counts", "large", null)).toBe(format >= 4 ? LARGE : undefined);
    await checkTotals(node);
    expect(await node.kv.command("counts", 0, { add: 1 })).toBe(COUNT + 1);
  },
);

it.each([5, 6, 7, 8, 9, 10, 11])(
  "a format %i directory with an incremental snapshot opens intact",
  async (format) => {
    const { kv } = await open(storedDirectory(format));
    const layers = await kv.bindKeyspace("layers", values);
    for (let key = 0; key < LAYERED; key++) {
      expect(await layers.query(key, null)).toBe(key === 0 ? undefined : LARGE);
    }
  },
);

it("a format 6 directory keeps a client's writes and idempotency keys", async () => {
  const { kv } = await open(storedDirectory(6));
  const layers = await kv.bindKeyspace("layers", values);
  expect(await layers.command("client", { add: 1 }, { id: "first" })).toBe(1);
  expect(await layers.query("client", null)).toBe(2);
});

it("a format 7 directory keeps its ordered keys, and completes its committed transactions", async () => {
  const { kv } = await open(storedDirectory(7));
  const [participant, home] = await Promise.all(
    ["participant", "home"].map((name) => kv.openKeyspace(name, values, null, { maxShards: 1 })),
  );
  const keys = ["in a snapshot", "in the log", "resolved"];
  for (const [keyspace, value] of [
    [participant, 1],
    [home, 2],
  ] as const) {
    const { entries } = await keyspace!.list({ start: "g", query: null });
    expect(entries).toEqual(keys.map((key) => ({ key, value })));
  }
});

// A transaction's id expires after a day, so the clock is set back. That needs a preloaded library.
it.runIf(process.platform === "linux").each([7, 8, 9, 10, 11])(
  "a format %i directory keeps the ids of its transactions and commands",
  async (format) => {
    const clocks = new WallClocks(scratchDirectory());
    const environment = clocks.environment(0);
    clocks.setJump(0, Math.floor((BEFORE_SAMPLES - Date.now()) / 1000));
    const program = join(import.meta.dirname, "repeat-transaction.mjs");
    const child = startCommand(process.execPath, [program, storedDirectory(format)], environment);
    expect(await child.ended).toMatchObject({ code: 0, output: "[1,2]\n1\n" });
  },
);

it("a format 10 directory replays its puts", async () => {
  const store = await openStore({ kv: (await open(storedDirectory(10))).kv });
  const stored = await store.getMany(["set", "once", "expired", "deleted"]);
  expect(stored).toEqual([{ at: new Date(0) }, "first", undefined, undefined]);
});

it("a format 10 directory remembers its last restore point", async () => {
  const { fleet } = await open(storedDirectory(10));
  expect((await fleet.admin.status()).restorePoints).toMatchObject({
    state: "off",
    last: { keys: 0 },
  });
});

it("a format 10 directory keeps its declared indexes", async () => {
  const { kv } = await open(storedDirectory(10));
  const indexed = await kv.openKeyspace("indexed", values);
  const keysIn = async (name: string) =>
    (await indexed.index(name).list()).entries.map(({ key }) => key);
  expect(await keysIn("at")).toEqual([4, 2, 1, 0]);
  expect(await keysIn("rank")).toEqual([3, 2, 1, 0, 4]);
  expect(await kv.listIndexes("indexed")).toMatchObject([
    { name: "at", invalidKeys: [3] },
    { name: "rank", invalidKeys: [] },
  ]);
});

it("a format 11 directory keeps its indexes on elements", async () => {
  const { kv } = await open(storedDirectory(11));
  const tagged = await kv.openKeyspace("tagged", values);
  const keysIn = async (name: string) =>
    (await tagged.index(name).list()).entries.map(({ key }) => key);
  expect(await keysIn("tag")).toEqual([0, 1, 3, 0, 1]);
  expect(await keysIn("sku")).toEqual([2, 1, 0, 3, 3]);
  expect(await kv.listIndexes("tagged")).toMatchObject([
    { fields: ["tenant", { each: "tags" }], invalidKeys: [2] },
    { fields: [{ each: "items.sku" }], unique: true, isReady: true },
  ]);
});

it("a format 11 directory keeps its shared groups", async () => {
  const node = await open(storedDirectory(11));
  const add = async (name: string) =>
    (await node.kv.openKeyspace(name, values)).command("count", { add: 1 });
  expect([
    await add("saved"),
    await add("moved"),
    await add("logged"),
    await add("removed"),
  ]).toEqual([3, 3, 2, 1]);
  expect(groupOf(node, "logged")).toBe(groupOf(node, "saved"));
  expect(groupOf(node, "moved")).not.toBe(groupOf(node, "saved"));
});

it("a format 8 directory keeps its packed jobs", async () => {
  const { kv } = await open(storedDirectory(8));
  const { jobs } = await (await openQueue("jobs", { kv })).list("waiting");
  const data = { at: new Date(0) };
  expect(jobs).toMatchObject(["first", "second", "third"].map((id) => ({ id, data })));
});

it("a format 10 directory keeps a retried job's place and id, and the id of an enqueued job", async () => {
  const { kv } = await open(storedDirectory(10));
  const queue = await openQueue("returned", { kv });
  await kv
    .atomic()
    .command(...queue.addCommand("later", { id: "enqueued" }))
    .commit();
  expect((await queue.list("waiting")).jobs).toMatchObject([
    { id: "2", data: "waiting" },
    { id: "1", data: "returned" },
    { id: "enqueued", data: "first" },
  ]);
});

it.each([9, 10, 11])(
  "a format %i directory keeps a queue's policy, limits, failures and timeouts",
  async (format) => {
    const { kv } = await open(storedDirectory(format));
    expect(await kv.getKeyspacePolicy("controlled")).toMatchObject({ kind: "automatic" });
    const queue = await openQueue("controlled", { kv });
    const limits = { concurrency: 2, rate: { max: 100, duration: 1_000 } };
    expect(await queue.counts()).toMatchObject({ limits });
    expect(await queue.get("failed")).toMatchObject({ stack: expect.stringContaining("at send") });
    const worker = queue.work(() => new Promise(() => {}));
    const error = await new Promise((resolve) => worker.on("failed", (_, error) => resolve(error)));
    await worker.close();
    expect(error).toMatchObject({ name: "JobTimeoutError" });
  },
);
