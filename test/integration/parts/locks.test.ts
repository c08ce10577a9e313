/** Locks of several processes. */
import { expect, it, onTestFinished, vi } from "vitest";
import { RaftKVError } from "../../../ts/index.ts";
import { type Lock, Locks, openLocks, openPart } from "../../../ts/parts/index.ts";
import { Lock as HeldLock } from "../../../ts/parts/lock/lock.ts";
import { lockModule } from "../../../ts/parts/lock/module.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { startCluster } from "../node/support/cluster.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

it("provides mutual exclusion, rising tokens and takeover after a shutdown", async () => {
  const { nodes } = await startCluster(3, {});
  const all: Locks[] = [];
  for (const { kv } of nodes) {
    await kv.init();
    all.push(await openLocks("locks", { kv, lease: 1_000 }));
  }
  let inside = 0;
  const tokens: number[] = [];
  const work = async ({ token }: Lock) => {
    expect(++inside).toBe(1);
    tokens.push(token);
    await sleep(1);
    inside--;
  };
  await Promise.all([...all, ...all, ...all, ...all].map((locks) => locks.run("till", work)));
  expect(tokens).toHaveLength(12);
  expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));

  const [first, second, third] = all as [Locks, Locks, Locks];
  const lost = await third.acquire("till");
  const waiting = third.acquire("till").catch((error) => error.code);
  expect(await first.tryAcquire("till")).toBeNull();
  const next = second.acquire("till");
  await nodes[2]?.close();
  const lock = await next;
  expect(lost.signal.aborted).toBe(true);
  expect(lock.token).toBeGreaterThan(lost.token);
  expect(["CLOSED", "NOT_ACTIVE"]).toContain(await waiting);
  await lost.release();
  await lock.release();
});

it("aborts a partitioned holder before another process acquires the lock", async () => {
  await using cluster = await createTestCluster({
    nodes: 3,
    start: ({ kv }) => openLocks("locks", { kv }),
  });
  const [one, two, three] = cluster.nodes as [TestNode, TestNode, TestNode];
  const locks = await openLocks("locks", { kv: one.kv, lease: 2_000 });
  const others = await openLocks("locks", { kv: two.kv, lease: 2_000 });
  const lost = await locks.acquire("till");
  const events: string[] = [];
  lost.signal.addEventListener("abort", () => events.push("lost"));
  cluster.partition([one], [two, three]);
  const lock = await others.acquire("till").finally(() => events.push("taken"));
  expect(events).toEqual(["lost", "taken"]);
  expect(lost.signal.reason).toMatchObject({ code: "TIMEOUT" });
  expect(lock.token).toBeGreaterThan(lost.token);
  cluster.heal();
  await lost.release();
  // The late release did not affect the new holder.
  expect(await others.tryAcquire("till")).toBeNull();
  await lock.release();
});

it("supports renewal, FIFO waiting and cancellation", async () => {
  const { kv } = await openNode();
  const locks = await openLocks("locks", { kv, lease: 500 });
  const lock = await locks.acquire("till");
  const order: number[] = [];
  const calls = [1, 2, 3].map((call) => locks.run("till", () => order.push(call)));
  const late = locks.acquire("till", { wait: 1 });
  await expect(late).rejects.toMatchObject({ code: "TIMEOUT", outcome: "not applied" });
  // More waiters than the default listener limit.
  const caller = new AbortController();
  const { signal } = caller;
  const ended = Array.from({ length: 20 }, () => locks.acquire("till", { signal, wait: 60_000 }));
  const codes = Promise.all(ended.map((call) => call.catch((error) => error.code)));
  caller.abort("enough");
  expect(new Set(await codes)).toEqual(new Set(["ABORTED"]));
  await expect(locks.acquire("till", { signal })).rejects.toMatchObject({ cause: "enough" });
  await sleep(1_000);
  expect(lock.signal.aborted).toBe(false);
  expect(order).toEqual([]);
  await lock.release();
  await Promise.all(calls);
  expect(order).toEqual([1, 2, 3]);
  await expect(locks.run("till", () => Promise.reject(new Error("failed")))).rejects.toThrow(
    "failed",
  );
  {
    await using held = await locks.tryAcquire("till");
    expect(held?.token).toBeGreaterThan(lock.token);
    expect(await locks.tryAcquire("till")).toBeNull();
  }
  await eventually("nothing is kept of free locks", async () => {
    for await (const _ of kv.keys("locks")) return false;
    return true;
  });
});

it("rejects invalid input", async () => {
  const { kv } = await openNode();
  for (const options of [
    null,
    { leese: 1 },
    { lease: 1 },
    { lease: "10" },
    { lease: Number.NaN },
  ]) {
    const opened = openLocks("locks", (options && { kv, ...options }) as object);
    await expect(opened).rejects.toMatchObject({ code: "INVALID_OPTION" });
  }
  const locks = await openLocks("locks", { kv });
  const wrong = [null, { wait: 0 }, { wait: Infinity }, { wait: "1" }, { signal: {} }, { time: 1 }];
  for (const options of wrong) {
    const lock = locks.acquire("till", options as object);
    await expect(lock).rejects.toMatchObject({ code: "INVALID_OPTION" });
  }
  for (const call of [
    locks.acquire("", {}),
    locks.tryAcquire(1 as never),
    locks.run("till", "work" as never),
  ]) {
    await expect(call).rejects.toMatchObject({ code: "INVALID_OPTION" });
  }
  await expect(locks.acquire("x".repeat(70_000))).rejects.toMatchObject({ code: "INVALID_KEY" });
});

it("fails a waiter after one lease if queries succeed but commands fail", async () => {
  const { kv } = await openNode();
  const lock = await (await openLocks("locks", { kv })).acquire("till");
  const keyspace = await openPart("locks", lockModule, { kv });
  const send = keyspace.command.bind(keyspace);
  vi.spyOn(keyspace, "command").mockImplementation(async (key, command) => {
    if (command.type !== "ask" || command.place !== "next") return send(key, command);
    throw new RaftKVError("OVERLOADED", "no room", { outcome: "not applied" });
  });
  const waiting = new Locks(keyspace, 500).acquire("till", { wait: 10_000 });
  await lock.release();
  await expect(waiting).rejects.toMatchObject({ code: "OVERLOADED" });
});

it("releases the lock of a timed-out call when replies are slow", async () => {
  const { kv } = await openNode();
  const [slow, others] = [
    await openPart("locks", lockModule, { kv }),
    await openLocks("locks", { kv }),
  ];
  const command = slow.command.bind(slow);
  const late = Object.create(slow, {
    command: {
      value: (...given: Parameters<typeof command>) => command(...given).finally(() => sleep(260)),
    },
    delayClose: { value: slow.delayClose.bind(slow) },
  });
  const locks = new Locks(late, 500);
  await expect(locks.acquire("till", { wait: 100 })).rejects.toMatchObject({ code: "TIMEOUT" });
  await others.run("till", () => {}, { wait: 5_000 });
  await expect(locks.tryAcquire("till")).rejects.toThrow("half the lease");
  await others.run("till", () => {}, { wait: 5_000 });
});

it("sends no acquire commands while the same process holds the lock", async () => {
  const { kv } = await openNode();
  const keyspace = await openPart("locks", lockModule, { kv });
  const { mock } = vi.spyOn(keyspace, "command");
  const locks = new Locks(keyspace, 3_600_000);
  await Promise.all(
    [0, 5, 0, 0, 5, 5].map((ms) => locks.run("till", () => (ms > 0 ? sleep(ms) : undefined))),
  );
  const asks = mock.calls.filter(([, command]) => "place" in command && command.place === "next");
  expect(asks).toHaveLength(5);
});

it("batches the next local acquisition with the release", async () => {
  const { kv } = await openNode();
  const keyspace = await openPart("locks", lockModule, { kv });
  const locks = new Locks(keyspace, 3_600_000);
  const lock = await locks.acquire("till");
  const next = locks.acquire("till");
  expect(await locks.tryAcquire("till")).toBeNull();
  const { mock } = vi.spyOn(keyspace, "command");
  void lock.release();
  expect(mock.calls.map(([, { type }]) => type)).toEqual(["end", "ask"]);
  await (await next).release();
});

/** Locks whose module sees a clock that only the test advances. */
async function withStoppedClock() {
  const { kv } = await openNode();
  const clock = { now: Date.now() };
  const module: typeof lockModule = {
    ...lockModule,
    command: (state, size, key, command, { random }) =>
      lockModule.command(state, size, key, command, { ...clock, random }),
  };
  const keyspace = await openPart("locks", module, { kv });
  return { clock, keyspace, newLocks: () => new Locks(keyspace, 3_600_000) };
}

it.each([
  [0, 4],
  [50, 1],
])("polls a lock that was taken %i ms ago after %i requests", async (age, requests) => {
  const { clock, keyspace, newLocks } = await withStoppedClock();
  const lock = await newLocks().acquire("till");
  clock.now += age;
  const [command, waitFor] = [vi.spyOn(keyspace, "command"), vi.spyOn(keyspace, "waitFor")];
  const next = newLocks().acquire("till");
  await eventually("the call polls", () => waitFor.mock.calls.length > 0);
  expect(command).toHaveBeenCalledTimes(requests);
  await lock.release();
  await (await next).release();
});

it("passes a busy lock between processes in FIFO order without polling", async () => {
  const { clock, keyspace, newLocks } = await withStoppedClock();
  const all = [newLocks(), newLocks(), newLocks()];
  const order: number[] = [];
  const work = (call: number) => () => {
    order.push(call);
    // Or the tokens would outrun the clock, and the holders pause.
    clock.now++;
  };
  const waitFor = vi.spyOn(keyspace, "waitFor");
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  const calls = Array.from({ length: 12 }, (_, call) => call);
  await Promise.all(calls.map((call) => all[call % 3]!.run("till", work(call))));
  expect(order).toEqual(calls);
  expect(waitFor).not.toHaveBeenCalled();
});

it("sets one timer for a lock, and creates its signal on demand", async () => {
  const { kv } = await openNode();
  const ports = { key: "till", token: 1, lease: 10_000, askedAt: performance.now() };
  const calls = { renew: async () => true, end: async () => {}, delayClose: () => () => {} };
  using timeouts = vi.spyOn(globalThis, "setTimeout");
  using controllers = vi.spyOn(globalThis, "AbortController");
  void new HeldLock({ ...ports, ...calls }).release();
  expect([timeouts.mock.calls.length, controllers.mock.calls.length]).toEqual([0, 0]);
  controllers.mockRestore();
  await using lock = await (await openLocks("locks", { kv })).acquire("till");
  expect({ ...lock }.signal).toBe(lock.signal);
});

it("aborts the signal in the first turn after a stall that outlasts the lease", async () => {
  const { kv } = await openNode();
  await using lock = await (await openLocks("locks", { kv, lease: 500 })).acquire("till");
  const later = new Promise((resolve) => setTimeout(() => resolve(lock.signal.aborted), 400));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 450);
  expect(await later).toBe(true);
});

it("passes a lost, unreleased lock to the next local waiter", async () => {
  const { kv } = await openNode();
  const keyspace = await openPart("locks", lockModule, { kv });
  const send = keyspace.command.bind(keyspace);
  vi.spyOn(keyspace, "command").mockImplementation((key, command) =>
    command.type === "renew" ? new Promise(() => {}) : send(key, command),
  );
  const locks = new Locks(keyspace, 500);
  const [first, second, last] = await Promise.all([1, 2, 3].map(() => locks.acquire("till")));
  expect([first?.signal.aborted, second?.signal.aborted]).toEqual([true, true]);
  await last?.release();
});

it.each([
  ["run", true, true],
  ["acquire", false, true],
  ["acquire", true, false],
])("after %s with a read signal: %s, renews an overdue lease: %s", async (how, reads, renews) => {
  const { kv } = await openNode();
  const keyspace = await openPart("locks", lockModule, { kv });
  const send = keyspace.command.bind(keyspace);
  let renewals = 0;
  // The lease stays valid, but the holder hears of no renewal.
  vi.spyOn(keyspace, "command").mockImplementation(async (key, command) => {
    if (command.type === "end") return send(key, command);
    const result = await send(key, { ...command, lease: 3_600_000 });
    if (command.type === "ask") return result;
    renewals++;
    throw new RaftKVError("OVERLOADED", "no answer", { outcome: "unknown" });
  });
  const hold = async (lock: Lock) => {
    if (reads) expect(lock.signal.aborted).toBe(false);
    if (renews) await eventually("renewals beyond the lease", () => renewals > 6);
    else await sleep(1_000);
    expect([lock.signal.aborted, renewals > 4]).toEqual([true, renews]);
  };
  const locks = new Locks(keyspace, 500);
  await (how === "run" ? locks.run("till", hold) : hold(await locks.acquire("till")));
});
