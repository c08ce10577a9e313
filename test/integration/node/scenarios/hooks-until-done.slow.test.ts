/** Hooks with `untilDone` are retried until they succeed, across leader changes. */
import { setTimeout } from "node:timers/promises";
import { expect, it } from "vitest";
import {
  createNode,
  type DataModule,
  type LeaderHook,
  type ValuePerKey,
} from "../../../../ts/index.ts";
import { HOOK_DELIVERED_MS_MAX } from "../../../../ts/shard/leader/hooks/pending-events.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { sumModule } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const counter: ValuePerKey<number, string, "add", number, null, number> = {
  command: (before = 0) => [before + 1, 1, before + 1, 1],
  query: (value) => [value, 1],
};
type Hook = LeaderHook<number, string, "add", number, null, number>;

const openCounters = (hook: Hook) => (node: TestNode) =>
  node.kv.openKeyspace("kv", counter, hook, { maxShards: 4 });

it("a key's events are delivered in order, each after the previous one has succeeded", async () => {
  const done = new Map<string, number[]>();
  const inFlight = new Set<string>();
  const faults: string[] = [];
  let calls = 0;
  const onCommandCommitted: Hook["onCommandCommitted"] = async (before, _size, key, _arg, ret) => {
    if (inFlight.has(key)) faults.push(`two at once on ${key}`);
    inFlight.add(key);
    await new Promise((resolve) => setImmediate(resolve));
    inFlight.delete(key);
    if (calls++ % 3 === 0) throw new Error("out of order");
    const list = done.get(key) ?? [];
    done.set(key, list);
    if ((before ?? 0) + 1 !== ret) faults.push(`${before} before ${ret}`);
    if (list.at(-1) !== ret) list.push(ret as number);
  };
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  await node.kv.init();
  const hook = { onCommandCommitted, untilDone: true };
  const keyspace = await node.kv.openKeyspace("kv", counter, hook, { maxShards: 1 });
  const keys = ["a", "b", "c", "d"];
  await Promise.all(Array.from({ length: 40 }, (_, at) => keyspace.command(keys[at % 4]!, "add")));
  await eventually("all events to be delivered", () =>
    keys.every((key) => done.get(key)?.length === 10),
  );
  expect(done.get("a")).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
  expect(faults).toEqual([]);
});

it("a new leader delivers the events that the previous leader left pending", async () => {
  let isDown = true;
  const done = new Set<string>();
  const onCommandCommitted: Hook["onCommandCommitted"] = async (_b, _s, key, _arg, ret) => {
    if (isDown) throw new Error("the mail server is down");
    done.add(`${key} ${ret}`);
  };
  const start = openCounters({ onCommandCommitted, untilDone: true });
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const [first] = cluster.nodes as [TestNode];
  for (const key of ["a", "b"])
    for (let at = 0; at < 5; at++) await first.kv.command("kv", key, "add");
  const leader = await cluster.leaderOf("kv_0");
  await cluster.kill(leader);
  const other = cluster.nodes.find((node) => node !== leader) as TestNode;
  await other.kv.command("kv", "a", "add", { retry: 30 });
  expect(done.size).toBe(0);
  const waiting = async () => (await other.fleet.admin.status()).hookCallsWaiting;
  await expect.poll(waiting).toEqual({ kv: 11 });
  isDown = false;
  await eventually("all events to be delivered", () => done.size === 11);
  await expect.poll(waiting).toEqual({});
  // The next leader does not repeat events that are recorded as delivered.
  await eventually("the deliveries to be logged", async () => {
    // Delivery is logged with a delay, and leadership may move once all nodes are back.
    await setTimeout(2 * HOOK_DELIVERED_MS_MAX);
    done.clear();
    for (const node of cluster.nodes) if (!node.running) await cluster.restart(node);
    await cluster.settled();
    await cluster.kill(await cluster.leaderOf("kv_0"));
    const caller = cluster.nodes.find(({ running }) => running) as TestNode;
    await caller.kv.command("kv", "c", "add", { retry: 30 });
    await eventually("the last event", () => done.size > 0);
    return done.size === 1;
  });
});

it("a key whose hook always fails does not block other keys", async () => {
  const done: string[] = [];
  const warnings: string[] = [];
  await using node = createNode({ dataDir: ":memory:" });
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  await node.fleet.activate("zone");
  await node.kv.init();
  const hook: Hook = {
    untilDone: true,
    onCommandCommitted: (_before, _size, key) => {
      if (key === "stuck") throw new Error("never");
      done.push(key);
    },
  };
  const keyspace = await node.kv.openKeyspace("kv", counter, hook, { maxShards: 1 });
  await keyspace.command("stuck", "add");
  await Promise.all(Array.from({ length: 3_000 }, (_, at) => keyspace.command(`k${at}`, "add")));
  await eventually("the other keys' events", () => done.length === 3_000);
  expect(warnings[0]).toMatch(/the leader hook of keyspace kv failed: .*never/);
  const wrong = { ...hook, untilDone: "yes" } as unknown as Hook;
  await expect(
    node.kv.openKeyspace("other", counter, wrong, { maxShards: 1 }),
  ).rejects.toMatchObject({
    ...{ code: "INVALID_MODULE", message: expect.stringContaining("untilDone") },
  });
});

it("a consensus group's hook calls are retried in command order", async () => {
  let isDown = true;
  const done: unknown[] = [];
  const onCommandCommitted = async (before: number, arg: number, ret: number, after: number) => {
    if (isDown) throw new Error("the mail server is down");
    done.push([before, arg, ret, after]);
  };
  const module: DataModule<number, number, number, null, number> = {
    init: () => 0,
    command: (sum, by) => [sum + by, sum + by],
    query: (sum) => sum,
  };
  await using node = createNode({ dataDir: ":memory:" });
  await node.fleet.activate("zone");
  const hook = { onCommandCommitted, untilDone: true };
  await node.fleet.addConsensusGroup("constructor", 1, { module, hook });
  for (const by of [1, 2, 3]) await node.fleet.command("constructor", by);
  const waiting = async () => (await node.fleet.admin.status()).hookCallsWaiting;
  await expect.poll(waiting).toEqual({ constructor: 3 });
  isDown = false;
  const all = [
    [0, 1, 1, 1],
    [1, 2, 3, 3],
    [3, 3, 6, 6],
  ];
  await expect.poll(() => done, { timeout: 10_000 }).toEqual(all);
  const wrong = { onCommandCommitted, untilDone: 1 } as never;
  await expectCode(
    () => node.fleet.bindGroupModule("constructor", module, wrong),
    "INVALID_MODULE",
  );
});

/** Each command sets a number with a short TTL. An alarm adds 0.5 before it expires. */
const brief: ValuePerKey<number, string, number, null, null, number> = {
  command: (_before, _size, _key, number, context) => {
    context.alarms = { half: context.now };
    context.endsAt = context.now + 20;
    return [null, 1, number, 1];
  },
  alarm: (value) => [null, 1, (value as number) + 0.5, 1],
  query: (value) => [value, 1],
};

it.each([
  ["onCommandCommitted", [undefined, undefined, undefined]],
  ["onAlarm", [1, 2, 3]],
  ["onValueExpired", [1.5, 2.5, 3.5]],
])(
  "a hook with only %s gets before images produced by other kinds of change",
  async (name, expected) => {
    let isDown = true;
    const beforeImages: unknown[] = [];
    const record = (before: unknown) => {
      if (isDown) throw new Error("the mail server is down");
      beforeImages.push(before);
    };
    const hook = { [name]: record, untilDone: true };
    const start = ({ kv }: TestNode) => kv.openKeyspace("kv", brief, hook, { maxShards: 2 });
    await using cluster = await createTestCluster({ nodes: 1, start });
    const [{ kv }] = cluster.nodes as [TestNode];
    for (const number of [1, 2, 3]) {
      await kv.command("kv", "key", number);
      await eventually(
        "the value to expire",
        async () => (await kv.query("kv", "key", null)) === undefined,
      );
    }
    await cluster.split("kv");
    isDown = false;
    await expect.poll(() => beforeImages, { timeout: 10_000 }).toEqual(expected);
  },
);

it("events on a key moved by a split wait for that key's in-flight hook call", async () => {
  let finish = () => {};
  const finished = new Promise<void>((resolve) => {
    finish = resolve;
  });
  const started: number[] = [];
  const onCommandCommitted: Hook["onCommandCommitted"] = (_before, _size, _key, _arg, ret) => {
    started.push(ret as number);
    return finished;
  };
  await using cluster = await createTestCluster({
    nodes: 1,
    start: openCounters({ untilDone: true, onCommandCommitted }),
  });
  const [{ kv }] = cluster.nodes as [TestNode];
  const addToAll = () => Promise.all([..."abcdefghij"].map((key) => kv.command("kv", key, "add")));
  await addToAll();
  await cluster.split("kv");
  await addToAll();
  expect(started).toHaveLength(10);
  finish();
  await eventually("the second calls", () => started.filter((it) => it === 2).length === 10);
});

it("pending events are still counted, once each, after a deployment removes their hook", async () => {
  const onCommandCommitted = () => Promise.reject(new Error("the mail server is down"));
  const hook = { onCommandCommitted, untilDone: true };
  await using cluster = await createTestCluster({ start: openCounters(hook) });
  const [{ kv, fleet }] = cluster.nodes as [TestNode];
  const deploy = async (next: { onCommandCommitted(): unknown } | undefined) => {
    for (const node of cluster.nodes) {
      await node.kv.bindKeyspace("kv", { ...counter }, next);
      await node.fleet.bindGroupModule("sum", { ...sumModule }, next);
    }
  };
  await deploy(hook);
  await fleet.addConsensusGroup("sum", 3, { module: sumModule, hook });
  await cluster.settled();
  for (const key of ["a", "b"]) await kv.command("kv", key, "add");
  await fleet.command("sum", "add");
  const waiting = async () => (await fleet.admin.status()).hookCallsWaiting;
  await deploy(undefined);
  await expect.poll(waiting, { timeout: 20_000 }).toEqual({ kv: 2, sum: 1 });
  await deploy({ onCommandCommitted() {} });
  await expect.poll(waiting, { timeout: 20_000 }).toEqual({});
});
