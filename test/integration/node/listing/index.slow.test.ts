/** The ordered index through its creation, restarts, transfers, eviction and restores. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { scheduleModule } from "../../../../ts/calls/schedules/module.ts";
import { type IndexProgress, RaftKVError } from "../../../../ts/index.ts";
import { Leadership } from "../../../../ts/shard/leader/leadership.ts";
import { newClient } from "../../clients/members.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { mapModule } from "../support/modules.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";
import { FOUR_SHARDS, fill, keysOf, openOrdered, pagesOf, range } from "./support.ts";

const ONE_SHARD = { maxShards: 1 };

/** Lets each shard's leader propose one step of its index, and holds the others back. */
function holdIndexSteps(): { release(): void } {
  const { indexKeys } = Leadership.prototype;
  const begun = new Set<Leadership>();
  let release = () => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  const spy = vi.spyOn(Leadership.prototype, "indexKeys");
  spy.mockImplementation(async function (this: Leadership) {
    if (begun.has(this)) await released;
    begun.add(this);
    return indexKeys.call(this);
  });
  onTestFinished(() => spy.mockRestore());
  return { release };
}

it("indexes an existing keyspace while it is written, and shows the progress", async () => {
  const dataDir = scratchDirectory();
  const node = await openNode({ ...QUICK, dataDir, durability: "buffered" });
  const map = await node.kv.openKeyspace("map", mapModule, null, ONE_SHARD);
  await fill(map, range(0, 6_000));
  expect(coreOf(node).features.hasTransactions()).toBe(false);

  const steps = holdIndexSteps();
  const events: IndexProgress[] = [];
  node.kv.events.on("indexProgress", (event) => events.push(event));
  const opening = openOrdered(node, ONE_SHARD);
  await eventually("progress", () => events.some(({ progress }) => progress > 0));
  const { indexing } = await node.fleet.admin.status();
  expect(indexing?.map).toBeCloseTo(2_048 / 6_000, 1);
  expect(events.at(-1)).toEqual({ keyspace: "map", progress: indexing?.map });
  await expect(map.list({ retry: 0 })).rejects.toMatchObject({ code: "SHARD_BUSY" });
  await fill(map, range(6_000, 6_500));
  await Promise.all(range(0, 500).map((key) => map.command(key, "unset")));
  steps.release();
  await opening;

  expect(events.at(-1)).toEqual({ keyspace: "map", progress: 1 });
  expect((await node.fleet.admin.status()).indexing).toEqual({});
  expect(await keysOf(map, { limit: 1_000 })).toEqual(range(500, 6_500));
});

it("a cursor survives splits, merges and a restart without the option", async () => {
  const options = { ...QUICK, dataDir: scratchDirectory(), durability: "buffered" } as const;
  const node = await openNode(options);
  const policy = { maxShards: 8 };
  const map = await openOrdered(node, policy);
  await fill(map, range(0, 600));
  const moves = ["split", "split", "merge", "split", "merge", "merge"] as const;
  let moved = 0;
  const move = async () => {
    const kind = moves[moved++ % moves.length]!;
    await node.fleet.admin[kind]((await map.shards()).at(-1)!.name);
  };
  expect((await pagesOf(map, { limit: 100 }, move)).flat()).toEqual(range(0, 600));

  const { cursor } = await map.list({ limit: 250 });
  await node.close();
  const reopened = await (await openNode(options)).kv.openKeyspace("map", mapModule, null, policy);
  expect(await keysOf(reopened, { cursor })).toEqual(range(250, 600));
});

it("members and clients list every key once while shards split and a leader stops", async () => {
  const settings = { ...QUICK, durability: "buffered" } as const;
  const { nodes, addresses } = await startCluster(3, settings, scratchDirectory);
  const [member] = await Promise.all(
    nodes.map(async ({ kv }) => {
      await kv.init();
      return kv.openKeyspace("map", mapModule, null, ONE_SHARD);
    }),
  );
  const stable = range(0, 300).map((at) => 10 * at);
  await fill(member!, stable);
  const connected = await newClient(addresses);
  await expect(openOrdered(connected)).rejects.toMatchObject({ code: "ACCESS_DENIED" });
  await expect(member!.list()).rejects.toMatchObject({ code: "NOT_ORDERED" });
  await openOrdered(nodes[1]!);
  const client = await openOrdered(connected);
  const check = async () => {
    for (const map of [member!, client]) {
      const keys = (await keysOf(map, { limit: 70 })) as number[];
      expect(keys.filter((key) => key % 10 === 0)).toEqual(stable);
    }
  };

  await nodes[0]!.kv.setKeyspacePolicy("map", { maxShards: 6, maxKeysPerShard: 50 });
  let written = 0;
  await eventually("six shards", async () => {
    await Promise.all([check(), fill(client, [10 * written++ + 1])]);
    return (await member!.shards()).length === 6;
  });
  await eventually("equal replicas", async () => (await nodes[0]!.fleet.admin.verify()).verified);
  await Promise.all([nodes[2]!.close(), check()]);
  await check();
});

it("lists evicted keys, also on a replica that received them in a snapshot", async () => {
  const settings = { ...QUICK, durability: "buffered", memory: 16 * 2 ** 20 } as const;
  const { nodes } = await startCluster(2, settings, scratchDirectory);
  const [first, second] = nodes as [(typeof nodes)[0], (typeof nodes)[0]];
  await first.kv.init();
  const options = { ordered: true, replicas: 1 };
  const map = await first.kv.openKeyspace("map", mapModule, null, ONE_SHARD, options);
  const count = 60_000;
  await fill(
    map,
    range(0, count).map((at) => (at * 7_919) % count),
  );
  await eventually("eviction", () => coreOf(first).engine.statistics().shardBytes < 8 * 2 ** 20);
  for (let from = 0; from < 6_000; from += 1_000)
    await Promise.all(range(from, from + 1_000).map((key) => map.command(key, "unset")));
  expect(await keysOf(map, { limit: 1_000 })).toEqual(range(6_000, count));

  const remote = await openOrdered(second, ONE_SHARD);
  await first.kv.setKeyspaceOptions("map", { replicas: 2 });
  await eventually("two voters", async () => (await map.shards())[0]?.members.length === 2);
  await eventually("a new leader", () =>
    first.fleet.admin.transferLeader("map_0", coreOf(second).nodeName).catch((error) => {
      if (!(error instanceof RaftKVError)) throw error;
      return undefined;
    }),
  );
  const { entries } = await remote.list({ query: "get", limit: 1_000, retry: 30 });
  expect(entries).toEqual(range(6_000, 7_000).map((key) => ({ key, value: key })));
  await eventually("equal replicas", async () => (await first.fleet.admin.verify()).verified);
});

it("keeps the index when a keyspace moves from memory to disk", async () => {
  const node = await openNode({ ...QUICK, dataDir: scratchDirectory() });
  const options = { ordered: true, durability: "memory" } as const;
  const map = await node.kv.openKeyspace("map", mapModule, null, FOUR_SHARDS, options);
  await fill(map, range(0, 300));
  expect(await keysOf(map)).toEqual(range(0, 300));
  await node.kv.setKeyspaceOptions("map", { durability: "buffered" });
  expect(await keysOf(map)).toEqual(range(0, 300));
});

it("a restore creates an ordered keyspace, and leaves an existing one as it is", async () => {
  const source = await openNode(QUICK);
  await fill(await openOrdered(source), range(0, 300));
  const directory = join(scratchDirectory(), "backup");
  await source.fleet.admin.backup(directory);

  const empty = await openNode(QUICK);
  const map = await empty.kv.bindKeyspace("map", mapModule);
  await empty.fleet.admin.restore(directory);
  expect(await keysOf(map)).toEqual(range(0, 300));
  expect(await empty.fleet.admin.keyspaces()).toMatchObject([{ name: "map", ordered: true }]);

  const used = await openNode(QUICK);
  const existing = await used.kv.openKeyspace("map", mapModule, null, ONE_SHARD);
  await fill(existing, [1], "other");
  await expect(used.fleet.admin.restore(directory)).rejects.toMatchObject({
    code: "RESTORE_CONFLICT",
  });
  await expect(existing.list()).rejects.toMatchObject({ code: "NOT_ORDERED" });
  expect(coreOf(used).features.hasTransactions()).toBe(false);
});

it("a client can order a built-in keyspace", async () => {
  const { nodes, addresses } = await startCluster(1, QUICK, scratchDirectory);
  await nodes[0]!.kv.init();
  const { kv } = await newClient(addresses);
  await kv.openKeyspace("schedules", scheduleModule, null, ONE_SHARD);
  await kv.openKeyspace("schedules", scheduleModule, null, ONE_SHARD, { ordered: true });
  expect(await kv.list("schedules")).toEqual({ entries: [] });
});
