/** No member runs a module of one kind on the values of another. */
import { expect, it } from "vitest";
import { openStore } from "../../../../ts/index.ts";
import { openCache } from "../../../../ts/parts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { mapModule } from "../support/modules.ts";

const CACHE = { lifetime: 3_600_000 };
type Three = [TestNode, TestNode, TestNode];

it("refuses a name that another member has registered with another kind of module", async () => {
  await using cluster = await createTestCluster({ start: ({ kv }) => kv.init() });
  const [first, second] = cluster.nodes as Three;
  await openStore({ kv: first.kv, name: "store" });
  await first.kv.openKeyspace("own", mapModule);
  await expectCode(() => openCache("store", { kv: second.kv, ...CACHE }), "INVALID_MODULE");
  await expectCode(() => second.kv.openKeyspace("store", mapModule), "INVALID_MODULE");
  await expectCode(() => openStore({ kv: second.kv, name: "own" }), "INVALID_MODULE");
  await second.kv.openKeyspace("own", mapModule);
  await openStore({ kv: second.kv, name: "store" });
});

/** Removes a store that all members have open, and lets the first one use its name again. */
async function reuseName<T>(open: (node: TestNode) => Promise<T>) {
  const cluster = await createTestCluster({ start: ({ kv }) => openStore({ kv, name: "name" }) });
  const [first, second] = cluster.nodes as Three;
  const stale = await openStore({ kv: second.kv, name: "name" });
  await first.kv.deregisterKeyspace("name");
  const opened = await open(first);
  await cluster.settled();
  await first.fleet.admin.transferLeader("name_0", second.name);
  await cluster.waitFor("the transfer", async () => (await cluster.leaderOf("name_0")) === second);
  return { cluster, second, stale, opened };
}

it("a member with a removed store open leads a new cache of that name as a cache", async () => {
  const reused = await reuseName(({ kv }) => openCache("name", { kv, ...CACHE }));
  await using _ = reused.cluster;
  await reused.opened.set("key", 1);
  await expectCode(() => reused.stale.delete("key"), "COMMAND_FAILED");
  expect(await reused.opened.get("key")).toBe(1);
});

it("it refuses calls to the application's module of that name until it has opened it", async () => {
  const reused = await reuseName(({ kv }) => kv.openKeyspace("name", mapModule));
  await using _ = reused.cluster;
  await expect(reused.opened.command("key", { set: 1 })).rejects.toThrow("on every member");
  await reused.second.kv.openKeyspace("name", mapModule);
  await reused.opened.command("key", { set: 1 });
  expect(await reused.opened.query("key", "get")).toBe(1);
});
