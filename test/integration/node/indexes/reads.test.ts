/** Reading declared indexes, and every kind of write that they have to follow. */
import { expect, it, vi } from "vitest";
import { defineModel, openStore, type StoreIndex } from "../../../../ts/index.ts";
import { range } from "../listing/support.ts";
import { coreOf } from "../support/internals.ts";
import { openNode, QUICK } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";
import { fillRanked, INDEXES, keysIn, openIndexed } from "./support.ts";

it("keeps a range that is open at one end within the type of its bound", async () => {
  const indexes = { at: ["at"], tenant: ["tenant", "at"] };
  const store = await openStore({ kv: (await openNode(QUICK)).kv, indexes });
  const types = [
    [Uint8Array.of(), Uint8Array.of(255)],
    ["", "z"],
    [-5n, 5n],
    [-Infinity, Infinity],
    [false, true],
    [[], [null]],
    [new Date(-1), new Date(1)],
  ] as const;
  await store.setMany([...types.flat(), null].map((at, key) => [key, { tenant: "acme", at }]));
  await store.set("other", { tenant: "beta", at: null });
  const check = async (view: Pick<typeof store, "index">, name: string, prefix: string[]) => {
    const index = view.index(name);
    for (const [nth, [low, high]] of types.entries()) {
      const [from, below] = [
        { prefix, start: [...prefix, low] },
        { prefix, end: [...prefix, high] },
      ];
      expect([await index.count(from), await index.count(below)]).toEqual([2, 1]);
      expect(await keysIn(index, { ...below, reverse: true })).toEqual([2 * nth]);
      const { entries, cursor } = await index.list({ ...from, reverse: true, limit: 1 });
      expect(entries.map(({ key }) => key)).toEqual([2 * nth + 1]);
      const rest = await index.list({ ...from, reverse: true, cursor });
      expect(rest.entries.map(({ key }) => key)).toEqual([2 * nth]);
    }
    expect(await keysIn(index, { prefix, end: [...prefix, null] })).toEqual(range(0, 14));
    expect(await index.count({ prefix, start: [...prefix, 5n], end: [...prefix, true] })).toBe(4);
  };
  await check(store, "at", []);
  await store.snapshot((view) => check(view, "tenant", ["acme"]));
  expect(await keysIn(store.index("at"), { start: [null] })).toEqual(["other", 14]);
  expect(await store.index("tenant").count({ prefix: ["acme"], start: ["acme"] })).toBe(15);
});

it("selects by prefix and range, in both directions and in pages", async () => {
  const map = await openIndexed(await openNode(QUICK));
  await fillRanked(map, range(0, 250));
  await map.command("near", { set: { tenant: "acme\0", owner: "ada" } });
  await map.command("lacks a field", { set: { tenant: "acme", owner: undefined, stats: 1 } });
  await map.command("no object", { set: "acme" });
  const [owner, rank] = [map.index("owner"), map.index("rank")];
  const [ada, bob] = [0, 1].map((odd) => range(0, 250).filter((key) => key % 2 === odd));

  expect(await keysIn(owner)).toEqual([...ada!, ...bob!, "near"]);
  expect(await keysIn(owner, { prefix: ["acme", "bob"], reverse: true })).toEqual(
    bob!.toReversed(),
  );
  expect(await keysIn(owner, { prefix: ["acme"], start: ["acme", "b"] })).toEqual(bob);
  expect(await keysIn(owner, { end: ["acme", "bob"] })).toEqual(ada);
  expect(await keysIn(rank, { start: [-12], end: [-9] })).toEqual([12, 11, 10]);
  expect(await owner.count({ prefix: ["acme"] })).toBe(250);
  expect(await owner.count({ prefix: ["ac"] })).toBe(0);
  expect(await rank.count()).toBe(250);

  const first = await rank.list({ limit: 2, query: "get" });
  const value = { tenant: "acme", owner: "bob", stats: { rank: -249 } };
  expect(first.entries).toMatchObject([{ key: 249, value }, { key: 248 }]);
  const { cursor } = first;
  expect((await rank.list({ limit: 1, cursor })).entries).toEqual([{ key: 247, value: undefined }]);
  await expect(owner.list({ cursor })).rejects.toMatchObject({ code: "INVALID_CURSOR" });
});

it("names the mistake in a declaration or a selector", async () => {
  const node = await openNode(QUICK);
  const owner = (await openIndexed(node)).index("owner");
  const fails = (call: Promise<unknown>, code: string, message: RegExp) =>
    expect(call).rejects.toMatchObject({ code, message: expect.stringMatching(message) });
  await fails(owner.list({ prefix: "acme" as never }), "INVALID_OPTION", /an array with terms/);
  await fails(owner.list({ prefix: ["a", "b", "c"] }), "INVALID_OPTION", /3 terms.*tenant, owner/);
  await fails(owner.count({ prefix: ["a"], start: ["b"] }), "INVALID_OPTION", /outside the prefix/);
  await fails(owner.count({ prefix: [undefined as never] }), "INVALID_TERM", /is undefined/);
  await fails(owner.entries({ end: [Number.NaN] }).next(), "INVALID_TERM", /in end is NaN/);
  await fails((await openIndexed(node)).index("owners").list(), "NO_SUCH_INDEX", /owner, rank/);
  for (const [indexes, message] of [
    [["owner"], /an object of names/],
    [{ owner: "owner" }, /an array of 1 to 8/],
    [{ "by owner": ["owner"] }, /name of an index/],
    [{ other: ["a..b"] }, /a property name or a path/],
    [{ other: ["logins[0].email"] }, /without brackets/],
    [{ other: { fields: ["tags[]"], unique: true } }, /without brackets/],
    [{ other: ["a", "a"] }, /twice/],
    [{ other: [{ each: "a" }, { each: "b" }] }, /several \{ each \} fields/],
    [{ other: [{ eahc: "a" }] }, /Did you mean "each"/],
    [{ other: [{ each: ["a"] }] }, /a property name or a path/],
    [{ other: [{ each: "items[].sku" }] }, /without brackets/],
    [{ other: { fields: ["a"], uniqe: true } }, /Did you mean "unique"/],
  ] as const)
    await fails(openIndexed(node, indexes as never), "INVALID_OPTION", message);
});

it("refuses an undefined prefix, which would select every tenant", async () => {
  const node = await openNode(QUICK);
  const store = await openStore({ kv: node.kv, indexes: INDEXES });
  const refusal = {
    code: "INVALID_OPTION",
    message: expect.stringContaining("prefix is undefined"),
  };
  const missing = { prefix: undefined } as never;
  const handles = [(await openIndexed(node)).index("owner"), store.index("owner")];
  for (const index of handles as StoreIndex[]) {
    await expect(index.list(missing)).rejects.toMatchObject(refusal);
    await expect(index.entries(missing).next()).rejects.toMatchObject(refusal);
    await expect(index.count(missing)).rejects.toMatchObject(refusal);
    expect(await index.count({ prefix: ["acme"], start: undefined })).toBe(0);
  }
});

it("ignores no surplus argument or unknown option", async () => {
  const { kv } = await openNode(QUICK);
  const indexes = { n: { fields: ["n"], unique: true } } as const;
  const Counter = defineModel({
    initial: () => ({ n: 0 }),
    commands: { add: (counter, by: number) => (counter.n += by) },
    queries: { get: (counter) => counter.n },
  });
  const counters = await kv.openKeyspace("counters", Counter, { indexes });
  const store = await openStore({ kv, indexes });
  const calls: (readonly [receiver: object, method: string, ...args: unknown[]])[] = [
    [kv, "createIndex", "store", "email", ["email"]],
    [kv, "dropIndex", "store", "n"],
    [kv, "listIndexes", "store"],
    [counters, "at", "acme"],
    [counters.at("a"), "add", 1, {}],
    [counters, "queryMany", ["a"], "get", {}],
    [store, "setMany", [["a", 1]], {}],
    [store, "deleteMany", ["a"], {}],
    ...[counters, store].flatMap((it) => [
      [it, "index", "n"] as const,
      [it.index("n"), "get", 1, {}] as const,
      [it.index("n"), "status"] as const,
      ...["list", "entries", "count"].map((method) => [it.index("n"), method, {}] as const),
    ]),
  ];
  for (const [receiver, method, ...args] of calls) {
    const fails = async (input: unknown[], message: RegExp) => {
      const call = async () => {
        const result = Reflect.get(receiver, method).apply(receiver, input);
        return method === "entries" ? result.next() : result;
      };
      const error = { code: "INVALID_OPTION", message: expect.stringMatching(message) };
      await expect(call(), method).rejects.toMatchObject(error);
    };
    for (const extra of [{ unique: true }, 1])
      await fails([...args, extra], /takes no .*arguments/);
    if (JSON.stringify(args.at(-1)) === "{}") await fails(args.with(-1, { timout: 1 }), /timout/);
  }
  expect(await kv.listIndexes("store")).toMatchObject([{ name: "n" }]);
  expect([await store.count(), await counters.count()]).toEqual([0, 0]);
  await expect(counters.command("a", { add: 1, spend: 1 } as never)).rejects.toThrow(
    /has 2 names, "add" and "spend"/,
  );
});

it("follows commands, transactions, alarms, expiry, bulk commands and clear", async () => {
  const { kv } = await openNode(QUICK);
  const Ticket = defineModel({
    initial: (_id: number) => ({ notes: new Map<number, string>(), state: "new" }),
    commands: {
      move: (ticket, state: string) => void Object.assign(ticket, { state }),
      note(ticket, count: number) {
        for (const at of range(0, count)) ticket.notes.set(ticket.notes.size, `note ${at}`);
      },
      remind(_ticket, _: undefined, context) {
        context.alarms = { due: context.now };
      },
      expire(_ticket, _: undefined, context) {
        context.endsAt = context.now + 1;
      },
      remove: (_ticket, _: undefined, context) => context.delete(),
    },
    queries: { state: (ticket) => ticket.state },
    alarm: (ticket) => void Object.assign(ticket, { state: "overdue" }),
    indexes: { state: ["state"] },
  });
  const tickets = await kv.openKeyspace("tickets", Ticket, {
    policy: { minShards: 2, maxShards: 2 },
  });
  const index = tickets.index("state");
  const inState = (state: string) => keysIn(index as never, { prefix: [state] });
  await Promise.all(range(0, 8).map((id) => tickets.at(id).move("open")));

  await tickets.at(0).remove();
  await kv
    .atomic()
    .command(tickets, 1, { move: "done" })
    .command(tickets, 2, { move: "done" })
    .commit();
  expect(await inState("done")).toEqual([1, 2]);
  await tickets.at(3).remind();
  await tickets.at(4).expire();
  await eventually("the alarm", async () => (await inState("overdue")).includes(3));
  await eventually("the expiry", async () => (await index.count()) === 6);
  // This value is stored in chunks, and then patched.
  await tickets.at(5).note(5_000);
  await tickets.at(5).note(1);
  await tickets.at(5).move("long");
  expect((await index.list({ prefix: ["long"], query: "state" })).entries).toEqual([
    { key: 5, value: "long" },
  ]);
  expect(await inState("open")).toEqual([6, 7]);

  await tickets.commandOnAllKeys({ move: "archived" });
  expect(await inState("archived")).toEqual([1, 2, 3, 5, 6, 7]);
  expect(await index.count()).toBe(6);
  await tickets.clear();
  expect(await index.list()).toEqual({ entries: [] });
});

it("omits a chunked value whose terms change between reading the page and reading the value", async () => {
  const node = await openNode(QUICK);
  const map = await openIndexed(node, INDEXES, { maxShards: 1 });
  const notes = new Map(range(0, 5_000).map((at) => [at, at]));
  await map.command(1, { set: { tenant: "acme", owner: "ada", notes } });
  const listShard = vi.spyOn(coreOf(node).engine, "listShard");
  const list = () => map.index("owner").list({ prefix: ["acme"], query: "get" });
  expect((await list()).entries).toMatchObject([{ key: 1, value: { tenant: "acme" } }]);

  await map.command(1, { set: { tenant: "other", owner: "ada", notes } });
  listShard.mockReturnValueOnce(listShard.mock.results[0]!.value);
  expect(await list()).toEqual({ entries: [] });
});

it("pages through the longest keys with the longest terms", async () => {
  const map = await openIndexed(await openNode(QUICK));
  const set = { tenant: "t".repeat(2_048), owner: "o".repeat(2_048) };
  const keys = [1, 2].map((number) => Array(65_531).fill(number));
  for (const key of keys) await map.command(key, { set });
  const { cursor } = await map.index("owner").list({ limit: 1 });
  expect((await map.index("owner").list({ cursor })).entries).toEqual([{ key: keys[1] }]);
});

it("indexes a store's puts, and rejects a field that cannot be a term", async () => {
  const node = await openNode(QUICK);
  const store = await openStore({ kv: node.kv, indexes: { at: ["at"] } });
  const index = store.index("at");
  await eventually("a put in the engine", async () => {
    await store.set("b", { at: new Date(2) });
    return /engine_writes_total(\{.*\})? [1-9]/.test(await node.metrics());
  });
  await store.setMany([
    ["a", { at: null }],
    ["c", { at: new Date(1) }],
    ["d", { at: 1 }],
  ]);
  await store.delete("d");
  const entries = [
    { key: "c", value: { at: new Date(1) } },
    { key: "b", value: { at: new Date(2) } },
    { key: "a", value: { at: null } },
  ];
  expect(await index.list()).toEqual({ entries });

  const error = { code: "INVALID_TERM", index: "at", outcome: "not applied" };
  for (const [at, problem] of [
    [{}, "a plain object"],
    [Number.NaN, "NaN"],
    [new Date(Number.NaN), "an invalid Date"],
    [[new Set()], "an array with a Set"],
    ["x".repeat(2_049), "too large"],
  ] as const) {
    const message = expect.stringContaining(`key "b": the field at is ${problem}.`);
    await expect(store.set("b", { at })).rejects.toMatchObject({ ...error, message });
  }
  const both = store.atomic().set("e", { at: 1 }).set("b", { at: {} });
  await expect(both.commit()).rejects.toMatchObject(error);
  const interactive = node.kv.transaction((tx) => store.in(tx).set("b", { at: {} }));
  await expect(interactive).rejects.toMatchObject(error);
  expect(await keysIn(index)).toEqual(["c", "b", "a"]);
  await store.set("longest", { at: "x".repeat(2_048) });
  expect(await index.count()).toBe(4);

  await store.close();
  await expect(index.list()).rejects.toMatchObject({ code: "CLOSED" });
});
