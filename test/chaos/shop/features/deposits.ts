/** Deposits are plain commands, with and without an idempotency key. */
import type { CommandOptions } from "raft-kv";
import { anyOf, type Caller, chance, EVERYWHERE, type Feature } from "../feature.ts";
import { CUSTOMERS } from "../models.ts";
import { writeOnce, writeWithId } from "../writes.ts";

declare module "../journal.ts" {
  interface Events {
    /** `count` is the account's number of deposits with this one, and `at` when that was known. */
    deposited: { id: string; customer: string; count: number; at: number };
  }
}

async function deposit(caller: Caller): Promise<void> {
  const id = caller.newId("deposit");
  const customer = anyOf(CUSTOMERS);
  const send = async (options: CommandOptions = {}) => {
    const count = await caller.shop.accounts.at(customer).deposit(id, options);
    caller.journal.record("deposited", { id, customer, count, at: caller.now() });
    return count;
  };
  await (chance(0.5) ? writeWithId : writeOnce)(caller, id, send);
}

export const deposits: Feature = {
  actions: { deposit: { pauseMs: 400, run: deposit } },
  milestones: { "repeat the ID of a deposit": EVERYWHERE },
  appliedIds: ({ accounts }) => accounts.values().flatMap((account) => account.deposits),
  always: {
    *"deposits keep their order"({ accounts }, journal) {
      for (const { id, customer, count } of journal.all("deposited")) {
        const found = accounts.get(customer)?.deposits[count - 1];
        if (found !== id) yield `deposit ${count} of ${customer} is ${found}, not ${id}`;
      }
    },
  },
};
