/** The built CLI's `export` and `import` commands. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { cp } from "node:fs/promises";
import { type AddressInfo, connect, createServer } from "node:net";
import { dirname, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { type Key, openStore, type ValuePerKey } from "../../../ts/index.ts";
import { HOOK_BACKLOG_MAX } from "../../../ts/shard/leader/hooks/retry-queue.ts";
import { json, raftKv, startRaftKv } from "../cli/support.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { startCommand } from "../process/support/programs.ts";
import { fileOf, linesOf, numbered, startNode, TOKENS, withoutProgress } from "./support.ts";

const HOUR_MS = 3_600_000;
const DIST = join(import.meta.dirname, "../../../dist");
const NONE = { created: 0, overwritten: 0, unchanged: 0, kept: 0, expired: 0, isPartial: false };

function sortedLines(text: string): string[] {
  return text.split("\n").sort();
}

test("a store is exported, and imported into a cluster that has never opened it", async () => {
  const [from, to] = [await startNode(), await startNode()];
  const source = await openStore({ kv: from.node.kv });
  const data = new Map<Key, unknown>([
    ["text", { name: "Ada", born: new Date(5) }],
    [["users", 1n, true, Uint8Array.of(255)], Buffer.from("bytes")],
    [1, new Map(Array.from({ length: 5_000 }, (_, at) => [at, new Set([at])]))],
    ["1", [Float64Array.of(1.5), /a/g, Number.NaN]],
    [Number.POSITIVE_INFINITY, null],
  ]);
  for (const [key, value] of data) await source.set(key, value);
  await source.set("expiring", 1, { ttl: HOUR_MS });
  await from.node.fleet.admin.split("store_0");

  const file = join(scratchDirectory(), "store.jsonl");
  const exported = await json(from.run("export", file, "--json"));
  expect(exported).toEqual({ keyspace: "store", records: 6, bytes: statSync(file).size });
  expect(readdirSync(dirname(file))).toEqual(["store.jsonl"]);
  if (process.platform !== "win32") expect(statSync(file).mode & 0o777).toBe(0o600);
  expect(await to.run("import", file)).toMatchObject({
    ...{ code: 0, errors: "" },
    output: "6 records for store: 6 created\n",
  });

  const settings = async ({ node }: typeof from) => {
    const { policy, replicas } = (await node.fleet.admin.keyspaces())[0]!;
    return { policy, replicas };
  };
  expect(await settings(to)).toEqual(await settings(from));
  const target = await openStore({ kv: to.node.kv });
  expect(await target.getMany([...data.keys()])).toStrictEqual([...data.values()]);
  expect(await target.ttl("expiring")).toBeLessThanOrEqual(HOUR_MS);
  const again = await to.run("export");
  expect(again.errors).toMatch(/^exported 6 keys of store, /);
  expect(sortedLines(again.output)).toEqual(sortedLines(readFileSync(file, "utf8")));
  // Imported keys are indistinguishable from those that the store wrote.
  expect(await json(from.pipe(again.output, "import", "--json"))).toMatchObject({ unchanged: 6 });
});

test("an application's keyspace keeps its sizes, TTLs and alarms, which then fire", async () => {
  const timers: ValuePerKey<string, string, number, null, null, unknown> = {
    command(_value, _size, _key, at, context) {
      context.alarms = { first: at, second: at + 1 };
      context.endsAt = at + HOUR_MS;
      return [null, 1, "waiting", 7];
    },
    alarm: () => [null, 1, "fired", 1],
    query: (value, size, _key, _query, { endsAt }) => [{ value, size, endsAt }, 1],
  };
  const [from, to] = [await startNode(), await startNode()];
  const at = Date.now() + HOUR_MS;
  await (await from.node.kv.openKeyspace("timers", timers, null, { maxShards: 1 })).command(
    "later",
    at,
  );
  const { output } = await from.run("export", "--keyspace", "timers");
  const iso = (time: number) => new Date(time).toISOString();
  expect(JSON.parse(output)).toEqual({
    ...{ key: "later", value: "waiting", size: 7, expiresAt: iso(at + HOUR_MS) },
    alarms: { first: iso(at), second: iso(at + 1) },
  });

  const missing = await to.pipe(output, "import", "--keyspace", "timers");
  expect(missing).toMatchObject({ code: 1, errors: expect.stringContaining("--create") });
  const keyspace = await to.node.kv.openKeyspace("timers", timers, null, { maxShards: 1 });
  const due = linesOf([{ key: "due", value: "waiting", alarms: { first: Date.now() } }]);
  await json(to.pipe(output + due, "import", "--keyspace", "timers", "--json"));
  const stored = await keyspace.query("later", null);
  expect(stored).toEqual({ value: "waiting", size: 7, endsAt: at + HOUR_MS });
  await expect.poll(() => keyspace.query("due", null)).toMatchObject({ value: "fired" });
  expect((await to.run("export", "--keyspace", "timers")).output).toContain(output);
});

test("an import holds alarms, but neither the hook nor the commands of a live keyspace", async () => {
  const counters: ValuePerKey<number, number, null, null, null, number> = {
    command: (value = 0) => [null, 1, value + 1, 1],
    alarm: () => [null, 1, -1, 1],
    query: (value) => [value, 1],
  };
  const { node, environment } = await startNode();
  let calls = 0;
  let alarms = 0;
  const hook = { onCommandCommitted: () => calls++, onAlarm: () => alarms++ };
  const keyspace = await node.kv.openKeyspace("counters", counters, hook, { maxShards: 1 });
  const { process: child, ended } = startRaftKv(["import", "--keyspace", "counters"], environment);
  child.stdin?.write(linesOf([{ key: -1, value: 0, alarms: { due: Date.now() } }]));
  child.stdin?.write(linesOf(numbered(300)));
  await eventually("a chunk", async () => (await keyspace.query(0, null)) !== undefined);

  const burst = () => Promise.all(Array.from({ length: 1_000 }, () => keyspace.command(-2, null)));
  const bursts = HOOK_BACKLOG_MAX / 1_000 + 2;
  for (let left = bursts; left > 0; left--) await burst();
  await eventually("the hook calls", () => calls === bursts * 1_000);
  expect(alarms).toBe(0);
  expect((await node.fleet.admin.status()).problems.join()).toMatch(/wait for the import/);

  child.stdin?.end();
  expect(await ended).toMatchObject({ code: 0 });
  await eventually("the alarm", () => alarms === 1);
});

test("existing keys are kept unless overwriting is requested and confirmed", async () => {
  const { node, run } = await startNode();
  const store = await openStore({ kv: node.kv });
  await Promise.all([store.set("same", 1), store.set("changed", "old")]);
  const file = fileOf(
    linesOf([
      { key: "same", value: 1 },
      { key: "changed", value: "new" },
      { key: "fresh", value: 2 },
      { key: "over", value: 3, expiresAt: "2020-01-01T00:00:00Z" },
    ]),
  );
  expect(await run("import", file, "--dry-run", "--overwrite")).toMatchObject({ code: 0 });
  expect(await store.get("fresh")).toBeUndefined();
  const { code, output } = await run("import", file);
  expect(code).toBe(3);
  expect(output).toBe(
    "4 records for store: 1 created, 1 unchanged, 1 kept, 1 expired\n" +
      'kept existing keys that differ, such as "changed": --overwrite replaces them\n',
  );
  const unconfirmed = await run("import", file, "--overwrite");
  expect(unconfirmed).toMatchObject({ code: 1, errors: expect.stringContaining("--yes") });
  expect(await store.getMany(["changed", "fresh", "over"])).toEqual(["old", 2, undefined]);
  expect(await json(run("import", file, "--overwrite", "--yes", "--json"))).toEqual({
    ...{ keyspace: "store", records: 4, ...NONE },
    ...{ overwritten: 1, unchanged: 2, expired: 1 },
  });
  expect(await store.get("changed")).toBe("new");
});

test("a killed import is completed by a rerun, which keeps changes made in between", async () => {
  const { node, environment, pipe } = await startNode();
  const store = await openStore({ kv: node.kv });
  const records = numbered(2_000).map((record) => ({ ...record, ttl: HOUR_MS }));
  const killed = startRaftKv(["import"], environment);
  killed.process.stdin?.write(linesOf(records.slice(0, 1_000)));
  await eventually("a written record", () => store.get(0));
  killed.process.kill("SIGKILL");
  await killed.ended;
  await store.set(0, "changed");
  expect(await json(pipe(linesOf(records), "import", "--json"), 3)).toMatchObject({
    records: 2_000,
  });
  const values = await store.getMany(records.map(({ key }) => key));
  expect(values).toEqual(["changed", ...records.slice(1).map(({ value }) => value)]);
});

test.each([
  ['{"key":{"id":1},"value":1}', "The key is, or contains, a plain object"],
  [`{"key":"${"k".repeat(2049)}","value":1}`, "limited to 2048 bytes"],
  [`{"key":1,"value":${"[".repeat(600)}${"]".repeat(600)}}`, "nested more than 512 deep"],
])("a bad record ends the import after the lines before it: %#", async (bad, message) => {
  const { node, run } = await startNode();
  const file = fileOf(`{"key":"before","value":1}\r\n\r\n${bad}\r\n{"key":"after","value":1}`);
  const { code, errors } = await run("import", file, "--keyspace", "other", "--create");
  expect(code).toBe(1);
  for (const part of [`${file}, line 3: `, message, "1 record was already imported"])
    expect(errors).toContain(part);
  const store = await openStore({ kv: node.kv, name: "other" });
  expect(await collect(store.keys())).toEqual(["before"]);
});

test("a value that exceeds the size of a message is imported, kept and exported", async () => {
  const { run } = await startNode();
  const large = (letter: string) => linesOf([{ key: 1, value: letter.repeat(17 * 2 ** 20) }]);
  expect(await json(run("import", fileOf(large("a")), "--json"))).toMatchObject({ created: 1 });
  expect(await json(run("import", fileOf(large("b")), "--json"), 3)).toMatchObject({ kept: 1 });
  expect((await run("export")).output === large("a")).toBe(true);
});

test("both commands need the rights of a backup", async () => {
  const { node, environment } = await startNode();
  await openStore({ kv: node.kv });
  const commands = [["export"], ["import", fileOf(linesOf(numbered(1)))]];
  for (const token of [TOKENS.readToken, TOKENS.dataToken]) {
    for (const command of commands) {
      const ended = await raftKv(command, { ...environment, RAFT_KV_ADMIN_TOKEN: token });
      expect(ended).toMatchObject({ code: 1, errors: expect.stringContaining("ACCESS_DENIED") });
    }
  }
});

test("an export replaces a file only on request, and stops when its reader leaves", async () => {
  const { environment, run, pipe } = await startNode();
  await pipe(linesOf(numbered(1_000)), "import");
  const file = fileOf("earlier");
  expect(await run("export", file)).toMatchObject({
    code: 1,
    errors: expect.stringContaining("--overwrite"),
  });
  expect(readFileSync(file, "utf8")).toBe("earlier");
  await json(run("export", file, "--overwrite", "--json"));
  expect(sortedLines(readFileSync(file, "utf8"))).toEqual(sortedLines(linesOf(numbered(1_000))));
  const running = startRaftKv(["export"], environment);
  running.process.stdout?.destroy();
  expect(withoutProgress(await running.ended)).toMatchObject({ code: 0, errors: "" });
});

test.skipIf(process.platform !== "linux")("an export that fails leaves no file", async () => {
  const { environment, pipe } = await startNode();
  await pipe(linesOf(numbered(1_000)), "import");
  const directory = scratchDirectory();
  const exportTo = async (script: string) => {
    const command = ["-c", script, process.execPath, join(DIST, "cli.mjs"), "export"];
    const { ended } = startCommand("sh", command, environment, directory);
    const { code, errors } = withoutProgress(await ended);
    return [code, errors];
  };
  expect(await exportTo('ulimit -f 500 && "$0" "$@" data.jsonl')).toEqual([
    1,
    expect.stringMatching(/^raft-kv: cannot write data.jsonl: EFBIG.*\n$/),
  ]);
  expect(readdirSync(directory)).toEqual([]);
  expect(await exportTo('"$0" "$@" > /dev/full')).toEqual([
    1,
    expect.stringMatching(/^raft-kv: cannot write to standard output: ENOSPC.*\n$/),
  ]);
});

test("both commands continue when the server has closed an idle connection", async () => {
  const { environment } = await startNode();
  const [host, port] = environment.RAFT_KV_CONNECT.split(":") as [string, string];
  const pending = new Set(["restore/begin", "restore/place", "backup/open", "backup/next"]);
  // Each of these requests once finds its reused connection closed.
  const proxy = createServer((socket) => {
    const node = connect(Number(port), host);
    let isReused = false;
    node.on("data", () => {
      isReused = true;
    });
    node.on("error", () => undefined).pipe(socket);
    socket.on("error", () => undefined).on("close", () => node.destroy());
    socket.on("data", (bytes) => {
      const operation = /^POST \/v1\/(\S+)/.exec(bytes.toString("latin1"))?.[1] ?? "";
      if (isReused && pending.delete(operation)) socket.destroy();
      else node.write(bytes);
    });
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void proxy.close());
  const RAFT_KV_CONNECT = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const run = (...args: string[]) => raftKv(args, { ...environment, RAFT_KV_CONNECT });
  const text = linesOf(numbered(1));
  expect(await json(run("import", fileOf(text), "--json"))).toMatchObject({ created: 1 });
  expect(await run("export")).toMatchObject({ code: 0, output: text });
  // A slow machine may not reuse every connection.
  expect(pending.size).toBeLessThan(4);
});

test("an unreadable input creates no keyspace", async () => {
  const { node, run } = await startNode();
  const directory = scratchDirectory();
  for (const path of [directory, join(directory, "absent"), fileOf("key,value\n")]) {
    const { code, errors } = await run("import", path);
    expect([code, errors]).toEqual([1, expect.stringMatching(/^raft-kv: [^\n]+\n$/)]);
    expect(errors).toContain(path);
  }
  expect(await node.fleet.admin.keyspaces()).toEqual([]);
});

test("no mistake prints the password of a Redis URL", async () => {
  const { run } = await startNode();
  const server = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close());
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const url = `redis://user:hunter2@${host}`;
  const mistakes = [
    [[url], "after --from-redis"],
    [["data.jsonl", url], "unexpected argument"],
    [["--from-redis", `http://user:hunter2@${host}`], "must have the form"],
    [["--from-redis", `redis://127.0.0.1:1/hunter2@${host}`], "Percent-encode"],
    [["--from-redis", url], `cannot read from redis://${host}`],
  ] as const;
  for (const [args, message] of mistakes) {
    const { code, output, errors } = await run("import", ...args);
    expect([code, errors]).toEqual([expect.toBeOneOf([1, 2]), expect.stringContaining(message)]);
    expect(output + errors).not.toContain("hunter2");
  }
});

test("without the Redis library, only --from-redis fails, and names the package", async () => {
  const { environment } = await startNode();
  const cli = join(scratchDirectory(), "cli.mjs");
  await cp(join(DIST, "cli.mjs"), cli);
  const run = (...args: string[]) => startCommand(process.execPath, [cli, ...args], environment);
  expect(await run("import", fileOf(linesOf(numbered(1)))).ended).toMatchObject({ code: 0 });
  expect(await run("import", "--from-redis", "redis://127.0.0.1:1").ended).toMatchObject({
    code: 1,
    errors: expect.stringContaining("npm install @redis/client"),
  });
});
