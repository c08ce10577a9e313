/** The planner with the 1,000 single-shard groups of an upgraded cluster. */
import { expect, test, vi } from "vitest";
import { FleetGroups } from "../../../../ts/cluster/placement/group-index.ts";
import { SHARED_SHARDS_MAX } from "../../../../ts/cluster/placement/sharing.ts";
import { Cluster } from "./model.ts";

const SHARDS = 1_000;

/** The lookups of a group's record or of a node's module in one second. */
async function lookupsOfRound(cluster: Cluster): Promise<number> {
  using records = vi.spyOn(FleetGroups.prototype, "byId");
  using modules = vi.spyOn(WeakMap.prototype, "getOrInsertComputed");
  await cluster.run(1);
  return records.mock.calls.length + modules.mock.calls.length;
}

test("each shard is copied once, and a round's work is in proportion to the shards", async () => {
  const cluster = new Cluster();
  cluster.isSharing = false;
  cluster.directory.isChecked = false;
  for (let at = 0; at < SHARDS; at++) cluster.open(`k${at}`, { overhead: 0.0001 });
  expect(await cluster.run(10)).toEqual([]);
  cluster.isSharing = true;
  for (let sample = 0; sample < 6; sample++) {
    await cluster.run(48);
    expect(await lookupsOfRound(cluster)).toBeLessThan(60 * SHARDS);
  }
  expect(cluster.decisions).toHaveLength(SHARDS);
  const sizes = cluster.groups().map(({ shards }) => shards?.length);
  expect(sizes).toEqual([SHARED_SHARDS_MAX, SHARDS - SHARED_SHARDS_MAX]);
});
