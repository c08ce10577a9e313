/**
 * Detection of crash loops and stalls. A stall of a single node needs its own process and is tested
 * with the process tests.
 */
import { expect, it, vi } from "vitest";
import { scheduler } from "../../../../ts/base/flow/scheduler.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";

const POLICY = { maxShards: 1 };

it("status warns about a crash-looping node until leadership is explicitly transferred to it", async () => {
  const cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("k", counterModule, null, POLICY),
  });
  try {
    await cluster.settled();
    const [{ fleet }, , dying] = cluster.nodes as [TestNode, TestNode, TestNode];
    const warnings = async () => (await fleet.admin.status()).warnings.join();
    await fleet.admin.transferLeader("k_0", dying.name);
    for (let count = 1; count <= 3; count++) {
      expect(await warnings()).not.toContain("repeated");
      await cluster.kill(cluster.nodes[2] as TestNode);
      expect(await cluster.nodes[0]?.kv.command("k", "key", "add", { retry: 30 })).toBe(count);
      await cluster.restart(cluster.nodes[2] as TestNode);
      await cluster.settled();
    }
    await expect.poll(warnings).toContain(`node ${dying.name} restarts repeatedly`);
    await fleet.admin.transferLeader("k_0", dying.name);
    expect(await warnings()).not.toContain("repeated");
  } finally {
    await cluster.close();
  }
});

it.each(["at once or in a later turn", "after waiting for their keys"])(
  "forwarded commands count as time spent serving groups when run %s",
  async (when) => {
    const slow: ValuePerKey<null, number, number, null, null, null> = {
      command(_value, _size, _key, milliseconds) {
        for (const end = performance.now() + milliseconds; performance.now() < end;);
        return [null, 1, null, 1];
      },
      query: () => [null, 1],
    };
    const cluster = await createTestCluster({
      start: ({ kv }) => kv.openKeyspace("k", slow, null, POLICY),
    });
    try {
      await cluster.settled();
      const [{ fleet, kv }, leader] = cluster.nodes as [TestNode, TestNode];
      await fleet.admin.transferLeader("k_0", leader.name);
      if (when.includes("wait"))
        vi.spyOn(coreOf(leader).engine, "tryFindRecord").mockReturnValue(false);
      const before = scheduler.servedMs;
      await Promise.all([1, 2, 3].map((key) => kv.command("k", key, 200, { retry: 30 })));
      expect(scheduler.servedMs - before).toBeGreaterThanOrEqual(600);
    } finally {
      await cluster.close();
    }
  },
);
