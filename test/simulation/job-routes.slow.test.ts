/** The simulation's queues get the jobs of transactions by every route. */
import { expect, test, vi } from "vitest";
import { TransactionJobs } from "../../ts/parts/queue/transaction-jobs.ts";
import { simulate } from "./simulation.ts";

test("the jobs of a simulated backlog take every route", async () => {
  using dispatches = vi.spyOn(TransactionJobs.prototype, "dispatch");
  await simulate(1, { duration: 4_000, tasks: ["backlog"], callersPerNode: 0 });
  const routes = new Set(dispatches.mock.calls.map(([route]) => route));
  expect(routes).toEqual(new Set(["head", "inbox", "behind"]));
});
