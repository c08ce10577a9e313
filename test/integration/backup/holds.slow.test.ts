/** Jobs, schedules, alarms and hooks wait while their keyspaces are restored. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const HOUR_MS = 3_600_000;
/** Longer than the polling intervals of workers and schedules. */
const QUIET_MS = 700;
const ALL_WORK = ["alarm", "expiry", "job", "outbox", "schedule"];
const KEYSPACES = ["jobs", "orders", "reminders", "schedules"];

const timed: ValuePerKey<number, string, "alarm" | "ttl" | "plain", null, null, number> = {
  command(_value, _size, _key, kind, context) {
    if (kind === "alarm") context.alarms = { due: context.now + HOUR_MS };
    if (kind === "ttl") context.endsAt = context.now + HOUR_MS;
    return [null, 1, 1, 1];
  },
  alarm: (value) => [null, 1, value + 1, 1],
  query: (value) => [value, 1],
};

/** A cluster whose nodes record the background work that they start. */
async function startService(nodes: number, hasWorkers: boolean) {
  const ran = new Set<string>();
  const start = async ({ kv }: Pick<RaftKVNode, "kv">) => {
    const queue = await openQueue("jobs", { kv });
    const hook = { onAlarm: () => ran.add("alarm"), onValueExpired: () => ran.add("expiry") };
    const outbox = { untilDone: true, onCommandCommitted: () => ran.add("outbox") };
    await kv.openKeyspace("orders", timed, outbox, { maxShards: 1 });
    await kv.openKeyspace("reminders", timed, hook, { maxShards: 4 });
    const schedules = await kv.openSchedules("schedules");
    await schedules.run("hourly", { every: HOUR_MS }, () => void ran.add("schedule"));
    if (hasWorkers) queue.work(() => void ran.add("job"));
  };
  const cluster = await createTestCluster({ nodes, start });
  const node = cluster.nodes[0]!;
  return { cluster, ran, kv: node.kv, admin: node.fleet.admin };
}

async function backUpService(): Promise<string> {
  const { cluster, kv, admin } = await startService(1, false);
  await using _ = cluster;
  await (await openQueue("jobs", { kv })).add("mail");
  await kv.command("orders", "order", "plain");
  await kv.command("reminders", "alarm", "alarm");
  await kv.command("reminders", "ttl", "ttl");
  await kv.command("reminders", "plain", "plain");
  const directory = join(scratchDirectory(), "backup");
  await admin.backup(directory);
  return directory;
}

/** Fails a restore right after its last write, and makes all work due. */
async function interrupt(nodes: number) {
  const directory = await backUpService();
  const service = await startService(nodes, true);
  const onProgress = ({ step, done }: { step: string; done: number }) => {
    if (step === "place" && done === 1) throw new Error("interrupted");
  };
  const restore = () => service.admin.restore(directory, { onProgress });
  const { message } = await expectCode(restore, "BACKUP_FAILED");
  expect(message).toMatch(/run the restore again, or .*abandon-restore/);
  await service.kv.command("orders", "new", "plain");
  service.cluster.advanceTime(2 * HOUR_MS);
  return { ...service, directory };
}

test("work waits through a split and a restart of all nodes, until the restore is repeated", async () => {
  const { cluster, ran, directory } = await interrupt(3);
  await using _ = cluster;
  await cluster.split("reminders");
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
  await cluster.settled();
  await sleep(QUIET_MS);
  expect([...ran]).toEqual([]);
  const node = cluster.nodes[0]!;
  expect(await node.kv.query("reminders", "alarm", null)).toBe(1);
  expect((await node.fleet.admin.status()).problems.join()).toMatch(
    /reminders.* wait for the restore .* run it again, or .*abandon-restore/,
  );

  await node.fleet.admin.restore(directory);
  await eventually("all work", () => ran.size === ALL_WORK.length);
  expect((await node.fleet.admin.status()).problems.join()).not.toMatch(/restore/);
});

test("skipMissing resumes one queue, and abandonRestore everything", async () => {
  const { cluster, ran, kv, admin } = await interrupt(1);
  await using _ = cluster;
  await sleep(QUIET_MS);
  expect([...ran]).toEqual([]);
  // A command is not held up, and does not overtake its key's alarm.
  await kv.command("reminders", "alarm", "plain");
  await (await openQueue("jobs", { kv })).skipMissing();
  await eventually("the job", () => ran.size > 0);
  expect([...ran]).toEqual(["job"]);

  expect(await admin.abandonRestore()).toEqual(KEYSPACES);
  await eventually("all work", () => ran.size === ALL_WORK.length);
  expect([...ran].sort()).toEqual(ALL_WORK);
  expect(await admin.abandonRestore()).toEqual([]);
});

test("the alarm of a value that has expired since the backup fires once, and replaces no key", async () => {
  const expiring: typeof timed = {
    ...timed,
    command(value, size, key, kind, context) {
      if (kind !== "plain") context.endsAt = context.now + 2 * HOUR_MS;
      return timed.command(value, size, key, kind === "alarm" ? kind : "plain", context);
    },
  };
  const events: string[] = [];
  const hook = {
    onAlarm: (_before: number, _size: number, key: string) => events.push(`alarm of ${key}`),
    onValueExpired: (value: number, _size: number, key: string) =>
      events.push(`${key} was ${value}`),
  };
  await using cluster = await createTestCluster({ nodes: 1 });
  const { kv, fleet } = cluster.nodes[0]!;
  const open = () => kv.openKeyspace("reminders", expiring, hook, { maxShards: 1 });
  const saved = await open();
  for (const key of ["due", "rewritten"]) await saved.command(key, "alarm");
  await saved.command("no alarm", "ttl");
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await kv.deregisterKeyspace("reminders");
  const reminders = await open();
  await reminders.command("rewritten", "plain");
  cluster.advanceTime(3 * HOUR_MS);

  const onProgress = ({ step, done }: { step: string; done: number }) => {
    if (step === "place" && done === 1) throw new Error("interrupted");
  };
  await expectCode(() => fleet.admin.restore(directory, { onProgress }), "BACKUP_FAILED");
  await fleet.admin.restore(directory, { overwrite: true });
  await eventually("the expiry", () => events.length >= 2);
  expect(await reminders.query("due", null)).toBeUndefined();
  expect(await reminders.query("rewritten", null)).toBe(1);
  expect(events).toEqual(["alarm of due", "due was 2"]);
});

test("a restore that fails before its first write holds nothing", async () => {
  const directory = await backUpService();
  const { cluster, kv, admin } = await startService(1, false);
  await using _ = cluster;
  await kv.command("orders", "order", "ttl");
  await expectCode(() => admin.restore(directory), "RESTORE_CONFLICT");
  expect(await admin.abandonRestore()).toEqual([]);
});
