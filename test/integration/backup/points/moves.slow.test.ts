/** A shard that moves to another group keeps its name and range, but not its ID or its log. */
import { join } from "node:path";
import { expect, it } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { openStore, type RaftKVNode } from "../../../../ts/index.ts";
import { range } from "../../node/listing/support.ts";
import { coreOf, lifecycleOf } from "../../node/support/internals.ts";
import { openNode, scratchDirectory } from "../../node/support/nodes.ts";
import { addCheckedPoint, addPoint, contentOf, newStorage, presentContent } from "./support.ts";

async function move(node: RaftKVNode, shard: string): Promise<void> {
  const before = coreOf(node).group(shard)?.id;
  await node.fleet.admin.transferLeader(shard, coreOf(node).nodeName);
  expect(coreOf(node).group(shard)?.id).not.toBe(before);
}

async function openStores(node: RaftKVNode) {
  const store = await openStore({ kv: node.kv, name: "moved" });
  await (await openStore({ kv: node.kv, name: "other" })).set("key", 1);
  await Promise.all(range(0, 100).map((key) => store.set(key, key)));
  return store;
}

it("points across a move have every change and every idempotency key", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  const store = await openStores(node);
  const add = ({ kv }: RaftKVNode, id: string) =>
    kv.command("moved", "count", { type: "increment", amount: 1 }, { id });
  await add(node, "before the point");
  await addCheckedPoint(node, storage);
  await Promise.all([store.delete(1), store.set(2, "changed"), add(node, "before the move")]);
  await move(node, "moved_0");
  await Promise.all([store.delete(3), add(node, "after the move")]);
  await addCheckedPoint(node, storage);
  await store.delete(4);
  const { location } = await addCheckedPoint(node, storage);

  const fresh = await openNode();
  await openStore({ kv: fresh.kv, name: "moved" });
  await fresh.fleet.admin.restore(location);
  const ids = ["before the point", "before the move", "after the move", "new"];
  expect(await Promise.all(ids.map((id) => add(fresh, id)))).toEqual([1, 2, 3, 4]);
});

it("a capture whose shard moves before it is read has one moment", async () => {
  const node = await openNode();
  const store = await openStores(node);
  const before = await presentContent(node);
  const source = new ClusterSource(lifecycleOf(node).adminPorts());
  const next = source.next.bind(source);
  let moved: Promise<unknown> | undefined;
  source.next = async (...given) => {
    moved ??= move(node, "moved_0").then(() => store.delete(1));
    await moved;
    return next(...given);
  };
  const { location } = await addPoint(node, newStorage(), { source });
  // It starts over if the sender's view is gone.
  expect([before, await presentContent(node)]).toContainEqual(await contentOf(location));
});

it("backups throughout a move are complete, and one from before it undoes later writes", async () => {
  const node = await openNode();
  const store = await openStores(node);
  const [content, backup] = [await presentContent(node), join(scratchDirectory(), "backup")];
  await node.fleet.admin.backup(backup);
  let isMoving = true;
  const moving = move(node, "moved_0").finally(() => (isMoving = false));
  while (isMoving) expect(await presentContent(node)).toEqual(content);
  await moving;

  const add = () => store.increment("count", 1, { id: "undone" });
  await add();
  await node.fleet.admin.restore(backup, { exact: true });
  expect(await presentContent(node)).toEqual(content);
  await add();
  expect(await store.get("count")).toBe(1);
});
