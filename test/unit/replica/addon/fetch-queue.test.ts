/** Polling and thread use while queries wait for evicted keys. */
import { setImmediate as turn } from "node:timers/promises";
import { afterEach, expect, it, vi } from "vitest";
import {
  FETCHED_PER_TURN_MIN,
  FETCHING_THREADS_MAX,
  FetchQueue,
} from "../../../../ts/replica/addon/fetch-queue.ts";

afterEach(() => void vi.restoreAllMocks());

/** Starts `count` fetches, one per group, none of which is readable yet. */
function startFetches(count: number) {
  const uptime = vi.spyOn(process, "uptime").mockReturnValue(1);
  const isAtHand = vi.fn((_group: number) => false);
  const threads: { resolve(): void; reject(error: unknown): void }[] = [];
  const awaitKey = () => new Promise<void>((resolve, reject) => threads.push({ resolve, reject }));
  const fetches = new FetchQueue({ isReadable: isAtHand, awaitKey });
  const come: unknown[] = [];
  for (let group = 0; group < count; group++) {
    fetches.fetch(group, Uint8Array.of(1)).then(
      () => come.push(group),
      (error: unknown) => come.push(error),
    );
  }
  /** Lets the polling period elapse. */
  const linger = async () => {
    await turn();
    uptime.mockReturnValue(process.uptime() + 1);
    await turn();
  };
  return { fetches, isAtHand, threads, come, linger };
}

it("uses no thread on a fast disk, and polls only the next key", async () => {
  const { isAtHand, threads, come } = startFetches(3);
  await turn();
  expect(isAtHand).toHaveBeenCalledTimes(1);
  isAtHand.mockReturnValue(true);
  await turn();
  expect([come, threads]).toEqual([[0, 1, 2], []]);
});

it("stops polling while all threads wait for a slow disk, then resolves the rest", async () => {
  const { isAtHand, threads, come, linger } = startFetches(20);
  await linger();
  isAtHand.mockClear().mockReturnValue(true);
  await turn();
  expect(isAtHand).not.toHaveBeenCalled();
  for (const { resolve } of threads) resolve();
  await expect.poll(() => come).toHaveLength(20);
  expect(threads).toHaveLength(FETCHING_THREADS_MAX);
});

it("reports a stuck disk while no thread returns", async () => {
  const { fetches, isAtHand, threads, linger } = startFetches(FETCHING_THREADS_MAX);
  await linger();
  await linger();
  expect(await fetches.fetch(0, Uint8Array.of(2))).toBe("stuck");
  threads[0]?.resolve();
  isAtHand.mockReturnValue(true);
  await turn();
  expect(await fetches.fetch(0, Uint8Array.of(2))).toBeUndefined();
});

it("does not block later keys on a slow one", async () => {
  const { isAtHand, come, linger } = startFetches(3);
  isAtHand.mockImplementation((group) => group !== 0);
  await linger();
  expect(come).toEqual([1, 2]);
});

it("fetches all keys on threads if non-blocking reads never succeed", async () => {
  const { threads, come, linger } = startFetches(100);
  for (let round = 0; round < 100; round++) {
    await linger();
    expect(threads.length).toBeLessThanOrEqual(FETCHING_THREADS_MAX);
    for (const { resolve } of threads.splice(0)) resolve();
  }
  expect(come).toHaveLength(100);
});

it("spreads completions over several turns, in proportion to the queue length", async () => {
  const { isAtHand, come } = startFetches(1000);
  isAtHand.mockReturnValue(true);
  await turn();
  expect(come.length).toBeGreaterThan(FETCHED_PER_TURN_MIN);
  expect(come.length).toBeLessThan(500);
  await expect.poll(() => come).toHaveLength(1000);
});

it("rejects every fetch on failure", async () => {
  const { isAtHand, threads, come, linger } = startFetches(FETCHING_THREADS_MAX + 2);
  await linger();
  const closed = new Error("closed");
  isAtHand.mockImplementation(() => {
    throw closed;
  });
  for (const { reject } of threads) reject(closed);
  await expect.poll(() => come).toEqual(new Array(FETCHING_THREADS_MAX + 2).fill(closed));
});
