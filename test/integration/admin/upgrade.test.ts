/** The feature level on real nodes. Some announce level 4 in place of 0.5.0. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterMember } from "../../../ts/cluster/membership/cluster-member.ts";
import type { JoiningNode } from "../../../ts/cluster/placement/commands.ts";
import { PREVIOUS_RELEASE } from "../../../ts/cluster/placement/feature-level.ts";
import { type NodeOptions, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { json, raftKv } from "../cli/support.ts";
import { newClient } from "../clients/members.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { newNode, QUICK, scratchDirectory } from "../node/support/nodes.ts";

const TOKEN = "a-token-that-is-long-enough";
const TAG = [{ each: "tags" }];

/** Makes the nodes of the zone "previous" announce the level of 0.5.0. */
function announcePreviousLevel(): void {
  const members = ClusterMember.prototype as unknown as { description(): JoiningNode };
  const { description } = members;
  const spy = vi.spyOn(members, "description").mockImplementation(function (this: unknown) {
    const own = description.call(this);
    return own.zone === "previous" ? { ...own, featureLevel: PREVIOUS_RELEASE.level } : own;
  });
  onTestFinished(() => spy.mockRestore());
}

const formatOf = (dataDir: string) => Number(readFileSync(join(dataDir, "format"), "utf8"));

async function start(zone: string, options: NodeOptions = {}): Promise<RaftKVNode> {
  const node = newNode({ ...QUICK, ...options });
  await node.fleet.activate(zone);
  await node.kv.init();
  return node;
}

const upgradeOf = async ({ fleet }: RaftKVNode) => (await fleet.admin.status()).upgrade;

test("a new cluster starts at the newest level", async () => {
  const dataDir = scratchDirectory();
  const node = await start("current", { dataDir });
  const view = { featureLevel: 5, newestLevel: 5, rollbackTo: null, waitsFor: [] };
  expect(await upgradeOf(node)).toEqual({ ...view, finalizesAt: null });
  expect(await node.fleet.admin.finalizeUpgrade()).toEqual({ ...view, finalizesAt: null });
  await expect.poll(() => formatOf(dataDir)).toBe(11);
});

test("the level waits for an older member, also on an operator's command", async () => {
  announcePreviousLevel();
  const [listen, other] = await freeAddresses(2);
  const older = await start("previous", { listen, dataDir: scratchDirectory() });
  const newer = await start("current", {
    listen: other,
    seeds: [listen!],
    dataDir: scratchDirectory(),
  });
  const name = await older.fleet.nodeName();
  await expect.poll(() => upgradeOf(newer)).toMatchObject({ newestLevel: 5, waitsFor: [name] });
  await expect(newer.fleet.admin.finalizeUpgrade()).rejects.toMatchObject({
    code: "UPGRADE_REQUIRED",
    outcome: "not applied",
    message: expect.stringContaining(name),
  });

  const client = await newClient([other!]);
  await openStore({ kv: newer.kv });
  for (const { kv } of [newer, client]) {
    const refused = { code: "UPGRADE_REQUIRED", message: expect.stringContaining(name) };
    await expect(kv.createIndex("store", "tag", TAG)).rejects.toMatchObject(refused);
    const opening = openStore({ kv, name: "new", indexes: { tag: TAG } });
    await expect(opening).rejects.toMatchObject(refused);
  }
  expect(await newer.kv.listIndexes("store")).toEqual([]);
  expect(await newer.kv.listKeyspaces()).toEqual(["store"]);
});

test("the first index on elements ends the rollback period, unless it is refused", async () => {
  announcePreviousLevel();
  const dataDir = scratchDirectory();
  await (await start("previous", { dataDir })).close();
  const node = await start("current", { dataDir });
  await openStore({ kv: node.kv, indexes: { plain: ["tags"] } });
  await expect(node.kv.createIndex("store", "plain", TAG)).rejects.toMatchObject({
    code: "INDEX_CONFLICT",
  });
  expect(await upgradeOf(node)).toMatchObject({ featureLevel: 4, rollbackTo: "0.5.0" });
  await node.kv.createIndex("store", "tag", TAG);
  expect(await upgradeOf(node)).toMatchObject({ featureLevel: 5, rollbackTo: null });
  await expect.poll(() => formatOf(dataDir)).toBe(11);
});

test("writes leave a rollback possible, and finalize-upgrade ends it", async () => {
  announcePreviousLevel();
  const dataDir = scratchDirectory();
  await (await start("previous", { dataDir })).close();
  const node = await start("current", { dataDir, admin: { port: 0, token: TOKEN } });
  const store = await openStore({ kv: node.kv });
  await store.set("a", 1);
  await store.increment("b", 1, { id: "once" });
  await expect.poll(async () => (await upgradeOf(node))?.finalizesAt).toEqual(expect.any(String));

  const environment = { RAFT_KV_CONNECT: `${node.fleet.adminAddress}`, RAFT_KV_ADMIN_TOKEN: TOKEN };
  const run = (...args: string[]) => raftKv(args, environment);
  expect((await run("finalize-upgrade")).errors).toContain("--yes");
  expect((await run("status")).output).toContain("feature level 4, can roll back to 0.5.0 until ");
  expect(formatOf(dataDir)).toBe(10);
  expect(await json(run("finalize-upgrade", "--yes", "--json"))).toEqual({
    ...{ featureLevel: 5, newestLevel: 5, rollbackTo: null },
    ...{ waitsFor: [], finalizesAt: null },
  });
  await expect.poll(() => formatOf(dataDir)).toBe(11);
});
