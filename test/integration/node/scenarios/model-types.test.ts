/** The types that a module gives its keyspace. The compiler checks the calls that never run. */
import { expect, expectTypeOf, it } from "vitest";
import {
  defineModel,
  defineValue,
  type FieldOf,
  type HookOf,
  type KeyspaceOf,
  type ListEntry,
  openStore,
  type PrefixOf,
  type RaftKVFunctions,
  type Store,
  type StoreOptions,
} from "../../../../ts/index.ts";
import { openNode } from "../support/nodes.ts";

interface DeviceValue {
  tenant: string;
  serial: string | undefined;
  bytes: number;
  tags: string[];
  ports: Map<number, { isOpen: boolean }>;
  place: { city: string; since: Date };
}

const Device = defineModel({
  initial: ([tenant]: [tenant: string, id: number]): DeviceValue => ({
    ...{ tenant, serial: undefined, bytes: 0, tags: [], ports: new Map() },
    place: { city: "", since: new Date(0) },
  }),
  commands: {
    report: (device, bytes: number) => (device.bytes += bytes),
    tag: (device, tag: string = "new") => device.tags.push(tag) > 1,
    retire(_device, _: undefined, context) {
      expectTypeOf(context.key).toEqualTypeOf<[tenant: string, id: number]>();
      context.delete();
    },
  },
  queries: {
    get: (device) => device,
    bytes: (device) => device.bytes,
    has: (device, tag: string) => device.tags.includes(tag),
  },
  indexes: {
    place: ["tenant", "place.city", "place.since"],
    serial: { fields: ["serial"], unique: true },
  },
});

type Devices = KeyspaceOf<typeof Device>;

it("KeyspaceOf and HookOf name the types of a module's keyspace and hook", async () => {
  const hook: HookOf<typeof Device> = {
    onValueExpired(device, _size, key) {
      expectTypeOf(device).toEqualTypeOf<DeviceValue>();
      expectTypeOf(key).toEqualTypeOf<[tenant: string, id: number]>();
    },
  };
  const devices = await (await openNode()).kv.openKeyspace("devices", Device, { hook });
  expectTypeOf(devices).toEqualTypeOf<Devices>();
  expect(await devices.at(["acme", 1]).tag()).toBe(false);
});

it("methods have the argument and result types of their functions", () => {
  void (async (devices: Devices) => {
    const device = devices.at(["acme", 1]);
    expectTypeOf(await device.report(1)).toEqualTypeOf<number>();
    expectTypeOf(await device.tag("old", { id: "once" })).toEqualTypeOf<boolean>();
    expectTypeOf(await device.retire()).toBeVoid();
    expectTypeOf(await device.get()).toEqualTypeOf<DeviceValue | undefined>();
    expectTypeOf(await device.has("new")).toEqualTypeOf<boolean | undefined>();
    // @ts-expect-error: an argument of another type
    device.report("1");
    // @ts-expect-error: a missing argument
    device.report();
    // @ts-expect-error: options in the place of the argument
    device.get({ consistency: "stale" });
    // @ts-expect-error: a query has no idempotency key
    device.has("new", { id: "once" });
    // @ts-expect-error: a misspelt name
    device.reprot(1);
    // @ts-expect-error: another kind of key
    devices.at(["acme", "1"]);
  });
  expectTypeOf<ReturnType<Devices["at"]>>().not.toHaveProperty("then");
});

it("waitFor and watch have the types of the query and the value", () => {
  void (async (devices: Devices) => {
    const bytes = await devices.waitFor(["acme", 1], "bytes", (count = 0) => count > 100);
    expectTypeOf(bytes).toEqualTypeOf<number | undefined>();
    const has = await devices.waitFor(["acme", 1], { has: "new" }, (it) => it === true);
    expectTypeOf(has).toEqualTypeOf<boolean | undefined>();
    // @ts-expect-error: the query's answer is a number
    devices.waitFor(["acme", 1], "bytes", (count) => count?.tags);
    for await (const { after } of devices.watch())
      expectTypeOf(after).toEqualTypeOf<DeviceValue | undefined>();
  });
  expectTypeOf<Parameters<Devices["waitFor"]>[0]>().toEqualTypeOf<[tenant: string, id: number]>();
});

it("prefixes and ranges follow the model's key", () => {
  void (async (devices: Devices) => {
    const { entries } = await devices.list({
      prefix: ["acme"],
      start: ["acme", 5],
      query: "bytes",
    });
    expectTypeOf(entries[0]!.value).toEqualTypeOf<number>();
    expectTypeOf(await devices.queryMany([["acme", 1]], { has: "new" })).toEqualTypeOf<
      (boolean | undefined)[]
    >();
    await devices.commandOnAllKeys("retire", { prefix: ["acme"] });
    // @ts-expect-error: a string, where the keys are arrays
    devices.list({ prefix: "acme" });
    // @ts-expect-error: a whole key, which is not its own prefix
    devices.count({ prefix: ["acme", 1] });
    // @ts-expect-error: an element of another type
    devices.entries({ start: ["acme", "1"], query: "get" });
    // @ts-expect-error: an element of another type
    devices.clear({ prefix: [1] });
    // @ts-expect-error: a string, where the keys are arrays
    devices.watch({ prefix: "acme" });
    // @ts-expect-error: a string, where the keys are arrays
    devices.commandOnAllKeys("retire", { prefix: "acme" });
  });
  expectTypeOf<PrefixOf<[string, number]>>().toEqualTypeOf<readonly [string] | readonly []>();
});

it("indexes have the names, terms and query results of their model", async () => {
  const devices = await (await openNode()).kv.openKeyspace("devices", Device);
  await devices.at(["acme", 1]).report(7);
  const byPlace = devices.index("place");
  const { entries } = await byPlace.list({ prefix: ["acme", "", new Date(0)], query: "bytes" });
  expectTypeOf(entries).toEqualTypeOf<ListEntry<[tenant: string, id: number], number>[]>();
  expect(entries).toEqual([{ key: ["acme", 1], value: 7 }]);
  for await (const { value } of byPlace.entries({ start: ["acme"], query: { has: "new" } }))
    expectTypeOf(value).toEqualTypeOf<boolean>();
  const found = await devices.index("serial").get("SN-1", { query: "bytes" });
  expectTypeOf(found?.value).toEqualTypeOf<number | undefined>();
  void (() => {
    // @ts-expect-error: a term of another type
    devices.index("serial").get(1);
    // @ts-expect-error: a misspelt index
    devices.index("palce");
    // @ts-expect-error: a term of another type
    byPlace.list({ prefix: ["acme", 1], query: "get" });
    // @ts-expect-error: more terms than fields
    devices.index("serial").count({ prefix: ["SN-1", "more"] });
    // @ts-expect-error: a missing field is not in the index
    devices.index("serial").count({ prefix: [undefined] });
    // @ts-expect-error: a command is no query
    byPlace.entries({ query: "retire" });
  });
});

it("get needs a unique index and all of its terms", () => {
  void (async (kv: RaftKVFunctions) => {
    const indexes = { pair: { fields: ["tenant", "bytes"], unique: true } } as const;
    const devices = await kv.openKeyspace("devices", Device, { indexes });
    const found = await devices.index("pair").get(["acme", 1], { query: "bytes" });
    expectTypeOf(found?.value).toEqualTypeOf<number | undefined>();
    // @ts-expect-error: too few terms
    devices.index("pair").get(["acme"]);
    // @ts-expect-error: too few terms
    devices.index("pair").get("acme", { query: "get" });
    // @ts-expect-error: not unique
    devices.index("place").get(["acme", "", new Date(0)]);
  });
  expectTypeOf<Parameters<Devices["index"]>[0]>().toEqualTypeOf<"place" | "serial">();
});

it("the indexes of the options join those of the model", async () => {
  const { kv } = await openNode();
  const devices = await kv.openKeyspace("devices", Device, { indexes: { bytes: ["bytes"] } });
  await devices.at(["acme", 1]).report(7);
  expect(await devices.index("bytes").count({ prefix: [7] })).toBe(1);
  expect(await devices.index("place").count({ prefix: ["acme"] })).toBe(1);
  expectTypeOf(devices).toExtend<Devices>();
  void (async () => {
    // @ts-expect-error: a misspelt index
    devices.index("byte");
    // @ts-expect-error: a term of another type
    devices.index("bytes").count({ prefix: ["7"] });
    const positional = await kv.bindKeyspace("devices", Device, null, {
      indexes: { n: ["bytes"] },
    });
    positional.index("n");
  });
});

it("a typed store's indexes name its fields", () => {
  type User = { email: string; address: { city: string } };
  void ((options: StoreOptions) => {
    expectTypeOf(openStore<User>(options)).resolves.toEqualTypeOf<Store<User>>();
    openStore<User>({ indexes: { city: ["address.city"] } });
    expectTypeOf(openStore({ indexes: { any: ["thing"] } })).resolves.toEqualTypeOf<Store>();
    // @ts-expect-error: a misspelt field
    openStore<User>({ indexes: { email: ["emial"] } });
  });
  expectTypeOf<FieldOf<User>>().toEqualTypeOf<"email" | "address.city">();
});

it("an { each } field names a path through a collection, and has the type of its elements", () => {
  type Item = { sku: number; codes: readonly bigint[]; part: { name: string } };
  type Order = { tenant: string; tags?: string[]; days: Set<Date>; items: Item[]; raw: Uint8Array };
  expectTypeOf<Exclude<FieldOf<Order>, string>["each"]>().toEqualTypeOf<
    "tags" | "days" | "items.sku" | "items.codes" | "items.part.name"
  >();
  const base = { initial: () => ({}) as Order, commands: {} };
  // @ts-expect-error: a misspelt field
  defineModel({ ...base, indexes: { wrong: [{ each: "items.skew" }] } });
  // @ts-expect-error: no collection
  defineModel({ ...base, indexes: { wrong: [{ each: "tenant" }] } });
  // @ts-expect-error: the elements are objects
  defineModel({ ...base, indexes: { wrong: [{ each: "items" }] } });
  const Orders = defineModel({
    ...base,
    indexes: {
      tag: ["tenant", { each: "tags" }],
      code: { fields: [{ each: "items.codes" }], unique: true },
    },
  });
  void (async (kv: RaftKVFunctions) => {
    const orders = await kv.openKeyspace("orders", Orders, {
      indexes: { day: [{ each: "days" }] },
    });
    orders.index("tag").list({ prefix: ["acme", "vip"] });
    orders.index("code").get(7n);
    orders.index("day").count({ start: [new Date()] });
    // @ts-expect-error: the array instead of an element
    orders.index("tag").list({ prefix: ["acme", ["vip"]] });
    // @ts-expect-error: a term of another type
    orders.index("code").get(7);
    // @ts-expect-error: a term of another type
    orders.index("day").count({ start: ["monday"] });
    openStore<Order>({ indexes: { sku: [{ each: "items.sku" }] } });
    // @ts-expect-error: a misspelt field
    openStore<Order>({ indexes: { tag: [{ each: "tag" }] } });
  });
});

it("an index has no options but fields and unique", () => {
  const base = { initial: () => ({ n: 0 }), commands: {} };
  void (async (kv: RaftKVFunctions) => {
    // @ts-expect-error: a misspelt option
    defineModel({ ...base, indexes: { n: { fields: ["n"], uniqe: true } } });
    // @ts-expect-error: a misspelt option
    defineValue({ commands: {}, queries: {}, indexes: { n: { fields: ["n"], uniqe: true } } });
    const model = defineModel(base);
    // @ts-expect-error: a misspelt option
    await kv.openKeyspace("k", model, { indexes: { n: { fields: ["n"], uniqe: true } } });
    // @ts-expect-error: a misspelt option
    await openStore({ indexes: { n: { fields: ["n"], uniqe: true } } });
  });
});

it("a model's functions cannot be async", () => {
  const initial = () => ({ n: 0 });
  // @ts-expect-error: a command
  defineModel({ initial, commands: { async add() {} } });
  // @ts-expect-error: a query
  defineModel({ initial, commands: {}, queries: { get: async (value) => value.n } });
  const model = defineModel({
    initial,
    commands: {
      parse: (_value, text: string) => JSON.parse(text),
      fail(): never {
        throw new Error("always");
      },
    },
  });
  expectTypeOf<ReturnType<KeyspaceOf<typeof model>["at"]>>().toHaveProperty("parse");
});

it("an index names only fields that can be terms", () => {
  const base = { initial: () => ({ n: 0, inner: { text: "" }, map: new Map() }), commands: {} };
  // @ts-expect-error: a misspelt field
  defineModel({ ...base, indexes: { wrong: ["inner.txt"] } });
  // @ts-expect-error: an object
  defineModel({ ...base, indexes: { wrong: { fields: ["n", "inner"] } } });
  // @ts-expect-error: a Map
  defineModel({ ...base, indexes: { wrong: ["map"] } });
  const notes = defineValue({
    commands: {
      set: (_old: { at: number } | undefined, _size, _key: string, at: number) => [0, 1, { at }, 1],
    },
    queries: {},
    indexes: { time: ["at"] },
  });
  expectTypeOf<Parameters<KeyspaceOf<typeof notes>["index"]>[0]>().toEqualTypeOf<"time">();
});

it("a watch of a model with upgrade may see the earlier shape", () => {
  type Stored = { email: string } | { emails: string[] };
  const User = defineModel({
    initial: () => ({ emails: [] as string[] }),
    upgrade: (user: Stored) => ("emails" in user ? user : { emails: [user.email] }),
    commands: { add: (user, email: string) => user.emails.push(email) },
  });
  expectTypeOf<
    Parameters<NonNullable<HookOf<typeof User>["onValueExpired"]>>[0]
  >().toEqualTypeOf<Stored>();
});

it("a query cannot change its value or its context", () => {
  const model = defineModel({
    initial: () => ({ n: 0, tags: [""], ports: new Map<number, { isOpen: boolean }>() }),
    commands: {},
    queries: {
      all(value, _: undefined, context) {
        // @ts-expect-error: a field
        value.n = 1;
        // @ts-expect-error: an array
        value.tags.sort();
        // @ts-expect-error: a Map
        value.ports.clear();
        // @ts-expect-error: a Map's value
        for (const port of value.ports.values()) port.isOpen = true;
        // @ts-expect-error: the TTL
        context.endsAt = 1;
        // @ts-expect-error: the key
        context.delete();
      },
    },
  });
  expectTypeOf<KeyspaceOf<typeof model>>().toHaveProperty("at");
});

it("an atomic operation can be built in a loop", async () => {
  const { kv } = await openNode();
  const devices = await kv.openKeyspace("devices", Device);
  const store = await openStore({ kv });
  let [any, typed, stored] = [kv.atomic(), kv.atomic<number[]>(), store.atomic()];
  for (const id of [1, 2]) {
    any = any.query(devices, ["acme", id], "bytes");
    typed = typed.command(devices, ["acme", id], { report: id });
    stored = stored.increment(id);
  }
  // @ts-expect-error: a result of another type
  void (() => (typed = typed.command(devices, ["acme", 1], "tag")));
  const totals = await typed.commit();
  expectTypeOf(totals).toEqualTypeOf<number[]>();
  expect(totals).toEqual([1, 2]);
  expect((await any.commit())[1]).toBe(2);
  expect(await stored.commit()).toEqual({ ok: true, results: [1, 1] });
  const chain = kv
    .atomic()
    .command(devices, ["acme", 1], "tag")
    .query(devices, ["acme", 1], "bytes");
  expectTypeOf(await chain.commit()).toEqualTypeOf<[boolean, number | undefined]>();
});
