/** Native shards through the public API: the leader runs commands and logs their results. */
import { expect, it } from "vitest";
import { MUTATION_BYTES_MAX } from "../../../../ts/base/limits.ts";
import {
  createNode,
  type NodeOptions,
  type RaftKVNode,
  type ValuePerKey,
} from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { QUICK, scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { waitForShards } from "../../../integration/node/support/waiting.ts";

type Command =
  | { readonly set: unknown }
  | { readonly push: unknown }
  | { readonly add: number }
  | "throw"
  | "delete";

/** Commands that replace a value, change it in place, count, remove it, and fail half-way. */
const values: ValuePerKey<unknown, unknown, Command, unknown, null, unknown> = {
  command(value, _size, _key, command) {
    if (command === "delete") return ["deleted", 1, undefined, 0];
    if (command === "throw") {
      if (Array.isArray(value)) value.push("never seen");
      throw new RangeError("on purpose");
    }
    if ("set" in command) return ["set", 1, command.set, 3];
    if ("add" in command) {
      const sum = ((value as number | undefined) ?? 0) + command.add;
      return [sum, 1, sum, 1];
    }
    const list = (value as unknown[] | undefined) ?? [];
    list.push(command.push);
    return [list.length, 1, list, list.length];
  },
  query: (value) => [value, 1],
};

async function open(
  dataDir = ":memory:",
  code = values,
  options: NodeOptions = {},
): Promise<RaftKVNode> {
  const node = createNode({ dataDir, ...options });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("kv", code, null, { maxShards: 1 });
  return node;
}

const patient = { timeout: 2_000, retry: 20, retryInterval: 100 };

it("a shard stores every kind of value and answers from committed state", async () => {
  await using node = await open();
  const kept = [5, "text", null, true, 7n, [1, { a: new Date(3) }], new Map([["a", new Set([1])]])];
  for (const [key, value] of kept.entries()) {
    expect(await node.kv.command("kv", key, { set: value })).toBe("set");
    expect(await node.kv.query("kv", key, null)).toEqual(value);
  }
  expect(await node.kv.query("kv", "another", null)).toBeUndefined();
  expect(await node.kv.command("kv", 0, "delete")).toBe("deleted");
  expect(await node.kv.query("kv", 0, null)).toBeUndefined();
  const [shard] = await node.kv.shards("kv");
  expect(shard).toMatchObject({ keys: kept.length - 1, size: 3 * (kept.length - 1) });
  const keys: unknown[] = [];
  for await (const key of node.kv.keys("kv")) keys.push(key);
  expect(keys.sort()).toEqual([1, 2, 3, 4, 5, 6]);
});

it("commands on a key run in call order, awaited or not", async () => {
  await using node = await open();
  const sums = Array.from({ length: 3_000 }, (_, at) =>
    node.kv.command("kv", `counter ${at % 3}`, { add: 1 }),
  );
  const expected = Array.from({ length: 3_000 }, (_, at) => Math.floor(at / 3) + 1);
  expect(await Promise.all(sums)).toEqual(expected);
});

it("local commands use the fast path, even on new keys", async () => {
  // Suppress statistics reports, which are commands too.
  await using node = await open(":memory:", values, { statsCollectionInterval: 600_000 });
  await waitForPlacement([node]);
  await node.kv.command("kv", "first", { set: 1 });
  const { engine } = coreOf(node);
  const { commands } = engine.statistics();
  const calls = Array.from({ length: 200 }, (_, key) => node.kv.command("kv", key, { add: key }));
  expect(await Promise.all(calls)).toEqual(calls.map((_, key) => key));
  expect(engine.statistics().commands).toBe(commands);
});

it("commands and hooks can issue commands, even on the same key", async () => {
  const node = createNode({ dataDir: ":memory:" });
  const made: Promise<unknown>[] = [];
  const count = (key: string, by: number) => void made.push(node.kv.command("kv", key, by));
  const counting: ValuePerKey<number, string, number, number, null, number> = {
    command(value = 0, _size, key, by, { random }) {
      const before = random();
      // Nested commands add less, so they do not recurse.
      if (by === 100) for (const other of ["a", "b", "new"]) count(other, 10);
      return [random() === before ? Number.NaN : value + by, 1, value + by, key.length];
    },
    query: (value) => [value, 1],
  };
  await node.fleet.activate("zone");
  await node.kv.init();
  const onCommandCommitted = (...[, , key, by]: unknown[]) => {
    if (by === 10) count(key as string, 1);
  };
  await node.kv.openKeyspace("kv", counting, { onCommandCommitted }, { maxShards: 1 });
  const [a, b] = [node.kv.command("kv", "a", 100), node.kv.command("kv", "b", 100)];
  expect([await a, await b]).toEqual([100, expect.any(Number)]);
  while (made.length < 12) await new Promise((resolve) => setImmediate(resolve));
  await Promise.all(made);
  const found = ["a", "b", "new"].map((key) => node.kv.query("kv", key, null));
  expect(await Promise.all(found)).toEqual([122, 122, 22]);
  await node.close();
});

it("commands run in order while earlier ones on their key are in flight", async () => {
  await using node = await open();
  expect(await node.kv.command("kv", "counter", { add: 1 })).toBe(1);
  const sums: Promise<unknown>[] = [];
  for (let at = 0; at < 300; at++) {
    sums.push(node.kv.command("kv", "counter", { add: 1 }));
    if (at % 3 === 0) await new Promise((resolve) => setImmediate(resolve));
  }
  expect(await Promise.all(sums)).toEqual(Array.from({ length: 300 }, (_, at) => at + 2));
});

it("a failed command is rolled back even if it mutated the value", async () => {
  await using node = await open();
  const calls = ["a", "b", "throw", "c", "throw", "d"].map((item) =>
    node.kv.command("kv", "list", item === "throw" ? item : { push: item }),
  );
  const outcomes = await Promise.allSettled(calls);
  expect(outcomes.map((it) => (it.status === "fulfilled" ? it.value : it.reason.code))).toEqual([
    ...[1, 2, "COMMAND_FAILED", 3, "COMMAND_FAILED", 4],
  ]);
  expect((outcomes[2] as PromiseRejectedResult).reason).toMatchObject({
    outcome: "not applied",
    cause: { name: "RangeError", message: "on purpose" },
  });
  expect(await node.kv.query("kv", "list", null)).toEqual(["a", "b", "c", "d"]);
  await expectCode(() => node.kv.command("kv", "nothing", "throw"), "COMMAND_FAILED");
  expect(await node.kv.query("kv", "nothing", null)).toBeUndefined();
});

it("any sequence of failed commands on a large value is rolled back", async () => {
  type Entries = ValuePerKey<Map<number, string>, number, string, null, null, string[]>;
  const entries: Entries = {
    command: (
      value = new Map(Array.from({ length: 100 }, (_, at) => [at, "x".repeat(99)])),
      ...rest
    ) => {
      const text = rest[2];
      value.set(value.size, text);
      if (text.startsWith("fails")) throw new RangeError("on purpose");
      return [null, 1, value, 1];
    },
    query: (value) => [[...value.values()].slice(100), 1],
  };
  await using node = await open(":memory:", entries as unknown as typeof values);
  for (let pattern = 0; pattern < 32; pattern++) {
    await node.kv.command("kv", pattern, "first");
    const texts = Array.from({ length: 5 }, (_, at) =>
      (pattern & (1 << at)) === 0 ? `works ${at}` : `fails ${at}`,
    );
    await Promise.allSettled(texts.map((text) => node.kv.command("kv", pattern, text)));
    const expected = ["first", ...texts.filter((text) => text.startsWith("works"))];
    expect(await node.kv.query("kv", pattern, null)).toEqual(expected);
  }
});

it("a command too large for the log fails without harming the cluster", async () => {
  type Texts = ValuePerKey<string, string, { keep: number; give: number }, string, null, number>;
  const texts: Texts = {
    command: (_value, _size, _key, { keep, give }) => ["x".repeat(give), 1, "y".repeat(keep), 1],
    query: (value) => [value?.length ?? 0, 1],
  };
  const start = async (node: Pick<RaftKVNode, "kv">) => {
    await node.kv.init();
    await node.kv.openKeyspace("kv", texts, null, { maxShards: 1 });
  };
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const { kv } = cluster.nodes[0] as TestNode;
  const large = MUTATION_BYTES_MAX * 0.75;
  const run = (keep: number, give: number) =>
    kv.command("kv", 1, { keep, give }, { timeout: 20_000 });
  expect(await run(large, 0)).toBe("");
  await expectCode(() => run(MUTATION_BYTES_MAX, 0), "COMMAND_FAILED");
  await expectCode(() => run(large - 1, large), "COMMAND_FAILED");
  expect(await kv.query("kv", 1, null)).toBe(large);
  expect(await kv.command("kv", 2, { keep: 1, give: 2 })).toBe("xx");
  await cluster.settled();
});

it("a shard keeps its state after a restart with a different module", async () => {
  const directory = scratchDirectory();
  {
    await using node = await open(directory);
    const counted = Array.from({ length: 2_000 }, () => node.kv.command("kv", "n", { add: 1 }));
    await Promise.all(counted);
  }
  const other: typeof values = { ...values, command: () => ["another", 1, undefined, 0] };
  await using node = await open(directory, other);
  expect(await node.kv.query("kv", "n", null)).toBe(2_000);
  expect(await node.kv.command("kv", "n", { add: 1 })).toBe("another");
  expect(await node.kv.query("kv", "n", null)).toBeUndefined();
});

it("a bulk command runs once per key during writes and splits", async () => {
  const KEYS = 1_500;
  await using node = createNode({ dataDir: ":memory:", ...QUICK });
  await node.fleet.activate("zone");
  await node.kv.init();
  const policy = { minShards: 4, maxShards: 4, maxKeysPerShard: 10 };
  const keyspace = await node.kv.openKeyspace("kv", values, null, policy);
  const add = (key: number, count: number) => keyspace.command(key, { add: count });
  await Promise.all(Array.from({ length: KEYS }, (_, key) => add(key, 1)));
  const others = Array.from({ length: 100 }, () => add(7, 1));
  await keyspace.commandOnAllKeys({ add: 10 });
  await Promise.all(others);
  await waitForShards(node, "kv", 4);
  await keyspace.commandOnAllKeys({ add: 100 });
  const [first] = await node.kv.shards("kv");
  await node.kv.commandOnAllKeysInShard("kv_0", { add: 1_000 });
  const sums = await Promise.all(
    Array.from({ length: KEYS }, async (_, key) => (await keyspace.query(key, null)) as number),
  );
  const total = sums.reduce((sum, value) => sum + value);
  expect(total).toBe(KEYS * 111 + others.length + 1_000 * (first?.keys ?? 0));
  expect(sums.filter((sum) => sum === 111 || sum === 1_111)).toHaveLength(KEYS - 1);
});

it("a bulk command is batched if its values exceed the message limit", async () => {
  const start = (node: { kv: RaftKVNode["kv"] }) =>
    node.kv.openKeyspace("kv", values, null, { maxShards: 1 });
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const [first] = cluster.nodes as readonly [TestNode];
  const keys = Array.from({ length: 40 }, (_, at) => at);
  for (const key of keys) await first.kv.command("kv", key, { set: [] }, patient);
  const large = "a value that is large".padEnd(2 * 1024 * 1024);
  const keyspace = await first.kv.openKeyspace("kv", values, null, { maxShards: 1 });
  await keyspace.commandOnAllKeys({ push: large }, patient);
  for (const key of keys) {
    expect(((await first.kv.query("kv", key, null, patient)) as string[])[0]?.length).toBe(
      large.length,
    );
  }
});

it("no command is lost or duplicated when leaders are killed", async () => {
  const start = (node: { kv: RaftKVNode["kv"] }) =>
    node.kv.openKeyspace("kv", values, null, { maxShards: 1 });
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const add = (at: number) =>
    cluster.nodes[at % 3]?.running === true
      ? cluster.nodes[at % 3]!.kv.command("kv", "n", { add: 1 }, patient)
      : Promise.reject(new Error("not running"));
  let added = 0;
  let unknown = 0;
  const count = async (at: number) => {
    for (let left = 150; left > 0; left--) {
      try {
        await add(at);
        added++;
      } catch (error) {
        if ((error as { outcome?: string }).outcome !== "not applied") unknown++;
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
    }
  };
  const counting = [0, 1, 2].map(count);
  for (let round = 0; round < 2; round++) {
    const before = added;
    await cluster.waitFor("some commands", () => added > before + 20);
    const leader = await cluster.leaderOf("kv_0");
    await cluster.kill(leader);
    await cluster.restart(leader);
  }
  await Promise.all(counting);
  const total = (await cluster.nodes[0]!.kv.query("kv", "n", null, patient)) as number;
  expect(total).toBeGreaterThanOrEqual(added);
  expect(total).toBeLessThanOrEqual(added + unknown);
});
