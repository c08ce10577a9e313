/**
 * What peers of 0.5.0 ask for, and the refusal of an older CLI, on this release with altered messages.
 * The transport's tests cover the refusal of older nodes, and `scripts/test-upgrade.mjs` mixes real builds.
 */
import { expect, it, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { openStore } from "../../../ts/index.ts";
import { raftKv } from "../cli/support.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

const TOKEN = "a-token-that-is-long-enough";
const ADVICE = { code: "CLUSTER_MISMATCH", message: expect.stringContaining("stop all nodes") };

it("transactions are enabled at their first use, also by a client, and not by a level", async () => {
  const { member, seeds } = await startMembers(1);
  const { features } = gatewayCoreOf(await newClient(seeds));
  await member.kv.openKeyspace("ordered", counterModule, null, ONE_SHARD, { ordered: true });
  expect(features.isEnabled(4)).toBe(true);
  expect(coreOf(member).features.hasTransactions()).toBe(false);
  await features.enableTransactions();
  expect(features.hasTransactions()).toBe(true);
  expect(gatewayCoreOf(await newClient(seeds)).features.hasTransactions()).toBe(true);
});

it("a client of 0.5.0 that asks for its level does not enable transactions", async () => {
  const { member, seeds } = await startMembers(1);
  const { calls } = gatewayCoreOf(await newClient(seeds));
  const { nodeId, features } = coreOf(member);
  expect(await calls.call(nodeId, { type: "enableTransactions", level: 4 }, 30_000)).toBe(4);
  expect(features.hasTransactions()).toBe(false);
});

it("a CLI from before 0.5.0 is refused a backup with advice", async () => {
  const { fleet } = await openNode({ admin: { port: 0, token: TOKEN } });
  const response = await fetch(`http://${fleet.adminAddress}/v1/backup/describe`, {
    method: "POST",
    headers: { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" },
    body: "{}",
  });
  expect(await response.json()).toMatchObject({ error: ADVICE });
});

it("the CLI refuses a node from before 0.5.0 with advice, and restores nothing", async () => {
  const [source, { fleet, kv }] = await Promise.all([
    openNode(),
    openNode({ admin: { port: 0, token: TOKEN } }),
  ]);
  const backup = scratchDirectory();
  await (await openStore({ kv: source.kv })).set("a", 1);
  await source.fleet.admin.backup(backup);
  const { describe } = ClusterSource.prototype;
  using _ = vi.spyOn(ClusterSource.prototype, "describe").mockImplementation(async function (
    this: ClusterSource,
  ) {
    const { servesIds: _omitted, ...description } = await describe.call(this);
    return description;
  });
  const environment = { RAFT_KV_CONNECT: `${fleet.adminAddress}`, RAFT_KV_ADMIN_TOKEN: TOKEN };
  const { errors } = await raftKv(["restore", backup, "--yes", "--json"], environment);
  expect(JSON.parse(errors)).toMatchObject({ error: ADVICE });
  expect(await kv.listKeyspaces()).toEqual([]);
});
