/** Adding or removing a hook loses neither commands nor pending hook events. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, it } from "vitest";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import { HOOK_BACKOFF } from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";

const counters: ValuePerKey<number, string, number, number, null, number> = {
  command: (count = 0, _size, _key, by) => [count + by, 1, count + by, 1],
  query: (count) => [count, 1],
};

it.each([
  { comes: true, by: 0, told: [0] },
  { comes: true, by: 10, told: [10] },
  { comes: false, by: 10, told: [1] },
])(
  "acknowledged commands survive a restart if the hook changes mid-batch: %j",
  async ({ comes, by, told }) => {
    const dataDir = scratchDirectory();
    const heard: unknown[] = [];
    const onCommandCommitted = (...[, , , argument]: unknown[]) => void heard.push(argument);
    const hook = { onElected: () => undefined, ...(!comes && { onCommandCommitted }) };
    const open = async (given: LeaderHook | null) => {
      const node = await openNode({ dataDir });
      return {
        node,
        counts: await node.kv.openKeyspace("counts", counters, given, { maxShards: 1 }),
      };
    };
    const { node, counts } = await open(hook);
    await counts.command("visits", 1);
    await turn();
    const first = counts.command("visits", 100);
    if (comes) hook.onCommandCommitted = onCommandCommitted;
    else delete hook.onCommandCommitted;
    expect(await Promise.all([first, counts.command("visits", by)])).toEqual([101, 101 + by]);
    expect(heard).toEqual(told);
    await node.close();
    expect(await (await open(null)).counts.query("visits", null)).toBe(101 + by);
  },
);

it("a failed hook event stays pending while no hook is bound", async () => {
  const { kv } = await openNode();
  const open = (hook: LeaderHook | null) =>
    kv.openKeyspace("counts", { ...counters }, hook, { maxShards: 1 });
  let [failures, successes] = [0, 0];
  const failing = () => Promise.reject(new Error(`failure ${++failures}`));
  const counts = await open({ untilDone: true, onCommandCommitted: failing });
  await counts.command("visits", 1);
  await eventually("a failure", () => failures > 0);
  await open(null);
  await sleep(HOOK_BACKOFF.delayMs(failures));
  await open({ untilDone: true, onCommandCommitted: () => void successes++ });
  await eventually("the call", () => successes > 0, 20_000);
});
