/** The feature level on real nodes. They announce level 5 in place of a release with new features. */
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterMember } from "../../../ts/cluster/membership/cluster-member.ts";
import type { JoiningNode } from "../../../ts/cluster/placement/commands.ts";
import { FEATURE_LEVEL } from "../../../ts/cluster/placement/feature-level.ts";
import { type NodeOptions, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { json, raftKv } from "../cli/support.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { coreOf } from "../node/support/internals.ts";
import { newNode, QUICK, scratchDirectory } from "../node/support/nodes.ts";

const TOKEN = "a-token-that-is-long-enough";
const NEXT_LEVEL = FEATURE_LEVEL + 1;

/** Makes the nodes of the zone "next" announce the next level. */
function announceNextLevel(): void {
  const members = ClusterMember.prototype as unknown as { description(): JoiningNode };
  const { description } = members;
  const spy = vi.spyOn(members, "description").mockImplementation(function (this: unknown) {
    const own = description.call(this);
    return own.zone === "next" ? { ...own, featureLevel: NEXT_LEVEL } : own;
  });
  onTestFinished(() => spy.mockRestore());
}

async function start(zone: string, options: NodeOptions = {}): Promise<RaftKVNode> {
  const node = newNode({ ...QUICK, ...options });
  await node.fleet.activate(zone);
  await node.kv.init();
  return node;
}

const upgradeOf = async ({ fleet }: RaftKVNode) => (await fleet.admin.status()).upgrade;

test("a new cluster starts at the newest level", async () => {
  announceNextLevel();
  const current = await start("current");
  const view = { featureLevel: 4, newestLevel: 4, rollbackTo: "0.5.0", waitsFor: [] };
  expect(await upgradeOf(current)).toEqual({ ...view, finalizesAt: null });
  expect(await current.fleet.admin.finalizeUpgrade()).toEqual({ ...view, finalizesAt: null });
  expect(await upgradeOf(await start("next"))).toMatchObject({ featureLevel: 5, rollbackTo: null });
});

test("the level waits for an older member, also on an operator's command", async () => {
  announceNextLevel();
  const [listen, other] = await freeAddresses(2);
  const older = await start("current", { listen, dataDir: scratchDirectory() });
  const newer = await start("next", {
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
});

test("writes leave a rollback possible, and finalize-upgrade ends it", async () => {
  announceNextLevel();
  const dataDir = scratchDirectory();
  await (await start("current", { dataDir })).close();
  const node = await start("next", { dataDir, admin: { port: 0, token: TOKEN } });
  const raiseFormat = vi.spyOn(coreOf(node).engine, "requireFeatureLevel").mockResolvedValue();
  const store = await openStore({ kv: node.kv });
  await store.set("a", 1);
  await store.increment("b", 1, { id: "once" });
  await expect.poll(async () => (await upgradeOf(node))?.finalizesAt).toEqual(expect.any(String));

  const environment = { RAFT_KV_CONNECT: `${node.fleet.adminAddress}`, RAFT_KV_ADMIN_TOKEN: TOKEN };
  const run = (...args: string[]) => raftKv(args, environment);
  expect((await run("finalize-upgrade")).errors).toContain("--yes");
  expect((await run("status")).output).toContain("feature level 4, can roll back to 0.5.0 until ");
  expect(await json(run("finalize-upgrade", "--yes", "--json"))).toEqual({
    ...{ featureLevel: 5, newestLevel: 5, rollbackTo: null },
    ...{ waitsFor: [], finalizesAt: null },
  });
  expect(raiseFormat).toHaveBeenLastCalledWith(NEXT_LEVEL);
});
