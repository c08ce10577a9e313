/** A watch delivers every change of a keyspace exactly once and in order. */
import { expect, it, vi } from "vitest";
import { createNode, type ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { mapModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, sleep, waitForShards } from "../support/waiting.ts";

const counter: ValuePerKey<number, string, "add" | "remove", number, null, number> = {
  command: (before = 0, _size, _key, arg) =>
    arg === "add" ? [before + 1, 1, before + 1, 1] : [before, 1, undefined, 0],
  query: (value) => [value, 1],
};
const PATIENT = { timeout: 1_000, retry: 30, retryInterval: 50 };

/** Records a watch's changes by key and checks that each continues from the previous value. */
class ChangeRecorder {
  readonly values = new Map<string, number | undefined>();
  readonly faults: string[] = [];
  count = 0;

  record({
    key,
    before,
    after,
    isPresent,
  }: {
    key: string;
    before?: number;
    after?: number;
    isPresent: boolean;
  }) {
    this.count++;
    if (isPresent && this.values.has(key)) this.faults.push(`${key} is there twice`);
    if (!isPresent && this.values.get(key) !== before) {
      this.faults.push(`${key}: ${before} to ${after} after ${this.values.get(key)}`);
    }
    this.values.set(key, after);
  }
}

it("a watch delivers the initial values, then each change with its before and after images", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const keyspace = await node.kv.openKeyspace("kv", counter, null, { maxShards: 1 });
  for (const key of ["a", "b", "a"]) await keyspace.command(key, "add");
  const seen: unknown[] = [];
  const changes = keyspace.watch<number>({ keys: ["a", "c"], present: true });
  for await (const { key, before, after, isPresent } of changes) {
    seen.push([key, before, after, isPresent]);
    if (seen.length === 1) {
      for (const other of ["b", "c", "a"]) await keyspace.command(other, "add");
      await keyspace.command("a", "remove");
    }
    if (after === undefined) break;
  }
  expect(seen).toEqual([
    ["a", undefined, 2, true],
    ["c", undefined, 1, false],
    ["a", 2, 3, false],
    ["a", 3, undefined, false],
  ]);
  await keyspace.command("a", "add");
  for await (const { key, after } of keyspace.watch({ from: changes.token })) {
    expect([key, after]).toEqual(["a", 1]);
    break;
  }
  for (const [options, code] of [
    [{ from: "x" }, "INVALID_OPTION"],
    [{ key: "a" }, "INVALID_OPTION"],
    [{ keys: [Number.NaN] }, "INVALID_KEY"],
  ] as const) {
    expect(() => keyspace.watch(options as object)).toThrow(expect.objectContaining({ code }));
  }
  const ended = new AbortController();
  const waiting = (async () => {
    for await (const _ of keyspace.watch({ signal: ended.signal }));
  })();
  ended.abort();
  await expect(waiting).rejects.toMatchObject({ code: "ABORTED" });
});

it("a watch on selected keys delivers exactly their initial values", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const keyspace = await node.kv.openKeyspace("kv", counter, null, { maxShards: 1 });
  const keys = Array.from({ length: 300 }, (_, at) => `key-${at}`);
  await Promise.all(keys.map((key) => keyspace.command(key, "add")));
  // A few keys are looked up by hash. Many keys are found by a scan.
  for (const count of [1, 20, 150]) {
    const wanted = [...keys.slice(-count), "missing"];
    const seen: string[] = [];
    for await (const { key, isPresent } of keyspace.watch({ keys: wanted, present: true })) {
      if (isPresent) seen.push(key);
      else break;
      if (seen.length === count) await keyspace.command("missing", "add");
    }
    expect(seen.toSorted()).toEqual(keys.slice(-count).toSorted());
    await keyspace.command("missing", "remove");
  }
});

it("a watch resumed during its initial values delivers the remaining ones", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const keyspace = await node.kv.openKeyspace("kv", counter, null, { maxShards: 1 });
  const keys = Array.from({ length: 30 }, (_, at) => `key-${at}`);
  for (const key of keys) await keyspace.command(key, "add");
  const recorder = new ChangeRecorder();
  let token = "";
  while (!keys.every((key) => recorder.values.get(key) === 2)) {
    const changes = keyspace.watch<number>({ present: true, from: token });
    for await (const change of changes) {
      recorder.record(change as never);
      token = changes.token;
      break;
    }
    // Change both keys that were already delivered and keys that were not.
    const key = keys[recorder.count - 1];
    if (key !== undefined) await keyspace.command(key, "add");
  }
  expect(recorder.faults).toEqual([]);
});

it("a watch delivers each change once through splits, merges, elections and reader restarts", async () => {
  const policy = { maxShards: 1 };
  const start = (node: TestNode) => node.kv.openKeyspace("kv", counter, null, policy);
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const [writer, reader] = cluster.nodes as [TestNode, TestNode];
  const keys = Array.from({ length: 40 }, (_, at) => `key-${at}`);
  for (const key of keys) await writer.kv.command("kv", key, "add");

  const recorder = new ChangeRecorder();
  let token = "";
  let isOver = false;
  const follow = async () => {
    const keyspace = await reader.kv.openKeyspace("kv", counter, null, policy);
    const options = token === "" ? { present: true } : { from: token };
    const changes = keyspace.watch<number>(options);
    for await (const change of changes) {
      recorder.record(change as never);
      token = changes.token;
      // Stop and resume from the token, as a restarted process would.
      if (isOver || recorder.count % 500 === 0) return;
    }
  };
  const following = (async () => {
    while (!isOver) await follow();
  })();

  const added = new Map(keys.map((key) => [key, 1]));
  let isWriting = true;
  const writing = keys.map(async (key) => {
    while (isWriting)
      added.set(key, (await writer.kv.command("kv", key, "add", PATIENT)) as number);
  });
  await eventually("the first changes", () => recorder.count > 100);
  await writer.kv.setKeyspacePolicy("kv", { maxShards: 4, minShards: 4, maxKeysPerShard: 1 });
  await eventually("four shards", async () => (await writer.kv.shards("kv")).length === 4);
  const leader = await cluster.leaderOf("kv_0");
  if (leader !== writer && leader !== reader) await cluster.kill(leader);
  await writer.kv.setKeyspacePolicy("kv", { maxShards: 1, minShards: 1, maxKeysPerShard: 1_000 });
  await eventually("one shard", async () => (await writer.kv.shards("kv")).length === 1);
  isWriting = false;
  await Promise.all(writing);
  await eventually("all changes", () =>
    keys.every((key) => recorder.values.get(key) === added.get(key)),
  );
  expect(recorder.faults).toEqual([]);
  isOver = true;
  await writer.kv.command("kv", "last", "add");
  await following;
});

it("a watch works without a local replica and fails with HISTORY_GONE if it resumes too late", async () => {
  const texts: ValuePerKey<string, number, string, null, null, number> = {
    command: (_before, _size, _key, text) => [null, 1, text, 1],
    query: (text) => [text.length, 1],
  };
  const start = (node: TestNode) =>
    node.kv.openKeyspace("texts", texts, null, { maxShards: 1 }, { replicas: 1 });
  await using cluster = await createTestCluster({ nodes: 2, start });
  await cluster.settled();
  const leader = await cluster.leaderOf("texts_0");
  const other = cluster.nodes.find((node) => node !== leader) as TestNode;
  const keyspace = await start(other);
  await keyspace.command(1, "one");
  const changes = keyspace.watch<string>({ present: true });
  const seen: unknown[] = [];
  for await (const { key, after } of changes) {
    seen.push([key, after]);
    if (seen.length === 1) await keyspace.command(2, "two");
    if (seen.length === 2) break;
  }
  expect(seen).toEqual([
    [1, "one"],
    [2, "two"],
  ]);
  const { token } = changes;
  // More than the node's history limit for all shards.
  const large = "x".repeat(1024 * 1024);
  for (let at = 0; at < 40; at++) await keyspace.command(at, `${at}${large}`);
  const reading = (async () => {
    for await (const _ of keyspace.watch({ from: token }));
  })();
  await expect(reading).rejects.toMatchObject({ code: "HISTORY_GONE" });
});

it("an entry that changes many large values is delivered in pages and can be resumed midway", async () => {
  const [KEYS, CHUNKS] = [40, 64];
  type Chunks = Map<number, Uint8Array>;
  const chunked: ValuePerKey<Chunks, number, number, null, null, null> = {
    command(before = new Map(), _size, _key, count) {
      for (let left = count; left > 0; left--) before.set(before.size, new Uint8Array(4096));
      return [null, 1, before, 1];
    },
    query: () => [null, 1],
  };
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("kv", chunked, null, { maxShards: 1 });
  const addToAll = (count: number) =>
    Promise.all(Array.from({ length: KEYS }, (_, key) => keyspace.command(key, count)));
  await addToAll(CHUNKS);
  const read = vi.spyOn(coreOf(node).engine, "changes");
  const seen: string[] = [];
  let changes = keyspace.watch<Chunks>({ present: true });
  let there = 0;
  for await (const _ of changes) if (++there === KEYS) break;
  await addToAll(1);
  await addToAll(1);
  // Each watch resumes after the previous one and reads across a page boundary.
  for (const upTo of [3, 25, 50, 2 * KEYS]) {
    changes = keyspace.watch<Chunks>({ from: changes.token });
    for await (const { key, before, after } of changes) {
      if (seen.push(`${key}: ${before?.size} to ${after?.size}`) === upTo) break;
    }
  }
  const each = (size: number) =>
    Array.from({ length: KEYS }, (_, key) => `${key}: ${size} to ${size + 1}`);
  // Concurrent commands on different keys commit in any order.
  const rounds = [seen.slice(0, KEYS).sort(), seen.slice(KEYS).sort()];
  expect(rounds).toEqual([each(CHUNKS).sort(), each(CHUNKS + 1).sort()]);
  const longest = Math.max(...read.mock.results.map(({ value }) => value.length));
  expect(longest).toBeLessThan(5 * 2 ** 20);
});

it.each([
  ["renewed", 600_000, []],
  ["expired", 1, [[1, undefined]]],
])(
  "a watch delivers a key that is expired only by its own node's clock and is then %s",
  async (_what, ttl, later) => {
    const leases: ValuePerKey<number, string, number, null, null, number> = {
      command: (value = 1, _size, _key, milliseconds, context) => {
        context.endsAt = context.now + milliseconds;
        return [null, 1, value, 1];
      },
      query: (value) => [value, 1],
    };
    await using cluster = await createTestCluster({
      start: ({ kv }) => kv.openKeyspace("kv", leases, null, { maxShards: 1 }),
    });
    await cluster.settled();
    const leader = await cluster.leaderOf("kv_0");
    const follower = cluster.nodes.find((node) => node !== leader) as TestNode;
    const keyspace = await follower.kv.bindKeyspace("kv", leases);
    await keyspace.command("a", 300_000, PATIENT);
    await keyspace.command("first", 600_000, PATIENT);

    const { engine } = coreOf(follower);
    const ahead = vi.spyOn(engine, "timeOfDay").mockImplementation(() => cluster.now + 400_000);
    const seen: unknown[] = [];
    for await (const { key, before, after } of keyspace.watch({ present: true })) {
      if (key === "last") break;
      if (key === "a") seen.push([before, after]);
      if (key !== "first") continue;
      ahead.mockRestore();
      await keyspace.command("a", ttl, PATIENT);
      await eventually(
        "the key to expire",
        async () => ttl > 1 || !(await keyspace.query("a", null)),
      );
      await keyspace.command("last", 600_000, PATIENT);
    }
    expect(seen).toEqual([[undefined, 1], ...later]);
  },
);

it("a large Map is not read while unwatched and is delivered whole once watched", async () => {
  const rows: ValuePerKey<Map<number, number>, string, number, null, null, null> = {
    command: (before, _size, key, count) => {
      const map = before ?? new Map(new Array(key === "large" ? 10_000 : 0).fill(0).entries());
      return [null, 1, map.set(0, count), 1];
    },
    query: () => [null, 1],
  };
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("kv", rows, null, { maxShards: 1 });
  await keyspace.command("small", 0);
  const watch = keyspace.watch({ keys: ["small"], present: true });
  const small = watch[Symbol.asyncIterator]();
  const change = async (count: number) => {
    await keyspace.command("large", count);
    await keyspace.command("small", count);
    await small.next();
  };
  await small.next();
  await change(1);
  const from = watch.token;
  const changes = vi.spyOn(coreOf(node).engine, "changes");
  for (const count of [2, 3, 4]) await change(count);
  expect(Math.max(...changes.mock.results.map(({ value }) => value.length))).toBeLessThan(1_000);

  const seen: unknown[] = [];
  for await (const { before, after } of keyspace.watch<Map<number, number>>({
    keys: ["large"],
    from,
  })) {
    if (seen.push([before?.get(0), after?.get(0), after?.size].join()) === 3) break;
  }
  expect(seen).toEqual(["1,2,10000", "2,3,10000", "3,4,10000"]);
  await small.return();
});

it("a watch on a lagging replica starts from the leader's current values", async () => {
  const texts = ({ kv }: TestNode) => kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  const seen: unknown[] = [];
  let isBack = false;
  const start = async (node: TestNode) => {
    const keyspace = await texts(node);
    if (!isBack) return;
    for await (const { after } of keyspace.watch({ keys: ["a"], present: true })) {
      if (seen.push(after) === 2) break;
      await keyspace.command("a", { set: "next" }, PATIENT);
    }
  };
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const leader = await cluster.leaderOf("kv_0");
  const away = cluster.nodes.find((node) => node !== leader) as TestNode;
  const keyspace = await texts(leader);
  await keyspace.command("a", { set: "old" });
  await away.close();
  await keyspace.command("a", { set: "missed" });
  const set = "x".repeat(2 ** 20);
  for (let key = 0; key < 60; key++) await keyspace.command(key, { set }, PATIENT);
  await keyspace.command("a", { set: "present" }, PATIENT);
  isBack = true;
  await cluster.restart(away);
  expect(seen).toEqual(["present", "next"]);
});

it("a watch delivers changes larger than their shard's share of the history limit", async () => {
  const { kv } = await openNode();
  const policy = { minShards: 32, maxShards: 32 };
  const keyspace = await kv.openKeyspace("kv", mapModule, null, policy);
  await waitForShards({ kv }, "kv", 32);
  await keyspace.command(0, { set: "" });
  const lengths: unknown[] = [];
  const sent = Array.from({ length: 30 }, (_, at) => 2 ** 21 + at);
  for await (const { after } of keyspace.watch<string>({ present: true })) {
    const next = sent[lengths.push(after?.length) - 1];
    if (next === undefined) break;
    await keyspace.command(lengths.length % 2 === 0 ? 0 : next, { set: "x".repeat(next) }, PATIENT);
  }
  expect(lengths).toEqual([0, ...sent]);
});

it.each(["return", "throw"] as const)(
  "the iterator's %s ends a watch that is waiting for a change",
  async (how) => {
    const { kv } = await openNode();
    const keyspace = await kv.openKeyspace("counts", counter, null, { maxShards: 1 });
    await keyspace.command("first", "add");
    const changes = keyspace.watch({ present: true })[Symbol.asyncIterator]();
    await changes.next();
    const next = changes.next();
    await sleep(20);
    const ended = Promise.all([next, changes[how](undefined).catch(() => ({ done: true }))]);
    expect(await Promise.race([ended, sleep(20_000)])).toMatchObject([
      { done: true },
      { done: true },
    ]);
  },
);
