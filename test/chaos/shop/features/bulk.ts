/** A delivery is a bulk command on the products of one category. */
import { anyOf, type Caller, type Feature, repeated } from "../feature.ts";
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

export const bulk: Feature = {
  actions: { "deliver a category": { pauseMs: 2_000, run: deliver } },
  always: {
    *"a bulk command changes each selected key"({ products }, journal) {
      for (const { id, category, changed } of journal.all("delivered")) {
        const selected = productsOf(category).map(String);
        if (changed !== selected.length) yield `${id} counted ${changed} keys`;
        for (const key of selected)
          if (!products.get(key)?.deliveries.includes(id)) yield `${key} lacks ${id}`;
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
