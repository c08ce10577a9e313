/** Detection and repair of divergent replicas of a native shard. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode, ReplicaDivergence, ValuePerKey } from "../../../../ts/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const numbers: ValuePerKey<number, number, number, null, null, number> = {
  command: (_before, _size, _key, value) => [null, 1, value, 1],
  query: (value) => [value, 1],
};

const texts: ValuePerKey<string, number, number, null, null, number> = {
  command: (_before, _size, key, length) => [null, 1, `${key}`.padEnd(length, "."), 1],
  query: (text) => [text.length, 1],
};

function engineOf(node: RaftKVNode) {
  return coreOf(node).engine;
}

async function rolesIn(nodes: readonly RaftKVNode[]) {
  const group = coreOf(nodes[0] as RaftKVNode).group("kv_0")?.id as number;
  const leads = (node: RaftKVNode) => coreOf(node).host.replica(group)?.leading;
  const leader = await eventually("a leader", () => nodes.find(leads));
  return { group, leader, follower: nodes.find((node) => node !== leader) as RaftKVNode };
}

/** Gives a node's replica the state that the leader had before. */
async function damage(node: RaftKVNode, group: number, former: readonly Uint8Array[]) {
  const since = engineOf(node).beginRebuild(group) as number;
  expect(await rebuild(node, group, since, former)).toBe(true);
}

async function rebuild(
  node: RaftKVNode,
  group: number,
  index: number,
  pieces: readonly Uint8Array[],
) {
  const engine = engineOf(node);
  for (const [at, piece] of pieces.entries()) await engine.addToRebuild(group, piece, at === 0);
  return engine.rebuildShard(group, index);
}

function piecesOf(node: RaftKVNode, group: number): Uint8Array[] {
  const state = engineOf(node).shardState(group);
  const pieces: Uint8Array[] = [];
  for (let piece = state?.next(); piece != null; piece = state?.next()) pieces.push(piece);
  return pieces;
}

it("a divergent follower is detected, reported and rebuilt while commands continue", async () => {
  const { nodes } = await startCluster(3, { replicaCheckInterval: 50 });
  const [first] = nodes as [RaftKVNode];
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await node.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const divergences: ReplicaDivergence[] = [];
  for (const node of nodes)
    node.kv.events.on("replicaDivergence", (event) => divergences.push(event));

  for (let key = 0; key < 500; key++) await first.kv.command("kv", key, key);
  const { group, leader, follower } = await rolesIn(nodes);
  expect((await first.fleet.admin.verify()).verified).toBe(true);
  expect(divergences).toEqual([]);

  const former = piecesOf(leader, group);
  await first.kv.command("kv", 7, -7);
  await eventually("the follower to have it", async () => {
    return (await follower.kv.query("kv", 7, null, { consistency: "stale" })) === -7;
  });
  await damage(follower, group, former);
  let isRunning = true;
  const commands = (async () => {
    for (let value = 0; isRunning; value++) await first.kv.command("kv", 1_000, value);
    return first.kv.query("kv", 1_000, null);
  })();
  await eventually("both divergence events", () => divergences.length >= 2);
  await eventually("the follower to serve again", async () => {
    const isWhole = coreOf(follower).host.replica(group)?.whole === true;
    return isWhole && (await follower.kv.query("kv", 7, null, { consistency: "stale" })) === -7;
  });
  isRunning = false;
  const last = await commands;
  const name = await follower.fleet.nodeName();
  for (const event of divergences) expect(event).toMatchObject({ keyspace: "kv", node: name });
  expect((await first.fleet.admin.verify()).verified).toBe(true);
  expect(await follower.kv.query("kv", 1_000, null, { consistency: "stale" })).toBe(last);
});

it.each([false, true])(
  "the leader is rebuilt if both followers agree against it (one late: %s)",
  async (isLate) => {
    const { nodes } = await startCluster(3, { replicaCheckInterval: 1_000 });
    await Promise.all(nodes.map((node) => node.kv.init()));
    for (const node of nodes) await node.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
    await waitForPlacement(nodes);
    const { group, leader, follower } = await rolesIn(nodes);
    const wrong = new Set<string>();
    for (const node of nodes) node.kv.events.on("replicaDivergence", ({ node }) => wrong.add(node));
    const warned: string[] = [];
    for (const node of nodes) node.kv.events.on("warning", ({ message }) => warned.push(message));
    const former = piecesOf(leader, group);
    await leader.kv.command("kv", 7, -7);
    const silence = vi.spyOn(engineOf(follower), "shardChecksum");
    if (isLate) silence.mockRejectedValue(new Error("busy"));
    await damage(leader, group, former);
    await follower.kv.command("kv", 8, 8);
    if (isLate)
      await eventually(
        "a doubt",
        () => warned.join().includes("which is correct") || wrong.size > 0,
      );
    silence.mockRestore();
    await eventually("a divergence event", () => wrong.size > 0);
    await eventually("equal replicas", async () => (await follower.fleet.admin.verify()).verified);
    expect([...wrong]).toEqual([await leader.fleet.nodeName()]);
    for (const node of nodes)
      expect(await node.kv.query("kv", 7, null, { consistency: "stale" })).toBe(-7);
  },
);

/** Quarantines a follower that lacks the module and key 7. `resume` unblocks its rebuild. */
async function differingWithoutCode() {
  const { nodes } = await startCluster(3, { replicaCheckInterval: 50 });
  await Promise.all(nodes.map((node) => node.kv.init()));
  await nodes[0]?.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const { group, leader, follower } = await rolesIn(nodes);
  const divergences: ReplicaDivergence[] = [];
  follower.kv.events.on("replicaDivergence", (event) => divergences.push(event));
  const isEqual = async () => (await leader.fleet.admin.verify()).verified;
  const former = piecesOf(leader, group);
  await leader.kv.command("kv", 7, -7);
  await eventually("the follower to have it", isEqual);
  await damage(follower, group, former);
  const full = vi.spyOn(engineOf(follower), "addToRebuild").mockRejectedValue(new Error("no room"));
  await eventually("a divergence event", async () => {
    await leader.kv.command("kv", 8, Math.random());
    return divergences.length > 0;
  });
  expect(divergences[0]).toMatchObject({ keyspace: "kv", node: await follower.fleet.nodeName() });
  return { group, follower, isEqual, resume: () => full.mockRestore() };
}

it("a divergent replica is detected and rebuilt on a node without the module", async () => {
  const { isEqual, resume } = await differingWithoutCode();
  resume();
  await eventually("equal replicas", isEqual);
});

it.each([false, true])(
  "a divergent replica stays quarantined when its module is bound (reopened: %s)",
  async (isOpenedAnew) => {
    const { group, follower, isEqual, resume } = await differingWithoutCode();
    const { host, groups, engine } = coreOf(follower);
    const bind = engine.bindGroup.bind(engine);
    vi.spyOn(engine, "bindGroup").mockImplementation(async (id) => {
      if (isOpenedAnew) await engine.closeGroup(id);
      return bind(id);
    });
    const keyspace = await follower.kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
    await eventually("its replica", () => groups.isOpen(group));
    expect(host.replica(group)?.whole).toBe(false);
    const read = keyspace.query(7, null, { consistency: "stale", retry: 20 });
    resume();
    expect(await read).toBe(-7);
    await eventually("it to serve", () => host.replica(group)?.whole);
    await eventually("equal replicas", isEqual);
  },
);

it("a rebuild installs a state larger than memory and replays the entries committed meanwhile", async () => {
  const memory = 16 * 2 ** 20;
  const { nodes } = await startCluster(3, { memory, durability: "buffered" });
  const [first] = nodes as [RaftKVNode];
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await node.kv.openKeyspace("kv", texts, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  let length = 100_000;
  const set = (key: number) => first.kv.command("kv", key, ++length, { timeout: 30_000 });
  const fill = (count: number) => Promise.all(Array.from({ length: count }, (_, key) => set(key)));
  await fill(400);
  const { group, leader, follower } = await rolesIn(nodes);
  const engine = engineOf(follower);
  engine.beginRebuild(group);
  await set(400);
  const { index } = engineOf(leader).shardState(group) as { index: number };
  const pieces = piecesOf(leader, group);
  // The follower keeps writing snapshots but must not compact its log.
  const { snapshots } = engine.statistics();
  while (engine.statistics().snapshots < snapshots + 2) await fill(50);
  await set(401);

  const flipped = pieces.with(
    0,
    (pieces[0] as Uint8Array).map((byte, at) => (at === 9 ? byte ^ 1 : byte)),
  );
  for (const damaged of [pieces.slice(0, -1), flipped]) {
    const refused = rebuild(follower, group, index, damaged);
    await expect(refused).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    expect((await first.fleet.admin.verify()).verified).toBe(true);
  }
  expect(await rebuild(follower, group, index, pieces)).toBe(true);
  expect(engine.statistics().shardBytes).toBeLessThan(2 * memory);
  await set(402);
  expect((await first.fleet.admin.verify()).verified).toBe(true);
  expect(await follower.kv.query("kv", 401, null, { consistency: "stale" })).toBe(length - 1);
});
