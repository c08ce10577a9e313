/** The accounting of a node's budget for idempotency keys, in virtual time. */
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { IdBudget, type IdBudgetPorts } from "../../../ts/node/core/id-budget.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../../ts/shard/protocol/transaction-record.ts";

const MIB = 2 ** 20;
const MINUTE = 60_000;

type Usage = NonNullable<ReturnType<IdBudgetPorts["usage"]>>;

/** A node with a budget of 16 MiB. Group 0 holds the ids of transactions. */
function nodeWith(replicas: number, idBytes = 0) {
  const empty = { status: "serving", keys: 0, bytes: 0, receivedIdBytes: 0 } as const;
  const shards: Usage[] = Array.from({ length: replicas }, () => {
    return { ...empty, idBytes, needsIdClock: false };
  });
  const usage = vi.fn((group: number) => shards[group] ?? null);
  const call = vi.fn(() => Promise.reject(new Error("this node does not know the call")));
  const budget = new IdBudget({
    node: 1,
    bytesMax: 16 * MIB,
    isDiskless: false,
    calls: { handle: () => undefined, call },
    storedGroups: () => shards.keys(),
    usage,
    keyspaceOf: (group) => (group === 0 ? TRANSACTION_IDS_KEYSPACE : "orders"),
    votersOf: () => [1, 2],
    nameOf: (node) => `node-${node}`,
  });
  const usedAfter = (milliseconds: number) => {
    vi.advanceTimersByTime(milliseconds);
    return budget.used();
  };
  return { budget, shards, usage, call, usedAfter };
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
});

test("the ids that idle shards retain stop counting after ten minutes", () => {
  const { budget, shards, usedAfter } = nodeWith(16);
  expect(usedAfter(0)).toBe(0);
  for (const shard of shards) Object.assign(shard, { idBytes: MIB });
  expect(usedAfter(1_000)).toBe(1);
  expect(usedAfter(10 * MINUTE)).toBe(1);
  expect(budget.refusal(1)?.message).toMatch(/node-1 have used its budget of 16 MiB/);
  for (const shard of shards) Object.assign(shard, { idBytes: 1.25 * MIB });
  expect(usedAfter(MINUTE)).toBe(0.25);
  expect(budget.refusal(1)).toBeNull();
});

test("they do not lock a restarted node out, but ids that have yet to expire count", () => {
  const { shards, usedAfter } = nodeWith(16, 4 * MIB);
  Object.assign(shards[1]!, { idBytes: 8 * MIB, needsIdClock: true });
  expect(usedAfter(0)).toBe(0.5);
  expect(usedAfter(60 * MINUTE)).toBe(0.25);
});

test("ids in a transfer count once, and those of transactions without their part on disk", () => {
  const { shards, usedAfter } = nodeWith(3);
  Object.assign(shards[0]!, { keys: MIB / 4, bytes: 500 * MIB });
  Object.assign(shards[1]!, { status: "copying", idBytes: 8 * MIB, needsIdClock: true });
  Object.assign(shards[2]!, { status: "awaiting", idBytes: 4 * MIB, receivedIdBytes: 4 * MIB });
  expect(usedAfter(0)).toBe(0.75);
});

test("a new id reads no replica and asks no follower, and a follower of 0.5.0 has room", async () => {
  const { budget, usage, call } = nodeWith(1_000);
  let admitted = 0;
  for (; budget.refusal(1) === null; admitted++) {
    budget.spend(1, 1024);
    await undefined;
  }
  expect(admitted).toBe(16 * 1024);
  expect([usage.mock.calls.length, call.mock.calls.length]).toEqual([1_000, 1]);
  await vi.advanceTimersByTimeAsync(MINUTE);
  expect([call.mock.calls.length, vi.getTimerCount()]).toEqual([1, 0]);
});
