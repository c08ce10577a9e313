/** Backups and restores while something happens to the leader of a shard between two of their steps. */
import { expect, it } from "vitest";
import { ClusterSource } from "../../ts/admin/backup/source.ts";
import type { AdminPorts } from "../../ts/admin/ports.ts";
import type { RaftKVNode } from "../../ts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

const POLICY = { maxShards: 2 };
const KEYS = Array.from({ length: 50 }, (_, at) => `key-${at}`);

async function fill({ kv }: RaftKVNode, name: string): Promise<void> {
  const counters = await kv.openKeyspace(name, counterModule, null, POLICY);
  await Promise.all(KEYS.map((key) => counters.command(key, "add")));
}

function sourceOf({ fleet }: RaftKVNode): ClusterSource {
  const { lifecycle } = fleet as unknown as { lifecycle: { adminPorts(): AdminPorts } };
  return new ClusterSource(lifecycle.adminPorts());
}

it("a backup gets no entries of another one from a node that was started again", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  await fill(before, "first");
  const { reading } = await sourceOf(before).open("first", 0);
  await before.close();

  const after = await openNode({ dataDir });
  await fill(after, "second");
  const source = sourceOf(after);
  const other = await source.open("second", 0);
  await expectCode(() => source.next(reading), "NO_LEADER");
  await source.close(reading);
  expect(await source.next(other.reading)).toMatchObject({ count: KEYS.length });
});
