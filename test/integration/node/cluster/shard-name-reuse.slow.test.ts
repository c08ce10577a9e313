/** Reusing the name of a removed shard while one of its members is unavailable. */
import { expect, it, vi } from "vitest";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";

const POLICY = { maxShards: 2 };
const KEYS = Array.from({ length: 20 }, (_, at) => `key-${at}`);

function counts({ kv }: TestNode, keyspace: string): Promise<unknown[]> {
  return Promise.all(KEYS.map((key) => kv.query(keyspace, key, "get")));
}

it.each(["killed", "cut off"])(
  "a new keyspace and a split can reuse shard names while a member is %s",
  async (how) => {
    await using cluster = await createTestCluster({
      async start({ kv }) {
        await kv.openKeyspace("again", counterModule, null, POLICY);
        await kv.openKeyspace("halves", counterModule, null, POLICY);
      },
    });
    const [node, other, away] = cluster.nodes as [TestNode, TestNode, TestNode];
    for (const name of ["again", "halves"]) {
      await Promise.all(KEYS.map((key) => node.kv.command(name, key, "add")));
    }
    await cluster.split("halves");
    await cluster.settled();
    const former = coreOf(away).group("again_0")?.id as number;
    if (how === "killed") await cluster.kill(away);
    else cluster.partition([node, other], [away]);

    await node.kv.deregisterKeyspace("again");
    await cluster.merge("halves");
    await node.kv.openKeyspace("again", counterModule, null, POLICY);
    await cluster.split("halves");
    await Promise.all(KEYS.map((key) => node.kv.command("halves", key, "add")));

    if (how === "killed") await cluster.restart(away);
    else cluster.heal();
    await cluster.settled();
    expect(await counts(away, "again")).toEqual(KEYS.map(() => undefined));
    expect(await counts(away, "halves")).toEqual(KEYS.map(() => 2));
    const isStored = () => [...coreOf(away).groups.storedGroups()].includes(former);
    await cluster.waitFor("the old replica to be deleted", () => !isStored());
  },
);

it("a shard name can be reused while a reachable member's application is stalled", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("again", counterModule, null, POLICY),
  });
  await cluster.settled();
  const [node, , silent] = cluster.nodes as [TestNode, TestNode, TestNode];
  const groups = coreOf(silent).groups as unknown as { remove(): Promise<void> };
  using _ = vi.spyOn(groups, "remove").mockResolvedValue();
  await node.kv.deregisterKeyspace("again");
  const counters = await node.kv.openKeyspace("again", counterModule, null, POLICY);
  expect(await counters.command("key", "add")).toBe(1);
});
