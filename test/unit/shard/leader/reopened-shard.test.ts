/** A leader's replica is closed and reopened between two statistics collections. */
import { expect, it } from "vitest";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { counterModule } from "../../../integration/node/support/modules.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";

it("commands on cached keys go to the reopened replica", async () => {
  const node = await openNode({ dataDir: scratchDirectory(), statsCollectionInterval: 60_000 });
  const counts = await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
  const core = coreOf(node);
  const group = core.group("counts_0")?.id as number;
  for (const count of [1, 2]) expect(await counts.command("key", "add")).toBe(count);
  const former = core.host.replica(group);
  await core.groups.reopen(group, () => core.engine.closeGroup(group));
  await expect.poll(() => core.host.replica(group)?.leading, { timeout: 20_000 }).toBe(true);
  expect(core.host.replica(group)).not.toBe(former);
  for (const count of [3, 4]) expect(await counts.command("key", "add")).toBe(count);
  expect(await counts.query("key", "get")).toBe(4);
});
