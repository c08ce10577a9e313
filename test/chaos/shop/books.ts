/** Reads everything that the shop has stored into plain data, which the invariants judge. */
import type { DeepReadonly, Snapshot } from "raft-kv";
import type { ArticleValue, Catalog } from "./catalog.ts";
import { hasCode } from "./feature.ts";
import { readFeed } from "./feed.ts";
import type { AccountValue, Letter, OrderValue, Payment, ProductValue } from "./models.ts";
import type { Shop } from "./shop.ts";

/** Values by key. The parts of an array key are joined by commas. */
export type Table<Value> = Map<string, Value>;

/** The articles, and the keys in each of their indexes. */
export interface CatalogBook {
  articles: Table<ArticleValue>;
  byTag: string[];
  byBarcode: string[];
  /** `null` if the index was not ready, or the reading process changed its release. */
  byPrice: string[] | null;
}

export interface Books {
  accounts: Table<AccountValue>;
  products: Table<ProductValue>;
  orders: Table<OrderValue>;
  payments: Table<Payment>;
  letters: Table<Letter>;
  cartCount: number;
  catalog: CatalogBook;
  /** The keys in each index, in its order. */
  indexes: Record<"email" | "stock" | "state" | "paidAt" | "order", string[]>;
  /** The unpacked orders whose job the queue did not have, right after the snapshot. */
  ordersWithoutJob: string[];
  tallies: Table<number>;
  /** The numbers in each stream, right after the snapshot. */
  feed: Table<number[]>;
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

/** Without a catalog, the book is empty. */
export async function readCatalog(view: Snapshot, catalog?: Catalog): Promise<CatalogBook> {
  if (catalog === undefined) return { articles: new Map(), byTag: [], byBarcode: [], byPrice: [] };
  const articles = view.keyspace(catalog.articles);
  const byPrice = async () => {
    const { field, deployment } = catalog;
    try {
      const keys = field && (await keysOf(articles.index(field).entries()));
      return keys !== undefined && deployment === catalog.deployment ? keys : null;
    } catch (error) {
      if (!hasCode(error, "INDEX_NOT_READY")) throw error;
      return null;
    }
  };
  return allOf({
    articles: tableOf(articles.entries({ query: "get" })),
    byTag: keysOf(articles.index("tag").entries()),
    byBarcode: keysOf(articles.index("barcode").entries()),
    byPrice: byPrice(),
  });
}

/** Reads one snapshot, so the shop may be busy. */
export async function readBooks(shop: Shop): Promise<Books> {
  const all = [shop.accounts, shop.products, shop.orders, shop.carts, shop.payments, shop.letters];
  const catalog = shop.catalog ? [shop.catalog.articles] : [];
  const { feed } = shop;
  const books = await shop.kv.snapshot(
    [...all, ...catalog, ...(feed ? [feed.tallies] : [])],
    async (view) => {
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
        catalog: readCatalog(view, shop.catalog),
        tallies: feed
          ? tableOf(view.keyspace(feed.tallies).entries({ query: "count" }))
          : new Map<string, number>(),
        indexes: allOf({
          email: keysOf(accounts.index("email").entries()),
          stock: keysOf(products.index("stock").entries()),
          state: keysOf(orders.index("state").entries()),
          paidAt: keysOf(orders.index("paidAt").entries()),
          order: keysOf(payments.index("order").entries()),
        }),
      });
    },
  );
  const unpacked = [...books.orders].filter(
    ([, { steps, job }]) => !steps.includes("packed") && job !== null,
  );
  const jobs = await Promise.all(unpacked.map(([id, { job }]) => shop.packing.get(job ?? id)));
  const ordersWithoutJob = unpacked.filter((_, at) => jobs[at] === undefined).map(([id]) => id);
  return { ...books, ordersWithoutJob, feed: await readFeed(feed) };
}
