/** The rules of a queue, on a clock that the tests set. */
import { expect, it } from "vitest";
import { assignTask, createArchive, hasOpenTask } from "../../../ts/parts/queue/archive/moves.ts";
import { newJob } from "../../../ts/parts/queue/job.ts";
import { type AddResult, type QueueCommand, queueModule } from "../../../ts/parts/queue/module.ts";
import { readRecord } from "../../../ts/parts/queue/record.ts";
import { emptyQueue } from "../../../ts/parts/queue/state.ts";
import { assertValuePerKey } from "../../../ts/tools/testing/index.ts";
import { LEASE, NO_OUTCOMES, QueueHarness, START, type TestJob } from "./queue-harness.ts";

const HOUR = 3_600_000;

const payloads = (leased: readonly TestJob[]) => leased.map(({ data }) => data);

it("counts due jobs as waiting even when no worker polls", () => {
  const queue = new QueueHarness();
  for (let job = 0; job < 50; job++) queue.add(job, { delay: 1 + ((job * 7) % 50) });
  for (const time of [0, 1, 10, 49, 50]) {
    queue.now = START + time;
    expect(queue.counts).toMatchObject({ waiting: time, delayed: 50 - time });
  }
});

it("reassigns a task of the archive after a second, or if the clock has gone back", () => {
  const state = emptyQueue(START);
  // A queue that had jobs before it had an archive needs a migration.
  state.next = 2;
  createArchive(state);
  expect(assignTask(state, START)).toBe(true);
  expect([hasOpenTask(state, START + 999), assignTask(state, START + 999)]).toEqual([false, false]);
  for (const now of [START + 1_000, START - HOUR]) {
    expect([hasOpenTask(state, now), assignTask(state, now)]).toEqual([true, true]);
    expect(assignTask(state, now)).toBe(false);
  }
});

it("delivers jobs by priority, then in FIFO order", () => {
  const queue = new QueueHarness();
  for (const data of [1, 2, 3]) queue.add(data);
  queue.add("low", { priority: -1 });
  queue.add("high", { priority: 7 });
  queue.add("higher", { priority: 8 });
  queue.add("later", { delay: 100 });
  queue.add(4);
  expect(queue.counts).toEqual({ waiting: 7, delayed: 1, active: 0, dead: 0, paused: false });
  const [higher, high, one] = queue.take(3) as [TestJob, TestJob, TestJob];
  expect(payloads([higher, high, one])).toEqual(["higher", "high", 1]);
  // A requeued job keeps its position.
  queue.back(one);
  queue.now += 100;
  expect(payloads(queue.take(4))).toEqual([1, 2, 3, "later"]);
  queue.fail(high, 0);
  expect(payloads(queue.take(9))).toEqual(["high", 4, "low"]);
  expect(queue.take(1)).toEqual([]);
});

it("ignores outcomes reported with an outdated token", () => {
  const queue = new QueueHarness();
  queue.add("job");
  const [first] = queue.take(1) as [TestJob];
  queue.now += LEASE - 1;
  expect(queue.send({ type: "renew", tokens: [first.token], lease: LEASE })).toEqual([]);
  queue.now += LEASE - 1;
  expect(queue.wait).toBe(1);
  expect(queue.take(1)).toEqual([]);
  queue.now += 1;
  expect(queue.wait).toBe(0);
  const [second] = queue.take(1) as [TestJob];
  expect(second).toMatchObject({ data: "job", failures: 0 });
  expect(second.token).toBeGreaterThan(first.token);
  expect(queue.send({ type: "renew", tokens: [first.token, second.token], lease: LEASE })).toEqual([
    first.token,
  ]);
  for (const end of [
    () => queue.done(first),
    () => queue.fail(first, 0),
    () => queue.back(first),
  ]) {
    end();
    expect(queue.counts.active).toBe(1);
  }
  queue.done(second);
  queue.done(second);
  expect(queue.counts).toMatchObject({ waiting: 0, active: 0 });
  expect(queue.footprint).toEqual([0, 0]);
});

it("dead-letters a job that keeps crashing its workers", () => {
  const queue = new QueueHarness();
  queue.add("killer");
  for (let death = 1; death <= 5; death++) {
    expect(payloads(queue.take(1)), `${death}`).toEqual(["killer"]);
    queue.now += LEASE;
  }
  expect(queue.take(1)).toEqual([]);
  expect(queue.dead).toMatchObject([[1, expect.any(String), 0, queue.now, /died/]]);
  const failure = { startedAt: queue.now - LEASE };
  expect(readRecord(queue.dead[0]![1])).toMatchObject({ data: "killer", at: START, failure });
});

it("counts a stall for a job whose handler was stopped", () => {
  const queue = new QueueHarness();
  queue.add("slow");
  for (let stalls = 0; stalls < 5; stalls++) {
    const [{ job, token }] = queue.take(1) as [TestJob];
    queue.work({ ends: { ...NO_OUTCOMES, back: [[job, token, true]] } });
  }
  expect(queue.counts).toMatchObject({ waiting: 0, dead: 1 });
});

it("does not dead-letter jobs leased together with a poison job", () => {
  const queue = new QueueHarness();
  for (const name of ["a", "b", "killer", "c", "d"]) queue.add(name);
  const done: unknown[] = [];
  for (let turn = 0; turn < 20; turn++) {
    const jobs = [...queue.take(3), ...queue.take(3)];
    if (payloads(jobs).includes("killer")) {
      queue.now += LEASE;
      continue;
    }
    for (const job of jobs) queue.done(job);
    done.push(...payloads(jobs));
  }
  expect(done).toEqual(["a", "b", "c", "d"]);
  expect(queue.dead.map(([job]) => job)).toEqual([3]);
});

it("delivers other jobs during a long poison job trial", () => {
  const queue = new QueueHarness();
  for (const name of ["a", "b"]) queue.add(name);
  for (let death = 1; death < 5; death++) {
    queue.take(2);
    queue.now += LEASE;
  }
  queue.add("new");
  const long = queue.take(3);
  expect([payloads(long), queue.wait > 0]).toEqual([["a"], true]);
  queue.now += LEASE / 4;
  expect(payloads(queue.take(3))).toEqual(["new"]);
  queue.done(long[0]!);
  queue.now += LEASE / 4;
  expect(payloads(queue.take(3))).toEqual(["b"]);
});

it("keeps dead jobs until they are retried or removed", () => {
  const queue = new QueueHarness();
  for (const name of ["a", "b", "c"]) {
    queue.add(name, { id: name });
    queue.fail(queue.take(1)[0]!, null, `of ${name}`);
  }
  expect(queue.dead.map(([, , failures, at, error]) => [failures, at, error])).toEqual([
    ...[
      [1, START, "of a"],
      [1, START, "of b"],
      [1, START, "of c"],
    ],
  ]);
  expect(queue.add("a", { id: "a" })).toBe(0);
  expect(queue.send({ type: "retry", id: "b" })).toBe(true);
  expect(queue.send({ type: "retry", id: "b" })).toBe(false);
  expect(queue.send({ type: "remove", id: "a" })).toBe(true);
  expect(queue.send({ type: "remove", id: "a" })).toBe(false);
  expect(queue.dead.map(([, , , , error]) => error)).toEqual(["of c"]);
  const [again] = queue.take(1) as [TestJob];
  expect(again).toMatchObject({ data: "b", failures: 0 });
  expect(queue.send({ type: "remove", id: "b" })).toBe(false);
  queue.done(again, "b");
  expect(queue.send({ type: "remove", id: "c" })).toBe(true);
  expect(queue.counts).toEqual({ waiting: 0, delayed: 0, active: 0, dead: 0, paused: false });
});

it("deduplicates ids until an hour after completion", () => {
  const queue = new QueueHarness();
  expect(queue.add("one", { id: "mail" })).toBe(1);
  expect(queue.add("two", { id: "mail" })).toBe(0);
  queue.now += 5 * HOUR;
  expect(queue.add("two", { id: "mail" })).toBe(0);
  queue.done(queue.take(1)[0]!, "mail");
  queue.now += HOUR - 1;
  expect(queue.add("two", { id: "mail" })).toBe(0);
  queue.now += 1;
  expect(queue.add("two", { id: "mail" })).toBe(2);
  expect(queue.send({ type: "remove", id: "2" })).toBe(false);
  expect(queue.send({ type: "remove", id: "mail" })).toBe(true);
  expect(queue.add("three", { id: "mail", delay: 5 })).toBe(3);
  expect(queue.send({ type: "remove", id: "mail" })).toBe(true);
  expect(queue.footprint).toEqual([0, 0]);
  // If no process archives them, the oldest ids are dropped early.
  for (let round = 0; round < 40; round++) {
    const ids = Array.from({ length: 1_000 }, (_, at) => `id ${round} ${at}`.padEnd(200, "."));
    const jobs = ids.map((id) => newJob("job", { id }));
    queue.send({ type: "add", jobs, isAgain: false });
    const leased = queue.take(1_000);
    const done = leased.map(({ job, token }, at) => [job, token, ids[at]!] as const);
    queue.work({ ends: { ...NO_OUTCOMES, done } });
  }
  expect(queue.add("old", { id: "id 0 0".padEnd(200, ".") })).toBeGreaterThan(0);
  expect(queue.add("new", { id: "id 39 999".padEnd(200, ".") })).toBe(0);
  expect(queue.footprint[1]).toBeLessThan(79_000);
});

it("without an archive, rejects jobs when full", () => {
  const queue = new QueueHarness();
  const jobs = Array.from({ length: 1_000 }, () => newJob("x".repeat(1_000), { priority: 1 }));
  let added = 0;
  for (;;) {
    const { numbers } = queue.send({ type: "add", jobs, isAgain: false }) as AddResult;
    if (numbers === null) break;
    added += numbers.length;
  }
  expect(added).toBeGreaterThan(10_000);
  expect(queue.counts.waiting).toBe(added);
  // A later job that would fit does not overtake them.
  queue.take(2_000);
  const small = [newJob("y", undefined)];
  expect(queue.send({ type: "add", jobs: small, isAgain: false })).toMatchObject({ numbers: null });
});

it("passes the module check", () => {
  assertValuePerKey(queueModule, {
    commands: (random): QueueCommand => {
      const job = 1 + Math.floor(random() * 9);
      if (random() < 0.1) return { type: "pause", isPaused: random() < 0.3 };
      if (random() < 0.2) return { type: "retry", id: `${job}` };
      if (random() < 0.2) return { type: "remove", id: `${job}` };
      if (random() < 0.5) {
        const options = { delay: Math.floor(random() * 3), priority: Math.floor(random() * 3) };
        const jobs = [newJob(job, undefined), newJob(new Date(job), options)];
        return { type: "add", jobs, isAgain: false };
      }
      const ends = {
        ...NO_OUTCOMES,
        done: [[job, job]],
        failed: [[job + 1, job, "failed", null]],
      } as const;
      return { type: "work", worker: "", ends, want: 3, lease: LEASE };
    },
    queries: ["wait", "counts", { dead: 10 }],
    keys: ["queue"],
  });
});

it("does not plan to evict a result that has expired", () => {
  const queue = new QueueHarness();
  queue.send({ type: "create archive" });
  for (let job = 0; job < 5; job++) queue.add("x".repeat(900_000));
  const done = queue.take(5).map(({ job, token }) => {
    return [job, token, undefined, [job * HOUR, "[1]"]] as const;
  });
  queue.work({ ends: { ...NO_OUTCOMES, done } });
  queue.now += HOUR;
  expect(queue.query({ view: "task", dead: 0 })).toMatchObject({ segments: [{ first: 2 }] });
});

it.each([
  ["extend", "perform", { evicted: [] }, false],
  ["do not extend", "only add jobs beside", { added: [] }, true],
])("moves %s the assignment of a task that they %s", (_extend, _perform, move, isReassigned) => {
  const queue = new QueueHarness();
  const asksForTask = () => queue.work({ want: 0 }).hasTask;
  queue.send({ type: "create archive" });
  for (let job = 0; job < 4; job++) queue.add("x".repeat(900_000));
  queue.now += HOUR;
  expect([asksForTask(), asksForTask()]).toEqual([true, false]);
  for (let moves = 0; moves < 2; moves++) {
    queue.now += 400;
    const { version } = queue.query({ view: "archive", dead: 0 }) as { version: number };
    queue.send({ type: "move", from: version, to: version + 1, ...move });
  }
  queue.now += 400;
  expect(asksForTask()).toBe(isReassigned);
});
