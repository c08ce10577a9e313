/** The rules of a lock, on a clock that the tests set. */
import { expect, it } from "vitest";
import {
  type AcquireCommand,
  type LockCommand,
  type LockState,
  lockModule,
} from "../../../ts/parts/lock/module.ts";
import { assertValuePerKey } from "../../../ts/tools/testing/index.ts";
import { pick } from "../node/support/random.ts";

const START = Date.UTC(2030, 0, 1);
const LEASE = 10_000;

/** Runs the lock module on one value, with expiry, as a shard would. */
class LockHarness {
  now = START;
  private state: LockState | undefined;
  private endsAt: number | undefined;

  get exists(): boolean {
    return this.state !== undefined && (this.endsAt === undefined || this.now < this.endsAt);
  }

  request(process: string, call: string, place: AcquireCommand["place"]): number | null {
    return this.send({ type: "ask", id: `${process} ${call}`, process, lease: LEASE, place }).token;
  }

  renew(process: string, call: string): number | null {
    return this.send({ type: "renew", id: `${process} ${call}`, lease: LEASE }).token;
  }

  end(process: string, call: string): void {
    this.send({ type: "end", id: `${process} ${call}` });
  }

  poll(process: string): number {
    if (!this.exists || this.state === undefined) return 0;
    const context = { now: this.now, random: Math.random };
    return lockModule.query(this.state, 1, "key", { process }, context)[0];
  }

  private send(command: LockCommand) {
    const before = this.exists ? this.state : undefined;
    const endsAt = before === undefined ? undefined : this.endsAt;
    const context = { now: this.now, random: Math.random, endsAt };
    const [answer, , next] = lockModule.command(before, 1, "key", command, context);
    this.state = next;
    this.endsAt = context.endsAt;
    return answer;
  }
}

it("grants the lock in FIFO order across processes", () => {
  const lock = new LockHarness();
  expect(lock.request("a", "1", "last")).toBe(START);
  for (const [process, call] of ["a2", "b1", "a3"]) lock.request(`${process}`, `${call}`, "last");
  expect(lock.request("c", "1", "none")).toBeNull();
  lock.end("a", "1");
  // The lock is free, but reserved for the first waiter.
  expect(lock.request("c", "1", "none")).toBeNull();
  expect(lock.poll("b")).toBeGreaterThan(0);
  expect(lock.request("b", "1", "next")).toBeNull();
  expect(lock.poll("a")).toBe(0);
  expect(lock.request("a", "2", "next")).toBe(START + 1);
  lock.end("a", "2");
  expect(lock.request("a", "3", "next")).toBeNull();
  expect(lock.request("b", "1", "next")).toBe(START + 2);
  lock.end("b", "1");
  expect(lock.request("a", "3", "next")).toBe(START + 3);
});

it("renews a lease until it expires", () => {
  const lock = new LockHarness();
  lock.request("a", "1", "last");
  lock.request("a", "2", "last");
  lock.request("b", "1", "last");
  lock.now += LEASE - 1;
  expect(lock.renew("a", "1")).toBe(START);
  lock.now += LEASE - 1;
  expect(lock.request("b", "1", "next")).toBeNull();
  expect(lock.poll("b")).toBe(1);
  lock.now += 1;
  expect(lock.poll("b")).toBe(0);
  expect(lock.renew("a", "1")).toBeNull();
  expect(lock.request("b", "1", "next")).toBe(lock.now);
});

it("skips all calls of a process that does not claim the lock", () => {
  const lock = new LockHarness();
  lock.request("a", "1", "last");
  for (const call of "123") lock.request("dead", call, "last");
  lock.request("b", "1", "last");
  lock.end("a", "1");
  expect(lock.request("b", "1", "next")).toBeNull();
  lock.now += 3_000;
  expect(lock.poll("b")).toBe(0);
  expect(lock.request("b", "1", "next")).not.toBeNull();
  lock.end("b", "1");
  // The process was alive after all, so it may queue again or take the free lock.
  expect(lock.poll("dead")).toBe(0);
  expect(lock.request("dead", "1", "next")).not.toBeNull();
});

it("lets a process reuse the place of its cancelled call", () => {
  const lock = new LockHarness();
  lock.request("a", "1", "last");
  lock.request("b", "given up", "last");
  lock.request("b", "2", "last");
  lock.end("a", "1");
  expect(lock.request("b", "2", "next")).not.toBeNull();
  lock.end("b", "2");
  expect(lock.request("a", "2", "none")).not.toBeNull();
});

it("issues rising tokens although free locks are deleted", () => {
  const lock = new LockHarness();
  let before = 0;
  for (let turn = 0; turn < 100; turn++) {
    const token = lock.request("a", `${turn}`, "last") ?? 0;
    expect(token).toBeGreaterThan(before);
    before = token;
    lock.end("a", `${turn}`);
    if (turn % 10 === 0) lock.now += 1;
  }
  lock.now += 100;
  expect(lock.exists).toBe(false);
  expect(lock.request("a", "last", "last")).toBeGreaterThan(before);
  lock.now += LEASE;
  expect(lock.exists).toBe(false);
});

it.each([
  ["held", { id: "a 1", process: "a", since: START, until: START + LEASE }, 500],
  ["free", null, 20],
])("handles a request for a %s lock without scanning the whole queue", (_, holder, wait) => {
  let steps = 0;
  class CountingQueue extends Map<string, string> {
    override *values(): MapIterator<string> {
      for (const owner of super.values()) {
        steps++;
        yield owner;
      }
    }
  }
  const waiting = new CountingQueue(Array.from({ length: 1_000 }, (_, at) => [`b ${at}`, "b"]));
  const state = { token: START, holder, freeSince: START, waiting };
  const context = { now: START, random: Math.random };
  const ask = (place: AcquireCommand["place"]) => {
    const command = { type: "ask", id: "c 1", process: "c", lease: LEASE, place } as const;
    return lockModule.command(state, 1, "key", command, context)[0];
  };
  expect(ask("none").token).toBeNull();
  expect(ask("last")).toEqual({ token: null, wait });
  expect(ask("next")).toEqual({ token: null, wait });
  expect(steps).toBeLessThan(100);
});

it("tells a skipped process to requeue regardless of queue length", () => {
  const lock = new LockHarness();
  lock.request("a", "1", "last");
  lock.request("slow", "1", "last");
  for (let call = 0; call < 100; call++) lock.request("b", `${call}`, "last");
  lock.end("a", "1");
  lock.now += 3_000;
  expect(lock.request("b", "0", "next")).not.toBeNull();
  expect(lock.poll("slow")).toBe(0);
  expect(lock.request("slow", "1", "next")).toBeNull();
  expect(lock.poll("slow")).toBe(500);
});

it("passes the module check", () => {
  const ids = ["a 1", "a 2", "b 1", "b 2"] as const;
  assertValuePerKey(lockModule, {
    commands: (random): LockCommand => {
      const id = pick(random, ids);
      const process = id.slice(0, 1);
      const place = random() < 0.5 ? "last" : "next";
      if (random() < 0.4) return { type: "end", id };
      if (random() < 0.2) return { type: "renew", id, lease: LEASE };
      return { type: "ask", id, process, lease: LEASE, place };
    },
    queries: [{ process: "a" }],
  });
});

it("skips an abandoned call for a tryAcquire of the same process", () => {
  const lock = new LockHarness();
  lock.request("a", "1", "last");
  // This call is cancelled during a partition, so it stays queued.
  lock.request("b", "1", "last");
  lock.end("a", "1");
  expect(lock.request("b", "2", "none")).toBeNull();
  lock.now += 3_000;
  expect(lock.request("b", "3", "none")).toBe(lock.now);
});
