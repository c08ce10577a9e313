/** Commands that run on every key of a shard or keyspace. Based on a RaftKV test scenario. */
import { expect, it } from "vitest";
import type { RaftKVError, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { newClient, startMembers } from "../../clients/members.ts";
import { expectCode } from "../support/errors.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { shardNames, waitForShards } from "../support/waiting.ts";

const KEYS = 100;
const keys = Array.from({ length: KEYS }, (_, at) => `key-${at}`);

it("commandOnAllKeysInShard runs once on each key of the shard and on no other key", async () => {
  const node = await openNode(QUICK);
  const policy = { maxShards: 2, minShards: 2, maxKeysPerShard: 10 };
  const counters = await node.kv.registerKeyspace("all", counterModule, null, policy);
  for (const key of keys) await counters.command(key, "add");
  const [first, second] = await waitForShards(node, "all", 2);
  if (first === undefined || second === undefined) throw new Error("there must be two shards");

  const changed = await node.kv.commandOnAllKeysInShard(first.name, "add");
  const inFirst = new Set(await node.kv.listKeysInShard(first.name));
  expect(inFirst.size).toBeGreaterThan(0);
  expect(changed).toBe(inFirst.size);
  for (const key of keys) {
    expect(await counters.query(key, "get"), key).toBe(inFirst.has(key) ? 2 : 1);
  }

  expect(await counters.commandOnAllKeys("remove")).toBe(KEYS);
  expect(await node.kv.listKeysInShard(first.name)).toEqual([]);
  expect(await node.kv.listKeysInShard(second.name)).toEqual([]);
  for (const key of keys) expect(await counters.query(key, "get")).toBeUndefined();
});

it("all-keys commands and concurrent single-key commands are each applied once", async () => {
  const node = await openNode();
  const counters = await node.kv.registerKeyspace("all", counterModule, null, { maxShards: 1 });
  const counts = new Array<number>(KEYS).fill(1);
  for (const key of keys) await counters.command(key, "add");
  let running = true;
  const clients = keys.map(async (key, client) => {
    while (running) {
      await counters.command(key, "add");
      counts[client] = (counts[client] as number) + 1;
    }
  });
  const rounds = 50;
  for (let round = 0; round < rounds; round++)
    await node.kv.commandOnAllKeysInShard("all_0", "add");
  running = false;
  await Promise.all(clients);
  for (const [client, key] of keys.entries()) {
    expect(await counters.query(key, "get")).toBe((counts[client] as number) + rounds);
  }
});

it("each key gets its own copy of the argument and stays unchanged if the command throws", async () => {
  type Value = { readonly list: number[]; readonly fails: boolean };
  type Command = { readonly make: Value } | { readonly list: number[] };
  const module: ValuePerKey<Value, string, Command, null, "get", Value> = {
    command: (previous, _size, _key, arg) => {
      if ("make" in arg) return [null, 1, arg.make, 1];
      if (previous?.fails) throw new Error("this key refuses");
      arg.list.push(arg.list.length);
      return [null, 1, { list: arg.list, fails: false }, 1];
    },
    query: (value) => [value, 1],
  };
  const node = await openNode();
  const keyspace = await node.kv.registerKeyspace("own", module, null, { maxShards: 1 });
  for (const key of ["a", "b", "c"]) {
    await keyspace.command(key, { make: { list: [], fails: key === "b" } });
  }
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  const run = () => node.kv.commandOnAllKeysInShard("own_0", { list: [7] });
  await expect(run()).rejects.toMatchObject({ outcome: "unknown", changed: 2, failed: 1 });
  expect(warnings).toEqual([
    expect.stringMatching(/a command on all keys, on 1 of them: .*"b": this key refuses/),
  ]);
  expect(await keyspace.query("a", "get")).toEqual({ list: [7, 1], fails: false });
  expect(await keyspace.query("b", "get")).toEqual({ list: [], fails: true });
  expect(await keyspace.query("c", "get")).toEqual({ list: [7, 1], fails: false });
  for (const key of ["a", "c"]) await keyspace.command(key, { make: { list: [], fails: true } });
  await expect(run()).rejects.toMatchObject({ outcome: "not applied", changed: 0, failed: 3 });
  expect(warnings.at(-1)).toContain("on 3 of them");
  expect(await shardNames(node, "own")).toEqual(["own_0"]);
});

type Change = "keep" | "copy" | "mutate" | "expire later" | "spoil odd keys";
type Scores = { readonly scores: Map<number, unknown> };

const scores: ValuePerKey<Scores, number, Change | number, null, null, unknown> = {
  command(before, _size, key, change, context) {
    if (typeof change === "number") {
      const entries = Array.from({ length: change }, (_, at) => [at, "x".repeat(100)] as const);
      return [null, 1, { scores: new Map(entries) }, 1];
    }
    const value = before as Scores;
    if (change === "copy") return [null, 1, { scores: new Map(value.scores) }, 1];
    if (change === "expire later") context.endsAt = context.now + 3_600_000;
    if (change === "mutate" && key % 2 === 1) value.scores.set(0, "new");
    // Only the first parts of a value that was mutated in place are checked when the command ends.
    if (change === "spoil odd keys") value.scores.set(-1, key % 2 === 1 ? () => 0 : "fine");
    return [null, 1, value, 1];
  },
  query: (value) => [value.scores.get(-1), 1],
};

it.each([
  { entries: 40, hook: null },
  { entries: 2_000, hook: null },
  { entries: 40, hook: { onCommandCommitted: () => undefined } },
  { entries: 2_000, hook: { onCommandCommitted: () => undefined } },
])("counts changed and unstorable values of $entries entries, with hook $hook", async (given) => {
  const node = await openNode({ logger: null });
  const keyspace = await node.kv.openKeyspace("scores", scores, given.hook, { maxShards: 1 });
  for (let key = 0; key < 4; key++) await keyspace.command(key, given.entries);
  expect(await keyspace.commandOnAllKeys("keep")).toBe(0);
  expect(await keyspace.commandOnAllKeys("copy")).toBe(0);
  expect(await keyspace.commandOnAllKeys("mutate")).toBe(2);
  expect(await keyspace.commandOnAllKeys("expire later")).toBe(4);
  await expect(keyspace.commandOnAllKeys("spoil odd keys")).rejects.toMatchObject({
    code: "COMMAND_FAILED",
    changed: 2,
    failed: 2,
  });
  const values = await Promise.all([0, 1, 2, 3].map((key) => keyspace.query(key, null)));
  expect(values).toEqual(["fine", undefined, "fine", undefined]);
});

it("a client learns how many keys failed on all shards, and the first of them", async () => {
  const halves: ValuePerKey<number, number, "create" | "halve", null, null, number> = {
    command(before = 0, _size, key, arg) {
      if (arg === "halve" && before % 2 === 1) throw new Error(`${before} is odd`);
      return [null, 1, arg === "create" ? key + 1 : before / 2, 1];
    },
    query: (value) => [value, 1],
  };
  const policy = { minShards: 2, maxShards: 2 };
  const start = (node: Pick<RaftKVNode, "kv">) => node.kv.openKeyspace("kv", halves, null, policy);
  const { nodes, seeds } = await startMembers(1);
  await start(nodes[0] as RaftKVNode);
  const keyspace = await start(await newClient(seeds));
  const count = 3_000;
  await Promise.all(Array.from({ length: count }, (_, key) => keyspace.command(key, "create")));
  const error: RaftKVError = await keyspace.commandOnAllKeys("halve").catch((thrown) => thrown);
  expect(error).toMatchObject({ code: "COMMAND_FAILED", changed: count / 2, failed: count / 2 });
  expect(error.message).toMatch(/failed on 1500 .* changed 1500.* is odd/);
  expect(error.failures).toHaveLength(10);
  for (const { key, message } of error.failures ?? []) {
    expect(message).toContain(`${(key as number) + 1} is odd`);
  }
});

const tenantKeys = (tenant: string, count: number) =>
  Array.from({ length: count }, (_, at) => [tenant, at]);

it.for([true, false])("a prefix selects one tenant's keys, with ordered: %s", async (ordered) => {
  const { member, seeds } = await startMembers(1);
  const options = { ordered, policy: { minShards: 2, maxShards: 2 } };
  const own = await member.kv.openKeyspace("all", counterModule, options);
  const counters = await (await newClient(seeds)).kv.openKeyspace("all", counterModule);
  // Each shard needs several steps for the first tenant.
  const selected = tenantKeys("acme", 1_500);
  const others = [...tenantKeys("acme2", 1_500), ["acme"], "acme"];
  await Promise.all([...selected, ...others].map((key) => own.command(key, "add", { retry: 30 })));
  expect(await counters.commandOnAllKeys("add", { prefix: ["acme"], retry: 30 })).toBe(1_500);
  expect(await counters.queryMany(selected, "get")).toEqual(selected.map(() => 2));
  expect(await counters.queryMany(others, "get")).toEqual(others.map(() => 1));
  expect(await own.commandOnAllKeys("remove", { start: ["acme", 2], end: ["acme", 4] })).toBe(2);
  expect(await own.queryMany(selected.slice(1, 5), "get")).toEqual([2, undefined, undefined, 2]);
  expect(await own.commandOnAllKeys("add", { prefix: "ac" })).toBe(1);
  expect(await own.commandOnAllKeys("add", { prefix: ["nobody"] })).toBe(0);
});

it("a prefix visits each of its keys once while shards split and merge", async () => {
  const node = await openNode(QUICK);
  const options = { ordered: true, policy: { maxShards: 1 } };
  const counters = await node.kv.openKeyspace("all", counterModule, options);
  const [selected, others] = [tenantKeys("a", KEYS), tenantKeys("b", KEYS)];
  await Promise.all([...selected, ...others].map((key) => counters.command(key, "add")));
  let [rounds, isRunning] = [0, true];
  const caller = (async () => {
    const patient = { prefix: ["a"], retry: 30, shardLockRetry: 500, shardLockRetryInterval: 20 };
    for (; isRunning; rounds++) expect(await counters.commandOnAllKeys("add", patient)).toBe(KEYS);
  })();
  for (const count of [3, 1]) {
    await node.kv.setKeyspacePolicy("all", {
      minShards: count,
      maxShards: 3,
      maxKeysPerShard: 1000,
    });
    await waitForShards(node, "all", count);
  }
  isRunning = false;
  await caller;
  expect(await counters.queryMany(selected, "get")).toEqual(selected.map(() => rounds + 1));
  expect(await counters.queryMany(others, "get")).toEqual(others.map(() => 1));
});

it("a missing or misspelt prefix is refused instead of selecting every key", async () => {
  const counters = await (await openNode()).kv.openKeyspace("all", counterModule);
  await counters.command(["acme", 1], "add");
  const wrong = [
    { prefix: undefined },
    { prefix: [] },
    { prefix: "" },
    { prefx: "a" },
    ["acme"],
    "a",
  ];
  for (const options of wrong)
    await expectCode(() => counters.commandOnAllKeys("remove", options as never), "INVALID_OPTION");
  const prefix = [undefined] as never;
  await expectCode(() => counters.commandOnAllKeys("remove", { prefix }), "INVALID_KEY");
  expect(await counters.count()).toBe(1);
});
