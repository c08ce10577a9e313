import { expect, it } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { QUICK_CLUSTER, startCluster } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { addGroups, sumModule, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

async function join(seeds: string[], options: NodeOptions = {}): Promise<RaftKVNode> {
  const node = newNode({ ...QUICK_CLUSTER, listen: "127.0.0.1:0", seeds, ...options });
  await node.fleet.bindGroupModule("sum", sumModule);
  await node.fleet.activate("new");
  return node;
}

async function viewOf({ fleet }: RaftKVNode) {
  const own = await fleet.nodeName();
  return (await fleet.admin.nodes()).find(({ name }) => name === own);
}

it("nodes on probation are reported and get replicas only after it ends", async () => {
  const { nodes, addresses } = await startCluster(3);
  await addGroups(nodes, ["sum"]);
  const waiting = await join(addresses, { nodeProbationPeriod: 600_000 });
  const brief = await Promise.all([1, 2].map(() => join(addresses, { nodeProbationPeriod: 300 })));
  for (const node of brief) {
    await eventually(
      "the node to become a voter",
      async () => ((await viewOf(node))?.voters ?? 0) > 0,
    );
    expect(await viewOf(node)).toMatchObject({ onProbation: false });
  }
  await waitForPlacement([...nodes, ...brief, waiting]);
  expect(await viewOf(waiting)).toMatchObject({ state: "active", onProbation: true, voters: 0 });
  expect(await waiting.fleet.command("sum", "add")).toBe(1);
});

it("the data of the only disk never moves to a diskless node, and errors explain why", async () => {
  const dataDir = scratchDirectory();
  const { nodes, addresses } = await startCluster(1, { dataDir });
  const [disk] = nodes as [RaftKVNode];
  await addGroups(nodes, ["sum"]);
  const diskless = await join(addresses);
  for (const node of [disk, diskless]) await node.kv.init();
  expect(await diskless.fleet.command("sum", "add")).toBe(1);
  const { admin } = disk.fleet;
  expect((await admin.status()).warnings.join()).toContain("at most 1 of its 3 replicas on disk");
  await expectCode(async () => admin.drain(await disk.fleet.nodeName()), "INVALID_ARGUMENT");

  const unused = () => expect.unreachable();
  const module = { command: unused, query: unused };
  const open = (options = {}) =>
    diskless.kv.openKeyspace("own", module, null, { maxShards: 1 }, options);
  const add = () => diskless.fleet.addConsensusGroup("other", 1, { module: sumModule });
  const errors = await Promise.all([open, add].map((call) => expectCode(call, "MODULE_NOT_BOUND")));
  for (const { message } of errors) expect(message).toContain("no node with a disk has its code");
  await open({ durability: "memory" });

  await disk.fleet.deactivate();
  const reopened = await join(addresses, { dataDir, listen: addresses[0] });
  expect(await reopened.fleet.query("sum", "get", { retry: 20 })).toBe(1);
});
