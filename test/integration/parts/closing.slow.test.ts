/**
 * A closing node releases its leases and costs no job an attempt. No lease expires in these tests.
 */
import { once } from "node:events";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import type { RaftKVFunctions } from "../../../ts/index.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { CloseDelays } from "../../../ts/node/close-delays.ts";
import { cacheModule } from "../../../ts/parts/cache/module.ts";
import {
  Cache,
  type Job,
  openCache,
  openLocks,
  openPart,
  openPresence,
  openQueue,
  openSessions,
} from "../../../ts/parts/index.ts";
import { lockModule } from "../../../ts/parts/lock/module.ts";
import { openMessages } from "../../../ts/parts/messages.ts";
import { NextCache } from "../../../ts/parts/nextjs/cache.ts";
import type { QueueStore } from "../../../ts/parts/queue/store.ts";
import { openValues } from "../../../ts/parts/values.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const lease = 3_600_000;
const never = () => new Promise<never>(() => {});

/** Opens a part on a node that will close (`goes`) and on one that stays. */
async function start<Part>(open: (kv: RaftKVFunctions) => Promise<Part>) {
  const cluster = await createTestCluster({ nodes: 3, start: ({ kv }) => open(kv) });
  onTestFinished(() => cluster.close());
  const [goes, stays] = cluster.nodes as [TestNode, TestNode];
  return { goes, stays, going: await open(goes.kv), staying: await open(stays.kv) };
}

const startLocks = () => start((kv) => openLocks("locks", { kv, lease }));
const startQueue = () => start((kv) => openQueue<string>("jobs", { kv, lease }));

it("releases only the locks whose holders finish or obey their signal", async () => {
  const { goes, going, staying } = await startLocks();
  const [short, long, unresponsive] = [
    await going.acquire("short"),
    await going.acquire("long"),
    await going.acquire("deaf"),
  ];
  void once(long.signal, "abort").then(() => long.release());
  void sleep(20).then(() => short.release());
  await goes.close();
  expect([short, long, unresponsive].map(({ signal }) => signal.aborted)).toEqual([
    false,
    true,
    true,
  ]);
  expect(await staying.tryAcquire("short")).not.toBeNull();
  expect(await staying.tryAcquire("long")).not.toBeNull();
  expect(await staying.tryAcquire("deaf")).toBeNull();
});

it("dequeues its lock waiters and releases acquisitions in flight", async () => {
  const { goes, stays, going, staying } = await startLocks();
  const lock = await staying.acquire("till");
  const calls: Promise<unknown>[] = [going.acquire("till"), going.acquire("till")];
  expect(await going.tryAcquire("till")).toBeNull();
  calls.push(going.acquire("asked"), going.tryAcquire("tried"));
  const closing = goes.close();
  calls.push(going.acquire("late"), going.tryAcquire("late"));
  const codes = await Promise.all(calls.map((call) => call.catch(({ code }) => code)));
  expect(codes).toEqual(Array(6).fill("CLOSED"));
  await closing;
  await lock.release();
  const kept = await openPart("locks", lockModule, { kv: stays.kv });
  await eventually("that nothing is kept", async () => (await kept.keys().next()).done === true);
});

it("closes while the application retries a lock in a tight loop", async () => {
  const { goes, going } = await startLocks();
  await going.acquire("held");
  const closing = goes.close();
  const refusals = [() => going.acquire("till"), () => going.tryAcquire("till")].map(
    async (ask) => {
      for (;;) {
        const code = await ask().catch(({ code }) => code);
        if (code !== "CLOSED") return code;
      }
    },
  );
  await closing;
  expect(await Promise.all(refusals)).toEqual(["NOT_ACTIVE", "NOT_ACTIVE"]);
});

it("reports completed jobs and requeues aborted or failed ones", async () => {
  const { goes, going, staying } = await startQueue();
  const closes = new AbortController();
  const handlers: Record<string, (job: Job<string>) => Promise<unknown>> = {
    short: () => once(closes.signal, "abort"),
    fails: () => once(closes.signal, "abort").then(() => Promise.reject(new Error("no database"))),
    long: ({ signal }) => once(signal, "abort"),
    deaf: never,
  };
  await going.addMany([...Object.keys(handlers), "later"].map((data) => ({ data, attempts: 1 })));
  const begun: string[] = [];
  going.work((job) => begun.push(job.data) && handlers[job.data]?.(job), { concurrency: 4 });
  await eventually("four jobs", () => begun.length === 4);
  const closing = goes.close();
  const late = going.work(({ data }) => begun.push(data));
  await sleep(20);
  closes.abort();
  await Promise.all([closing, late.close()]);
  expect(begun).toHaveLength(4);
  expect(await staying.counts()).toMatchObject({ waiting: 3, active: 1, dead: 0 });
  const again: string[] = [];
  staying.work(({ data, attempt }) => again.push(`${data} ${attempt}`));
  await eventually("the others", () => again.length === 3);
  expect(again).toEqual(["fails 1", "long 1", "later 1"]);
});

it("neither loses nor repeats jobs of a busy queue", async () => {
  const { goes, going, staying } = await startQueue();
  await going.addMany(Array.from({ length: 5_000 }, (_, at) => ({ data: `${at}` })));
  const done: string[] = [];
  await new Promise((resolve) => {
    going.work(({ data }) => done.push(data) === 1_000 && resolve(goes.close()));
  });
  expect(await staying.counts()).toMatchObject({ active: 0, waiting: 5_000 - done.length });
});

it("stores short cache computations and releases the leases of long ones", async () => {
  const open = (kv: RaftKVFunctions) => openCache("pages", { kv, lease, lifetime: lease });
  const { goes, going, staying } = await start(open);
  const computing = (key: string) =>
    new Promise<(value: string) => void>((begun) => void going.wrap(key, () => new Promise(begun)));
  const [found] = await Promise.all([computing("short"), computing("long")]);
  void sleep(20).then(() => found("first"));
  await goes.close();
  expect(await staying.get("short")).toBe("first");
  expect(await staying.wrap("long", () => "second")).toBe("second");
});

it("records completed scheduled runs and lets the others expire", async () => {
  const { goes, going, staying } = await start((kv) => kv.openSchedules("jobs", { lease }));
  const closes = new AbortController();
  const signals: AbortSignal[] = [];
  for (const name of ["fails", "long", "short"]) {
    await going.run(name, { every: 100 }, async ({ signal }) => {
      signals.push(signal);
      await once(name === "long" ? signal : closes.signal, "abort");
      if (name === "fails") throw new Error("no database");
    });
  }
  await eventually("three runs", () => signals.length === 3);
  void sleep(20).then(() => closes.abort());
  await goes.close();
  expect(signals.map(({ aborted }) => aborted).sort()).toEqual([false, false, true]);
  const outcomes = (await staying.list()).map(({ last }) => last?.outcome);
  expect(outcomes).toEqual([undefined, undefined, "done"]);
});

it("completes a leave that was not awaited", async () => {
  const { goes, going, staying } = await start((kv) => openPresence("rooms", { kv, lease }));
  void (await going.join("hall", "ada", {})).leave();
  await goes.close();
  expect(await staying.members("hall")).toEqual([]);
});

it("adds the jobs that were not awaited", async () => {
  const { goes, going, staying } = await startQueue();
  await Promise.all([going.add("first"), going.add("second"), goes.close()]);
  expect(await staying.counts()).toMatchObject({ waiting: 2 });
});

it("completes cache writes that were not awaited", async () => {
  const { goes, going, staying } = await start((kv) => openCache("pages", { kv, lifetime: lease }));
  const keys = ["kept", "deleted", "outdated"];
  const sets = keys.map((key) => going.set(key, 1, { tags: [key] }));
  await Promise.all([...sets, going.delete("deleted"), going.invalidate("outdated"), goes.close()]);
  const found = await Promise.all(keys.map((key) => staying.get(key)));
  expect(found).toEqual([1, undefined, undefined]);
});

const openAll = async (kv: RaftKVFunctions) => {
  const pages = new NextCache("pages", { kv });
  await pages.revalidate([]);
  return {
    pages,
    own: await openPart("own", cacheModule, { kv }),
    cache: await openCache("cache", { kv, lifetime: lease }),
    sessions: await openSessions("sessions", { kv, lifetime: lease }),
    values: await openValues("values", { kv }),
    rooms: await openPresence("rooms", { kv, lease }),
    queue: await openQueue<string>("jobs", { kv, lease }),
  };
};
type Parts = Awaited<ReturnType<typeof openAll>>;

/** A multi-step call, and a check that it has completed. */
type Prepared = [call: () => Promise<unknown>, isDone: (staying: Parts) => Promise<boolean>];
const STEPWISE: Record<string, (going: Parts) => Promise<Prepared>> = {
  "clear of a cache": async ({ cache }) => {
    await cache.set("key", 1);
    return [() => cache.clear(), async (it) => (await it.cache.get("key")) === undefined];
  },
  "set with tags": async ({ cache }) => [
    () => cache.set("key", 1, { tags: ["tag"] }),
    async (it) => (await it.cache.get("key")) === 1,
  ],
  "clear of sessions": async ({ sessions }) => {
    const id = await sessions.create({});
    return [() => sessions.clear(), async (it) => (await it.sessions.get(id)) === undefined];
  },
  "clear of some values": async ({ values }) => {
    await values.set("a:key", 1, undefined);
    return [() => values.clear("a:"), async (it) => (await it.values.get("a:key")) === undefined];
  },
  "set of Next.js": async ({ pages }) => {
    const page = { content: Uint8Array.of(1), tags: [], version: undefined, expire: undefined };
    return [() => pages.set("/", page), async (it) => "content" in (await it.pages.get("/", []))];
  },
  "update of a visit": async ({ rooms }) => {
    const visit = await rooms.join("hall", "ada", {});
    const call = () => visit.update({ isAway: true });
    return [call, async (it) => (await it.rooms.members("hall"))[0]?.data.isAway === true];
  },
  "add of a job": async ({ queue }) => [
    () => queue.add("job"),
    async (it) => (await it.queue.counts()).waiting === 1,
  ],
  "remove of an archived job": async ({ queue }) => {
    const jobs = Array(2_000).fill({ data: "x".repeat(1_000) });
    for (let turn = 0; turn < 6; turn++) await queue.addMany(jobs);
    await (queue as unknown as { store: QueueStore }).store.archive.maintain();
    return [() => queue.remove("6000"), async (it) => (await it.queue.counts()).waiting === 11_999];
  },
};

describe.each(Object.entries(STEPWISE))("%s", (_name, prepare) => {
  it("completes without being awaited", async () => {
    const { goes, going, staying } = await start(openAll);
    const [call, isDone] = await prepare(going);
    await Promise.all([call(), goes.close()]);
    expect(await isDone(staying)).toBe(true);
  });

  it("completes when started just before a close delay ends", async () => {
    const { goes, going, staying } = await start(openAll);
    const [call, isDone] = await prepare(going);
    const done = going.own.delayClose();
    const closing = goes.close();
    await sleep(1);
    const called = call();
    done();
    await Promise.all([called, closing]);
    expect(await isDone(staying)).toBe(true);
  });
});

it("is delayed once for a batch of jobs", async () => {
  const { going } = await startQueue();
  using delays = vi.spyOn(CloseDelays.prototype, "follow");
  await Promise.all([going.add("first"), going.add("second")]);
  expect(delays).toHaveBeenCalledOnce();
});

it("sends all messages published during a close delay", async () => {
  const { goes, going, staying } = await start((kv) => openMessages("messages", { kv }));
  const received: number[] = [];
  onTestFinished(staying.listen("news", (content) => received.push(...content)));
  const done = (await openPart("own", cacheModule, { kv: goes.kv })).delayClose();
  const closing = goes.close();
  for (const news of [7, 8]) {
    going.send("news", Uint8Array.of(news));
    await null;
  }
  done();
  await closing;
  await eventually("the messages", () => received.join() === "7,8", 2_000);
});

it("sends messages published just before close", async () => {
  const { goes, going, staying } = await start((kv) => openMessages("messages", { kv }));
  const received: number[] = [];
  onTestFinished(staying.listen("news", (content) => received.push(...content)));
  going.send("news", Uint8Array.of(7));
  await goes.close();
  await eventually("the message", () => received[0] === 7);
});

it("does not wait for messages published after close", async () => {
  const { goes, going } = await start((kv) => openMessages("messages", { kv }));
  const { prototype } = Keyspace;
  const { command } = prototype;
  let commands = 0;
  using sent = vi.spyOn(prototype, "command").mockImplementation(function (this: never, ...given) {
    if (++commands < 20) going.send("news", Uint8Array.of(8));
    return command.apply(this, given);
  });
  going.send("news", Uint8Array.of(7));
  await goes.close();
  expect(sent.mock.settledResults.filter(({ type }) => type === "fulfilled").length).toBeLessThan(
    10,
  );
});

it("releases the cache eviction lease", async () => {
  const { goes, going, staying } = await start((kv) => openPart("pages", cacheModule, { kv }));
  const visits = vi.spyOn(going, "commandOnAllKeys").mockImplementation(never);
  const cache = new Cache(going, lease, lease, { entries: 1_000, bytes: Number.POSITIVE_INFINITY });
  for (let key = 0; key < 1_200; key++) cache.set(`${key}`, key).catch(() => {});
  await eventually("a visit", () => visits.mock.calls.length > 0);
  await goes.close();
  expect(await staying.query(["tag", ""], null)).toBeUndefined();
});
