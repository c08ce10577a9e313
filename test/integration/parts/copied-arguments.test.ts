/** Every call works with the arguments that it was given, whatever its caller does with them next. */
import type { SessionData } from "express-session";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { openSessionStore } from "../../../ts/adapters/express-session.ts";
import { openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { pageCache } from "../../../ts/adapters/nextjs.ts";
import { componentCache } from "../../../ts/adapters/nextjs-use-cache.ts";
import { openUnstorageDriver } from "../../../ts/adapters/unstorage.ts";
import {
  connect,
  type Key,
  openStore,
  type RaftKVClient,
  type RaftKVFunctions,
} from "../../../ts/index.ts";
import {
  openCache,
  openChannels,
  openLimiter,
  openLocks,
  openPresence,
  openQueue,
  openSessions,
} from "../../../ts/parts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { range } from "../node/listing/support.ts";
import { mapModule } from "../node/support/modules.ts";
import { collect, eventually } from "../node/support/waiting.ts";

const policy = { maxShards: 1 };
const HOUR_MS = 3_600_000;
const VALUE = { list: [1, { deep: "given" }], map: new Map([["a", [1]]]), bytes: Uint8Array.of(7) };
const value = () => structuredClone(VALUE);

/** Changes everything that can be changed in place. */
function scramble(part: unknown): void {
  if (typeof part !== "object" || part === null) return;
  if (part instanceof Uint8Array) part.fill(255);
  else if (part instanceof Date) part.setTime(0);
  else if (part instanceof Map) {
    part.forEach(scramble);
    part.clear();
  } else if (Array.isArray(part) || Object.getPrototypeOf(part) === Object.prototype) {
    for (const [name, inner] of Object.entries(part)) {
      scramble(inner);
      Reflect.set(part, name, "scrambled");
    }
  }
}

/** Calls a method, and scrambles its arguments as soon as it has returned. */
// biome-ignore lint/suspicious/noExplicitAny: The table calls overloaded methods by name.
function call(target: object, method: string, ...args: unknown[]): any {
  const result = Reflect.apply(Reflect.get(target, method), target, args);
  args.forEach(scramble);
  return result;
}

/** `name` is a keyspace for this row alone. */
type Row = (on: { kv: RaftKVFunctions; name: string }) => Promise<void>;

const keysOf = (entries: readonly { key: Key }[]) => entries.map(({ key }) => key);

async function filledStore({ kv, name }: Parameters<Row>[0]) {
  const store = await openStore({ kv, name, policy });
  for (const key of [
    ["a", 1],
    ["a", 2],
    ["scrambled", 1],
  ])
    await store.set(key, 1);
  return store;
}

const ROWS: Record<string, Row> = {
  async "keyspace calls"({ kv, name }) {
    const opening = call(
      kv,
      "openKeyspace",
      name,
      Object.freeze({ ...mapModule }),
      null,
      { maxShards: 1 },
      { ordered: true },
    );
    const space = await opening;
    const waited = call(space, "waitFor", ["k"], "get", Boolean, { interval: 10 });
    const watch = call(space, "watch", { keys: [["k"]] });
    await call(space, "command", ["k"], { set: value() }, { id: "once" });
    expect([await waited, await call(space, "query", ["k"], "get", { retry: 5 })]).toEqual([
      VALUE,
      VALUE,
    ]);
    expect((await watch[Symbol.asyncIterator]().next()).value.after).toEqual(VALUE);
    await call(space, "command", ["k", 1], { set: 1 });
    await call(space, "commandOnAllKeys", { set: value() }, { retry: 5 });
    await call(kv, "commandOnAllKeysInShard", `${name}_0`, { set: value() }, { retry: 5 });
    const entries = [{ key: ["k", 1], value: VALUE }];
    expect(await call(space, "list", { prefix: ["k"], query: "get" })).toEqual({ entries });
    expect(await collect(call(space, "entries", { prefix: ["k"], query: "get" }))).toEqual(entries);
    expect(await call(space, "count", { prefix: ["k"] })).toBe(1);
  },
  async "store reads and writes"({ kv, name }) {
    const store = await openStore({ kv, name, policy });
    await call(store, "set", ["set"], value(), { ttl: HOUR_MS });
    await call(store, "setIfAbsent", ["absent"], value(), { ttl: HOUR_MS });
    expect(await call(store, "compareAndSet", ["set"], value(), [value()])).toBe(true);
    expect(await call(store, "increment", ["count"], 2, { ttl: HOUR_MS })).toBe(2);
    expect(await call(store, "expire", ["count"], Infinity, { retry: 5 })).toBe(true);
    expect(await call(store, "ttl", ["count"], { retry: 5 })).toBe(Infinity);
    expect(await call(store, "delete", ["count"], { retry: 5 })).toBe(true);
    expect(await call(store, "get", ["set"], { retry: 5 })).toEqual([VALUE]);
    const many = await call(
      store,
      "getMany",
      range(0, 600).map(() => ["absent"]),
      { retry: 5 },
    );
    expect(many).toEqual(range(0, 600).map(() => VALUE));
  },
  // The first call of each kind is repeated after it has built the index.
  async "store.list"(on) {
    const { entries } = await call(await filledStore(on), "list", { prefix: ["a"] });
    expect(keysOf(entries)).toEqual([
      ["a", 1],
      ["a", 2],
    ]);
  },
  async "store.entries"(on) {
    const entries = await collect<{ key: Key }>(
      call(await filledStore(on), "entries", { prefix: ["a"] }),
    );
    expect(keysOf(entries)).toEqual([
      ["a", 1],
      ["a", 2],
    ]);
  },
  async "store.count"(on) {
    expect(await call(await filledStore(on), "count", { prefix: ["a"] })).toBe(2);
  },
  async "store.clear"(on) {
    const store = await filledStore(on);
    await call(store, "clear", { prefix: ["a"] });
    expect(await collect(store.keys())).toEqual([["scrambled", 1]]);
  },
  async "transactions, and the writes that wait for them"({ kv, name }) {
    const store = await openStore({ kv, name, policy });
    const operation = call(store.atomic(), "set", ["a"], value(), { ttl: HOUR_MS });
    const committed = call(call(operation, "check", ["a"], value()), "commit", { id: name });
    expect(await call(store, "compareAndSet", ["a"], value(), [value()])).toBe(true);
    expect(await committed).toMatchObject({ ok: true });
    const callback = async (tx: { defer: object }) => {
      call(tx.defer, "set", ["deferred"], value());
      await call(tx, "set", ["b"], value(), { ttl: HOUR_MS });
      return call(tx, "getMany", [["a"], ["b"]]);
    };
    expect(await call(store, "transaction", callback, { timeout: 60_000 })).toEqual([
      [VALUE],
      VALUE,
    ]);
    expect(await store.get(["deferred"])).toEqual(VALUE);
  },
  async cache({ kv, name }) {
    const cache = await openCache(name, { kv, policy, lifetime: HOUR_MS });
    await call(cache, "set", "plain", value());
    await call(cache, "set", "tagged", value(), { tags: ["tag"] });
    await Promise.all([
      cache.set("second", 1, { tags: ["other"] }),
      call(cache, "set", "second", value()),
    ]);
    await call(cache, "wrap", "wrapped", value, { tags: ["tag"] });
    const read = () =>
      Promise.all(["plain", "second", "tagged", "wrapped"].map((key) => cache.get(key)));
    expect(await read()).toEqual([VALUE, VALUE, VALUE, VALUE]);
    await cache.invalidate("tag");
    expect(await read()).toEqual([VALUE, VALUE, undefined, undefined]);
    await Promise.all([cache.set("plain", 1, { tags: ["new"] }), cache.clear()]);
    expect(await cache.get("plain")).toBeUndefined();
  },
  async sessions({ kv, name }) {
    const sessions = await openSessions(name, { kv, policy, lifetime: HOUR_MS });
    const id = await call(sessions, "create", { first: value() }, { lifetime: HOUR_MS });
    await call(sessions, "update", id, { second: value() }, { lifetime: HOUR_MS });
    expect(await call(sessions, "touch", id, { lifetime: HOUR_MS })).toBe(true);
    expect(await sessions.get(id)).toEqual({ first: VALUE, second: VALUE });
  },
  async channels({ kv, name }) {
    await using channels = await openChannels(name, { kv, policy });
    const heard = new Promise((resolve) => channels.subscribe("news", resolve));
    await call(channels, "publish", "news", value());
    expect(await heard).toEqual(VALUE);
  },
  async presence({ kv, name }) {
    const presence = await openPresence(name, { kv, policy });
    await using visit = await call(presence, "join", "room", "ada", {
      first: VALUE.list.map((it) => structuredClone(it)),
    });
    await call(visit, "update", { second: { list: [1] } });
    const data = { first: VALUE.list, second: { list: [1] } };
    expect(await presence.members("room")).toEqual([{ id: "ada", data }]);
  },
  async "locks and limits"({ kv, name }) {
    const locks = await openLocks(name, { kv, policy });
    const first = await call(locks, "acquire", "key", { wait: HOUR_MS });
    const second = call(locks, "run", "key", () => "ran", { wait: HOUR_MS });
    await first.release();
    expect(await second).toBe("ran");
    const limits = [{ points: 5, per: HOUR_MS }];
    const limiter = await call({ openLimiter }, "openLimiter", `${name}-limits`, {
      kv,
      limits,
      policy: { maxShards: 1 },
    });
    expect(await limiter.consume("key")).toMatchObject({ remaining: 4 });
  },
  async queue({ kv, name }) {
    const [queue, store] = [
      await openQueue(name, { kv, policy }),
      await openStore({ kv, name: `${name}-store` }),
    ];
    await call(queue, "add", value(), {
      id: "one",
      priority: 3,
      backoff: { type: "fixed", delay: 5 },
    });
    await call(queue, "addMany", [{ data: value(), id: "many", priority: 2 }]);
    await call(store.atomic(), "enqueue", queue, value(), { id: "atomic", priority: 1 }).commit();
    await store.transaction((tx) => call(tx, "enqueue", queue, value(), { id: "callback" }));
    const { jobs } = await call(queue, "list", "waiting", { limit: 10 });
    expect(jobs).toMatchObject(
      ["one", "many", "atomic", "callback"].map((id) => ({ id, data: VALUE })),
    );
    const limits = () => ({ rate: { max: 100, duration: 10 } });
    expect(await call(queue, "setLimits", limits())).toEqual(limits());
  },
  async schedules({ kv, name }) {
    const schedules = await call(kv, "openSchedules", name, { lease: 10_000 });
    await call(schedules, "run", "hourly", { every: HOUR_MS }, () => undefined);
    expect(await schedules.list()).toMatchObject([{ name: "hourly", timing: { every: HOUR_MS } }]);
    await schedules.close();
  },
  async "keyv and unstorage"({ kv, name }) {
    const keyv = await openKeyvStore(name, { kv, policy });
    await call(keyv, "set", "key", value());
    const keys = () => range(0, 1_001).map(() => "key");
    expect((await call(keyv, "getMany", keys())).at(-1)).toEqual(VALUE);
    expect((await call(keyv, "hasMany", keys())).at(-1)).toBe(true);
    const driver = await openUnstorageDriver(`${name}-driver`, { kv, policy });
    await call(driver, "setItemRaw", "key", value(), { ttl: 3_600 });
    expect(await driver.getItemRaw("key")).toEqual(VALUE);
  },
  async "express-session"({ kv, name }) {
    const store = await openSessionStore(name, { kv, policy });
    const cookie = () => ({ originalMaxAge: HOUR_MS, expires: new Date(Date.now() + HOUR_MS) });
    const session = { cookie: cookie(), cart: [1] } as unknown as SessionData;
    const touched = new Promise((resolve) => {
      store.set("id", session);
      call(store, "touch", "id", session, resolve);
    });
    expect(await touched).toBeNull();
    expect(await store.sessions.get("id")).toMatchObject({ cart: [1] });
  },
  async "Next.js pages"({ kv, name }) {
    const cache = new (pageCache(name, { kv, policy }))({});
    const get = (key: string) => call(cache, "get", key, { kind: "FETCH", tags: [], softTags: [] });
    for (const key of ["a", "b"]) {
      await call(cache, "set", key, value(), { fetchCache: true, tags: [key] });
      expect((await eventually("the entry", () => get(key))) as object).toMatchObject({
        value: VALUE,
      });
    }
    await call(cache, "revalidateTag", ["a"]);
    expect(await get("a")).toBeNull();
    await eventually("the other entry", () => get("b"));
  },
  async "Next.js components"({ kv, name }) {
    const cache = componentCache(name, { kv, policy });
    const times = { stale: 30, timestamp: Date.now(), expire: 3_600, revalidate: 60 };
    await cache.set(
      "key",
      Promise.resolve({ value: new Blob(["x"]).stream(), tags: [], ...times }),
    );
    await eventually("the entry", () => cache.get("key", ["soft"]));
    await call(cache, "updateTags", ["soft"]);
    expect(await call(cache, "get", "key", ["soft"])).toBeUndefined();
  },
};

let cluster: TestCluster;
let client: RaftKVClient;

beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 1 });
  client = await connect({ seeds: cluster.nodes.map(({ address }) => address) });
});

afterAll(async () => {
  await client.close();
  await cluster.close();
});

describe.each(["member", "client"])("on a %s", (caller) => {
  it.each(Object.keys(ROWS).map((title, at) => ({ title, at })))(
    "$title",
    async ({ title, at }) => {
      const member = cluster.nodes[0]!.kv;
      const name = `${caller}-${at}`;
      if (caller === "member") return ROWS[title]!({ kv: member, name });
      // Members run the modules that are not built in.
      if (at === 0) await member.openKeyspace(name, mapModule, null, policy, { ordered: true });
      await ROWS[title]!({ kv: client.kv, name });
    },
  );
});

it("the settings of a keyspace", async () => {
  const { kv } = cluster.nodes[0]!;
  await kv.openKeyspace("settings", mapModule, null, policy);
  await call(kv, "setKeyspacePolicy", "settings", { maxShards: 3 });
  await call(kv, "setKeyspaceOptions", "settings", { replicas: 1 });
  expect(await kv.getKeyspacePolicy("settings")).toMatchObject({ maxShards: 3 });
});
