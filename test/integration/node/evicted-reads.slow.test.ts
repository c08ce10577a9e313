/** Limits on the bytes of evicted values that the event loop reads, per turn and in total. */
import { existsSync, readFileSync } from "node:fs";
import { setImmediate } from "node:timers/promises";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { YIELD_AFTER_MS } from "../../../ts/base/flow/scheduler.ts";
import type { ValuePerKey } from "../../../ts/index.ts";
import { NativeShard } from "../../../ts/shard/leader/native-shard.ts";
import { coreOf } from "./support/internals.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";
import { eventually } from "./support/waiting.ts";

const MIB = 2 ** 20;
const MEMORY = 16 * MIB;
const COUNTERS = "/proc/thread-self/io";
const KEYS = Array.from({ length: 192 }, (_, key) => key);
const ENTRIES = 256;
const VALUE_BYTES = ENTRIES * 1024;
const ALL_BYTES = KEYS.length * VALUE_BYTES;

type Pages = Map<number, { text: string }>;
type Operation = "make" | "count" | "spoil" | "remove";

const books: ValuePerKey<Pages, number, Operation, number, null, number> = {
  command: (pages = new Map(), _size, _key, operation) => {
    if (operation === "remove") return [0, 1, undefined, 0];
    while (pages.size < ENTRIES) pages.set(pages.size, { text: "a".repeat(1024) });
    if (operation === "spoil") {
      for (const page of pages.values()) page.text = "";
      throw new Error("spoilt");
    }
    return [[...pages.values()].reduce((sum, { text }) => sum + text.length, 0), 1, pages, 1];
  },
  query: (pages) => [pages.size, 1],
};

async function openEvictedKeyspace() {
  const node = await openNode({
    dataDir: scratchDirectory(),
    memory: MEMORY,
    durability: "buffered",
  });
  const keyspace = await node.kv.openKeyspace("books", books, null, { maxShards: 1 });
  for (const key of KEYS) await keyspace.command(key, "make");
  await eventually(
    "keys to be evicted",
    () => coreOf(node).engine.statistics().shardBytes <= MEMORY / 2,
  );
  return keyspace;
}

/** Returns the number of bytes that this thread reads during `work`. */
async function bytesReadDuring(work: () => Promise<unknown>): Promise<number> {
  const read = () => Number(/rchar: (\d+)/.exec(readFileSync(COUNTERS, "utf8"))?.[1]);
  const before = read();
  await work();
  return read() - before;
}

describe.runIf(existsSync(COUNTERS))("the event loop", () => {
  it("reads a large Map a few times, however many of its entries a command touches", async () => {
    const keyspace = await openEvictedKeyspace();
    const count = (key: number) =>
      expect(keyspace.command(key, "count")).resolves.toBe(VALUE_BYTES);
    expect(await bytesReadDuring(() => count(0))).toBeLessThan(8 * VALUE_BYTES);
    const rollBack = async () => {
      await expect(keyspace.command(1, "spoil")).rejects.toThrow("spoilt");
      await count(1);
    };
    expect(await bytesReadDuring(rollBack)).toBeLessThan(8 * VALUE_BYTES);
  });

  it("gets a turn between queries with slow disk reads", async () => {
    const keyspace = await openEvictedKeyspace();
    const { lookUp } = NativeShard.prototype;
    const slow = vi.spyOn(NativeShard.prototype, "lookUp");
    onTestFinished(() => slow.mockRestore());
    slow.mockImplementation(function (this: NativeShard, ...sought) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, YIELD_AFTER_MS + 1);
      return lookUp.apply(this, sought);
    });
    // A turn that opening the keyspace still awaits would end before the one below.
    await setImmediate();
    const readBeforeTurn = setImmediate().then(() => slow.mock.calls.length);
    for (const key of KEYS.slice(0, 10)) expect(await keyspace.query(key, null)).toBe(ENTRIES);
    expect(await readBeforeTurn).toBeLessThanOrEqual(2);
  });

  it("reads few values for a page of keys", async () => {
    const keys = (await openEvictedKeyspace()).keys();
    const found: unknown[] = [];
    expect(await bytesReadDuring(async () => found.push((await keys.next()).value))).toBeLessThan(
      4 * MIB,
    );
    for await (const key of keys) found.push(key);
    expect((found as number[]).sort((a, b) => a - b)).toEqual(KEYS);
  });

  it("reads each value twice at most for a command on all keys", async () => {
    const keyspace = await openEvictedKeyspace();
    expect(await bytesReadDuring(() => keyspace.commandOnAllKeys("remove"))).toBeLessThan(
      2.5 * ALL_BYTES,
    );
    expect((await keyspace.keys().next()).done).toBe(true);
  });
});
