/** Restore points leave out the keyspaces that they cannot read, and say so. */
import { expect, it, vi } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { listPoints } from "../../../../ts/backup/points/catalog.ts";
import { expirePoints } from "../../../../ts/backup/points/expire.ts";
import { BACKUP_OWNER_WAIT_MS } from "../../../../ts/base/limits.ts";
import { TransactionRouter } from "../../../../ts/calls/transactions/router.ts";
import { openStore, type RaftKVNode } from "../../../../ts/index.ts";
import { ShardTransactions } from "../../../../ts/shard/leader/transactions/shard-transactions.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../../../ts/shard/protocol/transaction-record.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { raftKv } from "../../cli/support.ts";
import { freeAddresses, QUICK_CLUSTER } from "../../node/support/cluster.ts";
import { expectCode } from "../../node/support/errors.ts";
import { lifecycleOf } from "../../node/support/internals.ts";
import { metricOf } from "../../node/support/metrics.ts";
import { counterModule } from "../../node/support/modules.ts";
import { newNode, openNode, scratchDirectory } from "../../node/support/nodes.ts";
import { waitForPlacement } from "../../node/support/placement.ts";
import { collect, eventually, sleep } from "../../node/support/waiting.ts";
import { addPoint, contentOf, newStorage, writeNext } from "./support.ts";

it("the last point with a keyspace that nobody opens stays until the keyspace is back", async () => {
  const [dataDir, storage] = [scratchDirectory(), newStorage()];
  const before = await openNode({ dataDir });
  // A node without peers opens no group whose modules it lacks.
  await before.kv.openKeyspace("retired", counterModule, null, { maxShards: 1 });
  await (await openStore({ kv: before.kv })).set("release", 1);
  await addPoint(before, storage);
  const whole = await addPoint(before, storage);
  const content = await contentOf(storage.location);
  await before.close();

  const node = await openNode({ dataDir });
  await (await openStore({ kv: node.kv })).set("release", 2);
  await addPoint(node, storage);
  const partial = await addPoint(node, storage);
  const lastTime = new Date(whole.time).toISOString();
  expect(await node.fleet.admin.backupStatus(storage.location)).toMatchObject({
    keyspaces: [{ name: "store" }],
    omitted: [{ name: "retired", lastTime }],
  });
  const { output } = await raftKv(["restore-points", storage.location]);
  expect(output).toMatch(/KIND +LACKS\n(.*\n){3}.* retired\n$/);

  let now = Date.now();
  const expire = async () => {
    for (let run = 0; run < 2; run++) {
      now += 60_000;
      await expirePoints(storage, { series: whole.clusterId, keepMs: 1, now });
    }
    return listPoints(storage);
  };
  expect(await expire()).toEqual([whole, { ...partial, omitted: ["retired"] }]);
  expect(await contentOf(storage.location, { time: whole.time })).toEqual(content);
  // The points around that time have expired, and this one may be months older.
  await expectCode(() => contentOf(storage.location, { time: partial.time - 1 }), "NOT_FOUND");

  await node.kv.openKeyspace("retired", counterModule);
  const again = await addPoint(node, storage);
  expect(await expire()).toEqual([again]);
  const names = (await collect(storage.list(""))).map(({ name }) => name);
  expect(names.filter((name) => /000000000[1-4]\.json|kept|data\/0+[12]-/.test(name))).toEqual([]);
});

it("a point has a keyspace that nobody opens if it shares the group of one that is open", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  await (await before.kv.openKeyspace("retired", counterModule)).command("key", "add");
  await openStore({ kv: before.kv });
  await before.close();

  const [node, storage] = [await openNode({ dataDir }), newStorage()];
  await openStore({ kv: node.kv });
  await addPoint(node, storage);
  expect(Object.keys(await contentOf(storage.location))).toEqual(["retired", "store"]);
});

it("a lost shard stops only its own keyspace's points, even that of transaction IDs", async () => {
  const backup = { to: scratchDirectory(), every: 1_000 };
  await using cluster = await createTestCluster({ options: { backup, workflowLockPeriod: 2_000 } });
  const [first] = cluster.nodes as [TestNode];
  for (const { kv } of cluster.nodes) await openStore({ kv });
  const name = TRANSACTION_IDS_KEYSPACE;
  await (await openStore({ kv: first.kv })).atomic().set("order", "open").commit({ id: "a" });
  await cluster.settled();
  await first.kv.setKeyspaceOptions(name, { replicas: 1 });
  const owner = await eventually("a single replica", async () => {
    const [shard] = await first.fleet.admin.shards(name);
    return shard?.members.length === 1 && cluster.nodes.find(({ name }) => name === shard.leader);
  });
  const { kv, fleet } = cluster.nodes.find((it) => it !== owner) as TestNode;
  await cluster.kill(owner);
  await (await openStore({ kv })).set("order", "paid", { retry: 10 });
  const since = Date.now();
  const status = await eventually(
    "a point after the loss",
    async () => {
      await sleep(100);
      const view = await fleet.admin.status();
      return Date.parse(view.restorePoints?.last?.time ?? "") > since && view;
    },
    // A point in progress waits for the shard's idempotency keys, and fails before the next begins.
    BACKUP_OWNER_WAIT_MS + 30_000,
  );
  expect(status.warnings).toContainEqual(expect.stringContaining(`points leave out ${name}`));
  expect(metricOf(await fleet.metrics(), "restore_point_omitted_keyspaces")).toBe(1);
  expect(Object.keys(await contentOf(backup.to))).toEqual(["store"]);
  expect(await fleet.admin.restore(backup.to, { exact: true })).toMatchObject({
    keyspaces: [{ name: "store", equal: 1 }],
    omitted: [{ name }],
  });
});

it("a point without the IDs of transactions makes a restore forget none", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  const store = await openStore<number>({ kv: node.kv });
  const feed = () => store.atomic().increment("sum", 1).commit({ id: "saved" });
  await feed();
  const source = new ClusterSource(lifecycleOf(node).adminPorts());
  const { take } = source.snapshots;
  const omitted = [{ name: TRANSACTION_IDS_KEYSPACE, reason: "it has no leader" }];
  source.snapshots.take = async (keyspaces) => ({ ...(await take(keyspaces)), omitted });
  await addPoint(node, storage, { source });
  await node.fleet.admin.restore(storage.location, { exact: true });
  await feed();
  expect(await store.get("sum")).toBe(1);
});

it("an unopened keyspace with an unfinished transaction does not stop the others' points", async () => {
  const directories = [0, 1, 2].map(() => scratchDirectory());
  const seeds = await freeAddresses(3);
  const start = async (keyspaces: readonly string[]) => {
    const nodes = seeds.map((listen, at) =>
      newNode({ ...QUICK_CLUSTER, dataDir: directories[at], listen, seeds }),
    );
    await Promise.all(nodes.map(({ fleet }, at) => fleet.activate("abc"[at] as string)));
    for (const { kv } of nodes) {
      await kv.init();
      for (const name of keyspaces) await kv.openKeyspace(name, counterModule);
    }
    return nodes as [RaftKVNode];
  };
  const before = await start(["retired", "used"]);
  await waitForPlacement(before);
  {
    const { handle } = ShardTransactions.prototype;
    // Only two-phase commit leaves a transaction unfinished, as when a node's routes are outdated.
    using _apart = vi.spyOn(TransactionRouter.prototype, "shareGroup").mockReturnValue(false);
    using spy = vi.spyOn(ShardTransactions.prototype, "handle");
    spy.mockImplementation(function (this: ShardTransactions, ...given) {
      const isResolving = ["resolve", "recover"].includes(given[0].type);
      return isResolving ? new Promise(() => undefined) : handle.apply(this, given);
    });
    await before[0].kv.atomic().command("retired", 1, "add").command("used", 1, "add").commit();
    await Promise.all(before.map((node) => node.close()));
  }
  const [node] = await start(["used"]);
  const leader = async () => (await node.fleet.admin.shards("retired"))[0]?.leader;
  await eventually("a leader without the module", leader);
  const { omitted } = await writeNext(node, newStorage());
  expect(omitted).toEqual([{ name: "retired", reason: expect.stringContaining("transactions") }]);
});
