/** Once a keyspace's removal has resolved, no member or client is served by it. */
import { expect, it, vi } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { NodeWorkflowPorts } from "../../../ts/node/wiring/workflow-ports.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { sleep } from "../node/support/waiting.ts";
import { newClient } from "./members.ts";

it.each([true, false])("every later call fails (localReads: %s)", async (localReads) => {
  const policy = { minShards: 3, maxShards: 3 };
  await using cluster = await createTestCluster({
    start: ({ kv }) => openStore({ kv, policy, localReads }),
  });
  await cluster.settled();
  const seeds = cluster.nodes.map(({ address }) => address);
  const callers = [
    ...cluster.nodes,
    await newClient(seeds),
    await newClient(seeds, { localReads }),
  ];
  const stores = await Promise.all(callers.map(({ kv }) => openStore({ kv })));
  await stores[0]!.set("key", "value");
  for (const store of stores) expect(await store.get("key")).toBe("value");
  // The groups outlast the directory's entry, and clients keep their routes to them.
  const { removeGroup } = NodeWorkflowPorts.prototype;
  using _ = vi.spyOn(NodeWorkflowPorts.prototype, "removeGroup").mockImplementation(function (
    this: NodeWorkflowPorts,
    group,
  ) {
    return sleep(50).then(() => removeGroup.call(this, group));
  });

  await cluster.nodes[0]!.kv.deregisterKeyspace("store");
  const calls = stores.flatMap((store) => [
    store.get("key"),
    store.get("key", { consistency: "stale" }),
    store.set("other", 1),
    store.atomic().set("third", 1).commit(),
  ]);
  const outcomes = await Promise.all(calls.map((call) => call.then(String, ({ code }) => code)));
  expect(outcomes).toEqual(calls.map(() => "NO_SUCH_KEYSPACE"));
});

it("open watches end with NO_SUCH_KEYSPACE, on members and clients", async () => {
  await using cluster = await createTestCluster({ start: ({ kv }) => openStore({ kv }) });
  await cluster.settled();
  const callers = [...cluster.nodes, await newClient(cluster.nodes.map(({ address }) => address))];
  const stores = await Promise.all(callers.map(({ kv }) => openStore({ kv })));
  await stores[0]!.set("key", "value");
  const watches = stores.map((store) => store.watch({ present: true })[Symbol.asyncIterator]());
  await Promise.all(watches.map((watch) => watch.next()));
  const ends = watches.map((watch) => watch.next().then(String, ({ code }) => code));
  await stores[0]!.get("key");

  await cluster.nodes[0]!.kv.deregisterKeyspace("store");
  expect(await Promise.all(ends)).toEqual(ends.map(() => "NO_SUCH_KEYSPACE"));
});
