/** Memory and disk usage track the size of the live data. */
import { join } from "node:path";
import { expect, it } from "vitest";
import { usedBytes } from "../../../bench/disk.ts";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import { coreOf } from "./support/internals.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";

const MIB = 2 ** 20;
const MEMORY = 16 * MIB;
const PATIENT = { timeout: 20_000 };

function open(dataDir: string): Promise<RaftKVNode> {
  return openNode({ dataDir, memory: MEMORY, durability: "buffered" });
}

/** Sets each of 64 pages to a string of the given length. */
const books: ValuePerKey<Map<number, string>, number, number, null, null, number | undefined> = {
  command(pages = new Map(), _size, _key, length) {
    for (let page = 0; page < 64; page++) pages.set(page, "a".repeat(length));
    return [null, 1, pages, 1];
  },
  query: (pages) => [pages.get(63)?.length, 1],
};

it("the entries of large Maps are accounted by size and evicted", async () => {
  const node = await open(scratchDirectory());
  const memoryUsed = () => coreOf(node).engine.statistics().shardBytes;
  const shelf = await node.kv.openKeyspace("books", books, null, { maxShards: 1 });
  await shelf.command(0, MIB / 64);
  expect(memoryUsed()).toBeGreaterThan(MIB);
  await shelf.command(0, MIB / 1024);
  expect(memoryUsed()).toBeLessThan(MIB / 8);
  for (let key = 1; key <= 24; key++) await shelf.command(key, MIB / 64, PATIENT);
  await expect.poll(memoryUsed, PATIENT).toBeLessThan(MEMORY / 2);
  expect(await shelf.query(1, null)).toBe(MIB / 64);
});

type Change = "fill" | "remove" | "end" | "shorten";

/** Only "fill" changes key 0. */
const texts: ValuePerKey<string, number, Change, null, null, number> = {
  command(text, _size, key, change, context) {
    if (change === "fill") return [null, 1, "a".repeat(MIB / 16), 1];
    if (key === 0) return [null, 1, text, 1];
    if (change === "end") context.endsAt = context.now + 100;
    return [null, 1, { remove: undefined, end: text, shorten: "a" }[change], 1];
  },
  query: (text) => [text.length, 1],
};

it.for(["remove", "end", "shorten"] as const)(
  "disk space is reclaimed without further commands after the change '%s'",
  async (change) => {
    const dataDir = scratchDirectory();
    const stored = () => usedBytes(join(dataDir, "snapshots"));
    const openTexts = ({ kv }: RaftKVNode) =>
      kv.openKeyspace("texts", texts, null, { maxShards: 1 });
    const node = await open(dataDir);
    const keyspace = await openTexts(node);
    for (let key = 0; key < 20 * 16; key++) await keyspace.command(key, "fill", PATIENT);
    await expect.poll(stored, PATIENT).toBeGreaterThan(7 * MIB);
    await keyspace.commandOnAllKeys(change, PATIENT);
    await expect.poll(stored, PATIENT).toBeLessThan(MIB);
    await node.close();
    const again = await openTexts(await open(dataDir));
    expect(await again.query(0, null)).toBe(MIB / 16);
    expect(await again.query(1, null)).toBe(change === "shorten" ? 1 : undefined);
  },
);
