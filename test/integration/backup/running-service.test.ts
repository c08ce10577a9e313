/** Restores into a service whose schedules, workers and locks are already in use. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { openLocks, openQueue } from "../../../ts/parts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

async function backUp(node: RaftKVNode): Promise<string> {
  const directory = join(scratchDirectory(), "backup");
  await node.fleet.admin.backup(directory);
  return directory;
}

async function startService() {
  const node = await openNode();
  const { kv } = node;
  const tokens: number[] = [];
  const schedules = await kv.openSchedules("schedules");
  await schedules.run("yearly", { cron: "0 3 1 7 *" }, () => {});
  await schedules.run("often", { every: 100 }, ({ token }) => void tokens.push(token));
  const locks = await openLocks("locks", { kv, lease: 600_000 });
  await eventually("a run", () => tokens.length > 0);
  return { node, schedules, tokens, locks, queue: await openQueue("jobs", { kv }) };
}

test("a plain restore succeeds beside schedules, an idle worker and a held lock", async () => {
  const first = await startService();
  await first.queue.add("bill");
  const before = await first.locks.acquire("leader");
  const directory = await backUp(first.node);
  await before.release();

  const second = await startService();
  const held = await second.locks.acquire("leader");
  const job = new Promise((resolve) => second.queue.work(({ data }) => resolve(data)));
  await eventually("the worker's key", async () => {
    for await (const _ of second.node.kv.keys("jobs")) return true;
    return false;
  });
  await second.node.fleet.admin.restore(directory);
  expect(await job).toBe("bill");
  expect(await second.locks.tryAcquire("leader")).toBeFalsy();
  await held.release();
  await (await second.locks.acquire("leader")).release();
  await expectCode(() => second.node.fleet.admin.restore(directory), "RESTORE_CONFLICT");
});

test("tokens of schedules and jobs keep rising when a restore rewinds their state", async () => {
  const { node, schedules, tokens, queue } = await startService();
  await queue.add("bill");
  await schedules.close();
  const directory = await backUp(node);
  const jobTokens: number[] = [];
  queue.work(({ token }) => void jobTokens.push(token));
  for (const round of [1, 2]) {
    const runs = tokens.length;
    await schedules.run("often", { every: 100 }, ({ token }) => void tokens.push(token));
    await eventually("a run and the job", () => tokens.length > runs && jobTokens.length >= round);
    await schedules.close();
    await node.fleet.admin.restore(directory, { exact: true });
  }
  for (const all of [tokens, jobTokens])
    expect(all).toEqual([...new Set(all)].sort((a, b) => a - b));
});

test("tokens of a busy lock do not outrun the clock, which is all a new cluster has", async () => {
  const { kv } = await openNode({ dataDir: ":memory:" });
  const locks = await openLocks("locks", { kv });
  for (let turn = 0; turn < 500; turn++) {
    expect(await locks.run("busy", ({ token }) => token - Date.now())).toBeLessThan(10);
  }
});

test("a conflict in the last keyspace is found before the first is written", async () => {
  const [from, to] = [await openNode(), await openNode()];
  for (const name of ["a", "z"]) {
    for (const { kv } of [from, to]) await kv.openKeyspace(name, mapModule, null, { maxShards: 1 });
    await from.kv.command(name, "key", { set: "saved" });
  }
  await to.kv.command("z", "key", { set: "current" });
  const directory = await backUp(from);
  const error = await expectCode(() => to.fleet.admin.restore(directory), "RESTORE_CONFLICT");
  expect(error).toMatchObject({ keyspace: "z", outcome: "not applied" });
  expect(await to.kv.query("a", "key", "get")).toBeUndefined();
});

test("backup.json may be saved again with other whitespace or another encoding", async () => {
  const node = await openNode();
  const directory = await backUp(node);
  const view = await node.fleet.admin.backupStatus(directory);
  const file = join(directory, "backup.json");
  const text = readFileSync(file, "utf8");
  const marked = `\ufeff${text.replaceAll("\n", "\r\n")}`;
  for (const saved of [marked, Buffer.from(marked, "utf16le"), JSON.stringify(JSON.parse(text))]) {
    writeFileSync(file, saved);
    expect(await node.fleet.admin.backupStatus(directory)).toEqual(view);
  }
});
