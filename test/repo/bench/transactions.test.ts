/** The transaction benchmark's load generator and balance check. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { sharedNow } from "../../../bench/headline/closed-loop.ts";
import {
  ACCOUNT_NAMES,
  type Bank,
  checkBalances,
  OPENING_BALANCE,
} from "../../../bench/transactions/bank.ts";
import { Tellers } from "../../../bench/transactions/tellers.ts";

type Fault = "none" | "abandons" | "loses" | "repeats" | "tears";

/** Runs transfers on a bank whose third call has the fault. */
async function run(fault: Fault) {
  const accounts = new Map(ACCOUNT_NAMES.map((name) => [name, OPENING_BALANCE]));
  const add = (name: string, amount: number) => accounts.set(name, accounts.get(name)! + amount);
  const window = { from: sharedNow(), to: Infinity };
  let calls = 0;
  const bank: Bank = {
    fill: async () => {},
    balances: async () => [...accounts.values()],
    teller: async () => async (from, to, amount) => {
      await nextTurn();
      if (++calls === 100) window.to = sharedNow();
      const now = calls === 3 ? fault : "none";
      const times = { none: 1, abandons: 0, loses: 0, repeats: 2, tears: 1 }[now];
      add(from, -amount * times);
      if (now !== "tears") add(to, amount * times);
      return now !== "abandons";
    },
  };
  const tellers = new Tellers(bank);
  const sample = await tellers.run({ method: "atomic", pairs: "hot", callers: 4, window });
  checkBalances(await bank.balances(), [tellers.ledger]);
  return sample;
}

test("an abandoned transfer is reported, and does not count as throughput", async () => {
  const { counts, abandoned } = await run("abandons");
  expect([counts.length, counts.reduce((sum, it) => sum + it), abandoned]).toEqual([4, 98, 1]);
});

test.each(["loses", "repeats", "tears"] as const)("a bank that %s a transfer fails", (fault) =>
  expect(run(fault)).rejects.toThrow("its transfers add up to"),
);
