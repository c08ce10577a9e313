/** Reads everything that the shop has stored into plain data, which the invariants judge. */
import type { DeepReadonly } from "raft-kv";
import type { AccountValue, Letter, OrderValue, Payment, ProductValue } from "./models.ts";
import type { Shop } from "./shop.ts";

/** Values by key. The parts of an array key are joined by commas. */
export type Table<Value> = Map<string, Value>;

export interface Books {
  accounts: Table<AccountValue>;
  products: Table<ProductValue>;
  orders: Table<OrderValue>;
  payments: Table<Payment>;
  letters: Table<Letter>;
  cartCount: number;
  /** The keys in each index, in its order. */
  indexes: Record<"email" | "stock" | "state" | "paidAt" | "order", string[]>;
  /** The unpacked orders whose job the queue did not have, right after the snapshot. */
  ordersWithoutJob: string[];
}

export type ReadonlyBooks = DeepReadonly<Books>;

type Entries<Value> = AsyncIterable<{ readonly key: unknown; readonly value: Value }>;

async function tableOf<Value>(entries: Entries<Value>): Promise<Table<Value>> {
  return new Map(await Array.fromAsync(entries, ({ key, value }) => [String(key), value] as const));
}

function keysOf(entries: Entries<unknown>): Promise<string[]> {
  return Array.fromAsync(entries, ({ key }) => String(key));
}

/** `Promise.all` for an object. */
async function allOf<Parts extends object>(parts: Parts) {
  const entries = Object.entries(parts).map(async ([name, part]) => [name, await part]);
  return Object.fromEntries(await Promise.all(entries)) as {
    [Name in keyof Parts]: Awaited<Parts[Name]>;
  };
}

/** Reads one snapshot, so the shop may be busy. */
export async function readBooks(shop: Shop): Promise<Books> {
  const all = [shop.accounts, shop.products, shop.orders, shop.carts, shop.payments, shop.letters];
  const books = await shop.kv.snapshot(all, async (view) => {
    const accounts = view.keyspace(shop.accounts);
    const products = view.keyspace(shop.products);
    const orders = view.keyspace(shop.orders);
    const payments = shop.payments.in(view);
    return allOf({
      accounts: tableOf(accounts.entries({ query: "get" })),
      products: tableOf(products.entries({ query: "get" })),
      orders: tableOf(orders.entries({ query: "get" })),
      payments: tableOf(payments.entries()),
      letters: tableOf(shop.letters.in(view).entries()),
      cartCount: view.keyspace(shop.carts).count(),
      indexes: allOf({
        email: keysOf(accounts.index("email").entries()),
        stock: keysOf(products.index("stock").entries()),
        state: keysOf(orders.index("state").entries()),
        paidAt: keysOf(orders.index("paidAt").entries()),
        order: keysOf(payments.index("order").entries()),
      }),
    });
  });
  const unpacked = [...books.orders].filter(([, { steps }]) => !steps.includes("packed"));
  const jobs = await Promise.all(unpacked.map(([id]) => shop.packing.get(id)));
  const ordersWithoutJob = unpacked.filter((_, at) => jobs[at] === undefined).map(([id]) => id);
  return { ...books, ordersWithoutJob };
}
