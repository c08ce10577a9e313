/** Change notifications and the lifetime of subscriptions. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import {
  ANY_HASH,
  BACKGROUND_INTERVAL_MS,
  WAIT_INTERVAL_MS_MAX,
} from "../../../../ts/base/limits.ts";
import { ChangeNotifications } from "../../../../ts/calls/read/wait-for.ts";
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

it("a lasting subscription to all keys outlasts a background wait's interval, then expires", async () => {
  const { told, interests } = start();
  for (const wait of [0, WAIT_INTERVAL_MS_MAX]) {
    interests.note(ANY_HASH, 1, true);
    await vi.advanceTimersByTimeAsync(BACKGROUND_INTERVAL_MS + 2 * wait);
    interests.changed(7);
    await vi.advanceTimersByTimeAsync(1);
    expect(told).toEqual([[1, [ANY_HASH]]]);
  }
});

it("a node that has missed notifications is told once it can be reached", async () => {
  let [isReachable, messages] = [false, 0];
  let deliver: (message: never, caller: never) => unknown;
  const call = async (_node: number, message: object) => {
    messages++;
    if (!isReachable) throw new Error("lost");
    return deliver(message as never, undefined as never);
  };
  const leader = new ChangeNotifications({ call, handle: () => {} }, 1);
  const handle = (_type: string, handler: typeof deliver) => {
    deliver = handler;
  };
  const wake = vi.fn();
  new ChangeNotifications({ call, handle }, 2).listen("jobs", 7, wake);
  for (let hash = 0; hash < 100; hash++) leader.notify(2, "jobs", [hash]);
  await vi.advanceTimersByTimeAsync(5_000);
  isReachable = true;
  await vi.advanceTimersByTimeAsync(5_000);
  expect([wake.mock.calls.length, messages, vi.getTimerCount()]).toEqual([1, 103, 0]);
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
