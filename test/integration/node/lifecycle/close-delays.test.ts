/** `delayClose` and `beforeClose` let pending work finish before the node closes. */
import { expect, it, vi } from "vitest";
import { CloseDelays } from "../../../../ts/node/close-delays.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";

const module = {
  command: (_value: unknown, _size: number, _key: string, next: string) => [0, 1, next, 1] as const,
  query: (value: unknown) => [value, 1] as const,
};
const open = ({ kv }: Pick<TestNode, "kv">) => kv.openKeyspace("k", module, null, { maxShards: 1 });

it("a delayed close accepts calls but no further delays", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const keyspace = await open(node);
  const unheard = vi.fn();
  keyspace.delayClose({ finish: unheard })();
  const done = keyspace.delayClose({
    finish: async () => {
      await keyspace.command("key", "last");
      await keyspace.command("key", `${await keyspace.query("key", null)} word`);
      done();
    },
  });
  const closing = [node.close(), node.close()];
  expect(() => keyspace.delayClose()).toThrow(expect.objectContaining({ code: "CLOSED" }));
  await Promise.all([...closing, node.fleet.activate("zone")]);
  await node.kv.init();
  expect(await (await open(node)).query("key", null)).toBe("last word");
  expect(unheard).not.toHaveBeenCalled();
});

it("close calls each callback once and completes despite errors, deadlock or fake timers", async () => {
  const node = await openNode();
  const keyspace = await open(node);
  const heard: string[] = [];
  node.kv.events.on("warning", ({ cause }) => heard.push((cause as Error).message));
  keyspace.delayClose({ finish: () => node.close(), stop: () => Promise.reject(Error("stop")) });
  keyspace.delayClose({
    finish: () => {
      throw new Error("finish");
    },
  });
  vi.useFakeTimers({ toFake: ["setTimeout"] });
  await node.close().finally(() => vi.useRealTimers());
  await node.fleet.activate("zone");
  await node.close();
  expect(heard).toEqual(["finish", "stop"]);
});

it("beforeClose joins a running delay, but a nested beforeClose does not extend it", async () => {
  const node = await openNode();
  const keyspace = await open(node);
  await keyspace.command("key", "first");
  const done = keyspace.delayClose();
  const closing = node.close();
  const steps = async () => {
    await keyspace.command("key", "second");
    void keyspace.beforeClose(new Promise(() => {}));
    await node.kv.commandOnAllKeysInShard("k_0", "last");
    return [(await keyspace.keys().next()).value, await keyspace.query("key", null)];
  };
  using waits = vi.spyOn(CloseDelays.prototype as unknown as { wait(): unknown }, "wait");
  const called = keyspace.beforeClose(steps());
  done();
  expect(await called).toEqual(["key", "last"]);
  await closing;
  expect(waits).toHaveBeenCalledOnce();
});

it("beforeClose propagates rejections, and a promise that never settles delays only one close", async () => {
  const node = await openNode();
  const keyspace = await open(node);
  await expect(keyspace.beforeClose(Promise.reject(Error("own")))).rejects.toThrow("own");
  const done = keyspace.delayClose();
  const closing = node.close();
  void keyspace.beforeClose(new Promise(() => {}));
  done();
  await closing;
  await node.fleet.activate("zone");
  using waits = vi.spyOn(CloseDelays.prototype as unknown as { wait(): unknown }, "wait");
  await node.close();
  expect(waits).not.toHaveBeenCalled();
});

it("changes to a keyspace's configuration are rejected during a delayed close", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const done = (await open(node)).delayClose();
  const closing = node.close();
  const changes = await Promise.allSettled([
    node.kv.setKeyspacePolicy("k", { maxShards: 2 }),
    node.kv.setKeyspaceOptions("k", { replicas: 1 }),
    node.kv.deregisterKeyspace("k"),
  ]);
  done();
  await closing;
  const refused = { status: "rejected", reason: { code: "CLOSED", outcome: "not applied" } };
  expect(changes).toMatchObject([refused, refused, refused]);
});

it("delayClose and beforeClose reject invalid arguments", async () => {
  const keyspace = await open(await openNode());
  for (const given of [null, () => {}, { stop: 1 }]) {
    const refusal = expect.objectContaining({ code: "INVALID_OPTION" });
    expect(() => keyspace.delayClose(given as never)).toThrow(refusal);
    const call = keyspace.beforeClose(given as never);
    await expect(call).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  }
});

it("the finish callback runs on close, but not on deactivate or a simulated kill", async () => {
  await using cluster = await createTestCluster({ nodes: 4, start: open });
  const [leaves, dies, stays] = cluster.nodes as [TestNode, TestNode, TestNode];
  const keyspace = await open(leaves);
  const finish = vi.fn(() => keyspace.command("key", "gone").then(done));
  const done: () => void = keyspace.delayClose({ finish });
  await leaves.fleet.deactivate();
  expect(finish).not.toHaveBeenCalled();
  await leaves.close();
  expect(await stays.kv.query("k", "key", null)).toBe("gone");
  (await open(dies)).delayClose({ finish });
  await cluster.kill(dies);
  expect(finish).toHaveBeenCalledOnce();
});
