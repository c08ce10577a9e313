/**
 * A user's ordinary mistakes. Such a call may fail, but must change nothing. The invariants on
 * deposits and balances notice if it does.
 */
import { anyOf, type Caller, EVERYWHERE, type Feature, hasCode, isRefusal } from "../feature.ts";
import { CUSTOMERS } from "../models.ts";

declare module "../journal.ts" {
  interface Events {
    /** How many orders an index range selected, and how many a scan of the same snapshot did. */
    paidSince: { counted: number; scanned: number };
  }
}

function ignoreModuleFailure(error: unknown): void {
  if (!hasCode(error, "COMMAND_FAILED", "QUERY_FAILED")) throw error;
}

function sortInQuery({ shop }: Caller): Promise<unknown> {
  return shop.accounts.at(anyOf(CUSTOMERS)).sortedDeposits().catch(ignoreModuleFailure);
}

async function throwAfterChange({ shop }: Caller): Promise<void> {
  try {
    await shop.accounts.at(anyOf(CUSTOMERS)).overdraw();
  } catch (error) {
    if (!isRefusal(error)) throw error;
  }
}

/** The calls are sent together, so that they run on the same object. */
async function shareDefault({ shop }: Caller): Promise<void> {
  const account = shop.accounts.at(anyOf(CUSTOMERS));
  const calls = [account.resetAddress(), account.moveHome(), account.get()];
  await Promise.all(calls.map((call) => call.catch(ignoreModuleFailure)));
  await shop.accounts.at(anyOf(CUSTOMERS)).resetAddress().catch(ignoreModuleFailure);
}

async function countPaid({ shop, journal, reach }: Caller): Promise<void> {
  const [counted, times] = await shop.kv.snapshot([shop.orders], async (view) => {
    const orders = view.keyspace(shop.orders);
    const all = await Array.fromAsync(orders.entries({ query: "get" }), (it) => it.value.paidAt);
    return [await orders.index("paidAt").count({ start: [0] }), all] as const;
  });
  const scanned = times.filter((time) => time !== null).length;
  journal.record("paidSince", { counted, scanned });
  if (scanned > 0 && scanned < times.length) reach("count a range beside nulls");
}

export const slips: Feature = {
  needsThisBuild: true,
  actions: {
    "sort a value in a query": { pauseMs: 500, run: sortInQuery },
    "throw after changing a value": { pauseMs: 1_000, run: throwAfterChange },
    "share a default object": { pauseMs: 1_500, run: shareDefault },
    "count an open-ended range": { pauseMs: 4_000, run: countPaid },
  },
  milestones: { "count a range beside nulls": EVERYWHERE },
  always: {
    *"keys share no object"({ accounts }) {
      for (const [name, { address }] of accounts)
        if (address?.street && address.street !== `${name} street`)
          yield `${name} lives in ${address.street}`;
    },
    *"an open-ended range leaves out null"(_books, journal) {
      for (const { counted, scanned } of journal.all("paidSince"))
        if (counted !== scanned) yield `${counted} orders were counted, and ${scanned} are paid`;
    },
  },
};
