/** The order in which contending transactions get their keys. */
import { expect, it } from "vitest";
import { AttemptHistory } from "../../../../ts/calls/transactions/batch-commit.ts";
import { CallOrder } from "../../../../ts/calls/transactions/call-order.ts";
import { CallbackLocks } from "../../../../ts/calls/transactions/callback-locks.ts";
import { inServingOrder } from "../../../../ts/calls/transactions/key-batcher.ts";
import { PlannedKey } from "../../../../ts/calls/transactions/plan.ts";
import { TimeLimit } from "../../../../ts/calls/transactions/time-limit.ts";

const keyOf = (name: string) => new PlannedKey({ name: "bank", number: 1, rank: 0 }, name, 0, 1);
const [a, b, c] = [keyOf("a"), keyOf("b"), keyOf("c")];

it("the oldest transactions go first, unless they are about to time out", () => {
  let now = 0;
  const member = (name: string, since: number, timeoutMs: number) => {
    now = since;
    const history = new AttemptHistory(new TimeLimit({ now: () => now }, timeoutMs, undefined));
    return { name, history, keys: [], batchMax: 1, isWithdrawn: name === "gone" };
  };
  const members = [
    member("ending", 0, 10_000),
    member("old", 3_000, 10_000),
    member("gone", 5_000, 10_000),
    member("brief", 8_990, 100),
    member("young", 8_995, 10_000),
  ].reverse();
  now = 9_000;
  const order = inServingOrder(members).map(({ name }) => name);
  expect(order).toEqual(["old", "brief", "young", "ending"]);
});

it("no transaction goes before its predecessor, even if that started later or is ending", () => {
  let now = 0;
  const order = new CallOrder((command) => command);
  const tickets = ["a", "a", "a", "b"].map((key) => order.enter([{ keyspace: "bank", key }]));
  const members = [3, 2, 1, 0].map((at) => {
    const limit = new TimeLimit({ now: () => now }, at === 1 ? 100 : 10_000, undefined);
    const history = new AttemptHistory(limit, tickets[at]);
    return { at, history, keys: [], batchMax: 1, isWithdrawn: false };
  });
  now = 90;
  expect(inServingOrder(members).map(({ at }) => at)).toEqual([0, 3, 1, 2]);
});

it("a callback on free keys passes one that waits", async () => {
  const locks = new CallbackLocks<number>();
  const granted: number[] = [];
  const requests = [[a], [a, b], [b, c]].map((keys, at) =>
    locks.acquire(at, keys).then(() => granted.push(at)),
  );
  await requests[2];
  locks.release(0);
  await Promise.resolve();
  expect(granted).toEqual([0, 2]);
  locks.release(2);
  await requests[1];
});

it("of two callbacks that want each other's key, only one waits", async () => {
  const locks = new CallbackLocks<number>();
  await Promise.all([locks.acquire(0, [a]), locks.acquire(1, [b])]);
  const waiting = locks.acquireFurther(0, b);
  expect([waiting, locks.acquireFurther(1, a)]).toEqual([expect.any(Promise), undefined]);
  locks.release(1);
  await waiting;
});
