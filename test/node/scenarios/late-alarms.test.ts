/** An alarm that is late still comes before the end of its value's life, which it may lift. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import type { LeaderHook, ValuePerKey } from "../../../ts/index.ts";
import { Effects } from "../../../ts/leader/effects.ts";
import { createTestCluster, type TestNode } from "../../../ts/testing/index.ts";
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

it("also where the hook has no room for further commands", async () => {
  await using cluster = await start(1, { untilDone: true, onCommandCommitted() {} });
  const [{ kv }] = cluster.nodes as [TestNode];
  await kv.command("orders", "lamp", null);
  const fills = vi.spyOn(Effects.prototype, "fills").mockReturnValue(true);
  onTestFinished(() => fills.mockRestore());
  await expect(kv.command("orders", "chair", null)).rejects.toThrow("calls of the keyspace's hook");
  cluster.advanceTime(3 * HOUR);
  expect(await kv.query("orders", "lamp", null)).toBe("kept");
});

it("so a follower does not say that the value is gone", async () => {
  await using cluster = await start(3);
  const leader = await cluster.leaderOf("orders_0");
  const { kv } = cluster.nodes.find((node) => node !== leader) as TestNode;
  const stale = () => kv.query("orders", "lamp", null, { consistency: "stale" });
  await kv.command("orders", "lamp", null);
  await eventually("the follower to have it", stale);
  cluster.advanceTime(3 * HOUR);
  expect(await stale()).toBe("kept");
});

it("but not behind a restore, which cannot know that it has not rung", async () => {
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
  expect(await kv.query("orders", "lamp", null)).toBeUndefined();
});
