/** The default policy of parts and keyspaces, and its adoption by those of older releases. */
import { expect, onTestFinished, test, vi } from "vitest";
import { withoutKind } from "../../../ts/base/policy.ts";
import { DIRECTORY_NAME } from "../../../ts/cluster/directory/state.ts";
import { connect, type RaftKVNode, SplitMergePolicy } from "../../../ts/index.ts";
import type { LocalKeyspaces } from "../../../ts/node/keyspaces/local-keyspaces.ts";
import { openCounters, openQueue } from "../../../ts/parts/index.ts";
import { PART_MODULES } from "../../../ts/parts/modules.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { coreOf, lifecycleOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const FORMER = { maxShards: 64, maxKeysPerShard: 100_000 };

async function isAutomatic({ kv }: Pick<RaftKVNode, "kv">, name: string) {
  return (await kv.getKeyspacePolicy(name))?.isAutomatic();
}

/** Creates a part as an older release did. */
async function createFormer(node: RaftKVNode, name: string, kind = "counters", more = {}) {
  const policy = new SplitMergePolicy({ ...FORMER, ...more }).fields();
  const version = PART_MODULES.find((module) => module.kind === kind)!.builtInVersion!;
  const service = await lifecycleOf(node).service();
  await service.register(name, policy, {}, { kind, version });
}

test("parts and keyspaces without a policy are automatic, and can leave it and return", async () => {
  const node = await openNode();
  const { kv } = node;
  await Promise.all([openCounters("a", { kv }), openQueue("b", { kv })]);
  expect(await (await kv.openKeyspace("c", counterModule)).command("k", "add")).toBe(1);
  for (const name of ["a", "b", "c"]) expect(await isAutomatic(node, name)).toBe(true);

  await kv.setKeyspacePolicy("c", { maxShards: 4 });
  await kv.openKeyspace("c", counterModule);
  expect(await kv.getKeyspacePolicy("c")).toEqual(new SplitMergePolicy({ maxShards: 4 }));
  await kv.setKeyspacePolicy("c", SplitMergePolicy.automatic);
  expect(await isAutomatic(node, "c")).toBe(true);
});

test("the directory stores the kind, also reads the form without it, and views have only numbers", async () => {
  const [listen] = await freeAddresses(1);
  const node = await openNode({ listen });
  const client = await connect({ seeds: [listen!], logger: null });
  onTestFinished(() => client.close());
  const policy = new SplitMergePolicy({ ...SplitMergePolicy.automatic, maxShards: 8 });
  await openCounters("before", { kv: client.kv, policy });
  const withNumber = withoutKind(policy.fields());
  const { id } = coreOf(node).group(DIRECTORY_NAME)!;
  await coreOf(node).command(id, { type: "setPolicy", name: "before", policy: withNumber });
  await openCounters("after", { kv: client.kv, policy });
  const { directory } = coreOf(node).keyspaces as LocalKeyspaces;
  const stored = (name: string) => directory?.keyspaces.get(name)?.policy;
  expect([stored("before"), stored("after")]).toEqual([withNumber, policy.fields()]);
  const views = await node.fleet.admin.keyspaces();
  expect(views.map((view) => view.policy)).toEqual([withNumber, withNumber]);
  for (const { kv } of [node, client])
    for (const name of ["before", "after"])
      expect(await kv.getKeyspacePolicy(name)).toEqual(policy);
});

test("a backup carries the automatic policy", async () => {
  const [source, target, directory] = [await openNode(), await openNode(), scratchDirectory()];
  await openCounters("a", { kv: source.kv });
  await source.fleet.admin.backup(directory);
  await target.fleet.admin.restore(directory);
  expect(await isAutomatic(target, "a")).toBe(true);
});

test("a former default is replaced when a member or a client opens the part without a policy", async () => {
  const [listen] = await freeAddresses(1);
  const node = await openNode({ listen });
  const client = await connect({ seeds: [listen!], logger: null });
  onTestFinished(() => client.close());
  await createFormer(node, "a");
  await createFormer(node, "b");
  await createFormer(node, "c", "a queue", { maxSizePerShard: 200_000 });
  expect(await isAutomatic(node, "a")).toBe(false);
  await openCounters("a", { kv: node.kv });
  await openCounters("b", { kv: client.kv });
  await openQueue("c", { kv: node.kv });
  for (const name of ["a", "b", "c"]) expect(await isAutomatic(node, name)).toBe(true);
});

test("a chosen policy stays, even if it equals a former default", async () => {
  const node = await openNode();
  const { kv } = node;
  await openCounters("created", { kv, policy: FORMER });
  await createFormer(node, "reopened");
  await openCounters("reopened", { kv, policy: FORMER });
  await openCounters("changed", { kv });
  await kv.setKeyspacePolicy("changed", FORMER);
  for (const name of ["created", "reopened", "changed"]) {
    await openCounters(name, { kv });
    expect(await kv.getKeyspacePolicy(name)).toEqual(new SplitMergePolicy(FORMER));
  }
});

test("a former default is replaced later if the directory is unavailable", async () => {
  const node = await openNode();
  await createFormer(node, "a");
  const { adoption } = await lifecycleOf(node).service();
  const command = vi.spyOn(coreOf(node), "command").mockRejectedValue(new Error("no leader"));
  await adoption.opened("a", SplitMergePolicy.automatic.fields());
  command.mockRestore();
  expect(await isAutomatic(node, "a")).toBe(false);
  await eventually("the adoption", () => isAutomatic(node, "a"));
});
