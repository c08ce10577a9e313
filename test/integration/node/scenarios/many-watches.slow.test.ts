/**
 * The cost of many watches in one process, in operation counts. A change wakes only matching
 * watches.
 */
import { promiseHooks } from "node:v8";
import { expect, it, onTestFinished, vi } from "vitest";
import { WaitRound } from "../../../../ts/calls/read/wait-for.ts";
import type { Keyspace, ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const counter: ValuePerKey<number, string, null, number, null, number> = {
  command: (before = 0) => [before + 1, 1, before + 1, 1],
  query: (value) => [value, 1],
};
type Counters = Keyspace<string, null, number, null, number>;

const WATCHES = 1_000;
const CHANGES = 20;
const SHARDS = 16;
const HOUR = 3_600_000;

/** Opens one watch per key and resolves once each has delivered its initial value. */
async function watchEach(keyspace: Counters, count: number, opening = (): void => undefined) {
  const keys = Array.from({ length: count }, (_, at) => `key-${at}`);
  await Promise.all(keys.map((key) => keyspace.command(key, null)));
  opening();
  const ending = new AbortController();
  const seen = new Map<string, number | undefined>();
  const watches = keys.map((key) =>
    keyspace.watch<number>({ keys: [key], present: true, signal: ending.signal }),
  );
  const ended = Promise.allSettled(
    watches.map(async (watch) => {
      for await (const { key, after } of watch) seen.set(key, after);
    }),
  );
  await eventually("the initial values", () => seen.size === count);
  return {
    /** Changes the first key repeatedly, each time in a separate batch. */
    async change() {
      for (let left = CHANGES; left > 0; left--) {
        const value = await keyspace.command("key-0", null);
        await eventually("the change", () => seen.get("key-0") === value);
      }
    },
    async [Symbol.asyncDispose]() {
      ending.abort();
      await ended;
    },
  };
}

it("changes to other keys do not wake a watch", async () => {
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("kv", counter, null, { maxShards: 1 });
  await using all = await watchEach(keyspace, WATCHES);
  // Every wake-up creates a promise, so count those.
  let promises = 0;
  const stop = promiseHooks.onInit(() => void promises++);
  await all.change();
  await sleep(1_200);
  stop();
  expect(promises).toBeLessThan((CHANGES * WATCHES) / 5);
});

it("an idle watch's token stays valid after other keys overflow the history", async () => {
  const texts: ValuePerKey<string, string, string, null, null, null> = {
    command: (_before, _size, _key, text) => [null, 1, text, 1],
    query: () => [null, 1],
  };
  const node = await openNode();
  const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
  const ending = new AbortController();
  const idle = keyspace.watch({ keys: ["idle"], signal: ending.signal });
  const ended = idle[Symbol.asyncIterator]()
    .next()
    .catch(() => undefined);
  const large = "x".repeat(1024 * 1024);
  for (let at = 0; at < 40; at++) await keyspace.command(`key-${at}`, `${at}${large}`);
  const tokens = [idle.token];
  ending.abort();
  await ended;
  await keyspace.command("idle", "at last");
  for (const from of [...tokens, idle.token]) {
    for await (const { after } of keyspace.watch({ keys: ["idle"], from })) {
      expect(after).toBe("at last");
      break;
    }
  }
});

it("watches on a node without replicas share their requests to each shard leader", async () => {
  const policy = { minShards: SHARDS, maxShards: SHARDS };
  const start = (node: TestNode) =>
    node.kv.openKeyspace("kv", counter, null, policy, { replicas: 1 });
  await using cluster = await createTestCluster({ start });
  const node = cluster.nodes[1] as TestNode;
  const keyspace = await start(node);
  await eventually("all shards", async () => (await keyspace.shards()).length === SHARDS);
  await cluster.settled();
  const read = vi.spyOn(coreOf(node as never).reads, "read");
  const count = 200;
  let startedAt = 0;
  await using all = await watchEach(keyspace, count, () => {
    read.mockClear();
    startedAt = performance.now();
  });
  await all.change();
  // One read per initial value. Each shard is also polled every second and after each change.
  const polls = SHARDS * (5 + (performance.now() - startedAt) / 500) + 2 * CHANGES;
  expect(read.mock.calls.length).toBeGreaterThan(SHARDS);
  expect(read.mock.calls.length).toBeLessThan(2 * count + polls);
});

/** A watch on a node that has no replica of its shard. */
async function openRemoteWatch() {
  const start = (node: TestNode) =>
    node.kv.openKeyspace("kv", counter, null, { maxShards: 1 }, { replicas: 1 });
  const cluster = await createTestCluster({ start });
  onTestFinished(() => cluster.close());
  await cluster.settled();
  const [shard] = await (cluster.nodes[0] as TestNode).kv.shards("kv");
  const leader = cluster.nodes.find(({ name }) => name === shard?.leader) as TestNode;
  const node = cluster.nodes.find((each) => each !== leader) as TestNode;
  const keyspace = await start(node);
  await keyspace.command("key", null);
  const changes = keyspace.watch({ present: true })[Symbol.asyncIterator]();
  await changes.next();
  const next = changes.next();
  next.catch(() => undefined);
  return { leader, keyspace, next, reads: coreOf(node as never).reads };
}

it("a remote watch polls an idle shard rarely and is notified of the next change", async () => {
  const { leader, keyspace, next, reads } = await openRemoteWatch();
  const [attempt, startedAt] = [vi.spyOn(reads, "attempt"), performance.now()];
  await sleep(2_000);
  expect(attempt.mock.calls.length).toBeLessThan(20 + (performance.now() - startedAt) / 200);
  await disablePolling(leader);
  await keyspace.command("key", null);
  expect((await next).value).toMatchObject({ after: 2 });
});

it("a remote watch polls again when the node that would notify it closes", async () => {
  const { leader, reads } = await openRemoteWatch();
  await disablePolling(leader);
  const read = vi.spyOn(reads, "read");
  await leader.close();
  await eventually("another poll", () => read.mock.calls.length > 0);
});

it("a remote watch receives a change whose notification is lost", async () => {
  const { leader, keyspace, next } = await openRemoteWatch();
  vi.spyOn(coreOf(leader as never).reads.waits, "notify").mockReturnValue();
  await sleep(200);
  await keyspace.command("key", null);
  expect((await next).value).toMatchObject({ after: 2 });
});

/** Disables polling, and resolves once a wait has started that only a notification can end. */
async function disablePolling(leader: TestNode): Promise<void> {
  const { wait: rest } = WaitRound.prototype;
  const { engine } = coreOf(leader as never);
  const waitForChanges = engine.waitForChanges.bind(engine);
  const asked = vi.spyOn(engine, "waitForChanges");
  asked.mockImplementation((group, after) => waitForChanges(group, after, HOUR));
  await eventually("a subscription to changes", () => asked.mock.calls.length > 0);
  const waiting = vi.spyOn(WaitRound.prototype, "wait");
  waiting.mockImplementation(function (this: WaitRound) {
    return rest.call(this, HOUR, true);
  });
  onTestFinished(() => void vi.restoreAllMocks());
  await eventually("a wait to start", () => waiting.mock.calls.length > 0);
}

it("many watches each receive their changes once and in order through splits and merges", async () => {
  const start = (node: TestNode) => node.kv.openKeyspace("kv", counter, null, { maxShards: 1 });
  await using cluster = await createTestCluster({ start });
  await cluster.settled();
  const [writer, ...readers] = cluster.nodes as [TestNode, TestNode, TestNode];
  const keyspaces = await Promise.all(readers.map(start));
  const keys = Array.from({ length: 60 }, (_, at) => `key-${at}`);
  const add = (key: string) => writer.kv.command("kv", key, null, { timeout: 1_000, retry: 30 });
  await Promise.all(keys.map(add));
  const ending = new AbortController();
  const { signal } = ending;
  const seen = new Map<string, number | undefined>();
  const faults: unknown[] = [];
  const follow = async (key: string, at: number) => {
    // Every third watch resumes on the other node after each change.
    for (let [from, turn] = ["", at]; ; turn++) {
      const keyspace = keyspaces[turn % 2] as Counters;
      const changes = keyspace.watch<number>({ keys: [key], present: true, from, signal });
      for await (const { before, after } of changes) {
        if (before !== seen.get(key)) faults.push([key, seen.get(key), before]);
        seen.set(key, after);
        if (at % 3 === 0) break;
      }
      from = changes.token;
    }
  };
  const following = keys.map((key, at) =>
    follow(key, at).catch((error) => signal.aborted || faults.push(error)),
  );
  await eventually("the initial values", () => seen.size === keys.length);
  let isWriting = true;
  // The remaining keys change only at the end.
  const writing = keys.slice(0, 30).map(async (key) => {
    for (; isWriting; await sleep(30)) await add(key);
  });
  for (const count of [4, 1]) {
    const policy = { maxShards: count, minShards: count, maxKeysPerShard: count === 1 ? 1_000 : 1 };
    await writer.kv.setKeyspacePolicy("kv", policy);
    await eventually(`${count}`, async () => (await writer.kv.shards("kv")).length === count);
  }
  isWriting = false;
  await Promise.all(writing);
  const last = await Promise.all(keys.map(add));
  const isAll = () => keys.every((key, at) => seen.get(key) === last[at]);
  await eventually("all changes", () => faults.length > 0 || isAll());
  ending.abort();
  await Promise.all(following);
  expect(faults).toEqual([]);
});
