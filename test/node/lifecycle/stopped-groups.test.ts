/** Groups that a fault of the engine stops on a node: they begin anew there, from what is stored. */
import { expect, it, vi } from "vitest";
import { coreOf, replicaOf } from "../support/checksums.ts";
import { startCluster } from "../support/cluster.ts";
import { mapModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { breakGroup, inPlace, sumModule } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

it("serves on after a fault has stopped its groups, the cluster's own among them", async () => {
  const node = await openNode({});
  await node.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await node.kv.command("kv", "key", { set: "before" });
  for (const group of ["kv_0", "RaftKV.Keyspaces", "RaftFleet.Fleet"]) {
    await breakGroup(node, group);
    expect(await node.kv.command("kv", "key", { set: group }, { retry: 10 })).toBe("ok");
    expect(await node.kv.query("kv", "key", "get", { retry: 10 })).toBe(group);
  }
  await node.kv.openKeyspace("another", mapModule, null, { maxShards: 1 });
  expect(await node.kv.command("another", "key", { set: "served" }, { retry: 10 })).toBe("ok");
});

it("does not wait for commands that need the very replica which has stopped", async () => {
  const { nodes } = await startCluster(2);
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await node.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await inPlace(nodes);
  const follower = await eventually("a follower", () =>
    nodes.find((node) => !replicaOf(node, "kv_0").leading),
  );
  await breakGroup(follower, "kv_0");
  expect(await follower.kv.command("kv", "key", { set: 1 })).toBe("ok");
});

it.each(["RaftKV.Keyspaces", "RaftFleet.Fleet"])(
  "knows its keyspaces and groups all the while that %s reads its log again",
  async (name) => {
    const node = await openNode({});
    await node.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
    await node.fleet.addConsensusGroup("sum", 1, { module: sumModule });
    const look = () => Promise.all([node.kv.listKeyspaces(), node.fleet.whereisLeader("sum")]);
    const before = await look();
    const { engine } = coreOf(node);
    const bind = engine.bindGroup.bind(engine);
    let seen: Promise<unknown> | undefined;
    vi.spyOn(engine, "bindGroup").mockImplementationOnce(async (group) => {
      seen = look().catch((error: unknown) => error);
      await seen;
      return bind(group);
    });
    await breakGroup(node, name);
    await eventually("a new replica", () => seen !== undefined);
    expect(await seen).toEqual(before);
  },
);
