/** Turns on a queue's archive, between locks that share the module's head, in virtual time. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { pause } from "../../../ts/base/flow/deadline.ts";
import { ArchiveLock } from "../../../ts/parts/queue/archive/archive-lock.ts";
import type { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import type { QueueCommand, QueueQuery } from "../../../ts/parts/queue/module.ts";
import { QueueHarness, START } from "./queue-harness.ts";

let head: QueueHarness;
/** Time that has passed without any timer firing. */
let stalledMs: number;

beforeEach(() => {
  vi.useFakeTimers({ now: START });
  stalledMs = 0;
  vi.spyOn(performance, "now").mockImplementation(() => Date.now() - START + stalledMs);
  head = new QueueHarness();
  head.send({ type: "create archive" });
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

const NEVER = new Promise<never>(() => {});

/** A process whose replies take `latencyMs`, and that gets no change notifications. */
function start(latencyMs = 0) {
  const process = { isDead: false };
  const call = async (run: () => unknown) => {
    if (process.isDead) return NEVER;
    head.now = START + performance.now();
    const answer = run();
    await pause(latencyMs);
    return answer;
  };
  const waitFor = async (_key: string, query: QueueQuery, isOver: (view: unknown) => boolean) => {
    for (; ; await pause(50)) {
      const view = await call(() => head.query(query));
      if (isOver(view)) return view;
    }
  };
  const command = (given: QueueCommand) => call(() => head.send(given));
  const connection = { command, keyspace: { waitFor } } as unknown as QueueConnection;
  return Object.assign(process, { lock: new ArchiveLock(connection) });
}

/** The milliseconds until another process gets a turn. */
async function waitOfAnother(): Promise<number> {
  const since = performance.now();
  const turn = start().lock.run(async () => performance.now() - since);
  await vi.advanceTimersByTimeAsync(15_000);
  return turn;
}

it.each(["an earlier", "its last"])(
  "passes on the turn of a dead process within a second, after a stall in %s turn",
  async (when) => {
    const stalling = start();
    const stall = async () => {
      stalledMs += 5_000;
      if (when === "its last") await NEVER;
    };
    void stalling.lock.run(stall);
    void stalling.lock.run(() => NEVER);
    await vi.advanceTimersByTimeAsync(400);
    stalling.isDead = true;
    const waitMs = await waitOfAnother();
    // The stall itself has outlasted the turn in which it happened.
    expect(waitMs > 500).toBe(when === "an earlier");
    expect(waitMs).toBeLessThan(1_100);
  },
);

/** Starts a process whose last work took three seconds. */
async function startSlow(latencyMs = 0) {
  const slow = start(latencyMs);
  void slow.lock.run(() => pause(3_000));
  await vi.advanceTimersByTimeAsync(10_000);
  return slow;
}

it.each([0, 1_500])(
  "renews the turn of a slow process with a latency of %i ms",
  async (latency) => {
    void (await startSlow(latency)).lock.run(() => pause(4_000));
    expect(await waitOfAnother()).toBeGreaterThanOrEqual(4_000 + latency);
  },
);

it("takes the turn from work that is much slower than the last", async () => {
  void start().lock.run(() => NEVER);
  expect(await waitOfAnother()).toBeLessThan(1_400);
  void (await startSlow()).lock.run(() => NEVER);
  expect(await waitOfAnother()).toBeLessThan(6_100);
});

it("lengthens the turn of a process whose event loop is always late", async () => {
  void start(60_000).lock.run(() => NEVER);
  for (let renewals = 0; renewals < 3; renewals++) {
    stalledMs += 1_500;
    await vi.advanceTimersByTimeAsync(340);
  }
  expect(head.state?.archive?.turns?.[0]?.[1]).toBeGreaterThan(3_000);
});
