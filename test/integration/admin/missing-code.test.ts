/** Operations that time out because a keyspace is not open say so. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { startCluster } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";

vi.mock("../../../ts/base/limits.ts", async (original) => ({
  ...(await original<object>()),
  ...{ ADMIN_WAIT_MS: 200, ADMIN_DRAIN_MS: 200, BACKUP_OWNER_WAIT_MS: 200 },
}));

it("transferLeader and drain name the keyspace", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  await nodes[0]!.kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const [only, bare] = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  const { admin } = nodes[1]!.fleet;

  const transfer = await expectCode(() => admin.transferLeader("kv_0", bare!), "TIMEOUT");
  expect(transfer.message).toContain(`${bare} binds the code of keyspace kv`);
  const drain = await expectCode(() => admin.drain(only!), "TIMEOUT");
  expect(drain.message).toContain("another node binds the code of keyspace kv");
});

it("a backup on a standalone node names the keyspace", async () => {
  const { kv, fleet } = await openNode({ dataDir: scratchDirectory() });
  await kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
  await fleet.close();
  await fleet.activate("a");
  await kv.init();
  const save = () => fleet.admin.backup(join(scratchDirectory(), "backup"));
  const { message } = await expectCode(save, "NO_LEADER");
  expect(message).toContain("no node has opened the keyspace kv");
});
