/** Restoring built-in keyspaces into members that have no application code. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { MANIFEST_FILE, serializeManifest } from "../../../ts/backup/format.ts";
import { openStore, type RaftKVNode } from "../../../ts/index.ts";
import { openCounters } from "../../../ts/parts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { newClient, startMembers } from "./members.ts";

/** Backs up a store that a client opened, and counters that a member opened. */
async function backUpParts() {
  const { member, seeds } = await startMembers(1);
  const { kv } = await newClient(seeds);
  await (await openStore({ kv })).set("name", "Ada");
  await (await openCounters("visits", { kv: member.kv })).add("home", 7);
  const directory = join(scratchDirectory(), "backup");
  await member.fleet.admin.backup(directory);
  return { directory, member };
}

function editKeyspaces(directory: string, edit: (keyspace: Record<string, unknown>) => void): void {
  const path = join(directory, MANIFEST_FILE);
  const { sha256: _, ...manifest } = JSON.parse(readFileSync(path, "utf8"));
  for (const keyspace of manifest.keyspaces) edit(keyspace);
  writeFileSync(path, serializeManifest(manifest));
}

async function keyspaceNames({ fleet }: RaftKVNode): Promise<string[]> {
  return (await fleet.admin.keyspaces()).map(({ name }) => name).sort();
}

it("restores parts that nobody has opened in the new cluster", async () => {
  const { directory } = await backUpParts();
  const { member, seeds } = await startMembers(2);
  expect(await member.fleet.admin.restore(directory)).toMatchObject({ keys: 2 });
  const { kv } = await newClient(seeds);
  await expectCode(() => openStore({ kv, name: "visits" }), "INVALID_MODULE");
  expect(await (await openStore({ kv })).get("name")).toBe("Ada");
  expect(await (await openCounters("visits", { kv })).add("home")).toBe(8);
});

it("hosts a removed keyspace again if clients used it, although its module is still bound", async () => {
  const { directory, member } = await backUpParts();
  const hosted = async () => {
    const again = join(scratchDirectory(), "backup");
    const { keyspaces } = await member.fleet.admin.backup(again);
    return keyspaces.filter(({ isHosted }) => isHosted).map(({ name }) => name);
  };
  const before = await hosted();
  expect(before).toHaveLength(1);
  for (const name of [...before, "visits"]) await member.kv.deregisterKeyspace(name);
  await expect.poll(() => coreOf(member).group("visits_0"), { timeout: 30_000 }).toBeUndefined();
  await member.fleet.admin.restore(directory);
  expect(await hosted()).toEqual(before);
});

it("restores a backup without kinds once its parts are open", async () => {
  const { directory } = await backUpParts();
  editKeyspaces(directory, (keyspace) => {
    delete keyspace.builtIn;
    delete keyspace.isHosted;
  });
  const { member, seeds } = await startMembers(1);
  await expectCode(() => member.fleet.admin.restore(directory), "MODULE_NOT_BOUND");
  const { kv } = await newClient(seeds);
  const [store] = await Promise.all([openStore({ kv }), openCounters("visits", { kv })]);
  await member.fleet.admin.restore(directory);
  expect(await store.get("name")).toBe("Ada");
});

it("creates nothing if a part is newer than the members", async () => {
  const { directory } = await backUpParts();
  editKeyspaces(directory, (keyspace) => {
    if (keyspace.name === "visits") Object.assign(keyspace.builtIn as object, { version: 99 });
  });
  const { member } = await startMembers(1);
  await expect(member.fleet.admin.restore(directory)).rejects.toMatchObject({
    code: "MODULE_NOT_BOUND",
    message: expect.stringContaining("upgrade raft-kv"),
  });
  expect(await keyspaceNames(member)).toEqual(["counts"]);
});

it("does not restore one part's values into another part", async () => {
  const { directory } = await backUpParts();
  const { member, seeds } = await startMembers(1);
  await openStore({ kv: (await newClient(seeds)).kv, name: "visits" });
  await expectCode(() => member.fleet.admin.restore(directory), "INVALID_MODULE");
});
