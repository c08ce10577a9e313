/** Nobody builds on the keys that a restore is overwriting. */

import { join } from "node:path";
import { Readable } from "node:stream";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { importRecords } from "../../../ts/admin/import-export/import.ts";
import { JsonLinesSource } from "../../../ts/admin/import-export/json-lines.ts";
import { TransactionRouter } from "../../../ts/calls/transactions/router.ts";
import { type DataModule, openStore, RaftKVError, type RestoreOptions } from "../../../ts/index.ts";
import type { LocalKeyspaces } from "../../../ts/node/keyspaces/local-keyspaces.ts";
import { scopeOf } from "../../../ts/shard/protocol/restore-scope.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { linesOf } from "../import-export/support.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, lifecycleOf } from "../node/support/internals.ts";
import { scratchDirectory } from "../node/support/nodes.ts";

const BRIEFLY = { timeout: 400 };
const ACCOUNTS = Array.from({ length: 200 }, (_, at) => `a/${at}`);

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 3 });
});
afterAll(() => cluster.close());

/** A store with two shards and the tenants `a/` and `b/`, as each member sees it, and its backup. */
async function openBank(name: string) {
  const stores = await Promise.all(
    cluster.nodes.map(({ kv }) => openStore<number>({ kv, name, ordered: true })),
  );
  await stores[0]!.setMany([...ACCOUNTS, "b/0"].map((key) => [key, 100]));
  await cluster.split(name);
  const { admin } = cluster.nodes[0]!.fleet;
  const directory = join(scratchDirectory(), "backup");
  await admin.backup(directory, { keyspaces: [name] });
  const restore = (options: RestoreOptions) =>
    admin.restore(directory, { keyspaces: [name], ...options });
  const onProgress = ({ step }: { step: string }) => {
    if (step === "place") throw new Error("interrupted");
  };
  const interrupt = (options: RestoreOptions) =>
    expectCode(() => restore({ ...options, onProgress }), "BACKUP_FAILED");
  return { stores, bank: stores[0]!, admin, restore, interrupt };
}

const expectBlocked = (...calls: (() => Promise<unknown>)[]) =>
  Promise.all(
    calls.map(async (call) => {
      const { message, outcome } = await expectCode(call, "RESTORE_IN_PROGRESS");
      expect(message).toContain("abandon-restore");
      expect(outcome).toBe("not applied");
    }),
  );

test("an exact restore splits no transaction, and writes outlast it", async () => {
  const { stores, bank, restore } = await openBank("transfers");
  let [isOver, next] = [false, 0];
  const transfers = [...stores, ...stores].map(async (store) => {
    // Each transfer also creates a key, which the restore has to find.
    while (!isOver)
      await store
        .atomic()
        .increment(ACCOUNTS[next++ % 200]!, -1)
        .increment(`a/new ${next}`, 1)
        .commit();
  });
  for (let round = 0; round < 3; round++) {
    await restore({ exact: true });
    const total = await bank.snapshot(async (view) => {
      const entries = await Array.fromAsync(view.entries({ prefix: "a/" }));
      return entries.reduce((sum, { value }) => sum + value, 0);
    });
    expect(total).toBe(100 * ACCOUNTS.length);
  }
  isOver = true;
  await Promise.all(transfers);
});

test("an interrupted restore blocks its tenant on every leader, until it is repeated", async () => {
  const { stores, bank, admin, restore, interrupt } = await openBank("tenants");
  await interrupt({ exact: true, prefix: "a/" });
  const backup = expectBlocked(() => admin.backup(join(scratchDirectory(), "backup")));
  const load = (key: string) => {
    const target = new ClusterTarget(lifecycleOf(cluster.nodes[1]!).adminPorts());
    const lines = Readable.from([Buffer.from(linesOf([{ key, value: 1 }]))]);
    const keyspace = { name: "tenants", policy: {}, replicas: 3 };
    const options = { overwrite: true, isDryRun: false, onProgress: () => undefined };
    const source = new JsonLinesSource(lines, "input");
    return importRecords(source, target, { keyspace, isStore: true }, options);
  };
  const imported = expectBlocked(() => load("a/0"));
  await cluster.split("tenants");
  await expectBlocked(
    ...stores.flatMap((store) => [
      () => store.set("a/0", 1, BRIEFLY),
      () => store.increment("a/0", 1, BRIEFLY),
      () => store.atomic().increment("a/1", 1).increment("b/0", -1).commit(BRIEFLY),
    ]),
    () => bank.clear({ prefix: "a", ...BRIEFLY }),
    () => bank.snapshot((view) => view.get("a/0"), { timeout: 400 }),
    () => bank.snapshot((view) => view.count(), { timeout: 400 }),
  );
  expect(await bank.getMany(["a/0", "a/1", "b/0"])).toEqual([100, 100, 100]);
  for (const store of stores) await store.atomic().increment("b/0", 1).increment("b/1", 1).commit();
  await bank.set("b/2", 1);
  await load("b/3");
  expect(await bank.snapshot((view) => view.count({ prefix: "b/" }))).toBe(4);
  await bank.clear({ prefix: "b/" });
  // Neither of these restores completes the interrupted one.
  await restore({ exact: true, prefix: "b/" });
  await restore({});
  expect((await admin.status()).problems.join()).toMatch(/writes.* tenants wait .*abandon-restore/);
  await Promise.all([backup, imported]);

  const waiting = stores.flatMap((store, at) => [1, 2, 3].map((it) => store.set(`a/${at}`, it)));
  await restore({ exact: true, prefix: "a/" });
  await Promise.all(waiting);
  expect(await bank.getMany(ACCOUNTS.slice(0, 4))).toEqual([3, 3, 3, 100]);
});

test("a blocked transaction has no decision in flight at its timeout", async () => {
  const { bank, admin, interrupt } = await openBank("undecided");
  await interrupt({ overwrite: true });
  const send = vi.spyOn(TransactionRouter.prototype, "send");
  onTestFinished(() => send.mockRestore());
  await expectBlocked(() => bank.atomic().increment("a/0", 1).commit(BRIEFLY));
  expect(send.mock.calls.filter(([, { type }]) => type === "decide")).toHaveLength(1);

  const waiting = bank.atomic().increment("a/0", 1).commit();
  await expectBlocked(() => bank.transaction((it) => it.get("a/1"), BRIEFLY));
  await admin.abandonRestore();
  await waiting;
  expect(await bank.get("a/0")).toBe(101);
});

test("a restore that adds missing keys blocks nothing, and an abandoned one no longer does", async () => {
  const { bank, admin, interrupt } = await openBank("abandoned");
  await interrupt({});
  await bank.set("c", 1, BRIEFLY);
  await admin.backup(join(scratchDirectory(), "backup"), { keyspaces: ["abandoned"] });
  await interrupt({ overwrite: true });
  await expectBlocked(() => bank.delete("c", BRIEFLY));
  expect(await admin.abandonRestore()).toEqual(["abandoned"]);
  await bank.delete("c");
});

test("a later leader that has not heard of the hold takes no write", async () => {
  const [first, , late] = cluster.nodes;
  const { admin } = first!.fleet;
  const [store] = await Promise.all(
    cluster.nodes.map(({ kv }) => openStore<number>({ kv, name: "late" })),
  );
  const [shard] = (await admin.shards("late")).map(({ name }) => name);
  await admin.transferLeader(shard!, first!.name);
  const { shards } = coreOf(late!).keyspaces as LocalKeyspaces;
  const lag = vi.spyOn(shards, "configure").mockReturnValue();
  const target = new ClusterTarget(lifecycleOf(first!).adminPorts());
  const held = [{ name: "late", blocks: scopeOf(undefined) }];
  await target.hold(held, "restore");
  await admin.transferLeader(shard!, late!.name);
  await expectCode(() => store!.set("key", 1, BRIEFLY), "SHARD_BUSY", "TIMEOUT");
  lag.mockRestore();
  shards.configure("late");
  await expectBlocked(() => store!.set("key", 1, BRIEFLY));
  expect(await store!.get("key")).toBeUndefined();

  // A restore that has lost its hold must not report success.
  await admin.abandonRestore();
  await expectCode(() => target.release(held, "restore"), "RESTORE_SUPERSEDED");
});

test("an interrupted restore blocks a group on every leader, until it ends", async () => {
  const [first, second] = cluster.nodes;
  const { admin } = first!.fleet;
  const module: DataModule<number, number, number, null, number> = {
    init: () => 0,
    command: (sum, amount) => [sum + amount, sum + amount],
    query: (sum) => sum,
  };
  for (const { fleet } of cluster.nodes)
    for (const name of ["sum", "spared"]) await fleet.bindGroupModule(name, module);
  for (const name of ["sum", "spared"]) await first!.fleet.addConsensusGroup(name, 3, { module });
  await cluster.settled();
  const backUp = async (group: string) => {
    const directory = join(scratchDirectory(), "backup");
    const { keys } = await admin.backup(directory, { keyspaces: [`group:${group}`] });
    return { directory, keys };
  };
  await first!.fleet.command("sum", 1);
  const { directory } = await backUp("sum");
  const onProgress = ({ step }: { step: string }) => {
    if (step === "place") throw new Error("interrupted");
  };
  const interrupt = () =>
    expectCode(() => admin.restore(directory, { exact: true, onProgress }), "BACKUP_FAILED");
  await admin.transferLeader("sum", first!.name);
  await interrupt();
  const backup = expectBlocked(() => backUp("sum"));
  const writes = cluster.nodes.map(
    ({ fleet }) =>
      () =>
        fleet.command("sum", 10, BRIEFLY),
  );
  await expectBlocked(...writes);
  await admin.transferLeader("sum", second!.name);
  await expectBlocked(...writes);
  expect(await first!.fleet.query("sum", null)).toBe(1);
  await first!.fleet.command("spared", 1);
  await backUp("spared");
  expect((await admin.status()).problems.join()).toMatch(/writes.* group:sum wait .*abandon/);
  await backup;

  const waiting = cluster.nodes.map(({ fleet }) => fleet.command("sum", 100));
  await admin.restore(directory, { exact: true });
  await Promise.all(waiting);
  expect(await first!.fleet.query("sum", null)).toBe(301);
  await interrupt();
  expect(await admin.abandonRestore()).toEqual(["group:sum"]);
  await first!.fleet.command("sum", 1, BRIEFLY);
  expect(await backUp("sum")).toMatchObject({ keys: 1 });
});

test("a keyspace that cannot be held or released does not leave the others blocked", async () => {
  const [first] = cluster.nodes;
  const { kv, fleet } = first!;
  await openStore({ kv, name: "unavailable" });
  const store = await openStore({ kv, name: "sound" });
  const target = new ClusterTarget(lifecycleOf(first!).adminPorts());
  const hold = (...names: string[]) =>
    target.hold(
      names.map((name) => ({ name, blocks: scopeOf(undefined) })),
      "restore",
    );
  await expectCode(() => hold("sound", "removed"), "NO_SUCH_KEYSPACE");
  expect(await fleet.admin.abandonRestore()).toEqual([]);

  await hold("unavailable", "sound");
  using marks = vi.spyOn(ClusterTarget.prototype, "mark");
  marks.mockRejectedValueOnce(new RaftKVError("NO_LEADER", "its shard is lost"));
  await expectCode(() => fleet.admin.abandonRestore(), "NO_LEADER");
  await store.set("key", 1, BRIEFLY);
  expect(await fleet.admin.abandonRestore()).toEqual(["unavailable"]);
});
