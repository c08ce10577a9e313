/** Every process reads accounts often enough for a read lease. No answer may be outdated. */
import { setTimeout as sleep } from "node:timers/promises";
import { followerReadsOf } from "../../../integration/node/support/metrics.ts";
import { type Caller, EVERYWHERE, type Feature } from "../feature.ts";
import { CUSTOMERS } from "../models.ts";

declare module "../journal.ts" {
  interface Events {
    /** The last of a round's reads with this result, which is the most likely to be outdated. */
    counted: { customer: string; count: number; startedAt: number };
  }
}

const LOCAL = "answer a read under a lease";
const READS = 20;
const PAUSE_MS = 30;

/** Reads do not wait for each other, or a slow leader would keep their rate too low for a lease. */
async function readOften({ shop, journal, now }: Caller, customer: string): Promise<void> {
  const latestStart = new Map<number, number>();
  const reads = Array.from({ length: READS }, async (_, at) => {
    await sleep(at * PAUSE_MS);
    const startedAt = now();
    const count = (await shop.accounts.at(customer).depositCount()) ?? 0;
    latestStart.set(count, Math.max(startedAt, latestStart.get(count) ?? startedAt));
  });
  await Promise.allSettled(reads);
  for (const [count, startedAt] of latestStart)
    journal.record("counted", { customer, count, startedAt });
  await Promise.all(reads);
}

async function readAccounts(caller: Caller): Promise<void> {
  await Promise.all(CUSTOMERS.map((customer) => readOften(caller, customer)));
  if (!caller.hasReached(LOCAL) && followerReadsOf(await caller.metrics(), "accounts").local)
    caller.reach(LOCAL);
}

export const localReads: Feature = {
  actions: { "read the accounts": { pauseMs: 0, run: readAccounts } },
  milestones: { [LOCAL]: EVERYWHERE },
  always: {
    *"a read sees every acknowledged write"(_books, journal) {
      const deposits = Map.groupBy(journal.all("deposited"), (it) => `${it.customer} ${it.count}`);
      for (const { customer, count, startedAt } of journal.all("counted")) {
        const missed = deposits.get(`${customer} ${count + 1}`)?.find(({ at }) => at < startedAt);
        if (missed !== undefined) yield `a read of ${customer} missed ${missed.id}`;
      }
    },
  },
};
