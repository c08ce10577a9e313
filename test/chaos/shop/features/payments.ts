/** A payment changes an order, two accounts and a store, in one transaction with an ID. */
import type { TransactionOptions } from "raft-kv";
import { anyOf, type Caller, EVERYWHERE, type Feature, sum } from "../feature.ts";
import { CUSTOMERS, DEPOSIT_CENTS, OPENING_CENTS, PRICE_CENTS, TILL } from "../models.ts";
import { writeWithId } from "../writes.ts";

/** Any process may pay any open order, so payments race with each other and with alarms. */
async function pay(caller: Caller): Promise<void> {
  const { kv, accounts, orders, payments } = caller.shop;
  const customer = anyOf(CUSTOMERS);
  const { entries } = await orders.index("state").list({ prefix: [customer, "open"], limit: 5 });
  if (entries.length === 0) return;
  const order = anyOf(entries).key;
  const id = caller.newId("payment");
  const send = (options: TransactionOptions) =>
    kv.transaction(async (tx) => {
      const cents = PRICE_CENTS * ((await tx.query(orders, order, "get"))?.quantity ?? 0);
      await Promise.all([
        tx.command(orders, order, "pay"),
        tx.command(accounts, customer, { add: -cents }),
        payments.in(tx).set(id, { order, customer, cents }),
      ]);
      tx.defer(accounts, TILL, { add: cents });
      return cents;
    }, options);
  if (await writeWithId(caller, id, send)) caller.reach("commit a payment");
}

export const payments: Feature = {
  actions: { "pay an order": { pauseMs: 600, run: pay } },
  milestones: { "commit a payment": EVERYWHERE, "repeat the ID of a payment": EVERYWHERE },
  appliedIds: (books) => books.payments.keys(),
  always: {
    *"every payment has its order"({ payments, orders }) {
      for (const [id, payment] of payments) {
        const order = orders.get(payment.order);
        const isMatch = order?.state === "paid" && order.quantity * PRICE_CENTS === payment.cents;
        if (!isMatch) yield `${id} of ${payment.cents} cents is for ${JSON.stringify(order)}`;
      }
    },
    *"every paid order has its payment"({ payments, orders }) {
      const paid = new Set(payments.values().map(({ order }) => order));
      for (const [id, { state }] of orders) if (state === "paid" && !paid.has(id)) yield id;
    },
    // Unlike the next one, this can be checked on an export of the accounts.
    *"payments only move money"({ accounts }) {
      const gains = accounts
        .values()
        .map(({ cents, deposits }) => cents - OPENING_CENTS - deposits.length * DEPOSIT_CENTS);
      const gain = sum(gains);
      if (gain !== 0) yield `the accounts have gained ${gain} cents`;
    },
    *"the balances add up"({ payments, accounts }) {
      const all = [...payments.values()];
      for (const name of [...CUSTOMERS, TILL]) {
        const { cents, deposits } = accounts.get(name) ?? { cents: OPENING_CENTS, deposits: [] };
        const spent = sum(all.filter((it) => it.customer === name).map((it) => it.cents));
        const earned = name === TILL ? sum(all.map((it) => it.cents)) : 0;
        const expected = OPENING_CENTS + deposits.length * DEPOSIT_CENTS + earned - spent;
        if (cents !== expected) yield `${name} has ${cents} cents, not ${expected}`;
      }
    },
  },
};
