/** Alarms on real nodes. Each alarm changes its value exactly once, whichever node leads. */
import { join } from "node:path";
import { expect, it } from "vitest";
import { MUTATION_BYTES_MAX } from "../../../../ts/base/limits.ts";
import { defineValue, type LeaderHook, type ValuePerKey } from "../../../../ts/index.ts";
import { ALARM_KEYS_PER_TURN } from "../../../../ts/shard/leader/expiry/expiry.ts";
import type { AlarmTimes } from "../../../../ts/shard/module/alarms.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const MINUTE_MS = 60_000;

/** The names of the alarms that fired, and filler data. */
interface Log {
  readonly fired: readonly string[];
  readonly notes: ReadonlyMap<number, string>;
}

const NOTHING: Log = { fired: [], notes: new Map() };

/** `in` maps each alarm's name to the minutes until it is due. */
interface Plan {
  readonly in?: Readonly<Record<string, number>>;
  readonly endsIn?: number;
  readonly notes?: number;
}

const logs = defineValue({
  commands: {
    plan(log: Log = NOTHING, _size, _key: string, { in: minutes, endsIn, notes }: Plan, context) {
      const entries = Object.entries(minutes ?? {});
      const times = entries.map(([name, left]) => [name, context.now + left * MINUTE_MS]);
      if (minutes !== undefined) context.alarms = Object.fromEntries(times);
      if (endsIn !== undefined) context.endsAt = context.now + endsIn * MINUTE_MS;
      const texts = Array.from({ length: notes ?? 0 }, (_, at) => [at, "n".repeat(100)] as const);
      const next = notes === undefined ? log : { ...log, notes: new Map(texts) };
      return [Object.keys(context.alarms ?? {}), 1, next, 1];
    },
    misuse(log = NOTHING, _size, _key, alarms: unknown, context) {
      context.alarms = alarms as AlarmTimes;
      return [null, 1, log, 1];
    },
    remove: (log) => [log?.fired, 1, undefined, 0],
  },
  queries: { fired: ({ fired }) => [fired, 1], notes: ({ notes }) => [notes.size, 1] },
  alarm(log, _size, _key, name, context) {
    if (name === "flaky" && failures++ < 2) throw new Error("not yet");
    if (name === "again") context.alarms = { ...context.alarms, last: context.now + MINUTE_MS };
    return [null, 1, { ...log, fired: [...log.fired, name] }, 1];
  },
});

let failures = 0;

const opening =
  (hook: LeaderHook<Log, string> | null = null) =>
  (node: TestNode) =>
    node.kv.openKeyspace("logs", logs, hook as never, { maxShards: 16 });

const plan = ({ kv }: TestNode, key: string, plan: Plan) => kv.command("logs", key, { plan });
const fired = async ({ kv }: TestNode, key: string) =>
  (await kv.query("logs", key, "fired")) as string[] | undefined;

it("each alarm fires once, also across a restart of all nodes", async () => {
  const heard: string[] = [];
  const onAlarm = (before: Log, _size: number, key: string, name: string, after?: Log) =>
    void heard.push(`${key} ${name} ${before.fired.length} ${after?.fired.length}`);
  await using cluster = await createTestCluster({ start: opening({ onAlarm }) });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  await cluster.settled();
  expect(await plan(first, "a", { in: { soon: 1, later: 5, again: 2 } })).toEqual([
    ...["soon", "later", "again"],
  ]);
  await plan(second, "b", { in: { one: 1 } });
  await plan(third, "c", { in: { one: 1 } });
  // Alarms are kept unless a command assigns `context.alarms`, which replaces all of them.
  expect(await plan(first, "b", {})).toEqual(["one"]);
  await plan(first, "c", { in: {} });
  cluster.advanceTime(MINUTE_MS);
  await eventually("the first alarms", async () => (await fired(first, "b"))?.length === 1);
  expect(await fired(second, "a")).toEqual(["soon"]);
  expect(await fired(third, "c")).toEqual([]);

  for (const node of cluster.nodes) await cluster.kill(node);
  await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
  cluster.advanceTime(10 * MINUTE_MS);
  const all = ["soon", "again", "later"];
  await eventually("the overdue alarms", async () => (await fired(first, "a"))?.length === 3);
  expect(await fired(second, "a")).toEqual(all);
  cluster.advanceTime(MINUTE_MS);
  await eventually(
    "the alarm set by another alarm",
    async () => (await fired(first, "a"))?.length === 4,
  );
  expect(await fired(third, "a")).toEqual([...all, "last"]);
  expect(await fired(first, "b")).toEqual(["one"]);
  await eventually("all hook calls", () => new Set(heard).size === 5);
  expect(new Set(heard)).toEqual(
    new Set(["a soon 0 1", "a again 1 2", "a later 2 3", "a last 3 4", "b one 0 1"]),
  );
});

it("a failed alarm is retried, and alarms are deleted with their key", async () => {
  const warnings: string[] = [];
  await using cluster = await createTestCluster({ nodes: 1, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  await plan(node, "a", { in: { flaky: 1 }, notes: 1 });
  await plan(node, "ends", { in: { early: 1, late: 3 }, endsIn: 2 });
  await plan(node, "both", { in: { late: 2 }, endsIn: 2 });
  await plan(node, "removed", { in: { one: 1 } });
  await node.kv.command("logs", "removed", "remove");
  await plan(node, "removed", {});
  for (let minute = 0; minute < 2; minute++) {
    cluster.advanceTime(MINUTE_MS);
    await eventually("the alarm to fail", () => warnings.length > minute);
    expect([await fired(node, "a"), await node.kv.query("logs", "a", "notes")]).toEqual([[], 1]);
  }
  expect(warnings[0]).toMatch(/an alarm: .*"a".*not yet/);
  cluster.advanceTime(MINUTE_MS);
  await eventually("the alarm to succeed", async () => (await fired(node, "a"))?.length === 1);
  expect(await fired(node, "removed")).toEqual([]);
  expect(await fired(node, "ends")).toBe(undefined);
  // Expiry wins over an alarm that is due at the same time.
  expect(await fired(node, "both")).toBe(undefined);
  expect(await plan(node, "both", {})).toEqual([]);
  expect(await plan(node, "ends", {})).toEqual([]);
});

it("alarms that are due together fire in bounded batches", async () => {
  const keys = 5 * ALARM_KEYS_PER_TURN;
  let fired = 0;
  const many: ValuePerKey<number, number, null, null, null, number> = {
    command: (_value, _size, _key, _arg, context) => {
      context.alarms = { ring: context.now + MINUTE_MS };
      return [null, 1, 0, 1];
    },
    query: (value) => [value, 1],
    alarm: () => [null, 1, ++fired, 1],
  };
  await using cluster = await createTestCluster({ nodes: 1 });
  const [{ kv }] = cluster.nodes as [TestNode];
  const values = await kv.openKeyspace("many", many, null, { maxShards: 1 });
  await Promise.all(Array.from({ length: keys }, (_, key) => values.command(key, null)));
  cluster.advanceTime(MINUTE_MS);
  let most = 0;
  for (let before = 0; fired < keys; before = fired) {
    await new Promise(setImmediate);
    most = Math.max(most, fired - before);
  }
  expect(most).toBeGreaterThan(1);
  expect(most).toBeLessThanOrEqual(ALARM_KEYS_PER_TURN);
});

it("alarms work on a chunked value that commands change", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  // Large enough for the engine to store the value in chunks.
  await plan(node, "a", { notes: 200 });
  await plan(node, "a", { in: { one: 1, two: 2 } });
  cluster.advanceTime(MINUTE_MS);
  await eventually("the first alarm", async () => (await fired(node, "a"))?.length === 1);
  await plan(node, "a", { in: {} });
  await plan(node, "a", { notes: 300 });
  await plan(node, "a", { in: { three: 1 } });
  cluster.advanceTime(MINUTE_MS);
  await eventually("the last alarm", async () => (await fired(node, "a"))?.length === 2);
  expect(await fired(node, "a")).toEqual(["one", "three"]);
  expect(await node.kv.query("logs", "a", "notes")).toBe(300);
});

it("backups include alarms", async () => {
  const directory = join(scratchDirectory(), "backup");
  await using from = await createTestCluster({ nodes: 1, start: opening() });
  const [source] = from.nodes as [TestNode];
  await plan(source, "a", { in: { one: 1, two: 5 }, endsIn: 10 });
  await source.fleet.admin.backup(directory);
  await using to = await createTestCluster({ nodes: 1, start: opening() });
  const [target] = to.nodes as [TestNode];
  await target.fleet.admin.restore(directory);
  expect(await target.fleet.admin.restore(directory)).toMatchObject({ keyspaces: [{ equal: 1 }] });
  to.advanceTime(2 * MINUTE_MS);
  await eventually("the first alarm", async () => (await fired(target, "a"))?.length === 1);
  expect(await plan(target, "a", {})).toEqual(["two"]);
  to.advanceTime(10 * MINUTE_MS);
  expect(await fired(target, "a")).toBe(undefined);
});

it("a command that sets invalid alarms fails and changes nothing", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: opening() });
  const [node] = cluster.nodes as [TestNode];
  const misuse = (alarms: unknown) => node.kv.command("logs", "a", { misuse: alarms });
  await plan(node, "a", { in: { one: 1 } });
  const message = (text: RegExp) => ({ message: expect.stringMatching(text) });
  for (const [alarms, text] of [
    [5, /must be an object of names and times.*not.*5/],
    [
      { soon: 60_000 },
      /context\.alarms\.soon must be a time in milliseconds since 1970.*not 60000/,
    ],
    [{ soon: "noon" }, /context\.alarms\.soon must be a time/],
    [{ ["n".repeat(300)]: Date.now() }, /300 characters/],
    [Object.fromEntries(Array.from({ length: 1_001 }, (_, at) => [at, Date.now()])), /1000 alarms/],
  ] as const) {
    await expect(misuse(alarms)).rejects.toMatchObject({
      code: "COMMAND_FAILED",
      ...message(text),
    });
  }
  expect(await plan(node, "a", {})).toEqual(["one"]);
  const { command, query } = logs;
  await node.kv.openKeyspace("deaf", { command, query }, null, { maxShards: 1 });
  const planned = node.kv.command("deaf", "a", { plan: { in: { one: 1 } } });
  await expect(planned).rejects.toMatchObject(message(/the module has no function alarm/));
});

it.each([
  ["a value with an uncloneable element", (list: unknown[]) => list.push(() => undefined)],
  ["an oversized value", (list: unknown[]) => list.push("x".repeat(MUTATION_BYTES_MAX))],
])("an alarm that returns %s is retried while its key stays available", async (_what, spoil) => {
  let fired = 0;
  const lists: ValuePerKey<unknown[], string, null, number, null, number> = {
    command(list, _size, _key, _arg, context) {
      if (list === undefined) context.alarms = { soon: context.now };
      return [list?.length ?? 0, 1, list ?? new Array(1_000).fill(0), 1];
    },
    query: ({ length }) => [length, 1],
    alarm(list) {
      fired++;
      spoil(list);
      return [null, 1, list, 1];
    },
  };
  const node = await openNode({ logger: null });
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  const keyspace = await node.kv.openKeyspace("lists", lists, null, { maxShards: 1 });
  await keyspace.command("a", null);
  expect(await keyspace.command("a", null)).toBe(1_000);
  expect(warnings[0]).toContain("an alarm: nextValue cannot be stored");
  await eventually("another attempt", () => fired > 1);
});

it.each([false, true])(
  "an alarm with a hook fires once even if it leaves the value unchanged (untilDone: %s)",
  async (untilDone) => {
    const waiting: ValuePerKey<number, string, "plan" | "left", string[], null, number> = {
      command(_value, _size, _key, what, context) {
        if (what === "plan") context.alarms = { soon: context.now, late: context.now + MINUTE_MS };
        return [Object.keys(context.alarms ?? {}), 1, 7, 1];
      },
      query: (value) => [value, 1],
      alarm: (value, size) => [[], 1, value, size],
    };
    const heard: string[] = [];
    const onAlarm = (_before: number, _size: number, _key: string, name: string) =>
      void heard.push(name);
    const dataDir = scratchDirectory();
    const open = async () => {
      const node = await openNode({ dataDir });
      const hook = { untilDone, onAlarm };
      return {
        node,
        keyspace: await node.kv.openKeyspace("waiting", waiting, hook, { maxShards: 1 }),
      };
    };
    const before = await open();
    await before.keyspace.command("a", "plan");
    await eventually("the alarm", () => heard.length > 0);
    await before.node.close();
    expect(await (await open()).keyspace.command("a", "left")).toEqual(["late"]);
    expect(heard).toEqual(["soon"]);
  },
);
