/** A restore owns its keys until it ends, is superseded or is abandoned. */

import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import type { AdminPorts } from "../../../ts/admin/ports.ts";
import { openStore, type RestoreOptions } from "../../../ts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { scratchDirectory } from "../node/support/nodes.ts";

const BRIEFLY = { timeout: 300 };

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 1 });
});
afterEach(async () => {
  vi.restoreAllMocks();
  await cluster.nodes[0]!.fleet.admin.abandonRestore();
});
afterAll(() => cluster.close());

/** A store whose backup has two keys, which have been deleted since. */
async function openSaved(name: string) {
  const { kv, fleet } = cluster.nodes[0]!;
  const { admin } = fleet;
  const store = await openStore<number>({ kv, name });
  await store.set("secret/0", 1);
  await store.set("other/0", 1);
  const directory = join(scratchDirectory(), "backup");
  await admin.backup(directory, { keyspaces: [name] });
  await store.clear();
  const restore = (options: RestoreOptions) =>
    admin.restore(directory, { keyspaces: [name], ...options });
  /** Runs a restore up to its first write. Returns a function that lets it continue. */
  const start = async (options: RestoreOptions) => {
    const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const spy = vi.spyOn(ClusterTarget.prototype, "place");
    spy.mockImplementationOnce(async function (this: ClusterTarget, ...args) {
      spy.mockRestore();
      reached.resolve();
      await resumed.promise;
      return this.place(...args);
    });
    const running = restore(options);
    await Promise.race([reached.promise, running]);
    return () => {
      resumed.resolve();
      return running;
    };
  };
  const holds = async () => (await admin.status()).problems.filter((it) => it.includes(name));
  return { store, admin, restore, start, holds };
}

async function expectStopped(resume: () => Promise<unknown>): Promise<void> {
  const { message } = await expectCode(resume, "BACKUP_FAILED");
  expect(message).toMatch(/abandoned or a later restore took over its keys$/);
}

test("a superseded restore writes nothing, and leaves the later one's keys blocked", async () => {
  const { store, start } = await openSaved("superseded");
  const first = await start({ overwrite: true });
  const second = await start({ overwrite: true });
  await expectStopped(first);
  expect(await store.count()).toBe(0);
  await expectCode(() => store.set("secret/0", 2, BRIEFLY), "RESTORE_IN_PROGRESS");
  await second();
  expect(await store.increment("secret/0", 1)).toBe(2);
});

test.each([true, false])(
  "an abandoned restore writes nothing (overwrite: %s)",
  async (overwrite) => {
    const { store, admin, start } = await openSaved(`abandoned-${overwrite}`);
    const resume = await start({ overwrite });
    await admin.abandonRestore();
    await expectStopped(resume);
    expect(await store.count()).toBe(0);
  },
);

test("a restore of a prefix stops a wider one, but not that of another prefix", async () => {
  const { store, restore, start, holds } = await openSaved("nested");
  const wide = await start({ overwrite: true });
  const other = await start({ overwrite: true, prefix: "other/" });
  await restore({ overwrite: true, prefix: "secret/" });
  await expectStopped(wide);
  await other();
  await expectCode(() => store.set("third", 2, BRIEFLY), "RESTORE_IN_PROGRESS");
  await restore({ overwrite: true });
  expect(await holds()).toEqual([]);
});

test.each([true, false])(
  "a restore of a prefix does not finish a wider one that adds keys (overwrite: %s)",
  async (overwrite) => {
    const { store, restore, start, holds } = await openSaved(`adding-${overwrite}`);
    const wide = await start({});
    await restore({ overwrite, prefix: "secret/" });
    expect(await holds()).toHaveLength(1);
    await store.set("secret/1", 2, BRIEFLY);
    await restore({});
    expect(await holds()).toEqual([]);
    await expectStopped(wide);
  },
);

test("status tells unfinished restores apart, without their prefixes or locations", async () => {
  const { restore, start, holds } = await openSaved("named");
  const { time, directory } = await restore({ dryRun: true });
  const resumes = [await start({ overwrite: true, prefix: "secret/" }), await start({})];
  const problems = await holds();
  const from = `from the backup or point of ${time}`;
  expect(problems).toEqual([
    expect.stringContaining(`only the keys with a prefix ${from}, and overwrites`),
    expect.stringContaining(`all keys ${from}, and only adds`),
  ]);
  const [first, second] = problems.map((it) => Date.parse(/began at (\S+Z)/.exec(it)![1]!));
  expect(first).toBeLessThan(second!);
  expect(problems.join()).not.toContain("secret");
  expect(problems.join()).not.toContain(directory);
  for (const resume of resumes) await resume();
  expect(await holds()).toEqual([]);
});

test("the leader refuses a restore whose member has not heard that it was abandoned", async () => {
  const { store, admin, start } = await openSaved("stale");
  const resume = await start({ overwrite: true });
  const ports = lifecycleOf(cluster.nodes[0]!).adminPorts();
  const stale = ports.directory();
  await admin.abandonRestore();
  await store.set("secret/0", 2);
  const shared: AdminPorts = Object.getPrototypeOf(ports);
  const lag = vi.spyOn(shared, "directory").mockReturnValue(stale);
  const sent = vi.spyOn(shared, "shardCommand");
  const stopped = expectStopped(resume);
  await expect.poll(() => sent.mock.settledResults[0]?.type).toBe("fulfilled");
  lag.mockRestore();
  await stopped;
  expect(await store.get("secret/0")).toBe(2);
});

test("the leader refuses a former restore's exchange of unique terms", async () => {
  const { kv, fleet } = cluster.nodes[0]!;
  const indexes = { seat: { fields: ["seat"], unique: true } } as const;
  const store = await openStore<{ seat: number }>({ kv, name: "seats", indexes });
  const seat = (ada: number, bob: number) =>
    store.atomic().set("ada", { seat: ada }).set("bob", { seat: bob }).commit();
  await seat(1, 2);
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory, { keyspaces: ["seats"] });
  await seat(2, 1);
  const ports = lifecycleOf(cluster.nodes[0]!).adminPorts();
  const sent = vi.spyOn(Object.getPrototypeOf(ports) as AdminPorts, "commitEntries");
  await fleet.admin.restore(directory, { keyspaces: ["seats"], overwrite: true });
  expect(await store.get("ada")).toEqual({ seat: 1 });
  await seat(3, 4);
  const [keyspace, entries] = sent.mock.calls[0]!;
  await expect(ports.commitEntries(keyspace, entries, AbortSignal.timeout(300))).rejects.toThrow();
  expect(await store.get("ada")).toEqual({ seat: 3 });
});
