/** Stalled transfers of one keyspace do not block other keyspaces. */
import { expect, test } from "vitest";
import { TRANSFERS_AT_ONCE } from "../../../../ts/base/limits.ts";
import { type Conditions, STALLED_AFTER_MS } from "../../../../ts/cluster/planner/admission.ts";
import { Directory, INELIGIBLE_MS } from "../directory/model.ts";

/** Creates "many", with 32 shards of `keys` keys each, and "one", with one unreported shard. */
function withManyShards(keys: number): Directory {
  const directory = new Directory();
  directory.open("many", { maxShards: 100 });
  while (directory.shards().length < 32) {
    for (const { shard } of directory.shards()) {
      directory.send({ type: "split", shard: shard.name });
      directory.finish(directory.running()[0]!.id);
    }
  }
  directory.report(Object.fromEntries(directory.shards().map(({ shard }) => [shard.name, keys])));
  directory.open("one");
  directory.now += INELIGIBLE_MS;
  return directory;
}

/** Starts the admitted transfers and returns the keyspaces of all running ones. */
function start(directory: Directory, given: Partial<Conditions> = {}): string[] {
  for (const { kind, shard } of directory.due({ coverage: () => "few", ...given })) {
    const type = kind === "merge" ? kind : "split";
    expect(directory.send({ type, shard: shard.entry.name }).ok).toBe(true);
  }
  return directory.running().map(({ keyspace }) => keyspace);
}

test.each([
  ["splits", 1_000],
  ["merges", 1],
])("%s reserve the last slot, which another keyspace gets if they stall", (_kind, keys) => {
  const directory = withManyShards(keys);
  const stalled = { now: () => directory.now + STALLED_AFTER_MS };
  const allButOne = Array(TRANSFERS_AT_ONCE - 1).fill("many");
  expect(start(directory)).toEqual(allButOne);
  expect(start(directory, stalled)).toEqual(allButOne);
  directory.report({ one_0: 101 });
  expect(start(directory)).toEqual(allButOne);
  expect(start(directory, stalled)).toEqual([...allButOne, "one"]);
});

test("a keyspace that all nodes serve may use every slot", () => {
  expect(start(withManyShards(1_000), { coverage: () => "all" })).toHaveLength(TRANSFERS_AT_ONCE);
});

test.each([
  ["splits", 1_000],
  ["merges", 1],
])("%s skip shards that are down", (_kind, keys) => {
  const directory = withManyShards(keys);
  const down = new Set(
    directory
      .shards()
      .slice(0, 9)
      .map(({ shard }) => shard.group),
  );
  const isDown = (group: number) => down.has(group);
  expect(start(directory, { coverage: () => "all", isDown })).toHaveLength(TRANSFERS_AT_ONCE);
  expect(
    directory.shards().filter(({ shard }) => isDown(shard.group) && shard.lock !== null),
  ).toEqual([]);
});

test("no transfer starts if no node has the keyspace's module", () => {
  const directory = withManyShards(1_000);
  directory.report({ one_0: 101 });
  expect(start(directory, { coverage: () => "none" })).toEqual([]);
  expect(start(directory, { coverage: (name) => (name === "one" ? "all" : "none") })).toEqual([
    "one",
  ]);
});
