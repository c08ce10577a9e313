/** The shared cache: stampede protection, invalidation and expiry. */
import { expect, it, vi } from "vitest";
import { RaftKVError } from "../../../ts/index.ts";
import { Cache } from "../../../ts/parts/cache/cache.ts";
import { cacheModule } from "../../../ts/parts/cache/module.ts";
import { SingleFlight } from "../../../ts/parts/cache/single-flight.ts";
import { type CacheOptions, openCache } from "../../../ts/parts/index.ts";
import { openPart } from "../../../ts/parts/part.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { sleep } from "../node/support/waiting.ts";

const LIFETIME = 3_600_000;

/** Starts a cluster and opens the same cache on each node. */
async function start(
  nodes: number,
  options: Partial<CacheOptions> = {},
): Promise<{ cluster: TestCluster; caches: [Cache, Cache, Cache] }> {
  const cluster = await createTestCluster({ nodes });
  const open = ({ kv }: TestCluster["nodes"][0]) =>
    openCache("cache", { kv, lifetime: LIFETIME, ...options });
  return { cluster, caches: (await Promise.all(cluster.nodes.map(open))) as [Cache, Cache, Cache] };
}

/** A computation that signals its start and finishes on demand. */
function controlledComputation<Value>(): {
  readonly begun: Promise<void>;
  readonly compute: () => Promise<Value>;
  end(value: Value | Promise<Value>): void;
} {
  let [begin, end] = [() => {}, (_: Value | Promise<Value>) => {}];
  const begun = new Promise<void>((resolve) => {
    begin = resolve;
  });
  const ended = new Promise<Value>((resolve) => {
    end = resolve;
  });
  const compute = () => {
    begin();
    return ended;
  };
  return { begun, compute, end: (value) => end(value) };
}

const never = () => Promise.reject(new Error("this must not be computed"));

it("shares one tag query among concurrent reads only", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const { kv } = cluster.nodes[0]!;
  const keyspace = await openPart("cache", cacheModule, { kv }, []);
  const cache = new Cache(keyspace, LIFETIME, LIFETIME);
  const keys = Array.from({ length: 50 }, (_, at) => `key ${at}`);
  await Promise.all(keys.map((key) => cache.set(key, key, { tags: ["all"] })));
  const query = vi.spyOn(keyspace, "query");
  expect(await Promise.all(keys.map((key) => cache.get(key)))).toEqual(keys);
  expect(query.mock.calls.length).toBeLessThan(keys.length + 10);
  await cache.invalidate("all");
  expect(await cache.get("key 0")).toBeUndefined();
});

it("computes once for many concurrent callers", async () => {
  const { cluster, caches } = await start(3);
  await using _ = cluster;
  let computed = 0;
  const compute = async () => {
    computed += 1;
    await new Promise((resolve) => setTimeout(resolve, 50));
    return { price: 7 };
  };
  const callers = [...caches, ...caches, ...caches].map((cache) => cache.wrap("lamp", compute));
  for (const found of await Promise.all(callers)) expect(found).toEqual({ price: 7 });
  expect(computed).toBe(1);
  expect(await caches[0].get("lamp")).toEqual({ price: 7 });

  // `undefined` is cached like any other value.
  expect(await caches[0].wrap("none", () => undefined)).toBeUndefined();
  expect(await caches[1].wrap("none", never)).toBeUndefined();
  await caches[1].clear();
  expect(await caches[0].get("lamp")).toBeUndefined();
});

it("lets another caller compute after a crash or an exception", async () => {
  const { cluster, caches } = await start(3, { lease: 60_000 });
  await using _ = cluster;
  const [a, b, c] = caches;
  const dying = controlledComputation<string>();
  const lost = a.wrap("lamp", dying.compute);
  await dying.begun;
  const others = [b.wrap("lamp", () => "b"), c.wrap("lamp", () => "c")];
  await cluster.kill(cluster.nodes[0] as TestCluster["nodes"][0]);
  await cluster.settled();
  cluster.advanceTime(60_000);
  const [one, other] = await Promise.all(others);
  expect(["b", "c"]).toContain(one);
  expect(other).toBe(one);
  // The caller gets its result even though it cannot be stored.
  dying.end("a");
  expect(await lost).toBe("a");
  expect(await b.get("lamp")).toBe(one);

  const failing = controlledComputation<string>();
  const failed = b.wrap("chair", failing.compute);
  await failing.begun;
  const waiting = [b.wrap("chair", () => "next"), c.wrap("chair", () => "next")];
  failing.end(Promise.reject(new Error("no stock")));
  await expect(failed).rejects.toThrow("no stock");
  expect(await Promise.all(waiting)).toEqual(["next", "next"]);
});

/** A cache whose queries are counted. */
async function spiedOn({ kv }: TestCluster["nodes"][0]) {
  const keyspace = await openPart("cache", cacheModule, { kv }, []);
  return { query: vi.spyOn(keyspace, "query"), cache: new Cache(keyspace, LIFETIME, 10_000) };
}

it("wakes one waiter after an exception and all waiters after success", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const { cache, query } = await spiedOn(cluster.nodes[0] as TestCluster["nodes"][0]);
  let computed = 0;
  const callers = Array.from({ length: 100 }, (_, at) => {
    const compute = () => (++computed > 80 ? "found" : Promise.reject(at));
    return cache.wrap("lamp", compute).catch((error) => (error === at ? "own error" : error));
  });
  const ends = (await Promise.all(callers)).sort();
  expect(ends).toEqual([...Array(20).fill("found"), ...Array(80).fill("own error")]);
  expect(computed).toBe(81);
  expect(query.mock.calls.length).toBeLessThan(4 * callers.length);
});

it("skips the lookup after a run of misses, until it meets an entry", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await openPart("cache", cacheModule, { kv: cluster.nodes[0]!.kv }, []);
  const cache = new Cache(keyspace, LIFETIME, 10_000);
  const [query, command] = [vi.spyOn(keyspace, "query"), vi.spyOn(keyspace, "command")];
  const cost = async (key: string) => {
    for (const spy of [query, command]) spy.mockClear();
    expect(await cache.wrap(key, () => key)).toBe(key);
    return { queries: query.mock.calls.length, commands: command.mock.calls.length };
  };
  const miss = async (prefix: string) => {
    for (let at = 0; at < 32; at++)
      expect(await cost(`${prefix} ${at}`)).toEqual({ queries: 1, commands: 2 });
    expect(await cost(`${prefix} cold`)).toEqual({ queries: 0, commands: 2 });
  };
  await miss("a");
  expect(await cost("a 0")).toEqual({ queries: 1, commands: 1 });
  expect(await cost("a 0")).toEqual({ queries: 1, commands: 0 });

  // An entry is found even while writes are rejected.
  await miss("b");
  command.mockRejectedValueOnce(
    new RaftKVError("OVERLOADED", "no room", { outcome: "not applied" }),
  );
  expect(await cache.wrap("a 0", never)).toBe("a 0");

  // An invalidated entry is replaced, by one of the concurrent callers.
  await cache.set("lamp", "old", { tags: ["lamps"] });
  await cache.invalidate("lamps");
  await miss("c");
  const callers = [() => "new", never, never].map((compute) => cache.wrap("lamp", compute));
  expect(await Promise.all(callers)).toEqual(["new", "new", "new"]);
});

it("rejects all waiters when lookups fail", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const { cache, query } = await spiedOn(cluster.nodes[0] as TestCluster["nodes"][0]);
  const failing = controlledComputation<string>();
  const first = cache.wrap("lamp", failing.compute);
  await failing.begun;
  const callers = [first, ...[1, 2, 3].map(() => cache.wrap("lamp", never))];
  await cache.get("lamp");
  query.mockRejectedValue("out of reach");
  failing.end(Promise.reject("no stock"));
  const ends = await Promise.all(callers.map((caller) => caller.catch((error) => error)));
  expect(ends).toEqual(["no stock", ...Array(3).fill("out of reach")]);
  query.mockRestore();
  expect(await cache.wrap("lamp", () => 1)).toBe(1);
});

it("takes over a computation that never finishes", async () => {
  const { cluster, caches } = await start(2, { lease: 30 });
  await using _ = cluster;
  const [a, b] = caches;
  const stuck = controlledComputation<string>();
  void a.wrap("lamp", stuck.compute);
  await stuck.begun;
  const found = await Promise.all([a.wrap("lamp", () => "next"), b.wrap("lamp", () => "next")]);
  expect(found).toEqual(["next", "next"]);
});

it("invalidates all entries with a tag, including pending computations", async () => {
  const { cluster, caches } = await start(2);
  await using _ = cluster;
  const [a, b] = caches;
  const names = Array.from({ length: 50 }, (_, at) => `lamp-${at}`);
  await Promise.all(names.map((name) => a.set(name, 1, { tags: ["lamps", name] })));
  await a.set("chair", 1, { tags: ["chairs"] });
  const all = () => Promise.all(names.map((name) => b.get(name)));
  expect(await all()).toEqual(names.map(() => 1));

  const late = controlledComputation<string>();
  const computing = a.wrap("desk lamp", late.compute, { tags: ["lamps"] });
  await late.begun;
  await b.invalidate("lamps");
  expect(await all()).toEqual(names.map(() => undefined));
  expect(await b.get("chair")).toBe(1);
  const after = [a, b].map((cache) => cache.wrap("desk lamp", () => "new", { tags: ["lamps"] }));
  late.end("old");
  expect(await computing).toBe("old");
  expect(await Promise.all(after)).toEqual(["new", "new"]);
  expect(await a.wrap("desk lamp", never)).toBe("new");

  await a.set("lamp-0", 2, { tags: ["lamps"] });
  expect(await b.get("lamp-0")).toBe(2);
  await b.invalidate("lamp-0");
  expect(await b.get("lamp-0")).toBe(2);
});

it("discards a computation that began before a delete or set", async () => {
  const { cluster, caches } = await start(2);
  await using _ = cluster;
  const [a, b] = caches;
  for (const [change, left] of [
    [() => b.delete("lamp"), undefined],
    [() => b.set("lamp", "set"), "set"],
  ] as const) {
    const late = controlledComputation<string>();
    const computing = a.wrap("lamp", late.compute);
    await late.begun;
    await change();
    late.end("old");
    expect(await computing).toBe("old");
    expect(await b.get("lamp")).toBe(left);
  }
});

it("expires entries after their TTL and retains tags as long", async () => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  await cache.set("short", 1, { tags: ["a"] });
  await cache.set("long", 2, { lifetime: 100 * LIFETIME, tags: ["a", "a"] });
  cluster.advanceTime(LIFETIME);
  expect(await cache.get("short")).toBeUndefined();
  expect(await cache.wrap("short", () => 3)).toBe(3);
  cluster.advanceTime(98 * LIFETIME);
  expect(await cache.get("long")).toBe(2);
  cluster.advanceTime(LIFETIME);
  expect(await cache.get("long")).toBeUndefined();
});

it("rejects invalid input", async () => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  const { kv } = cluster.nodes[0] as TestCluster["nodes"][0];
  for (const wrong of [{}, { lifetime: -1 }, { lifetime: 1, lease: 0 }, { lifetime: 1, max: 10 }]) {
    await expectCode(() => openCache("cache", { kv, ...wrong } as never), "INVALID_OPTION");
  }
  for (const wrong of [null, { ttl: 1 }, { lifetime: "1h" }, { tags: "a" }, { tags: [1] }]) {
    await expectCode(() => cache.set("lamp", 1, wrong as object), "INVALID_OPTION");
    await expectCode(() => cache.wrap("lamp", never, wrong as object), "INVALID_OPTION");
  }
  await expectCode(() => cache.wrap("lamp", "value" as never), "INVALID_OPTION");
  await expectCode(() => cache.get(1 as never), "INVALID_OPTION");
  await expectCode(() => cache.invalidate(""), "INVALID_OPTION");
  await expectCode(() => cache.wrap("lamp", () => () => 1), "DATA_CLONE");
  expect(await cache.wrap("lamp", () => 1)).toBe(1);
});

it.each([[[]], [["lamps"]]])("changes a key in call order, with the tags %j", async (tags) => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  await Promise.all([cache.set("lamp", "old", { tags }), cache.delete("lamp")]);
  expect(await cache.get("lamp")).toBeUndefined();
  const others = tags.map((tag) => `other ${tag}`);
  await Promise.all([cache.set("lamp", "old", { tags: others }), cache.set("lamp", "new")]);
  expect(await cache.get("lamp")).toBe("new");
  const unfit = expectCode(() => cache.set("lamp", never, { tags }), "DATA_CLONE");
  await Promise.all([unfit, cache.delete("lamp")]);
  expect(await cache.get("lamp")).toBeUndefined();
});

it("accepts a lease beyond the range of a timer", async () => {
  const { cluster, caches } = await start(1, { lease: 2 ** 34 });
  await using _ = cluster;
  using warned = vi.spyOn(process, "emitWarning");
  expect(await caches[0].wrap("lamp", () => 1)).toBe(1);
  expect(warned).not.toHaveBeenCalled();
});

it("invalidates an entry whose set was not awaited", async () => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  await Promise.all([cache.set("lamp", "old", { tags: ["lamps"] }), cache.invalidate("lamps")]);
  expect(await cache.get("lamp")).toBeUndefined();
});

it("answers all waiters when every result is invalidated before it is stored", async () => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  let computed = 0;
  const compute = async () => {
    await cache.invalidate("lamps");
    return { number: ++computed, bytes: Buffer.from("lamp") };
  };
  const calls = Array.from({ length: 50 }, () => cache.wrap("lamp", compute, { tags: ["lamps"] }));
  const answers = await Promise.all(calls);
  expect(answers.map(({ number }) => number)).toEqual(new Array(50).fill(1));
  expect(new Set(answers).size).toBe(50);
  expect(answers.filter(({ bytes }) => bytes.buffer.byteLength === 4)).toHaveLength(49);
});

it("shares a result that lost its lease only with earlier callers", async () => {
  const { cluster, caches } = await start(1, { lease: 1_500 });
  await using _ = cluster;
  const [cache] = caches;
  const [first, second] = [controlledComputation<string>(), controlledComputation<string>()];
  const calls = [first, second, second].map(({ compute }) => cache.wrap("lamp", compute));
  await first.begun;
  await cache.delete("lamp");
  calls.push(cache.wrap("lamp", second.compute));
  await second.begun;
  first.end("old");
  await calls[0];
  await cache.delete("lamp");
  second.end("new");
  expect(await Promise.all(calls)).toEqual(["old", "new", "old", "new"]);
});

it("computes without caching when other processes keep taking the lease", async () => {
  const { cluster, caches } = await start(1);
  await using _ = cluster;
  const [cache] = caches;
  const other = await openPart("cache", cacheModule, { kv: cluster.nodes[0]!.kv });
  const lease = (id: number) =>
    other.command("lamp", { type: "lease", id: `${id}`, stale: null, lifetime: LIFETIME });
  await lease(0);
  let answer: string | undefined;
  void cache.wrap("lamp", () => "own").then((value) => (answer = value));
  for (let id = 1; id < 200 && answer === undefined; id++) {
    await Promise.all([other.command("lamp", { type: "remove" }), lease(id), sleep(20)]);
  }
  expect([answer, await cache.get("lamp")]).toEqual(["own", undefined]);
});

it("limits an entry to 100,000 waiters", () => {
  const turns = new SingleFlight();
  turns.take("lamp");
  for (let call = 0; call < 100_000; call++) void turns.wait("lamp", call);
  expect(() => turns.wait("lamp", 0)).toThrow(expect.objectContaining({ code: "OVERLOADED" }));
});
