/** Commands on every key of a keyspace whose shards keep changing. */
import { expect, it } from "vitest";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { waitForShards } from "../support/waiting.ts";

const KEYS = 100;
const keys = Array.from({ length: KEYS }, (_, at) => `key-${at}`);

it("commandOnAllKeys visits each key once while shards split and merge", async () => {
  const node = await openNode(QUICK);
  const counters = await node.kv.registerKeyspace("all", counterModule, null, { maxShards: 1 });
  for (const key of keys) await counters.command(key, "add");
  let rounds = 0;
  let running = true;
  const caller = async () => {
    while (running) {
      const patient = { shardLockRetry: 50, shardLockRetryInterval: 20 };
      expect(await counters.commandOnAllKeys("add", patient)).toBe(KEYS);
      rounds++;
    }
  };
  const callers = Array.from({ length: 4 }, caller);
  const one = { maxShards: 3, maxKeysPerShard: 1000 };
  for (let turn = 0; turn < 4; turn++) {
    await node.kv.setKeyspacePolicy("all", { ...one, minShards: 3 });
    await waitForShards(node, "all", 3);
    await node.kv.setKeyspacePolicy("all", one);
    await waitForShards(node, "all", 1);
  }
  running = false;
  await Promise.all(callers);
  expect(rounds).toBeGreaterThan(0);
  const counts = await Promise.all(keys.map((key) => counters.query(key, "get")));
  expect(counts).toEqual(keys.map(() => rounds + 1));
});
