/**
 * A node that has left its cluster keeps forwarding its application's calls to the remaining nodes.
 */
import { fileURLToPath } from "node:url";
import { expect, it } from "vitest";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import { FLEET_GROUP } from "../../../../ts/cluster/placement/state.ts";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import {
  freeAddresses,
  QUICK_CLUSTER,
  startCluster,
  waitForActiveNodes,
} from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule, sequenceModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { addGroups, waitForPlacement } from "../support/placement.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually, waitForShards } from "../support/waiting.ts";

failOnUnhandledErrors();
const policy = { maxShards: 1 };

async function openCounts(node: RaftKVNode) {
  await node.kv.init();
  return node.kv.openKeyspace("counts", counterModule, null, policy);
}

/** Starts nodes that have all opened the keyspace "counts". */
async function startCounting(count: number, options: NodeOptions = {}) {
  const { nodes, addresses } = await startCluster(count, options);
  for (const node of nodes) await openCounts(node);
  await waitForPlacement(nodes);
  return { nodes: nodes as [RaftKVNode, RaftKVNode, ...RaftKVNode[]], addresses };
}

/** Deactivates nodes so that none knows of the others' departure when it announces its own. */
async function leaveTogether(nodes: readonly RaftKVNode[]): Promise<void> {
  let missing = nodes.length;
  for (const core of nodes.map(coreOf)) {
    const send = core.fleetCommand.bind(core);
    core.fleetCommand = async (...given) => {
      if (given[0].type === "leaveNode" && --missing > 0)
        await eventually("all nodes to start leaving", () => missing === 0);
      return send(...given);
    };
  }
  await Promise.all(nodes.map(({ fleet }) => fleet.deactivate()));
}

it("every call succeeds while its node leaves and afterwards", async () => {
  const { nodes } = await startCounting(3);
  const [first, second] = nodes;
  const counted = new Array<number>(20).fill(0);
  let running = true;
  const count = async (_: unknown, key: number) => {
    while (running) {
      expect(await first.kv.command("counts", key, "add")).toBe(++(counted[key] as number));
      expect(await first.kv.query("counts", key, "get")).toBe(counted[key]);
    }
  };
  const counting = Promise.all(counted.map(count));
  await first.fleet.deactivate();
  const [atLeaving = 0] = counted;
  await eventually("calls after it has left", () => (counted[0] ?? 0) > atLeaving + 10);
  running = false;
  await counting;
  for (const [key, value] of counted.entries()) {
    expect(await second.kv.query("counts", key, "get")).toBe(value);
  }
});

it("a leaving node reads its own policy changes after losing its directory replica", async () => {
  const { nodes } = await startCounting(3);
  const [leaving] = nodes;
  const core = coreOf(leaving);
  const directory = core.group(DIRECTORY_NAME)?.id as number;
  let mayGo = false;
  for (const { engine } of nodes.map(coreOf)) {
    const change = engine.changeMembers.bind(engine);
    engine.changeMembers = (group, ...rest) =>
      mayGo || group !== FLEET_GROUP
        ? change(group, ...rest)
        : Promise.reject(new Error("not yet"));
  }
  const left = leaving.fleet.deactivate();
  await eventually(
    "the directory replica to be removed",
    () => core.host.replica(directory) === undefined,
  );
  for (const maxShards of [2, 3, 4]) {
    await leaving.kv.setKeyspacePolicy("counts", { maxShards });
    expect(await leaving.kv.getKeyspacePolicy("counts")).toMatchObject({ maxShards });
  }
  mayGo = true;
  await left;
});

it("commands keep call order per key while their node and others leave", async () => {
  const { nodes } = await startCluster(4);
  for (const node of nodes) {
    await node.kv.init();
    await node.kv.openKeyspace("numbers", sequenceModule, null, policy);
  }
  await waitForPlacement(nodes);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const callers = [first, third];
  const calls: Promise<number>[] = [];
  let [running, count] = [true, 0];
  const calling = (async () => {
    for (; running; count++) {
      for (const [key, node] of callers.entries()) {
        calls.push(node.kv.command("numbers", key, count) as Promise<number>);
      }
      await new Promise((resolve) => setImmediate(resolve));
    }
  })();
  await second.fleet.deactivate();
  await first.fleet.deactivate();
  running = false;
  await calling;
  await Promise.all(calls);
  for (const key of callers.keys()) {
    expect(await third.kv.query("numbers", key, "get")).toEqual({ next: count, firstWrong: null });
  }
});

it.each([{}, { replicas: 1 }, { durability: "memory" } as const])(
  "a keyspace keeps its majority when all nodes with its code leave at once: %j",
  async (options) => {
    const { nodes } = await startCounting(3);
    const [staying, ...workers] = nodes;
    const many = { minShards: 16, maxShards: 16 };
    for (const { kv } of workers) await kv.openKeyspace("work", counterModule, null, many, options);
    await waitForPlacement(nodes);
    await workers[0].kv.command("work", "key", "add");
    await leaveTogether(workers);
    const work = await staying.kv.openKeyspace("work", counterModule, null, many, options);
    for (const { members } of await staying.kv.shards("work")) expect(members).toHaveLength(1);
    expect(await work.query("key", "get")).toBe(1);
    for (const [at, { kv }] of nodes.entries()) {
      expect(await kv.command("counts", "key", "add")).toBe(at + 1);
    }
  },
);

it("leaving nodes hand off other groups and keep forwarding when one group cannot be moved", async () => {
  // This window also limits their wait for the remaining node's `init`.
  const { nodes } = await startCluster(3, { nodePurgeFailureTimeWindow: 5_000 });
  const workers = nodes.slice(1);
  // The directory runs its code on every member.
  for (const { kv } of workers) await kv.init();
  const names = Array.from({ length: 16 }, (_, at) => `sum${at}`);
  await addGroups(nodes, names);
  await waitForPlacement(nodes);
  await leaveTogether(workers);
  for (const name of names) {
    for (const [at, { fleet }] of nodes.entries())
      expect(await fleet.command(name, "add")).toBe(at + 1);
  }
  await addGroups(nodes.slice(0, 1), ["later"]);
});

it("a leaving node finds shards that split after it stopped following the directory", async () => {
  const [first, second] = (await startCounting(2)).nodes;
  const keys = Array.from({ length: 20 }, (_, key) => key);
  const add = () => Promise.all(keys.map((key) => first.kv.command("counts", key, "add")));
  await add();
  const { leaving } = coreOf(first).cluster;
  const leave = leaving.leave.bind(leaving);
  leaving.leave = async (...given) => {
    await leave(...given);
    await second.kv.setKeyspacePolicy("counts", { minShards: 4, maxShards: 4 });
    await waitForShards(second, "counts", 4);
    await add();
  };
  await first.fleet.deactivate();
  expect(await add()).toEqual(keys.map(() => 3));
});

it("a departed node forwards group commands and queries until closed, and rejects management calls", async () => {
  const { nodes } = await startCounting(2);
  await addGroups(nodes, ["sum"]);
  const [first] = nodes;
  expect(await first.fleet.command("sum", "add")).toBe(1);
  await first.fleet.deactivate();
  expect(await first.fleet.command("sum", "add")).toBe(2);
  expect(await first.fleet.query("sum", "get")).toBe(2);
  expect(await first.fleet.queryNonLeader("sum", "get")).toBe(2);
  await expectCode(() => first.fleet.deactivate(), "NOT_ACTIVE");
  await expectCode(() => first.fleet.activeNodes(), "NOT_ACTIVE");
  await expectCode(() => first.kv.listKeyspaces(), "NOT_ACTIVE");
  await expectCode(() => openCounts(first), "NOT_ACTIVE");
  await first.close();
  await expectCode(() => first.fleet.command("sum", "add"), "NOT_ACTIVE");
  await expectCode(() => first.kv.command("counts", "key", "add"), "NOT_ACTIVE");
  await first.close();
});

it("a departed node still authenticates with its TLS certificate", async () => {
  const file = (name: string) =>
    fileURLToPath(new URL(`../support/certificates/cluster-${name}`, import.meta.url));
  const tls = { ca: file("ca.pem"), cert: file("node.pem"), key: file("node.key") };
  const { nodes } = await startCounting(2, { tls });
  await nodes[0].fleet.deactivate();
  expect(await nodes[0].kv.command("counts", "key", "add")).toBe(1);
});

it("a departed node releases its data directory to another node and keeps forwarding", async () => {
  const addresses = await freeAddresses(2);
  const dataDir = scratchDirectory();
  const options = { ...QUICK_CLUSTER, seeds: addresses };
  const [first, second] = [
    newNode({ ...options, listen: addresses[0], dataDir }),
    newNode({ ...options, listen: addresses[1] }),
  ];
  await Promise.all([first.fleet.activate("a"), second.fleet.activate("b")]);
  for (const node of [first, second]) await openCounts(node);
  await waitForPlacement([first, second]);
  const name = await first.fleet.nodeName();
  await first.fleet.deactivate();
  const again = newNode({ ...options, listen: addresses[0], dataDir });
  await again.fleet.activate("a");
  expect(await again.fleet.nodeName()).toBe(name);
  const counts = await openCounts(again);
  await waitForActiveNodes([second, again], 2);
  expect(await first.kv.command("counts", "key", "add")).toBe(1);
  expect(await counts.command("key", "add")).toBe(2);
  expect(await first.kv.query("counts", "key", "get")).toBe(2);
});

it("in-flight calls complete when a departed node is reactivated with different options", async () => {
  const { nodes, addresses } = await startCounting(2);
  const [first, second] = nodes;
  await first.fleet.deactivate();
  const calls = Array.from({ length: 50 }, () => first.kv.command("counts", "key", "add"));
  const [listen] = (await freeAddresses(1)) as [string];
  await first.fleet.activate("c", { listen, seeds: addresses });
  expect((await Promise.all(calls)).at(-1)).toBe(50);
  expect(first.options.listen).toBe(listen);
  const counts = await openCounts(first);
  await waitForActiveNodes([first, second], 2);
  expect(await counts.command("key", "add")).toBe(51);
});

it("a departed node discovers new shards and new nodes", async () => {
  const { nodes, addresses } = await startCounting(2);
  const [first, second] = nodes;
  await first.fleet.deactivate();
  const [listen] = (await freeAddresses(1)) as [string];
  const third = newNode({ ...QUICK_CLUSTER, listen, seeds: addresses });
  await third.fleet.activate("c");
  await openCounts(third);
  await waitForPlacement([second, third]);
  const keys = Array.from({ length: 50 }, (_, key) => key);
  await Promise.all(keys.map((key) => second.kv.command("counts", key, "add")));
  await second.kv.setKeyspacePolicy("counts", { maxShards: 4, maxKeysPerShard: 10 });
  await waitForShards(second, "counts", 4);
  await Promise.all(keys.map((key) => first.kv.command("counts", key, "add")));
  await second.fleet.deactivate();
  for (const key of keys) expect(await first.kv.query("counts", key, "get")).toBe(2);
});

it("a departed node falls back to the seeds when all nodes it knew are gone", async () => {
  const [own, founder, later] = (await freeAddresses(3)) as [string, string, string];
  const open = async (listen: string, seeds: readonly string[]) => {
    const node = newNode({ ...QUICK_CLUSTER, listen, seeds });
    await node.fleet.activate("zone");
    await openCounts(node);
    return node;
  };
  const known = await open(founder, [founder]);
  const leaves = await open(own, [founder, later]);
  expect(await leaves.kv.command("counts", "key", "add")).toBe(1);
  await leaves.fleet.deactivate();
  const stays = await open(later, [founder]);
  await known.fleet.deactivate();
  await waitForActiveNodes([stays], 1);
  await known.close();
  expect(await leaves.kv.command("counts", "key", "add")).toBe(2);
});

it("closing a departed node ends its unanswered calls", async () => {
  const { nodes } = await startCounting(2);
  const [first, second] = nodes;
  await first.fleet.deactivate();
  await second.close();
  const calling = first.kv.command("counts", "key", "add", { timeout: 600_000 });
  const called = expectCode(() => calling, "CLOSED");
  const activated = first.fleet.activate("zone").catch(() => undefined);
  await first.close();
  await called;
  await first.close();
  await activated;
});
