/** Snapshots, backups and restore points show one moment, and spread no member's delay. */
import { expect, it, onTestFinished, vi } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { scanEntries } from "../../../../ts/backup/reading/scan.ts";
import { withSnapshot } from "../../../../ts/backup/reading/snapshot.ts";
import { SnapshotParticipant } from "../../../../ts/cluster/snapshots/participant.ts";
import { defineModel, openStore, type RaftKVNode, type Store } from "../../../../ts/index.ts";
import { ShardTransactions } from "../../../../ts/shard/leader/transactions/shard-transactions.ts";
import { newClient, ONE_SHARD, startMembers } from "../../clients/members.ts";
import { FOUR_SHARDS, range } from "../listing/support.ts";
import { coreOf, lifecycleOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { collect, eventually, sleep, waitForShards } from "../support/waiting.ts";

// A pause that only this limit would end fails a test.
vi.mock("../../../../ts/base/limits.ts", async (original) => ({
  ...(await original<object>()),
  SNAPSHOT_PAUSE_MS: 3_600_000,
}));

const NAMES = ["other", "orders", "payments"];
type Three<T> = [T, T, T];

/** Three members in the order of their IDs. Each leads one store, which a client has opened. */
async function openShop() {
  const { nodes, seeds } = await startMembers(3);
  const members = nodes.toSorted((a, b) => coreOf(a).nodeId - coreOf(b).nodeId);
  const { kv } = await newClient(seeds);
  const stores: Store<number>[] = [];
  for (const name of NAMES) {
    for (const node of members) await openStore({ kv: node.kv, name, policy: ONE_SHARD });
    stores.push(await openStore<number>({ kv, name, policy: ONE_SHARD }));
  }
  await waitForPlacement(members);
  for (const [at, node] of members.entries())
    await node.fleet.admin.transferLeader(`${NAMES[at]}_0`, coreOf(node).nodeName);
  const [, orders, payments] = stores as Three<Store<number>>;
  const pay = () => {
    const operation = kv.atomic();
    orders.atomic(operation).increment("last", 1);
    return payments.atomic(operation).increment("last", 1).commit({ timeout: 20_000 });
  };
  await pay();
  return { members: members as Three<RaftKVNode>, kv, orders, payments, pay };
}

/** Reads the first value of each store as a backup does. */
function backUp(node: RaftKVNode, names = NAMES): Promise<unknown[]> {
  const keyspaces = names.map((name) => ({ name }));
  return withSnapshot(
    new ClusterSource(lifecycleOf(node).adminPorts()),
    { keyspaces },
    (snapshot) =>
      Promise.all(
        keyspaces.map(
          async (it) => (await collect(scanEntries(snapshot, it)))[0]?.entries[0]?.value,
        ),
      ),
  );
}

/** Awaits `wait` before each step that a coordinator sends. */
function beforeSteps(wait: (step: string, to: number, from: SnapshotParticipant) => unknown) {
  const { run } = SnapshotParticipant.prototype;
  return vi.spyOn(SnapshotParticipant.prototype, "run").mockImplementation(async function (
    this: SnapshotParticipant,
    ...given
  ) {
    await wait(given[1], given[0], this);
    return run.apply(this, given);
  });
}

/** A stall that begins with a certain step, and lasts until `end`. */
function stallFrom(first: string) {
  const { promise, resolve: end } = Promise.withResolvers<void>();
  const stall = { hasBegun: false, end, wait };
  function wait(step: string) {
    stall.hasBegun ||= step === first;
    return stall.hasBegun ? promise : undefined;
  }
  onTestFinished(() => end());
  return stall;
}

it("a backup has no write without the one that was acknowledged before it", async () => {
  const { members, orders, payments } = await openShop();
  using _ = beforeSteps(
    (step, to) => step === "pin" && to === coreOf(members[2]).nodeId && sleep(60),
  );
  let isWriting = true;
  const writing = (async () => {
    for (let last = 2; isWriting; last++)
      for (const it of [orders, payments]) await it.set("last", last);
  })();
  try {
    for (const node of [...members, ...members]) {
      const [, order, payment] = (await backUp(node)) as Three<number>;
      expect([order, order - 1]).toContain(payment);
    }
  } finally {
    isWriting = false;
    await writing;
  }
});

it("a blocked member or coordinator keeps nobody else's shards paused", async () => {
  const { members, kv, orders, payments, pay } = await openShop();
  const [blocked, coordinator] = members;
  const { nodeId, snapshots, calls } = coreOf(blocked);
  for (const first of ["prepare", "pause", "pin", "confirm"]) {
    const stall = stallFrom(first);
    using steps = beforeSteps((step, to) => to === nodeId && stall.wait(step));
    const backup = backUp(coordinator);
    await eventually("the stall", () => stall.hasBegun);
    await pay();
    const paused = steps.mock.calls.filter(([, step]) => step === "pause");
    expect(paused.length).toBe(first === "prepare" ? 0 : members.length);
    stall.end();
    const [, order, payment] = await backup;
    expect(order).toBe(payment);
  }

  const stall = stallFrom("confirm");
  using _ = beforeSteps((step, _to, from) => from === snapshots && stall.wait(step));
  const backup = backUp(blocked);
  await eventually("the stall", () => stall.hasBegun);
  await pay();
  // Nor do snapshots of their shards need it.
  const requests = vi.spyOn(calls, "receive").mockReturnValue();
  const read = await kv.snapshot([orders, payments], (view) => payments.in(view).get("last"));
  expect([read, await orders.snapshot((view) => view.get("last"))]).toEqual([6, 6]);
  requests.mockRestore();
  stall.end();
  expect(await backup).toEqual([undefined, 6, 6]);
});

it("a pause outlasts a slow transaction while all members answer", async () => {
  const { members, pay } = await openShop();
  const { handle } = ShardTransactions.prototype;
  using _ = vi.spyOn(ShardTransactions.prototype, "handle").mockImplementation(async function (
    this: ShardTransactions,
    ...given
  ) {
    if (given[0].type === "resolve") await sleep(800);
    return handle.apply(this, given);
  });
  // Every attempt meets a new transaction.
  let paid: Promise<unknown> | undefined;
  using _steps = beforeSteps((step) => {
    if (step === "prepare") paid = undefined;
    else if (step === "pause") paid ??= pay();
    return paid;
  });
  const [, order, payment] = await backUp(members[0]);
  expect(order).toBe(payment);
});

it("a restore point leaves out a keyspace whose shard is lost, and no other", async () => {
  const { members, pay } = await openShop();
  const [first, second, third] = members;
  for (const { kv } of members)
    await kv.openKeyspace("single", counterModule, null, ONE_SHARD, { replicas: 1 });
  await waitForPlacement(members);
  const { leader } = (await first.kv.shards("single"))[0]!;
  const lost = members.find((it) => coreOf(it).nodeName === leader)!;
  await lost.close();
  await pay();
  const source = new ClusterSource(lifecycleOf(lost === second ? third : second).adminPorts());
  const keyspaces = [...NAMES, "single"].map((name) => ({ name }));
  const selection = { keyspaces, allowsOmissions: true };
  expect(await withSnapshot(source, selection, async (_, omitted) => omitted)).toEqual([
    { name: "single", reason: "single_0 cannot be read: it has no leader" },
  ]);
});

it("a key does not expire in a snapshot that holds back its renewal", async () => {
  const { members, kv, orders, payments } = await openShop();
  let renewed: Promise<unknown> | undefined;
  let written: Promise<unknown> | undefined;
  using _ = beforeSteps(async (step, to) => {
    if (step === "pause") {
      written ??= orders.set("cart", 1, { ttl: 1_000 });
      await written;
    }
    if (step !== "pinViews" || to !== coreOf(members[2]).nodeId || renewed) return;
    await eventually("the other view", () => coreOf(members[1]).snapshots.views.size > 0);
    renewed = orders.expire("cart", 60_000, { timeout: 20_000 });
    await sleep(1_000);
    // This moves the snapshot's time past the key's.
    await payments.set("last", 0);
  });
  const seen = await kv.snapshot([orders, payments], (view) => orders.in(view).get("cart"));
  await renewed;
  expect(seen).toBe(await orders.get("cart"));
});

it("a snapshot that ends leaves the logs held for another", async () => {
  const node = await openNode();
  await openStore({ kv: node.kv, policy: ONE_SHARD });
  const core = coreOf(node);
  const { snapshots, nodeId } = core;
  const groups = [core.group("store_0")!.id];
  using holds = vi.spyOn(core.engine, "holdProposals");
  const ended = () => holds.mock.calls.filter(([, milliseconds]) => milliseconds === 0).length;
  for (const id of ["one", "two"]) {
    await snapshots.run(nodeId, "pause", id, groups, "snapshot of one shard");
    await snapshots.run(nodeId, "pinViews", id, groups, [nodeId], true);
  }
  await snapshots.run(nodeId, "release", "one");
  expect(ended()).toBe(0);
  await snapshots.run(nodeId, "confirm", "two");
  expect(ended()).toBe(1);
});

it("all shards have one time, unless that is far ahead of their clocks", async () => {
  const { nodes: members, member } = await startMembers(2);
  const Seat = defineModel({
    initial: () => ({}),
    commands: { take: () => undefined },
    queries: { now: (_seat, _: undefined, { now }) => now },
  });
  const open = ({ kv }: RaftKVNode) => kv.openKeyspace("seats", Seat, { policy: FOUR_SHARDS });
  const [seats] = [await open(member), await open(members[1]!)];
  await waitForShards(member, "seats", 4);
  await waitForPlacement(members);
  for (const [at, { name }] of (await member.kv.shards("seats")).entries())
    await member.fleet.admin.transferLeader(name, coreOf(members[at % 2]!).nodeName);
  const keys = range(0, 32);
  await Promise.all(keys.map((key) => seats.at(key).take()));
  const times = () =>
    member.kv.snapshot([seats], (view) =>
      Promise.all(keys.map((key) => view.keyspace(seats).at(key).now())),
    );
  {
    using _ = beforeSteps((_step, to) => to === coreOf(member).nodeId && sleep(5));
    expect(new Set(await times()).size).toBe(1);
  }

  const { run } = SnapshotParticipant.prototype;
  using _ = vi.spyOn(SnapshotParticipant.prototype, "run").mockImplementation(async function (
    this: SnapshotParticipant,
    ...given
  ) {
    const reply = await run.apply(this, given);
    return typeof reply === "number" ? reply + 3_600_000 : reply;
  });
  expect(Math.max(...((await times()) as number[]))).toBeLessThanOrEqual(Date.now());
});
