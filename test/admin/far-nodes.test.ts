/** Nodes that are set for several regions give a majority the time that it takes there. */
import { afterEach, expect, test, vi } from "vitest";
import { NodeReports, type ReportsContext } from "../../ts/admin/reports.ts";

afterEach(() => void vi.useRealTimers());

/** What a node says that it leads, where a majority confirms that after so many milliseconds. */
async function leads(electionTimeout: number, confirmedAfter: number) {
  vi.useFakeTimers();
  const confirmed = () => new Promise((resolve) => setTimeout(resolve, confirmedAfter));
  const reports = new NodeReports({
    node: 1,
    electionTimeout,
    host: { replica: () => ({ leading: true, confirmed }) },
    problems: () => [],
    engine: { statistics: () => ({}), damaged: () => null },
    calls: { handle: () => undefined },
    storedGroups: () => [7],
    requestsInFlight: () => 0,
    hookCallsWaiting: () => new Map(),
    cacheHits: () => null,
  } as unknown as ReportsContext);
  const asking = reports.reports([1]);
  await vi.runAllTimersAsync();
  return (await asking).get(1)?.leads;
}

test("a leader whose majority is two round trips of 300 ms away counts as one", async () => {
  expect(await leads(3_000, 600)).toEqual([7]);
});

test("a leader without a majority is not waited for longer than whoever asks waits", async () => {
  expect(await leads(1_000, 600)).toEqual([]);
  expect(await leads(60_000, 2_000)).toEqual([]);
});
