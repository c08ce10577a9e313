/** A delivery is a bulk command on the products of one category. */
import type { ReadonlyBooks } from "../books.ts";
import { anyOf, type Caller, type Feature, type Invariant, repeated } from "../feature.ts";
import { PRODUCTS } from "../models.ts";

declare module "../journal.ts" {
  interface Events {
    delivered: { id: string; category: string; changed: number };
  }
}

const productsOf = (category: string) => PRODUCTS.filter(([own]) => own === category);

async function deliver({ shop, journal, newId }: Caller): Promise<void> {
  const [category] = anyOf(PRODUCTS);
  const id = newId(category);
  await Promise.all(productsOf(category).map((key) => shop.products.at(key).create()));
  const changed = await shop.products.commandOnAllKeys({ deliver: id }, { prefix: [category] });
  journal.record("delivered", { id, category, changed });
}

function* missing({ products }: ReadonlyBooks, category: string, id: string) {
  for (const key of productsOf(category).map(String))
    if (!products.get(key)?.deliveries.includes(id)) yield `${key} lacks ${id}`;
}

/** The invariant of an export with one category as its prefix. */
export function onlyCategory(category: string): Invariant {
  return function* (books, journal) {
    for (const key of books.products.keys()) if (key.split(",")[0] !== category) yield key;
    for (const it of journal.all("delivered"))
      if (it.category === category) yield* missing(books, category, it.id);
  };
}

export const bulk: Feature = {
  actions: { "deliver a category": { pauseMs: 2_000, run: deliver } },
  always: {
    *"a bulk command changes each selected key"(books, journal) {
      for (const { id, category, changed } of journal.all("delivered")) {
        if (changed !== productsOf(category).length) yield `${id} counted ${changed} keys`;
        yield* missing(books, category, id);
      }
    },
    *"a bulk command changes no key twice, and no other key"({ products }) {
      for (const [key, { deliveries }] of products) {
        const foreign = deliveries.filter((id) => id.split("-")[0] !== key.split(",")[0]);
        for (const id of [...repeated(deliveries), ...foreign]) yield `${key} has ${id}`;
      }
    },
  },
};
