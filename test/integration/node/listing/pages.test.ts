/** What an ordered listing returns, and how it rejects bad input. */
import { expect, expectTypeOf, it, onTestFinished, vi } from "vitest";
import { encodeValue } from "../../../../ts/base/codec/value.ts";
import { defineValue, type Key, type ListPage } from "../../../../ts/index.ts";
import { KeyPages } from "../../../../ts/node/keyspaces/key-pages.ts";
import { ExpiryScanner } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { replicaOf } from "../support/internals.ts";
import { mapModule } from "../support/modules.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { FOUR_SHARDS, fill, keysOf, openOrdered, pagesOf, range } from "./support.ts";

const bytes = (...content: number[]) => Uint8Array.from(content);

const SORTED: readonly Key[] = [
  ...[bytes(), bytes(0), bytes(0, 0), bytes(0, 255), bytes(1), bytes(255), bytes(255, 255)],
  ...["", "\0", "\0\0", "a", "a\0", "a\0b", "aa", "a".repeat(200), "b", "é", "é".repeat(200)],
  ...["Ā", "\ud800", "\ud800a", "\udc00\ud800", "\uffff", "😀", "😀\ud800"],
  ...[-(2n ** 4000n), -(2n ** 64n), -256n, -255n, -1n, 0n, 1n, 255n, 256n, 2n ** 4000n],
  ...[-Infinity, -(2 ** 31) - 1, -(2 ** 31), -129, -1, -5e-324, 0, 5e-324, 0.5, 63, 64, 128],
  ...[32_768, 2 ** 31, Number.MAX_VALUE, Infinity, false, true],
  ...[[], [bytes()], ["a"], ["a", "b"], ["a", 1], ["a", 1, 1], ["a", []], ["a\0"], ["aa"], [1]],
  ...[[[]], [[], 1], [["a"]]],
];

const Account = defineValue({
  commands: {
    open: (_: { name: string } | undefined, _size: number, _key: number, name: string) =>
      [null, 1, { name }, 1] as const,
    expire: (account: { name: string } | undefined, _size, _key, at: number, context) => {
      context.endsAt = context.now + at;
      return [null, 1, account, 1] as const;
    },
  },
  queries: {
    name: (account: { name: string }) => [account.name, 1] as const,
    longerThan: (account: { name: string }, _size: number, _key: number, length: number) => {
      if (account.name === "broken") throw new Error("cannot measure");
      return [account.name.length > length, 1] as const;
    },
  },
});

async function openAccounts(count: number) {
  const node = await openNode(QUICK);
  const accounts = await node.kv.openKeyspace("accounts", Account, null, FOUR_SHARDS, {
    ordered: true,
  });
  await Promise.all(range(0, count).map((id) => accounts.command(id, { open: `n${id}` })));
  return { node, accounts };
}

it("lists keys of every type in order, in both directions", async () => {
  const map = await openOrdered(await openNode(QUICK));
  expect(await map.list()).toEqual({ entries: [] });
  await fill(map, SORTED);
  const { entries } = await map.list({ query: "get" });
  expect(entries).toEqual(SORTED.map((key) => ({ key, value: key })));
  for (const limit of [1, 7]) {
    expect(await keysOf(map, { limit })).toEqual(SORTED);
    expect(await keysOf(map, { limit, reverse: true })).toEqual(SORTED.toReversed());
  }
  for (const [at, key] of SORTED.entries()) {
    expect(await keysOf(map, { start: key })).toEqual(SORTED.slice(at));
    expect(await keysOf(map, { end: key, reverse: true })).toEqual(SORTED.slice(0, at).reverse());
  }
});

it("selects by prefix, and intersects it with the bounds", async () => {
  const map = await openOrdered(await openNode(QUICK));
  await fill(map, SORTED);
  const cases: [Parameters<typeof keysOf>[1], Key[]][] = [
    [
      { prefix: ["a"] },
      [
        ["a", "b"],
        ["a", 1],
        ["a", 1, 1],
        ["a", []],
      ],
    ],
    [
      { prefix: ["a"], start: ["a", 1], end: ["a", []] },
      [
        ["a", 1],
        ["a", 1, 1],
      ],
    ],
    [{ prefix: ["a", 1], start: 0, end: [[]] }, [["a", 1, 1]]],
    [{ prefix: [[]] }, [[[], 1]]],
    [{ prefix: "a" }, ["a", "a\0", "a\0b", "aa", "a".repeat(200)]],
    [{ prefix: "a\0" }, ["a\0", "a\0b"]],
    [{ prefix: bytes(255) }, [bytes(255), bytes(255, 255)]],
    [{ prefix: bytes(0) }, [bytes(0), bytes(0, 0), bytes(0, 255)]],
    [{ prefix: "" }, SORTED.filter((key) => typeof key === "string")],
    [{ start: "b", end: "a" }, []],
  ];
  for (const [options, keys] of cases) {
    expect(await keysOf(map, { ...options, limit: 2 })).toEqual(keys);
    expect(await keysOf(map, { ...options, reverse: true })).toEqual(keys.toReversed());
  }
});

it("fills every page but the last, which has no cursor", async () => {
  const map = await openOrdered(await openNode(QUICK));
  await fill(map, range(0, 2_000));
  const lengths = async (limit?: number) => (await pagesOf(map, { limit })).map((it) => it.length);
  expect(await lengths(1_000)).toEqual([1_000, 1_000]);
  expect(await lengths(8)).toEqual(Array(250).fill(8));
  expect(await lengths()).toEqual(Array(20).fill(100));
});

it("infers each query's answer, and iterates over pages", async () => {
  const { node, accounts } = await openAccounts(1_500);
  const names = await accounts.list({ query: "name", start: 9, limit: 2 });
  expectTypeOf(names).toEqualTypeOf<ListPage<number, string>>();
  expect(names.entries).toEqual([
    { key: 9, value: "n9" },
    { key: 10, value: "n10" },
  ]);
  expectTypeOf(await accounts.list()).toEqualTypeOf<ListPage<number, undefined>>();
  const next = await node.kv.list("accounts", { query: "name", cursor: names.cursor, limit: 1 });
  expect(next.entries).toEqual([{ key: 11, value: "n11" }]);

  const long: number[] = [];
  for await (const { key, value } of accounts.entries({ query: { longerThan: 4 }, limit: 1_200 })) {
    expectTypeOf(value).toEqualTypeOf<boolean>();
    if (value) long.push(key);
  }
  expect(long).toEqual(range(1_000, 1_200));
  const all: number[] = [];
  for await (const { key } of accounts.entries({ reverse: true })) all.push(key);
  expect(all).toEqual(range(0, 1_500).reverse());
});

it("skips expired keys", async () => {
  const { accounts } = await openAccounts(6);
  await Promise.all([0, 3].map((id) => accounts.command(id, { expire: 1 })));
  await accounts.command(4, { expire: 3_600_000 });
  await new Promise((resolve) => setTimeout(resolve, 5));
  const { entries } = await accounts.list({ query: "name" });
  expect(entries.map(({ key }) => key)).toEqual([1, 2, 4, 5]);
});

it("skips an expired key whose earlier alarm has not fired yet", async () => {
  const scans = (["start", "expect"] as const).map((name) =>
    vi.spyOn(ExpiryScanner.prototype, name).mockReturnValue(),
  );
  onTestFinished(() => void scans.map((spy) => spy.mockRestore()));
  const module = defineValue({
    commands: {
      set: (_: number | undefined, _size: number, _key: number, ttl: number, context) => {
        context.alarms = { early: context.now + 1 };
        context.endsAt = context.now + ttl;
        return [null, 1, ttl, 1] as const;
      },
    },
    queries: { ttl: (ttl: number) => [ttl, 1] as const },
    alarm: (ttl) => [null, 1, ttl, 1],
  });
  const { kv } = await openNode(QUICK);
  const keys = await kv.openKeyspace("keys", module, null, { maxShards: 1 }, { ordered: true });
  await Promise.all([2, 3_600_000].map((ttl, key) => keys.command(key, { set: ttl })));
  await new Promise((resolve) => setTimeout(resolve, 5));
  expect((await keys.list()).entries).toEqual([{ key: 1, value: undefined }]);
  expect((await keys.list({ query: "ttl" })).entries).toEqual([{ key: 1, value: 3_600_000 }]);
});

it("fetches a large answer only if it is on the page", async () => {
  const map = await openOrdered(await openNode(QUICK));
  const value = "x".repeat(4_500_000);
  for (const key of range(0, 6)) await fill(map, [key], value);
  const reads = vi.spyOn(KeyPages.prototype, "readOwner");
  onTestFinished(() => reads.mockRestore());
  for (const reverse of [false, true]) {
    reads.mockClear();
    const { entries } = await map.list({ query: "get", limit: 1, reverse, retry: 30 });
    expect(entries.map((it) => [it.key, it.value === value])).toEqual([[reverse ? 5 : 0, true]]);
    const sizes = reads.mock.settledResults.map((it) => (it.value as Uint8Array).length);
    expect(sizes.filter((size) => size > value.length)).toHaveLength(1);
  }
  const options = { query: "get", limit: 1_000 };
  expect(await keysOf(map, options)).toEqual(range(0, 6));
});

it("a shard refuses a read with unbounded fields", async () => {
  const node = await openNode(QUICK);
  await openOrdered(node, { maxShards: 1 });
  const bounds = { start: 0, end: 1, lower: "", upper: "\xff", reverse: false };
  const answer = (fields: object) =>
    replicaOf(node, "map_0").machine.query(
      encodeValue({ type: "list", ...bounds, limit: 1, bytes: 1, ...fields }),
    );
  expect(answer({})).not.toHaveProperty("code");
  const fields = [{ lower: { length: 10 } }, { upper: "x".repeat(1e6) }, { limit: 1_001 }];
  for (const field of [...fields, { bytes: 2 ** 30 }])
    expect(answer(field)).toMatchObject({ code: "REJECTED" });
});

it("sees every key that an acknowledged transaction has created or deleted", async () => {
  const node = await openNode(QUICK);
  const map = await openOrdered(node);
  for (const round of range(0, 20)) {
    const keys = range(12 * round, 12 * round + 12);
    const operation = node.kv.atomic();
    for (const key of keys) operation.command(map, key, { set: 1 }).command(map, key - 12, "unset");
    await operation.commit();
    expect(await keysOf(map)).toEqual(keys);
  }
});

it("fails only a page that contains the key whose query throws", async () => {
  const { accounts } = await openAccounts(20);
  await accounts.command(10, { open: "broken" });
  const query = { longerThan: 0 };
  const { entries, cursor } = await accounts.list({ query, limit: 10 });
  expect(entries).toHaveLength(10);
  await expect(accounts.list({ query, cursor })).rejects.toMatchObject({
    code: "QUERY_FAILED",
    cause: { message: "cannot measure" },
  });
});

it("lists large Maps, large values and the longest keys", async () => {
  const map = await openOrdered(await openNode(QUICK));
  const large = new Map(range(0, 5_000).map((at) => [at, `entry ${at}`]));
  await fill(map, [-1], large);
  expect((await map.list({ query: "get" })).entries).toEqual([{ key: -1, value: large }]);

  await fill(map, range(0, 40), "x".repeat(600_000));
  const first = await map.list({ query: "get", start: 0 });
  expect(first.entries.length).toBeLessThan(40);
  const rest = await map.list({ query: "get", start: 0, cursor: first.cursor });
  expect([...first.entries, ...rest.entries].map(({ key }) => key)).toEqual(range(0, 40));

  const longest = ["a", "b", "c"].map((last) => "\0".repeat(65_000) + last);
  await fill(map, longest, 1);
  await expect(map.command("x".repeat(70_000), { set: 1 })).rejects.toMatchObject({
    code: "INVALID_KEY",
  });
  expect(await keysOf(map, { prefix: "", limit: 1 })).toEqual(longest);
});

it("rejects bad options and foreign cursors", async () => {
  const { node, accounts } = await openAccounts(5);
  const map = await openOrdered(node);
  const { cursor = "" } = await accounts.list({ limit: 1 });
  const cases: Record<string, unknown[]> = {
    INVALID_OPTION: [
      ...[null, "a", { limit: 0 }, { limit: 1_001 }, { limit: 1.5 }, { limit: "1" }],
      ...[{ reverse: 1 }, { prefix: 1 }, { prefx: "a" }, { timeout: -1 }],
    ],
    INVALID_KEY: [{ start: {} }, { end: Number.NaN }, { prefix: [null] }],
    INVALID_CURSOR: [
      ...["", "nonsense", 5, null, cursor.slice(0, -2), `${cursor}!`].map((it) => ({ cursor: it })),
      ...[
        { cursor, reverse: true },
        { cursor, prefix: "a" },
      ],
    ],
    INVALID_ARGUMENT: [{ query: "unknown" }],
    ABORTED: [{ signal: AbortSignal.abort() }],
  };
  for (const [code, all] of Object.entries(cases)) {
    for (const options of all) {
      await expect(accounts.list(options as never), JSON.stringify(options)).rejects.toMatchObject({
        code,
      });
    }
  }
  await expect(map.list({ cursor })).rejects.toMatchObject({ code: "INVALID_CURSOR" });
  await expect(map.entries({ limit: 0 }).next()).rejects.toMatchObject({ code: "INVALID_OPTION" });
  await expect(node.kv.list("none")).rejects.toMatchObject({ code: "NO_SUCH_KEYSPACE" });
  const plain = await node.kv.openKeyspace("plain", mapModule, null, { maxShards: 1 });
  await expect(plain.list()).rejects.toMatchObject({ code: "NOT_ORDERED" });
});
