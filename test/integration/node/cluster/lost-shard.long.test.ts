/** A keyspace in which one shard has lost all its replicas while the other shards serve. */
import { expect, it, vi } from "vitest";
import { GROUP_WAIT_MS_MAX } from "../../../../ts/base/limits.ts";
import type { RaftKVError } from "../../../../ts/index.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { cachedKeysOf, coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { collect, eventually, sleep } from "../support/waiting.ts";

/** Placement is by hash, so with few shards all could land on one node. */
const POLICY = { minShards: 16, maxShards: 16 };
const SCANS = 500;
const KEYS: string[] = Array.from({ length: 100 }, (_, at) => `key-${at}`);

function open({ kv }: TestNode) {
  return kv.openKeyspace("kv", counterModule, null, POLICY, { replicas: 1 });
}

/** Gives all keys a value, and kills the only node of the first shard. */
async function loseFirstShard(cluster: TestCluster): Promise<{ lost: TestNode; other: TestNode }> {
  const [counters] = await Promise.all(cluster.nodes.map(open));
  await cluster.settled();
  await Promise.all(KEYS.map((key) => counters?.command(key, "add")));
  const lost = await cluster.leaderOf("kv_0");
  await cluster.kill(lost);
  return { lost, other: cluster.nodes.find((node) => node !== lost) as TestNode };
}

it("a keyspace with an unavailable shard opens with a warning", {
  timeout: 4 * GROUP_WAIT_MS_MAX,
}, async () => {
  await using cluster = await createTestCluster();
  const { lost, other } = await loseFirstShard(cluster);
  await cluster.kill(other);
  await cluster.restart(other);
  const warnings: RaftKVError[] = [];
  other.kv.events.on("warning", (warning) => warnings.push(warning));

  const counters = await open(other);
  const message = expect.stringContaining("kv_0");
  expect(warnings).toMatchObject([{ code: "NO_LEADER", keyspace: "kv", message }]);
  const brief = { timeout: 1_000, retry: 0 };
  const asked = KEYS.map((key) => counters.query(key, "get", brief).catch(() => "missed"));
  expect(new Set(await Promise.all(asked))).toEqual(new Set([1, "missed"]));

  await cluster.restart(lost);
  await open(lost);
  for (const key of KEYS) expect(await counters.query(key, "get")).toBe(1);
});

it("key scans that wait for an unavailable shard share their retries", async () => {
  await using cluster = await createTestCluster();
  const { lost, other } = await loseFirstShard(cluster);
  const attempt = vi.spyOn(coreOf(other).reads, "attempt");
  const scans = Promise.all(Array.from({ length: SCANS }, () => collect(other.kv.keys("kv"))));
  await sleep(1_000);
  expect(attempt.mock.calls.length).toBeLessThan(2 * SCANS);

  await cluster.restart(lost);
  await open(lost);
  for (const keys of await scans) expect(keys).toHaveLength(KEYS.length);
});

it("commands use the local fast path while others wait for an unavailable shard", async () => {
  await using cluster = await createTestCluster();
  const { lost } = await loseFirstShard(cluster);
  const ending = new AbortController();
  const patient = { signal: ending.signal, timeout: GROUP_WAIT_MS_MAX };
  const ran: unknown[] = [];
  for (const node of cluster.nodes.filter((node) => node !== lost)) {
    const { client } = coreOf(node);
    const refused = vi.spyOn(client, "refused");
    const add = (key: string) => node.kv.command("kv", key, "add", patient).catch(() => undefined);
    const led = cachedKeysOf(node, "kv") as string[];
    for (const key of KEYS) if (!led.includes(key)) void add(key);
    await eventually("a command that waits", () => refused.mock.calls.length > 0);
    const sent = vi.spyOn(client, "command");
    ran.push(...(await Promise.all(led.map(add))));
    expect(sent.mock.calls.filter(([, key]) => typeof key === "string")).toHaveLength(0);
  }
  ending.abort();
  expect(ran.filter(Boolean).length).toBeGreaterThan(0);
});
