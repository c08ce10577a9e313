/** Releases of a service that renames `total` to `cents`. A test compares them with the guide. */
import { z } from "zod";
import { type CommandOptions, defineModel } from "../../../../ts/index.ts";
import type { TestNode } from "../../../../ts/tools/testing/index.ts";

const Old = z.object({ total: z.int() });
const New = z.object({ cents: z.int() });
const Either = z.union([Old, New]);

function toOld(order: z.infer<typeof Either>) {
  if ("total" in order) return order;
  const { cents, ...rest } = order;
  return { ...rest, total: cents };
}

function toNew(order: z.infer<typeof Either>) {
  if ("cents" in order) return order;
  const { total, ...rest } = order;
  return { ...rest, cents: total };
}

const OrderV1 = defineModel({
  schema: Old,
  initial: (_id: string) => ({ total: 0 }),
  commands: { add: { input: Old, run: (order, item) => (order.total += item.total) } },
  queries: { get: { output: Old, run: (order) => order } },
  indexes: { total: ["total"] },
});

const AsOld = Either.transform(toOld);
const OrderV2 = defineModel({
  schema: Old,
  initial: (_id: string) => ({ total: 0 }),
  upgrade: toOld,
  commands: {
    add: { input: AsOld, run: (order, item) => (order.total += item.total) },
    migrate() {},
  },
  queries: { get: { output: AsOld, run: (order) => order } },
  indexes: { total: ["total"] },
});

const AsNew = Either.transform(toNew);
const OrderV3 = defineModel({
  schema: New,
  initial: (_id: string) => ({ cents: 0 }),
  upgrade: toNew,
  commands: {
    add: { input: AsNew, run: (order, item) => (order.cents += item.cents) },
    migrate() {},
  },
  queries: { get: { output: AsNew, run: (order) => order } },
  indexes: { cents: ["cents"] },
});

/** The rename in one deployment, with nothing but an `upgrade`. */
const NaiveOrder = defineModel({
  schema: New,
  initial: (_id: string) => ({ cents: 0 }),
  upgrade: toNew,
  commands: { add: { input: New, run: (order, item) => (order.cents += item.cents) } },
  queries: { get: { output: New, run: (order) => order } },
  indexes: { cents: ["cents"] },
});

/** What the two releases that store both fields have in common. */
function withBothFields<Result extends typeof Old | typeof New>(output: Result) {
  type Both = { total: number; cents: number };
  return {
    schema: Old.extend(New.shape),
    initial: (_id: string): Both => ({ total: 0, cents: 0 }),
    upgrade(order: Partial<Both>): Both {
      const amount = (order.total ?? order.cents) as number;
      return order.total === order.cents ? (order as Both) : { total: amount, cents: amount };
    },
    commands: {
      add: {
        input: AsNew,
        run(order: Both, item: z.infer<typeof New>) {
          order.total = order.cents += item.cents;
        },
      },
    },
    queries: { get: { output, run: (order: Both) => order } },
  };
}

const WritesBoth = defineModel({ ...withBothFields(Old), indexes: { total: ["total"] } });
const ReadsNew = defineModel({ ...withBothFields(New), indexes: { cents: ["cents"] } });
const OnlyNew = defineModel({
  schema: New,
  initial: (_id: string) => ({ cents: 0 }),
  upgrade: (order: { total?: number; cents: number }) =>
    order.total === undefined ? order : { cents: order.total },
  commands: { add: { input: New, run: (order, item) => (order.cents += item.cents) } },
  queries: { get: { output: New, run: (order) => order } },
  indexes: { cents: ["cents"] },
});

/** What every release offers to its users. */
export interface Service {
  add(id: string, cents: number, options?: CommandOptions): Promise<unknown>;
  amountOf(id: string): Promise<number | undefined>;
  /** The sum of all orders. */
  revenue(): Promise<number>;
  /** The number of orders in the index whose amount is at least this. */
  countFrom(cents: number): Promise<number>;
  /** Converts all stored values. Only `v2` and `v3` can. */
  migrate(): Promise<number>;
}

const OPTIONS = { ordered: true, policy: { minShards: 2, maxShards: 2 } };

const sum = (amounts: number[]) => amounts.reduce((all, it) => all + it, 0);

/** A release whose callers know only `total`. */
function callingOld(model: unknown) {
  return async ({ kv }: TestNode): Promise<Service> => {
    const orders = await kv.openKeyspace("orders", model as typeof OrderV2, OPTIONS);
    return {
      add: (id, total, options) => orders.at(id).add({ total }, options),
      amountOf: async (id) => (await orders.at(id).get())?.total,
      revenue: async () =>
        sum(await Array.fromAsync(orders.entries({ query: "get" }), (it) => it.value.total)),
      countFrom: (total) => orders.index("total").count({ start: [total] }),
      migrate: () => orders.commandOnAllKeys("migrate"),
    };
  };
}

/** A release whose callers know only `cents`. */
function callingNew(model: unknown) {
  return async ({ kv }: TestNode): Promise<Service> => {
    const orders = await kv.openKeyspace("orders", model as typeof OrderV3, OPTIONS);
    return {
      add: (id, cents, options) => orders.at(id).add({ cents }, options),
      amountOf: async (id) => (await orders.at(id).get())?.cents,
      revenue: async () =>
        sum(await Array.fromAsync(orders.entries({ query: "get" }), (it) => it.value.cents)),
      countFrom: (cents) => orders.index("cents").count({ start: [cents] }),
      migrate: () => orders.commandOnAllKeys("migrate"),
    };
  };
}

export const RELEASES = {
  v1: callingOld(OrderV1),
  v2: callingOld(OrderV2),
  v3: callingNew(OrderV3),
  naive: callingNew(NaiveOrder),
  writesBoth: callingOld(WritesBoth),
  readsNew: callingNew(ReadsNew),
  onlyNew: callingNew(OnlyNew),
};
