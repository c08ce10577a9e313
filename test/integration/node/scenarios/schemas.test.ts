/** A model's schemas on one node: what they accept, and what they leave alone. */
import { once } from "node:events";
import { type } from "arktype";
import * as v from "valibot";
import { expect, expectTypeOf, it, vi } from "vitest";
import { z } from "zod";
import { defineModel, type RaftKVError, type StandardSchema } from "../../../../ts/index.ts";
import { fingerprintOf } from "../../../../ts/node/models/fingerprint.ts";
import { WatchedMap } from "../../../../ts/shard/cache/watched-map.ts";
import { checkValuePerKey } from "../../../../ts/tools/testing/index.ts";
import { expectCode, failure } from "../support/errors.ts";
import { openNode } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";

failOnUnhandledErrors();

/** A release without schemas, which stores whatever it is given. */
const Raw = defineModel({
  initial: (_key: string): Record<string, unknown> => ({}),
  commands: { put: (value, fields: object) => void Object.assign(value, fields) },
  queries: { get: (value) => value },
});

function schemaOf<T>(validate: (value: T) => unknown): StandardSchema<T> {
  return { "~standard": { version: 1, vendor: "test", validate: validate as never } };
}

const LIBRARIES: Record<
  string,
  readonly [StandardSchema<{ cents: number }>, StandardSchema<{ by: string }, { by: number }>]
> = {
  Zod: [z.object({ cents: z.number().min(0) }), z.object({ by: z.string().transform(Number) })],
  Valibot: [
    v.object({ cents: v.pipe(v.number(), v.minValue(0)) }),
    v.object({ by: v.pipe(v.string(), v.transform(Number)) }),
  ],
  ArkType: [type({ cents: "number >= 0" }), type({ by: "string.numeric.parse" })],
};

it.for(Object.entries(LIBRARIES))("%s checks arguments and values", async ([, [schema, input]]) => {
  const { kv } = await openNode();
  await (await kv.openKeyspace("orders", Raw)).at("a").put({ cents: 1, newer: true });
  const Order = defineModel({
    schema,
    initial: (_key: string) => ({ cents: 0 }),
    commands: { add: { input, run: (order, { by }) => (order.cents += by) } },
    queries: { get: (order) => order, plus: { input, run: (order, { by }) => order.cents + by } },
  });
  const order = (await kv.openKeyspace("orders", Order)).at("a");
  const [first, argument, value, last] = await Promise.all([
    order.add({ by: "2" }),
    failure(() => order.add({ by: 2 as never })),
    failure(() => order.add({ by: "-9" })),
    order.add({ by: "4" }),
  ]);
  expect([first, last]).toEqual([3, 7]);
  const site = { keyspace: "orders", key: "a", function: "add", outcome: "not applied" };
  const issueAt = (name: string) => [{ path: [name], message: expect.stringMatching(/./) }];
  expect(argument).toMatchObject({ ...site, code: "INVALID_ARGUMENT", issues: issueAt("by") });
  expect(value).toMatchObject({ ...site, code: "INVALID_VALUE", issues: issueAt("cents") });
  expect(value.message).toContain(`cents: ${value.issues?.[0]?.message}`);
  expect(await order.get()).toEqual({ cents: 7, newer: true });
  expect(await order.plus({ by: "1" })).toBe(8);
  await expectCode(() => order.plus(undefined as never), "INVALID_ARGUMENT");
});

it("TypeScript infers from the schemas of each library", async () => {
  const { kv } = await openNode();
  const Order = defineModel({
    schema: z.object({
      state: z.enum(["open", "paid"]),
      cents: z.number(),
      tags: z.array(z.string()),
    }),
    initial: (_key: [string, string]) => ({ state: "open", cents: 0, tags: [] }),
    upgrade: (stored) => ({ ...stored, tags: [...stored.tags] }),
    commands: {
      add: {
        input: type("string.numeric.parse"),
        output: v.pipe(
          v.number(),
          v.transform((it) => BigInt(it)),
        ),
        run(order, cents, { key }) {
          expectTypeOf(cents).toEqualTypeOf<number>();
          expectTypeOf(key[0]).toEqualTypeOf<string>();
          expectTypeOf(order.state).toEqualTypeOf<"open" | "paid">();
          order.cents += cents;
          return order.cents;
        },
      },
      tag: { input: v.optional(v.string(), "new"), run: (order, tag) => order.tags.push(tag) },
      pay: { output: z.enum(["paid"]), run: (order) => (order.state = "paid") },
      clear(order) {
        order.cents = 0;
      },
    },
    queries: { tags: { output: z.array(z.string()), run: (order) => order.tags } },
    indexes: { state: ["state"] },
  });
  const order = (await kv.openKeyspace("orders", Order)).at(["acme", "o1"]);
  expectTypeOf(order.add).parameter(0).toEqualTypeOf<string>();
  expectTypeOf(order.add).returns.resolves.toEqualTypeOf<bigint>();
  expectTypeOf(order.tags).returns.resolves.toEqualTypeOf<string[] | undefined>();
  expect(await order.add("5")).toBe(5n);
  expect([await order.tag(), await order.pay(), await order.tags()]).toEqual([1, "paid", ["new"]]);

  const schema = v.object({ cents: v.number() });
  // @ts-expect-error: the field is missing
  defineModel({ schema, initial: () => ({ total: 0 }), commands: {} });
  const initial = () => ({ cents: 0 });
  // @ts-expect-error: the result is no string
  defineModel({ initial, commands: { get: { output: type("string"), run: (it) => it.cents } } });
  // @ts-expect-error: the function is asynchronous
  defineModel({ initial, commands: { get: { run: async () => 1 } } });
  defineModel({
    schema: type({ cents: "number" }),
    initial,
    // @ts-expect-error: the argument is a number
    commands: { add: { input: z.number(), run: (it, by: string) => it.cents + by } },
  });
});

it.for([
  [{ schema: { cents: "number" } }, /schema must be a Standard Schema/],
  [{ commands: { add: { input: Number, run() {} } } }, /add\.input must be a Standard Schema/],
  [{ queries: { get: { output: null, run() {} } } }, /get\.output must be a Standard Schema/],
  [{ commands: { add: { input: z.number() } } }, /add\.run must be a function/],
  [{ commands: { add: { inputs: z.number(), run() {} } } }, /In add: .*"inputs"/],
] as const)("a malformed definition is refused: %#", ([members, message]) => {
  const define = () => defineModel({ initial: () => ({}), commands: {}, ...members } as never);
  expect(define).toThrow(expect.objectContaining({ code: "INVALID_MODULE" }));
  expect(define).toThrow(message);
});

const renamed = {
  schema: z.object({ cents: z.number() }),
  initial: (_key: string) => ({ cents: 0 }),
};

it.for([true, false])(
  "a value of another shape fails until it is repaired (copies: %s)",
  async (copies) => {
    const { kv } = await openNode();
    const Order = defineModel({
      ...renamed,
      copies,
      commands: {
        reset: (order) => {
          order.cents = 0;
        },
        remove: (_order, _: undefined, context) => context.delete(),
        take(order, _: undefined, context) {
          context.delete();
          return order;
        },
        takeQuietly(order, _: undefined, context) {
          context.delete();
          try {
            return order.cents;
          } catch {
            return 0;
          }
        },
      },
      queries: { cents: (order) => order.cents },
    });
    const orders = await kv.openKeyspace("orders", Order, { ordered: true });
    for (const key of ["a", "b"]) await orders.at(key).reset();
    // It changes the objects that have passed in place.
    const raw = await kv.openKeyspace("orders", { ...Raw, copies } as never as typeof Raw);
    for (const key of ["a", "b"]) await raw.command(key, { put: { cents: undefined, total: 5 } });
    await kv.openKeyspace("orders", Order);

    const a = orders.at("a");
    for (const call of [
      a.cents,
      a.reset,
      a.take,
      a.takeQuietly,
      () => orders.list({ query: "cents" }),
    ]) {
      const error = await expectCode(call, "INVALID_VALUE");
      expect(error).toMatchObject({
        key: "a",
        issues: [{ path: ["cents"], code: "invalid_type" }],
      });
      expect(error.message).toContain("the stored value");
    }
    await a.remove();
    expect((await orders.list()).entries.map(({ key }) => key)).toEqual(["b"]);

    const Repaired = defineModel({
      ...renamed,
      upgrade: (order: { cents?: number; total?: number }) => ({
        cents: order.cents ?? order.total ?? 0,
      }),
      commands: { migrate() {} },
    });
    expect(await (await kv.openKeyspace("orders", Repaired)).commandOnAllKeys("migrate")).toBe(1);
    await kv.openKeyspace("orders", Order);
    expect(await orders.query("b", "cents")).toBe(5);
  },
);

it("a value is checked when it is loaded or changed, and a schema cannot change it", async () => {
  const { kv } = await openNode();
  let checks = 0;
  const schema = schemaOf<{ name?: string; seen: { count: number } }>((value) => {
    checks++;
    const issues = value.name === undefined ? [{ message: "no name" }] : undefined;
    value.seen.count = -1;
    delete value.name;
    return issues ? { issues } : { value };
  });
  const User = defineModel({
    schema,
    // It is incomplete until a command has run.
    initial: (_key: string) => ({ seen: { count: 0 } }),
    commands: {
      name(user, name: string) {
        user.name = name;
      },
      touch() {},
    },
    queries: { get: (user) => user },
  });
  const users = await kv.openKeyspace("users", User);
  expect(await failure(users.at("a").touch)).toMatchObject({
    issues: [{ path: [], message: "no name" }],
  });
  expect(await users.count()).toBe(0);
  const user = users.at("a");
  await user.name("Ada");
  // A query's first calls get copies.
  for (let round = 0; round < 2_000; round++) await user.get();
  checks = 0;
  for (let round = 0; round < 100; round++)
    expect(await user.get()).toEqual({ name: "Ada", seen: { count: 0 } });
  expect(checks).toBe(0);
});

it("a schema that throws or is asynchronous fails the call", async () => {
  const { kv } = await openNode();
  const throwing = schemaOf(() => {
    throw new RangeError("broken");
  });
  const rejecting = z.number().refine(async () => Promise.reject(new Error("late")));
  const run = (counter: { count: number }) => ++counter.count;
  const Counter = defineModel({
    initial: (_key: string) => ({ count: 0 }),
    commands: {
      throws: { input: throwing, run },
      refines: { input: z.number().refine(() => JSON.parse("{")), run },
      waits: { input: rejecting, run },
      waitsAfter: { output: rejecting, run },
    },
    queries: { count: (counter) => counter.count },
  });
  const counter = (await kv.openKeyspace("counters", Counter)).at("a");
  expect(await failure(counter.throws)).toMatchObject({
    code: "COMMAND_FAILED",
    cause: { message: "broken" },
  });
  expect(await failure(() => counter.refines(1))).toMatchObject({
    code: "COMMAND_FAILED",
    message: expect.stringContaining("JSON"),
    cause: { name: "SyntaxError" },
  });
  expect((await expectCode(() => counter.waits(1), "COMMAND_FAILED")).message).toContain(
    "must be synchronous",
  );
  expect(await failure(counter.waitsAfter)).toMatchObject({
    code: "INVALID_VALUE",
    outcome: "applied",
  });
  expect(await counter.count()).toBe(1);
});

it("checking a large Map touches none of its entries, and issues are bounded", async () => {
  const { kv } = await openNode();
  let touched = -1;
  const Stock = defineModel({
    schema: z.object({ items: z.map(z.string(), z.object({ left: z.number().min(0) })) }),
    initial: (_key: string) => ({ items: new Map() }),
    commands: {
      fill({ items }, left: number) {
        for (let at = 0; at < 2_000; at++) items.set(`item-${at}`, { left });
      },
      take: ({ items }, name: string) => --items.get(name)!.left,
      inspect: ({ items }) => {
        touched = WatchedMap.trackingOf(items as WatchedMap).touched.size;
      },
    },
    queries: { left: ({ items }, name: string) => items.get(name)?.left },
  });
  const stock = (await kv.openKeyspace("stock", Stock)).at("a");
  await stock.fill(1);
  expect(await stock.take("item-7")).toBe(0);
  await Promise.all([stock.take("item-8"), stock.inspect()]);
  expect(touched).toBeOneOf([0, 1]);
  const error = await expectCode(() => stock.take("item-7"), "INVALID_VALUE");
  expect(error.issues).toMatchObject([{ path: ["items", "item-7", "left"] }]);
  expect(await stock.left("item-7")).toBe(0);
  const { issues = [], message } = await failure(() => stock.fill(-1));
  expect(issues.length).toBeGreaterThan(20);
  expect(JSON.stringify(issues).length + message.length).toBeLessThan(10_000);
});

it("alarms and bulk commands are refused with issues, which are not logged", async () => {
  const lines: string[] = [];
  const log = (line: string) => void lines.push(line);
  const { kv, fleet } = await openNode({
    logger: { debug: log, info: log, warn: log, error: log },
  });
  const warnings: RaftKVError[] = [];
  kv.events.on("warning", (warning) => warnings.push(warning));
  const Order = defineModel({
    ...renamed,
    schema: z.object({ cents: z.number().min(0, "s3cret") }),
    commands: {
      add: { input: z.number(), run: (order, by) => (order.cents += by) },
      arm: (_order, _: undefined, context) => {
        context.alarms = { fee: context.now };
      },
    },
    queries: { cents: (order) => order.cents },
    alarm: (order) => {
      order.cents -= 100;
    },
  });
  const orders = await kv.openKeyspace("orders", Order);
  const argument = await failure(() => orders.commandOnAllKeys({ add: "lots" as never }));
  expect(argument).toMatchObject({
    code: "INVALID_ARGUMENT",
    function: "add",
    issues: [{ path: [] }],
  });
  await Promise.all([orders.at("a").add(1), orders.at("b").add(9)]);
  const issues = [{ path: ["cents"], message: "s3cret" }];
  expect(await failure(() => orders.commandOnAllKeys({ add: -5 }))).toMatchObject({
    ...{ code: "INVALID_VALUE", issues, changed: 1, failed: 1 },
    failures: [{ key: "a", issues }],
  });
  await orders.at("b").arm();
  const alarmWarning = () => warnings.find(({ message }) => message.includes("an alarm"));
  await vi.waitFor(() => expect(alarmWarning()).toBeDefined(), { timeout: 20_000 });
  expect(alarmWarning()).toMatchObject({
    code: "INVALID_VALUE",
    keyspace: "orders",
    key: "b",
    issues,
  });
  expect(await orders.queryMany(["a", "b"], "cents")).toEqual([1, 4]);
  expect(lines.join()).toContain("a schema refuses the new value");
  expect(JSON.stringify([lines, await fleet.admin.sysdump()])).not.toContain("s3cret");
});

it("a hook that rethrows a refusal does not get its issues logged", async () => {
  const lines: string[] = [];
  const log = (line: string) => void lines.push(line);
  const { kv } = await openNode({ logger: { debug: log, info: log, warn: log, error: log } });
  const Order = defineModel({
    ...renamed,
    commands: { add: { input: z.number("s3cret"), run: (order, by) => (order.cents += by) } },
  });
  const orders = await kv.openKeyspace("orders", Order);
  const hook = { onCommandCommitted: async () => void (await orders.at("a").add("x" as never)) };
  const warned = once(kv.events, "warning");
  await (await kv.openKeyspace("source", Raw, { hook })).at("a").put({});
  expect(await warned).toMatchObject([{ cause: { issues: [{ message: "s3cret" }] } }]);
  expect(lines.join()).toContain('refuses the argument for add in keyspace "orders"');
  expect(lines.join()).not.toContain("s3cret");
});

it("what upgrade makes of a value that has just passed is checked too", async () => {
  const { kv } = await openNode();
  const Order = defineModel({
    ...renamed,
    // It forgets the values that have the new shape.
    upgrade: (order: { total?: number; cents?: number }) => ({ cents: order.total as number }),
    commands: { reset: (order) => (order.cents = 0) },
    queries: { cents: (order) => order.cents },
  });
  const order = (await kv.openKeyspace("orders", Order)).at("a");
  const [, ...later] = await Promise.allSettled([order.reset(), order.reset(), order.reset()]);
  const refused = { reason: { code: "INVALID_VALUE" } };
  expect(later).toMatchObject([refused, refused]);
  await expectCode(order.cents, "INVALID_VALUE");
});

it("a command checks its value once", async () => {
  const { kv } = await openNode();
  let checks = 0;
  const Counter = defineModel({
    schema: schemaOf<{ count: number }>((value) => {
      checks++;
      return { value };
    }),
    initial: (_key: string) => ({ count: 0 }),
    commands: { add: (counter) => ++counter.count },
  });
  const counter = (await kv.openKeyspace("counters", Counter)).at("a");
  for (let round = 0; round < 50; round++) await counter.add();
  expect(checks).toBe(50);
});

it("the fingerprint covers schemas, but not their generated defaults", () => {
  const of = (input: StandardSchema, schema: StandardSchema<object> = z.object({})) =>
    fingerprintOf(
      defineModel({ schema, initial: () => ({}), commands: { add: { input, run() {} } } }) as never,
    );
  const generated = () => z.number().default(Math.random);
  expect(of(generated())).toBe(of(generated()));
  const others = [z.string(), z.date(), v.number(), type("number"), type("string")].map((it) =>
    of(it),
  );
  const all = [of(z.number()), of(z.number(), z.object({ cents: z.number() })), ...others];
  expect(new Set(all).size).toBe(all.length);
});

it("the module checker reports values and results that the model's own schemas refuse", () => {
  const Order = defineModel({
    ...renamed,
    commands: {
      add: { input: z.number(), run: (order, by) => (order.cents += by) },
      spoil: (order) => {
        order.cents = Number.NaN;
      },
      half: { output: z.int(), run: (order) => order.cents / 2 },
    },
    queries: { third: { output: z.int(), run: (order) => order.cents / 3 } },
  });
  const check = (commands: unknown[], queries: unknown[] = []) =>
    checkValuePerKey(Order, { keys: ["a"], commands, queries } as never).problems;
  expect(check([{ add: 6 }, { add: "lots" }, "half"], ["third"])).toEqual([]);
  expect(check([{ add: 1 }, "spoil", "half"])).toMatchObject([
    { kind: "invalid", argument: "spoil" },
    { kind: "invalid", argument: "half" },
  ]);
  expect(check([{ add: 1 }], ["third"])).toMatchObject([{ kind: "invalid", where: "query" }]);
});

it("a cached value is checked again after another module has changed it in place", async () => {
  const { kv } = await openNode();
  const stock = {
    initial: (_key: string) => new Map(Array.from({ length: 2_000 }, (_, at) => [at, 1])),
    commands: { set: (items: Map<number, number>, left: number) => items.set(0, left).size },
    queries: { first: (items: ReadonlyMap<number, number>) => items.get(0) },
  };
  const Checked = defineModel({ ...stock, schema: z.map(z.number(), z.number().min(0)) });
  const items = (await kv.openKeyspace("stock", Checked)).at("a");
  for (const left of [1, 2, 3]) await items.set(left);
  await (await kv.openKeyspace("stock", defineModel(stock))).at("a").set(-1);
  await kv.openKeyspace("stock", Checked);
  await expectCode(items.first, "INVALID_VALUE");
});
