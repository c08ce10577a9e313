/**
 * Recovery from a lost majority when one survivor replaced the other and neither knows of the
 * other.
 */
import { expect, it, vi } from "vitest";
import { pause } from "../../../../ts/base/flow/deadline.ts";
import { PeerDiscovery } from "../../../../ts/cluster/membership/discovery.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { addGroups, groupsOf, sumModule, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const [FORMER, REPLACEMENT] = [2, 3];

/** Prepares five nodes that are started by index. The first three are the seeds. */
async function machines() {
  const addresses = await freeAddresses(5);
  const directories = addresses.map(() => scratchDirectory());
  const start = (at: number, seeds = [0, 1, FORMER]) => {
    const node = newNode({
      ...QUICK_CLUSTER,
      listen: addresses[at],
      dataDir: directories[at],
      seeds: addresses.filter((_, seed) => seeds.includes(seed)),
      nodePurgeFailureTimeWindow: 1_000,
      logger: null,
    });
    const active = node.fleet
      .bindGroupModule("sum", sumModule)
      .then(() => node.fleet.activate(`zone ${at}`));
    active.catch(() => {});
    return { node, active };
  };
  const started = async (at: number, seeds?: number[]) => {
    const { node, active } = start(at, seeds);
    await active;
    return node;
  };
  return { addresses, start, started };
}

/** Closes nodes permanently. Returns a function that runs recovery on a survivor. */
async function lose(nodes: readonly RaftKVNode[]) {
  const lostNodes = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  await Promise.all(nodes.map((node) => node.close()));
  return ({ fleet }: RaftKVNode) =>
    eventually("an open directory", () =>
      fleet.recoverGroups({ lostNodes, acceptDataLoss: true }).catch((error) => {
        if (error.code !== "NOT_ACTIVE") throw error;
      }),
    );
}

/**
 * One of three nodes stops at sum 1. Its replacement reaches sum 2, then the other two are lost.
 */
async function disaster() {
  const { addresses, start, started } = await machines();
  const [one, two, former] = await Promise.all([started(0), started(1), started(FORMER)]);
  await addGroups([one, two, former], ["sum"]);
  await waitForPlacement([one, two, former]);
  await add(former, 1);
  await former.close();
  const replacement = await started(REPLACEMENT);
  await waitForPlacement([one, two, replacement]);
  await add(replacement, 2);
  const recover = await lose([one, two]);
  const isListening = (at: number) =>
    eventually("an answer", () =>
      coreOf(replacement)
        .calls.callAddress(addresses[at] ?? "", { type: "status" }, 1_000)
        .catch(() => {}),
    );
  return { replacement, start, started, recover, isListening };
}

async function add({ fleet }: RaftKVNode, sum: number): Promise<void> {
  expect(await fleet.command("sum", "add")).toBe(sum);
  await eventually(
    "the local replica to catch up",
    async () => (await fleet.queryNonLeader("sum", "get")) === sum,
  );
}

it.each(["former", "replacement"])(
  "recovery started on the %s node loses nothing and both survivors serve",
  async (asked) => {
    const { replacement, start, recover, isListening } = await disaster();
    const { node, active } = start(FORMER);
    if (asked === "replacement") await isListening(FORMER);
    await recover(asked === "replacement" ? replacement : node);
    await active;
    await waitForPlacement([node, replacement]);
    await add(node, 3);
  },
);

it("the replaced node can rejoin after a recovery", async () => {
  const { replacement, started, recover } = await disaster();
  await recover(replacement);
  const former = await started(FORMER, [REPLACEMENT]);
  await waitForPlacement([former, replacement]);
  await add(former, 3);
});

it("a replacement that was down during recovery is rejected and keeps its data", async () => {
  const { replacement, start, recover } = await disaster();
  await replacement.close();
  const { node: former, active } = start(FORMER);
  await recover(former);
  await active;
  const late = start(REPLACEMENT);
  const { message } = await expectCode(() => late.active, "CLUSTER_MISMATCH");
  expect(message).toContain("was recovered without this node");
  expect(await former.fleet.query("sum", "get")).toBe(1);
  await Promise.all([late.node.close(), former.close()]);
  const alone = start(REPLACEMENT);
  await recover(alone.node);
  await alone.active;
  await add(alone.node, 3);
});

it("recovery waits for a replacement that is still opening its logs", async () => {
  const { replacement, start, recover } = await disaster();
  await replacement.close();
  const former = start(FORMER);
  await pause(1_000);
  const { status } = PeerDiscovery.prototype;
  const due = pause(7_000);
  using _ = vi.spyOn(PeerDiscovery.prototype, "status").mockImplementation(async function (
    this: PeerDiscovery,
    ...given
  ) {
    return (await Promise.all([status.apply(this, given), due]))[0];
  });
  const late = start(REPLACEMENT);
  await recover(former.node);
  await Promise.all([former.active, late.active]);
  await add(late.node, 3);
});

it("a group recovers from a replaced replica and grows onto a node it had since left", async () => {
  const { start, started } = await machines();
  const nodes = await Promise.all([0, 1, 2, 3, 4].map((at) => started(at)));
  await addGroups(nodes, ["sum"]);
  await waitForPlacement(nodes);
  const holds = (node: RaftKVNode) => groupsOf(node)[0]?.members.includes(coreOf(node).nodeId);
  const at = nodes.findIndex(holds);
  const [former] = nodes.splice(at, 1) as [RaftKVNode];
  const witness = nodes.find(holds) as RaftKVNode;
  await add(former, 1);
  await former.close();
  for (let sum = 2; sum < 20; sum++) await add(witness, sum);
  await waitForPlacement(nodes);
  const name = await witness.fleet.nodeName();
  await witness.fleet.admin.drain(name);
  await waitForPlacement(nodes);
  const recover = await lose(nodes.filter(holds));
  const { node, active } = start(at, [0, 1, 2, 3, 4]);
  // The node has now learned of its removal and has no fleet replica.
  await new Promise((resolve) => node.kv.events.once("warning", resolve));
  expect((await recover(node))?.groups).toContainEqual(
    expect.objectContaining({ group: "sum", action: "recovered" }),
  );
  await active;
  await witness.fleet.admin.drain(name, { undo: true });
  await waitForPlacement([witness, node]);
  await add(witness, 2);
});
