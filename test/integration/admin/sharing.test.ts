/** Operators see which shards share a Raft group and why one has moved, and a group counts once. */
import { afterAll, beforeAll, expect, it } from "vitest";
import { transferText } from "../../../ts/admin/format.ts";
import { openStore } from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { raftKv } from "../cli/support.ts";
import { waitForView } from "../dashboard/support/stream.ts";
import { coreOf } from "../node/support/internals.ts";
import { metricOf } from "../node/support/metrics.ts";
import { eventually } from "../node/support/waiting.ts";

const NAMES = ["a", "b", "c", "d", "e"];
const SHARDS = NAMES.map((name) => `${name}_0`);
const SHARED = expect.stringMatching(/^RaftKV\.Shared\.\d+$/);

let cluster: Awaited<ReturnType<typeof createTestCluster>>;
let nodes: readonly [TestNode, TestNode, TestNode];

const sharedGroups = async () => (await nodes[0].fleet.admin.status()).sharedGroups ?? [];

beforeAll(async () => {
  cluster = await createTestCluster({
    options: { admin: { port: 0 } },
    start: async ({ kv }) => {
      for (const name of NAMES) await (await openStore({ kv, name })).set("key", name);
    },
  });
  nodes = cluster.nodes as typeof nodes;
  await eventually("one group", async () => {
    const { sharedGroups = [], transfers, groups } = await nodes[0].fleet.admin.status();
    const isQuiet = transfers.length + groups.moving + groups.withoutLeader === 0;
    return isQuiet && sharedGroups[0]?.shards.length === NAMES.length;
  });
});

afterAll(() => cluster[Symbol.asyncDispose]());

it("the API, the CLI and the dashboard name the shards of a group", async () => {
  const { fleet } = nodes[0];
  const [shared] = await sharedGroups();
  expect(shared).toEqual({ name: SHARED, leader: expect.any(String), shards: SHARDS });
  const { name: sharedGroup } = shared!;
  const rows = (await fleet.admin.groups()).filter(({ system }) => !system);
  expect(rows).toMatchObject(SHARDS.map((name) => ({ name, sharedGroup })));
  expect(await fleet.admin.shards("a")).toMatchObject([{ sharedGroup }]);

  const run = async (...args: string[]) =>
    (await raftKv([...args, "--connect", fleet.adminAddress as string])).output;
  const number = sharedGroup.split(".").at(-1);
  expect(await run("status")).toContain(`shared     ${sharedGroup} (a_0, b_0, c_0 and 2 more)`);
  expect(await run("groups")).toMatch(new RegExp(`^e_0 .* ${number} *$`, "m"));

  const { address, close } = await fleet.dashboard({ port: 0 });
  const { view } = await waitForView(address, ({ groups }) => groups.length > 0).finally(close);
  expect(view.groupCount).toBe(3);
  expect(view.groups.at(-1)).toMatchObject({ name: sharedGroup, shards: SHARDS });
  expect(view.keyspaces[0]?.shards).toMatchObject([{ sharedGroup }]);
});

it("a shared group counts once", async () => {
  const { fleet, name } = nodes[0];
  expect(await fleet.admin.status()).toMatchObject({ groups: { total: 3 }, shards: NAMES.length });
  const views = await fleet.admin.nodes();
  expect(views.map(({ voters }) => voters)).toEqual([3, 3, 3]);
  expect(views.reduce((sum, { leads }) => sum + (leads ?? 0), 0)).toBe(3);
  const metrics = await fleet.metrics();
  const inRole = (role: string) => metricOf(metrics, `groups\\{role="${role}"\\}`);
  expect(inRole("leader") + inRole("follower")).toBe(3);
  expect(await fleet.admin.drain(name, { undo: true })).toMatchObject({ left: 3 });
});

it("the name of a shared group stands for all its shards", async () => {
  const { fleet } = nodes[0];
  const { name, leader } = (await sharedGroups())[0]!;
  const verified = await fleet.admin.verify(name);
  expect(verified.groups).toMatchObject(SHARDS.map((group) => ({ group, result: "equal" })));

  const changes = async () => metricOf(await fleet.metrics(), "leader_changes_total");
  const before = await changes();
  const other = nodes.find((node) => node.name !== leader)!.name;
  // The number is what the tables show.
  await fleet.admin.transferLeader(name.split(".").at(-1)!, other);
  await expect.poll(sharedGroups).toEqual([{ name, leader: other, shards: SHARDS }]);
  expect((await changes()) - before).toBeLessThan(SHARDS.length);
});

it("a shard that moves is listed and verified once, and its move has a reason", async () => {
  const { fleet } = nodes[0];
  const moving = fleet.admin.transferLeader("e_0", nodes[1].name);
  const records = () => coreOf(nodes[0]).fleet.groups.named("e_0");
  const sender = records()[0]?.id;
  const listed = async () => (await fleet.admin.groups()).filter(({ name }) => name === "e_0");
  // The sender stays for two seconds after the hand-over.
  await eventually("the hand-over", async () => (await listed())[0]?.id !== sender);
  const [rows, { transfers }, { groups }, metrics] = await Promise.all([
    listed(),
    fleet.admin.status(),
    fleet.admin.verify(),
    fleet.metrics(),
  ]);
  expect(rows).toHaveLength(1);
  expect(transfers.map(transferText)).toEqual([
    expect.stringMatching(/^move of e_0 to another group: /),
  ]);
  expect(groups).toMatchObject(SHARDS.map((group) => ({ group, result: "equal" })));
  expect(metricOf(metrics, 'workflows\\{kind="move"\\}')).toBe(1);

  await moving;
  const { decisions, sharedGroups } = await fleet.admin.status();
  expect(decisions.at(-1)).toMatchObject({
    keyspace: "e",
    kind: "move",
    text: `moved e_0 to a group of its own: an operator chose ${nodes[1].name} as its leader`,
  });
  expect(sharedGroups).toMatchObject([{ shards: SHARDS.slice(0, -1) }]);
  expect(await listed()).toMatchObject([{ leader: nodes[1].name }]);
  expect((await listed())[0]).not.toHaveProperty("sharedGroup");
});

it("an outage of a shared group is reported once", async () => {
  const { fleet, name: node } = nodes[0];
  const { name } = (await sharedGroups())[0]!;
  const all = ["RaftFleet.Fleet", "RaftKV.Keyspaces", name, "e_0"].sort();
  await cluster.kill(nodes[1]);
  const atRisk = async () => (await fleet.admin.safeToStop(node)).reasons.map(({ group }) => group);
  await expect.poll(async () => (await atRisk()).sort()).toEqual(all);

  await cluster.kill(nodes[2]);
  const leaderless = async () => metricOf(await fleet.metrics(), "groups_without_leader");
  await expect.poll(leaderless).toBe(all.length);
  await expect.poll(async () => (await fleet.admin.status()).groups.withoutLeader).toBe(all.length);
  const { problems } = await fleet.admin.status();
  expect(problems.filter((text) => /[a-d]_0/.test(text))).toEqual([
    `group ${name} (a_0, b_0, c_0 and 1 more) has no leader`,
  ]);
});
