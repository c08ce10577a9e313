import { afterEach, beforeEach, expect, test, vi } from "vitest";
import {
  CHECK_MS_MAX,
  CheckWindow,
  PROBES_MAX,
} from "../../../../ts/shard/leader/unique/check-window.ts";

const SHARDS = 64;

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** A full window, at which the given senders wait. */
function windowWith(senders: string) {
  const window = new CheckWindow(() => SHARDS);
  for (let at = 0; at < PROBES_MAX / SHARDS; at++) expect(window.enter("first")).toBe(true);
  const events: string[] = [];
  for (const [at, sender] of [...senders].entries()) {
    const entering = window.enter(sender) as Promise<boolean>;
    void entering.then((isAdmitted) => events.push(isAdmitted ? `${sender}${at}` : "refused"));
  }
  const leaveAfter = async (milliseconds: number, isDecided: boolean) => {
    vi.advanceTimersByTime(milliseconds);
    window.leave(isDecided);
    await Promise.resolve();
  };
  return { events, leaveAfter };
}

test("senders take turns, for as long as checks are decided", async () => {
  const { events, leaveAfter } = windowWith("aaaabb");
  for (let left = 0; left < 6; left++) {
    expect(events).toHaveLength(left);
    await leaveAfter(CHECK_MS_MAX, true);
  }
  expect(events).toEqual(["a0", "b4", "a1", "b5", "a2", "a3"]);
});

test("all waiting checks fail once none has been decided for the time of a check", async () => {
  const { events, leaveAfter } = windowWith("aaab");
  await leaveAfter(CHECK_MS_MAX / 2, false);
  await leaveAfter(CHECK_MS_MAX / 2, false);
  expect(events).toEqual(["a0", "refused", "refused", "refused"]);
});
