/** Behaviour common to all parts. */
import { expect, it } from "vitest";
import { createNode, type RaftKVFunctions } from "../../../ts/index.ts";
import { openCache, openCounters, openLocks } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";

it("rejects a keyspace used by another part until it is removed", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const [{ kv }] = cluster.nodes as [TestNode];
  const counters = await openCounters("app", { kv });
  await counters.add("visits", 5);
  const both = [openLocks("app", { kv }), openCache("app", { kv, lifetime: 1_000 })];
  for (const opening of both) {
    await expect(opening).rejects.toMatchObject({
      code: "INVALID_MODULE",
      message: expect.stringMatching(/keyspace app has counters, and cannot have .*another name/),
    });
  }
  expect(await (await openCounters("app", { kv })).get("visits")).toBe(5);
  await kv.deregisterKeyspace("app");
  expect(await (await openLocks("app", { kv })).tryAcquire("visits")).not.toBe(null);
});

it("explains the kv option when it is invalid or missing", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  const wrong = openLocks("locks", { kv: node as unknown as RaftKVFunctions });
  await expect(wrong).rejects.toMatchObject({
    code: "INVALID_OPTION",
    message: expect.stringContaining("node.kv"),
  });
  await expect(openLocks("locks")).rejects.toMatchObject({
    code: "NOT_ACTIVE",
    message: expect.stringContaining("{ kv: node.kv }"),
  });
});

it("blames the name if the options are passed in its place", async () => {
  await using node = createNode({ dataDir: ":memory:" });
  await expect(openLocks({ kv: node.kv } as never)).rejects.toMatchObject({
    code: "INVALID_KEYSPACE_NAME",
  });
});
