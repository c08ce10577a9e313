/** Work that delays the closing of its node. */
import { expect, it, vi } from "vitest";
import { createTestCluster, type TestNode } from "../../../ts/testing/index.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";

const module = {
  command: (_value: unknown, _size: number, _key: string, next: string) => [0, 1, next, 1] as const,
  query: (value: unknown) => [value, 1] as const,
};
const open = ({ kv }: Pick<TestNode, "kv">) => kv.openKeyspace("k", module, null, { maxShards: 1 });

it("has its calls taken, while the node takes no further work", async () => {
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

it("is told once and given up, if it fails, waits for the closing, or timers are faked", async () => {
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

it("is refused with what is no function", async () => {
  const keyspace = await open(await openNode());
  for (const given of [null, () => {}, { stop: 1 }]) {
    const refusal = expect.objectContaining({ code: "INVALID_OPTION" });
    expect(() => keyspace.delayClose(given as never)).toThrow(refusal);
  }
});

it("goes on when its node leaves the cluster, and is not told when a test kills that", async () => {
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
