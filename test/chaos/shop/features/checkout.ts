/** A checkout takes stock, places an order and adds a job, in one transaction with an ID. */
import type { TransactionOptions } from "raft-kv";
import { anyOf, type Caller, chance, EVERYWHERE, type Feature, sum } from "../feature.ts";
import { CUSTOMERS, DELIVERY_PIECES, OPENING_STOCK, PRODUCTS } from "../models.ts";
import { writeWithId } from "../writes.ts";

const PAY_WITHIN_MS = 800;
const CUSTOM_ID_SHARE = 0.4;
/** Longer than a run and any jump of a clock, so that the queue still has every job. */
const KEEP_JOB_MS = 30 * 24 * 3_600_000;

async function checkOut(caller: Caller, form: "callback" | "atomic"): Promise<void> {
  const { kv, products, orders, packing } = caller.shop;
  const id = caller.newId("purchase");
  const product = anyOf(PRODUCTS);
  const quantity = chance(0.15) ? OPENING_STOCK * 10 : anyOf([1, 2, 3]);
  const payWithinMs = chance(0.5) ? PAY_WITHIN_MS : null;
  const place = { customer: anyOf(CUSTOMERS), product: String(product), quantity, payWithinMs };
  // A job with a custom ID goes through the inbox, and most others straight to the queue's head.
  const isCustom = chance(CUSTOM_ID_SHARE);
  const job = () => packing.addCommand(id, { ...(isCustom && { id }), keepResult: KEEP_JOB_MS });
  const ways = {
    // The step that can be refused is last, so that a refusal has something to undo.
    callback: (options: TransactionOptions) =>
      kv.transaction(async (tx) => {
        await tx.command(orders, id, { place: { ...place, job: await tx.command(...job()) } });
        return tx.command(products, product, { take: quantity });
      }, options),
    atomic: (options: TransactionOptions) =>
      kv
        .atomic()
        // A repeat must have the same arguments, but generates another ID.
        .command(orders, id, { place: isCustom ? place : { ...place, job: null } })
        .command(...job())
        .command(products, product, { take: quantity })
        .commit(options),
  };
  const isPlaced = await writeWithId(caller, id, ways[form]);
  if (isPlaced) caller.placed.push(id);
  caller.reach(isPlaced ? `commit a checkout as ${form}` : "refuse a checkout");
}

export const checkout: Feature = {
  actions: {
    "check out in a callback": { pauseMs: 700, run: (caller) => checkOut(caller, "callback") },
    "check out with atomic": { pauseMs: 700, run: (caller) => checkOut(caller, "atomic") },
  },
  milestones: {
    "commit a checkout as callback": EVERYWHERE,
    "commit a checkout as atomic": EVERYWHERE,
    "refuse a checkout": EVERYWHERE,
    "repeat the ID of a purchase": EVERYWHERE,
  },
  appliedIds: ({ orders }) =>
    [...orders].flatMap(([id, { steps }]) => steps.filter((it) => it === "placed").map(() => id)),
  always: {
    *"the stock adds up"({ products, orders }) {
      const byProduct = Map.groupBy(orders.values(), ({ product }) => product);
      for (const key of PRODUCTS.map(String)) {
        const { stock, deliveries } = products.get(key) ?? { stock: OPENING_STOCK, deliveries: [] };
        const sold = sum((byProduct.get(key) ?? []).map(({ quantity }) => quantity));
        const expected = OPENING_STOCK + deliveries.length * DELIVERY_PIECES - sold;
        if (stock !== expected) yield `${key} has ${stock} pieces, not ${expected}`;
      }
    },
  },
};
