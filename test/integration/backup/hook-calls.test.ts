/** Backups hold the pending calls of `untilDone` hooks. */
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { expirePoints } from "../../../ts/backup/points/expire.ts";
import type { DataModule, RaftKVNode, RestoreOptions, ValuePerKey } from "../../../ts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { addPoint, dataFilesOf, manifestOf, newStorage } from "./points/support.ts";

const HOUR_MS = 3_600_000;

const orders: ValuePerKey<string, string, string, string, null, string> = {
  command(_before, _size, _key, item, context) {
    if (item === "offer") context.endsAt = context.now + HOUR_MS;
    if (item === "reminder") context.alarms = { due: context.now + HOUR_MS };
    return [`got ${item}`, 1, item === "cancel" ? undefined : item, 1];
  },
  alarm: () => [null, 1, "reminded", 1],
  query: (value) => [value, 1],
};

test("a restore brings back the pending calls of the restored keys, in order", async () => {
  let isUp = true;
  let sent: string[] = [];
  const send = (key: string, ...call: unknown[]) => {
    if (!isUp) throw new Error("the warehouse is down");
    sent.push(`${key}: ${call.join()}`);
  };
  const open = ({ kv }: Pick<RaftKVNode, "kv">) =>
    kv.openKeyspace("orders", orders, {
      untilDone: true,
      onCommandCommitted: (before, _, key, item, ret, after) => send(key, before, item, ret, after),
      onAlarm: (before, _, key, name, after) => send(key, before, name, after),
      onValueExpired: (value, _, key) => send(key, value, "expired"),
    });
  await using cluster = await createTestCluster({ nodes: 2, start: open });
  const { kv, fleet } = cluster.nodes[0]!;
  const waiting = async () => (await fleet.admin.status()).hookCallsWaiting.orders ?? 0;
  await kv.command("orders", "a/sent", "desk");
  await eventually("the first call", async () => sent.length > 0 && (await waiting()) === 0);
  isUp = false;
  for (const item of ["lamp", "cancel"]) await kv.command("orders", "a/1", item);
  await kv.command("orders", "a/2", "offer");
  await kv.command("orders", "b/1", "reminder");
  cluster.advanceTime(2 * HOUR_MS);
  await eventually("the expiry and the alarm", async () => (await waiting()) === 6);
  await cluster.split("orders");
  const [first, second] = [join(scratchDirectory(), "1"), join(scratchDirectory(), "2")];
  await fleet.admin.backup(first);

  const restore = async (location: string, options: RestoreOptions = {}) => {
    const { keyspaces } = await fleet.admin.restore(location, {
      keyspaces: ["orders"],
      ...options,
    });
    return keyspaces[0]?.hookCalls;
  };
  const lose = async () => {
    await kv.deregisterKeyspace("orders");
    await Promise.all(cluster.nodes.map(open));
    sent = [];
  };
  await lose();
  expect(await restore(first, { dryRun: true })).toBe(6);
  expect(await restore(first, { as: "copy" })).toBeUndefined();
  expect(await restore(first)).toBe(6);
  // Restored calls that are still pending get into the next backup.
  await fleet.admin.backup(second, { keyspaces: ["orders"] });
  await lose();
  isUp = true;
  expect(await restore(second, { exact: true, prefix: "a/" })).toBe(4);
  await eventually("the first tenant's calls", () => sent.length >= 4);
  expect(await restore(second, { prefix: "b/" })).toBe(2);
  await eventually("the other calls", () => sent.length >= 6);
  expect(sent.toSorted((a, b) => a.slice(0, 3).localeCompare(b.slice(0, 3)))).toEqual([
    "a/1: ,lamp,got lamp,lamp",
    "a/1: lamp,cancel,got cancel,",
    "a/2: ,offer,got offer,offer",
    "a/2: offer,expired",
    "b/1: ,reminder,got reminder,reminder",
    "b/1: reminder,due,reminded",
  ]);
  expect(await kv.query("orders", "a/1", null)).toBeUndefined();
});

test("each restore point has the calls of its moment, also after earlier points expire", async () => {
  let isUp = false;
  const sent: unknown[] = [];
  const node = await openNode();
  const { kv, fleet } = node;
  const open = () =>
    kv.openKeyspace("orders", orders, {
      untilDone: true,
      onCommandCommitted(_before, _size, _key, item) {
        if (!isUp) throw new Error("the warehouse is down");
        sent.push(item);
      },
    });
  const deliver = async () => {
    isUp = true;
    const waiting = async () => (await fleet.admin.status()).hookCallsWaiting.orders ?? 0;
    await eventually("the calls", async () => sent.length > 0 && (await waiting()) === 0);
    return sent.splice(0);
  };
  await open();
  const storage = newStorage();
  await kv.command("orders", "1", "lamp");
  const first = await addPoint(node, storage);
  await kv.command("orders", "1", "desk");
  const changed = await addPoint(node, storage);
  const unchanged = await addPoint(node, storage);
  expect(await deliver()).toEqual(["lamp", "desk"]);
  const done = await addPoint(node, storage);
  const points = [first, changed, unchanged, done];
  const saved = await Promise.all(points.map(async (it) => (await manifestOf(it)).keyspaces[0]!));
  expect(saved.map(({ hookCalls }) => hookCalls?.count)).toEqual([1, 2, 2, undefined]);
  expect(changed.isFull).toBe(false);

  const restore = async ({ location, time }: typeof first) => {
    await kv.deregisterKeyspace("orders");
    await open();
    return (await fleet.admin.restore(location, { time: new Date(time) })).keyspaces[0]?.hookCalls;
  };
  expect(await restore(done)).toBeUndefined();
  expect([await restore(first), await deliver()]).toEqual([1, ["lamp"]]);
  expect([await restore(unchanged), await deliver()]).toEqual([2, ["lamp", "desk"]]);

  isUp = false;
  await kv.command("orders", "2", "sofa");
  await addPoint(node, storage);
  const last = await addPoint(node, storage);
  for (const laterMs of [1_000, 2_000])
    await expirePoints(storage, { series: last.clusterId, keepMs: 1, now: Date.now() + laterMs });
  for (const { hookCalls } of saved) expect(dataFilesOf(last)).not.toContain(hookCalls?.file);
  await deliver();
  expect([await restore(last), await deliver()]).toEqual([1, ["sofa"]]);
});

test("a consensus group gets its pending calls back from a backup and from a point", async () => {
  const module: DataModule<number, number, string, null, number> = {
    init: () => 0,
    command: (sum, amount) => [`added ${amount}`, sum + amount],
    query: (sum) => sum,
  };
  const start = async (onCommandCommitted: (...call: unknown[]) => void) => {
    const node = await openNode();
    const hook = { untilDone: true, onCommandCommitted };
    await node.fleet.addConsensusGroup("sum", 1, { module, hook });
    return node;
  };
  const from = await start(() => {
    throw new Error("the ledger is down");
  });
  const [storage, backup] = [newStorage(), join(scratchDirectory(), "backup")];
  await from.fleet.command("sum", 1);
  await addPoint(from, storage);
  await from.fleet.command("sum", 2);
  const point = await addPoint(from, storage);
  await from.fleet.admin.backup(backup);

  const sent: unknown[] = [];
  const to = await start((...call) => void sent.push(call));
  const { fleet } = to;
  for (const location of [backup, point.location]) {
    const { keyspaces } = await fleet.admin.restore(location, { overwrite: true });
    expect(keyspaces).toMatchObject([{ hookCalls: 2 }]);
    await eventually("the calls", () => sent.length >= 2);
    expect(sent.splice(0)).toEqual([
      [0, 1, "added 1", 1],
      [1, 2, "added 2", 3],
    ]);
    expect(await fleet.query("sum", null)).toBe(3);
  }

  const ports = lifecycleOf(to).adminPorts();
  const outdated = vi
    .spyOn(ports, "spreadHolds")
    .mockResolvedValue([...ports.fleet().nodes.keys()]);
  const held = [{ name: "group:sum", hasHookCalls: true }];
  await expectCode(() => new ClusterTarget(ports).hold(held, "restore"), "UPGRADE_REQUIRED");
  outdated.mockRestore();
});
