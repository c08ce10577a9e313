/** Schedules: recurring jobs that run on one node of a cluster at a time. */
import { expect, it } from "vitest";
import type { RaftKVError, ScheduledRun, Schedules } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const LEASE = { lease: 1_000 };
const MINUTE = 60_000;
const DAY = 24 * 60 * MINUTE;

interface RecordedRun extends ScheduledRun {
  readonly at: TestNode;
}

/** Starts three nodes that can all run a schedule. Their runs are recorded in `runs`. */
async function start(work: (run: RecordedRun) => unknown = () => undefined) {
  const runs: RecordedRun[] = [];
  const opened = new Map<string, Schedules>();
  const cluster = await createTestCluster({
    start: async (node) => {
      opened.set(node.name, await node.kv.openSchedules("jobs", LEASE));
    },
  });
  const run = (node: TestNode, every: number) =>
    opened.get(node.name)?.run("tidy", { every }, async (given) => {
      const done = { ...given, at: node };
      runs.push(done);
      await work(done);
    });
  return { cluster, opened, run, runs };
}

it("a schedule runs once per due time and continues elsewhere when its node dies", async () => {
  let running = 0;
  const { cluster, run, runs } = await start(async () => {
    expect(++running).toBe(1);
    await sleep(5);
    running--;
  });
  await using _ = cluster;
  await Promise.all(cluster.nodes.map((node) => run(node, 100)));
  await eventually("ten runs", () => runs.length >= 10);
  const { at } = runs.at(-1) as RecordedRun;
  await cluster.kill(at);
  const before = runs.length;
  await eventually("runs elsewhere", () => runs.length >= before + 10);
  expect(runs.slice(before + 1).every((done) => done.at !== at)).toBe(true);
  const times = runs.map(({ due }) => due.getTime());
  // A run in progress when its node died is repeated.
  expect(new Set(times).size).toBeGreaterThanOrEqual(times.length - 1);
  const tokens = runs.map(({ token }) => token);
  expect(tokens).toEqual([...tokens].sort((a, b) => a - b));
  expect(new Set(tokens).size).toBe(tokens.length);
});

it("a run on a partitioned node is aborted and repeated on another node", async () => {
  let lost: unknown;
  const { cluster, opened, run, runs } = await start(async ({ signal }) => {
    if (runs.length > 1) return;
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    lost = signal.reason;
  });
  await using _ = cluster;
  await Promise.all(cluster.nodes.map((node) => run(node, DAY)));
  await cluster.advanceTime(DAY);
  // The clock is only polled periodically. Registering again checks it now.
  await Promise.all(cluster.nodes.map((node) => run(node, DAY)));
  await eventually("a run", () => runs.length === 1);
  const [first] = runs as [RecordedRun];
  const others = cluster.nodes.filter((node) => node !== first.at);
  await cluster.partition([first.at], others);
  await eventually("the run to be aborted", () => lost !== undefined);
  expect((lost as RaftKVError).code).toBe("TIMEOUT");
  await Promise.all(others.map((node) => run(node, DAY)));
  await eventually("the run elsewhere", () => runs.length === 2);
  const [, second] = runs as [RecordedRun, RecordedRun];
  expect(second.due).toEqual(first.due);
  expect(second.token).toBeGreaterThan(first.token);
  expect(second.at).not.toBe(first.at);
  const currentStatus = async () => (await opened.get(second.at.name)?.list())?.[0];
  await eventually("the run to finish", async () => (await currentStatus())?.running === null);
  const status = await currentStatus();
  expect(status).toMatchObject({ name: "tidy", last: { outcome: "done" } });
  expect(status?.next).toBe(new Date(first.due.getTime() + DAY).toISOString());
  expect(await second.at.fleet.admin.schedules("jobs")).toEqual([status]);
});

it("schedules report outcomes, catch up or skip missed runs, and can be removed", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const [node] = cluster.nodes as [TestNode];
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const jobs = await node.kv.openSchedules("jobs", LEASE);
  const runs: string[] = [];
  const note = ({ name }: ScheduledRun) => runs.push(name);
  const start = async () => {
    await jobs.run("made up", { cron: "0 3 * * *" }, note);
    await jobs.run("skipped", { cron: "0 3 * * *", missed: "skip" }, note);
    await jobs.run("fails", { every: 100 }, () => {
      throw new Error("no paper");
    });
  };
  await start();
  const next = async () => (await jobs.list()).map((schedule) => Date.parse(schedule.next ?? ""));
  const [, due = 0, same] = await next();
  expect(same).toBe(due);
  expect(new Date(due).toISOString()).toMatch(/T03:00:00.000Z$/);
  await cluster.advanceTime(due + 3 * DAY + MINUTE - cluster.now);
  await start();
  await eventually("one catch-up run", () => runs.length > 0);
  await eventually("the same time for both", async () => {
    const [, madeUp, skipped] = await next();
    return madeUp === due + 4 * DAY && skipped === madeUp;
  });
  expect(runs).toEqual(["made up"]);
  await eventually("the warning", () => warnings.length > 0);
  expect(warnings[0]?.message).toContain("no paper");
  // The outcome is recorded shortly after the warning.
  const failing = await eventually("the run's outcome", async () => {
    const [fails] = await jobs.list();
    return fails?.last != null && fails;
  });
  expect(failing.last).toMatchObject({ outcome: "failed", error: "no paper" });

  await jobs.remove("fails");
  expect((await jobs.list()).map(({ name }) => name)).toEqual(["made up", "skipped"]);
  await jobs.run("fails", { every: 100 }, note);
  await eventually("a greater token", async () => {
    const [again] = await jobs.list();
    return (again?.last?.token ?? 0) > (failing.last?.token ?? 0);
  });
  await jobs.close();
  const before = runs.length;
  await sleep(300);
  expect(runs.length).toBe(before);
});

it("invalid schedule options are rejected", async () => {
  const node = await openNode();
  const codeOf = (call: Promise<unknown>) => call.catch((error: RaftKVError) => error.code);
  expect(await codeOf(node.kv.openSchedules("jobs", { lease: 1 }))).toBe("INVALID_OPTION");
  const jobs = await node.kv.openSchedules("jobs");
  const wrong = [
    undefined,
    {},
    { every: 0 },
    { every: 1.5 },
    { every: 1000, cron: "* * * * *" },
    { every: 1000, timeZone: "UTC" },
    { cron: "61 * * * *" },
    { cron: "* * *" },
    { cron: 5 },
    { cron: "0 3 * * *", timeZone: "Europe/Nowhere" },
    { every: 1000, missed: "twice" },
    { evry: 1000 },
  ];
  for (const timing of wrong) {
    const run = jobs.run("job", timing as { every: number }, () => undefined);
    expect(await codeOf(run), JSON.stringify(timing)).toBe("INVALID_OPTION");
  }
  expect(await codeOf(jobs.run("job", { every: 1000 }, "work" as never))).toBe("INVALID_OPTION");
  expect(await jobs.list()).toEqual([]);
});
