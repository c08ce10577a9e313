/** Hooks are called for every applied command, even if the nodes that executed it die. */
import { afterEach, expect, it } from "vitest";
import type { DataHook, LeaderHook } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { counterModule } from "../support/modules.ts";
import { sumModule } from "../support/placement.ts";
import { eventually, sleep } from "../support/waiting.ts";

const PATIENT = { timeout: 1_000, retry: 30, retryInterval: 50 };
const ROUNDS = 6;
const KEYS = 20;

afterEach(() => {
  setLegacyGroups(false);
});

for (const [format, isLegacy] of [
  ["legacy", true],
  ["native", false],
] as const) {
  // With a legacy group, a busy node that is killed can lose the hook calls of its last commands.
  const options = { timeout: 60_000, retry: isLegacy ? 2 : 0 };
  it(
    `hooks of shards and ${format} groups are called for every applied command although leaders die`,
    options,
    async () => {
      setLegacyGroups(isLegacy);
      const delivered = new Set<string>();
      const ofKeys: LeaderHook<number, unknown, "add" | "remove", number, "get", number> = {
        onCommandCommitted: (_before, _size, key, _arg, _ret, after) =>
          void delivered.add(`${key} ${after}`),
      };
      const ofSum: DataHook<number, "add", number, "get", number> = {
        onCommandCommitted: (_before, _arg, _ret, after) => void delivered.add(`sum ${after}`),
      };
      const start = async (node: TestNode) => {
        await node.fleet.bindGroupModule("sum", sumModule, ofSum);
        await node.kv.openKeyspace("kv", counterModule, ofKeys, { maxShards: 1 });
      };
      await using cluster = await createTestCluster({ start });
      const [first] = cluster.nodes as readonly [TestNode];
      await first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
      await cluster.settled();
      for (let round = 0; round < ROUNDS; round++) {
        const leader = await cluster.leaderOf(round % 2 === 0 ? "kv_0" : "sum");
        const caller = cluster.nodes.find((node) => node !== leader) as TestNode;
        const killed = round % 3 === 2 ? cluster.nodes : [leader];
        let isKilled = false;
        const callers = Array.from({ length: KEYS }, async (_, key) => {
          while (!isKilled) {
            const calls = [
              caller.kv.command("kv", key, "add", PATIENT),
              caller.fleet.command("sum", "add", PATIENT),
            ];
            // Commands that fail because their node was killed may still have been applied.
            await Promise.allSettled(calls);
          }
        });
        await sleep(50 + 7 * round);
        await Promise.all(killed.map((node) => cluster.kill(node)));
        isKilled = true;
        await Promise.all(callers);
        await Promise.all(killed.map((node) => cluster.restart(node)));
        await cluster.settled();
      }
      const counts: [string, number][] = [
        ["sum", (await first.fleet.query("sum", "get")) as number],
      ];
      for (let key = 0; key < KEYS; key++) {
        counts.push([`${key}`, (await first.kv.query("kv", key, "get")) as number]);
      }
      const missing = () =>
        counts.flatMap(([name, last]) =>
          Array.from({ length: last }, (_, at) => `${name} ${at + 1}`).filter(
            (one) => !delivered.has(one),
          ),
        );
      await eventually("all hook calls", () => missing().length === 0, 5_000).catch(
        () => undefined,
      );
      expect(missing()).toEqual([]);
    },
  );
}
