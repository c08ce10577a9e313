/** The schedule summary in `status`. */
import { expect, test } from "vitest";
import { SCHEDULES_READ_MAX, SCHEDULES_SHOWN_MAX } from "../../../ts/admin/status/schedules.ts";
import { scheduleModule } from "../../../ts/calls/schedules/module.ts";
import type { ScheduleView } from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { counterModule } from "../node/support/modules.ts";
import { newNode, openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const DAY = 86_400_000;
const nothing = () => undefined;

function troubles(shown: readonly ScheduleView[]): Record<string, ScheduleView["trouble"]> {
  return Object.fromEntries(shown.map(({ name, trouble }) => [name, trouble]));
}

test("any node lists all schedules, with failed, lost and overdue ones first", async () => {
  await using cluster = await createTestCluster();
  // The queried node does not open the schedules.
  const [asked, worker, other] = cluster.nodes as [TestNode, TestNode, TestNode];
  const first = await other.kv.openSchedules("jobs");
  const second = await worker.kv.openSchedules("jobs");
  const shown = async () => (await asked.fleet.admin.status()).schedules;

  await first.run("calm", { every: 10 * DAY }, nothing);
  await first.run("fails", { every: 10 * DAY }, () => {
    throw new Error("a secret of its data");
  });
  await second.run("hangs", { every: 10 * DAY }, () => new Promise(nothing));
  await second.run("tidy", { every: 11 * DAY }, nothing);
  // The summary comes from the nearest replica, which may lag.
  await expect
    .poll(shown, { timeout: 10_000 })
    .toMatchObject({ total: 4, lookedAt: 4, inTrouble: 0, unreadable: [] });

  await cluster.advanceTime(10 * DAY);
  // The clock is read when a timing is set.
  await first.run("calm", { every: 10 * DAY }, nothing);
  await first.run("fails", { every: 10 * DAY }, () => {
    throw new Error("a secret of its data");
  });
  await second.run("hangs", { every: 10 * DAY }, () => new Promise(nothing));
  await eventually("three runs", async () => {
    const { shown: all } = await shown();
    const begun = all.filter(({ last, runsAt }) => last !== null || runsAt !== null);
    return begun.length === 3 && all.find(({ name }) => name === "hangs")?.runsAt === worker.name;
  });
  expect(troubles((await shown()).shown)).toEqual({
    ...{ fails: "failed", hangs: null, tidy: null, calm: null },
  });

  await first.close();
  await cluster.kill(worker);
  await cluster.advanceTime(2 * DAY);
  const after = await shown();
  expect(troubles(after.shown)).toEqual({
    ...{ fails: "failed", hangs: "lost", tidy: "overdue", calm: null },
  });
  expect(after.inTrouble).toBe(3);
  expect(after.shown.at(-1)?.name).toBe("calm");
  expect(after.shown.find(({ name }) => name === "calm")?.last).toMatchObject({ outcome: "done" });
  // Read-only clients see no application data, and dumps contain no schedule names.
  expect(JSON.stringify(after)).not.toContain("secret");
  expect(JSON.stringify(await asked.fleet.admin.sysdump())).not.toContain('"tidy"');
});

test("omits a schedule removed during a run, although its lease remains", async () => {
  const node = await openNode();
  const jobs = await node.kv.openSchedules("jobs");
  const stored = await node.kv.bindKeyspace("jobs", scheduleModule);
  await jobs.run("stays", { every: DAY }, nothing);
  await stored.command("goes", { type: "set", timing: { every: 1 } });
  await eventually("a run", async () => {
    const { run } = await stored.command("goes", { type: "begin", node: "another", lease: DAY });
    return run !== null;
  });
  await jobs.remove("goes");
  const { schedules } = await node.fleet.admin.status();
  expect(schedules).toMatchObject({ total: 1, lookedAt: 1, shown: [{ name: "stays" }] });
});

test("lists a few of many schedules and counts all", async () => {
  const node = await openNode();
  const jobs = await node.kv.openSchedules("jobs");
  const count = SCHEDULES_READ_MAX + 20;
  const names = Array.from({ length: count }, (_, at) => `job ${at}`);
  await Promise.all(names.map((name) => jobs.run(name, { every: DAY }, nothing)));
  const { schedules } = await node.fleet.admin.status();
  expect(schedules).toMatchObject({ total: count, lookedAt: SCHEDULES_READ_MAX, inTrouble: 0 });
  expect(schedules.shown).toHaveLength(SCHEDULES_SHOWN_MAX);
  await jobs.close();
});

test("lists an older release's unmarked schedules once they are opened", async () => {
  const node = await openNode();
  const none = { total: 0, lookedAt: 0, inTrouble: 0, shown: [], unreadable: [] };
  await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
  await node.kv.openKeyspace("jobs", scheduleModule, null, { maxShards: 1 });
  await node.kv.command("jobs", "tidy", { type: "set", timing: { every: DAY, missed: "run" } });
  expect((await node.fleet.admin.status()).schedules).toMatchObject(none);
  await node.kv.openSchedules("jobs");
  const { schedules } = await node.fleet.admin.status();
  expect(schedules).toMatchObject({ total: 1, shown: [{ keyspace: "jobs", name: "tidy" }] });
  await node.kv.deregisterKeyspace("jobs");
  expect((await node.fleet.admin.status()).schedules).toMatchObject(none);
});

test("reports unreadable keyspaces without blocking", async () => {
  const dataDir = scratchDirectory();
  const first = newNode({ dataDir });
  await first.fleet.activate("zone");
  await first.kv.init();
  const jobs = await first.kv.openSchedules("jobs");
  await jobs.run("tidy", { every: DAY }, nothing);
  await first.close();
  const second = newNode({ dataDir });
  await second.fleet.activate("zone");
  await second.kv.init();
  const { schedules } = await second.fleet.admin.status();
  expect(schedules).toMatchObject({ total: 0, shown: [], unreadable: ["jobs"] });
  await second.kv.openSchedules("jobs");
  expect((await second.fleet.admin.status()).schedules).toMatchObject({ total: 1, unreadable: [] });
});
