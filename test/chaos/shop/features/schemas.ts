/**
 * Input that the schemas must refuse, on each way in. The invariants on the stock and the orders
 * notice if it changes anything.
 */
import { RaftKVError } from "raft-kv";
import { anyOf, type Caller, type Feature } from "../feature.ts";
import { type OrderForm, PRODUCTS } from "../models.ts";
import { writeOnce } from "../writes.ts";

/** A write, given a new order's ID, and the code and the path of the issue that refuse it. */
type Mistake = readonly [(caller: Caller, id: string) => Promise<unknown>, string, string];

const FORM: OrderForm = { customer: "ada", product: "", quantity: 1, payWithinMs: null };

const MISTAKES: Record<string, Mistake> = {
  "a command": [
    ({ shop }) => shop.products.at(anyOf(PRODUCTS)).take("lots" as never),
    "INVALID_ARGUMENT",
    "",
  ],
  "a value": [
    ({ shop }, id) => shop.orders.at(id).place({ ...FORM, quantity: 0.5 }),
    "INVALID_VALUE",
    "quantity",
  ],
  "a transaction": [
    ({ shop: { kv, orders, products } }, id) =>
      kv.transaction(async (tx) => {
        await tx.at(orders, id).place(FORM);
        await tx.at(products, anyOf(PRODUCTS)).take(-1);
      }),
    "INVALID_ARGUMENT",
    "",
  ],
  "an atomic operation": [
    ({ shop: { kv, orders, products } }, id) =>
      kv
        .atomic()
        .command(products, anyOf(PRODUCTS), { take: 1 })
        .command(orders, id, { place: { ...FORM, customer: 7 as never } })
        .commit(),
    "INVALID_VALUE",
    "customer",
  ],
};

async function sendBadInput(caller: Caller): Promise<void> {
  for (const [name, [send, code, path]] of Object.entries(MISTAKES)) {
    const id = caller.newId("mistake");
    const error = await writeOnce(caller, id, () => send(caller, id)).catch((it: unknown) => it);
    if (!(error instanceof RaftKVError)) throw new Error(`bad input in ${name} gave ${error}`);
    if (error.code !== code || error.issues?.[0]?.path.join() !== path) throw error;
  }
}

export const schemas: Feature = {
  needsThisBuild: true,
  actions: { "send bad input": { pauseMs: 4_000, run: sendBadInput } },
};
