/** Expiry (TTL) on real nodes. An expired value is never read, whichever node leads. */
import { join } from "node:path";
import { expect, it } from "vitest";
import { defineValue, type LeaderHook, type RaftOptions } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const MINUTE_MS = 60_000;
const POLICY = { maxShards: 16 };

/** `ttl` is in milliseconds. `null` clears the TTL, and omitting it leaves the TTL unchanged. */
interface Text {
  readonly text: string;
  readonly ttl?: unknown;
}

const texts = defineValue({
  commands: {
    set(previous: string | undefined, _size, _key: string, { text, ttl }: Text, context) {
      if (ttl === null) context.endsAt = undefined;
      else if (typeof ttl === "number") context.endsAt = context.now + ttl;
      else if (ttl !== undefined) context.endsAt = ttl as number;
      return [previous, 1, text, text.length];
    },
    remove: (previous) => [previous, 1, undefined, 0],
    fail(_previous, _size, _key, _arg, context) {
      context.endsAt = context.now + 1;
      throw new Error("no");
    },
  },
  queries: {
    get: (text) => [text, 1],
    left: (_text, _size, _key, _arg, { endsAt, now }) => [endsAt && endsAt - now, 1],
    change(text, _size, _key, _arg, context) {
      context.endsAt = context.now;
      return [text, 1];
    },
  },
});

function opening(hook: LeaderHook<string, string> | null = null, options?: RaftOptions) {
  return (node: TestNode) => node.kv.openKeyspace("texts", texts, hook as never, POLICY, options);
}

const set = ({ kv }: TestNode, key: string, value: Text) =>
  kv.command("texts", key, { set: value });
const get = ({ kv }: TestNode, key: string) => kv.query("texts", key, "get");
const stale = ({ kv }: TestNode, key: string) =>
  kv.query("texts", key, "get", { consistency: "stale" });

async function keysOf({ kv }: TestNode): Promise<string[]> {
  const keys: string[] = [];
  for await (const key of kv.keys("texts")) keys.push(key as string);
  return keys.sort();
}

async function countOf({ kv }: TestNode): Promise<number[]> {
  const shards = await kv.shards("texts");
  return [
    shards.reduce((sum, { keys }) => sum + keys, 0),
    shards.reduce((sum, { size }) => sum + size, 0),
  ];
}

it("values expire for all readers at once through failover, a full restart, splits and merges", async () => {
  const expired: string[] = [];
  const hook = {
    onValueExpired: (text: string, size: number, key: string) => {
      expired.push(`${key} ${text} ${size}`);
    },
  };
  await using cluster = await createTestCluster({ start: opening(hook) });
  const { nodes } = cluster;
  await cluster.settled();
  const leader = await cluster.leaderOf("texts_0");
  const [second, third] = nodes.filter((node) => node !== leader) as [TestNode, TestNode];
  for (let at = 0; at < 20; at++) await set(second, `short-${at}`, { text: "s", ttl: MINUTE_MS });
  for (let at = 0; at < 20; at++)
    await set(third, `long-${at}`, { text: "l", ttl: 60 * MINUTE_MS });
  await set(leader, "for ever", { text: "e" });
  expect(await countOf(leader)).toEqual([41, 41]);

  cluster.advanceTime(MINUTE_MS / 2);
  expect(await get(leader, "short-0")).toBe("s");
  cluster.advanceTime(MINUTE_MS / 2);
  // Covers a key cached by the leader, an uncached key, and stale reads on followers.
  for (const node of nodes) {
    expect([await get(node, "short-0"), await get(node, "short-1")]).toEqual([
      undefined,
      undefined,
    ]);
    expect(await stale(node, "short-2")).toBe(undefined);
    expect(await keysOf(node)).toHaveLength(21);
  }
  expect(await set(second, "short-3", { text: "new" })).toBe(undefined);
  expect(await get(third, "short-3")).toBe("new");
  await eventually("all expired keys to be deleted", async () => (await countOf(leader))[0] === 22);
  expect(await countOf(leader)).toEqual([22, 24]);
  await eventually("all expiry hook calls", () => expired.length === 20);
  expect(new Set(expired).size).toBe(20);
  expect(expired).toContain("short-0 s 1");

  // The remaining TTL carries over to the next leader.
  cluster.advanceTime(58 * MINUTE_MS);
  await cluster.kill(leader);
  expect(await get(second, "long-0")).toBe("l");
  await cluster.split("texts");
  await cluster.restart(leader);
  await cluster.settled();
  cluster.advanceTime(MINUTE_MS);
  await Promise.all(nodes.map((node) => cluster.kill(node)));
  await Promise.all(nodes.map((node) => cluster.restart(node)));
  expect(await get(third, "long-0")).toBe(undefined);
  expect(await keysOf(second)).toEqual(["for ever", "short-3"]);
  await eventually("all expired keys to be deleted", async () => (await countOf(second))[0] === 2);
  await cluster.merge("texts");
  expect(await keysOf(leader)).toEqual(["for ever", "short-3"]);
  await eventually("all expiry hook calls", () => new Set(expired).size === 40);
  await cluster.settled();
  expect((await leader.fleet.admin.verify()).verified).toBe(true);
});

it("a TTL survives updates, can be extended or cleared, and is deleted with its key", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  const left = async (key: string) => {
    const milliseconds = await node.kv.query("texts", key, "left");
    return milliseconds === undefined ? milliseconds : Math.round(Number(milliseconds) / MINUTE_MS);
  };
  await set(node, "a", { text: "1", ttl: 10 * MINUTE_MS });
  expect(await left("a")).toBe(10);
  cluster.advanceTime(5 * MINUTE_MS);
  // Changing the value preserves its expiry time.
  expect(await set(node, "a", { text: "2" })).toBe("1");
  expect(await left("a")).toBe(5);
  await set(node, "a", { text: "2", ttl: 20 * MINUTE_MS });
  expect(await left("a")).toBe(20);
  await set(node, "a", { text: "2", ttl: null });
  expect(await left("a")).toBe(undefined);
  await set(node, "a", { text: "2", ttl: MINUTE_MS });
  await expectCode(() => node.kv.command("texts", "a", "fail"), "COMMAND_FAILED");
  expect(await left("a")).toBe(1);
  await node.kv.command("texts", "a", "remove");
  await set(node, "a", { text: "3" });
  expect(await left("a")).toBe(undefined);
  cluster.advanceTime(60 * MINUTE_MS);
  expect(await get(node, "a")).toBe("3");
});

it("invalid expiry times and options are rejected with an explanation", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  for (const ttl of [Number.NaN, "soon", new Date(), 60_000n, Number.POSITIVE_INFINITY]) {
    const error = await expectCode(() => set(node, "a", { text: "1", ttl }), "COMMAND_FAILED");
    expect(error.message).toMatch(/context\.endsAt must be a time .* context\.now \+ 60_000/);
  }
  expect(await get(node, "a")).toBe(undefined);
  await set(node, "a", { text: "1" });
  const error = await expectCode(() => node.kv.query("texts", "a", "change"), "QUERY_FAILED");
  expect(error.message).toMatch(/context\.endsAt is read-only in a query/);
  for (const expiry of [5, { after: 0 }, { after: 1.5 }, { after: 5, since: "now" }, { afer: 5 }]) {
    const options = { expiry } as never;
    await expectCode(
      () => node.kv.openKeyspace("other", texts, null, POLICY, options),
      "INVALID_OPTION",
    );
  }
});

it.each([
  ["creation", ["text", undefined, undefined]],
  ["command", ["text", "text", undefined]],
  ["use", ["text", "text", "text"]],
] as const)("a keyspace's default TTL counts from the last %s", async (since, seen) => {
  const expiry = { after: 10 * MINUTE_MS, since };
  await using cluster = await createTestCluster({ start: opening(null, { expiry }) });
  const [node] = cluster.nodes as [TestNode];
  await set(node, "a", { text: "text" });
  await set(node, "for ever", { text: "text", ttl: null });
  cluster.advanceTime(6 * MINUTE_MS);
  const found = [await get(node, "a")];
  if (since !== "use") await node.kv.command("texts", "a", { set: { text: "text" } });
  cluster.advanceTime(6 * MINUTE_MS);
  found.push(await get(node, "a"));
  if (since === "creation") await node.kv.command("texts", "a", "remove");
  cluster.advanceTime(6 * MINUTE_MS);
  found.push(await get(node, "a"));
  expect(found).toEqual(seen);
  cluster.advanceTime(12 * MINUTE_MS);
  expect(await keysOf(node)).toEqual(["for ever"]);
});

it("backups preserve TTLs, and a restore does not revive expired values", async () => {
  await using from = await createTestCluster({ nodes: 1, start: opening() });
  const [source] = from.nodes as [TestNode];
  await set(source, "ended", { text: "1", ttl: 1 });
  await set(source, "short", { text: "2", ttl: 5 * MINUTE_MS });
  await set(source, "long", { text: "3", ttl: 60 * MINUTE_MS });
  await set(source, "for ever", { text: "4" });
  from.advanceTime(MINUTE_MS);
  const directory = join(scratchDirectory(), "backup");
  expect(await source.fleet.admin.backup(directory)).toMatchObject({ keys: 3 });

  await using to = await createTestCluster({ nodes: 1, start: opening() });
  const [target] = to.nodes as [TestNode];
  to.advanceTime(10 * MINUTE_MS);
  await target.fleet.admin.restore(directory);
  expect(await keysOf(target)).toEqual(["for ever", "long"]);
  expect(await target.fleet.admin.restore(directory)).toMatchObject({ keyspaces: [{ equal: 2 }] });
  to.advanceTime(60 * MINUTE_MS);
  expect([await get(target, "long"), await get(target, "for ever")]).toEqual([undefined, "4"]);
  // An expired value does not conflict with a restore.
  await set(target, "long", { text: "other", ttl: 1 });
  to.advanceTime(MINUTE_MS);
  await target.fleet.admin.restore(directory);
  expect(await keysOf(target)).toEqual(["for ever"]);
});

it("values evicted to disk expire too", async () => {
  const memory = 16 * 2 ** 20;
  const options = { memory };
  await using cluster = await createTestCluster({ nodes: 1, options, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  const text = "x".repeat(600);
  for (let from = 0; from < 30_000; from += 1_000) {
    const some = Array.from({ length: 1_000 }, (_, at) => from + at);
    // One key in ten has no TTL.
    const ttl = (at: number) => (at % 10 === 0 ? null : 10 * MINUTE_MS);
    await Promise.all(some.map((at) => set(node, `key-${at}`, { text, ttl: ttl(at) })));
  }
  const memoryUsed = () => coreOf(node).engine.statistics().shardBytes;
  await expect.poll(memoryUsed, { timeout: 20_000 }).toBeLessThan(memory);
  await cluster.kill(node);
  await cluster.restart(node);
  expect([await get(node, "key-1"), await get(node, "key-10")]).toEqual([text, text]);
  cluster.advanceTime(10 * MINUTE_MS);
  for (let at = 0; at < 40; at++) {
    expect(await get(node, `key-${at}`)).toBe(at % 10 === 0 ? text : undefined);
  }
  expect(await set(node, "key-77", { text: "new" })).toBe(undefined);
  await eventually(
    "all expired keys to be deleted",
    async () => (await countOf(node))[0] === 3_001,
  );
  expect((await keysOf(node)).length).toBe(3_001);
});
