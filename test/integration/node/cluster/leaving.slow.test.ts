/** `deactivate` first moves a node's replicas and leadership away, or reports why it cannot. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import {
  FLEET_GROUP,
  groupById,
  groupsOfNode,
  isReachable,
} from "../../../../ts/cluster/placement/state.ts";
import { type NodeOptions, RaftKVError, type RaftKVNode } from "../../../../ts/index.ts";
import type { Core } from "../../../../ts/node/core/core.ts";
import {
  freeAddresses,
  QUICK_CLUSTER,
  startCluster,
  waitForActiveNodes,
} from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { cutOff, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const policy = { maxShards: 4, maxKeysPerShard: 1_000_000 };

it("a node leaves and rejoins without losing requests of other nodes", async () => {
  const { nodes } = await startCluster(3);
  const keyspaces = await Promise.all(
    nodes.map(async (node) => {
      await node.kv.init();
      return node.kv.openKeyspace("counts", counterModule, null, policy);
    }),
  );
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  let counted = 0;
  let running = true;
  const counting = (async () => {
    while (running) {
      await keyspaces[1]?.command("key", "add");
      counted++;
    }
  })();
  await first.fleet.deactivate();
  await waitForActiveNodes([second, third], 2);
  await first.fleet.activate("a");
  await first.kv.init();
  await first.kv.openKeyspace("counts", counterModule, null, policy);
  await waitForActiveNodes(nodes, 3);
  running = false;
  await counting;
  expect(counted).toBeGreaterThan(10);
  for (const node of nodes) expect(await node.kv.query("counts", "key", "get")).toBe(counted);
});

it("deactivate fails and the node stays if no other node has bound its code", async () => {
  const { nodes } = await startCluster(2);
  const [first, second] = nodes as [RaftKVNode, RaftKVNode];
  await first.kv.init();
  await second.kv.init();
  await first.kv.openKeyspace("counts", counterModule, null, policy);
  const error = await expectCode(() => first.fleet.deactivate(), "MODULE_NOT_BOUND");
  expect(error.message).toContain("counts_0");
  expect(await first.kv.command("counts", "key", "add")).toBe(1);
  await second.kv.bindKeyspace("counts", counterModule);
  await first.fleet.deactivate();
  expect(await second.kv.query("counts", "key", "get")).toBe(1);
});

it("a node that is deactivated while it joins leaves nothing behind", async () => {
  const { nodes, addresses } = await startCluster(1);
  const [first] = nodes as [RaftKVNode];
  const [listen] = (await freeAddresses(1)) as [string];
  const joining = newNode({ ...QUICK_CLUSTER, listen, seeds: addresses });
  const activated = joining.fleet.activate("b");
  await Promise.all([activated, joining.fleet.deactivate()]);
  await waitForActiveNodes([first], 1);
  await first.kv.init();
  const counts = await first.kv.openKeyspace("counts", counterModule, null, policy);
  expect(await counts.command("key", "add")).toBe(1);
});

it("nodes that all leave at once close, and form the same cluster when reactivated", async () => {
  const addresses = await freeAddresses(3);
  const nodes = addresses.map((listen) =>
    newNode({ ...QUICK_CLUSTER, listen, seeds: addresses, dataDir: scratchDirectory() }),
  );
  const open = () =>
    Promise.all(
      nodes.map(async (node) => {
        await node.fleet.activate("zone");
        await node.kv.init();
        return node.kv.openKeyspace("counts", counterModule, null, policy);
      }),
    );
  const [counts] = await open();
  await waitForActiveNodes(nodes, 3);
  expect(await counts?.command("key", "add")).toBe(1);
  await Promise.all(nodes.map((node) => node.fleet.deactivate()));
  const [again] = await open();
  await waitForActiveNodes(nodes, 3);
  expect(await again?.command("key", "add")).toBe(2);
});

it("a leaving node waits until an unreachable node has been replaced", async () => {
  const { nodes } = await startCluster(3, { nodePurgeFailureTimeWindow: 8_000 }, scratchDirectory);
  for (const node of nodes) {
    await node.kv.init();
    await node.kv.openKeyspace("counts", counterModule, null, policy);
  }
  await waitForPlacement(nodes);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const away = await third.fleet.nodeName();
  const warnings: string[] = [];
  first.kv.events.on("warning", ({ message }) => warnings.push(message));
  await third.close();
  await first.fleet.deactivate();
  expect(warnings).toEqual([expect.stringMatching(`unreachable: ${away}. Restart those nodes`)]);
  // Closing any earlier would have cost the groups their majority.
  expect(await second.kv.command("counts", "key", "add")).toBe(1);
});

it("leaving nodes wait while the only remaining node restarts", async () => {
  const { nodes } = await startCluster(3, {}, scratchDirectory);
  const open = async ({ kv }: RaftKVNode) => {
    await kv.init();
    return kv.openKeyspace("counts", counterModule, null, policy);
  };
  for (const node of nodes) await open(node);
  await waitForPlacement(nodes);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const away = coreOf(third).nodeId;
  await third.close();
  await first.kv.command("counts", "key", "add");
  await eventually(
    "the node to be marked unreachable",
    () => !isReachable(coreOf(first).fleet, away),
  );
  const waits = new Promise((resolve) => first.kv.events.on("warning", resolve));
  const leaving = Promise.all([first.fleet.deactivate(), second.fleet.deactivate()]);
  expect(await Promise.race([waits, leaving])).toMatchObject({ code: "TIMEOUT" });
  await third.fleet.activate("c");
  // The application is slow to call `init`.
  await Promise.race([leaving, sleep(3_000)]);
  const counts = await open(third);
  await leaving;
  expect(await counts.command("key", "add")).toBe(2);
  await eventually("the fleet to drop both", () => coreOf(third).fleet.nodes.size === 1);
});

it("a leaving node closes when the majority is permanently lost", async () => {
  const { nodes } = await startCluster(3, { nodePurgeFailureTimeWindow: 6_000 });
  await waitForPlacement(nodes);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await third.close();
  const leaving = first.fleet.deactivate();
  await eventually("a leaving node", async () => {
    const views = await second.fleet.admin.nodes();
    return views.some(({ state }) => state === "leaving");
  });
  await second.close();
  await leaving;
});

/**
 * Starts three nodes. The first holds the only replica of some keys, and only the other two purge
 * unreachable nodes quickly.
 */
async function withKeys() {
  const seeds = await freeAddresses(3);
  const nodes = seeds.map((listen, at) => {
    const hasty = at > 0 && { nodePurgeFailureTimeWindow: 3_000 };
    return newNode({ ...QUICK_CLUSTER, ...hasty, listen, seeds, dataDir: scratchDirectory() });
  });
  const [first, ...others] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const shards = { minShards: 32, maxShards: 32 };
  await Promise.all(
    nodes.map(async ({ fleet, kv }) => {
      await fleet.activate("zone");
      await kv.init();
      await kv.openKeyspace("counts", counterModule, null, shards, { replicas: 1 });
    }),
  );
  await waitForPlacement(nodes);
  const addAll = () =>
    Promise.all(Array.from({ length: 300 }, (_, at) => others[0].kv.command("counts", at, "add")));
  await addAll();
  const core = coreOf(first);
  const node = core.nodeId;
  const beginToLeave = async () => {
    // The next `deactivate` call joins this one.
    first.fleet.deactivate().catch(() => undefined);
    while (core.fleet.nodes.get(node)?.state !== "leaving") await sleep(0);
  };
  const beLost = async () => {
    cutOff(first, others);
    await eventually("the node's removal from the fleet group", () =>
      groupsOfNode(coreOf(others[0]).fleet, node).every(({ system }) => !system),
    );
    // If the others reached it first, they would readmit it before it learns of its removal.
    for (const other of others) cutOff(other, [first], { hears: true });
    cutOff(first, []);
    await eventually("the node to learn of its removal", () => !core.cluster.isJoined);
    for (const other of others) cutOff(other, []);
  };
  const leftAll = async () => {
    await first.fleet.deactivate();
    expect(new Set(await addAll())).toEqual(new Set([2]));
  };
  return { first, others, node, beginToLeave, beLost, leftAll };
}

it("a node purged while leaving rejoins to hand off its unreplicated data", async () => {
  const { beginToLeave, beLost, leftAll } = await withKeys();
  await beginToLeave();
  await beLost();
  await leftAll();
});

it("a node purged between two attempts to leave hands off its unreplicated data", async () => {
  const { first, beLost, leftAll } = await withKeys();
  const core = coreOf(first);
  const send = core.fleetRequest.bind(core);
  const lost = new RaftKVError("TIMEOUT", "no answer");
  vi.spyOn(core, "fleetRequest").mockImplementationOnce(send).mockRejectedValueOnce(lost);
  await expectCode(() => first.fleet.deactivate(), "TIMEOUT");
  await beLost();
  await leftAll();
});

it("a node purged while announcing its departure hands off its unreplicated data", async () => {
  const { first, beLost, leftAll } = await withKeys();
  const core = coreOf(first);
  const send = core.fleetRequest.bind(core);
  const late = () => beLost().then(() => Promise.reject(core.cluster.fleetUnavailableError()));
  vi.spyOn(core, "fleetRequest").mockImplementationOnce(send).mockImplementationOnce(late);
  await leftAll();
});

it("a leaving node continues to leave if it responds again before the purge completes", async () => {
  const { others, node, beginToLeave, leftAll } = await withKeys();
  await beginToLeave();
  await Promise.all([
    coreOf(others[0]).fleetCommand({ type: "markUnreachable", node, since: 0 }),
    coreOf(others[0]).fleetCommand({ type: "purgeNode", node, window: 0, now: Date.now() }),
  ]);
  await leftAll();
});

/** Deactivates two nodes while the third has not called `init`, and checks their warning. */
async function leavingBeforeInit(options: NodeOptions) {
  const { nodes: others, addresses: seeds } = await startCluster(2, options, scratchDirectory);
  for (const { kv } of others) await kv.init();
  // A node that is there when the directory starts gets a replica of it, even without `init`.
  const [listen] = (await freeAddresses(1)) as [string];
  const dataDir = scratchDirectory();
  const staying = newNode({ ...QUICK_CLUSTER, ...options, dataDir, listen, seeds });
  await staying.fleet.activate("a");
  await waitForPlacement([staying, ...others]);
  const { nodeId, nodeName } = coreOf(staying);
  // With this node reachable, the second request to leave would be rejected.
  await staying.close();
  const all = (holds: (core: Core) => boolean) => () => others.map(coreOf).every(holds);
  await eventually(
    "the node to be marked unreachable",
    all(({ fleet }) => !isReachable(fleet, nodeId)),
  );
  const wanted = `call RaftKV.init() on ${nodeName}`;
  const warning = new Promise((resolve) => {
    for (const { kv } of others)
      kv.events.on("warning", ({ message }) => message.endsWith(wanted) && resolve(wanted));
  });
  const leaving = Promise.all(others.map(({ fleet }) => fleet.deactivate()));
  await eventually(
    "both to leave",
    all(({ cluster }) => cluster.isLeaving),
  );
  await staying.fleet.activate("a");
  expect(await Promise.race([warning, leaving])).toBe(wanted);
  return { staying, leaving };
}

it("leaving nodes wait for the remaining node to call init", async () => {
  const { staying, leaving } = await leavingBeforeInit({});
  await staying.kv.init();
  await leaving;
  const counts = await staying.kv.openKeyspace("counts", counterModule, null, policy);
  expect(await counts.command("key", "add")).toBe(1);
});

it("leaving nodes wait no longer for init than for an unreachable node", async () => {
  const { leaving } = await leavingBeforeInit({ nodePurgeFailureTimeWindow: 15_000 });
  await leaving;
});

it("a deactivate interrupted by close does not end the next activation", async () => {
  const { nodes } = await startCluster(3, { electionTimeout: 2_000 }, scratchDirectory);
  await waitForPlacement(nodes);
  const leaving = Promise.allSettled(nodes.map(({ fleet }) => fleet.deactivate()));
  await waitForActiveNodes(nodes, 0);
  await sleep(100);
  await Promise.all(nodes.map((node) => node.close()));
  await Promise.all([leaving, ...nodes.map(({ fleet }) => fleet.activate("zone"))]);
  expect(nodes.map((node) => coreOf(node).isOpen)).toEqual([true, true, true]);
});

it("a node removed from the fleet group stays open while it is a directory voter", async () => {
  const { nodes } = await startCluster(3, {}, scratchDirectory);
  for (const { kv } of nodes) await kv.init();
  for (const { kv } of nodes) await kv.openKeyspace("counts", counterModule, null, policy);
  await waitForPlacement(nodes);
  const [first, ...others] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const { nodeId, cluster } = coreOf(first);
  const directory = coreOf(first).group(DIRECTORY_NAME)!.id;
  const delays = nodes.map(coreOf).map(({ engine }) => {
    const change = engine.changeMembers.bind(engine);
    const later = () => Promise.reject(new RaftKVError("TIMEOUT", "not yet"));
    const spy = vi.spyOn(engine, "changeMembers");
    return spy.mockImplementation((id, ...rest) =>
      id === directory ? later() : change(id, ...rest),
    );
  });
  const leaving = first.fleet.deactivate();
  const isGoing = () => groupById(coreOf(others[0]).fleet, FLEET_GROUP)!.leaving.includes(nodeId);
  await eventually("the node to start leaving the fleet group", isGoing);
  cutOff(first, others);
  await eventually("the node's removal from the fleet group", () => !isGoing());
  cutOff(first, []);
  await eventually("the node to learn of its removal", () => !cluster.isJoined);
  expect(await Promise.race([leaving, sleep(1_000, "stays")])).toBe("stays");
  for (const delay of delays) delay.mockRestore();
  await leaving;
});

it.each(["kept running", "was restarted"])(
  "the only seed rejoins through a node that %s without it",
  async (how) => {
    const seeds = await freeAddresses(1);
    const optionsAt = (listen = "127.0.0.1:0") => ({
      ...QUICK_CLUSTER,
      listen,
      seeds,
      dataDir: scratchDirectory(),
    });
    const [seed, other] = [newNode(optionsAt(seeds[0])), newNode(optionsAt())];
    for (const { fleet } of [seed, other]) await fleet.activate("zone");
    await seed.fleet.deactivate();
    await seed.close();
    if (how === "was restarted") {
      await other.close();
      await other.fleet.activate("zone");
    }
    await seed.fleet.activate("zone");
    await waitForActiveNodes([seed, other], 2);
  },
);

it("a node does not leave while the only other one with its code is drained", async () => {
  const { nodes } = await startCluster(3);
  const [first, second] = nodes as [RaftKVNode, RaftKVNode];
  for (const { kv } of nodes) await kv.init();
  for (const { kv } of [first, second])
    await kv.openKeyspace("counts", counterModule, null, policy);
  await first.fleet.admin.drain(await second.fleet.nodeName());
  await expectCode(() => first.fleet.deactivate(), "MODULE_NOT_BOUND");
  expect(await second.kv.command("counts", "key", "add")).toBe(1);
});
