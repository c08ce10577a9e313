/** A query that fails has changed nothing, whatever it did to the value in place. */
import { describe, expect, it } from "vitest";
import { objectsDecoded } from "../../../../ts/base/codec/decoder.ts";
import type { DataModule, Keyspace, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

/** A Map of this size is stored in chunks. */
const MANY = 1_000;

interface Shop {
  sales: number;
  readonly notes: string[];
  readonly items: Map<number, { stock: number }>;
}

function shopOf(items: number, sales = 0): Shop {
  const entries = Array.from({ length: items }, (_, at) => [at, { stock: at }] as const);
  return { sales, notes: [], items: new Map(entries) };
}

const spoil = (item?: { stock: number }) => Object.assign(item ?? {}, { stock: -1 });

const HARMLESS = {
  "looks at an entry": ({ items }: Shop) => items.get(1),
  "misses an entry": ({ items }: Shop) => items.get(-1),
  "changes what is around the Map": (shop: Shop) => shop.notes.push(`${shop.sales--}`),
};
const ACTIONS = {
  ...HARMLESS,
  "changes an entry": ({ items }: Shop) => spoil(items.get(1)),
  "leaves a function in one": ({ items }: Shop) => Object.assign(items.get(1) ?? {}, { spoil }),
  "changes the last of many": ({ items }: Shop) =>
    spoil(Array.from(items.keys(), (key) => items.get(key)).at(-1)),
  "changes one in a walk": ({ items }: Shop) => spoil([...items.values()][1]),
  "changes one in forEach": ({ items }: Shop) => items.forEach(spoil),
  "adds one": ({ items }: Shop) => items.set(-1, { stock: 0 }),
  "removes one": ({ items }: Shop) => items.delete(1),
  "removes all": ({ items }: Shop) => items.clear(),
};
type Action = keyof typeof ACTIONS;
type Asked = Action | "all";
const actions = Object.keys(ACTIONS) as Action[];

function ask(shop: Shop, asked: Asked): Shop {
  if (asked === "all") return shop;
  ACTIONS[asked](shop);
  throw new Error("on purpose");
}

/** Creates a shop with `items` entries, or records a sale. Throws if `items` is negative. */
function sell(before: Shop | undefined, items: number): Shop {
  if (items < 0) throw new Error("on purpose");
  if (before === undefined) return shopOf(items);
  before.sales++;
  return before;
}

const shops: ValuePerKey<Shop, number, number, null, Asked, Shop> = {
  command: (before, _size, _key, items) => [null, 1, sell(before, items), 1],
  query: (shop, _size, _key, asked) => [ask(shop, asked), 1],
};

type Shops = Keyspace<number, number, null, Asked, Shop>;

async function openShops(module = shops, options = {}): Promise<Shops> {
  const { kv } = await openNode();
  return kv.openKeyspace("shops", module, null, { maxShards: 1 }, options);
}

describe.each([3, MANY])("a query that fails on a value with %i entries", (items) => {
  it.each([true, false])(
    "does not affect later queries or commands (copies: %s)",
    async (copies) => {
      const keyspace = await openShops({ ...shops, copies });
      await keyspace.command(0, items);
      for (const [sales, action] of actions.entries()) {
        await expectCode(() => keyspace.query(0, action), "QUERY_FAILED");
        expect(await keyspace.query(0, "all"), action).toEqual(shopOf(items, sales));
        await expectCode(() => keyspace.query(0, action), "QUERY_FAILED");
        await keyspace.command(0, items);
        expect(await keyspace.query(0, "all"), action).toEqual(shopOf(items, sales + 1));
      }
    },
  );

  it("has no effect while a command is in flight", async () => {
    const keyspace = await openShops();
    await keyspace.command(0, items);
    for (const [sales, action] of actions.entries()) {
      const [, , meanwhile] = await Promise.all([
        keyspace.command(0, items),
        expectCode(() => keyspace.query(0, action), "QUERY_FAILED"),
        keyspace.query(0, "all"),
      ]);
      expect(meanwhile, action).toEqual(shopOf(items, sales));
    }
  });

  it.each([false, true])(
    "has no effect while the TTL is being extended (alarm: %s)",
    async (hasAlarm) => {
      const lives = { expiry: { after: 3_600_000, since: "use" } };
      const module: typeof shops = {
        ...shops,
        command: (before, size, key, given, context) => {
          if (hasAlarm) context.alarms = { late: context.now + 3_600_000 };
          context.endsAt = context.now + 60_000;
          return shops.command(before, size, key, given, context);
        },
        alarm: (shop) => [null, 1, shop, 1],
      };
      const keyspace = await openShops(module, lives);
      for (const [key, action] of actions.entries()) {
        await keyspace.command(key, items);
        await expectCode(() => keyspace.query(key, action), "QUERY_FAILED");
        expect(await keyspace.query(key, "all"), action).toEqual(shopOf(items));
        await expectCode(() => keyspace.command(key, -1), "COMMAND_FAILED");
        await keyspace.command(key, items);
        expect(await keyspace.query(key, "all"), action).toEqual(shopOf(items, 1));
      }
    },
  );

  it("has no effect on a follower", async () => {
    const { keyspace, follower } = await followShops(items);
    for (const [sales, action] of actions.entries()) {
      await expectCode(() => follower(action), "QUERY_FAILED");
      expect(await follower("all"), action).toEqual(shopOf(items, sales));
      await keyspace.command(0, items);
      await eventually("the sale", async () => (await follower("all"))?.sales === sales + 1);
    }
  });

  it("has no effect in a consensus group", async () => {
    const { fleet } = await openNode();
    const module: DataModule<Shop, number, null, Asked, Shop> = {
      init: () => shopOf(items),
      command: (shop) => [null, sell(shop, items)],
      query: ask,
    };
    await fleet.addConsensusGroup("shop", 1, { module });
    for (const [sales, action] of actions.entries()) {
      await fleet.command("shop", 0);
      await expectCode(() => fleet.query("shop", action), "QUERY_FAILED");
      expect(await fleet.query("shop", "all"), action).toEqual(shopOf(items, sales + 1));
    }
  });
});

it("a large Map is not decoded again after a failed query that changed no entry", async () => {
  const { keyspace, follower } = await followShops(MANY);
  await keyspace.query(0, "all");
  await keyspace.command(0, MANY);
  await eventually("the sale", async () => (await follower("all"))?.sales === 1);
  const decoded = objectsDecoded();
  for (const action of Object.keys(HARMLESS) as Action[]) {
    for (const _ of [1, 2]) {
      await expectCode(() => keyspace.query(0, action), "QUERY_FAILED");
      await expectCode(() => follower(action), "QUERY_FAILED");
    }
  }
  expect(objectsDecoded() - decoded).toBeLessThan(MANY);
});

/** Creates a shop on three nodes. Returns the leader's keyspace and a follower's stale query. */
async function followShops(items: number) {
  const { nodes } = await startCluster(3, {});
  await Promise.all(nodes.map((node) => node.kv.init()));
  const opened: Shops[] = [];
  for (const { kv } of nodes)
    opened.push(await kv.openKeyspace("shops", shops, null, { maxShards: 1 }));
  await waitForPlacement(nodes);
  const group = coreOf(nodes[0] as RaftKVNode).group("shops_0")?.id as number;
  const leading = () => nodes.findIndex((node) => coreOf(node).host.replica(group)?.leading);
  await eventually("one to lead", () => leading() >= 0);
  const [keyspace, other] = [opened[leading()], opened[(leading() + 1) % 3]] as [Shops, Shops];
  const follower = (asked: Asked) => other.query(0, asked, { consistency: "stale" });
  await keyspace.command(0, items);
  await eventually("the shop", async () => (await follower("all")) !== undefined);
  return { keyspace, follower };
}
