/** The plain store's `list` and `entries`, and when it becomes ordered. */
import { expect, expectTypeOf, it, onTestFinished } from "vitest";
import { ANSWER_BYTES_MAX } from "../../../ts/base/limits.ts";
import {
  connect,
  type Key,
  openStore,
  type RaftKVError,
  type RaftKVFunctions,
  type ValuePerKey,
} from "../../../ts/index.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

/** `"listed"`, or why the keyspace cannot be listed. This does not build an index. */
function probe(kv: RaftKVFunctions, name = "store"): Promise<string> {
  return kv.list(name).then(
    () => "listed",
    (error) => error.code,
  );
}

it("indexes the existing keys on the first valid listing, and not before", async () => {
  const { kv } = await openNode();
  const store = await openStore<number>({ kv, policy: { minShards: 4, maxShards: 4 } });
  const numbers = Array.from({ length: 350 }, (_, at) => at);
  await Promise.all(numbers.map((it) => store.set(["n", it], it)));
  await store.atomic().set("other", 1).commit();
  await collect(store.keys());
  const invalid = {
    INVALID_OPTION: [
      [{ limit: 0 }],
      [{ query: "ttl" }],
      [{ prefix: 1 }],
      [["n"]],
      [null],
      [{ prefix: ["n"] }, { limit: 1 }],
    ],
    INVALID_KEY: [[{ start: {} }]],
    INVALID_CURSOR: [[{ cursor: "none" }]],
  };
  for (const [code, calls] of Object.entries(invalid)) {
    for (const args of calls) {
      await expect(Reflect.apply(store.list, store, args)).rejects.toMatchObject({ code });
      const entries = Reflect.apply(store.entries, store, args);
      await expect(collect(entries)).rejects.toMatchObject({ code });
    }
  }
  expect(await probe(kv)).toBe("NOT_ORDERED");

  const [all, page] = await Promise.all([
    collect(store.entries({ prefix: ["n"] })),
    store.list({ limit: 1 }),
  ]);
  expect(all).toEqual(numbers.map((it) => ({ key: ["n", it], value: it })));
  expect(page.entries).toEqual([{ key: "other", value: 1 }]);
  expectTypeOf(all[0]!).toEqualTypeOf<{
    readonly key: readonly Key[];
    readonly value: number;
    readonly error?: RaftKVError;
  }>();
  expectTypeOf(page.entries[0]!.key).toEqualTypeOf<Key>();
});

it("builds the index on opening, or never, as the option says", async () => {
  const { kv } = await openNode();
  const guarded = await openStore({ kv, ordered: false });
  await guarded.set("k", 1);
  await expect(guarded.list()).rejects.toMatchObject({ code: "NOT_ORDERED" });
  await openStore({ kv, ordered: true });
  expect(await probe(kv)).toBe("listed");
  expect(await guarded.list()).toEqual({ entries: [{ key: "k", value: 1 }] });
  const opened = openStore({ kv, name: "other", ordered: "yes" as never });
  await expect(opened).rejects.toMatchObject({ code: "INVALID_OPTION" });
});

it("lets a client order a member's store", async () => {
  const [listen = ""] = await freeAddresses(1);
  const { kv } = await openNode({ listen });
  await (await openStore({ kv })).set("k", 1);
  const client = await connect({ seeds: [listen], logger: null });
  onTestFinished(() => client.close());
  const store = await openStore({ kv: client.kv });
  expect(await collect(store.entries())).toEqual([{ key: "k", value: 1 }]);
});

it("a client lists the neighbours of an answer that is too large to be sent", async () => {
  const [listen] = (await freeAddresses(1)) as [string];
  const { kv } = await openNode({ listen });
  const lengths: ValuePerKey<number, string, number, null, "text", string> = {
    command: (_value, _size, _key, length) => [null, 1, length, 1],
    query: (length) => ["漢".repeat(length), 1],
  };
  const texts = await kv.openKeyspace("texts", lengths, null, { maxShards: 1 }, { ordered: true });
  for (const [key, length] of Object.entries({ a: 1, b: ANSWER_BYTES_MAX / 3 + 1, c: 2 }))
    await texts.command(key, length);
  const client = await connect({ seeds: [listen], logger: null });
  onTestFinished(() => client.close());
  for (const reverse of [false, true]) {
    const { entries } = await client.kv.list("texts", { query: "text", reverse });
    const [a, b, c] = reverse ? entries.reverse() : entries;
    expect([a, b?.key, c]).toEqual([{ key: "a", value: "漢" }, "b", { key: "c", value: "漢漢" }]);
    expect(b?.error?.code).toBe("QUERY_FAILED");
    expect(() => b?.value).toThrow("can be sent to another node");
  }
  await expect(client.kv.query("texts", "b", "text")).rejects.toThrow("can be sent to another");
});

it("lists the longest keys of every type, written before or after the index", async () => {
  const store = await openStore({ dataDir: ":memory:", logger: null });
  onTestFinished(() => store.close());
  const longest: Key[] = [
    new Uint8Array(2048),
    "\0".repeat(2048),
    "\ud800".repeat(682),
    -(256n ** 2048n - 1n),
    256n ** 2048n - 1n,
    Array.from({ length: 2048 }, () => ""),
    Array.from({ length: 2048 }, () => 0n),
    Array.from({ length: 227 }, () => 0),
    Array.from({ length: 2048 }, () => true),
    Array.from({ length: 2048 }, () => []),
  ];
  for (const value of ["before", "after"]) {
    for (const key of longest) await store.set(key, value);
    expect((await store.list()).entries).toEqual(longest.map((key) => ({ key, value })));
    for (const key of longest) await store.delete(key);
  }
});

it("keeps the index and cursors across a restart, and rejects listings once closed", async () => {
  const options = { dataDir: scratchDirectory(), logger: null };
  const first = await openStore(options);
  for (const key of ["c", "a", "b"]) await first.set(key, key);
  const { cursor } = await first.list({ limit: 2 });
  const started = first.entries();
  await started.next();
  await first.close();
  for (const call of [() => first.list(), () => started.next(), () => first.entries().next()]) {
    await expect(call()).rejects.toMatchObject({ code: "CLOSED" });
  }
  const second = await openStore({ ...options, ordered: false });
  try {
    expect(await second.list({ cursor })).toEqual({ entries: [{ key: "c", value: "c" }] });
  } finally {
    await second.close();
  }
});

it("stops waiting for the index when the signal aborts", async () => {
  const { kv } = await openNode();
  const store = await openStore({ kv });
  const controller = new AbortController();
  const listed = store.list({ signal: controller.signal });
  const open = kv.openKeyspace.bind(kv);
  kv.openKeyspace = (async (...args: Parameters<typeof open>) => {
    controller.abort();
    await listed.catch(() => {});
    return open(...args);
  }) as typeof open;
  await expect(listed).rejects.toMatchObject({ code: "ABORTED" });
  expect(await store.list()).toEqual({ entries: [] });
});
