/** Every process packs orders, from the jobs that checkouts add. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { type Caller, chance, EVERYWHERE, type Feature } from "../feature.ts";

declare module "../journal.ts" {
  interface Events {
    jobWithoutOrder: { id: string };
  }
}

/** Long enough that no worker can take all jobs. */
const PACKING_MS_MAX = 300;
const POSTPONED_SHARE = 0.1;
const POSTPONED_MS = 100;

async function pack({ shop, journal, reach }: Caller, signal: AbortSignal): Promise<void> {
  const worker = shop.packing.work(async ({ data: id, postpone }) => {
    // An attempt that fails would count towards the job's death, which long faults could cause.
    const exists = await shop.orders
      .at(id)
      .pack()
      .catch(() => undefined);
    if (exists === false) journal.record("jobWithoutOrder", { id });
    await sleep(Math.random() * PACKING_MS_MAX);
    if (exists === undefined || chance(POSTPONED_SHARE)) return postpone(POSTPONED_MS);
    return reach("run a job");
  });
  if (!signal.aborted) await once(signal, "abort");
  await worker.close();
}

export const jobs: Feature = {
  services: { "pack orders": pack },
  milestones: { "run a job": EVERYWHERE },
  always: {
    "every order has its job": ({ ordersWithoutJob }) => ordersWithoutJob,
    "every job has its order": (_books, journal) =>
      journal.ever("jobWithoutOrder").map(({ id }) => id),
  },
  eventually: {
    *"every job runs"({ orders }) {
      for (const [id, { steps }] of orders) if (!steps.includes("packed")) yield id;
    },
  },
};
