/** Node reports allow for the quorum latency of multi-region clusters. */
import { afterEach, expect, test, vi } from "vitest";
import { NodeReports, type ReportsContext } from "../../../ts/admin/reports/reports.ts";
import { ClientRegistry } from "../../../ts/admin/traffic/registry.ts";

afterEach(() => void vi.useRealTimers());

/** The groups that a node reports leading if a quorum confirms after `confirmedAfter` ms. */
async function leads(electionTimeout: number, confirmedAfter: number) {
  vi.useFakeTimers();
  const confirmed = () => new Promise((resolve) => setTimeout(resolve, confirmedAfter));
  const reports = new NodeReports({
    node: 1,
    electionTimeout,
    host: { replica: () => ({ leading: true, confirmed }) },
    problems: () => [],
    engine: {
      statistics: () => ({}),
      damaged: () => null,
      shardInfo: () => null,
      snapshotProgress: () => [],
    },
    calls: { handle: () => undefined },
    storedGroups: () => [7],
    requestsInFlight: () => 0,
    hookCallsWaiting: () => new Map(),
    clients: new ClientRegistry({ handle: () => undefined, onClientGone: () => () => undefined }),
    callCounts: () => ({}),
    cacheHits: () => null,
    transactions: () => ({ oldestLockMs: 0 }),
  } as unknown as ReportsContext);
  const asking = reports.reports([1]);
  await vi.runAllTimersAsync();
  return (await asking).get(1)?.leads;
}

test("reports a leader whose quorum is two 300 ms round trips away", async () => {
  expect(await leads(3_000, 600)).toEqual([7]);
});

test("stops waiting for a leader without a quorum before the RPC times out", async () => {
  expect(await leads(1_000, 600)).toEqual([]);
  expect(await leads(60_000, 2_000)).toEqual([]);
});
