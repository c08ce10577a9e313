/** The CLI's handling of common user errors. */

import { once } from "node:events";
import { statSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { NodeOptions, ValuePerKey } from "../../../ts/index.ts";
import { connectionOf, readArguments } from "../../../ts/tools/cli/arguments.ts";
import { UsageError } from "../../../ts/tools/cli/command.ts";
import { backup } from "../../../ts/tools/cli/commands/backup.ts";
import { command } from "../../../ts/tools/cli/commands/data.ts";
import { restore } from "../../../ts/tools/cli/commands/restore.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { counterModule } from "../node/support/modules.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { json, raftKv, startRaftKv } from "./support.ts";

const CERTIFICATES = join(import.meta.dirname, "../node/support/certificates");
const TOKEN = "a-token-that-is-long-enough";

/** A node with keyspace "counts", and a CLI runner for it. */
async function openNode(options: NodeOptions = {}) {
  const node = newNode({ admin: { port: 0 }, ...options });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 4 });
  const environment = { RAFT_KV_CONNECT: node.fleet.adminAddress as string };
  return { node, environment, run: (...args: string[]) => raftKv(args, environment) };
}

test("invalid connection settings are rejected, naming their option or variable", () => {
  const [cert, key, otherKey] = ["cluster-node.pem", "cluster-node.key", "stranger-node.key"].map(
    (name) => join(CERTIFICATES, name),
  );
  const cases = [
    [{ connect: "127.0.0.1:99999" }, {}, /^--connect takes HOST:PORT/],
    [{}, { RAFT_KV_CONNECT: "x:y" }, /^RAFT_KV_CONNECT takes HOST:PORT/],
    [{ "token-file": cert }, {}, /^--token-file does not contain a valid token: [^-]*$/],
    [
      {},
      { RAFT_KV_ADMIN_TOKEN: `${TOKEN}\nmore` },
      /^RAFT_KV_ADMIN_TOKEN does not contain a valid token: [^-]*$/,
    ],
    [{ "tls-cert": cert, "tls-key": otherKey }, {}, /^--tls-cert and --tls-key .* mismatch/],
    [{ "tls-cert": key, "tls-key": cert }, {}, /^--tls-cert and --tls-key /],
  ] as const;
  for (const [options, environment, message] of cases) {
    expect(() => connectionOf(options, environment)).toThrow(UsageError);
    expect(() => connectionOf(options, environment)).toThrow(message);
  }
  expect(connectionOf({}, { RAFT_KV_ADMIN_TOKEN: `${TOKEN}\r\n` }).token).toBe(TOKEN);
});

test("an unwritable sysdump file gives a one-line error", async () => {
  const { run } = await openNode();
  const { code, errors } = await run("sysdump", join(scratchDirectory(), "none", "dump.json"));
  expect(code).toBe(1);
  expect(errors).toMatch(/^raft-kv: .*dump\.json cannot be written: .*\(INVALID_ARGUMENT\)\n$/);
});

test("sysdump FILE --json reports the file as JSON", async () => {
  const { run } = await openNode();
  const file = join(scratchDirectory(), "dump.json");
  expect(await json(run("sysdump", file, "--json"))).toEqual({ file, bytes: statSync(file).size });
});

test("a command that fails says whether it may have been applied", async () => {
  const { run } = await openNode();
  const hangsUp = createServer((socket) => socket.once("data", () => socket.destroy()));
  onTestFinished(() => void hangsUp.close());
  await once(hangsUp.listen(0, "127.0.0.1"), "listening");
  const errorOf = async (...more: string[]) =>
    JSON.parse((await run("command", "none", "k", "--yes", "--json", ...more)).errors).error;
  expect(await errorOf()).toMatchObject({ outcome: "not applied" });
  const address = `127.0.0.1:${(hangsUp.address() as AddressInfo).port}`;
  expect(await errorOf("--connect", address)).toMatchObject({ outcome: "unknown" });
});

test("Ctrl-C, Ctrl-D and EOF decline a confirmation", async () => {
  const { environment } = await openNode();
  const NODE_OPTIONS =
    "--import=data:text/javascript,process.stdin.isTTY=process.stderr.isTTY=true";
  const answers = ["\x03", "\x04", ""].map(async (typed) => {
    const asking = startRaftKv(["split", "counts_0"], { ...environment, NODE_OPTIONS });
    asking.process.stdin?.end(typed);
    const { code, errors } = await asking.ended;
    return [code, errors.trimEnd().split("\n").at(-1)];
  });
  expect(await Promise.all(answers)).toEqual(Array(3).fill([1, "raft-kv: nothing was changed"]));
});

test("repeated list options are combined, and an empty list is rejected", async () => {
  const { node, run } = await openNode();
  await node.kv.openKeyspace("more", counterModule, null, { maxShards: 4 });
  const directory = join(scratchDirectory(), "backup");
  const empty = await run("backup", directory, "--keyspaces", "");
  expect([empty.code, empty.errors]).toEqual([2, expect.stringContaining("names no keyspace")]);
  const both = run("backup", directory, "--json", "--keyspaces", "counts", "--keyspaces", "more");
  expect(await json(both)).toMatchObject({ keyspaces: [{ name: "counts" }, { name: "more" }] });
  const service = join(scratchDirectory(), "service");
  const written = run("init", service, "--json", "--with", "locks", "--with", "queue");
  expect(await json(written)).toMatchObject({
    files: expect.arrayContaining(["locks.ts", "queue.ts"]),
  });
});

test("wrong credentials or a wrong port give the remedy", async () => {
  const RAFT_KV_SECRET = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
  const [listen] = (await freeAddresses(1)) as [string];
  const plain = await openNode({ listen, admin: { port: 0, token: TOKEN } });
  const secured = await openNode({ secret: `${RAFT_KV_SECRET}-other` });
  const cases = [
    [plain.environment, "RAFT_KV_ADMIN_TOKEN or --token-file"],
    [{ ...plain.environment, RAFT_KV_SECRET }, "If the node has no secret"],
    [{ ...secured.environment, RAFT_KV_SECRET }, "RAFT_KV_SECRET differs from the node's"],
    [{ RAFT_KV_CONNECT: listen }, "the peer port"],
  ] as const;
  for (const [environment, advice] of cases) {
    const { code, errors } = await raftKv(["status"], environment);
    expect([code, errors]).toEqual([1, expect.stringContaining(advice)]);
  }
});

test("reports that a node is waiting for its seeds", async () => {
  const [listen, admin] = (await freeAddresses(2)) as [string, string];
  const seed = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  onTestFinished(() => void seed.close());
  await once(seed, "listening");
  const seeds = [`127.0.0.1:${(seed.address() as AddressInfo).port}`];
  const node = newNode({ listen, seeds, admin: { port: Number(admin.split(":")[1]) } });
  node.fleet.activate("zone").catch(() => undefined);
  await eventually(
    "the admin server",
    async () => (await fetch(`http://${admin}/livez`).catch(() => null))?.ok === true,
  );
  const { code, errors } = await raftKv(["nodes", "--connect", admin]);
  expect([code, errors]).toEqual([1, expect.stringMatching(/waiting .* its log .*\(NOT_ACTIVE\)/)]);
});

test("a conflict suggests --overwrite, and a missing numeric key suggests quoting", async () => {
  const { node, run } = await openNode();
  const directory = join(scratchDirectory(), "backup");
  await node.kv.command("counts", "42", "add");
  await node.fleet.admin.backup(directory);
  await node.kv.command("counts", "42", "add");
  expect((await run("restore", directory, "--yes")).errors).toMatch(
    /--overwrite.*RESTORE_CONFLICT/,
  );
  const { errors } = await run("restore", directory, "--yes", "--json");
  expect(JSON.parse(errors).error).toMatchObject({
    code: "RESTORE_CONFLICT",
    outcome: "not applied",
  });
  expect((await run("get", "counts", "42")).errors).toContain(`a string is written '"42"'`);
  expect((await run("get", "counts", "home")).errors).not.toContain("a string");
});

test("a word without its quotes suggests creating the other key only if that is valid", async () => {
  const { node, run } = await openNode();
  for (const word of ["null", "7"]) {
    await node.kv.command("counts", word, "add");
    const { errors } = await run("command", "counts", word, "add", "--yes");
    expect(errors).toContain(`'"${word}"'`);
    expect(errors.includes("To create")).toBe(word === "7");
  }
});

test("a command with a closed stdout finishes and keeps its exit code", async () => {
  const { node, environment, run } = await openNode();
  const unread = async (...args: string[]) => {
    const { process: child, ended } = startRaftKv(args, environment);
    child.stdout?.destroy();
    child.stderr?.destroy();
    return (await ended).code;
  };
  const [earlier, rest] = [scratchDirectory(), scratchDirectory()];
  await node.kv.command("counts", "k", "add");
  await node.fleet.admin.backup(earlier);
  // A restore prints lost shards before it starts.
  await node.fleet.admin.backup(rest, { lost: ["counts_0"], lostFrom: earlier });
  await node.kv.command("counts", "k", "remove");
  expect(await unread("restore", rest, "--yes")).toBe(0);
  expect((await run("get", "counts", "k")).output).toBe("1\n");
  expect(await unread("safe-to-stop", await node.fleet.nodeName())).toBe(3);
  expect(await unread("statsu")).toBe(2);
  expect(await unread("keys", "counts")).toBe(0);
  expect(await unread("dashboard")).toBe(0);
});

test("an empty argument is accepted only as KEY or ARGUMENT", () => {
  const cases = [
    [backup, [""], /^DIR is empty/],
    [restore, [""], /^DIR is empty/],
  ] as const;
  for (const [verb, words, message] of cases) {
    expect(() => readArguments(verb, words)).toThrow(UsageError);
    expect(() => readArguments(verb, words)).toThrow(message);
  }
  expect(readArguments(command, ["counts", "", ""]).positionals).toEqual(["counts", "", ""]);
  expect(readArguments(backup, ["there", "--connect", ""]).options).toEqual({ connect: "" });
});

test("JSON that would be altered in transit is rejected", async () => {
  const { node, run } = await openNode();
  const cases = [
    [["command", "counts", "k", '{"by":[-1e999]}', "--yes"], '{"$number":"Infinity"}'],
    [["get", "counts", "1234567890123456789"], '{"$bigint":"1234567890123456789"}'],
    [["get", "counts", '["9007199254740995",0.9007199254740995,9007199254740993]'], "993 would"],
    [["get", "counts", "12e45678"], "a quoted string"],
    [["get", "counts", "M\ufffdller"], "argument 2 is not UTF-8"],
    [["query", "counts", "k", "[".repeat(10_000) + "]".repeat(10_000)], "nested"],
  ] as const;
  for (const [args, advice] of cases) {
    const { code, errors } = await run(...args);
    expect([code, errors]).toEqual([2, expect.stringContaining(advice)]);
  }
  expect((await node.fleet.admin.keys("counts")).keys).toEqual([]);
});

test("malformed JSON is refused instead of being stored as a string", async () => {
  const { node, run } = await openNode();
  const register: ValuePerKey = {
    command: (_value, _size, _key, next) => ["ok", 1, next, 1],
    query: (value) => [value, 1],
  };
  const settings = await node.kv.openKeyspace("settings", register, null, { maxShards: 1 });
  const set = (key: string, word: string) => run("command", "settings", key, word, "--yes");
  await set("shop", '\ufeff{"limit":1}');
  const words = ['{"limit":2,}', "{limit:2}", "'{limit:2}'", "[1,2"];
  const results = await Promise.all([
    ...words.map((word) => set("shop", word)),
    set("[ada,1]", "1"),
  ]);
  for (const { code, errors } of results) {
    expect([code, errors]).toEqual([2, expect.stringContaining("looks like JSON")]);
  }
  expect(await settings.query("shop", null)).toEqual({ limit: 1 });
  await set("{user}:1", "[draft] title");
  expect(await settings.query("{user}:1", null)).toBe("[draft] title");
});
