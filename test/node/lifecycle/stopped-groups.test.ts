/** Groups that a fault of the engine stops on a node: they begin anew there, from what is stored. */
import { expect, it, vi } from "vitest";
import { coreOf } from "../support/checksums.ts";
import { mapModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { breakGroup } from "../support/placement.ts";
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

it("knows its keyspaces all the while that the directory reads its log again", async () => {
  const node = await openNode({});
  await node.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await node.kv.command("kv", "key", { set: "before" });
  const { engine } = coreOf(node);
  const bind = engine.bindGroup.bind(engine);
  let seen: Promise<unknown[]> | undefined;
  vi.spyOn(engine, "bindGroup").mockImplementation(async (group) => {
    seen = Promise.all([node.kv.listKeyspaces(), node.kv.query("kv", "key", "get")]);
    await seen.catch(() => undefined);
    return bind(group);
  });
  await breakGroup(node, "RaftKV.Keyspaces");
  await eventually("a new replica", () => seen !== undefined);
  expect(await seen).toEqual([["kv"], "before"]);
});
