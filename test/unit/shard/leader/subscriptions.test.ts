/** Change notifications and the lifetime of subscriptions. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { WAIT_INTERVAL_MS_MAX } from "../../../../ts/base/limits.ts";
import { Subscriptions, WAITED_KEYS_MAX } from "../../../../ts/shard/leader/read/subscriptions.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function start() {
  const told: [node: number, hashes: readonly number[]][] = [];
  return { told, interests: new Subscriptions((node, hashes) => told.push([node, hashes])) };
}

it("each node is notified once per key, with one message per tick", async () => {
  const { told, interests } = start();
  for (const hash of [10, 10, 11, 12]) interests.note(hash, 1);
  interests.note(11, 2);
  for (const hash of [10, 11, 11, 13]) interests.changed(hash);
  await vi.advanceTimersByTimeAsync(0);
  expect(told).toEqual([
    [1, [10, 11]],
    [2, [11]],
  ]);
});

it("a subscription outlasts the longest polling interval, then expires", async () => {
  const { told, interests } = start();
  for (const hash of [10, 11, 12]) interests.note(hash, 1);
  await vi.advanceTimersByTimeAsync(2 * WAIT_INTERVAL_MS_MAX - 1);
  for (const hash of [11, 12]) interests.note(hash, 1);
  await vi.advanceTimersByTimeAsync(WAIT_INTERVAL_MS_MAX);
  for (const hash of [10, 11]) interests.changed(hash);
  await vi.advanceTimersByTimeAsync(1);
  expect([told, vi.getTimerCount()]).toEqual([[[1, [11]]], 0]);
});

it("the number of subscribed keys is limited", async () => {
  const { told, interests } = start();
  for (let hash = 0; hash <= WAITED_KEYS_MAX; hash++) interests.note(hash, 1);
  interests.notifyAll();
  await vi.advanceTimersByTimeAsync(0);
  expect([told[0]?.[1].length, vi.getTimerCount()]).toEqual([WAITED_KEYS_MAX, 0]);
});

it("a departed subscriber expires while another keeps waiting for the key", async () => {
  const { told, interests } = start();
  interests.note(10, 1);
  for (let round = 0; round < 2; round++) {
    interests.note(10, 2);
    await vi.advanceTimersByTimeAsync(WAIT_INTERVAL_MS_MAX);
  }
  interests.changed(10);
  await vi.advanceTimersByTimeAsync(0);
  expect(told).toEqual([[2, [10]]]);
});
