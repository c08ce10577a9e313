/** Shared groups whose members have different modules. */

import { expect, it, vi } from "vitest";
import { openStore, type RaftKVNode, type ValuePerKey } from "../../../../ts/index.ts";
import { ShardSteps } from "../../../../ts/node/wiring/shard-steps.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { collect, eventually } from "../support/waiting.ts";
import { groupOf, keepCounting, openCounters, waitForGroups } from "./support.ts";

const opens =
  (...names: string[]) =>
  (node: RaftKVNode) =>
    openCounters(node, names);

it("fails no call while a deployment adds one keyspace and drops another", async () => {
  await using cluster = await createTestCluster({
    releases: { old: opens("kept", "dropped"), new: opens("kept", "added") },
  });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  await waitForGroups(first, ["kept", "dropped"], 1);
  await cluster.settled();

  const stopOld = keepCounting(third, ["kept", "dropped"]);
  await cluster.deploy(first, "new");
  const stopNew = keepCounting(first, ["kept", "added"]);
  await cluster.deploy(second, "new");
  await stopOld();
  await cluster.deploy(third, "new");
  await stopNew();
});

it.each(["install", "open"])(
  "finishes a split whose module is dropped before the step %s",
  async (held) => {
    const openUsers = async (node: RaftKVNode) => {
      await openCounters(node, ["kept"]);
      return openStore({ kv: node.kv, name: "users", indexes: { age: ["age"] } });
    };
    await using cluster = await createTestCluster({
      releases: { old: openUsers, new: opens("kept") },
    });
    const [first] = cluster.nodes as [TestNode];
    await waitForGroups(first, ["kept", "users"], 1);
    await cluster.settled();
    const keys = Array.from({ length: 20 }, (_, age) => age);
    await (await openUsers(first)).setMany(keys.map((age) => [age, { age }]));

    const { carryOut } = ShardSteps.prototype;
    const [reached, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    using _steps = vi.spyOn(ShardSteps.prototype, "carryOut").mockImplementation(async function (
      this: ShardSteps,
      group,
      step,
    ) {
      if (step.type === held) {
        reached.resolve();
        await released.promise;
      }
      return carryOut.call(this, group, step);
    });
    // Its caller restarts before it ends.
    first.fleet.admin.split("users_0").catch(() => undefined);
    await reached.promise;
    for (const node of cluster.nodes) await cluster.deploy(node, "new");
    released.resolve();
    const directory = () => coreOf(first).keyspaces?.directory;
    await eventually("the split", () => directory()?.workflows.size === 0);
    expect(directory()?.keyspaces.get("users")?.shards).toHaveLength(2);

    const users = await openUsers(first);
    expect((await collect(users.index("age").entries())).map(({ key }) => key)).toEqual(keys);
  },
);

const HOUR = 3_600_000;

const timers: ValuePerKey<string, string, "alarm" | "expiry", null, null, string> = {
  command(_state, _size, _key, kind, context) {
    if (kind === "alarm") context.alarms = { ring: context.now + HOUR };
    else context.endsAt = context.now + HOUR;
    return [null, 1, "set", 1];
  },
  query: (state) => [state, 1],
  alarm: () => [null, 1, "rung", 1],
};

it("moves a shard whose module the leader lacks, and its alarms and hook calls with it", async () => {
  const heard = new Set<string>();
  let isListening = false;
  const hear = (text: string) => {
    if (!isListening) throw new Error("not yet");
    heard.add(text);
  };
  const openTimers = ({ kv }: RaftKVNode) =>
    kv.openKeyspace("timers", timers, {
      untilDone: true,
      onCommandCommitted: (_before, _size, key) => hear(`${key} set`),
      onValueExpired: (_before, _size, key) => hear(`${key} expired`),
    });
  const counters = opens("left", "right");
  await using cluster = await createTestCluster({
    releases: {
      both: (node) => counters(node).then(() => openTimers(node)),
      counters,
      none: opens(),
    },
  });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  await waitForGroups(first, ["left", "right", "timers"], 1);
  await cluster.settled();
  const group = groupOf(first, "left");
  for (const kind of ["alarm", "expiry"]) await first.kv.command("timers", kind, kind);
  for (const node of cluster.nodes) await cluster.deploy(node, "counters");
  cluster.advanceTime(2 * HOUR);

  // The only member that opens it has no other module, so it must not lead the group.
  await cluster.deploy(third, "none");
  const stop = keepCounting(second, ["left", "right"]);
  isListening = true;
  await openTimers(third);
  await expect.poll(() => third.kv.query("timers", "alarm", null)).toBe("rung");
  await expect.poll(() => heard).toEqual(new Set(["alarm set", "expiry set", "expiry expired"]));
  await stop();

  await waitForGroups(first, ["left", "timers"], 2);
  expect(groupOf(first, "left")).toBe(group);
  const { decisions } = coreOf(first).keyspaces?.directory?.keyspaces.get("timers")?.settings ?? {};
  expect(decisions?.at(-1)?.text).toContain("no voter had its module");
});
