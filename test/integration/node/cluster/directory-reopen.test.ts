/** A node keeps tracking shards when it loses and regains its directory replica. */
import { expect, it, vi } from "vitest";
import { RaftKVError } from "../../../../ts/base/errors.ts";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import type { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { sumModule } from "../support/placement.ts";
import { collect, eventually } from "../support/waiting.ts";

it("a node can call keyspaces registered after its directory replica was reopened", async () => {
  const { nodes } = await startCluster(3);
  const [first, second] = nodes as [RaftKVNode, RaftKVNode];
  await Promise.all(nodes.map((node) => node.kv.init()));
  const { groups, engine } = coreOf(second);
  const id = coreOf(second).group(DIRECTORY_NAME)?.id as number;
  await groups.reopen(id, () => engine.closeGroup(id));
  await first.kv.openKeyspace("later", counterModule, null, { maxShards: 1 });
  await second.kv.bindKeyspace("later", counterModule);
  await eventually("the keyspace to be listed", async () =>
    (await second.kv.listKeyspaces()).includes("later"),
  );
  expect(await second.kv.command("later", "key", "add")).toBe(1);
});

it("keyspaces stay usable while the directory replica is reopened", async () => {
  const node = await openNode();
  const counters = await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  await counters.command("key", "add");
  const { groups, engine } = coreOf(node);
  const id = coreOf(node).group(DIRECTORY_NAME)?.id as number;
  let meanwhile: unknown;
  const { bindGroup } = engine;
  using binding = vi.spyOn(engine, "bindGroup");
  binding.mockImplementationOnce(async (group) => {
    meanwhile = await collect(counters.keys()).catch((error: unknown) => error);
    return bindGroup.call(engine, group);
  });
  await groups.reopen(id, () => engine.closeGroup(id));
  expect(await eventually("the keys", () => meanwhile)).toEqual(["key"]);
});

it("removing a replica while it opens does not report its group as removed", async () => {
  const node = await openNode();
  await node.kv.init();
  await node.fleet.addConsensusGroup("sum", 1, { module: sumModule });
  const core = coreOf(node);
  const { groups, engine } = core;
  const reopen = (name: string) => {
    const id = core.group(name)?.id as number;
    return groups.reopen(id, () => engine.closeGroup(id));
  };
  // The engine's reply when a replica has just learned that it is no longer a member.
  const removed = async () => {
    await new Promise((resolve) => setTimeout(resolve, 20));
    throw new RaftKVError("NOT_FOUND", "this node has no open group");
  };
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  using binding = vi.spyOn(engine, "bindGroup");
  binding.mockImplementationOnce(removed);
  await reopen(DIRECTORY_NAME);
  await (core.keyspaces as LocalKeyspaces).openDirectory();
  binding.mockImplementationOnce(removed);
  await reopen("sum");
  expect(await node.fleet.command("sum", "add", { retry: 50, retryInterval: 100 })).toBe(1);
  expect(warnings).toEqual([]);
});
