/** Splits whose resulting shards are still too large. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { REPORT_PAUSE_MS } from "../../../../ts/cluster/resharding/reporter.ts";
import { RangeTransfer } from "../../../../ts/cluster/resharding/transfer.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";

it("oversized halves of a split are split again without waiting for the next statistics", async () => {
  // Make the halves report before the directory lists them, as happens on busy nodes.
  const { handOver } = RangeTransfer.prototype;
  const spy = vi.spyOn(RangeTransfer.prototype, "handOver");
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(async function (this: RangeTransfer) {
    await handOver.call(this);
    await sleep(3 * REPORT_PAUSE_MS);
  });
  const node = await openNode({ ...QUICK, statsCollectionInterval: 600_000 });
  const policy = { maxShards: 64, maxKeysPerShard: 100 };
  const counters = await node.kv.openKeyspace("kv", counterModule, null, policy);
  await Promise.all(Array.from({ length: 1_100 }, (_, key) => counters.command(key, "add")));
  await vi.waitFor(
    async () => expect((await node.kv.shards("kv")).length).toBeGreaterThanOrEqual(16),
    20_000,
  );
});
