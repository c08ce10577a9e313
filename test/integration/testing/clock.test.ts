/** Advancing the clock of a test cluster. */
import { describe, expect, it } from "vitest";
import type { ValuePerKey } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";

const HOUR_MS = 3_600_000;
const PATIENT = { timeout: 2_000, retry: 20, retryInterval: 100 };

/** Stores when each key's reservation ends. The first caller holds it for an hour. */
const holds: ValuePerKey<number, string, null, number | null, null, boolean> = {
  command(until = 0, _size, _key, _arg, { now }) {
    return now < until ? [null, 1, until, 1] : [now, 1, now + HOUR_MS, 1];
  },
  query: (until, _size, _key, _arg, { now }) => [now < until, 1],
};

const open = (node: TestNode) => node.kv.openKeyspace("holds", holds, null, { maxShards: 16 });
const take = (node: TestNode, key: string) => node.kv.command("holds", key, null, PATIENT);
const isTaken = (node: TestNode, key: string) => node.kv.query("holds", key, null, PATIENT);

describe("advanceTime", () => {
  it("advances time consistently across replicas and leader changes", async () => {
    await using cluster = await createTestCluster({ start: open });
    const { nodes } = cluster;
    const divergences: unknown[] = [];
    for (const { kv } of nodes)
      kv.events.on("replicaDivergence", (event) => divergences.push(event));
    await cluster.settled();
    const leader = await cluster.leaderOf("holds_0");
    const [second, third] = nodes.filter((node) => node !== leader) as [TestNode, TestNode];

    const taken = Number(await take(second, "a"));
    expect(Math.abs(taken - Date.now())).toBeLessThan(60_000);
    expect([await take(third, "a"), await isTaken(leader, "a")]).toEqual([null, true]);
    // This node misses the advance and applies earlier entries after it.
    await cluster.kill(third);
    expect(await take(second, "b")).toBeGreaterThanOrEqual(taken);

    cluster.advanceTime(HOUR_MS - 60_000);
    expect([await take(second, "a"), await isTaken(second, "a")]).toEqual([null, true]);
    cluster.advanceTime(60_000);
    expect([await isTaken(leader, "a"), await isTaken(second, "a")]).toEqual([false, false]);
    expect(await take(second, "a")).toBeGreaterThanOrEqual(taken + HOUR_MS);
    expect(await isTaken(leader, "a")).toBe(true);
    await cluster.restart(third);
    await cluster.settled();

    // The next leader sees the advance even though nothing was written since.
    cluster.advanceTime(HOUR_MS);
    await cluster.kill(leader);
    const later = Number(await take(second, "a"));
    expect(later).toBeGreaterThanOrEqual(taken + 2 * HOUR_MS);
    expect(later).toBeLessThanOrEqual(cluster.now);

    await Promise.all([cluster.kill(second), cluster.kill(third)]);
    await Promise.all(nodes.map((node) => cluster.restart(node)));
    await cluster.settled();
    expect([await take(leader, "a"), await isTaken(third, "b")]).toEqual([null, false]);
    expect((await leader.fleet.admin.verify()).verified).toBe(true);
    expect(divergences).toEqual([]);
  });

  it("applies to shards created later", async () => {
    await using cluster = await createTestCluster({ nodes: 1, start: open });
    const [node] = cluster.nodes as [TestNode];
    const keys = Array.from({ length: 20 }, (_, at) => `key ${at}`);
    cluster.advanceTime(HOUR_MS);
    const takeAll = () => Promise.all(keys.map((key) => take(node, key)));
    const first = Math.min(...(await takeAll()).map(Number));
    await cluster.split("holds");
    expect(await takeAll()).toEqual(keys.map(() => null));
    cluster.advanceTime(HOUR_MS);
    for (const time of await takeAll()) expect(time).toBeGreaterThanOrEqual(first + HOUR_MS);
  });
});

it("only moves forward and affects only its own cluster", async () => {
  await using other = await createTestCluster({ nodes: 1, start: open });
  const cluster = await createTestCluster({ nodes: 1, start: open });
  cluster.advanceTime(0);
  cluster.advanceTime(HOUR_MS);
  expect(cluster.now - other.now).toBeGreaterThan(HOUR_MS - 60_000);
  expect(await take(other.nodes[0]!, "a")).toBeLessThanOrEqual(other.now);
  for (const wrong of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 53, "1", undefined]) {
    await expectCode(async () => cluster.advanceTime(wrong as number), "INVALID_ARGUMENT");
  }
  await cluster.close();
  await expectCode(async () => cluster.advanceTime(1), "CLOSED");
});

it("wakes schedules, delayed jobs and waits, which would otherwise sleep for a minute", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: open });
  const [node] = cluster.nodes as [TestNode];
  const { kv } = node;
  const started = new Set<string>();
  const schedules = await kv.openSchedules("schedules");
  await schedules.run("report", { every: HOUR_MS }, () => void started.add("schedule"));
  const queue = await openQueue("jobs", { kv });
  queue.work(() => void started.add("job"));
  await queue.add("mail", { delay: HOUR_MS });
  await take(node, "a");
  const free = (await open(node)).waitFor("a", null, (isHeld) => !isHeld, { interval: HOUR_MS });
  await isTaken(node, "a");
  expect(started.size).toBe(0);
  cluster.advanceTime(HOUR_MS);
  await cluster.waitFor("the schedule and the job", () => started.size === 2);
  await free;
});
