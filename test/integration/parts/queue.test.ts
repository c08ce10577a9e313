/** The public queue API. */
import { expect, it } from "vitest";
import { VALUE_NESTING_MAX } from "../../../ts/base/limits.ts";
import { openQueue, type QueueWorker, UnrecoverableError } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, waitUntilDrained } from "./idle-queue.ts";

it("retries failed jobs and keeps dead letters", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv });
  const thrown = [
    ...[new TypeError("no such user"), "a text", undefined, Object.create(null), Symbol("odd")],
    Object.defineProperty(new Error(), "message", { get: () => expect.unreachable() }),
  ];
  const attempts: (readonly [string, number])[] = [];
  await using worker: QueueWorker<string> = queue.work(({ data, attempt }) => {
    attempts.push([data, attempt]);
    if (data !== "third time") throw thrown[Number(data)];
    return attempt < 3 ? Promise.reject(new Error("not yet")) : "done";
  });
  await queue.add("third time", { backoff: { type: "exponential", delay: 1 } });
  for (const at of thrown.keys())
    await queue.add(`${at}`, { attempts: 2, backoff: 0, id: `job ${at}` });
  await waitUntilDrained(queue);
  expect(attempts.filter(([data]) => data === "third time").map(([, at]) => at)).toEqual([1, 2, 3]);
  expect(attempts).toHaveLength(3 + 2 * thrown.length);
  const dead = await queue.dead();
  expect(dead).toHaveLength(thrown.length);
  expect(dead[0]).toEqual({
    ...{ id: "job 0", data: "0", error: "TypeError: no such user", attempts: 2 },
    stack: expect.stringContaining("queue.test.ts"),
    startedAt: expect.any(Date),
    diedAt: expect.any(Date),
  });
  expect(dead.map(({ error }) => typeof error)).toEqual(thrown.map(() => "string"));
  expect(await queue.dead(1)).toHaveLength(1);

  expect(await queue.remove("job 1")).toBe(true);
  expect(await queue.remove("job 1")).toBe(false);
  class Hopeless extends UnrecoverableError {
    override readonly name = "Hopeless";
  }
  thrown[2] = new Hopeless("again");
  expect(await queue.retry("job 2")).toBe(true);
  expect(await queue.retry("job 7")).toBe(false);
  await waitUntilDrained(queue);
  expect((await queue.dead()).at(-1)).toMatchObject({
    ...{ id: "job 2", attempts: 1 },
    error: "Hopeless: again",
  });
  await worker.close();
});

it("supports deduplication, delays and priorities", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const [one, two] = await Promise.all(
    cluster.nodes.map(({ kv }) => openQueue<string>("jobs", { kv })),
  );
  const same = await Promise.all([one!, two!].map((queue) => queue.add("mail", { id: "mail 7" })));
  expect(same.map(({ added }) => added).sort()).toEqual([false, true]);
  expect(same[0]!.id).toBe("mail 7");
  const HOUR = 3_600_000;
  expect(await one!.add("tomorrow", { delay: 24 * HOUR })).toEqual({ id: "2", added: true });
  await one!.addMany([
    { data: "last", priority: -1 },
    { data: "then" },
    { data: "first", priority: 5 },
  ]);
  expect(await two!.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 4, delayed: 1 });
  const done: string[] = [];
  await using _ = two!.work(({ data }) => done.push(data));
  /** Waits until completions are recorded, because advancing the clock expires their leases. */
  const over = (count: number) =>
    eventually(`${count} jobs are over`, async () => {
      return done.length === count && (await one!.counts()).active === 0;
    });
  await over(4);
  expect(done).toEqual(["first", "mail", "then", "last"]);
  expect(await one!.add("mail", { id: "mail 7" })).toEqual({ id: "mail 7", added: false });

  cluster.advanceTime(HOUR);
  expect(await one!.add("mail", { id: "mail 7" })).toEqual({ id: "mail 7", added: true });
  await over(5);
  cluster.advanceTime(23 * HOUR);
  await over(6);
  expect(done.slice(4)).toEqual(["mail", "tomorrow"]);
});

it("pauses all processes and closes workers gracefully", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const [one, two] = await Promise.all(
    cluster.nodes.map(({ kv }) => openQueue<number>("jobs", { kv })),
  );
  await one!.pause();
  const begun: number[] = [];
  let end = () => {};
  const worker = two!.work(({ data }) => {
    begun.push(data);
    return new Promise<void>((resolve) => {
      end = resolve;
    });
  });
  await one!.addMany([{ data: 1 }, { data: 2 }]);
  await sleep(300);
  expect(begun).toEqual([]);
  expect(await two!.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 2, paused: true });
  await one!.resume();
  await eventually("it goes on", () => begun.length === 1);
  let isClosed = false;
  const closing = worker.close().then(() => {
    isClosed = true;
  });
  await sleep(50);
  expect(isClosed).toBe(false);
  end();
  await closing;
  await worker.close();
  expect(begun).toEqual([1]);
  expect(await one!.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 1 });

  // A worker whose node is closed has nothing to wait for.
  const left = two!.work(() => {});
  await cluster.kill(cluster.nodes[1]!);
  await left.close();
});

it("renews the lease of a long job", async () => {
  const { kv } = await openNode();
  const queue = await openQueue("jobs", { kv, lease: 1_000 });
  let hasLasted = false;
  await using _ = queue.work(async ({ signal }) => {
    await sleep(1_500);
    // An overloaded machine may lose the lease once or twice.
    if (signal.aborted) throw new Error("lost");
    hasLasted = true;
  });
  await queue.add("long");
  await eventually("it lasts", () => hasLasted);
  expect(await queue.dead()).toEqual([]);
});

it("returns prefetched jobs from a busy worker", async () => {
  const { kv } = await openNode();
  const [one, two] = [
    await openQueue<string>("jobs", { kv }),
    await openQueue<string>("jobs", { kv }),
  ];
  const short = Array.from({ length: 200 }, (_, at) => ({ data: `${at}` }));
  await one.addMany([...short.slice(0, 150), { data: "long" }, ...short.slice(150)]);
  const done = new Set<string>();
  let end = () => {};
  // After some instant jobs the worker prefetches the rest, then blocks on the long one.
  const busy = one.work(({ data }) => {
    if (data !== "long") return done.add(data);
    return new Promise<void>((resolve) => {
      end = resolve;
    });
  });
  await eventually("it works on the long one", () => done.size === 150);
  const attempts = new Set<number>();
  await using _ = two.work(({ data, attempt }) => {
    done.add(data);
    attempts.add(attempt);
  });
  await eventually("another one does the rest", () => done.size === 200);
  expect(attempts).toEqual(new Set([1]));
  expect(await one.counts()).toMatchObject({ waiting: 0 });
  end();
  await busy.close();
  expect(await one.counts()).toEqual(EMPTY_COUNTS);
});

it("preserves job data and rejects invalid input", async () => {
  const { kv } = await openNode();
  const queue = await openQueue("jobs", { kv });
  const datas = [
    ...[
      undefined,
      null,
      0,
      -0,
      Number.NaN,
      "",
      "ü€\ud800",
      [1, undefined],
      { a: [{ b: null }] },
      7n,
    ],
    ...[new Date(5), new Map([[1, new Set(["a"])]]), { bytes: new Uint8Array([1, 2]) }],
    ...[{ toJSON: "a text" }, JSON.parse('{"__proto__": 1}'), Array(20_000).fill(1)],
  ];
  const got: unknown[] = [];
  await using _ = queue.work(({ data }) => got.push(data));
  for (const data of datas) await queue.add(data);
  await waitUntilDrained(queue);
  expect(got).toEqual(datas);

  // An invalid job does not fail concurrent adds.
  const good = queue.add(1);
  await expectCode(() => queue.add({ call: () => 1 }), "DATA_CLONE");
  expect((await good).added).toBe(true);
  await expectCode(() => queue.addMany([{ data: 1 }, { data: () => 1 }]), "DATA_CLONE");

  for (const options of [
    ...[null, 1, { attempt: 1 }, { id: "" }, { id: 7 }, { id: "7" }, { id: "x".repeat(201) }],
    ...[
      { delay: Number.NEGATIVE_INFINITY },
      { delay: "1" },
      { delay: Number.NaN },
      { priority: 0.5 },
      { priority: 2 ** 31 },
    ],
    ...[
      { attempts: 0 },
      { attempts: "3" },
      { backoff: -1 },
      { backoff: { type: "linear", delay: 1 } },
    ],
    ...[{ backoff: { type: "fixed" } }, { backoff: { type: "fixed", delay: 1, jitter: 1 } }],
  ]) {
    const error = await expectCode(() => queue.add(1, options as object), "INVALID_OPTION");
    expect(error.outcome).toBe("not applied");
  }
  for (const jobs of [null, 1, {}, [1], [{ data: 1, delai: 1 }], Array(10_001).fill({ data: 1 })]) {
    await expectCode(() => queue.addMany(jobs as never), "INVALID_OPTION");
  }
  await expectCode(() => queue.add("x".repeat(1024 * 1024)), "INVALID_OPTION");
  for (const [handler, options] of [
    ...[[null], ["work"], [() => 1, { concurrency: 0 }], [() => 1, { concurrency: "1" }]],
    ...[
      [() => 1, null],
      [() => 1, { concurency: 1 }],
    ],
  ]) {
    expect(() => queue.work(handler as never, options as never)).toThrow(
      expect.objectContaining({ code: "INVALID_OPTION" }),
    );
  }
  for (const count of [0, 10_001, "1", 1.5]) {
    await expectCode(() => queue.dead(count as number), "INVALID_OPTION");
  }
  await expectCode(() => queue.retry(1 as never), "INVALID_OPTION");
  await expectCode(() => queue.remove(""), "INVALID_OPTION");
  for (const options of [null, { leese: 1 }, { lease: 10 }, { lease: "10000" }]) {
    const opened = () => openQueue("jobs", (options && { kv, ...options }) as object);
    await expectCode(opened, "INVALID_OPTION");
  }
  await waitUntilDrained(queue);
  expect(await queue.counts()).toEqual(EMPTY_COUNTS);
});

it("accepts cyclic data and delivers all accepted data at any depth", async () => {
  const { kv } = await openNode();
  const queue = await openQueue("jobs", { kv });
  const nested = (depth: number, inner: unknown) =>
    Array.from({ length: depth }).reduce((within) => ({ within }), inner);
  const order = { items: [] as object[] };
  order.items.push({ order });
  const taken: unknown[] = [order];
  await queue.add(order);
  for (let depth = VALUE_NESTING_MAX - 16; depth < VALUE_NESTING_MAX; depth++) {
    const data = nested(depth, new Date(0));
    await queue.add(data).then(
      () => taken.push(data),
      ({ code }) => expect(code).toBe("DATA_CLONE"),
    );
  }
  await expectCode(() => queue.add(nested(9_000, 1)), "DATA_CLONE");
  const failing = Object.defineProperty({}, "name", { enumerable: true, get: expect.unreachable });
  await expectCode(() => queue.add(failing), "DATA_CLONE");
  // These push the others into the archive.
  for (let job = 0; job < 6; job++) await queue.add("x".repeat(900_000), { priority: 1 });
  const got: unknown[] = [];
  await using _ = queue.work(({ data }) => typeof data === "string" || got.push(data));
  await waitUntilDrained(queue);
  expect(taken.length).toBeGreaterThan(1);
  expect(got).toEqual(taken);
});

it("limits addMany by bytes, not characters", async () => {
  const { kv } = await openNode();
  const queue = await openQueue("jobs", { kv });
  const jobs = Array(20).fill({ data: "語".repeat(100_000) });
  await expectCode(() => queue.addMany(jobs), "INVALID_OPTION");
  expect(await queue.addMany(jobs.slice(7))).toHaveLength(13);
});

it("returns the id that the job had at call time", async () => {
  const queue = await openQueue("jobs", { kv: (await openNode()).kv });
  const [options, job] = [{ id: "a" }, { id: "b", data: 1 }];
  const adding = Promise.all([queue.add(1, options), queue.addMany([job])]);
  options.id = job.id = "later";
  expect(await adding).toMatchObject([{ id: "a" }, [{ id: "b" }]]);
});

it("removes a job whose add was not awaited", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv });
  const id = "report";
  const calls = [queue.add("old", { id }), queue.remove(id), queue.add("new", { id })];
  expect(await Promise.all(calls)).toEqual([{ id, added: true }, true, { id, added: true }]);
});
