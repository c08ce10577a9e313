/** A module with `copies: false` produces the same results as any other. */
import { fc } from "@fast-check/vitest";
import { expect, it } from "vitest";
import { defineValue, type ValuePerKey } from "../../../../ts/index.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";

type List = { readonly items: unknown[] };
type Act = (list: List, argument: unknown) => List;

const ACTS = {
  stay: (list) => list,
  add: ({ items }, argument) => ({ items: [...items, argument] }),
  push: ({ items }, argument) => {
    items.push(argument);
    return { items };
  },
  /** Mutates an object that came from an earlier argument. */
  grow: ({ items }) => {
    (items[0] as unknown[] | undefined)?.push?.(items.length);
    return { items };
  },
  spoil: ({ items }) => ({ items: [...items, () => 0] }),
  fail: ({ items }) => {
    items.push("half");
    throw new Error("on purpose");
  },
  pushInPlace: (list, argument) => {
    list.items.push(argument);
    return list;
  },
  promise: () => Promise.reject(new Error("on purpose")) as never,
} satisfies Record<string, Act>;

type Step = readonly [act: keyof typeof ACTS, argument?: unknown];

/** `seen` receives each command's value and argument. */
async function open(dataDir = ":memory:", seen: (list: unknown, step: Step) => void = () => {}) {
  const lists: ValuePerKey<List, number, Step, number, null, unknown[]> = {
    copies: false,
    command(before, _size, _key, step, context) {
      seen(before, step);
      context.unchanged = step[0] === "stay";
      const list = before ?? { items: [] };
      return [list.items.length, 1, ACTS[step[0]](list, step[1]), 1];
    },
    query: ({ items }) => [items, 1],
  };
  const node = await openNode({ dataDir });
  const keyspace = await node.kv.openKeyspace("lists", lists, null, { maxShards: 1 });
  return { node, keyspace };
}

it("without copies, the persisted state matches the sequential model", async () => {
  const dataDir = scratchDirectory();
  const { node, keyspace } = await open(dataDir);
  const acts = fc.constantFrom(
    "stay",
    "add",
    "push",
    "pushInPlace",
    "grow",
    "spoil",
    "fail" as const,
  );
  const step = fc.tuple(acts, fc.oneof(fc.array(fc.nat(9)), fc.string()));
  const left: (List | undefined)[] = [];
  const property = fc.property(fc.array(fc.array(step)), async (bursts) => {
    const key = left.push(undefined) - 1;
    const model = ([act, argument]: Step) => {
      const list = structuredClone(left[key]) ?? { items: [] };
      const { length } = list.items;
      left[key] = structuredClone(ACTS[act](list, structuredClone(argument)));
      return length;
    };
    for (const steps of bursts) {
      const expected = await Promise.all(steps.map((it) => orFailed(async () => model(it))));
      const results = steps.map((it) => orFailed(() => keyspace.command(key, it)));
      expect(await Promise.all(results)).toEqual(expected);
      expect(await keyspace.query(key, null)).toEqual(left[key]?.items);
    }
  });
  await fc.assert(property, { numRuns: 60 });
  await node.close();
  const again = await open(dataDir);
  const found = await Promise.all(left.map((_, key) => again.keyspace.query(key, null)));
  expect(found).toEqual(left.map((list) => list?.items));
});

const orFailed = (call: () => Promise<number>) => call().catch(() => "failed");

it("without copies, a command receives the object that the previous one returned", async () => {
  const given: unknown[] = [];
  const { keyspace } = await open(":memory:", (list) => given.push((list as List)?.items));
  for (let turn = 0; turn < 3; turn++) await keyspace.command(1, ["push", turn]);
  expect(given[2]).toBe(given[1]);
});

it("without copies, values still share nothing with callers", async () => {
  const { keyspace } = await open();
  const argument = { tags: ["a"] };
  const step = Object.freeze(["add", argument] as const);
  await keyspace.command(1, step);
  argument.tags.push("b");
  await keyspace.command(1, step);
  (await keyspace.query(1, null))?.push("c");
  expect(await keyspace.query(1, null)).toEqual([{ tags: ["a"] }, { tags: ["a", "b"] }]);
});

it("a deeply frozen argument is copied once, and any other on every call", async () => {
  const given = new Set<unknown>();
  const { keyspace } = await open(":memory:", (_list, step) => given.add(step[1]));
  for (const key of [1, 2]) await keyspace.command(key, ["stay"]);
  let reads = 0;
  const cases = [
    [{ inner: Object.freeze([1]) }, 1],
    [{ inner: [1] }, 2],
    [{ inner: Object.freeze(new Date()) }, 2],
    [{ inner: Object.freeze(new Map()) }, 2],
    [Object.defineProperty({}, "inner", { enumerable: true, get: () => reads++ }), 2],
  ] as const;
  for (const [argument, copies] of cases) {
    given.clear();
    const step = Object.freeze(["stay", Object.freeze(argument)] as const);
    for (const key of [1, 2]) await keyspace.command(key, step);
    expect([...given].map(Object.isFrozen)).toEqual(new Array(copies).fill(copies === 1));
  }
});

it("without copies, a value's getter can issue commands", async () => {
  const { kv } = await openNode();
  const calls: Promise<unknown>[] = [];
  const module: ValuePerKey<{ readonly n: number }, number, number, null, null, number> = {
    copies: false,
    command(_before, _size, key, n) {
      const get = () => {
        if (key > 0) calls.push(keyspace.command(-key, n));
        return n;
      };
      return [null, 1, Object.defineProperty({ n }, "n", { get }), 1];
    },
    query: ({ n }) => [n, 1],
  };
  const keyspace = await kv.openKeyspace("getters", module, null, { maxShards: 1 });
  const keys = Array.from({ length: 500 }, (_, at) => at + 1);
  // A key's first object is still copied; later ones are read while the entry is encoded.
  for (const more of [0, 1_000]) {
    await Promise.all(keys.map((key) => keyspace.command(key, key + more)));
    await Promise.all(calls);
    const expected = keys.map((key) => key + more);
    for (const sign of [1, -1]) {
      const found = keys.map((key) => keyspace.query(sign * key, null));
      expect(await Promise.all(found)).toEqual(expected);
    }
  }
});

it("a promise as the next value fails the command without an unhandled rejection", async () => {
  const { keyspace } = await open();
  await expectCode(() => keyspace.command(1, ["promise"]), "COMMAND_FAILED");
});

it("defineValue accepts the copies option, which must be a boolean", async () => {
  const { kv } = await openNode();
  const functions = { commands: {}, queries: {} };
  expect(defineValue({ ...functions, copies: false }).copies).toBe(false);
  const wrong = defineValue({ ...functions, copies: "no" as never });
  const error = await expectCode(
    () => kv.openKeyspace("wrong", wrong, null, { maxShards: 1 }),
    "INVALID_MODULE",
  );
  expect(error.message).toContain("copies");
});
