/** The Next.js caches open and reopen their keyspace automatically. */
import { afterEach, expect, it, vi } from "vitest";
import { componentCache } from "../../../ts/adapters/nextjs-use-cache.ts";
import { NextCache } from "../../../ts/parts/nextjs/cache.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const computed = { content: Uint8Array.of(1), tags: ["t"], version: undefined, expire: undefined };
const never = () => new Promise<never>(() => undefined);

it("recovers after node reactivation and keyspace removal", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const cache = new NextCache("pages", { kv: node.kv });
  const isKept = async () => (await cache.get("key", [])).content !== undefined;
  await cache.set("key", computed);
  await node.close();
  expect(await isKept()).toBe(false);
  await node.fleet.activate("zone");
  await node.kv.init();
  await eventually("it is found again", isKept);
  await node.kv.deregisterKeyspace("pages");
  await cache.revalidate(["t"]);
  expect(await isKept()).toBe(false);
  await cache.set("key", computed);
  await eventually("it is kept again", isKept);
});

it("bounds the wait for a hung open or write", async () => {
  vi.useFakeTimers();
  const cache = componentCache("components", { kv: { openKeyspace: never } as never });
  const found = vi.fn();
  void cache.get("key", []).then(found);
  await vi.advanceTimersByTimeAsync(500);
  expect(found).toHaveBeenCalledExactlyOnceWith(undefined);

  const storing = vi.spyOn(NextCache.prototype, "set");
  const times = { stale: 30, timestamp: 0, expire: 3600, revalidate: 60 };
  void cache.set("key", Promise.resolve({ value: new Blob([]).stream(), tags: [], ...times }));
  await expect.poll(() => storing).toHaveBeenCalled();
  void cache.get("key", []).then(found);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(found).toHaveBeenCalledTimes(2);
});

it("recovers after a restart of the only node that has its module", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const node = cluster.nodes[0]!;
  const cache = new NextCache("pages", { kv: node.kv });
  await cache.set("key", computed);
  await cluster.settled();
  await cluster.restart(node);
  await eventually("it is found again", async () => (await cache.get("key", [])).content);
});

it("revalidates an entry computed while its keyspace was removed", async () => {
  const { kv } = await openNode();
  const cache = new NextCache("pages", { kv });
  await cache.revalidate(["other"]);
  const { version } = await cache.get("key", []);
  await kv.deregisterKeyspace("pages");
  await cache.set("key", { ...computed, version });
  await cache.revalidate(["t"]);
  expect((await cache.get("key", [])).content).toBeUndefined();
});
