/**
 * Every call on data has a span in its caller's context. The tables must name every method, so a
 * new one fails the type check until it is added here.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { tracingChannel } from "node:diagnostics_channel";
import { afterEach, beforeEach, expect, it } from "vitest";
import { type CallTrace, openStore } from "../../../ts/index.ts";
import * as parts from "../../../ts/parts/index.ts";
import { mapModule } from "./support/modules.ts";
import { openNode } from "./support/nodes.ts";

type Method<T> = {
  [Name in keyof T]-?: T[Name] extends (...args: never) => unknown ? Name : never;
}[keyof T] &
  string;

/** Why a method has no span of its own. */
type Exemption = "sends nothing" | "a stream" | "setup or metadata" | "@internal";

/** `caller` differs between concurrent calls. */
type Calls<T> = Record<Method<T>, ((caller: string) => unknown) | Exemption>;

const indexes = { owner: { fields: ["owner"], unique: true } };
const CHANNELS = ["command", "query"].map((name) => tracingChannel(`raft-kv:${name}`));
const context = new AsyncLocalStorage<CallTrace[]>();
const record = (trace: unknown) => context.getStore()?.push(trace as CallTrace);

beforeEach(() => {
  for (const { start } of CHANNELS) start.subscribe(record);
});
afterEach(() => {
  for (const { start } of CHANNELS) start.unsubscribe(record);
});

async function spansOf(call: () => unknown): Promise<CallTrace[]> {
  const spans: CallTrace[] = [];
  await context.run(spans, async () => {
    const result = await call();
    if (Symbol.asyncIterator in Object(result)) for await (const _ of result as AsyncIterable<0>);
  });
  return spans;
}

/** Makes each call twice at once, because calls that share a command each need a span. */
async function expectSpans<T>(_subject: T, calls: NoInfer<Calls<T>>): Promise<void> {
  for (const [name, call] of Object.entries<Calls<T>[Method<T>]>(calls)) {
    if (typeof call !== "function") continue;
    for (const spans of await Promise.all(["a", "b"].map((it) => spansOf(() => call(it))))) {
      const outcomes = spans.map(({ outcome }) => outcome);
      expect(outcomes, name).toContain("ok");
    }
  }
}

it("keyspaces and transactions", async () => {
  const { kv } = await openNode();
  const space = await kv.openKeyspace(
    "kv",
    mapModule,
    null,
    { maxShards: 1 },
    { ordered: true, indexes },
  );
  const set = { set: 1 };
  await expectSpans(space, {
    command: (key) => space.command(key, set),
    query: (key) => space.query(key, "get"),
    queryMany: (key) => space.queryMany([key], "get"),
    waitFor: (key) => space.waitFor(key, "get", () => true),
    keys: () => space.keys(),
    list: () => space.list(),
    entries: () => space.entries(),
    count: () => space.count(),
    commandOnAllKeys: () => space.commandOnAllKeys(set),
    clear: () => space.clear(),
    index: "sends nothing",
    watch: "a stream",
    shards: "setup or metadata",
    ...{ delayClose: "sends nothing", beforeClose: "sends nothing" },
    ...{ logWarning: "@internal", planCall: "@internal", hasKnownShards: "@internal" },
    ...{ afterShardLookup: "@internal", findFor: "@internal", traceWrite: "@internal" },
    ...{ waitInBackground: "@internal", defers: "@internal" },
  });
  const setup = "setup or metadata";
  const index = space.index("owner");
  await expectSpans(index, {
    get: () => index.get("ada"),
    list: () => index.list(),
    entries: () => index.entries(),
    count: () => index.count(),
    status: setup,
  });
  await expectSpans(kv, {
    command: (key) => kv.command("kv", key, set),
    query: (key) => kv.query("kv", key, "get"),
    atomic: (key) => kv.atomic().command(space, key, set).commit(),
    transaction: (key) => kv.transaction((tx) => tx.command(space, key, set)),
    snapshot: () => kv.snapshot([space], () => undefined),
    keys: () => kv.keys("kv"),
    list: () => kv.list("kv"),
    listKeysInShard: () => kv.listKeysInShard("kv_0"),
    commandOnAllKeysInShard: () => kv.commandOnAllKeysInShard("kv_0", set),
    ...{ init: setup, registerKeyspace: setup, openKeyspace: setup, bindKeyspace: setup },
    ...{ openSchedules: setup, deregisterKeyspace: setup, listKeyspaces: setup, shards: setup },
    ...{ getKeyspacePolicy: setup, setKeyspacePolicy: setup, setKeyspaceOptions: setup },
    ...{ createIndex: setup, dropIndex: setup, listIndexes: setup },
    reduceKeyspaceShardNames: setup,
  });
  const schedules = await kv.openSchedules("jobs");
  await expectSpans(schedules, {
    run: (name) => schedules.run(name, { every: 86_400_000 }, () => undefined),
    list: () => schedules.list(),
    remove: (name) => schedules.remove(name),
    close: setup,
  });
});

it("the store", async () => {
  const store = await openStore({ kv: (await openNode()).kv, ordered: true, indexes });
  const index = store.index("owner");
  await expectSpans(index, {
    get: () => index.get("ada"),
    list: () => index.list(),
    entries: () => index.entries(),
    count: () => index.count(),
    status: "setup or metadata",
  });
  await expectSpans(store, {
    set: (key) => store.set(key, 1),
    setMany: (key) => store.setMany([[key, 1]]),
    setIfAbsent: (key) => store.setIfAbsent(key, 1),
    compareAndSet: (key) => store.compareAndSet(key, 1, 2),
    increment: (key) => store.increment(key),
    expire: (key) => store.expire(key, 60_000),
    get: (key) => store.get(key),
    getMany: (key) => store.getMany([key]),
    ttl: (key) => store.ttl(key),
    atomic: (key) => store.atomic().increment(key).commit(),
    transaction: (key) => store.transaction((tx) => tx.get(key)),
    snapshot: () => store.snapshot(() => undefined),
    list: () => store.list(),
    entries: () => store.entries(),
    keys: () => store.keys(),
    count: () => store.count(),
    delete: (key) => store.delete(key),
    deleteMany: (key) => store.deleteMany([key]),
    clear: () => store.clear(),
    watch: "a stream",
    in: "sends nothing",
    index: "sends nothing",
    close: "setup or metadata",
  });
});

it("a transaction is one span, which counts its runs; a failed check is no error", async () => {
  const store = await openStore({ kv: (await openNode()).kv });
  let runs = 0;
  const [transaction, ...others] = await spansOf(() =>
    store.transaction(async (tx) => {
      await tx.set("copy", (await tx.get("original")) ?? 0);
      if (runs++ === 0) await context.exit(() => store.set("original", 1));
    }),
  );
  expect([transaction, others]).toMatchObject([{ operation: "transaction", outcome: "ok" }, []]);
  expect(transaction?.attempts).toBeGreaterThan(1);
  const [atomic] = await spansOf(() => store.atomic().check("original", 2).delete("copy").commit());
  expect(atomic).toMatchObject({ operation: "atomic", keyspace: "store", outcome: "not applied" });
  expect(atomic).not.toHaveProperty("error");
});

type Opener = Exclude<Extract<keyof typeof parts, `open${string}`>, "openPart">;

const PARTS: Record<Opener, (options: Pick<parts.PartOptions, "kv">) => Promise<void>> = {
  async openCache(options) {
    const cache = await parts.openCache("part", { ...options, lifetime: 60_000 });
    await expectSpans(cache, {
      wrap: () => cache.wrap("shared", () => 1),
      set: () => cache.set("shared", 1),
      get: () => cache.get("shared"),
      delete: () => cache.delete("shared"),
      invalidate: () => cache.invalidate("tag"),
      clear: () => cache.clear(),
    });
  },
  async openChannels(options) {
    await using channels = await parts.openChannels("part", options);
    await expectSpans(channels, {
      publish: (text) => channels.publish("news", text),
      subscribe: "a stream",
      close: "setup or metadata",
    });
  },
  async openCounters(options) {
    const counters = await parts.openCounters("part", options);
    await expectSpans(counters, {
      add: () => counters.add("shared"),
      set: () => counters.set("shared", 1),
      get: () => counters.get("shared"),
    });
  },
  async openLeaderboards(options) {
    const boards = await parts.openLeaderboards("part", options);
    await expectSpans(boards, {
      set: (member) => boards.set("board", member, 1),
      add: (member) => boards.add("board", member, 1),
      top: () => boards.top("board"),
      rank: (member) => boards.rank("board", member),
      around: (member) => boards.around("board", member),
      remove: (member) => boards.remove("board", member),
      clear: () => boards.clear("board"),
    });
  },
  async openLimiter(options) {
    const limits = { points: 10, per: 60_000 };
    const limiter = await parts.openLimiter("part", { ...options, limits });
    await expectSpans(limiter, {
      consume: () => limiter.consume("shared"),
      get: () => limiter.get("shared"),
      reset: () => limiter.reset("shared"),
    });
  },
  async openLocks(options) {
    const locks = await parts.openLocks("part", options);
    const held = new Map<string, parts.Lock>();
    await expectSpans(locks, {
      run: () => locks.run("shared", () => undefined),
      acquire: async (key) => void held.set(key, await locks.acquire(key)),
      tryAcquire: (key) => locks.tryAcquire(key),
    });
    await expectSpans(held.get("a")!, {
      release: (key) => held.get(key)!.release(),
      renewUntilReleased: "@internal",
    });
  },
  async openPresence(options) {
    const presence = await parts.openPresence("part", options);
    const visits = new Map<string, parts.Visit>();
    await expectSpans(presence, {
      join: async (id) => void visits.set(id, await presence.join("room", id, {})),
      members: () => presence.members("room"),
      watch: "a stream",
    });
    await expectSpans(visits.get("a")!, {
      update: (id) => visits.get(id)!.update({ isTyping: true }),
      leave: (id) => visits.get(id)!.leave(),
    });
  },
  async openQueue(options) {
    const queue = await parts.openQueue("part", options);
    const worker = queue.work(() => "done");
    await queue.add("job", { id: "done", keepResult: 60_000 });
    await queue.waitForResult("done");
    await worker.close();
    await expectSpans(queue, {
      add: (id) => queue.add("job", { id }),
      addMany: () => queue.addMany([{ data: "job" }]),
      waitForResult: () => queue.waitForResult("done"),
      counts: () => queue.counts(),
      status: () => queue.status(),
      get: (id) => queue.get(id),
      list: () => queue.list("waiting"),
      pause: () => queue.pause(),
      resume: () => queue.resume(),
      cancel: (id) => queue.cancel(id),
      dead: () => queue.dead(),
      retry: (id) => queue.retry(id),
      remove: (id) => queue.remove(id),
      retryDead: () => queue.retryDead(),
      removeDead: () => queue.removeDead(),
      setLimits: () => queue.setLimits({ concurrency: 2 }),
      drain: () => queue.drain(),
      skipMissing: () => queue.skipMissing(),
      work: "a stream",
      addCommand: "sends nothing",
      addCommandLike: "@internal",
      ...{ totals: "@internal", drainFor: "@internal", editAsSeen: "@internal" },
    });
  },
  async openSessions(options) {
    const sessions = await parts.openSessions("part", { ...options, lifetime: 60_000 });
    await expectSpans(sessions, {
      create: (id) => sessions.create(id, {}),
      get: (id) => sessions.get(id),
      update: (id) => sessions.update(id, { user: "ada" }),
      touch: (id) => sessions.touch(id),
      all: () => sessions.all(),
      destroy: (id) => sessions.destroy(id),
      clear: () => sessions.clear(),
      beforeClose: "sends nothing",
    });
  },
  async openStreams(options) {
    const streams = await parts.openStreams("part", options);
    await expectSpans(streams, {
      append: (entry) => streams.append("shared", entry),
      read: () => streams.read("shared"),
      info: () => streams.info("shared"),
      names: () => streams.names(),
      status: () => streams.status(),
      remove: (stream) => streams.remove(stream),
      removeConsumer: (name) => streams.removeConsumer(name),
      consume: "a stream",
      ...{ appendCommand: "sends nothing", hook: "sends nothing" },
    });
  },
};

it.each(Object.entries(PARTS))("the part from %s", async (_name, check) => {
  await check({ kv: (await openNode()).kv });
});
