/** Startup, readiness, shutdown and errors of `raft-kv serve`. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { freeAddresses } from "../../../ts/tools/testing/cluster/ports.ts";
import { scratchDirectory, startCommand } from "../process/support/programs.ts";
import { moduleFile, serve, startServer } from "./servers.ts";
import { raftKv } from "./support.ts";

const OPEN_VISITS = `async ({ kv }) => {
  const counter = { command: (n = 0) => [n + 1, 1, n + 1, 1], query: (n) => [n, 1] };
  await kv.openKeyspace("visits", counter, null, { maxShards: 1 });
  setInterval(() => {}, 1000);
}`;

test("serves a module file's keyspace across a restart, and exits despite its timers", async () => {
  const data = ["--data", scratchDirectory()];
  const runs = [
    ["SIGTERM", moduleFile(`export default ${OPEN_VISITS}`), "1\n"],
    ["SIGINT", moduleFile(`module.exports = ${OPEN_VISITS}`, "keyspaces.cjs"), "2\n"],
  ] as const;
  for (const [signal, file, output] of runs) {
    const server = await serve([...data, ...file]);
    const command = ["command", "visits", "home", "--yes", "--connect", server.admin];
    expect(await raftKv(command)).toMatchObject({ output });
    server.process.kill(signal);
    expect(await server.ended).toMatchObject({ code: 0, signal: null });
  }
});

test("a client reads a module file's model locally, unless a helper differs", async () => {
  const index = pathToFileURL(join(import.meta.dirname, "../../../dist/index.mjs"));
  const [, path] = moduleFile(`import { defineModel } from "${index}";
    export function model(rate) {
      const priced = (count) => count * rate;
      return defineModel({
        initial: () => ({ count: 0 }),
        commands: { add: (cart) => ++cart.count },
        queries: { total: (cart) => priced(cart.count) },
      });
    }
    export default async ({ kv }) => {
      await (await kv.openKeyspace("carts", model(2))).at("key").add();
    };`) as [string, string];
  const { address } = await serve(["--module", path]);
  const [, client] = moduleFile(`import { connect } from "${index}";
    import { model } from "${pathToFileURL(path)}";
    for (const [rate, outcome] of [[2, "local"], [3, "version"]]) {
      const client = await connect({ seeds: ["${address}"], localReads: true, logger: null });
      const cart = (await client.kv.openKeyspace("carts", model(rate))).at("key");
      while (!new RegExp(\`outcome="\${outcome}"} [1-9]\`).test(await client.metrics()))
        await Promise.all(Array.from({ length: 100 }, () => cart.total()));
      console.log(outcome, String(await cart.total()));
      await client.close();
    }`) as [string, string];
  const { output } = await startCommand(process.execPath, [client]).ended;
  expect(output).toBe("local 2\nversion 2\n");
});

test("is live but not ready until the module file has finished", async () => {
  const server = startServer(
    moduleFile(`export default async ({ fleet }) => {
      console.log(fleet.adminAddress);
      await new Promise((resolve) => process.stdin.once("data", resolve));
    }`),
  );
  const admin = await server.line(() => true);
  const probe = async (path: string) => (await fetch(`http://${admin}/${path}`)).status;
  expect([await probe("livez"), await probe("readyz")]).toEqual([200, 503]);
  server.send("continue");
  await server.line((line) => /^ready: node-\w+ at 127.0.0.1:\d+/.test(line));
  expect(await probe("readyz")).toBe(200);
});

test("SIGTERM stops a server that is waiting for its seeds", async () => {
  const [admin, ...seeds] = await freeAddresses(3);
  const server = startServer(["--admin", admin!, "--seeds", seeds.join()]);
  const probe = async () => (await fetch(`http://${admin}/readyz`)).status;
  await expect.poll(probe, { timeout: 30_000 }).toBe(503);
  server.process.kill("SIGTERM");
  expect(await server.ended).toMatchObject({ code: 0, output: "" });
});

test("a server that has replaced the seed of frozen members fails when they continue", async () => {
  const [seed] = (await freeAddresses(1)) as [string];
  const atSeed = ["--listen", seed, "--seeds", seed];
  const first = await serve(atSeed);
  const survivors = await Promise.all([1, 2].map(() => serve(["--seeds", seed])));
  const isSpare = ["safe-to-stop", first.node, "--connect", first.admin];
  await expect.poll(async () => (await raftKv(isSpare)).code).toBe(0);
  for (const { process } of survivors) process.kill("SIGSTOP");
  first.process.kill("SIGKILL");
  await first.ended;
  const second = await serve(atSeed);
  for (const { process } of survivors) process.kill("SIGCONT");
  expect(await second.ended).toMatchObject({
    code: 1,
    errors: expect.stringMatching(/"CLUSTER_MISMATCH".*founded by mistake/),
  });
});

test("a port or directory in use is reported in one line", async () => {
  const data = ["--data", scratchDirectory()];
  const { address } = await serve(data);
  const port = await startServer(["--listen", address]).ended;
  const directory = await startServer(data).ended;
  expect([port.code, directory.code]).toEqual([1, 1]);
  expect(port.errors).toMatch(/^raft-kv: .*\(ADDRESS_IN_USE\)\n$/);
  expect(directory.errors).toMatch(/^raft-kv: .*\(\w+_LOCKED\)\n$/);
});

test.each([
  [["--module", "missing.mjs"], 2, "missing.mjs is not a file"],
  [["--data", ""], 2, "--data is empty"],
  [["--tls-cert", "node.pem"], 2, "unknown option --tls-cert"],
  [["--listen", "4400"], 1, "(INVALID_OPTION)"],
])("rejects %j", async (args, code, message) => {
  expect(await startServer(args).ended).toMatchObject({
    code,
    output: "",
    errors: expect.stringContaining(message),
  });
});

test.each([
  ["export default {", "cannot be loaded: SyntaxError"],
  ["export const visits = {}", "must export a function"],
  ["export const options = { maxClientKeyspaces: -1 }", "a whole number, 0 or more"],
  ["export default () => { throw new Error('boom') }", "failed: Error: boom"],
])("exits if the module file is `%s`", async (source, message) => {
  expect(await startServer(moduleFile(source)).ended).toMatchObject({
    code: 1,
    output: "",
    errors: expect.stringContaining(message),
  });
});

test("the backup flags override the module file, which overrides the variables", async () => {
  const to = scratchDirectory();
  const file = moduleFile(`export const options = { backup: { every: "1h", keep: "2d" } }`);
  const variables = { RAFT_KV_BACKUP_TO: to, RAFT_KV_BACKUP_KEEP: "9d" };
  const server = await serve([...file, "--backup-every", "5m"], variables);
  const { output } = await raftKv(["status", "--json", "--connect", server.admin]);
  expect(JSON.parse(output).restorePoints).toMatchObject({
    to,
    everyMs: 300_000,
    keepMs: 172_800_000,
  });
  const { code, errors } = await startServer(["--backup-to", "gs://bucket"]).ended;
  expect([code, errors]).toEqual([1, expect.stringMatching(/backup\.to .*\(INVALID_OPTION\)\n$/)]);
});
