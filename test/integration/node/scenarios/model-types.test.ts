/** The types that a module gives its keyspace. The compiler checks the calls that never run. */
import { expect, expectTypeOf, it } from "vitest";
import { defineModel, type HookOf, type KeyspaceOf, openStore } from "../../../../ts/index.ts";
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
