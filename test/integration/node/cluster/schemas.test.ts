/** Schemas and the place of a failure, for every kind of caller and call. */
import { expect, it, onTestFinished } from "vitest";
import { z } from "zod";
import { connect, defineModel, type RaftKVFunctions } from "../../../../ts/index.ts";
import type { TestCluster } from "../../../../ts/tools/testing/index.ts";
import { failure } from "../support/errors.ts";
import { onSharedCluster } from "../support/shared-cluster.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { collect } from "../support/waiting.ts";

failOnUnhandledErrors();

/** Results must be even, and reach the caller as text. */
const output = z.number().multipleOf(2).transform(String);
const fail = (): never => {
  throw new AggregateError([Object.assign(new RangeError("inner"), { code: "E1" })], "outer");
};
const Order = defineModel({
  schema: z.object({ tenant: z.string(), cents: z.number().max(100) }),
  initial: ([tenant]: [string, number]) => ({ tenant, cents: 0 }),
  commands: {
    add: { input: z.int(), output, run: (order, by) => (order.cents += by) },
    parse: (_order, given: unknown) => z.object({ price: z.number() }).parse(given),
    spoil: (order) => void Object.assign(order, { method: fail }),
    echo: (_order, text: string) => text,
    fail,
  },
  queries: {
    cents: (order) => order.cents,
    plus: { input: z.int(), output, run: (order, by) => order.cents + by },
    nothing: { output, run: () => undefined as never },
    broken: fail,
  },
  indexes: { tenant: ["tenant"] },
});

let cluster: TestCluster;
let name: string;
const open = (kv: RaftKVFunctions) =>
  kv.openKeyspace(name, Order, { ordered: true, localReads: true });

onSharedCluster(async (shared, keyspace) => {
  [cluster, name] = [shared, keyspace];
  await Promise.all(cluster.nodes.map(({ kv }) => open(kv)));
});

async function client(): Promise<RaftKVFunctions> {
  const connected = await connect({ seeds: cluster.nodes.map((it) => it.address), logger: null });
  onTestFinished(() => connected.close());
  return connected.kv;
}

/** Runs a test as each member and as a client, on a key of its own that holds 2. */
async function asEachCaller(
  test: (
    kv: RaftKVFunctions,
    orders: Awaited<ReturnType<typeof open>>,
    key: [string, number],
    refused: (call: () => unknown, code: string, fn: string, more?: object) => Promise<void>,
  ) => Promise<void>,
): Promise<void> {
  for (const [at, kv] of [...cluster.nodes.map((it) => it.kv), await client()].entries()) {
    const [orders, key] = [await open(kv), [`tenant-${at}`, 1] as [string, number]];
    expect(await orders.at(key).add(2)).toBe("2");
    await test(kv, orders, key, async (call, code, fn, more) => {
      const error = await failure(call);
      const site = { keyspace: name, key, function: fn, outcome: "not applied" };
      expect(error, error.message).toMatchObject({ code, ...site, ...more });
      expect(error.issues?.length).toBe(code.startsWith("INVALID") ? 1 : undefined);
    });
  }
}

it("commands", () =>
  asEachCaller(async (_kv, orders, key, refused) => {
    const order = orders.at(key);
    await refused(() => order.add("lots" as never), "INVALID_ARGUMENT", "add");
    await refused(() => order.add(100, { id: "first" }), "INVALID_VALUE", "add");
    for (const _repeat of [1, 2])
      await refused(() => order.add(1, { id: "second" }), "INVALID_VALUE", "add", {
        outcome: "applied",
      });
    expect(await order.cents()).toBe(3);
    await refused(() => order.parse({}, { id: "third" }), "COMMAND_FAILED", "parse", {
      cause: { name: "ZodError", issues: [{ path: ["price"], code: "invalid_type" }] },
    });
    await refused(order.fail, "COMMAND_FAILED", "fail", {
      cause: { errors: [{ name: "RangeError", message: "inner", code: "E1" }] },
    });
  }));

it("reads", () =>
  asEachCaller(async (kv, orders, key, refused) => {
    const prefix = [key[0]] as [string];
    const signal = AbortSignal.timeout(30_000);
    const reads: ((query: never) => Promise<unknown>)[] = [
      (query) => orders.query(key, query),
      (query) => orders.waitFor(key, query, () => true, { signal }),
      (query) => orders.query(key, query, { consistency: "stale" }),
      async (query) => (await orders.queryMany([key], query))[0],
      async (query) => (await orders.list({ prefix, query })).entries[0]?.value,
      async (query) => (await collect(orders.index("tenant").entries({ prefix, query })))[0]?.value,
      (query) => kv.snapshot([orders], (view) => view.query(orders, key, query)),
      (query) => kv.transaction((tx) => tx.query(orders, key, query)),
      async (query) => (await kv.atomic().query(orders, key, query).commit())[0],
    ];
    for (const read of reads) {
      await expect.poll(() => read({ plus: 2 } as never)).toBe("4");
      await refused(() => read({ plus: "lots" } as never), "INVALID_ARGUMENT", "plus");
      await refused(() => read({ plus: 1 } as never), "INVALID_VALUE", "plus");
      await refused(() => read("nothing" as never), "INVALID_VALUE", "nothing");
      await refused(() => read("broken" as never), "QUERY_FAILED", "broken");
    }
    expect(await orders.at(["missing", 1]).plus(1)).toBeUndefined();
  }));

it("transactions", () =>
  asEachCaller(async (kv, orders, key, refused) => {
    const other: typeof key = [key[0], 2];
    const atomic = (arg: unknown, id?: string) => () =>
      kv
        .atomic()
        .command(orders, other, { add: 2 })
        .command(orders, key, arg as never)
        .commit({ id });
    const callback = (arg: unknown, method: "command" | "defer") => () =>
      kv.transaction(async (tx) => {
        await tx.command(orders, other, { add: 2 });
        if (method === "defer") tx.defer(orders, key, arg as never);
        else await tx.command(orders, key, arg as never);
      });
    for (const [arg, code, fn] of [
      [{ add: "lots" }, "INVALID_ARGUMENT", "add"],
      [{ add: 100 }, "INVALID_VALUE", "add"],
      ["fail", "COMMAND_FAILED", "fail"],
    ] as const) {
      // Concurrent ones share a batch.
      await Promise.all([1, 2, 3].map(() => refused(atomic(arg), code, fn, { step: 1 })));
      await refused(callback(arg, "command"), code, fn);
      await refused(callback(arg, "defer"), code, fn);
    }
    await refused(callback({ add: 1 }, "command"), "INVALID_VALUE", "add");
    expect(await orders.queryMany([key, other], "cents")).toEqual([2, undefined]);

    const handled = kv.transaction(async (tx) => {
      const add = (by: number) => tx.command(orders, key, { add: by }).catch(() => "refused");
      return [await add(1), await add(2), await add(1)];
    });
    expect(await handled).toEqual(["refused", "4", "refused"]);
    for (const _repeat of [1, 2]) {
      expect(await atomic({ add: 2 }, `even-${name}-${key}`)()).toEqual(["2", "6"]);
    }
    for (const _repeat of [1, 2]) {
      const more = { outcome: "applied", step: 1 };
      await refused(atomic({ add: 1 }, `odd-${name}-${key}`), "INVALID_VALUE", "add", more);
    }
    expect(await orders.queryMany([key, other], "cents")).toEqual([7, 4]);
  }));

it("a client without the module gets issues, also in a burst, and unparsed results", async () => {
  const kv = await client();
  expect(await kv.command(name, ["acme", 1], { add: 1 })).toBe(1);
  const errors = await Promise.all(
    Array.from({ length: 1_000 }, (_, at) =>
      failure(() => kv.command(name, ["acme", at], { add: "lots" })),
    ),
  );
  for (const [at, error] of errors.entries())
    expect(error).toMatchObject({
      code: "INVALID_ARGUMENT",
      key: ["acme", at],
      issues: [{ expected: "number" }],
    });
  expect(errors[0]?.function).toBe("add");
});

it("a client without the module learns from the leader which function has failed", async () => {
  const kv = await client();
  const key = ["acme", 1];
  await kv.command(name, key, { add: 2 });
  const calls = [
    ["fail", () => kv.command(name, key, "fail")],
    ["fail", () => kv.command(name, key, "fail", { id: "once" })],
    // The stored result answers this one.
    ["fail", () => kv.command(name, key, "fail", { id: "once" })],
    ["parse", () => kv.command(name, key, { parse: 'function "other": ' })],
    ['no "such"', () => kv.command(name, key, 'no "such"')],
    ["echo", () => kv.command(name, key, { echo: "x".repeat(9_000) }, { id: "large" })],
    ["spoil", () => kv.command(name, key, "spoil")],
    ["spoil", () => kv.transaction((tx) => tx.command(name, key, "spoil"))],
    ["fail", () => kv.transaction((tx) => tx.command(name, key, "fail"))],
  ] as const;
  const site = { keyspace: name, key };
  for (const [fn, call] of calls)
    expect(await failure(call)).toMatchObject({ code: "COMMAND_FAILED", ...site, function: fn });
  expect(await failure(() => kv.query(name, key, "broken"))).toMatchObject({
    code: "QUERY_FAILED",
    ...site,
    function: "broken",
  });
});

it("a client without the module does not take an argument for a function's name", async () => {
  const keyspace = `${name}-unnamed`;
  const module = { command: fail, query: fail };
  await Promise.all(cluster.nodes.map(({ kv }) => kv.openKeyspace(keyspace, module)));
  const kv = await client();
  for (const argument of ["some text", { type: "reset" }]) {
    const error = await failure(() => kv.command(keyspace, "a", argument));
    expect(error).toMatchObject({ code: "COMMAND_FAILED", keyspace, key: "a" });
    expect(error.function).toBeUndefined();
  }
});

it("a follower checks a large Map again after another release has changed an entry", async () => {
  const keyspace = `${name}-stock`;
  const stock = {
    // The same version lets followers answer.
    version: 1,
    initial: (_key: string) => ({ items: new Map<number, number>() }),
    commands: {
      fill({ items }: { items: Map<number, number> }) {
        for (let at = 0; at < 2_000; at++) items.set(at, 1);
      },
      set: ({ items }: { items: Map<number, number> }, left: number) => items.set(0, left).size,
    },
    queries: { first: ({ items }: { items: ReadonlyMap<number, number> }) => items.get(0) },
  };
  const options = { localReads: true };
  await Promise.all(
    cluster.nodes.map(({ kv }) => kv.openKeyspace(keyspace, defineModel(stock), options)),
  );
  await cluster.settled();
  const leader = await cluster.leaderOf(`${keyspace}_0`);
  const follower = cluster.nodes.find((node) => node !== leader)!;
  const schema = z.object({ items: z.map(z.number(), z.number().min(0)) });
  const checked = await follower.kv.openKeyspace(
    keyspace,
    defineModel({ ...stock, schema }),
    options,
  );
  const read = () =>
    checked.query("a", "first", { consistency: "stale" }).catch(({ code }) => code);
  await leader.kv.command(keyspace, "a", "fill");
  for (const left of [2, 3, -1]) {
    await leader.kv.command(keyspace, "a", { set: left });
    await expect.poll(read, { timeout: 10_000 }).toBe(left < 0 ? "INVALID_VALUE" : left);
    // A query's first calls get copies.
    for (let round = 0; round < 1_000 && left === 2; round++) await read();
  }
});
