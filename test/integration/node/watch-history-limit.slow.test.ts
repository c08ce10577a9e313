/**
 * The change history for watches stays within its limit, counting Map chunks that only it retains.
 */
import { expect, it } from "vitest";
import type { ValuePerKey } from "../../../ts/index.ts";
import { expectCode } from "./support/errors.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";
import { waitForShards } from "./support/waiting.ts";

const MIB = 2 ** 20;
const PAGES = 64;
const PATIENT = { timeout: 20_000 };

type Book = Map<number, string>;
/** Rewrites `pages` pages with the given length. Zero pages deletes the key. */
const books: ValuePerKey<Book, number, [pages: number, length: number], null, null, null> = {
  command(book = new Map(), _size, _key, [pages, length]) {
    for (let page = 0; page < pages; page++) book.set(page, `${Math.random()}`.padEnd(length));
    return [null, 1, pages === 0 ? undefined : book, 1];
  },
  query: () => [null, 1],
};

async function open(memory: number) {
  const node = await openNode({ dataDir: scratchDirectory(), memory, durability: "buffered" });
  const shelf = await node.kv.openKeyspace("books", books, null, { maxShards: 1 });
  const write = (key: number, pages: number, mib = 1) =>
    shelf.command(key, [pages, (mib * MIB) / PAGES], PATIENT);
  /**
   * Marks the current position. Returns a function that reads the key of the first later change.
   */
  const mark = async () => {
    await write(-1, 1);
    const watch = shelf.watch({ present: true });
    for await (const { key, isPresent } of watch) {
      if (!isPresent) break;
      if (key === -1) await write(-1, 1);
    }
    return async () => {
      for await (const { key } of shelf.watch({ from: watch.token })) return key;
      return undefined;
    };
  };
  return { node, shelf, write, mark };
}

it("replaced chunks count against the history limit, and shared chunks do not", async () => {
  const { write, mark } = await open(1024 * MIB);
  await write(0, PAGES);
  const first = await mark();
  for (let left = 60; left > 0; left--) await write(0, 1);
  expect(await first()).toBe(0);
  for (let left = 40; left > 0; left--) await write(0, PAGES);
  await expectCode(first, "HISTORY_GONE");
});

it("the history drops changes to large Maps that have since been evicted", async () => {
  const { write, mark } = await open(16 * MIB);
  for (let key = 0; key < 20; key++) await write(key, PAGES);
  const first = await mark();
  for (let at = 0; at < 100; at++) await write(at % 20, 1);
  await expectCode(first, "HISTORY_GONE");
});

it("a watch reports the deletion of a Map larger than its shard's history limit", async () => {
  const { node, write, mark } = await open(1024 * MIB);
  for (const name of "abcdefg") await node.kv.openKeyspace(name, books, null, { maxShards: 1 });
  await write(0, PAGES, 6);
  const first = await mark();
  await write(0, 0);
  await write(1, 1);
  expect(await first()).toBe(0);
});

it("a watch survives a split and other keys' traffic while its initial value is handled", async () => {
  const { node, shelf, write } = await open(1024 * MIB);
  await write(0, 1);
  const changes = shelf.watch<Book>({ keys: [0], present: true })[Symbol.asyncIterator]();
  expect((await changes.next()).value).toMatchObject({ isPresent: true });
  await node.kv.setKeyspacePolicy("books", { maxShards: 2, minShards: 2 });
  await waitForShards(node, "books", 2);
  await write(0, 2);
  for (let round = 0; round < 60; round++) await write(1 + (round % 10), PAGES);
  await write(0, 3);
  for (const pages of [2, 3]) expect((await changes.next()).value?.after?.size).toBe(pages);
  await changes.return();
});
