/** `raft-kv import --from-redis` against a real `redis-server`, which must be on the PATH. */
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { createServer } from "node:tls";
import { createClient } from "@redis/client";
import { expect, onTestFinished, test } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { json, raftKv } from "../cli/support.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { mapModule } from "../node/support/modules.ts";
import { collect } from "../node/support/waiting.ts";
import { scratchDirectory, startCommand } from "../process/support/programs.ts";
import { startNode } from "./support.ts";

const HOUR_MS = 3_600_000;
const PASSWORD = "hunter2/@:%";
const BINARY = Buffer.of(0xff, 0, 0xfe);

/** Starts a server on loopback, and connects to its database 2 unless it is a cluster node. */
async function startRedis(...settings: string[]) {
  const [address] = (await freeAddresses(1)) as [string];
  const port = address.split(":")[1]!;
  const fixed = ["--bind", "127.0.0.1", "--port", port, "--save", "", "--requirepass", PASSWORD];
  const server = startCommand("redis-server", [...fixed, ...settings], {}, scratchDirectory());
  await server.line((line) => line.includes("Ready to accept connections"));
  const path = `${address}/${settings.includes("--cluster-enabled") ? 0 : 2}`;
  const url = `redis://:${encodeURIComponent(PASSWORD)}@${path}`;
  const client = createClient({ url, socket: { reconnectStrategy: false } });
  await client.on("error", () => undefined).connect();
  onTestFinished(() => void (client.isOpen && client.destroy()));
  const call = (...command: (string | Buffer)[]) => client.sendCommand<unknown>(command);
  return { server, url, bareUrl: `redis://${path}`, call };
}

test("strings, hashes, lists, sets and sorted sets arrive with their TTLs", async () => {
  const { url, call } = await startRedis();
  const { node, run } = await startNode();
  const expiresAt = Date.now() + HOUR_MS;
  await Promise.all([
    call("MSET", "text", "\ufeffé😀", "empty", "", "count", "42", "bytes", BINARY, BINARY, "key"),
    call("HSET", "hash", "name", "Ada", "__proto__", "field", "photo", BINARY),
    call("HSET", "binary hash", BINARY, "field"),
    call("RPUSH", "list", "b", "a", "b", BINARY),
    call("SADD", "set", "b", "a", BINARY),
    call("ZADD", "ranks", "inf", "top", "0.1", "middle", "-inf", BINARY),
    call("PEXPIREAT", "text", String(expiresAt)),
    call("PEXPIREAT", "ranks", String(expiresAt)),
    call("XADD", "events", "*", "name", "value"),
    call("SET", "k".repeat(3_000), "value"),
  ]);
  expect(await run("import", "--from-redis", url)).toMatchObject({
    ...{ code: 3, errors: "" },
    output: expect.stringMatching(
      /^10 records for store: 10 created\n(skipped 1 Redis key: .+\n){2}$/,
    ),
  });

  const store = await openStore({ kv: node.kv });
  const strings = await store.getMany(["text", "empty", "count", "bytes", BINARY]);
  expect(strings).toStrictEqual(["\ufeffé😀", "", "42", BINARY, "key"]);
  expect(Object.entries((await store.get("hash")) as object)).toStrictEqual([
    ["__proto__", "field"],
    ["name", "Ada"],
    ["photo", BINARY],
  ]);
  expect(await store.get("binary hash")).toStrictEqual(new Map([[BINARY, "field"]]));
  expect(await store.get("list")).toStrictEqual(["b", "a", "b", BINARY]);
  expect(await store.get("set")).toStrictEqual(new Set(["a", "b", BINARY]));
  expect([...((await store.get("ranks")) as Map<unknown, number>)]).toStrictEqual([
    [BINARY, Number.NEGATIVE_INFINITY],
    ["middle", 0.1],
    ["top", Number.POSITIVE_INFINITY],
  ]);
  const records = (await run("export")).output.trim().split("\n");
  const expiring = records.map((line) => JSON.parse(line)).filter((it) => "expiresAt" in it);
  expect(expiring.map((it) => [it.key, Date.parse(it.expiresAt)]).sort()).toEqual([
    ["ranks", expiresAt],
    ["text", expiresAt],
  ]);

  await call("SET", "count", "43");
  expect(await json(run("import", "--from-redis", url, "--json"), 3)).toMatchObject({
    ...{ records: 10, unchanged: 9, kept: 1, isPartial: true },
    skipped: { "type stream": 1, "key too long": 1 },
  });
  expect(await store.get("count")).toBe("42");
  await run("import", "--from-redis", url, "--overwrite", "--yes");
  expect(await store.get("count")).toBe("43");
  expect(await call("DBSIZE")).toBe(12);
});

test("a pattern selects among many keys, and integers become counters on request", async () => {
  const { bareUrl, call } = await startRedis();
  const { node, environment } = await startNode();
  const keys = Array.from({ length: 20_000 }, (_, at) => `${at % 2 ? "other" : "count"}:${at}`);
  await call("MSET", ...keys.flatMap((key, at) => [key, String(at)]));
  await call("MSET", "count:padded", "007", "count:huge", "9007199254740993");
  await call("RPUSH", "count:list", ...keys.map((key) => key.padEnd(300)));
  const args = ["import", "--from-redis", bareUrl, "--match", "count:*", "--integers", "--json"];
  const ended = raftKv(args, { ...environment, RAFT_KV_REDIS_PASSWORD: PASSWORD });
  expect(await json(ended)).toMatchObject({ created: 10_003, skipped: {} });
  const store = await openStore({ kv: node.kv });
  expect(await collect(store.keys())).toHaveLength(10_003);
  expect(await store.increment("count:10")).toBe(11);
  expect(await store.getMany(["count:padded", "count:huge"])).toEqual(["007", "9007199254740993"]);
  expect(await store.get("count:list")).toHaveLength(20_000);
});

test("an older or restricted server needs neither PEXPIRETIME nor MEMORY nor INFO", async () => {
  const disabled = ["PEXPIRETIME", "MEMORY", "INFO"].flatMap((it) => ["--rename-command", it, ""]);
  const { url, call } = await startRedis(...disabled);
  const { node, run } = await startNode();
  await call("SET", "expiring", "value", "PX", String(HOUR_MS));
  await call("SET", "lasting", "value");
  expect(await json(run("import", "--from-redis", url, "--json"))).toMatchObject({ created: 2 });
  const store = await openStore({ kv: node.kv });
  expect(await store.ttl("expiring")).toBeGreaterThan(HOUR_MS / 2);
  expect(await store.ttl("expiring")).toBeLessThanOrEqual(HOUR_MS);
  expect(await store.ttl("lasting")).toBe(Number.POSITIVE_INFINITY);
});

/** Adds a user who may not run INFO, and returns the URL for that user. */
async function asReader({ url, call }: Awaited<ReturnType<typeof startRedis>>): Promise<string> {
  await call("ACL", "SETUSER", "reader", "on", `>${PASSWORD}`, "~*", "+@read", "+select");
  return url.replace("//:", "//reader:");
}

test("a node of a Redis Cluster is a partial copy, unless it has every slot", async () => {
  const [bus] = (await freeAddresses(1)) as [string];
  const settings = ["--cluster-enabled", "yes", "--cluster-port", bus.split(":")[1]!];
  const redis = await startRedis(...settings, "--cluster-require-full-coverage", "no");
  const { url, call } = redis;
  const { run } = await startNode();
  await call("CLUSTER", "ADDSLOTSRANGE", "1", "16383");
  await expect
    .poll(() => call("SET", "key", "value").catch(String), { timeout: 20_000 })
    .toBe("OK");
  for (const from of [url, await asReader(redis)]) {
    expect(await run("import", "--from-redis", from)).toMatchObject({
      code: 3,
      output: expect.stringContaining("1 record for store"),
      errors: expect.stringContaining("import from each primary"),
    });
  }
  await call("CLUSTER", "ADDSLOTS", "0");
  expect(await run("import", "--from-redis", url)).toMatchObject({ code: 0, errors: "" });
});

test("a replica is a partial copy until it is known to be in sync", async () => {
  const primary = await startRedis("--repl-diskless-sync-delay", "0");
  const replica = await startRedis("--replicaof", "127.0.0.1", new URL(primary.url).port);
  const { run } = await startNode();
  const copy = (url: string) => run("import", "--from-redis", url);
  const partial = (text: string) => ({ code: 3, errors: expect.stringContaining(text) });
  await primary.call("SET", "key", "value");
  expect(await copy(replica.url)).toMatchObject(partial("that is out of sync"));
  await replica.call("CONFIG", "SET", "masterauth", PASSWORD);
  await replica.server.line((line) => line.includes("Finished with success"));
  expect(await copy(replica.url)).toMatchObject({ code: 0, errors: "" });
  expect(await copy(await asReader(replica))).toMatchObject(partial("may be out of sync"));
});

test("an import that finds nothing names the databases with keys", async () => {
  const redis = await startRedis();
  const { run } = await startNode();
  await redis.call("SET", "key", "value");
  for (const url of [redis.url, await asReader(redis)]) {
    const { errors } = await run("import", "--from-redis", url.replace(/\/2$/, ""));
    expect(errors).toContain("has no keys. Databases with keys: 2.");
  }
});

test("a value that is too large is skipped and named", async () => {
  const { url, call } = await startRedis();
  await call("SETRANGE", "events", String(34 * 2 ** 20), "x");
  await call("SET", "key", "value");
  expect(await (await startNode()).run("import", "--from-redis", url)).toMatchObject({
    code: 3,
    output: expect.stringMatching(/1 created\n.*"events" is too large/),
  });
});

test("a TLS handshake names the server", async () => {
  const names: string[] = [];
  const server = createServer({
    SNICallback(name, done) {
      names.push(name);
      done(new Error("no certificate"));
    },
  });
  await once(server.listen(0, "localhost"), "listening");
  onTestFinished(() => void server.close());
  const { port } = server.address() as AddressInfo;
  await (await startNode()).run("import", "--from-redis", `rediss://localhost:${port}`);
  expect(names).toEqual(["localhost"]);
});

test("failures name their cause, never the password, and write nothing", async () => {
  const { server, url, bareUrl, call } = await startRedis();
  const { node, run } = await startNode();
  await node.kv.openKeyspace("own", mapModule, null, { maxShards: 1 });
  await call("SET", "key", "value");
  const expectFailure = async (message: string, ...args: string[]) => {
    const { code, output, errors } = await run("import", "--from-redis", ...args);
    expect([code, output, errors]).toEqual([1, "", expect.stringContaining(message)]);
    expect(errors).not.toContain("hunter2");
  };
  await expectFailure("NOAUTH", bareUrl);
  await expectFailure("WRONGPASS", url.replace("hunter2", "hunter22"));
  await expectFailure("is not a store", url, "--keyspace", "own");
  await call("ACL", "SETUSER", "limited", "on", `>${PASSWORD}`, "~*", "+@all", "-get");
  await expectFailure("NOPERM", url.replace("//:", "//limited:"));
  server.process.kill("SIGKILL");
  await server.ended;
  await expectFailure("ECONNREFUSED", url);
  expect((await node.fleet.admin.keyspaces()).map(({ name }) => name)).toEqual(["own"]);
});

test("a reply that quotes the password is redacted", async () => {
  const [address] = (await freeAddresses(1)) as [string];
  const settings = ["--bind", "127.0.0.1", "--port", address.split(":")[1]!, "--save", ""];
  const args = [...settings, "--rename-command", "AUTH", ""];
  const server = startCommand("redis-server", args, {}, scratchDirectory());
  await server.line((line) => line.includes("Ready to accept connections"));
  const { run } = await startNode();
  const { errors } = await run("import", "--from-redis", `redis://:hunter2@${address}`);
  expect(errors).toContain("'***'");
  expect(errors).not.toContain("hunter2");
});
