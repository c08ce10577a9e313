/** A value found to be unstorable only during encoding is rolled back, along with its size. */
import { expect, it } from "vitest";
import { STORABLE_PARTS_CHECKED } from "../../../../ts/base/codec/storable.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

type Step = { readonly value: unknown; readonly size: number } | "spoil" | "look";

const anything: ValuePerKey<unknown, string, Step, unknown[], null, unknown[]> = {
  command(before, size, _key, step) {
    if (step === "look") return [[before, size], 1, before, size];
    if (step !== "spoil") return [[], 1, step.value, step.size];
    return [[], 1, [...new Array(STORABLE_PARTS_CHECKED).fill(0), () => 0], 99];
  },
  query: (value, size) => [[value, size], 1],
};

const object: Step = { value: { a: 1 }, size: 1 };

it.each<[string, Step[][], [unknown, number]]>([
  ["the committed value", [[object], ["spoil"]], [{ a: 1 }, 1]],
  ["an object from the same batch", [[object, "spoil"]], [{ a: 1 }, 1]],
  ["a number from the same batch", [[object, { value: 5, size: 2 }, "spoil", "spoil"]], [5, 2]],
  [
    "a removal",
    [[object], [object, { value: undefined, size: 0 }, "spoil", "spoil"]],
    [undefined, 0],
  ],
])("an unstorable value is rolled back to %s", async (_what, turns, left) => {
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("kv", anything, null, { maxShards: 1 });
  for (const steps of turns) await Promise.allSettled(steps.map((it) => keyspace.command("a", it)));
  const [shard] = await keyspace.shards();
  expect([shard?.keys, shard?.size]).toEqual([Number(left[0] !== undefined), left[1]]);
  expect(await keyspace.command("a", "look")).toEqual(left);
});
