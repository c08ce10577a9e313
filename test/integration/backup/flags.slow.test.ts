/** What each option of a restore does to each built-in part, and where it refuses to guess. */
import { readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { importRecords } from "../../../ts/admin/import-export/import.ts";
import { JsonLinesSource } from "../../../ts/admin/import-export/json-lines.ts";
import { openBackup } from "../../../ts/backup/open.ts";
import { planRestore } from "../../../ts/backup/restoring/restore-plan.ts";
import { Deadline } from "../../../ts/base/flow/deadline.ts";
import {
  createNode,
  openStore,
  type RaftKVError,
  type RaftKVNode,
  type RestoreOptions,
} from "../../../ts/index.ts";
import * as parts from "../../../ts/parts/index.ts";
import { linesOf } from "../import-export/support.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { adderModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { sumModule } from "../node/support/placement.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { addPoint, newStorage } from "./points/support.ts";

const HOUR_MS = 3_600_000;
const refused = (problem: RegExp | string, code = "INVALID_ARGUMENT") => ({
  code,
  outcome: "not applied",
  message: expect.stringMatching(problem),
});

let node: RaftKVNode;
let names = 0;

beforeAll(async () => {
  node = createNode({ dataDir: ":memory:", logger: null });
  await node.fleet.activate("zone");
  await node.kv.init();
});
afterAll(() => node.close());

async function backUp({ fleet }: RaftKVNode, keyspaces?: string[]): Promise<string> {
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory, { keyspaces });
  return directory;
}

/** A part as a set of named items, each of which is saved (1) or later (2). */
interface Items {
  put(item: string, version: number): Promise<unknown>;
  remove(item: string): Promise<unknown>;
  get(item: string): Promise<unknown>;
}

/** After the backup, one item is removed, one is changed and one is added. */
const ITEMS = ["removed", "changed", "added"];
const UNTOUCHED = [undefined, 2, 2];
const CONFLICT = "RESTORE_CONFLICT";
const INVALID = "INVALID_ARGUMENT";

type Flag = "none" | "overwrite" | "exact" | "prefix" | "as";
/** The items afterwards, or the code of the refusal. */
type Outcomes = Record<Flag, readonly unknown[] | string>;

const DATA: Outcomes = {
  none: CONFLICT,
  overwrite: [1, 1, 2],
  exact: [1, 1, undefined],
  prefix: INVALID,
  as: UNTOUCHED,
};
const LIVE: Outcomes = { ...DATA, none: UNTOUCHED, overwrite: UNTOUCHED, exact: UNTOUCHED };
const PREFIXED = [1, 2, 2];

const PARTS: Record<string, [Outcomes, (name: string) => Promise<Items>]> = {
  store: [
    { ...DATA, prefix: PREFIXED },
    async (name) => {
      const store = await openStore({ kv: node.kv, name });
      return {
        put: (item, version) => store.set(item, version),
        remove: (item) => store.delete(item),
        get: (item) => store.get(item),
      };
    },
  ],
  counters: [
    DATA,
    async (name) => {
      const counters = await parts.openCounters(name, { kv: node.kv });
      return {
        put: (item, version) => counters.set(item, version),
        remove: (item) => counters.set(item, 0),
        get: async (item) => (await counters.get(item)) || undefined,
      };
    },
  ],
  leaderboards: [
    DATA,
    async (name) => {
      const boards = await parts.openLeaderboards(name, { kv: node.kv });
      return {
        put: (item, version) => boards.set(item, "ada", version),
        remove: (item) => boards.clear(item),
        get: async (item) => (await boards.top(item))[0]?.score,
      };
    },
  ],
  sessions: [
    DATA,
    async (name) => {
      const sessions = await parts.openSessions(name, { kv: node.kv, lifetime: HOUR_MS });
      return {
        put: async (item, version) =>
          (await sessions.update(item, { version })) || sessions.create(item, { version }),
        remove: (item) => sessions.destroy(item),
        get: async (item) => (await sessions.get(item))?.version,
      };
    },
  ],
  "rate limits": [
    DATA,
    async (name) => {
      const limits = { points: 9, per: 1_000 * HOUR_MS };
      const limiter = await parts.openLimiter(name, { kv: node.kv, limits });
      return {
        put: (item, version) => limiter.reset(item).then(() => limiter.consume(item, version)),
        remove: (item) => limiter.reset(item),
        get: async (item) => 9 - (await limiter.get(item)).remaining || undefined,
      };
    },
  ],
  cache: [
    { ...LIVE, exact: DATA.exact },
    async (name) => {
      const cache = await parts.openCache(name, { kv: node.kv, lifetime: HOUR_MS });
      return {
        put: (item, version) => cache.set(item, version),
        remove: (item) => cache.delete(item),
        get: (item) => cache.get(item),
      };
    },
  ],
  queue: [
    { ...DATA, overwrite: CONFLICT },
    async (name) => {
      const queue = await parts.openQueue(name, { kv: node.kv });
      return {
        put: (id, version) => queue.remove(id).then(() => queue.add(version, { id })),
        remove: (id) => queue.remove(id),
        get: async (id) => (await queue.get(id))?.data,
      };
    },
  ],
  schedules: [
    { none: PREFIXED, overwrite: PREFIXED, exact: PREFIXED, prefix: INVALID, as: INVALID },
    async (name) => {
      const schedules = await node.kv.openSchedules(name);
      return {
        put: (item, version) => schedules.run(item, { every: version * HOUR_MS }, () => {}),
        remove: (item) => schedules.remove(item),
        async get(item) {
          const found = (await schedules.list()).find((it) => it.name === item);
          return found && Object(found.timing).every / HOUR_MS;
        },
      };
    },
  ],
  locks: [
    LIVE,
    async (name) => {
      const locks = await parts.openLocks(name, { kv: node.kv, lease: 600_000 });
      const held = new Map<string, { lock: parts.Lock; version: number }>();
      const remove = async (item: string) => held.get(item)?.lock.release();
      return {
        async put(item, version) {
          await remove(item);
          held.set(item, { lock: await locks.acquire(item), version });
        },
        remove,
        async get(item) {
          // The holder's release frees a lock only if it is still the holder.
          const isFree = () => locks.tryAcquire(item).then((it) => it?.release().then(() => true));
          if (await isFree()) return undefined;
          await remove(item);
          return (await isFree()) ? held.get(item)?.version : "held by nobody";
        },
      };
    },
  ],
  presence: [
    { ...LIVE, as: INVALID },
    async (name) => {
      const presence = await parts.openPresence(name, { kv: node.kv, lease: 600_000 });
      const visits = new Map<string, { leave(): Promise<void> }>();
      const remove = async (item: string) => visits.get(item)?.leave();
      return {
        async put(item, version) {
          await remove(item);
          visits.set(item, await presence.join(item, "ada", { version }));
        },
        remove,
        get: async (item) => (await presence.members(item))[0]?.data.version,
      };
    },
  ],
  channels: [
    LIVE,
    async (name) => {
      const open = () => parts.openChannels<number>(name, { kv: node.kv });
      const [sender, receiver] = [await open(), await open()];
      const last = new Map<string, unknown>();
      for (const item of [...ITEMS, "barrier"])
        receiver.subscribe(item, (it) => last.set(item, it));
      let barriers = 0;
      return {
        put: (item, version) => sender.publish(item, version),
        remove: (item) => sender.publish(item, 0),
        async get(item) {
          // This sender's message arrives through the watch, after whatever the restore wrote.
          await node.kv.command(name, "other", []);
          await sender.publish("barrier", ++barriers);
          await eventually("the barrier", () => last.get("barrier") === barriers);
          return last.get(item) || undefined;
        },
      };
    },
  ],
};

describe.each(Object.entries(PARTS))("%s", (_, [outcomes, open]) => {
  it.each(Object.entries(outcomes))("with %s becomes %j", async (flag, expected) => {
    const name = `part${names++}`;
    const items = await open(name);
    for (const item of ["removed", "changed"]) await items.put(item, 1);
    const directory = await backUp(node, [name]);
    for (const item of ["changed", "added"]) await items.put(item, 2);
    await items.remove("removed");
    const options = {
      none: {},
      overwrite: { overwrite: true },
      exact: { exact: true },
      prefix: { exact: true, prefix: "removed" },
      as: { as: `${name}-copy` },
    }[flag as Flag];
    const restore = (dryRun: boolean) =>
      node.fleet.admin
        .restore(directory, { ...options, dryRun })
        .catch(({ code, outcome }: RaftKVError) => ({ code, outcome }));
    const [planned, done] = [await restore(true), await restore(false)];
    expect(done).toEqual(planned);
    const isRefused = typeof expected === "string";
    if (isRefused) expect(done).toEqual({ code: expected, outcome: "not applied" });
    else if (flag !== "as")
      expect(done).toHaveProperty(
        expected === UNTOUCHED ? "leftAlone.0.name" : "keyspaces.0.name",
        name,
      );
    const found = [];
    for (const item of ITEMS) found.push(await items.get(item));
    expect(found).toEqual(isRefused ? UNTOUCHED : expected);
  });
});

it.each<[RestoreOptions, number, string?]>([
  [{}, 2, CONFLICT],
  [{ overwrite: true }, 1],
  [{ exact: true }, 1],
  [{ prefix: "a" }, 2, INVALID],
  [{ as: "copy" }, 2, INVALID],
])("a consensus group with %o becomes %i", async (options, sum, code) => {
  const { fleet } = node;
  const name = `group${names++}`;
  await fleet.addConsensusGroup(name, 1, { module: sumModule });
  await fleet.command(name, "add");
  const directory = await backUp(node, [`group:${name}`]);
  await fleet.command(name, "add");
  const result = await fleet.admin.restore(directory, options).catch((error: unknown) => error);
  expect([Object(result).code, await fleet.query(name, "get")]).toEqual([code, sum]);
});

it("leaves a schedule's run to the process that holds it", async () => {
  const schedules = await node.kv.openSchedules("runs");
  const [started, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  await schedules.run("report", { every: HOUR_MS }, () => {});
  const directory = await backUp(node, ["runs"]);
  await schedules.run("report", { every: 100 }, () => {
    started.resolve();
    return finish.promise;
  });
  await started.promise;
  const before = await schedules.list();
  await node.fleet.admin.restore(directory, { exact: true });
  expect((await schedules.list())[0]?.running?.token).toBe(before[0]?.running?.token ?? "none");
  finish.resolve();
  await schedules.close();
});

it("replaces a queue only once its running jobs have ended, and otherwise resumes it", async () => {
  const queue = await parts.openQueue<string>("running", { kv: node.kv });
  const directory = await backUp(node, ["running"]);
  const started: string[] = [];
  let finish = () => {};
  await using _ = queue.work(({ data }) => {
    started.push(data);
    return new Promise<void>((resolve) => (finish = resolve));
  });
  await queue.add("first");
  await eventually("the first job", () => started.length === 1);
  const restore = () => node.fleet.admin.restore(directory, { exact: true });
  {
    using _ = vi.spyOn(Deadline.prototype, "isOver").mockReturnValue(true);
    await expect(restore()).rejects.toMatchObject(refused(/hold 1 .* pause the queue/, CONFLICT));
  }
  await queue.add("second");
  finish();
  await eventually("the second job", () => started.length === 2);
  using inspecting = vi.spyOn(ClusterTarget.prototype, "inspect");
  using marking = vi.spyOn(ClusterTarget.prototype, "mark");
  const restoring = restore();
  await eventually("the wait", () => inspecting.mock.calls.length > 4);
  expect(marking).not.toHaveBeenCalled();
  finish();
  expect((await restoring).keyspaces).toMatchObject([{ replacedJobs: 1 }]);
});

it("keeps the jobs of newer orders under overwrite, and names the queue under a prefix", async () => {
  const { kv, fleet } = node;
  const store = await openStore({ kv, name: "orders" });
  const shipping = await parts.openQueue("shipping", { kv });
  await shipping.add(0);
  const directory = await backUp(node, ["orders", "shipping"]);
  await store.atomic().set("order 1", "paid").enqueue(shipping, 1).commit();
  await shipping.add(2);
  await expect(fleet.admin.restore(directory, { overwrite: true })).rejects.toMatchObject(
    refused(/queue shipping .* other keyspaces .* exact/, CONFLICT),
  );
  expect(await shipping.counts()).toMatchObject({ waiting: 3 });
  const options = { keyspaces: ["orders"], exact: true, prefix: "order" };
  expect((await fleet.admin.restore(directory, options)).leftAlone).toContainEqual({
    name: "shipping",
    reason: expect.stringContaining("keeps its jobs"),
  });
});

it.each<RestoreOptions>([{}, { overwrite: true }, { exact: true }])(
  "%o adds a saved index to a new keyspace, but not one that was dropped",
  async (options) => {
    const { kv, fleet } = node;
    const name = `users${names++}`;
    const users = await openStore({ kv, name });
    await kv.createIndex(name, "phone", { fields: ["phone"], unique: true });
    await users.set("ada", { phone: "1" });
    const directory = await backUp(node, [name]);
    await kv.dropIndex(name, "phone");
    await users.clear();
    const restore = async () => (await fleet.admin.restore(directory, options)).keyspaces;
    expect(await restore()).toMatchObject([{ skippedIndexes: ["phone"] }]);
    await users.set("son", { phone: "1" });
    await kv.deregisterKeyspace(name);
    await openStore({ kv, name });
    expect(await restore()).toMatchObject([{ addedIndexes: ["phone"] }]);
    expect(await kv.listIndexes(name)).toMatchObject([{ name: "phone", isReady: true }]);
  },
);

it.each<RestoreOptions>([{}, { overwrite: true }])(
  "%o forgets the transactions whose writes went with a removed keyspace, and only those",
  async (options) => {
    const { kv, fleet } = node;
    const name = `usage${names++}`;
    const open = () => kv.openKeyspace(name, adderModule);
    const feed = (key: string, event = key) =>
      kv
        .atomic()
        .command(name, key, 1)
        .commit({ id: `${name} ${event}` });
    await open();
    const empty = await backUp(node, [name]);
    await feed("saved");
    const directory = await backUp(node, [name]);
    await feed("lost");
    await feed("both", "lost too");
    await kv.deregisterKeyspace(name);
    const planned = await fleet.admin.restore(directory, { ...options, dryRun: true });
    const usage = await open();
    await feed("both", "kept");
    const { ids } = await fleet.admin.restore(directory, options);
    expect([planned.ids, ids]).toMatchObject([{ forgotten: 2 }, { forgotten: 2 }]);
    // The saved transaction is later than this backup, but its write is in place again.
    await fleet.admin.restore(empty, options);
    await Promise.all([
      feed("saved"),
      feed("lost"),
      feed("both", "lost too"),
      feed("both", "kept"),
    ]);
    expect(await usage.queryMany(["saved", "lost", "both"], null)).toEqual([1, 1, 2]);
  },
);

it("keeps the ID of a transaction whose write an import has brought back", async () => {
  const { kv, fleet } = node;
  const name = `imported${names++}`;
  let store = await openStore<number>({ kv, name });
  const feed = (key: string) =>
    store
      .atomic()
      .increment(key, 1)
      .commit({ id: `${name} ${key}` });
  await feed("saved");
  const directory = await backUp(node, [name]);
  await feed("exported");
  await feed("lost");
  await kv.deregisterKeyspace(name);
  store = await openStore<number>({ kv, name });
  const lines = Readable.from([Buffer.from(linesOf([{ key: "exported", value: 1 }]))]);
  await importRecords(
    new JsonLinesSource(lines, "input"),
    new ClusterTarget(lifecycleOf(node).adminPorts()),
    { keyspace: { name, policy: {}, replicas: 1 }, isStore: true },
    { overwrite: false, isDryRun: false, onProgress: () => undefined },
  );
  await fleet.admin.restore(directory, { overwrite: true });
  const keys = ["saved", "exported", "lost"];
  for (const key of keys) await feed(key);
  expect(await store.getMany(keys)).toEqual([1, 1, 1]);
});

it("leaves a computation its lease, also while the cache is blocked, but drops its result", async () => {
  const { kv, fleet } = node;
  const name = `computed${names++}`;
  // Two handles stand for two processes.
  const open = () => parts.openCache(name, { kv, lifetime: HOUR_MS, lease: 600_000 });
  const [first, second] = [await open(), await open()];
  await first.set("saved", 1);
  const directory = await backUp(node, [name]);
  const [begun, result] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
  const running = first.wrap("key", () => {
    begun.resolve();
    return result.promise;
  });
  await begun.promise;
  const { release } = ClusterTarget.prototype;
  using held = vi.spyOn(ClusterTarget.prototype, "release");
  held.mockImplementation(async function (this: ClusterTarget, ...given) {
    const ports = lifecycleOf(node).adminPorts();
    const { kept } = (await ports.query(name, "key", null)) as { kept: { id: string } };
    const renewal = { type: "renew", id: kept.id, lifetime: HOUR_MS };
    expect(await ports.command(name, "key", renewal)).toBe(true);
    return release.apply(this, given);
  });
  const { keyspaces } = await fleet.admin.restore(directory, { exact: true, keyspaces: [name] });
  expect(keyspaces).toMatchObject([{ deleted: 0 }]);
  const waiting = second.wrap("key", () => "from the restored data");
  result.resolve("from the undone data");
  expect([await running, await waiting]).toEqual([
    "from the undone data",
    "from the restored data",
  ]);
});

it("refuses a backup into a data directory, also another node's and through a link", async () => {
  const [dataDir, link] = [scratchDirectory(), join(scratchDirectory(), "link")];
  const own = await openNode({ dataDir });
  symlinkSync(join(dataDir, "log"), link);
  for (const { fleet } of [own, node])
    for (const location of [join(dataDir, "backups", "today"), join(link, "today")])
      await expect(fleet.admin.backup(location)).rejects.toMatchObject(refused("data directory"));
  expect(readdirSync(dataDir)).not.toContain("backups");
});

it("asks what exact means for a newer keyspace, and for one that the backup lacks", async () => {
  const own = await openNode();
  const { kv, fleet } = own;
  const orders = await openStore({ kv });
  await orders.set(1, "paid");
  const directory = await backUp(own);
  await using _ = await (await parts.openLocks("locks", { kv })).acquire("leader");
  await openStore({ kv, name: "empty" });
  const refunds = await parts.openQueue("refunds", { kv });
  await orders.atomic().set(1, "cancelled").enqueue(refunds, 1).commit();
  const restore = (keyspaces?: string[]) =>
    fleet.admin.restore(directory, { exact: true, keyspaces });
  await expect(restore()).rejects.toMatchObject(
    refused("older than refunds. Select the keyspaces store,refunds to delete .* or store to keep"),
  );
  expect(await orders.get(1)).toBe("cancelled");
  await restore(["store", "refunds"]);
  expect([await orders.get(1), (await refunds.counts()).waiting]).toEqual(["paid", 0]);

  const backup = await openBackup(directory);
  await backup.close();
  const omitted = [{ name: "refunds", reason: "it had no leader", lastTime: "2026-11-25" }];
  const plan = (options: RestoreOptions) =>
    planRestore(
      { ...backup, view: { ...backup.view, omitted } },
      new ClusterTarget(lifecycleOf(own).adminPorts()),
      options,
    );
  expect((await plan({})).shown.omitted).toEqual(omitted);
  await expect(plan({ overwrite: true })).rejects.toMatchObject(
    refused("lacks refunds .it had .* point of 2026"),
  );
  await expect(
    plan({ overwrite: true, exact: true, keyspaces: ["refunds"] }),
  ).rejects.toMatchObject(refused("lacks refunds", "NO_SUCH_KEYSPACE"));
});

it("lets a rebuilt cluster try the points of its namesake, until it has its own", async () => {
  const storage = newStorage();
  const lost = await openNode({});
  await (await openStore({ kv: lost.kv })).set("saved", 1);
  const { location } = await addPoint(lost, storage);
  const rebuilt = await openNode({});
  const store = await openStore({ kv: rebuilt.kv });
  await store.set("newer", 1);
  await rebuilt.fleet.admin.restore(storage.location, { exact: true });
  expect(await collect(store.keys())).toEqual(["saved"]);

  const writer = await openNode({ backup: { to: newStorage().location, every: "1s" } });
  await (await openStore({ kv: writer.kv })).set("own", 1);
  const latest = async () => (await writer.fleet.admin.status()).restorePoints?.last;
  await expect.poll(latest).toBeTruthy();
  const restoring = writer.fleet.admin.restore(storage.location, { exact: true });
  await expect(restoring).rejects.toMatchObject(refused(location));
});

it("takes another cluster's point over its own data only from that cluster's folder", async () => {
  const storage = newStorage();
  const start = async (clusterName: string) => {
    const node = await openNode({ clusterName });
    const store = await openStore({ kv: node.kv });
    await store.set(clusterName, 1);
    return { node, store };
  };
  const [staging, { node, store }] = await Promise.all([start("staging"), start("production")]);
  const { location, time } = await addPoint(staging.node, storage);
  const expectRefusals = async () => {
    for (const options of [{}, { time }, { time, exact: true }]) {
      const restoring = node.fleet.admin.restore(storage.location, options);
      await expect(restoring).rejects.toMatchObject(refused(location));
    }
  };
  await expectRefusals();
  await addPoint(node, storage);
  await expectRefusals();
  expect(await collect(store.keys())).toEqual(["production"]);
  expect(await node.fleet.admin.restore(location, { exact: true })).toMatchObject({
    from: { name: "staging" },
    into: { name: "production" },
    time: new Date(time).toISOString(),
  });
});
