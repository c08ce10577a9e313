/** Requested splits and merges start regardless of statistics, or are refused with a reason. */
import { describe, expect, test } from "vitest";
import { TRANSFERS_AT_ONCE } from "../../../../ts/base/limits.ts";
import { Directory } from "./model.ts";

/** Creates a keyspace with `count` idle shards. */
function withShards(count: number, limits: { maxShards?: number; minShards?: number } = {}) {
  const directory = new Directory();
  directory.open("kv", { maxShards: 16, ...limits });
  for (let shards = 1; shards < count; shards++) {
    const widest = [...directory.shards()].sort(
      (a, b) => b.shard.end - b.shard.start - (a.shard.end - a.shard.start),
    )[0];
    const reply = directory.send({ type: "split", shard: widest?.shard.name as string });
    if (reply.ok === false) throw new Error(reply.message);
    directory.finish(reply.workflow.id);
  }
  return directory;
}

describe("a requested split", () => {
  test("splits a shard that is below the policy's thresholds", () => {
    const directory = withShards(1);
    const reply = directory.send({ type: "split", shard: "kv_0" });
    expect(reply).toMatchObject({ ok: true, workflow: { kind: "split", step: "createGroup" } });
    const [workflow] = directory.running();
    // The directory leader can claim it immediately.
    expect(workflow?.leaseUntil).toBeLessThanOrEqual(directory.now);
    directory.finish(workflow?.id as number);
    expect(directory.names("kv")).toEqual(["kv_0", "kv_67108864"]);
  });

  test("is refused with a code that names the obstacle", () => {
    const directory = withShards(2, { maxShards: 3 });
    expect(directory.send({ type: "split", shard: "kv_9" })).toMatchObject({
      code: "NO_SUCH_SHARD",
    });
    expect(directory.send({ type: "split", shard: "kv_0" }).ok).toBe(true);
    const before = directory.state;
    expect(directory.send({ type: "split", shard: "kv_0" })).toMatchObject({ code: "SHARD_BUSY" });
    // The running split counts.
    expect(directory.send({ type: "split", shard: "kv_67108864" })).toMatchObject({
      code: "SPLIT_IMPOSSIBLE",
    });
    expect(directory.state).toBe(before);
  });

  test("is refused while the transfer limit is reached", () => {
    const directory = withShards(TRANSFERS_AT_ONCE + 1, { maxShards: 100 });
    const names = directory.names("kv") ?? [];
    const replies = names.map((shard) => directory.send({ type: "split", shard }));
    expect(replies.slice(0, -1).every(({ ok }) => ok)).toBe(true);
    expect(replies.at(-1)).toMatchObject({ code: "SHARD_BUSY" });
  });
});

describe("a requested merge", () => {
  test("moves a shard into its left neighbour", () => {
    const directory = withShards(2);
    directory.report({ kv_0: 90, kv_67108864: 90 });
    const reply = directory.send({ type: "merge", shard: "kv_67108864" });
    expect(reply).toMatchObject({ ok: true, workflow: { kind: "merge", step: "begin" } });
    for (const { id } of directory.running()) directory.finish(id);
    expect(directory.names("kv")).toEqual(["kv_0"]);
  });

  test("is refused with a code that names the obstacle", () => {
    const directory = withShards(3, { minShards: 2 });
    const [first, second, third] = directory.names("kv") as [string, string, string];
    expect(directory.send({ type: "merge", shard: first })).toMatchObject({
      code: "MERGE_IMPOSSIBLE",
    });
    expect(directory.send({ type: "merge", shard: second }).ok).toBe(true);
    expect(directory.send({ type: "merge", shard: second })).toMatchObject({ code: "SHARD_BUSY" });
    // One less would be fewer than minShards.
    expect(directory.send({ type: "merge", shard: third })).toMatchObject({
      code: "MERGE_IMPOSSIBLE",
    });
  });

  test("is refused while the neighbour is busy", () => {
    const directory = withShards(2);
    directory.send({ type: "split", shard: "kv_0" });
    const reply = directory.send({ type: "merge", shard: "kv_67108864" });
    expect(reply).toMatchObject({ code: "SHARD_BUSY" });
  });
});
