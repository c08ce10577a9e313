/** Commands issued from separate callbacks, as in a server's request handlers. */
import { expect, it, vi } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import type { Leadership } from "../../../../ts/shard/leader/leadership.ts";
import { coreOf, replicaOf } from "../../../integration/node/support/internals.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { inCallbacks } from "../../calls/callbacks.ts";

const stamps: ValuePerKey<number, number, null, number, null, number> = {
  command: (_before, _size, _key, _arg, { now }) => [now, 1, now, 1],
  query: (stamp) => [stamp, 1],
};
const KEYS = Array.from({ length: 21 }, (_, key) => key);

/** Opens a node with all keys cached. */
async function open(dataDir = ":memory:") {
  // A closing node does not wait long for its disk.
  const node = await openNode({ dataDir, durability: "buffered" });
  const keyspace = await node.kv.openKeyspace("stamps", stamps, null, { maxShards: 1 });
  const before = await Promise.all(KEYS.map((key) => keyspace.query(key, null)));
  const stamp = (key: number) => keyspace.command(key, null);
  for (const key of [...KEYS, ...KEYS]) await stamp(key);
  return { node, stamp, before };
}

it("commands from separate callbacks share an entry until the engine's next round", async () => {
  const { node, stamp } = await open();
  // The real answers depend on how quickly the first entry commits.
  vi.spyOn(coreOf(node).engine, "mayPropose").mockReturnValueOnce(true).mockReturnValue(false);
  const { mock } = vi.spyOn(coreOf(node).engine, "propose");
  const calls = await inCallbacks(KEYS.length, (key) => [mock.calls.length, stamp(key)]);
  (Reflect.get(replicaOf(node, "stamps_0").machine, "leadership") as Leadership).roundDue();
  await Promise.all(calls.flat());
  const entriesBefore = calls.map(([entries]) => entries);
  expect(entriesBefore).toEqual([0, ...new Array(KEYS.length - 1).fill(1)]);
  expect(mock.calls).toHaveLength(2);
});

it("each command sees the time of its own callback", async () => {
  const { stamp } = await open();
  const calls = await inCallbacks(4, (key) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3);
    return stamp(key);
  });
  expect(new Set(await Promise.all(calls)).size).toBe(4);
});

it("commands issued in the same turn as close() are persisted", async () => {
  const dataDir = scratchDirectory();
  const { node, stamp } = await open(dataDir);
  const calls = await inCallbacks(KEYS.length, stamp);
  await node.close();
  expect((await open(dataDir)).before).toEqual(await Promise.all(calls));
});
