/** The cost of an operation on one keyspace does not depend on the shards of other keyspaces. */
import { expect, it, vi } from "vitest";
import type { DirectoryState, KeyspaceEntry } from "../../../../ts/cluster/directory/state.ts";
import type { DataMachine } from "../../../../ts/replica/machine/data-machine.ts";
import { replicaOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";

it("opening and removing a keyspace does not scan another keyspace's shards", async () => {
  const node = await openNode({ dataDir: ":memory:", statsCollectionInterval: 3_600_000 });
  await node.kv.openKeyspace("other", counterModule, null, { maxShards: 1 });
  const { state } = replicaOf(node, "RaftKV.Keyspaces").machine as DataMachine<DirectoryState>;
  const [shard] = (state.keyspaces.get("other") as KeyspaceEntry).shards;
  const start = vi.fn(() => 0);
  Object.defineProperty(shard, "start", { get: start, enumerable: true });
  await node.kv.openKeyspace("one", counterModule, null, { maxShards: 1 });
  await node.kv.deregisterKeyspace("one");
  // Allow for the first statistics report.
  expect(start.mock.calls.length).toBeLessThan(3);
});
