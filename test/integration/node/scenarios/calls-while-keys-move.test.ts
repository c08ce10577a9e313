/** A continuous stream of commands on keys that are being handed off to a new shard. */
import { setImmediate } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { RangeTransfer } from "../../../../ts/cluster/resharding/transfer.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { waitForShards } from "../support/waiting.ts";

/** More batches than a node keeps in flight to one shard. */
const TURNS = 30;
const KEYS_PER_TURN = 20;

it("a split is not blocked by the commands that wait for it", async () => {
  const node = await openNode(QUICK);
  const counters = await node.kv.registerKeyspace("counters", counterModule, null, {
    maxShards: 2,
    maxKeysPerShard: 1,
  });
  const calls: Promise<number>[] = [];
  // At this step the source has handed off the keys and the target does not serve them yet.
  const steps = RangeTransfer.prototype as unknown as {
    open(certificate: object): Promise<boolean>;
  };
  const open = steps.open;
  vi.spyOn(steps, "open").mockImplementationOnce(async function (this: object, certificate) {
    for (let turn = 0; turn < TURNS; turn++) {
      for (let at = 0; at < KEYS_PER_TURN; at++) {
        calls.push(counters.command(turn * KEYS_PER_TURN + at, "add"));
      }
      await setImmediate();
    }
    return open.call(this, certificate);
  });

  await Promise.all(["a", "b", "c"].map((key) => counters.command(key, "add")));
  await waitForShards(node, "counters", 2);

  expect(calls).toHaveLength(TURNS * KEYS_PER_TURN);
  expect(new Set(await Promise.all(calls))).toEqual(new Set([1]));
});
