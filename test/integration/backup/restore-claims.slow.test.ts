/** A restore owns its keys until it ends, is superseded or is abandoned. */

import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { ShardIdCalls } from "../../../ts/admin/backup/shard-ids.ts";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { upgradeText } from "../../../ts/admin/format.ts";
import type { AdminPorts } from "../../../ts/admin/ports.ts";
import { PREVIOUS_RELEASE } from "../../../ts/cluster/placement/feature-level.ts";
import { groupById } from "../../../ts/cluster/placement/state.ts";
import { type DataModule, openStore, type RestoreOptions } from "../../../ts/index.ts";
import { NodeAdminPorts } from "../../../ts/node/wiring/admin-ports.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../../ts/shard/protocol/transaction-record.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { adderModule } from "../node/support/modules.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { fleetOf } from "../node/support/placement.ts";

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
  const start = (options: RestoreOptions) =>
    freeze(() => restore(options), ClusterTarget.prototype, "place");
  const holds = async () => (await admin.status()).problems.filter((it) => it.includes(name));
  return { store, admin, restore, start, holds };
}

async function expectStopped(resume: () => Promise<unknown>): Promise<void> {
  const { message } = await expectCode(resume, "RESTORE_SUPERSEDED");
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

/** Runs a restore until it has checked its claim and is about to send. Returns how to wake it. */
async function freeze(restore: () => Promise<unknown>, ...at: Parameters<typeof pauseAt>) {
  const { reached, resume } = pauseAt(...at);
  const running = restore();
  await Promise.race([reached, running]);
  return () => {
    resume();
    return running;
  };
}

function pauseAt(prototype: object, method: string, isIt = (..._: never[]) => true) {
  const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const methods = prototype as Record<string, (...args: never[]) => Promise<unknown>>;
  const original = methods[method]!;
  const spy = vi.spyOn(methods, method).mockImplementation(async function (this: object, ...args) {
    if (isIt(...args)) {
      spy.mockRestore();
      reached.resolve();
      await resumed.promise;
    }
    return original.apply(this, args);
  });
  return { reached: reached.promise, resume: resumed.resolve };
}

const isWrite = (_: number, command: object) => "owner" in command;

test.each([true, false])(
  "the leader refuses the keys of a restore that froze and was abandoned (overwrite: %s)",
  async (overwrite) => {
    const { store, admin, restore } = await openSaved(`frozen-${overwrite}`);
    const run = () => restore({ overwrite });
    const wake = await freeze(run, NodeAdminPorts.prototype, "shardCommand", isWrite);
    await admin.abandonRestore();
    await expectStopped(wake);
    expect(await store.count()).toBe(0);
  },
);

test.each(["command", "transaction"])(
  "a frozen restore does not forget the ID of a %s that was fed again after a later one",
  async (form) => {
    const { kv, fleet } = cluster.nodes[0]!;
    const [name, other, id] = [`sums-${form}`, `other-${form}`, `later ${form}`];
    const sums = await kv.openKeyspace(name, adderModule);
    await kv.openKeyspace(other, adderModule);
    const feed = () =>
      form === "command"
        ? sums.command("a", 1, { id })
        : kv.atomic().command(sums, "a", 1).commit({ id });
    const directory = join(scratchDirectory(), "backup");
    await fleet.admin.backup(directory, { keyspaces: [name, other] });
    await feed();
    const restore = (...keyspaces: string[]) =>
      fleet.admin.restore(directory, { keyspaces, exact: true });
    const isIds = (group: number, command: object) =>
      isWrite(group, command) &&
      groupById(fleetOf(cluster.nodes[0]!), group)?.settings.keyspace === TRANSACTION_IDS_KEYSPACE;
    const at: Parameters<typeof pauseAt> =
      form === "command"
        ? [ShardIdCalls.prototype, "write"]
        : [NodeAdminPorts.prototype, "shardCommand", isIds];
    const wake = await freeze(() => restore(name, other), ...at);
    // The frozen restore keeps its claim on the other keyspace.
    await restore(name);
    await feed();
    await expectStopped(wake);
    await feed();
    expect(await sums.query("a", null)).toBe(1);
  },
);

test.each([true, false])(
  "a frozen restore of a group writes nothing after a later one (overwrite: %s)",
  async (overwrite) => {
    const { fleet } = cluster.nodes[0]!;
    const name = `group-${overwrite}`;
    const module: DataModule<number, number, null, null, number> = {
      init: () => 0,
      command: (_, next) => [null, next],
      query: (state) => state,
    };
    const keyspaces = [`group:${name}`];
    const [unused, used] = [join(scratchDirectory(), "a"), join(scratchDirectory(), "b")];
    await fleet.addConsensusGroup(name, 1, { module });
    await fleet.admin.backup(unused, { keyspaces });
    await fleet.command(name, 1);
    await fleet.admin.backup(used, { keyspaces });
    const reset = () => fleet.admin.restore(unused, { exact: true });
    await reset();
    const run = () => fleet.admin.restore(used, { overwrite });
    const wake = await freeze(run, NodeAdminPorts.prototype, "shardCommand", isWrite);
    await reset();
    await expectStopped(wake);
    expect(await fleet.query(name, null)).toBe(0);
  },
);

test("status offers no rollback while a restore is unfinished", async () => {
  const { admin, start } = await openSaved("rollback");
  // A new cluster starts at its own level, which may rule out a rollback for good.
  const member = lifecycleOf(cluster.nodes[0]!);
  vi.spyOn(Object.getPrototypeOf(member.adminPorts()) as AdminPorts, "fleet").mockImplementation(
    () => ({
      ...member.core().fleet,
      featureLevel: PREVIOUS_RELEASE.level,
    }),
  );
  const resume = await start({ overwrite: true });
  const during = (await admin.status()).upgrade!;
  expect(during.rollbackTo).toBeNull();
  expect(upgradeText(during)).toContain("until the restore is finished or abandoned");
  await resume();
  expect((await admin.status()).upgrade?.rollbackTo).toBe("0.5.0");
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
