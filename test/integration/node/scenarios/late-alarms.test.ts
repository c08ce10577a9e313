/** An overdue alarm still fires before its value's later expiry, and may clear the TTL. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import { AlarmDispatcher } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { HookRetryQueue } from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const HOUR = 3_600_000;

const orders: ValuePerKey<string, string, null, null, null, string> = {
  command(_state, _size, _key, _arg, context) {
    context.alarms = { keep: context.now + HOUR };
    context.endsAt = context.now + 2 * HOUR;
    return [null, 1, "open", 1];
  },
  query: (state) => [state, 1],
  alarm(_state, _size, _key, _name, context) {
    context.endsAt = undefined;
    return [null, 1, "kept", 1];
  },
};

function start(nodes: number, hook: LeaderHook | null = null) {
  const open = ({ kv }: TestNode) => kv.openKeyspace("orders", orders, hook, { maxShards: 1 });
  return createTestCluster({ nodes, start: open });
}

it("an overdue alarm fires before expiry even when the hook backlog is full", async () => {
  await using cluster = await start(1, { untilDone: true, onCommandCommitted() {} });
  const [{ kv }] = cluster.nodes as [TestNode];
  await kv.command("orders", "lamp", null);
  const fills = vi.spyOn(HookRetryQueue.prototype, "fills").mockReturnValue(true);
  onTestFinished(() => fills.mockRestore());
  await expect(kv.command("orders", "chair", null)).rejects.toThrow("calls of the keyspace's hook");
  cluster.advanceTime(3 * HOUR);
  expect(await kv.query("orders", "lamp", null)).toBe("kept");
});

it("a follower does not report a value as expired while its alarm is overdue", async () => {
  await using cluster = await start(3);
  const leader = await cluster.leaderOf("orders_0");
  const { kv } = cluster.nodes.find((node) => node !== leader) as TestNode;
  const stale = () => kv.query("orders", "lamp", null, { consistency: "stale" });
  await kv.command("orders", "lamp", null);
  await eventually("the value to reach the follower", stale);
  cluster.advanceTime(3 * HOUR);
  expect(await stale()).toBe("kept");
});

it("a restore keeps an expired value that its overdue alarm saves", async () => {
  const backup = join(scratchDirectory(), "backup");
  {
    await using cluster = await start(1);
    const [{ kv, fleet }] = cluster.nodes as [TestNode];
    await kv.command("orders", "lamp", null);
    await fleet.admin.backup(backup);
  }
  await using cluster = await start(1);
  const [{ kv, fleet }] = cluster.nodes as [TestNode];
  cluster.advanceTime(3 * HOUR);
  await fleet.admin.restore(backup);
  expect(await kv.query("orders", "lamp", null)).toBe("kept");
});

const logs: ValuePerKey<string[], number, string, null, null, string[]> = {
  command(log = [], _size, key, entry, context) {
    if (entry === "open" && key % 3 > 0)
      context.alarms = { remind: context.now + HOUR, cancel: context.now + HOUR + 1 };
    if (entry === "loop") context.alarms = { loop: context.now + HOUR };
    return [null, 1, [...log, entry], 1];
  },
  query: (log) => [log, 1],
  alarm(log, _size, _key, name, context) {
    if (name === "loop") context.alarms = { loop: context.now - HOUR };
    return [null, 1, [...log, name], 1];
  },
};

it("overdue alarms fire before a command on all keys", async () => {
  // Leaves the alarms overdue, as a scan that is behind would.
  using _scan = vi.spyOn(AlarmDispatcher.prototype, "begin").mockReturnValue();
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await cluster.nodes[0]!.kv.openKeyspace("logs", logs, null, { maxShards: 1 });
  const keys = Array.from({ length: 1_200 }, (_, key) => key);
  await Promise.all(keys.map((key) => keyspace.command(key, "open")));
  cluster.advanceTime(3 * HOUR);
  expect(await keyspace.commandOnAllKeys("pay")).toBe(keys.length);
  expect(await Promise.all(keys.map((key) => keyspace.query(key, null)))).toEqual(
    keys.map((key) => (key % 3 > 0 ? ["open", "remind", "cancel", "pay"] : ["open", "pay"])),
  );
});

it("an alarm that is always overdue does not starve a command on all keys", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await cluster.nodes[0]!.kv.openKeyspace("logs", logs, null, { maxShards: 1 });
  await keyspace.command(0, "loop");
  cluster.advanceTime(3 * HOUR);
  expect(await keyspace.commandOnAllKeys("pay", { timeout: 20_000 })).toBe(1);
});
