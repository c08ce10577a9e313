/** The work per call of the queue. All callers meet on its head, whatever their keys. */
import { expect, onTestFinished, test, vi } from "vitest";
import { Queries } from "../../../ts/calls/read/queries.ts";
import { openStore } from "../../../ts/index.ts";
import { openQueue, UnrecoverableError } from "../../../ts/parts/index.ts";
import { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { allKvs, scales, useCluster } from "./harness.ts";

useCluster();

const HOUR = 3_600_000;
const DATA = { name: "Ada", since: new Date(0), photo: Buffer.alloc(32) };

test("idle queues make no calls, and their workers still notice every job", async () => {
  const kvs = allKvs();
  const open = (name: string) => Promise.all(kvs.map((kv) => openQueue<string>(name, { kv })));
  const [added, enqueued, paused] = await Promise.all(
    ["a", "b", "c"].map((it) => open(`idle-${it}`)),
  );
  const ran: string[] = [];
  await paused![0]!.pause();
  await paused![0]!.add("resumed");
  // Its own commands would wake a worker on the first member.
  for (const queue of [added!, enqueued!, paused!].flatMap((handles) => handles.slice(1))) {
    const worker = queue.work(({ data }) => void ran.push(data));
    onTestFinished(() => worker.close());
  }
  using waits = vi.spyOn(Queries.prototype, "awaiting");
  using queries = vi.spyOn(QueueConnection.prototype, "query");
  using listings = vi.spyOn(QueueConnection.prototype, "scan");
  using commands = vi.spyOn(QueueConnection.prototype, "command");
  const calls = () =>
    [waits, queries, listings, commands].flatMap(({ mock }) => [...mock.calls]).length;
  await eventually("more than a second without a call", async () => {
    const before = calls();
    await sleep(1_200);
    return calls() === before;
  });
  await Promise.all([added![0]!.add("added"), paused![0]!.resume()]);
  // As from a producer that dies after its commit: only the other queue's handle polls.
  const [, key, command] = (await openQueue("idle-other", { kv: kvs[0]! })).addCommand("enqueued");
  const { keyspace } = (enqueued![0] as unknown as { store: QueueConnection }).store;
  await kvs[0]!
    .atomic()
    .command(keyspace, key, command as never)
    .commit();
  await expect.poll(() => ran.toSorted()).toEqual(["added", "enqueued", "resumed"]);
});

test("concurrent statuses and pages share their walks over the head's jobs", async () => {
  const queue = await openQueue<typeof DATA>("walked", { kv: allKvs().at(-1)! });
  await queue.addMany([{ data: DATA }, { data: DATA }]);
  using views = vi.spyOn(QueueConnection.prototype, "view");
  const callers = Array.from({ length: 400 });
  await Promise.all(callers.map(() => queue.status()));
  const pages = await Promise.all(callers.map(() => queue.list("waiting")));
  const walks = views.mock.calls.filter(([{ view }]) => view === "oldest" || view === "list");
  expect(walks.length).toBeLessThan(callers.length / 10);
  expect(pages[0]!.jobs).toHaveLength(2);
  expect(new Set(pages.map(({ jobs }) => jobs[0]!.data)).size).toBe(callers.length);
});

scales("queue with a backlog", {
  open: async (kv, name) => ({
    kv,
    queue: await openQueue(name, { kv }),
    store: await openStore({ kv, name: `${name}-orders` }),
  }),
  fill: ({ queue }, id) => Promise.all([queue.add(DATA, { id }), queue.add(DATA, { delay: HOUR })]),
  isOneKey: true,
  operations: {
    get: ({ queue }, { key }) => queue.get(key),
    counts: ({ queue }) => queue.counts(),
    status: ({ queue }) => queue.status(),
    list: ({ queue }) => queue.list("waiting", { limit: 3 }),
    dead: ({ queue }) => queue.dead(3),
    "pause and resume": ({ queue }) => queue.pause().then(() => queue.resume()),
    "add with a taken ID": ({ queue }, { key }) => queue.add(DATA, { id: key }),
    add: ({ queue }) => queue.add(DATA),
    "add with a new ID": ({ queue }, { id }) => queue.add(DATA, { id }),
    "add with a delay": ({ queue }) => queue.add(DATA, { delay: HOUR }),
    addMany: ({ queue }) => queue.addMany([{ data: DATA }, { data: DATA }]),
    "add in a transaction": ({ kv, queue, store }, { key }) =>
      store
        .atomic(kv.atomic().command(...queue.addCommand(DATA)))
        .increment(key)
        .commit(),
    remove: {
      prepare: ({ queue }, { id }) => queue.add(DATA, { id, delay: HOUR }),
      run: ({ queue }, { id }) => queue.remove(id),
      // An archived job is removed from its segment, which holds at most 200 jobs.
      allowance: { bytesRead: 64 * 1024, bytesWritten: 64 * 1024, objectsDecoded: 4_000 },
    },
    cancel: {
      prepare: ({ queue }, { id }) => queue.add(DATA, { id, delay: HOUR, timeout: HOUR }),
      run: ({ queue }, { id }) => queue.cancel(id),
      allowance: { bytesRead: 64 * 1024, bytesWritten: 64 * 1024, objectsDecoded: 4_000 },
    },
    setLimits: ({ queue }) => queue.setLimits({ concurrency: 5 }),
  },
});

scales("queue with workers", {
  async open(kv, name) {
    const queue = await openQueue<typeof DATA | "fail">(name, { kv });
    queue.work(
      async ({ data, updateProgress }) => {
        if (data === "fail") throw new UnrecoverableError("on purpose");
        await updateProgress(50);
        return data;
      },
      { concurrency: 10 },
    );
    return queue;
  },
  fill: (queue, id) => queue.add(DATA, { id, delay: HOUR }),
  isOneKey: true,
  operations: {
    "add, process and waitForResult": (queue, { id }) =>
      queue.add(DATA, { id, keepResult: HOUR }).then(() => queue.waitForResult(id)),
    retry: {
      prepare: (queue, { id }) =>
        queue
          .add("fail", { id, keepResult: HOUR })
          .then(() => queue.waitForResult(id))
          .catch(() => undefined),
      run: (queue, { id }) => queue.retry(id),
    },
    "remove the ID of a completed job": {
      prepare: (queue, { id }) =>
        queue
          .add(DATA, { id, keepResult: 1 })
          .then(() => queue.waitForResult(id))
          .catch(() => undefined),
      run: (queue, { id }) => queue.remove(id),
    },
  },
});

/** Called when the job with that ID starts. */
const starts = new Map<string, () => void>();

scales("queue under control", {
  async open(kv, name) {
    const queue = await openQueue<string>(name, { kv, defaultJobOptions: { attempts: 1 } });
    const limited = await openQueue(`${name}-limited`, { kv });
    await limited.setLimits({ concurrency: 50, rate: { max: 100_000, duration: 1_000 } });
    limited.work(() => {}, { concurrency: 50 });
    const postponed = new Set<string>();
    queue.work(
      ({ id, data, postpone }) => {
        starts.get(id)?.();
        if (data === "hang") return new Promise(() => {});
        if (!postponed.has(id)) postpone(1);
        return void postponed.add(id);
      },
      { concurrency: 400 },
    );
    return { queue, limited };
  },
  // Dead jobs are the data that none of these operations may touch.
  fill: ({ queue }, id) => queue.add("dead", { id, delay: HOUR }).then(() => queue.cancel(id)),
  isOneKey: true,
  operations: {
    drain: {
      prepare: ({ queue }) => queue.add("later", { delay: HOUR }),
      run: ({ queue }) => queue.drain(),
    },
    "cancel an active job": {
      prepare: ({ queue }, { id }) =>
        Promise.all([
          new Promise<void>((resolve) => starts.set(id, resolve)),
          queue.add("hang", { id }),
        ]),
      run: ({ queue }, { id }) => queue.cancel(id),
    },
    "time out": ({ queue }, { id }) =>
      queue
        .add("hang", { id, timeout: 1, keepResult: 1 })
        .then(() => queue.waitForResult(id).catch(() => undefined)),
    postpone: ({ queue }, { id }) =>
      queue.add("postpone", { id, keepResult: HOUR }).then(() => queue.waitForResult(id)),
    "process within limits": ({ limited }, { id }) =>
      limited.add(DATA, { id, keepResult: HOUR }).then(() => limited.waitForResult(id)),
  },
});
