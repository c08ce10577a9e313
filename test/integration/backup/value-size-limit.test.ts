/** Commands cannot grow a value beyond the size that a backup can hold. */
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import type { ValuePerKey } from "../../../ts/index.ts";
import { ChunkedValue, chunksOf } from "../../../ts/shard/cache/chunked-value.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

vi.mock("../../../ts/base/limits.ts", async (original) => ({
  ...(await original<object>()),
  WRITER_BYTES_MAX: 8 * 1024 * 1024,
}));

type Change = readonly [action: "set" | "delete", block: number];

/** A command sets or deletes a block of 64 entries, which take 1 MiB. A query counts the blocks. */
const blocks: ValuePerKey<Map<number, string>, string, Change, null, null, number> = {
  command(map = new Map(), _size, _key, [action, block]) {
    for (let at = block * 64; at < (block + 1) * 64; at++) {
      if (action === "set") map.set(at, `${at}`.padEnd(16_384, "x"));
      else map.delete(at);
    }
    return [null, 1, map, 1];
  },
  query: (map) => [map.size / 64, 1],
};

test("a value at the size limit cannot grow, but can be changed, backed up and restored", async () => {
  const { kv, fleet } = await openNode();
  const keyspace = await kv.openKeyspace("large", blocks, null, { maxShards: 1 });
  const change = (...argument: Change) => keyspace.command("key", argument);
  for (let block = 0; block < 7; block++) await change("set", block);
  const tooLarge = { code: "COMMAND_FAILED", message: expect.stringContaining("several keys") };
  await expect(change("set", 7)).rejects.toMatchObject(tooLarge);
  expect(await keyspace.query("key", null)).toBe(7);

  await Promise.all([
    change("set", 0),
    expect(change("set", 7)).rejects.toMatchObject(tooLarge),
    change("delete", 1),
    change("set", 8),
  ]);

  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await change("delete", 0);
  await fleet.admin.restore(directory, { overwrite: true });
  await expect(change("set", 7)).rejects.toMatchObject(tooLarge);
  expect(await keyspace.query("key", null)).toBe(7);
});

test("a value that was stored above the limit can shrink but not grow", () => {
  const entries = Array.from({ length: 640 }, (_, at) => [at, "x".repeat(16_384)] as const);
  const chunked = new ChunkedValue(chunksOf(new Map(entries))!, 1, () => []);
  const map = chunked.root as Map<number, string>;
  chunked.watch(true);
  map.delete(0);
  expect(chunked.capture(map, 1)).toBe(true);
  expect(() => chunked.capture(map.set(0, ""), 1)).toThrow("several keys");
});
