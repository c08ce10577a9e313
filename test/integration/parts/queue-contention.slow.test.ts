/** The work of queue operations does not grow with the number of callers, and none starves. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { RaftKVFunctions } from "../../../ts/index.ts";
import { openQueue, type Queue, UnrecoverableError } from "../../../ts/parts/index.ts";
import { ASK_AGAIN } from "../../../ts/parts/queue/archive/turn-order.ts";
import { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import type { EndedJobs } from "../../../ts/parts/queue/ended-jobs.ts";
import type { HeadView } from "../../../ts/parts/queue/head-queries.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, listAll, settle, waitUntilDrained } from "./idle-queue.ts";
import { QueueHarness } from "./queue-harness.ts";

const HOUR = 3_600_000;
const TEXT = "x".repeat(4_000);

const range = (count: number) => Array.from({ length: count }, (_, at) => at);

/** Opens a queue three times. The handles share nothing, like separate processes. */
async function start(): Promise<{ kv: RaftKVFunctions; queues: Queue[]; queue: Queue }> {
  const { kv } = await openNode();
  const queues = await Promise.all(range(3).map(() => openQueue("jobs", { kv, lease: HOUR })));
  return { kv, queues, queue: queues[0]! };
}

async function fill(queue: Queue, count: number, options: object = {}): Promise<void> {
  const jobs = range(500).map(() => ({ data: TEXT, ...options }));
  for (let added = 0; added < count; added += jobs.length) await queue.addMany(jobs);
}

/** Counts the moves from now on, and those that the head rejects. */
function countMoves(): { all: number; rejected: number } {
  const moves = { all: 0, rejected: 0 };
  const { transact } = QueueConnection.prototype;
  const spy = vi.spyOn(QueueConnection.prototype, "transact");
  spy.mockImplementation(async function (this: QueueConnection, commands) {
    const isCommitted = await transact.call(this, commands);
    moves.all++;
    if (!isCommitted) moves.rejected++;
    return isCommitted;
  });
  onTestFinished(() => spy.mockRestore());
  return moves;
}

/** On a busy machine a turn may expire, which costs a move. */
const REJECTED_MAX = 3;

it.each([
  ["delayed", { delay: HOUR }],
  ["waiting", {}],
] as const)("batches concurrent removals of archived %s jobs", async (state, options) => {
  const { queues, queue } = await start();
  await fill(queue, 1_500, options);
  await settle(queue);
  const moves = countMoves();
  const ids = range(300).map((at) => `${901 + 2 * at}`);
  const removals = [...ids, ...ids].map((id, at) => queues[(at + (at >> 8)) % 3]!.remove(id));
  const removed = await Promise.all(removals);
  expect(ids.filter((_, at) => removed[at] === removed[at + ids.length])).toEqual([]);
  expect(moves.all).toBeLessThan(30);
  expect(moves.rejected).toBeLessThanOrEqual(REJECTED_MAX);
  const left = range(1_500)
    .map((at) => `${at + 1}`)
    .filter((id) => !ids.includes(id));
  expect((await listAll(queue, state, 1_000)).map(({ id }) => id)).toEqual(left);
  expect(await queue.counts()).toEqual({ ...EMPTY_COUNTS, [state]: left.length });
});

it("batches concurrent retries and removals of archived dead jobs", async () => {
  const { queues, queue } = await start();
  await fill(queue, 1_500);
  const worker = queue.work(() => Promise.reject(new UnrecoverableError()), { concurrency: 100 });
  await waitUntilDrained(queue);
  await worker.close();
  await settle(queue);
  const moves = countMoves();
  const edit = (at: number) => queues[at % 3]![at % 2 === 0 ? "retry" : "remove"](`${at + 1}`);
  expect(await Promise.all(range(300).map(edit))).toEqual(Array(300).fill(true));
  const counts = await Promise.all(queues.map((each) => each.removeDead()));
  expect(counts.reduce((sum, count) => sum + count)).toBe(1_200);
  expect(await queue.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 150 });
  expect(moves.all).toBeLessThan(30);
  expect(moves.rejected).toBeLessThanOrEqual(REJECTED_MAX);
});

it("drains a backlog while other processes add jobs, also in transactions", async () => {
  const { kv, queues, queue } = await start();
  await fill(queue, 3_000);
  const moves = countMoves();
  let [done, added, isOpen] = [0, 0, true];
  const produce = async (add: () => Promise<unknown>) => {
    for (; isOpen; added++) await add();
  };
  const producers = queues.flatMap((each, at) => [
    produce(() =>
      kv
        .atomic()
        .command(...each.addCommand(at))
        .commit(),
    ),
    produce(() => each.add(TEXT, { id: `${at} ${added} ${performance.now()}` })),
  ]);
  await using _ = queue.work(() => done++, { concurrency: 10 });
  await eventually("the backlog", () => done >= 3_000);
  isOpen = false;
  await Promise.all(producers);
  await waitUntilDrained(queue);
  expect(done).toBe(3_000 + added);
  expect(moves.rejected).toBeLessThanOrEqual(REJECTED_MAX);
});

it("looks a waiter's job up only when that job ends", async () => {
  const { queues, queue } = await start();
  const keep = { keepResult: HOUR };
  const later = await queue.addMany(range(200).map((data) => ({ data, ...keep, delay: HOUR })));
  using views = vi.spyOn(QueueConnection.prototype, "view");
  const lookups = () => views.mock.calls.filter(([{ view }]) => view === "job").length;
  using waits = vi.spyOn(
    (queues[1] as unknown as { store: QueueConnection }).store.keyspace,
    "waitFor",
  );
  const waiting = Promise.allSettled(later.map(({ id }) => queues[1]!.waitForResult(id)));
  await eventually("the first lookups", () => lookups() === later.length);
  await using _ = queue.work(({ data }) => data);
  for (const data of range(20)) {
    expect(await queue.waitForResult((await queue.add(data, keep)).id)).toBe(data);
  }
  expect(lookups()).toBeLessThanOrEqual(later.length + 2 * 20);
  expect(waits.mock.calls.length).toBeLessThanOrEqual(2 * 21);
  await Promise.all(later.map(({ id }) => queue.remove(id)));
  expect(await waiting).toMatchObject(Array(200).fill({ reason: { code: "NOT_FOUND" } }));
});

it("ends the wait for an archived job that another process removes", async () => {
  const { queues, queue } = await start();
  await fill(queue, 1_000, { delay: HOUR, keepResult: HOUR });
  await settle(queue);
  const waiting = queues[1]!.waitForResult("1000").catch(({ code }) => code);
  await queue.get("1000");
  expect([await queue.remove("1000"), await waiting]).toEqual([true, "NOT_FOUND"]);
});

it("reports which jobs have ended, or that it cannot tell", () => {
  const head = new QueueHarness();
  head.add("first");
  let after: number | null = null;
  const news = () => {
    const { ended } = head.query({ view: "ended", after, dead: 0 }) as HeadView;
    after = (ended as EndedJobs).position;
    return ended?.ids;
  };
  const remove = (count: number) => {
    for (const _ of range(count)) head.send({ type: "remove", id: `${head.add(0)}` });
  };
  expect([news(), news()]).toEqual([null, []]);
  head.fail(head.take(1)[0]!, null);
  remove(1);
  expect(news()).toEqual(["1", "2"]);
  remove(2_048);
  expect(news()).toHaveLength(2_048);
  remove(2_049);
  expect(news()).toBeNull();
  for (const isFollowedByCommand of [false, true]) {
    // A leader of 0.2.0 kept no ring.
    const { endedNext, endedSeen } = head.state!;
    remove(1);
    Object.assign(head.state!, { endedNext, endedSeen });
    if (isFollowedByCommand) head.add("another");
    expect([news(), news()]).toEqual([null, []]);
    head.add("another");
    news();
  }
});

it("grants turns in request order, and passes on that of a crashed process", () => {
  const head = new QueueHarness();
  head.send({ type: "create archive" });
  const ask = (process: string, duration = 1_000) =>
    head.send({ type: "expire", turn: { process, duration } });
  const waits = () =>
    ["a", "b", "c"].map(
      (process) => (head.query({ view: "turn", process, dead: 0 }) as HeadView).turnWait,
    );
  expect([ask("a"), ask("b", 2_000), ask("c")]).toEqual([0, 1_000, 1_000]);
  ask("a", 0);
  ask("a");
  expect(waits()).toEqual([2_000, 0, 2_000]);
  head.now += 2_000;
  expect(waits()).toEqual([ASK_AGAIN, ASK_AGAIN, ASK_AGAIN]);
  ask("a");
  expect(waits()).toEqual([1_000, ASK_AGAIN, 0]);
});
