/** Native consensus groups keep their acknowledged state even if their module changes. */
import { expect, it } from "vitest";
import { createNode, type DataModule, type RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

type Sum = DataModule<number | undefined, number, number, null, number | undefined>;

/** Adds `factor` times the argument. A sum of 0 is stored as `undefined`. */
const sums = (factor: number): Sum => ({
  init: () => undefined,
  command(sum = 0, given) {
    if (Number.isNaN(given)) throw new RangeError("on purpose");
    const next = sum + factor * given;
    return [next, next === 0 ? undefined : next];
  },
  query: (sum) => sum,
});

async function open(dataDir: string, module: Sum): Promise<RaftKVNode> {
  const node = createNode({ dataDir });
  await node.fleet.bindGroupModule("sum", module);
  await node.fleet.activate("zone");
  return node;
}

it("a group keeps its state after a restart with a different module", async () => {
  const dataDir = scratchDirectory();
  const before = await open(dataDir, sums(1));
  await before.fleet.addConsensusGroup("sum", 1, { module: sums(1) });
  expect(await before.fleet.query("sum", null)).toBeUndefined();
  const calls = Array.from({ length: 100 }, () => before.fleet.command("sum", 1));
  expect(await Promise.all(calls)).toEqual(Array.from({ length: 100 }, (_, at) => at + 1));
  const error = await expectCode(() => before.fleet.command("sum", Number.NaN), "COMMAND_FAILED");
  expect(error.message).toContain('group "sum"');
  await before.close();

  await using after = await open(dataDir, sums(1_000));
  expect(await after.fleet.query("sum", null)).toBe(100);
  expect(await after.fleet.command("sum", 1)).toBe(1_100);
  expect(await after.fleet.command("sum", -1.1)).toBe(0);
  expect(await after.fleet.query("sum", null)).toBeUndefined();
});

it("a group has the same state on nodes with different modules, whichever leads", async () => {
  const delivered: unknown[] = [];
  const hook = { onCommandCommitted: (...[, , , after]: unknown[]) => void delivered.push(after) };
  const factors = new Map<TestNode, number>();
  const start = (node: TestNode) => {
    if (!factors.has(node)) factors.set(node, 10 ** factors.size);
    return node.fleet.bindGroupModule("sum", sums(factors.get(node) as number), hook);
  };
  await using cluster = await createTestCluster({ start });
  const [first] = cluster.nodes as readonly [TestNode];
  const module = sums(factors.get(first) as number);
  await first.fleet.addConsensusGroup("sum", 3, { module, hook });
  await cluster.settled();
  const patient = { timeout: 2_000, retry: 20, retryInterval: 100 };
  let sum = 0;
  for (let round = 0; round < 4; round++) {
    for (const node of cluster.nodes) {
      const answer = (await node.fleet.command("sum", 1, patient)) as number;
      expect([...factors.values()]).toContain(answer - sum);
      sum = answer;
      expect(await node.fleet.query("sum", null, patient)).toBe(sum);
    }
    await eventually("all replicas to have it", async () => {
      const stale = cluster.nodes.map((node) => node.fleet.queryNonLeader("sum", null, patient));
      return (await Promise.all(stale)).every((it) => it === sum);
    });
    expect(delivered.at(-1)).toBe(sum);
    const leader = await cluster.leaderOf("sum");
    await cluster.kill(leader);
    await cluster.restart(leader);
  }
});

it("a group keeps working when a node loses and regains leadership with commands in flight", async () => {
  const module = sums(1);
  const start = (node: TestNode) => node.fleet.bindGroupModule("sum", module);
  await using cluster = await createTestCluster({ start });
  const [first] = cluster.nodes as readonly [TestNode];
  await first.fleet.addConsensusGroup("sum", 3, { module });
  await cluster.settled();
  const leader = await cluster.leaderOf("sum");
  const [other] = cluster.nodes.filter((node) => node !== leader) as [TestNode];
  const names = await Promise.all([other, leader].map((node) => node.fleet.nodeName()));
  const patient = { timeout: 2_000, retry: 20, retryInterval: 100 };
  const calls: Promise<unknown>[] = [];
  for (const name of [...names, ...names, ...names]) {
    let isMoving = true;
    const moving = first.fleet.admin.transferLeader("sum", name).finally(() => {
      isMoving = false;
    });
    while (isMoving) {
      calls.push(leader.fleet.command("sum", 1, patient), other.fleet.command("sum", 1, patient));
      await new Promise(setImmediate);
    }
    await moving;
  }
  await Promise.all(calls);
  expect(await first.fleet.query("sum", null, patient)).toBe(calls.length);
});

it("each group copies its initial state, and a failed command leaves it unchanged", async () => {
  const first = { left: 10 };
  const stocks: DataModule<typeof first, number, null, null, number> = {
    init: () => first,
    command(stock, taken) {
      stock.left -= taken;
      if (stock.left < 0) throw new RangeError("sold out");
      return [null, stock];
    },
    query: ({ left }) => left,
  };
  await using node = await open(":memory:", sums(1));
  const { fleet } = node;
  for (const name of ["a", "b"]) await fleet.addConsensusGroup(name, 1, { module: stocks });
  await expectCode(() => fleet.command("a", 11), "COMMAND_FAILED");
  await fleet.command("b", 3);
  expect([await fleet.query("a", null), await fleet.query("b", null)]).toEqual([10, 7]);
});
