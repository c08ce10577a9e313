/** Buffering of adds while a queue is full. */
import { setImmediate } from "node:timers/promises";
import { expect, it } from "vitest";
import { RaftKVError } from "../../../ts/index.ts";
import { AddBuffer, type AddBufferPorts } from "../../../ts/parts/queue/add-buffer.ts";
import { newJob } from "../../../ts/parts/queue/job.ts";
import type { AddResult } from "../../../ts/parts/queue/module.ts";
import { sleep } from "../node/support/waiting.ts";
import { QueueHarness } from "./queue-harness.ts";

const JOBS = [newJob("x".repeat(200_000), undefined)];

/** Creates a buffer whose first call found the queue full. `first` is that call's outcome. */
async function blockedBuffer(
  put: AddBufferPorts["put"],
  makeRoom: AddBufferPorts["makeRoom"] = async () => true,
) {
  let puts = 0;
  const adds = new AddBuffer({
    put: (...given) => (puts++ === 0 ? Promise.resolve(null) : put(...given)),
    makeRoom,
    inTurn: (work) => work(),
    queueFullError: () => new Error("no room"),
  });
  const add = () => adds.add(JOBS).then(String, ({ code, outcome }) => `${code} ${outcome}`);
  const first = add();
  await Promise.resolve();
  return { add, first };
}

async function unreachable(): Promise<never> {
  await setImmediate();
  throw new RaftKVError("NO_LEADER", "no leader", { outcome: "unknown" });
}

it("catches up when several large jobs arrive per round trip", async () => {
  let added = 0;
  const { add } = await blockedBuffer(() => setImmediate([++added]));
  for (let turn = 0; turn < 50; turn++) {
    Array.from({ length: 4 }, add);
    await setImmediate();
  }
  expect(added).toBe(201);
});

it("fails all calls that waited through an outage", async () => {
  const { add, first } = await blockedBuffer(unreachable);
  const outcomes = await Promise.all([first, ...Array.from({ length: 20 }, add)]);
  expect(outcomes).toEqual(["NO_LEADER unknown", ...Array(20).fill("NO_LEADER not applied")]);
});

it("reports jobs as not applied when eviction fails", async () => {
  const { first } = await blockedBuffer(async () => null, unreachable);
  expect(await first).toBe("NO_LEADER not applied");
});

it("rejects jobs while 256 MiB are buffered and accepts them afterwards", async () => {
  let added = 0;
  const { add } = await blockedBuffer(() => setImmediate([++added]));
  const outcomes = await Promise.all(Array.from({ length: 1_400 }, add));
  expect(outcomes.indexOf("OVERLOADED not applied")).toBeGreaterThan(1_300);
  expect(await add()).toBe(`${added}`);
});

it("admits jobs in call order, including those in flight when the queue fills", async () => {
  const head = new QueueHarness();
  const large = (count: number) => Array(count).fill(JOBS[0]);
  head.send({ type: "add", jobs: large(70), isAgain: true });
  let puts = 0;
  const adds = new AddBuffer({
    put: async (jobs, isAgain) => {
      if (++puts === 2) await sleep(5);
      return (head.send({ type: "add", jobs, isAgain }) as AddResult).numbers;
    },
    makeRoom: async () => head.take(20).length > 0,
    inTurn: (work) => work(),
    queueFullError: () => new Error("no room"),
  });
  const added = [adds.add(large(20)), adds.add(large(1))];
  await setImmediate();
  added.push(adds.add(large(1)));
  expect((await Promise.all(added)).map(([first]) => first)).toEqual([71, 91, 92]);
});

it("fails the calls for which no room can be made", async () => {
  const adds = new AddBuffer({
    put: async () => null,
    makeRoom: async () => false,
    inTurn: (work) => work(),
    queueFullError: () => new Error("no room"),
  });
  await expect(adds.add(JOBS)).rejects.toThrow("no room");
});
