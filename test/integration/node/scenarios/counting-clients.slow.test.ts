/** 1,000 clients increment counters during resharding. Based on a RaftKV test scenario. */
import { expect, it } from "vitest";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { collect, sleep, waitForShards } from "../support/waiting.ts";

const CLIENTS = 1_000;
const BETWEEN_COMMANDS_MS = 20;

/** A policy under which a keyspace of 1,000 keys has exactly `shards` shards. */
function exactly(shards: number) {
  // Every shard exceeds `maxKeysPerShard`, so the bounds alone determine the shard count.
  return { maxShards: shards, minShards: shards, maxKeysPerShard: 10 };
}

it("counts stay exact while a keyspace goes from 4 to 8 shards and back", async () => {
  const node = await openNode(QUICK);
  const counters = await node.kv.registerKeyspace("count", counterModule, null, exactly(4));
  let running = true;
  const counts = new Array<number>(CLIENTS).fill(0);
  const clients = counts.map(async (_, client) => {
    while (running) {
      const count = (counts[client] as number) + 1;
      expect(await counters.command(client, "add")).toBe(count);
      counts[client] = count;
      expect(await counters.query(client, "get")).toBe(count);
      await sleep(BETWEEN_COMMANDS_MS);
    }
  });

  await waitForShards(node, "count", 4);
  await node.kv.setKeyspacePolicy("count", exactly(8));
  await waitForShards(node, "count", 8);
  await node.kv.setKeyspacePolicy("count", {
    maxShards: 4,
    minShards: 4,
    maxKeysPerShard: 1_000_000,
  });
  const shards = await waitForShards(node, "count", 4);
  running = false;
  await Promise.all(clients);

  for (const [client, count] of counts.entries()) {
    expect(await counters.query(client, "get")).toBe(count);
  }
  expect(shards[0]?.start).toBe(0);
  expect(shards.at(-1)?.end).toBe(2 ** 27);
  for (const [at, shard] of shards.slice(1).entries()) expect(shard.start).toBe(shards[at]?.end);
  const keys = (await collect(counters.keys())) as number[];
  expect(keys.sort((a, b) => a - b)).toEqual(counts.map((_, client) => client));
});
