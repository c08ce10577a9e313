/** Consensus groups and index definitions in backups. */
import { join } from "node:path";
import { expect, it } from "vitest";
import { restoreBackup } from "../../../ts/backup/restoring/restore.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { type DataModule, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { remoteOf } from "../admin/support/requests.ts";
import { startCluster } from "../node/support/cluster.ts";
import { newNode, openNode, scratchDirectory } from "../node/support/nodes.ts";
import { fleetOf, waitForPlacement } from "../node/support/placement.ts";
import { addCheckedPoint, newStorage } from "./points/support.ts";

const module: DataModule<unknown, unknown, unknown, null, unknown> = {
  init: () => "initial",
  command: (before, next) => [before, next],
  query: (state) => state,
};
const NOT_APPLIED = { outcome: "not applied" };

const newDirectory = () => join(scratchDirectory(), "backup");
const stateOf = ({ fleet }: RaftKVNode, group = "numbers") => fleet.query(group, null);

/** A node with a backed-up group whose state is 1. */
async function savedGroup() {
  const node = await openNode({ admin: { port: 0 } });
  await node.fleet.addConsensusGroup("numbers", 1, { module });
  await node.fleet.command("numbers", 1);
  const directory = newDirectory();
  return { node, directory, view: await node.fleet.admin.backup(directory) };
}

it("restores groups with their settings, and index definitions, into an empty cluster", async () => {
  const from = await openNode({ admin: { port: 0 } });
  const name = "invoices/2026 ü";
  const settings = { durability: "buffered", electionTimeout: 7_000 } as const;
  const state = new Map([["last", 41n]]);
  await from.fleet.addConsensusGroup(name, 5, { module, ...settings });
  await from.fleet.addConsensusGroup("users", 1, { module, durability: "memory" });
  await from.fleet.command(name, state);
  const indexes = { email: { fields: ["email"], unique: true } } as const;
  await (await openStore({ kv: from.kv, name: "users", indexes })).set("ann", { email: "a" });
  const directory = newDirectory();
  await saveBackup(remoteOf(from.fleet), directory);
  const view = await from.fleet.admin.backupStatus(directory);
  expect(view.formatVersion).toBe(2);
  expect(view.keyspaces.map((it) => it.name)).toEqual(["users", `group:${name}`, "group:users"]);

  const to = await openNode({ admin: { port: 0 } });
  const restore = () => restoreBackup(directory, remoteOf(to.fleet).target);
  await to.fleet.bindGroupModule(name, module);
  await expect(restore()).rejects.toMatchObject({
    code: "MODULE_NOT_BOUND",
    message: expect.stringContaining("group users"),
  });
  expect([await to.kv.listKeyspaces(), await to.fleet.consensusGroups()]).toEqual([[], {}]);
  await to.fleet.bindGroupModule("users", module);
  await restore();
  expect(await to.fleet.consensusGroups()).toEqual({ [name]: 5, users: 1 });
  expect(fleetOf(to).groups.get(name)).toMatchObject(settings);
  expect([await stateOf(to, name), await stateOf(to, "users")]).toEqual([state, "initial"]);
  const again = await to.fleet.admin.backup(newDirectory(), { keyspaces: ["users"] });
  expect(again).toMatchObject({
    formatVersion: 2,
    keyspaces: [{ indexes: view.keyspaces[0]?.indexes }],
  });
  const users = await openStore({ kv: to.kv, name: "users" });
  await expect(users.set("bob", { email: "a" })).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
  });
});

it("treats an equal, a different and an unused state as it treats keys", async () => {
  const { node, directory } = await savedGroup();
  const { fleet } = node;
  const restore = async (options = {}, from = directory) =>
    (await fleet.admin.restore(from, options)).keyspaces;
  expect(await restore()).toMatchObject([{ name: "group:numbers", equal: 1, placed: 0 }]);
  await fleet.command("numbers", 2);
  await expect(restore()).rejects.toMatchObject({
    code: "RESTORE_CONFLICT",
    group: "numbers",
    ...NOT_APPLIED,
  });
  const storage = newStorage();
  await addCheckedPoint(node, storage);
  expect(await restore({ exact: true, dryRun: true })).toMatchObject([{ overwritten: 1 }]);
  expect(await stateOf(node)).toBe(2);
  expect(await restore({ overwrite: true })).toMatchObject([{ overwritten: 1 }]);
  expect(await fleet.command("numbers", 3)).toBe(1);
  // This one has the deletion of the hold among its changes.
  await addCheckedPoint(node, storage);
  for (const options of [{ as: "other" }, { prefix: "a" }])
    await expect(restore(options)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });

  await fleet.addConsensusGroup("unused", 1, { module });
  const unused = newDirectory();
  await fleet.admin.backup(unused, { keyspaces: ["group:unused"] });
  await fleet.command("unused", "used");
  expect(await restore({ exact: true }, unused)).toMatchObject([{ deleted: 1 }]);
  expect([await stateOf(node, "unused"), await stateOf(node)]).toEqual(["initial", 3]);
});

it("saves and restores a group through a node that does not lead it", async () => {
  const { nodes } = await startCluster(3);
  for (const { fleet, kv } of nodes)
    await Promise.all([kv.init(), fleet.bindGroupModule("numbers", module)]);
  const { fleet } = nodes[0] as RaftKVNode;
  await fleet.addConsensusGroup("numbers", 3, { module });
  await waitForPlacement(nodes);
  await fleet.command("numbers", "saved", { id: "first" });
  for (const node of nodes) {
    const directory = newDirectory();
    await node.fleet.admin.backup(directory);
    expect(await fleet.command("numbers", "later", { id: "second" })).toBe("saved");
    expect(await stateOf(node)).toBe("later");
    await node.fleet.admin.restore(directory, { overwrite: true });
    expect(await fleet.command("numbers", "saved", { id: "first" })).toBe("initial");
    expect(await stateOf(node)).toBe("saved");
  }
});

it("restores a state that no command could carry, without RaftKV.init", async () => {
  const pages: DataModule<Map<number, string>, number, null, null, number> = {
    init: () => new Map(),
    command: (state, at) => [null, state.set(at, String(at % 10).repeat(1024 * 1024))],
    query: (state) => [...state.values()].reduce((sum, { length }) => sum + length, 0),
  };
  const [from, to] = [newNode(), newNode()];
  for (const { fleet } of [from, to]) await fleet.activate("zone");
  await from.fleet.addConsensusGroup("pages", 1, { module: pages });
  for (let at = 0; at < 20; at++) await from.fleet.command("pages", at, { timeout: 60_000 });
  const directory = newDirectory();
  await from.fleet.admin.backup(directory);
  await to.fleet.bindGroupModule("pages", pages);
  await to.fleet.admin.restore(directory);
  await to.fleet.command("pages", 20, { timeout: 60_000 });
  expect(await stateOf(to, "pages")).toBe(21 * 1024 * 1024);
});

it("keeps a group blocked across a restart, and abandons that without RaftKV.init", async () => {
  const [dataDir, directory] = [scratchDirectory(), newDirectory()];
  const start = async () => {
    const node = newNode({ dataDir });
    await node.fleet.activate("zone");
    await node.fleet.bindGroupModule("numbers", module);
    return node;
  };
  const before = await start();
  await before.fleet.addConsensusGroup("numbers", 1, { module });
  await before.fleet.command("numbers", 1);
  await before.fleet.admin.backup(directory);
  const onProgress = ({ step }: { step: string }) => {
    if (step === "place") throw new Error("interrupted");
  };
  const restore = before.fleet.admin.restore(directory, { overwrite: true, onProgress });
  await expect(restore).rejects.toThrow("abandon-restore");
  await before.close();
  const node = await start();
  expect(await stateOf(node)).toBe(1);
  const write = () => node.fleet.command("numbers", 2, { timeout: 300 });
  await expect(write()).rejects.toMatchObject({ code: "RESTORE_IN_PROGRESS", ...NOT_APPLIED });
  expect(await node.fleet.admin.abandonRestore()).toEqual(["group:numbers"]);
  expect(await write()).toBe(1);
});

it("saves a group whose module no process has bound", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  await before.fleet.addConsensusGroup("numbers", 1, { module });
  await before.fleet.command("numbers", 1);
  await before.close();
  const { fleet } = await openNode({ dataDir, listen: "127.0.0.1:0" });
  const { keyspaces } = await fleet.admin.backup(newDirectory());
  expect(keyspaces).toMatchObject([{ name: "group:numbers", keys: 1 }]);
});

it("hides groups on request, and writes the first format when that can hold everything", async () => {
  const { node } = await savedGroup();
  await (await openStore({ kv: node.kv, name: "plain" })).set("a", 1);
  const { keyspaces } = await remoteOf(node.fleet).describe({ withGroups: false });
  expect(keyspaces.map(({ name }) => name)).toEqual(["plain"]);
  const view = await node.fleet.admin.backup(newDirectory(), { keyspaces: ["plain"] });
  expect(view.formatVersion).toBe(1);
});
