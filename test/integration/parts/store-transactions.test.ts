/** The plain store's `atomic` and `transaction`. */
import { expect, expectTypeOf, it, onTestFinished } from "vitest";
import { connect, type Key, openStore, type ValuePerKey } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { openNode } from "../node/support/nodes.ts";

const HOUR = 3_600_000;
const FOUR_SHARDS = { minShards: 4, maxShards: 4 };

const tally: ValuePerKey<number, string, number, number, "get", number> = {
  command(count = 0, _size, _key, by) {
    if (by === 0) throw new Error("nothing to add");
    return [count + by, 1, count + by, 1];
  },
  query: (count) => [count, 1],
};

async function open<Value>() {
  const [listen = ""] = await freeAddresses(1);
  const { kv } = await openNode({ listen });
  const store = await openStore<Value>({ kv, policy: FOUR_SHARDS });
  await expect.poll(async () => (await kv.shards("store")).length).toBe(4);
  return { kv, store, listen };
}

it("returns each step's result, in order and with its type", async () => {
  const { store } = await open<string>();
  const outcome = await store
    .atomic()
    .check("a", undefined)
    .set("a", "one")
    .get("a")
    .increment("n", 2)
    .increment("big", 2n)
    .delete("missing")
    .expire("a", HOUR)
    .commit();
  expect(outcome).toEqual({ ok: true, results: [true, true, "one", 2, 2n, false, true] });
  if (!outcome.ok) return;
  expectTypeOf(outcome.results).toEqualTypeOf<
    [true, true, string | undefined, number, bigint, boolean, boolean]
  >();
  expect(await store.atomic().commit()).toEqual({ ok: true, results: [] });
});

it("changes nothing if any check fails, and keeps the value and TTL of a checked key", async () => {
  const { store } = await open();
  await store.set("guard", new Map([[1, { a: 1 }]]), { ttl: HOUR });
  const keys = Array.from({ length: 20 }, (_, at) => at);
  const commit = (key: Key, expected: unknown) => {
    const operation = store.atomic();
    for (const it of keys) operation.set(it, "written");
    return operation.check(key, expected).commit();
  };
  expect(await commit("guard", undefined)).toEqual({ ok: false });
  expect(await commit("guard", new Map([[1, { a: 2 }]]))).toEqual({ ok: false });
  expect(await commit("missing", null)).toEqual({ ok: false });
  expect(new Set(await store.getMany(keys))).toEqual(new Set([undefined]));
  expect((await commit("guard", await store.get("guard"))).ok).toBe(true);
  expect(new Set(await store.getMany(keys))).toEqual(new Set(["written"]));
  expect(await store.get("guard")).toEqual(new Map([[1, { a: 1 }]]));
  expect(await store.ttl("guard")).toBeLessThanOrEqual(HOUR);
});

it("treats the bounds of an increment as checks, and a wrong type as an error", async () => {
  const { store } = await open();
  const add = (amount: number) =>
    store.atomic().increment("calls").increment("n", amount, { min: 0, max: 5n }).commit();
  const outcomes = [await add(-1), await add(6), await add(5), await add(-5)];
  expect(outcomes.map(({ ok }) => ok)).toEqual([false, false, true, true]);
  await store.set("n", "text");
  await expect(add(1)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  expect(await store.get("calls")).toBe(2);
});

it("applies TTLs as the single-key methods do, and checks an expired key as absent", async () => {
  const { store } = await open();
  for (const key of ["cleared", "kept"]) await store.set(key, 1, { ttl: HOUR });
  await store
    .atomic()
    .set("cleared", 2)
    .increment("kept", 1, { ttl: 9 * HOUR })
    .increment("created", 1, { ttl: 2 * HOUR })
    .set("brief", 1, { ttl: 1 })
    .commit();
  await store.transaction((tx) => tx.set("interactive", 1, { ttl: 3 * HOUR }));
  const ttls = ["cleared", "kept", "created", "interactive"].map((key) => store.ttl(key));
  const hours = (await Promise.all(ttls)).map((ttl) => Math.round(ttl! / HOUR));
  expect(hours).toEqual([Infinity, 1, 2, 3]);
  await expect.poll(() => store.get("brief")).toBeUndefined();
  expect((await store.atomic().check("brief", undefined).commit()).ok).toBe(true);
});

it("lets one of many members and clients claim a key, and repeats a result for an id", async () => {
  const { store, listen } = await open();
  const client = await connect({ seeds: [listen], logger: null });
  onTestFinished(() => client.close());
  const stores = [store, await openStore({ kv: client.kv })];
  const claim = (user: number) =>
    stores[user % 2]!.atomic()
      .check("email", undefined)
      .set("email", user)
      .set(["users", user], true)
      .commit({ id: `claim-${user}` });
  const users = Array.from({ length: 16 }, (_, at) => at);
  const outcomes = await Promise.all(users.map(claim));
  const winners = users.filter((user) => outcomes[user]!.ok);
  expect(winners).toEqual([await store.get("email")]);
  const created = await store.getMany(users.map((user) => ["users", user]));
  expect(users.filter((user) => created[user])).toEqual(winners);
  expect(await Promise.all(users.map(claim))).toEqual(outcomes);
});

it("gives a transaction the store's methods, and hides its writes until it commits", async () => {
  const { store } = await open<number>();
  await store.set("old", 1);
  const result = await store.transaction(async (tx) => {
    await tx.set("a", 1);
    const results = [
      [await tx.setIfAbsent("a", 2), await tx.setIfAbsent("b", 2)],
      [await tx.compareAndSet("a", 0, 3), await tx.compareAndSet("a", 1, 3)],
      [await tx.increment("a"), await tx.delete("old"), await tx.ttl("old")],
      [await tx.ttl("b"), await tx.expire("b", HOUR), (await tx.ttl("b"))! <= HOUR],
      await tx.getMany(["a", "b", "old"]),
    ];
    expect(await store.getMany(["a", "old"])).toEqual([undefined, 1]);
    expectTypeOf(await tx.get("a")).toEqualTypeOf<number | undefined>();
    return { results };
  });
  expect(result.results).toEqual([
    [false, true],
    [false, true],
    [4, true, undefined],
    [Infinity, true, true],
    [4, 2, undefined],
  ]);
  expect(await store.getMany(["a", "b", "old"])).toEqual([4, 2, undefined]);
});

it("reruns a callback whose read became outdated, and discards one that throws", async () => {
  const { store } = await open<number>();
  let runs = 0;
  await store.transaction(async (tx) => {
    const source = (await tx.get("source")) ?? 0;
    if (runs++ === 0) await store.set("source", 7);
    await tx.set("copy", source);
  });
  expect([runs, await store.get("copy")]).toEqual([2, 7]);
  const error = new Error("changed my mind");
  const failed = store.transaction(async (tx) => {
    await tx.delete("copy");
    throw error;
  });
  await expect(failed).rejects.toBe(error);
  expect(await store.get("copy")).toBe(7);
});

it("raises no unhandled rejection for calls that a conflict leaves behind", async () => {
  const { store } = await open<number>();
  let runs = 0;
  await store.transaction(async (tx) => {
    await tx.get("k");
    if (runs++ === 0) await store.set("k", 1);
    const calls = [tx.increment("k"), tx.getMany(["k"]), tx.set("k", 5), tx.delete("k")];
    for (const call of calls) await call;
  });
  expect(runs).toBe(2);
});

it("commits together with other stores and keyspaces", async () => {
  const { kv, store } = await open();
  const other = await openStore({ kv, name: "other" });
  const tallies = await kv.openKeyspace("tallies", tally, null, { maxShards: 1 });
  const state = () => Promise.all([store.get("k"), other.get("k"), tallies.query("k", "get")]);
  const oneShot = (by: number, expected: unknown) => {
    const operation = kv.atomic().command(tallies, "k", by);
    other.atomic(operation).increment("k");
    return store.atomic(operation).check("k", expected).increment("k").commit();
  };
  expect(await oneShot(5, "wrong")).toEqual({ ok: false });
  await expect(oneShot(0, undefined)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  expect(await oneShot(5, undefined)).toEqual({ ok: true, results: [5, 1, true, 1] });
  const interactive = (by: number) =>
    kv.transaction(async (tx) => {
      await store.in(tx).increment("k");
      await other.in(tx).increment("k");
      await tx.command(tallies, "k", by);
    });
  await expect(interactive(0)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  await interactive(5);
  expect(await state()).toEqual([2, 2, 10]);
});

it("adds a job only if the store's steps commit, and once for a repeated id", async () => {
  const { kv, store, listen } = await open();
  const mails = await openQueue<string>("mails", { kv });
  const client = await connect({ seeds: [listen], logger: null });
  onTestFinished(() => client.close());
  const remote = {
    kv: client.kv,
    store: await openStore({ kv: client.kv }),
    mails: await openQueue<string>("mails", { kv: client.kv }),
  };
  const signUp = (user: string, caller = { kv, store, mails }) =>
    caller.store
      .atomic(caller.kv.atomic().command(...caller.mails.addCommand(user)))
      .check("email", undefined)
      .set("email", user)
      .commit({ id: `sign-up-${user}` });
  const first = await signUp("ada");
  expect(first).toEqual({ ok: true, results: [expect.any(String), true, true] });
  expect(await signUp("ada", remote)).toEqual(first);
  expect(await signUp("bob")).toEqual({ ok: false });
  await kv.transaction(async (tx) => {
    await tx.command(...mails.addCommand(`goodbye ${await store.in(tx).get("email")}`));
    await store.in(tx).delete("email");
  });
  const sent: string[] = [];
  mails.work(async ({ data }) => void sent.push(data));
  await expect.poll(() => sent.toSorted()).toEqual(["ada", "goodbye ada"]);
});

it("rejects invalid arguments without changing anything", async () => {
  const { kv, store } = await open();
  const started = () => store.atomic().set("k", 1);
  const loosely = (method: keyof ReturnType<typeof started>, ...args: unknown[]) => {
    const operation = started();
    return Reflect.apply(operation[method], operation, args).commit();
  };
  const calls = {
    INVALID_OPTION: [
      () => loosely("check", { key: ["k"], versionstamp: null }),
      () => loosely("set", "a", undefined),
      () => loosely("set", "a", 1, { expireIn: 5 }),
      () => loosely("set", "a", 1, { id: "per step" }),
      () => loosely("set", "a", 1, { min: 0 }),
      () => loosely("increment", "a", 1, { min: Number.NaN }),
      () => loosely("increment", "a", 1, { min: 2, max: 1 }),
      () => loosely("delete", "a", "b"),
      () => loosely("expire", "a"),
      () => {
        const operation = kv.atomic();
        store.atomic(operation).set("k", 1).set("a", undefined);
        return operation.commit();
      },
      () => started().commit({ ttl: 5 } as never),
      () => store.atomic((() => {}) as never),
      () => store.in(kv.atomic() as never),
      () => store.transaction(undefined as never),
      () => store.transaction((tx) => store.in(tx as never)),
      () => kv.transaction(async (tx) => store.atomic(tx as never)),
      () => store.transaction((tx) => tx.set("k", 1, { timeout: 5 } as never)),
      () => store.transaction((tx) => Reflect.apply(tx.compareAndSet, tx, ["k", undefined])),
    ],
    INVALID_KEY: [
      () => loosely("set", {}, 1),
      () => loosely("set", "é".repeat(1_025), 1),
      () => store.transaction((tx) => tx.set("é".repeat(1_025), 1)),
    ],
    DATA_CLONE: [() => loosely("set", "a", () => 1)],
    ABORTED: [() => started().commit({ signal: AbortSignal.abort() })],
  };
  for (const [code, list] of Object.entries(calls)) {
    for (const call of list) {
      await expect((async () => call())(), String(call)).rejects.toMatchObject({ code });
    }
  }
  expect(await store.get("k")).toBeUndefined();
});

it("finishes transactions in flight on close, then rejects new ones", async () => {
  const { kv, store } = await open();
  const late = store.atomic().set("late", 1);
  const inFlight = [
    store.atomic().increment("a").increment("b").commit(),
    store.transaction(async (tx) => tx.set("c", (await tx.get("missing")) ?? 1)),
  ];
  await store.close();
  const reopened = await openStore({ kv });
  expect(await reopened.getMany(["a", "b", "c"])).toEqual([1, 1, 1]);
  await Promise.all(inFlight);
  for (const call of [
    () => late.commit(),
    () => store.transaction(() => 1),
    () => kv.transaction(async (tx) => store.in(tx).get("a")),
  ]) {
    await expect(call()).rejects.toMatchObject({ code: "CLOSED" });
  }
});
