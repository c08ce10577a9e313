/** Memory and disk follow what keys take, whatever their values are and however they go. */
import { expect, it } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../ts/index.ts";
import { coreOf } from "./support/checksums.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";

const MIB = 2 ** 20;
const MEMORY = 16 * MIB;
const PATIENT = { timeout: 20_000 };

function open(dataDir: string): Promise<RaftKVNode> {
  return openNode({ dataDir, memory: MEMORY, durability: "buffered" });
}

/** Gives each of 64 pages so many letters. */
const books: ValuePerKey<Map<number, string>, number, number, null, null, number | undefined> = {
  command(pages = new Map(), _size, _key, length) {
    for (let page = 0; page < 64; page++) pages.set(page, "a".repeat(length));
    return [null, 1, pages, 1];
  },
  query: (pages) => [pages.get(63)?.length, 1],
};

it("counts the entries of large Maps for what they have, and has them rest", async () => {
  const node = await open(scratchDirectory());
  const taken = () => coreOf(node).engine.statistics().shardBytes;
  const shelf = await node.kv.openKeyspace("books", books, null, { maxShards: 1 });
  await shelf.command(0, MIB / 64);
  expect(taken()).toBeGreaterThan(MIB);
  await shelf.command(0, MIB / 1024);
  expect(taken()).toBeLessThan(MIB / 8);
  for (let key = 1; key <= 24; key++) await shelf.command(key, MIB / 64, PATIENT);
  await expect.poll(taken, PATIENT).toBeLessThan(MEMORY / 2);
  expect(await shelf.query(1, null)).toBe(MIB / 64);
});
