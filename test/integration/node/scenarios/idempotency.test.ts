/** A command repeated with the same `id` (idempotency key) is applied once. */
import { expect, it } from "vitest";
import type { RaftKVError, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { counterModule, registerModule } from "../support/modules.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";

const POLICY = { maxShards: 4, minShards: 1 };
const KEYS: readonly string[] = Array.from({ length: 40 }, (_, at) => `key-${at}`);

type Account = ValuePerKey<number, string, number, { left: number }, "get", number>;

/** Returns the new balance in an object, and throws if the funds are insufficient. */
const account: Account = {
  command: (balance = 0, _size, _key, change) => {
    if (balance + change < 0) throw new Error("too little");
    return [{ left: balance + change }, 1, balance + change, 1];
  },
  query: (balance) => [balance, 1],
};

function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => "ok",
    (error: RaftKVError) => `${error.code}, ${error.outcome}`,
  );
}

async function opened(dataDir: string) {
  const node = newNode({ dataDir });
  await node.fleet.activate("zone");
  await node.kv.init();
  const accounts = await node.kv.openKeyspace("accounts", account, null, POLICY);
  return { node, accounts };
}

it("a repeated command returns the first result, also after a restart, a split and a merge", async () => {
  const dataDir = scratchDirectory();
  const before = await opened(dataDir);
  const all = (accounts: typeof before.accounts) =>
    Promise.all(KEYS.map((key) => accounts.command(key, 5, { id: "first" })));
  const first = KEYS.map(() => ({ left: 5 }));
  expect(await all(before.accounts)).toEqual(first);
  await before.accounts.command("key-1", 2);
  expect(await all(before.accounts)).toEqual(first);
  await before.node.close();

  const { node, accounts } = await opened(dataDir);
  expect(await all(accounts)).toEqual(first);
  await node.fleet.admin.split("accounts_0");
  expect(await all(accounts)).toEqual(first);
  const shards = await accounts.shards();
  await node.fleet.admin.merge(shards[1]?.name as string);
  expect(await all(accounts)).toEqual(first);
  expect(await accounts.query("key-1", "get")).toBe(7);
  expect(await accounts.query("key-2", "get")).toBe(5);
});

it("an id is scoped to its key, tied to its argument, and not consumed by a failed command", async () => {
  const { accounts } = await opened(":memory:");
  const id = "x".repeat(255);
  expect(await codeOf(accounts.command("a", -1, { id }))).toBe("COMMAND_FAILED, not applied");
  await accounts.command("a", 3);
  expect(await accounts.command("a", -1, { id })).toEqual({ left: 2 });
  expect(await accounts.command("b", 9, { id })).toEqual({ left: 9 });
  expect(await codeOf(accounts.command("a", 1, { id }))).toBe("INVALID_ID, not applied");
  expect(await accounts.query("a", "get")).toBe(2);
  // Commands from one event-loop turn share a log entry.
  const calls = Array.from({ length: 20 }, (_, at) =>
    accounts.command("c", 1, { id: `${at % 7}` }),
  );
  const left = (await Promise.all(calls)).map((result) => result.left);
  expect(left).toEqual(Array.from({ length: 20 }, (_, at) => (at % 7) + 1));
});

it("a repeated command on a chunked value is applied once and calls the hook once", async () => {
  const { kv } = await openNode();
  const hookCalls: unknown[] = [];
  type Big = ValuePerKey<Map<number, string>, string, string, number, "get", number>;
  const big: Big = {
    command: (value = new Map(), _size, _key, text) => {
      for (let left = value.size === 0 ? 100 : 1; left > 0; left--) value.set(value.size, text);
      return [value.size, 1, value, 1];
    },
    query: (value) => [value.size, 1],
  };
  const hook = {
    onCommandCommitted: (...args: readonly unknown[]) =>
      void hookCalls.push([args[4], (args[5] as Map<number, string>).size]),
  };
  const values = await kv.openKeyspace("big", big, hook, POLICY);
  const text = "x".repeat(100);
  for (let round = 0; round < 2; round++) {
    expect(await values.command("a", text, { id: "1" })).toBe(100);
    expect(await values.command("a", text, { id: "2" })).toBe(101);
  }
  // Both commands share a per-key batch. The hook sees only the second one's value.
  const both = [values.command("a", text, { id: "1" }), values.command("a", text, { id: "3" })];
  expect(await Promise.all(both)).toEqual([100, 102]);
  expect(await values.query("a", "get")).toBe(102);
  expect(hookCalls).toEqual([100, 101, 102].map((size) => [size, size]));
});

it("commands on consensus groups are deduplicated by id", async () => {
  const { fleet } = await openNode();
  await fleet.addConsensusGroup("register", 1, { module: registerModule });
  const write = (value: string, id: string) => fleet.command("register", { write: value }, { id });
  expect(await write("one", "a")).toBe("empty");
  expect(await write("two", "b")).toBe("one");
  expect(await write("one", "a")).toBe("empty");
  expect(await codeOf(write("three", "a"))).toBe("INVALID_ID, not applied");
  expect(await fleet.query("register", "read")).toBe("two");
});

it("a command is applied once when all nodes send its id concurrently and after a failover", async () => {
  const open = ({ kv }: Pick<RaftKVNode, "kv">) =>
    kv.openKeyspace("kv", counterModule, null, POLICY);
  await using cluster = await createTestCluster({ start: open });
  const add = (key: string) =>
    Promise.all(cluster.nodes.map(({ kv }) => kv.command("kv", key, "add", { id: "once" })));
  for (const key of KEYS) expect(await add(key)).toEqual([1, 1, 1]);
  const leader = await cluster.nodes[0]?.fleet.whereisLeader("kv_0");
  const dying = cluster.nodes.find(({ name }) => name === leader);
  await cluster.kill(dying as TestNode);
  const others = cluster.nodes.filter((node) => node !== dying);
  for (const { kv } of others) {
    const again = KEYS.map((key) => kv.command("kv", key, "add", { id: "once" }));
    expect(new Set(await Promise.all(again))).toEqual(new Set([1]));
  }
});

it("invalid ids are rejected, as are ids on queries, all-keys commands and legacy groups", async () => {
  const { node, accounts } = await opened(":memory:");
  const wrong = [{ id: "" }, { id: "x".repeat(256) }, { id: 7 }, { id: null }] as { id: string }[];
  for (const options of wrong) {
    expect(await codeOf(accounts.command("a", 1, options))).toBe("INVALID_OPTION, not applied");
  }
  const asked = accounts.query("a", "get", { id: "1" } as object);
  expect(await codeOf(asked)).toBe("INVALID_OPTION, not applied");
  const all = accounts.commandOnAllKeys(1, { id: "1" } as object);
  expect(await codeOf(all)).toBe("INVALID_OPTION, not applied");
  setLegacyGroups(true);
  await node.fleet.addConsensusGroup("register", 1, { module: registerModule });
  const write = node.fleet.command("register", { write: 1 }, { id: "1" });
  expect(await codeOf(write)).toBe("INVALID_ID, not applied");
  setLegacyGroups(false);
});
