/** A test cluster whose nodes run different releases of an application. */
import { expect, expectTypeOf, it } from "vitest";
import { defineModel } from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";

/** Its command tells which release ran it. */
function releaseOf<const Name extends string>(name: Name) {
  const Visit = defineModel({
    initial: (_key: string) => ({ count: 0 }),
    commands: { visit: (visit): [Name, number] => [name, ++visit.count] },
  });
  return async ({ kv }: TestNode) => ({
    name,
    visits: await kv.openKeyspace("visits", Visit, { policy: { maxShards: 1 } }),
  });
}

const releases = { v1: releaseOf("one"), v2: releaseOf("two") };

it("deploys to one node, rolls forward and back, and keeps the data", async () => {
  await using cluster = await createTestCluster({ releases });
  const running = () => cluster.nodes.map(({ release, app }) => `${release} ${app.name}`).join();
  const [first, second, third] = [cluster.nodes[0]!, cluster.nodes[1]!, cluster.nodes[2]!];
  const before = { app: first.app, name: first.name, address: first.address };
  expect(await before.app.visits.at("a").visit()).toEqual(["one", 1]);

  const canary = await cluster.deploy(first, "v2");
  expectTypeOf(canary.name).toEqualTypeOf<"two">();
  expect(running()).toBe("v2 two,v1 one,v1 one");
  expect([first.app, first.name, first.address]).toEqual([canary, before.name, before.address]);
  await expectCode(() => before.app.visits.at("a").visit(), "NOT_ACTIVE");
  await cluster.settled();
  const leader = await cluster.leaderOf("visits_0");
  if (leader.release === "v1") expectTypeOf(leader.app.name).toEqualTypeOf<"one">();
  expect(await canary.visits.at("a").visit()).toEqual([leader.app.name, 2]);

  await cluster.kill(third);
  const apps = await cluster.rollOut("v2");
  expect(running()).toBe("v2 two,v2 two,v2 two");
  expect(apps[0]).toBe(canary);
  expect(await apps[2]!.visits.at("a").visit()).toEqual(["two", 3]);

  await cluster.rollOut("v1");
  expect(running()).toBe("v1 one,v1 one,v1 one");
  expect(await second.app.visits.at("a").visit()).toEqual(["one", 4]);
});

it("a restart keeps a node's release, and an added node gets that of the last rollout", async () => {
  await using cluster = await createTestCluster({
    nodes: 1,
    releases: { v1: (node) => releases.v1(node), v2: (node) => releases.v2(node) },
  });
  await cluster.rollOut("v2");
  await cluster.restart(cluster.nodes[0]!);
  expectTypeOf((await cluster.addNode()).app.name).toEqualTypeOf<"one" | "two">();
  expect(cluster.nodes.map(({ app }) => app.name)).toEqual(["two", "two"]);
});

it("a release that fails to start stops its node, and a rollback brings it back", async () => {
  const broken = () => Promise.reject(new Error("no configuration"));
  await using cluster = await createTestCluster({ nodes: 1, releases: { ...releases, broken } });
  const node = cluster.nodes[0]!;
  await expect(cluster.rollOut("broken")).rejects.toThrow("no configuration");
  expect([node.running, node.release]).toEqual([false, "v1"]);
  await cluster.rollOut("v1");
  expect(await node.app.visits.at("a").visit()).toEqual(["one", 1]);

  // @ts-expect-error There is no such release.
  await expect(cluster.deploy(node, "v3")).rejects.toThrow('no release named "v3"');
  await expectCode(() => cluster.rollOut(releases.v2 as never), "INVALID_ARGUMENT");
  await expectCode(() => cluster.deploy("v2" as never, node as never), "INVALID_ARGUMENT");
  const deploy = () =>
    cluster.deploy(node, "v2").then(
      ({ name }) => name,
      ({ code }) => code,
    );
  expect(new Set(await Promise.all([deploy(), deploy()]))).toEqual(
    new Set(["two", "NOT_INACTIVE"]),
  );
  expect(await node.app.visits.at("a").visit()).toEqual(["two", 2]);
});

it("the result of start is each node's app", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: async ({ zone }) => zone });
  expectTypeOf(cluster.nodes[0]!.app).toEqualTypeOf<string>();
  expect(cluster.nodes[0]).toMatchObject({ release: "default", app: "zone-1" });
});

it.each([
  { releases: {} },
  { releases: [releases.v1] },
  { releases: { v1: "./v1.ts" } },
  { releases, start: releases.v1 },
])("refuses the options %j", async (options) => {
  await expectCode(() => createTestCluster(options as never), "INVALID_OPTION");
});
