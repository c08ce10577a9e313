/** The `backup` option on real nodes, with a directory as the destination. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  type BackupProgress,
  type NodeOptions,
  openStore,
  RaftFleet,
  type RaftKVNode,
  type RestorePoint,
} from "../../../ts/index.ts";
import { openChannels, openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { json, raftKv } from "../cli/support.ts";
import { metricOf } from "../node/support/metrics.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { openBank, PATIENT } from "../transactions/bank.ts";

const ACCOUNTS = Array.from({ length: 12 }, (_, at) => `account-${at}`);
const OPENING_BALANCE = 1_000_000;

const destination = () => ({ to: join(scratchDirectory(), "points"), every: 1_000 });
const statusOf = async ({ fleet }: RaftKVNode) => (await fleet.admin.status()).restorePoints;

async function startStore(options: NodeOptions) {
  const node = await openNode({ statsCollectionInterval: 50, ...options });
  return { node, store: await openStore({ kv: node.kv }) };
}

/** Waits for a point that began after this call. */
function nextPoint(node: RaftKVNode) {
  const now = Date.now();
  return eventually("a new point", async () => {
    await sleep(50);
    const last = (await statusOf(node))?.last;
    return last != null && Date.parse(last.time) > now && last;
  });
}

test("every point of running transfers has the total, through a split and the writer's death", async () => {
  const backup = destination();
  const cluster = await createTestCluster({
    options: { backup, workflowLockPeriod: 2_000 },
    start: (node) => openBank(node),
    timeout: 60_000,
  });
  onTestFinished(() => cluster.close());
  await cluster.settled();
  const [first] = cluster.nodes as [TestNode];
  const opening = first.kv.atomic();
  for (const key of ACCOUNTS) opening.command("bank", key, { add: OPENING_BALANCE });
  await opening.commit(PATIENT);
  const opened = await nextPoint(first);
  const writer = cluster.nodes.find(({ name }) => name === opened.node) as TestNode;
  const caller = cluster.nodes.find((node) => node !== writer) as TestNode;
  let isRunning = true;
  const transfer = async (turn: number) => {
    for (; isRunning; turn += 5) {
      const move = caller.kv.atomic();
      move.command("bank", ACCOUNTS[turn % 12] as string, { add: -turn });
      move.command("bank", ACCOUNTS[(turn + 1) % 12] as string, { add: turn });
      // A transfer may fail while its shard has no leader.
      await move.commit(PATIENT).catch(() => undefined);
      await sleep(2);
    }
  };
  const transfers = Promise.all([1, 7].map(transfer));
  try {
    await cluster.split("bank");
    await nextPoint(caller);
    await cluster.kill(writer);
    expect((await nextPoint(caller)).node).not.toBe(writer.name);
  } finally {
    isRunning = false;
    await transfers;
  }
  expect(metricOf(await caller.fleet.metrics(), "restore_point_age_seconds")).toBeLessThan(60);
  await cluster.close();

  const points = await RaftFleet.admin.restorePoints(backup.to);
  const node = await openNode();
  const bank = await openBank(node);
  const states = new Set<string>();
  for (const { time, location } of points
    .filter((point) => point.time >= Date.parse(opened.time))
    .slice(-6)) {
    await node.fleet.admin.restore(location, { time, exact: true });
    const balances = await Promise.all(ACCOUNTS.map((key) => bank.query(key, "balance")));
    expect(balances.reduce((sum, it) => (sum ?? 0) + (it ?? 0), 0)).toBe(12 * OPENING_BALANCE);
    states.add(balances.join());
  }
  states.delete(ACCOUNTS.map(() => OPENING_BALANCE).join());
  expect(states.size).toBeGreaterThan(0);
});

test("a new cluster with the same option restores the old one's data, and expires none of it", async () => {
  const backup = destination();
  const old = await startStore({ backup });
  await old.store.set("owner", "Ada");
  await nextPoint(old.node);
  await old.node.close();
  const before = await RaftFleet.admin.restorePoints(backup.to);

  const { node, store } = await startStore({ backup: { ...backup, keep: 1_000 } });
  await eventually("the wait", async () => (await statusOf(node))?.state === "waiting for data");
  expect(await RaftFleet.admin.restorePoints(backup.to)).toEqual(before);
  expect(metricOf(await node.fleet.metrics(), "restore_point_age_seconds")).toBeNaN();
  await node.fleet.admin.restore(backup.to);
  expect(await store.get("owner")).toBe("Ada");

  const { id } = await nextPoint(node);
  await eventually("the expiry of its first point", async () => {
    await sleep(100);
    return (await RaftFleet.admin.restorePoints(backup.to)).every((point) => point.id !== id);
  });
  expect(await RaftFleet.admin.restorePoints(backup.to)).toEqual(expect.arrayContaining(before));
});

test("a new cluster that has only opened parts waits, until it is restored or has a job", async () => {
  const backup = destination();
  const start = async () => {
    const { node } = await startStore({ backup });
    await openChannels("news", { kv: node.kv });
    return { node, queue: await openQueue("mail", { kv: node.kv }) };
  };
  const startWaiting = async () => {
    const { node, queue } = await start();
    const { admin } = node.fleet;
    const isCounted = async () => (await admin.keyspaces()).filter(({ keys }) => keys).length === 2;
    await eventually("the parts' keys", isCounted);
    await eventually("the wait", async () => (await statusOf(node))?.state === "waiting for data");
    await sleep(1.5 * backup.every);
    expect(await statusOf(node)).toMatchObject({ state: "waiting for data", last: null });
    return { node, queue };
  };
  const old = await start();
  await old.queue.add("welcome");
  await nextPoint(old.node);
  await old.node.close();

  const [restored, used] = await Promise.all([startWaiting(), startWaiting()]);
  await restored.node.fleet.admin.restore(backup.to);
  expect(await restored.queue.counts()).toMatchObject({ waiting: 1 });
  await used.queue.add("first");
  await Promise.all([nextPoint(restored.node), nextPoint(used.node)]);
});

test("an unfinished restore pauses the points", async () => {
  const backup = destination();
  const { node, store } = await startStore({ backup });
  await store.set("owner", "Ada");
  const { time } = await nextPoint(node);
  await store.set("owner", "Grace");
  const onProgress = ({ step }: BackupProgress) => {
    if (step === "place") throw new Error("interrupted");
  };
  const restore = node.fleet.admin.restore(backup.to, { time, exact: true, onProgress });
  await expect(restore).rejects.toThrow("interrupted");
  const heldAt = Date.now();
  expect((await statusOf(node))?.state).toBe("restoring");
  await sleep(1.5 * backup.every);
  const resumedAt = Date.now();
  await node.fleet.admin.abandonRestore();
  await nextPoint(node);
  const times = (await RaftFleet.admin.restorePoints(backup.to)).map((point) => point.time);
  expect(times.filter((at) => at > heldAt && at < resumedAt)).toEqual([]);
});

test("untouched groups are no data, and their unfinished restore pauses the points", async () => {
  const backup = destination();
  const module = {
    init: () => 0,
    command: (_: number, next: number) => [null, next] as [null, number],
    query: (state: number) => state,
  };
  const start = async () => {
    const node = await openNode({ backup });
    await node.fleet.addConsensusGroup("numbers", 1, { module });
    return node;
  };
  const old = await start();
  await old.fleet.command("numbers", 41);
  await nextPoint(old);
  await old.close();

  const node = await start();
  await eventually("the wait", async () => (await statusOf(node))?.state === "waiting for data");
  const onProgress = ({ step }: BackupProgress) => {
    if (step === "place") throw new Error("interrupted");
  };
  await expect(node.fleet.admin.restore(backup.to, { onProgress })).rejects.toThrow("interrupted");
  expect(await node.fleet.admin.status()).toMatchObject({
    problems: [expect.stringContaining("the backups of group:numbers wait for the restore")],
    restorePoints: { state: "restoring", last: null },
  });
  await node.fleet.admin.restore(backup.to);
  expect(await node.fleet.query("numbers", null)).toBe(41);
  await nextPoint(node);

  const again = { time: Date.now(), onProgress };
  await expect(node.fleet.admin.restore(backup.to, again)).rejects.toThrow("interrupted");
  expect(await node.fleet.admin.abandonRestore()).toEqual(["group:numbers"]);
  await nextPoint(node);
});

test("the member of a shared node writes the points", async () => {
  const backup = destination();
  vi.stubEnv("RAFT_KV_BACKUP_TO", backup.to);
  onTestFinished(() => void vi.unstubAllEnvs());
  const options = { shared: true, dataDir: scratchDirectory(), backup: { every: "1s" } };
  const { node, store } = await startStore(options);
  await store.set("owner", "Ada");
  expect(await nextPoint(node)).toMatchObject({ keys: 1, to: backup.to });
});

test("an unusable destination is reported once, and stops neither calls nor close", async () => {
  const backup = destination();
  writeFileSync(backup.to, "a file");
  const { node, store } = await startStore({ backup, admin: { port: 0 } });
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  await eventually("two failures", async () => ((await statusOf(node))?.failures ?? 0) >= 2);
  await store.set("owner", "Ada");
  expect(warnings.filter((text) => text.includes(backup.to)).length).toBeLessThanOrEqual(1);
  expect(metricOf(await node.fleet.metrics(), "restore_point_failures")).toBeGreaterThan(1);
  const { output } = await raftKv(["status", "--connect", node.fleet.adminAddress as string]);
  expect(output).toMatch(/^backup +failing; no point yet \(every 1 s to .*points\)$/m);
  expect(output).toMatch(/^! node-\w+ could not write a restore point at .*points/m);
});

test("beside another cluster's points, the CLI restores the cluster's own by time", async () => {
  const backup = destination();
  const [own, other] = [
    await startStore({ backup, admin: { port: 0 } }),
    await startStore({ backup }),
  ];
  await Promise.all([own.store.set("owner", "Ada"), other.store.set("owner", "Alan")]);
  const [{ time }] = await Promise.all([nextPoint(own.node), nextPoint(other.node)]);
  await own.store.set("owner", "Grace");
  const at = ["--connect", own.node.fleet.adminAddress as string, "--json", "--yes"];
  await json(raftKv(["restore", backup.to, "--time", time, "--exact", ...at]));
  expect(await own.store.get("owner")).toBe("Ada");
});

test("the CLI lists the points through the cluster and offline, and verifies one", async () => {
  const backup = destination();
  const { node, store } = await startStore({ backup, admin: { port: 0 } });
  await store.set("owner", "Ada");
  const { time } = await nextPoint(node);
  await store.set("guest", "Grace");
  await nextPoint(node);
  const at = ["--connect", node.fleet.adminAddress as string];
  const listed = (await json(raftKv(["restore-points", "--json", ...at]))) as RestorePoint[];
  expect(listed).toContainEqual(expect.objectContaining({ time: Date.parse(time), keys: 1 }));
  await node.close();
  const { output } = await raftKv(["restore-points", backup.to, "--limit", "1"]);
  expect(output).toMatch(/^cluster raft-kv \(.+\): \d+ points since .*\n.* ago █[█·]+ now\n/);
  const verified = raftKv(["backup", "--status", backup.to, "--time", time, "--json"]);
  expect(await json(verified)).toMatchObject({ keys: 1 });
});

test("a script that closes at once leaves a point, also beside those of another cluster", async () => {
  const backup = { ...destination(), every: "1h" };
  for (const owner of ["Ada", "Grace"]) {
    const store = await openStore({ dataDir: ":memory:", logger: null, backup });
    await store.set("owner", owner);
    await store.close();
  }
  expect(await RaftFleet.admin.restorePoints(backup.to)).toMatchObject([{ keys: 1 }, { keys: 1 }]);
});
