import { expect, test } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { replicaOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { waitForView } from "./support/stream.ts";

test("shows no leader for an idle group that has lost its majority", async () => {
  const { nodes } = await startCluster(3);
  await waitForActiveNodes(nodes, 3);
  for (const node of nodes) {
    await node.kv.init();
    await node.kv.openKeyspace("orders", counterModule, null, { maxShards: 1 });
  }
  await waitForPlacement(nodes);
  const leads = (node: RaftKVNode) => replicaOf(node, "orders_0").leading;
  // A quiescent leader has no lease, and does not notice that its followers are gone.
  const isQuiescent = (node: RaftKVNode) => leads(node) && !replicaOf(node, "orders_0").canRead();
  await expect.poll(() => nodes.some(isQuiescent), { timeout: 30_000 }).toBe(true);
  const survivor = nodes.find(leads)!;
  const { address } = await survivor.fleet.dashboard({ port: 0 });
  await Promise.all(nodes.filter((node) => node !== survivor).map((node) => node.close()));

  const { view } = await waitForView(address, ({ groups }) =>
    groups.every(({ leader, state }) => leader === null && state === "no leader"),
  );
  expect(view.nodes.map(({ leads }) => leads)).toEqual([0, 0, 0]);
  const ofGroups = (problems: readonly string[]) => problems.filter((it) => /^group/.test(it));
  expect(ofGroups(view.problems!)).toEqual(
    ofGroups((await survivor.fleet.admin.status()).problems),
  );
}, 90_000);
