/** Memory use of a follower for which each small log entry loads a large evicted value. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { MIB } from "../support/bulk-data.ts";
import { metricOf } from "../support/metrics.ts";
import { eventually } from "../support/waiting.ts";

/** Each value takes one megabyte. */
const KEYS = 400;

const maps: ValuePerKey<Map<number, unknown>, number, number, null, null, unknown> = {
  command(before, _size, _key, round) {
    const map = before ?? new Map(Array.from({ length: 100 }, (_, at) => [at, "x".repeat(10_000)]));
    return [null, 1, map.set(0, round), 1];
  },
  query: (map) => [map.get(0), 1],
};

async function keysMemoryOf({ fleet }: TestNode): Promise<number> {
  return metricOf(await fleet.metrics(), "keys_memory_bytes");
}

it("a follower killed while catching up keeps its memory bounded after restarting", async () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.stubEnv("RAFT_KV_MEMORY", "4 GiB");
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("maps", maps, null, { maxShards: 1 }),
    options: { electionTimeout: 2_000 },
    timeout: 60_000,
  });
  await cluster.settled();
  const leader = await cluster.leaderOf("maps_0");
  const follower = cluster.nodes.find((node) => node !== leader) as TestNode;
  const changeAll = async (round: number) => {
    for (let key = 0; key < KEYS; key++) await leader.kv.command("maps", key, round, { retry: 60 });
  };
  const last = () => follower.kv.query("maps", KEYS - 1, null, { consistency: "stale", retry: 60 });
  await changeAll(1);
  await cluster.kill(follower);
  vi.stubEnv("RAFT_KV_MEMORY", "64 MiB");
  await cluster.restart(follower);
  const isEvicted = async () => (await last()) === 1 && (await keysMemoryOf(follower)) < 33 * MIB;
  await eventually("the follower's keys to be evicted", isEvicted);

  await cluster.kill(follower);
  await changeAll(2);
  await cluster.restart(follower);
  const isCatchingUp = async () =>
    (await keysMemoryOf(follower)) > 80 * MIB || (await last()) === 2;
  await eventually("the follower to start applying", isCatchingUp);
  // Further entries make the follower persist its commit index.
  for (let more = 0; more < 20; more++) await leader.kv.command("maps", 0, 2, { retry: 60 });
  await cluster.kill(follower);
  await cluster.restart(follower);
  let peak = 0;
  await eventually("the follower to catch up", async () => {
    peak = Math.max(peak, await keysMemoryOf(follower));
    return (await last()) === 2;
  });
  expect(Math.max(peak, await keysMemoryOf(follower))).toBeLessThan(220 * MIB);
}, 240_000);
