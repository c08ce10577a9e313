/** `RaftFleet.close()`, which an application calls before a restart. */
import { afterEach, expect, it } from "vitest";
import { configure, RaftFleet, RaftKV, type RaftKVNode } from "../../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";

failOnUnhandledErrors();
const policy = { maxShards: 1 };

afterEach(() => RaftFleet.close());

/** Starts three nodes with data directories and the keyspace "counts". */
async function startCounting() {
  const addresses = await freeAddresses(3);
  const options = addresses.map((listen) => ({
    ...{ ...QUICK_CLUSTER, listen, seeds: addresses },
    dataDir: scratchDirectory(),
  }));
  const nodes = options.map(newNode) as [RaftKVNode, RaftKVNode, RaftKVNode];
  await Promise.all(nodes.map(({ fleet }, at) => fleet.activate(`zone-${at}`)));
  for (const { kv } of nodes) {
    await kv.init();
    await kv.openKeyspace("counts", counterModule, null, policy);
  }
  await waitForPlacement(nodes);
  return nodes;
}

it("the default node can be closed and activated again", async () => {
  await configure({ logger: null, dataDir: scratchDirectory() });
  await RaftFleet.close();
  for (let count = 1; count <= 2; count++) {
    await RaftFleet.activate("zone");
    await RaftKV.init();
    const counts = await RaftKV.openKeyspace("counts", counterModule, null, policy);
    expect(await counts.command("key", "add")).toBe(count);
    await Promise.all([RaftFleet.close(), RaftFleet.close()]);
    await RaftFleet.close();
    await expectCode(() => counts.command("key", "add"), "NOT_ACTIVE");
    await expectCode(() => RaftFleet.activeNodes(), "NOT_ACTIVE");
    await expectCode(() => RaftFleet.deactivate(), "NOT_ACTIVE");
  }
});

it("calls fail with a typed error as soon as close is called", async () => {
  const { fleet, kv } = await openNode();
  const counts = await kv.openKeyspace("counts", counterModule, null, policy);
  const closing = fleet.close();
  await expectCode(() => counts.command("key", "add"), "CLOSED");
  // On a busy machine this call yields to the event loop, and `close` may finish meanwhile.
  await expectCode(() => fleet.activeNodes(), "CLOSED", "NOT_ACTIVE");
  await closing;
});

it("close ends an activation in progress, even one that waits for seeds", async () => {
  const node = newNode();
  await Promise.all([node.fleet.activate("zone"), node.fleet.close(), node.fleet.close()]);
  await expectCode(() => node.fleet.nodeName(), "NOT_ACTIVE");
  const [listen, silent] = (await freeAddresses(2)) as [string, string];
  const waits = newNode({ listen, seeds: [silent] });
  const activated = expectCode(() => waits.fleet.activate("zone"), "CLOSED");
  await waits.fleet.close();
  await activated;
  await expectCode(() => waits.fleet.nodeName(), "NOT_ACTIVE");
});

it("close transfers leadership and keeps the node's membership", async () => {
  const nodes = await startCounting();
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  const leader = await nodes[0].fleet.whereisLeader("counts_0");
  const closed = nodes[names.indexOf(leader as string)] as RaftKVNode;
  const other = nodes.find((node) => node !== closed) as RaftKVNode;
  expect(await closed.kv.command("counts", "key", "add")).toBe(1);
  await closed.fleet.close();
  expect(await other.kv.command("counts", "key", "add")).toBe(2);
  const active = Object.values(await other.fleet.activeNodes()).flat();
  expect(active.sort()).toEqual([...names].sort());
  await closed.fleet.activate("zone-0");
  expect(await closed.fleet.nodeName()).toBe(leader);
});

it("close ends a deactivate in progress", async () => {
  const [node, other] = await startCounting();
  const name = await node.fleet.nodeName();
  const left = node.fleet.deactivate().then(
    () => "left",
    ({ code }) => code,
  );
  await node.fleet.close();
  expect(["left", "CLOSED"]).toContain(await left);
  await expectCode(() => node.kv.command("counts", "key", "add"), "NOT_ACTIVE");
  expect(await other.kv.command("counts", "key", "add")).toBe(1);
  await node.fleet.activate("zone-0");
  expect(await node.fleet.nodeName()).toBe(name);
});
