/** Applications that bind a keyspace's code late or never. Replicas move only when necessary. */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { RangeTransfer } from "../../../../ts/cluster/resharding/transfer.ts";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { mapModule } from "../support/modules.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { fleetOf, groupsOf, sumModule, waitForPlacement } from "../support/placement.ts";
import { eventually, sleep, waitForShards } from "../support/waiting.ts";

const LARGE = "x".repeat(1_000_000);

async function cluster(count: number, options: NodeOptions = {}) {
  const { nodes } = await startCluster(count, options, scratchDirectory);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  return nodes as [RaftKVNode, RaftKVNode, ...RaftKVNode[]];
}

function open({ kv }: RaftKVNode, shards = 1, replicas = 3) {
  const policy = { minShards: shards, maxShards: shards };
  return kv.openKeyspace("kv", mapModule, null, policy, { replicas });
}

/** Restarts a node without binding any code. */
async function restart({ fleet, kv }: RaftKVNode, zone: string): Promise<void> {
  await fleet.close();
  await fleet.activate(zone);
  await kv.init();
}

/** The nodes that hold no replica of the keyspace's only shard. */
async function nodesWithoutReplica(
  nodes: readonly RaftKVNode[],
  asked: RaftKVNode,
): Promise<RaftKVNode[]> {
  const holders = groupsOf(asked)[0]!.members.map((id) => fleetOf(asked).nodes.get(id)?.name);
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  return nodes.filter((_, at) => !holders.includes(names[at]));
}

it("no replica moves while a restarted node of four has yet to bind its code", async () => {
  const nodes = await cluster(4);
  const [first, second] = nodes;
  await Promise.all(nodes.map((node) => open(node, 4)));
  await waitForShards(first, "kv", 4);
  await waitForPlacement(nodes);
  const before = groupsOf(first);
  // As the only node in its zone, it holds a replica of every shard.
  await restart(second, "b");
  await sleep(1_000);
  await open(second, 4);
  await waitForPlacement(nodes);
  expect(groupsOf(first)).toEqual(before);
});

it.each([
  ["is gone", 3, (node: RaftKVNode) => node.close()],
  ["restarts without it", 3, (node: RaftKVNode) => restart(node, "a")],
  ["restarts without it", 1, (node: RaftKVNode) => restart(node, "a")],
])(
  "a shard moves to a node that binds its code when the only other such node %s (replicas: %i)",
  async (_what, replicas, lose) => {
    const nodes = await cluster(4);
    const [first] = nodes;
    await (await open(first, 1, replicas)).command("key", { set: 1 });
    await waitForPlacement(nodes);
    const [successor] = await nodesWithoutReplica(nodes, first);
    await lose(first);
    const keyspace = await open(successor!, 1, replicas);
    expect(await keyspace.query("key", "get")).toBe(1);
    expect(await keyspace.command("key", { set: 2 })).toBe("ok");
  },
);

it("a lost replica is replaced while no node has the code", async () => {
  const nodes = await cluster(4, { nodePurgeFailureTimeWindow: 1_000 });
  const [first, second] = nodes;
  await (await open(first)).command("key", { set: 1 });
  await waitForPlacement(nodes);
  await first.close();
  await eventually("the node to be purged", () => fleetOf(second).nodes.size === 3);
  expect(groupsOf(second)[0]?.members).toHaveLength(3);
  expect(await (await open(second)).query("key", "get")).toBe(1);
});

it("recoverGroups keeps a shard whose survivors lack the code", async () => {
  const nodes = await cluster(3);
  const [first, second] = nodes;
  await (await open(first)).command("key", { set: 1 });
  await waitForPlacement(nodes);
  const lostNodes = [await first.fleet.nodeName()];
  await first.close();
  const { groups } = await second.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  expect(groups.find(({ group }) => group === "kv_0")?.action).toBe("kept");
  expect(await (await open(second)).query("key", "get")).toBe(1);
});

it("nodes can leave while they hold and lead shards whose code no node has", async () => {
  const nodes = await cluster(3);
  const [first, second, third] = nodes;
  await (await open(first, 1, 1)).command("key", { set: 1 });
  await waitForPlacement(nodes);
  await restart(first, "a");
  await first.fleet.deactivate();
  await second.fleet.deactivate();
  expect(await (await open(third!, 1, 1)).query("key", "get")).toBe(1);
});

it("safeToStop and drain report the groups that depend on the only node with the code", async () => {
  const nodes = await cluster(3);
  const [first, second] = nodes;
  await open(first);
  await waitForPlacement(nodes);
  const { admin } = first.fleet;
  const [only, other] = [await first.fleet.nodeName(), await second.fleet.nodeName()];
  const group = groupsOf(first)[0]!.name;

  const { reasons } = await admin.safeToStop(only);
  expect(reasons).toContainEqual({ group, reason: "no other reachable voter has its code" });
  await eventually("a node safe to stop", async () => (await admin.safeToStop(other)).safe);

  expect((await admin.drain(only, { wait: false })).waitsForCode).toEqual(["keyspace kv"]);
  const add = () => first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
  expect((await expectCode(add, "MODULE_NOT_BOUND")).message).toContain("is drained");
  await open(second);
  expect(await admin.drain(only)).toMatchObject({ done: true, waitsForCode: [] });
});

it("openKeyspace explains the missing leader when only a drained node has the code", async () => {
  const nodes = await cluster(3);
  const [first, second] = nodes;
  await (await open(first)).command("key", { set: 1 });
  await waitForPlacement(nodes);
  const name = await second.fleet.nodeName();
  await second.fleet.admin.drain(name);
  await restart(first, "a");
  expect((await expectCode(() => open(second), "NO_LEADER")).message).toContain("is drained");
  await second.fleet.admin.drain(name, { undo: true });
  expect(await (await open(second)).query("key", "get")).toBe(1);
});

it("a keyspace that no node has open blocks safeToStop only to protect its majority", async () => {
  const nodes = await cluster(3);
  const [first, second] = nodes;
  await open(first);
  await waitForPlacement(nodes);
  await restart(first, "a");
  const name = await first.fleet.nodeName();
  const ask = () => first.fleet.admin.safeToStop(name);
  await eventually("the node to be safe to stop", async () => (await ask()).safe);
  await second.close();
  await eventually("the node to be unsafe to stop", async () =>
    (await ask()).reasons.some(({ group, reason }) => group === "kv_0" && /only 1 of/.test(reason)),
  );
});

it("splits stalled by a keyspace's missing code do not block splits of other keyspaces", async () => {
  const [first, second] = await cluster(3);
  await open(first, 8);
  await waitForShards(first, "kv", 8);
  let resume = () => {};
  const held = new Promise<void>((resolve) => {
    resume = resolve;
  });
  using finish = vi.spyOn(RangeTransfer.prototype, "finish").mockImplementation(async () => {
    await held;
    throw new Error("no leader");
  });
  await first.kv.setKeyspacePolicy("kv", { minShards: 16, maxShards: 16 });
  await eventually("the limit of concurrent splits", () => finish.mock.calls.length >= 7);
  await sleep(500);
  await restart(first, "a");
  finish.mockRestore();
  resume();
  await second.kv.openKeyspace("other", mapModule, null, { minShards: 3, maxShards: 3 });
  await waitForShards(second, "other", 3);
  await open(second, 16);
  await waitForShards(second, "kv", 16);
});

it.each([
  ["is gone", (node: RaftKVNode) => node.close()],
  ["restarts without it", (node: RaftKVNode) => restart(node, "a")],
])("a backup contains all keys when the only node with the code %s", async (_what, lose) => {
  const nodes = await cluster(4);
  const [first, second] = nodes;
  const keys = Array.from({ length: 100 }, (_, at) => at);
  const keyspace = await open(first, 4);
  await waitForPlacement(nodes);
  await Promise.all(keys.map((key) => keyspace.command(`${key}`, { set: key })));
  await lose(first);
  const directory = join(scratchDirectory(), "backup");
  await second.fleet.admin.backup(directory);

  const other = await openNode();
  const restored = await open(other);
  await other.fleet.admin.restore(directory);
  expect(await Promise.all(keys.map((key) => restored.query(`${key}`, "get")))).toEqual(keys);
});

it("a new legacy group does not rely on a node without the code for its majority", async () => {
  setLegacyGroups(true);
  onTestFinished(() => setLegacyGroups(false));
  const nodes = await cluster(3);
  const [first, second] = nodes;
  await waitForPlacement(nodes);
  for (const { fleet } of [first, second]) await fleet.bindGroupModule("sum", sumModule);
  const { controller } = coreOf(first);
  await second.close();
  await eventually("the node to be unreachable", () => controller.unreachableNodes().size === 1);
  const added = first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
  await eventually("the group to wait for voters", () => controller.initialVoters.isWaiting);
  expect(groupsOf(first)).toEqual([]);
  await nodes[2]!.fleet.bindGroupModule("sum", sumModule);
  await added;
  expect(await first.fleet.command("sum", "add")).toBe(1);
});

it("a drained node can add a group whose code another node is about to bind", async () => {
  const nodes = await cluster(2);
  const [first, second] = nodes;
  await first.fleet.admin.drain(await first.fleet.nodeName());
  await restart(second, "b");
  await Promise.all([
    first.fleet.addConsensusGroup("sum", 3, { module: sumModule }),
    sleep(300).then(() => second.fleet.bindGroupModule("sum", sumModule)),
  ]);
  expect(await first.fleet.command("sum", "add")).toBe(1);
});

/** Starts three nodes. `first` has the keyspace's code and `bare` does not. */
async function withBareNode() {
  const nodes = await cluster(3);
  const [first, bare] = nodes;
  const keyspace = await open(first);
  await waitForPlacement(nodes);
  const warnings: string[] = [];
  bare.kv.events.on("warning", ({ code }) => warnings.push(code));
  /** Writes enough data to trigger a snapshot. */
  const fill = async () => {
    for (let key = 0; key < 12; key++) await keyspace.command(`${key}`, { set: LARGE });
  };
  return { first, bare, warnings, fill };
}

function snapshotsOf(node: RaftKVNode): string {
  return join(coreOf(node).settings.dataDir, "snapshots");
}

/** Restarts a node with a corrupted snapshot of the shard. */
async function damage(node: RaftKVNode, zone: string): Promise<void> {
  const folder = snapshotsOf(node);
  await eventually("a snapshot", () => coreOf(node).engine.statistics().snapshots > 0);
  await node.fleet.close();
  for (const file of readdirSync(folder).map((name) => join(folder, name))) {
    const bytes = readFileSync(file);
    bytes.subarray(500_000, 600_000).fill(1);
    writeFileSync(file, bytes);
  }
  await restart(node, zone);
}

it("a corrupted replica is reported and repaired on a node without the code", async () => {
  const { first, bare, warnings, fill } = await withBareNode();
  await fill();
  await damage(bare, "b");
  await eventually("the warning", () => warnings.includes("DATA_CORRUPTED"));
  const { id } = groupsOf(bare)[0]!;
  await eventually(
    "the replica to be rebuilt",
    () => !coreOf(bare).host.unbound.isInQuarantine(id),
  );
  await eventually(
    "a snapshot of the rebuilt replica",
    () => coreOf(bare).engine.damaged(id) === null,
  );
  expect((await first.fleet.admin.verify()).verified).toBe(true);
});

it("the only node with the code repairs a corrupted shard from nodes without it", async () => {
  const { first, fill } = await withBareNode();
  await fill();
  const codes: string[] = [];
  first.kv.events.on("warning", ({ code }) => codes.push(code));
  await damage(first, "a");
  const keyspace = await open(first);
  await eventually("the warning", () => codes.includes("DATA_CORRUPTED"));
  for (let key = 0; key < 12; key++) {
    expect((await keyspace.query(`${key}`, "get", { retry: 20 })) === LARGE).toBe(true);
  }
  expect(await keyspace.command("key", { set: 1 })).toBe("ok");
});

it("an in-memory keyspace recovers from a node without the code when the others restart together", async () => {
  const nodes = await cluster(3);
  const workers = nodes.slice(0, 2);
  const inMemory = ({ kv }: RaftKVNode) =>
    kv.openKeyspace("kv", mapModule, null, { maxShards: 1 }, { durability: "memory" });
  const [keyspace] = await Promise.all(workers.map(inMemory));
  await keyspace?.command("key", { set: 1 });
  await waitForPlacement(nodes);
  await eventually("equal replicas", async () => (await nodes[0].fleet.admin.verify()).verified);
  await Promise.all(workers.map(({ fleet }) => fleet.close()));
  await Promise.all(workers.map((node, at) => restart(node, "ab"[at]!)));
  expect(await (await inMemory(nodes[0])).query("key", "get", { retry: 20 })).toBe(1);
});

it("snapshot write failures are reported on a node without the code", async () => {
  const { first, bare, warnings, fill } = await withBareNode();
  const [{ admin }, snapshots] = [first.fleet, snapshotsOf(bare)];
  const isReported = async () =>
    /no snapshot of group kv_0/.test((await admin.status()).problems.join());
  rmSync(snapshots, { recursive: true });
  await fill();
  await eventually("a problem", isReported);
  expect(warnings).toEqual(["STORAGE_FAILED"]);
  mkdirSync(snapshots);
  await eventually("the problem to clear", async () => !(await isReported()));
});

it("status warns when a keyspace's code is bound in only one zone", async () => {
  const nodes = await cluster(4);
  const { admin } = nodes[0].fleet;
  // Both are in zone "a".
  for (const at of [0, 3]) await open(nodes[at]!);
  await waitForPlacement(nodes);
  expect((await admin.status()).warnings).toEqual([
    "keyspace kv would be unavailable without zone a: bind its code on a node in each zone",
  ]);
  for (const at of [1, 2]) await open(nodes[at]!);
  await eventually("no warning", async () => (await admin.status()).warnings.length === 0);
});

it("calls wait for a node with the code when the only replica's node lacks it", async () => {
  const nodes = await cluster(2);
  await Promise.all(nodes.map((node) => open(node, 1, 1)));
  await Promise.all(nodes.map(({ fleet }) => fleet.bindGroupModule("sum", sumModule)));
  await nodes[0].fleet.addConsensusGroup("sum", 1, { module: sumModule });
  const patient = { retry: 30 };
  const calls = {
    kv_0: ({ kv }: RaftKVNode) => [
      kv.command("kv", "key", { set: 1 }, patient),
      kv.query("kv", "other", "get", patient),
    ],
    sum: ({ fleet }: RaftKVNode) => [
      fleet.command("sum", "add", patient),
      fleet.query("sum", "get", patient),
    ],
  };
  for (const [name, call] of Object.entries(calls)) {
    await waitForPlacement(nodes);
    const [id] = fleetOf(nodes[0]).groups.get(name)?.members ?? [];
    const holder = nodes.find((node) => coreOf(node).nodeId === id) as RaftKVNode;
    await restart(holder, "a");
    await expect(Promise.all(call(holder))).resolves.toHaveLength(2);
    await open(holder, 1, 1);
    await holder.fleet.bindGroupModule("sum", sumModule);
  }
});
