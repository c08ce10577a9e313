/** After a restore, an idempotency key is known exactly if its write is in place. */
import { readdirSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import { expirePoints } from "../../../ts/backup/points/expire.ts";
import { restoreBackup } from "../../../ts/backup/restoring/restore.ts";
import { IdRestore } from "../../../ts/backup/restoring/restore-ids.ts";
import { openStorage } from "../../../ts/backup/storage/open.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { openStore, type RestoreOptions } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { remoteOf } from "../admin/support/requests.ts";
import { range } from "../node/listing/support.ts";
import { adderModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { sumModule } from "../node/support/placement.ts";
import { sleep } from "../node/support/waiting.ts";
import { addPoint } from "./points/support.ts";

type Form = "command" | "atomic" | "transaction";

/** Two keyspaces of sums, in which an event adds 1. */
async function openLedger(form: Form, module = adderModule) {
  const node = await openNode({ admin: { port: 0 } });
  const { kv, fleet } = node;
  const open = (name: string) =>
    kv.openKeyspace(name, module, null, { maxShards: 4 }, { ordered: true });
  const [usage, other] = [await open("usage"), await open("other")];
  const feed = (key: string, id: string, keyspace = usage) => {
    if (form === "command") return keyspace.command(key, 1, { id });
    if (form === "atomic") return kv.atomic().command(keyspace, key, 1).commit({ id });
    return kv.transaction((tx) => tx.command(keyspace, key, 1), { id });
  };
  /** Whether feeding an event changes its key. */
  const applies = async (key: string, id: string, keyspace = usage) => {
    const before = await keyspace.query(key, null);
    await feed(key, id, keyspace);
    return (await keyspace.query(key, null)) !== before;
  };
  const save = async (keyspaces?: string[]) => {
    const directory = join(scratchDirectory(), "backup");
    await fleet.admin.backup(directory, { keyspaces });
    return directory;
  };
  const restore = (directory: string, options?: RestoreOptions) =>
    fleet.admin.restore(directory, options);
  return { node, usage, other, feed, applies, save, restore };
}

describe.each<Form>(["command", "atomic", "transaction"])("the ID of a %s", (form) => {
  it.each([
    // Whether the later events on a changed, a deleted, a new, and a new and deleted key apply again.
    [{ overwrite: true }, [true, true, false, false]],
    [{ exact: true }, [true, true, true, true]],
    [{ exact: true, prefix: "new" }, [false, false, true, true]],
    [{ prefix: "deleted" }, [false, true, false, false]],
    [{ exact: true, dryRun: true }, [false, false, false, false]],
    [{ exact: true, as: "copy" }, [false, false, false, false]],
  ])("is forgotten only where %o undoes its write", async (options, expected) => {
    const { usage, other, feed, applies, save, restore } = await openLedger(form);
    const keys = ["changed", "deleted", "new", "new and deleted"];
    for (const key of keys.slice(0, 2)) await feed(key, `saved ${key}`);
    const directory = await save(["usage"]);
    for (const key of keys) await feed(key, `later ${key}`);
    await feed("changed", "elsewhere", other);
    await usage.clear({ prefix: "deleted" });
    await usage.clear({ prefix: "new and" });
    await restore(directory, options);
    expect(await Promise.all(keys.map((key) => applies(key, `later ${key}`)))).toEqual(expected);
    for (const key of keys) expect(await applies(key, `later ${key}`)).toBe(false);
    for (const key of keys.slice(0, 2)) expect(await applies(key, `saved ${key}`)).toBe(false);
    expect(await applies("changed", "elsewhere", other)).toBe(false);
  });

  it("stays known if a restore finds its key equal and leaves it alone", async () => {
    const { usage, feed, applies, save, restore } = await openLedger(form);
    await usage.command("a", 1);
    const directory = await save();
    await feed("a", "later");
    await usage.command("a", -1);
    await restore(directory);
    expect(await applies("a", "later")).toBe(false);
  });

  it("follows its write backward and forward, across a split", async () => {
    const { node, feed, applies, save, restore } = await openLedger(form);
    const keys = range(0, 12).map(String);
    const all = (step: string, run = applies) =>
      Promise.all(keys.map((key) => run(key, `${step} ${key}`)));
    const feedAll = (step: string) => Promise.all(keys.map((key) => feed(key, `${step} ${key}`)));
    await feedAll("first");
    const first = await save();
    await node.fleet.admin.split("usage_0");
    await feedAll("second");
    const second = await save();
    const { ids } = await restore(first, { exact: true });
    expect(ids).toEqual({ saved: 12, forgotten: 12, partlyUndone: 0 });
    await restore(second, { exact: true });
    expect([...(await all("first")), ...(await all("second"))]).not.toContain(true);
    await restore(first, { exact: true });
    expect(await all("second")).not.toContain(false);
  });

  it("reaches a new cluster through the admin server", async () => {
    const [from, to] = [await openLedger(form), await openLedger(form)];
    const result = await from.feed("a", "saved");
    const directory = join(scratchDirectory(), "backup");
    await saveBackup(remoteOf(from.node.fleet), directory);
    await to.feed("a", "undone");
    await restoreBackup(directory, remoteOf(to.node.fleet).target, { overwrite: true });
    expect(await to.feed("a", "saved")).toEqual(result);
    expect([await to.applies("a", "saved"), await to.applies("a", "undone")]).toEqual([
      false,
      true,
    ]);
  });
});

it("keeps and reports a transaction of which only some writes are undone", async () => {
  const { node, usage, other, save, restore } = await openLedger("atomic");
  const directory = await save();
  const both = () =>
    node.kv.atomic().command(usage, "a", 1).command(other, "a", 1).commit({ id: "both" });
  await both();
  const { ids } = await restore(directory, { exact: true, keyspaces: ["usage"] });
  expect(ids).toEqual({
    saved: 0,
    forgotten: 0,
    partlyUndone: 1,
    examples: [{ id: "both", keyspaces: ["other"] }],
  });
  await both();
  expect([await usage.query("a", null), await other.query("a", null)]).toEqual([undefined, 1]);
  await restore(directory, { exact: true });
  await both();
  expect([await usage.query("a", null), await other.query("a", null)]).toEqual([1, 1]);
});

it("frees the IDs of the jobs that an exact restore drops", async () => {
  const options = { exact: true };
  const { node, save, restore } = await openLedger("atomic");
  const { kv } = node;
  const queue = await openQueue<string>("mails", { kv });
  const enqueue = () =>
    kv
      .atomic()
      .command(...queue.addCommand("c", { id: "enqueued" }))
      .commit({ id: "c" });
  await queue.add("a", { id: "saved" });
  const directory = await save();
  await queue.add("b", { id: "later" });
  await enqueue();
  const counted = await restore(directory, { ...options, dryRun: true });
  expect((await restore(directory, options)).keyspaces).toEqual(counted.keyspaces);
  expect(await queue.add("a", { id: "saved" })).toMatchObject({ added: false });
  expect(await queue.add("b", { id: "later" })).toMatchObject({ added: true });
  await enqueue();
  await expect.poll(() => queue.counts()).toMatchObject({ waiting: 3 });
});

it("runs a transaction again that wrote nothing because of the mistake", async () => {
  const { node, usage, save, restore } = await openLedger("transaction");
  await usage.command("a", 1);
  const directory = await save();
  await usage.clear();
  const double = () =>
    node.kv.transaction(
      async (tx) => {
        const sum = await tx.query(usage, "a", null);
        return sum === undefined ? "missing" : tx.command(usage, "a", sum);
      },
      { id: "double" },
    );
  expect(await double()).toBe("missing");
  await restore(directory);
  expect([await double(), await double()]).toEqual([2, 2]);
});

it("carries IDs and groups through a series of restore points", async () => {
  const { node, feed, applies, restore } = await openLedger("command");
  await node.fleet.addConsensusGroup("numbers", 1, { module: sumModule });
  const location = scratchDirectory();
  const storage = await openStorage(location);
  const point = () => addPoint(node, storage);
  const step = async (id: string) => {
    await feed("a", id);
    await node.fleet.command("numbers", "add", { id });
  };
  await step("first");
  const first = await point();
  await sleep(5);
  await step("second");
  await point();
  await point();
  const { keyspaces } = await node.fleet.admin.backupStatus(location);
  expect(keyspaces.find(({ name }) => name === "usage")?.ids).toMatchObject([
    { count: 1 },
    { count: 1 },
  ]);
  await restore(location, { exact: true, time: first.time });
  await step("third");
  const { clusterId } = await point();
  await expirePoints(storage, { series: clusterId, keepMs: 1, now: Date.now() + 1_000 });
  await storage.close();

  const to = await openLedger("command");
  await to.node.fleet.bindGroupModule("numbers", sumModule);
  await to.restore(location);
  for (const {
    node: { fleet },
    applies: appliesThere,
  } of [{ node, applies }, to]) {
    const applied = [];
    for (const id of ["first", "second", "third"]) {
      applied.push(await appliesThere("a", id));
      await fleet.command("numbers", "add", { id });
    }
    expect(applied).toEqual([false, true, false]);
    expect(await fleet.query("numbers", "get")).toBe(3);
  }
});

it("saves the ID of the first transaction, which commits as the backup begins", async () => {
  const { feed, applies, save, restore } = await openLedger("atomic");
  const { describe } = ClusterSource.prototype;
  using describing = vi.spyOn(ClusterSource.prototype, "describe");
  describing.mockImplementationOnce(async function (this: ClusterSource) {
    const cluster = await describe.call(this);
    await feed("a", "first");
    return cluster;
  });
  await restore(await save(), { exact: true });
  expect(await applies("a", "first")).toBe(false);
});

describe.each<Form>(["command", "atomic"])("the ID of a later %s", (form) => {
  it("is forgotten by the repeat of an interrupted restore", async () => {
    const { usage, feed, applies, save, restore } = await openLedger(form);
    await usage.command("a", 1);
    const directory = await save();
    await feed("a", "later");
    await usage.clear();
    using finishing = vi.spyOn(IdRestore.prototype, "finish");
    finishing.mockRejectedValueOnce(new Error("killed"));
    await expect(restore(directory)).rejects.toMatchObject({ outcome: "unknown" });
    await restore(directory);
    expect(await applies("a", "later")).toBe(true);
  });

  it("follows resolveRestoreConflict", async () => {
    const module = {
      ...adderModule,
      resolveRestoreConflict: (_a: number, _b: number, key: string) =>
        key === "saved" ? ("saved" as const) : ("current" as const),
    };
    const [from, to] = [await openLedger(form, module), await openLedger(form, module)];
    const keys = ["saved", "current"];
    for (const key of keys) {
      await from.feed(key, `theirs ${key}`);
      await to.usage.command(key, 5);
      await to.feed(key, `own ${key}`);
    }
    await to.restore(await from.save());
    const applied = (whose: string) =>
      Promise.all(keys.map((key) => to.applies(key, `${whose} ${key}`)));
    expect([await applied("own"), await applied("theirs")]).toEqual([
      [true, false],
      [false, true],
    ]);
  });

  it("stays known if its key's saved entry has expired and so replaces nothing", async () => {
    const module: typeof adderModule = {
      ...adderModule,
      command: (count = 0, _size, _key, step, context) => {
        context.endsAt = context.now + (step === 0 ? 900 : 3_600_000);
        return [count + step, 1, count + step, 1];
      },
    };
    const { usage, feed, applies, save, restore } = await openLedger(form, module);
    await usage.command("a", 0);
    const directory = await save();
    await feed("a", "later");
    const { hold } = ClusterTarget.prototype;
    using holding = vi.spyOn(ClusterTarget.prototype, "hold");
    holding.mockImplementationOnce(async function (this: ClusterTarget, ...given) {
      await sleep(1_000);
      return hold.apply(this, given);
    });
    await restore(directory, { overwrite: true });
    expect([await usage.query("a", null), await applies("a", "later")]).toEqual([1, false]);
  });
});

it("keeps the transactions on keys that a lost shard's range retains, and forgets the others", async () => {
  const { node, usage, feed, applies, restore } = await openLedger("atomic");
  await node.fleet.admin.split("usage_0");
  const directory = join(scratchDirectory(), "backup");
  await node.fleet.admin.backup(directory, { lost: ["usage_0"] });
  const keys = range(0, 16).map(String);
  for (const key of keys) await feed(key, key);
  await restore(directory, { exact: true });
  const deleted = await Promise.all(
    keys.map(async (key) => (await usage.query(key, null)) === undefined),
  );
  expect(new Set(deleted).size).toBe(2);
  expect(await Promise.all(keys.map((key) => applies(key, key)))).toEqual(deleted);
});

it("takes neither a check nor a read outside the prefix for a write", async () => {
  const { node, save, restore } = await openLedger("atomic");
  const store = await openStore<number>({ kv: node.kv });
  await store.setMany([
    ["open", 1],
    ["acme", 10],
  ]);
  const directory = await save();
  const pay = () => store.atomic().check("open", 1).increment("acme", 5).commit({ id: "pay" });
  const look = () =>
    store.transaction(async (tx) => [await tx.get("open"), await tx.get("acme")], { id: "look" });
  await pay();
  expect(await look()).toEqual([1, 15]);
  const { ids } = await restore(directory, { keyspaces: ["store"], exact: true, prefix: "acme" });
  expect(ids).toMatchObject({ forgotten: 2, partlyUndone: 0 });
  expect(await look()).toEqual([1, 10]);
  await pay();
  expect(await store.get("acme")).toBe(15);
});

it.each([
  ["is named in an exact restore", { keyspaces: ["usage", "mails"] }, 1],
  ["is left to reapply", { keyspaces: ["usage"], prefix: "a", reapply: true }, 2],
  ["is removed", {}, 1],
])("applies a transaction again once its newer queue %s", async (how, options, jobs) => {
  const { node, usage, save, restore } = await openLedger("atomic");
  const { kv } = node;
  const [whole, selected] = [await save(), await save(["usage"])];
  let queue = await openQueue<null>("mails", { kv });
  const event = () =>
    kv
      .atomic()
      .command(usage, "a", 1)
      .command(...queue.addCommand(null))
      .commit({ id: "e" });
  await event();
  expect((await restore(whole, { exact: true, keyspaces: ["usage"] })).ids?.examples).toEqual([
    { id: "e", keyspaces: ["mails"] },
  ]);
  for (const [directory, name] of [
    [selected, "mails"],
    [whole, "typo"],
  ] as const)
    await expect(restore(directory, { exact: true, keyspaces: [name] })).rejects.toMatchObject({
      code: "NO_SUCH_KEYSPACE",
    });
  if (how === "is removed") await kv.deregisterKeyspace("mails");
  await restore(whole, { exact: true, ...options });
  queue = await openQueue<null>("mails", { kv });
  await event();
  expect(await usage.query("a", null)).toBe(1);
  await expect.poll(() => queue.counts(), { timeout: 20_000 }).toMatchObject({ waiting: jobs });
});

it("reports a saved transaction of which it brings back only some writes", async () => {
  const { node, usage, save, restore } = await openLedger("atomic");
  const both = (id: string) =>
    node.kv.atomic().command(usage, "a", 1).command(usage, "b", 1).commit({ id });
  await both("first");
  const older = await save();
  await both("second");
  const newer = await save();
  for (const reapply of [false, true]) {
    await restore(older, { exact: true });
    const { ids } = await restore(newer, {
      exact: true,
      keyspaces: ["usage"],
      prefix: "a",
      reapply,
    });
    expect(ids).toMatchObject({ partlyUndone: 1, examples: [{ id: "second" }] });
    await both("second");
    expect(await usage.query("b", null)).toBe(reapply ? 2 : 1);
  }
});

it("names a damaged file of IDs before it writes anything", async () => {
  const { usage, feed, save, restore } = await openLedger("command");
  await feed("a", "saved");
  const directory = await save();
  await usage.clear();
  const file = readdirSync(directory).find((name) => name.includes("-ids-usage")) as string;
  truncateSync(join(directory, file), 20);
  const message = expect.stringContaining(file);
  await expect(restore(directory)).rejects.toMatchObject({ code: "BACKUP_DAMAGED", message });
  expect(await usage.query("a", null)).toBeUndefined();
});
