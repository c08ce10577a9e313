/** Input that would be dropped is rejected; extra arguments of callbacks and handlers are not. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { runInNewContext } from "node:vm";
import { afterAll, beforeAll, expect, it } from "vitest";
import { openRateLimitStore } from "../../../ts/adapters/express-rate-limit.ts";
import { openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { openThrottlerStore } from "../../../ts/adapters/nestjs-throttler.ts";
import { openRateLimiterClient } from "../../../ts/adapters/rate-limiter-flexible.ts";
import type { ValuePerKey } from "../../../ts/index.ts";
import * as parts from "../../../ts/parts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { generatedAuthorization } from "../admin/support/requests.ts";

class OrderId {
  readonly #text = "order-7";
  toString(): string {
    return this.#text;
  }
}

const UNSTORABLE = new Map<unknown, unknown>([
  ["id", [new OrderId()]],
  ["symbol", { [Symbol("currency")]: "EUR" }],
]);

const register: ValuePerKey = {
  command: (_value, _size, _key, next) => [next, 1, UNSTORABLE.get(next) ?? next, 1],
  query: (value) => [value, 1],
};

async function openAll({ nodes }: TestCluster) {
  const { kv, fleet } = nodes[0]!;
  return {
    kv,
    fleet,
    admin: fleet.admin,
    values: await kv.openKeyspace("values", register, null, { maxShards: 1 }),
    schedules: await kv.openSchedules("schedules"),
    cache: await parts.openCache("cache", { kv, lifetime: 600_000 }),
    sessions: await parts.openSessions("sessions", { kv, lifetime: 600_000 }),
    counters: await parts.openCounters("counters", { kv }),
    boards: await parts.openLeaderboards("boards", { kv }),
    limiter: await parts.openLimiter("limiter", { kv, limits: { points: 5, per: 1_000 } }),
    locks: await parts.openLocks("locks", { kv }),
    presence: await parts.openPresence("presence", { kv }),
    queue: await parts.openQueue("queue", { kv }),
    keyv: await openKeyvStore("keyv", { kv }),
    hits: await openRateLimitStore("hits", { kv }),
    throttler: await openThrottlerStore("throttler", { kv }),
    points: await openRateLimiterClient("points", { kv }),
  };
}

let cluster: TestCluster;
let api: Awaited<ReturnType<typeof openAll>>;

beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 2, options: { admin: { port: 0 } } });
  api = await openAll(cluster);
}, 120_000);
afterAll(() => cluster.close());

/** Calls a method as untyped code would, and starts the iterator it may return. */
async function call(target: object, method: string, ...args: unknown[]): Promise<unknown> {
  const result = Reflect.get(target, method).apply(target, args);
  return result?.next?.() ?? result;
}

it.each<[keyof typeof api, string, unknown[]]>([
  ["values", "keys", [{ prefix: ["ada"], limit: 2 }]],
  ["kv", "keys", ["values", "user:*"]],
  ["kv", "deregisterKeyspace", ["values", { dryRun: true }]],
  ["fleet", "deactivate", ["node-other"]],
  ["admin", "command", ["values", "a", 1, { id: "once", timeout: 5 }]],
  ["admin", "safeToStop", ["node-a", "node-b"]],
  ["schedules", "run", ["a", { cron: "0 3 * * *" }, () => {}, { timeZone: "Asia/Tokyo" }]],
  ["cache", "clear", ["u:"]],
  ["cache", "clear", [{ tags: ["a"] }]],
  ["cache", "clear", [{ userId: 7 }]],
  ["cache", "clear", [{ userId: undefined }]],
  ["cache", "clear", [{ keyspace: "values", key: "b" }]],
  ["sessions", "clear", [{ userId: 7 }]],
  ["keyv", "clear", [{ userId: 7 }]],
  ["hits", "resetAll", [{ userId: 7 }]],
  ["cache", "delete", ["a", "b"]],
  ["sessions", "clear", [["a"]]],
  ["counters", "set", ["a", 1, 60_000]],
  ["boards", "clear", ["weekly", "ada"]],
  ["boards", "top", ["weekly", 10, { offset: 10 }]],
  ["limiter", "consume", ["a", 1, { per: 5 }]],
  ["locks", "tryAcquire", ["a", { wait: 100 }]],
  ["queue", "addMany", [[{ data: 1 }], { delay: 100 }]],
  ["keyv", "clear", [/^u:/]],
  ["hits", "resetAll", ["a"]],
])("rejects %s.%s with %j", async (name, method, args) => {
  await expect(call(api[name], method, ...args)).rejects.toMatchObject({
    code: "INVALID_OPTION",
    message: expect.stringContaining(`${method}(`),
  });
});

it.each(["kill", "restart", "heal"])("rejects cluster.%s with two nodes", async (method) => {
  await expect(call(cluster, method, ...cluster.nodes)).rejects.toThrow(`${method}(`);
});

it.each<[string, unknown[]]>([
  ["delete", ["a", 0, ["a"]]],
  ["delete", ["a", "a", new Set(["a"])]],
  ["delete", ["a", 0]],
  ["clear", ["SIGHUP", 1]],
  ["clear", [new Event("abort")]],
  ["clear", [{}]],
  [
    "clear",
    [
      new (class Deployed {
        readonly version = 2;
      })(),
    ],
  ],
  ["delete", ["a", { keyspace: "values", key: "b" }]],
])("accepts cache.%s as a callback with %j", async (method, args) => {
  await api.cache.set("a", 1);
  await call(api.cache, method, ...args);
  expect(await api.cache.get("a")).toBeUndefined();
});

it("rejects unknown commands in the keyspace of every part", async () => {
  const names = (await api.kv.listKeyspaces()).filter((name) => name !== "values");
  expect(names).toContain("queue");
  for (const name of names) {
    for (const command of [
      { retry: "1" },
      { type: "purge", id: "1" },
      { type: "pause" },
      { type: "drain", isLast: true },
      { type: "limit" },
      "purge",
    ]) {
      await expect(api.admin.command(name, "queue", command), name).rejects.toMatchObject({
        code: "COMMAND_FAILED",
      });
    }
  }
});

it.each([
  ["POST", "verify?group=values_0", "JSON body"],
  ["GET", "safe-to-stop?node=a&node=b", "repeated"],
  ["GET", "watch?keyspace=values&prefix=a", "prefix"],
  ["GET", "watch?keyspace=values&present=yes", "true or false"],
])("rejects %s /v1/%s", async (method, path, message) => {
  const address = api.fleet.adminAddress as string;
  const headers = { "content-type": "application/json", ...generatedAuthorization(address) };
  const response = await fetch(`http://${address}/v1/${path}`, { method, headers });
  expect(response.status).toBe(400);
  expect(await response.text()).toContain(message);
});

it("rejects private state wherever values are stored", async () => {
  const data = { order: new OrderId() };
  for (const store of [
    () => api.queue.add(data),
    () => api.cache.wrap("order", () => data),
    () => api.sessions.create(data),
    () => api.presence.join("room", "ada", data),
    () => api.values.command("order", data),
    () => api.values.command("order", "id"),
  ]) {
    await expect(store()).rejects.toThrow("OrderId with private state");
  }
});

it("rejects data under a symbol, but not a hidden mark", async () => {
  const currency = Symbol("currency");
  const data = { price: { cents: 5, [currency]: "EUR" } };
  const foreign: unknown = runInNewContext(`({ price: { [Symbol("currency")]: "EUR" } })`);
  for (const store of [
    () => api.queue.add(data),
    () => api.cache.wrap("price", () => data),
    () => api.values.command("price", data),
    () => api.values.command("price", foreign),
  ]) {
    await expect(store()).rejects.toThrow(/\.price is .* with the property Symbol\(currency\)/);
  }
  await expect(api.values.command("price", "symbol")).rejects.toThrow("Symbol(currency)");
  const marked = Object.defineProperty({ cents: 5 }, currency, { value: "EUR" });
  expect(await api.values.command("price", marked)).toEqual({ cents: 5 });
});

it("reports a thrown system error, although it could not be stored", async () => {
  const fail = (): never => readFileSync(join(import.meta.dirname, "missing")) as never;
  const { kv } = api;
  const module: ValuePerKey = { command: fail, query: fail };
  await kv.openKeyspace("failing", module, null, { maxShards: 1 });
  for (const node of cluster.nodes) {
    await cluster.waitFor("the keyspace", async () =>
      (await node.kv.listKeyspaces()).includes("failing"),
    );
    await expect(node.kv.command("failing", "key", null)).rejects.toMatchObject({
      code: "COMMAND_FAILED",
      cause: { message: expect.stringContaining("ENOENT") },
    });
  }
  await expect(api.cache.wrap("file", fail)).rejects.toMatchObject({ code: "ENOENT" });
  expect(await api.cache.wrap("file", () => "found")).toBe("found");

  const queue = await parts.openQueue("failing-jobs", { kv });
  const worker = queue.work(fail);
  await queue.add(null, { attempts: 2, backoff: 1 });
  await cluster.waitFor("a dead job", async () => (await queue.counts()).dead === 1);
  expect(JSON.stringify(await queue.dead(1))).toContain("ENOENT");
  await worker.close();

  await api.schedules.run("failing", { every: 100 }, fail);
  await cluster.waitFor("a failed run", async () =>
    JSON.stringify(await api.schedules.list()).includes("ENOENT"),
  );
  await api.schedules.remove("failing");
});

it("returns a Buffer as a Buffer on every node, also under a Buffer key", async () => {
  const bytes = Buffer.from("hello");
  for (const { kv } of cluster.nodes) {
    await cluster.waitFor("the keyspace", async () =>
      (await kv.listKeyspaces()).includes("values"),
    );
    expect(await kv.command("values", bytes, bytes)).toStrictEqual(bytes);
    expect(await kv.query("values", bytes, null)).toStrictEqual(bytes);
    expect(await kv.query("values", new Uint8Array(bytes), null)).toStrictEqual(bytes);
  }
});

it("repeats an idempotency key only with the same bytes in the same type", async () => {
  const send = (bytes: Uint8Array) => api.values.command("upload", bytes, { id: "once" });
  await send(Uint8Array.of(1));
  expect(await send(Uint8Array.of(1))).toStrictEqual(Uint8Array.of(1));
  await expect(send(Buffer.of(1))).rejects.toThrow("different");
  await expect(send(Uint8Array.of(2))).rejects.toThrow("different");
});
