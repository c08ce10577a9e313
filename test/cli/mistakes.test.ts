/** What the command line says of the mistakes that people make with it. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { connectionOf } from "../../ts/cli/arguments.ts";
import { UsageError } from "../../ts/cli/verb.ts";
import type { NodeOptions } from "../../ts/index.ts";
import { counterModule } from "../node/support/modules.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { json, raftKv, startRaftKv } from "./support.ts";

const CERTIFICATES = join(import.meta.dirname, "../node/support/certificates");
const TOKEN = "a-token-that-is-long-enough";

/** A node with the keyspace "counts", and what runs the command line on it. */
async function openNode(options: NodeOptions = {}) {
  const node = newNode({ admin: { port: 0 }, ...options });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 4 });
  const environment = { RAFT_KV_CONNECT: node.fleet.adminAddress as string };
  return { node, environment, run: (...args: string[]) => raftKv(args, environment) };
}

test("what no connection can be made with is refused, by the name of where it came from", () => {
  const [cert, key, otherKey] = ["cluster-node.pem", "cluster-node.key", "stranger-node.key"].map(
    (name) => join(CERTIFICATES, name),
  );
  const cases = [
    [{ connect: "127.0.0.1:99999" }, {}, /^--connect takes HOST:PORT/],
    [{}, { RAFT_KV_CONNECT: "x:y" }, /^RAFT_KV_CONNECT takes HOST:PORT/],
    [{ "token-file": cert }, {}, /^--token-file holds no token: [^-]*$/],
    [{}, { RAFT_KV_ADMIN_TOKEN: `${TOKEN}\nmore` }, /^RAFT_KV_ADMIN_TOKEN holds no token: [^-]*$/],
    [{ "tls-cert": cert, "tls-key": otherKey }, {}, /^--tls-cert and --tls-key .* mismatch/],
    [{ "tls-cert": key, "tls-key": cert }, {}, /^--tls-cert and --tls-key /],
  ] as const;
  for (const [options, environment, message] of cases) {
    expect(() => connectionOf(options, environment)).toThrow(UsageError);
    expect(() => connectionOf(options, environment)).toThrow(message);
  }
  expect(connectionOf({}, { RAFT_KV_ADMIN_TOKEN: `${TOKEN}\r\n` }).token).toBe(TOKEN);
});

test("a dump that cannot be written is told of in a line", async () => {
  const { run } = await openNode();
  const { code, errors } = await run("sysdump", join(scratchDirectory(), "none", "dump.json"));
  expect(code).toBe(1);
  expect(errors).toMatch(/^raft-kv: .*dump\.json cannot be written: .*\(INVALID_ARGUMENT\)\n$/);
});

test("Ctrl-C, Ctrl-D and the end of the input answer a question with no", async () => {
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

test("lists of an option add up, and an empty one makes no backup of nothing", async () => {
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
