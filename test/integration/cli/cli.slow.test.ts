/** The built CLI against the admin server of an in-process node. */
import { type AddressInfo, createServer } from "node:net";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { openStore, type RaftKVNode, type StatusView } from "../../../ts/index.ts";
import { NodeWorkflowPorts } from "../../../ts/node/wiring/workflow-ports.ts";
import type { CliCommand } from "../../../ts/tools/cli/command.ts";
import { COMMANDS_BY_SECTION } from "../../../ts/tools/cli/commands.ts";
import { usageOf } from "../../../ts/tools/cli/usage.ts";
import { openStream, waitForView } from "../dashboard/support/stream.ts";
import { freeAddresses, startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";
import type { Ended } from "../process/support/programs.ts";
import { json, raftKv, startRaftKv } from "./support.ts";

const TOKEN = "a-token-that-is-long-enough";
const READ_TOKEN = "one-that-lets-look-only";

/** A node with 60 keys in keyspace "counts", and a CLI runner for it. */
async function openNode(): Promise<{
  node: RaftKVNode;
  run: (...args: string[]) => Promise<Ended>;
}> {
  const node = newNode({ admin: { port: 0, token: TOKEN } });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.registerKeyspace("counts", counterModule, null, { maxShards: 4 });
  for (let at = 0; at < 60; at++) await node.kv.command("counts", `key-${at}`, "add");
  const environment = {
    RAFT_KV_CONNECT: node.fleet.adminAddress as string,
    RAFT_KV_ADMIN_TOKEN: TOKEN,
  };
  return { node, run: (...args) => raftKv(args, environment) };
}

describe("on a node", () => {
  test("set and delete change a store, and no other keyspace", async () => {
    const { node, run } = await openNode();
    const store = await openStore({ kv: node.kv, name: "shop" });
    const key = '["users",1]';
    const set = await run("set", "shop", key, '{"n":{"$bigint":"1"}}', "--ttl", "600000", "--yes");
    expect(set).toMatchObject({ code: 0, output: "", errors: "" });
    expect(await store.get(["users", 1])).toEqual({ n: 1n });
    expect(await store.ttl(["users", 1])).toBeLessThanOrEqual(600_000);
    const refused = [
      [["delete", "shop", key], "--yes"],
      [["set", "shop", key, "1", "--ttl", "soon", "--yes"], "milliseconds"],
      [["set", "counts", "key-1", "5", "--yes"], "is not a store"],
      [["delete", "none", key, "--yes"], "no keyspace none"],
      [["delete", "shop", "missing", "--yes"], "there is no key missing"],
    ] as const;
    for (const [args, problem] of refused) {
      const { code, errors } = await run(...args);
      expect([code === 0, errors]).toEqual([false, expect.stringContaining(problem)]);
    }
    expect(await json(run("delete", "shop", key, "--yes", "--json"))).toEqual({ deleted: true });
    expect(await store.get(["users", 1])).toBeUndefined();
  });

  test("a listed key names the same key, with or without its quotes", async () => {
    const { node, run } = await openNode();
    const store = await openStore({ kv: node.kv });
    await store.set("42", "old");
    expect((await run("keys", "store")).output).toBe('"42"\n');
    const refused = [
      [["set", "store", "42", "other"], `write '"42"'`],
      [["command", "store", "42", '{"type":"set","value":1}'], `write '"42"'`],
      [["set", "store", "k", "1", "--ttl", String(Date.now())], "looks like a timestamp"],
    ] as const;
    for (const [args, remedy] of refused) {
      const { code, errors } = await run(...args, "--yes");
      expect([code, errors]).toEqual([2, expect.stringContaining(remedy)]);
    }
    await run("set", "store", '"42"', "new", "--yes");
    expect([await store.get("42"), await store.count()]).toEqual(["new", 1]);
    await store.set(42, "old");
    await run("set", "store", "42", "number", "--yes");
    expect(await store.getMany(["42", 42])).toEqual(["new", "number"]);
  });

  test("every read-only command prints a table, or JSON with --json", async () => {
    const { node, run } = await openNode();
    const name = await node.fleet.nodeName();
    await eventually("figures", async () => (await node.fleet.admin.status()).keys === 60);
    const expected: readonly (readonly [string[], RegExp, unknown])[] = [
      [["status"], /^health +healthy$/m, { healthy: true, keys: 60, node: name }],
      [["nodes"], new RegExp(`^${name} +zone +active`, "m"), [{ name, state: "active" }]],
      [["groups"], new RegExp(`^counts_0 +ok +${name}`, "m"), expect.any(Array)],
      [["keyspaces"], /^counts +1\/4 +60 /m, [{ name: "counts", keys: 60 }]],
      [["shards", "counts"], /^█+ +counts_0 +60 /m, [{ name: "counts_0", keys: 60 }]],
      [["top"], /^counts_0 /m, { shards: [{ shard: "counts_0" }] }],
      [["verify"], /^counts_0 +\d+ +equal +[0-9a-f]{16} on 1 replica$/m, { verified: true }],
      [["verify", "counts_0"], /^counts_0 +\d+ +equal /m, { verified: true }],
      [["get", "counts", "key-7"], /^1$/m, { found: true, value: 1 }],
    ];
    for (const [args, text, document] of expected) {
      const shown = [run(...args), json(run(...args, "--json"))] as const;
      const [{ output, errors, code }, found] = await Promise.all(shown);
      expect([code, errors], args.join(" ")).toEqual([0, ""]);
      expect(output).toMatch(text);
      expect(output).not.toMatch(/schedule/i);
      // Piped output has no colours.
      expect(output).not.toContain("\u001b");
      expect(found).toMatchObject(document as object);
    }
    const connect = ["--connect", node.fleet.adminAddress as string];
    const coloured = await raftKv(["nodes", ...connect], {
      RAFT_KV_ADMIN_TOKEN: TOKEN,
      FORCE_COLOR: "1",
    });
    expect(coloured.output).toContain("\u001b[2m");
    const keys = (await run("keys", "counts")).output.trim().split("\n");
    expect(keys.sort()).toEqual(Array.from({ length: 60 }, (_, at) => `key-${at}`).sort());
    expect((await run("keys", "counts", "--limit", "5")).output.trim().split("\n")).toHaveLength(5);
    expect(await json(run("sysdump"))).toMatchObject({ status: { healthy: true } });
  });

  test("status and shards show how near an automatic shard is to its split", async () => {
    const { node, run } = await openNode();
    expect((await node.fleet.admin.status()).fullestShard).toBeUndefined();
    await (await openStore({ kv: node.kv, name: "small" })).set("a", 1);
    const store = await openStore({ kv: node.kv });
    for (let at = 0; at < 8; at++) await store.set(at, "x".repeat(2 ** 17));
    const stored = String.raw`1\.\d MiB of \d+\.\d [MG]iB`;
    const [status, shards] = await Promise.all([run("status"), run("shards", "store")]);
    expect(status.output).toMatch(new RegExp(`^fullest +store_0 stores ${stored}`, "m"));
    expect(shards.output).toMatch(new RegExp(String.raw`store_0 .* ${stored} +\d+$`, "m"));
  });

  test("status and the dashboard say why a full shard does not split", async () => {
    const { node, run } = await openNode();
    await node.kv.setKeyspacePolicy("counts", { maxShards: 1, maxKeysPerShard: 10 });
    const reason = "it is above a threshold of its policy, but the keyspace has its maxShards (1)";
    const { address } = await node.fleet.dashboard({ port: 0 });
    await waitForView(address, ({ busyShards }) => busyShards?.[0]?.reason === reason);
    const { busyShards } = await node.fleet.admin.status();
    expect(busyShards).toEqual([{ keyspace: "counts", shard: "counts_0", reason }]);
    const { output, code } = await run("status");
    expect(output).toContain(`= counts_0 stays as it is: ${reason}\n`);
    expect(code).toBe(0);
  });

  test("status and the dashboard show the progress of copies and snapshots", async () => {
    const { node, run } = await openNode();
    const store = await openStore({ kv: node.kv, policy: { maxShards: 2 } });
    await store.setMany(Array.from({ length: 2_000 }, (_, key) => [key, "x".repeat(200)]));
    const { engine, nodeId } = coreOf(node);
    const { id: group } = coreOf(node).group("store_0")!;
    vi.spyOn(engine, "snapshotProgress").mockReturnValue([
      { group, task: "send", to: nodeId, done: 0.405 },
    ]);
    // Stops the copy before its second chunk.
    const { shardRead } = NodeWorkflowPorts.prototype;
    let [chunks, resume] = [0, () => {}];
    const resumed = new Promise<void>((resolve) => (resume = resolve));
    const spy = vi.spyOn(NodeWorkflowPorts.prototype, "shardRead");
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(async function (this: NodeWorkflowPorts, group, read) {
      if (read.type === "chunk" && ++chunks > 1) await resumed;
      return shardRead.call(this, group, read);
    });
    const split = node.fleet.admin.split("store_0");
    const { address } = await node.fleet.dashboard({ port: 0 });
    await waitForView(address, ({ transfers, snapshots }) => {
      const progress = transfers?.[0]?.progress ?? 0;
      return progress > 0 && progress < 1 && snapshots?.[0]?.group === "store_0";
    });
    const { output } = await run("status");
    expect(output).toMatch(/^~ split of store_0 into store_\d+: copy, \d+ %$/m);
    expect(output).toMatch(/^~ (\S+) sends a snapshot of store_0 to \1: 40 %$/m);
    resume();
    await split;
  });

  test("schedules are listed and appear in status", async () => {
    const { node, run } = await openNode();
    const jobs = await node.kv.openSchedules("jobs");
    await jobs.run("tidy", { every: 60_000 }, () => undefined);
    expect((await run("schedules", "jobs")).output).toMatch(/^tidy +every 60000 ms /m);
    const [view] = await jobs.list();
    expect(await json(run("schedules", "jobs", "--json"))).toEqual([view]);
    expect((await run("schedules", "counts")).errors).toContain("values other than schedules");
    const { output, code } = await run("status");
    expect([code, output]).toEqual([0, expect.stringMatching(/^schedules +1$/m)]);
    expect(output).toMatch(/^jobs +tidy +in (1m|\d+s) +- +waiting$/m);
    const { schedules } = (await json(run("status", "--json"))) as StatusView;
    expect(schedules).toMatchObject({ total: 1, shown: [{ keyspace: "jobs", name: "tidy" }] });
  });

  test("mutating commands need confirmation or --yes", async () => {
    const { node, run } = await openNode();
    const refused = await run("split", "counts_0");
    expect(refused.code).toBe(1);
    expect(refused.errors).toContain("--yes");
    expect(await json(run("split", "counts_0", "--yes", "--json"))).toEqual({
      ...{ from: "counts_0", to: "counts_67108864" },
    });
    expect((await run("merge", "counts_67108864", "-y")).output).toBe(
      "counts_67108864 was merged into counts_0\n",
    );
    expect(await json(run("command", "counts", '"5"', '"add"', "--yes"))).toBe(1);
    expect(await json(run("query", "counts", '"5"', "get"))).toBe(1);
    expect(await node.kv.query("counts", "5", "get")).toBe(1);
    const absent = await run("get", "counts", "5");
    expect([absent.code, absent.output]).toEqual([1, ""]);
  });

  test("negative numbers are arguments like any other", async () => {
    const { node, run } = await openNode();
    expect(await json(run("command", "counts", "-5", '"add"', "--yes"))).toBe(1);
    expect(await node.kv.query("counts", -5, "get")).toBe(1);
    expect((await run("get", "counts", "-5")).output).toBe("1\n");
    expect((await run("get", "counts", "--", "-5")).output).toBe("1\n");
    expect((await run("top", "--limit", "-5")).errors).toContain("--limit takes a number");
  });

  test("a rejection exits with 1 and the error code, an unsafe state with 3", async () => {
    const { node, run } = await openNode();
    const missing = await run("shards", "count");
    expect([missing.code, missing.output]).toEqual([1, ""]);
    expect(missing.errors).toBe(
      "raft-kv: There is no keyspace count. Did you mean counts? (NO_SUCH_KEYSPACE)\n",
    );
    const forPrograms = await run("merge", "counts_0", "--yes", "--json");
    expect(JSON.parse(forPrograms.errors)).toMatchObject({ error: { code: "MERGE_IMPOSSIBLE" } });
    const name = await node.fleet.nodeName();
    const unsafe = await run("safe-to-stop", name.replace("node-", ""));
    expect(unsafe.code).toBe(3);
    expect(unsafe.output).toContain("only replica");
    expect(await json(run("safe-to-stop", name, "--json"), 3)).toMatchObject({ safe: false });
    const stranger = await raftKv(["status", "--connect", node.fleet.adminAddress as string]);
    expect([stranger.code, stranger.output]).toEqual([1, ""]);
    expect(stranger.errors).toContain("ACCESS_DENIED");
  });
});

test("the read-only token cannot read keys or change anything", async () => {
  const node = newNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  await node.fleet.activate("zone");
  await node.kv.init();
  const environment = {
    RAFT_KV_CONNECT: node.fleet.adminAddress as string,
    RAFT_KV_ADMIN_READ_TOKEN: READ_TOKEN,
  };
  expect(await raftKv(["status"], environment)).toMatchObject({ code: 0, errors: "" });
  for (const verb of [
    ["keys", "counts"],
    ["drain", "none", "--yes"],
  ]) {
    const { code, errors } = await raftKv(verb, environment);
    expect([code, errors]).toEqual([
      1,
      "raft-kv: this token is for monitoring only; this request requires the admin token (ACCESS_DENIED)\n",
    ]);
  }
});

test("dashboard serves the page locally and proxies the stream to holders of its link", async () => {
  const { node } = await openNode();
  const environment = {
    RAFT_KV_CONNECT: node.fleet.adminAddress as string,
    RAFT_KV_ADMIN_TOKEN: TOKEN,
  };
  const { process: child, ended, line } = startRaftKv(["dashboard"], environment);
  const url = new URL(await line((text) => text.startsWith("http://")));
  const token = new URLSearchParams(url.hash.slice(1)).get("token") as string;
  expect(url.hostname).toBe("127.0.0.1");
  // The link does not reveal the node's token.
  expect(token).not.toContain(TOKEN);
  expect(await (await fetch(url)).text()).toContain("<title>raft-kv</title>");
  expect((await openStream(url.host)).status).toBe(401);
  expect((await openStream(url.host, TOKEN)).status).toBe(401);
  const { view } = await waitForView(url.host, ({ keyspaces }) => keyspaces[0]?.keys === 60, token);
  expect(view.node).toBe(await node.fleet.nodeName());
  await node.close();
  await eventually("the page is told that the node is away", async () => {
    return (await openStream(url.host, token)).status === 503;
  });
  child.kill("SIGINT");
  expect(await ended).toMatchObject({ code: 0, errors: "" });
});

test("demo --dashboard runs until it is stopped", async () => {
  const { process: child, ended, line } = startRaftKv(["demo", "--dashboard"]);
  const url = new URL(await line((text) => text.startsWith("http://")));
  const { view } = await waitForView(url.host, ({ marks }) => marks.length > 0);
  expect(view.marks[0]).toMatchObject({ kind: "split", keyspace: "kv", hash: 67_108_864 });
  child.kill("SIGINT");
  expect(await ended).toMatchObject({ code: 0, errors: "" });
});

test("a usage error exits with 2 and a suggestion", async () => {
  const cases: readonly (readonly [string[], string])[] = [
    [["statsu"], "Did you mean status?"],
    [["shards"], "KEYSPACE is missing"],
    [["nodes", "more"], "unexpected argument more"],
    [["nodes", "--jsno"], "Did you mean --json?"],
    [["nodes", "--connect", "nowhere"], "HOST:PORT"],
    [["nodes", "--token-file", "/no/such/file"], "--token-file is not a readable file"],
    [["--json", "nodes"], "the command comes first"],
    [["top", "--limit", "x"], "--limit takes a number"],
    [["dashboard", "--port", "x"], "--port takes a number"],
  ];
  for (const [args, hint] of cases) {
    const { code, output, errors } = await raftKv(args);
    expect([code, output], args.join(" ")).toEqual([2, ""]);
    expect(errors).toContain(hint);
  }
});

test("help lists every command within the line width", async () => {
  const { output, code } = await raftKv(["--help"]);
  expect(code).toBe(0);
  expect(Math.max(...output.split("\n").map((line) => line.length))).toBeLessThanOrEqual(80);
  const names = [...output.matchAll(/^ {2}([a-z][a-z-]*)/gm)].map(([, name]) => name as string);
  const verbs = Object.values(COMMANDS_BY_SECTION).flat();
  expect(names).toEqual(verbs.map(({ name }) => name));
  for (const verb of verbs) {
    const help = usageOf(verb);
    expect(help.startsWith(`Usage: raft-kv ${verb.name}`)).toBe(true);
    expect(Math.max(...help.split("\n").map((line) => line.length))).toBeLessThanOrEqual(80);
  }
  const [first] = verbs as [CliCommand];
  const help = await raftKv([first.name, "--help"]);
  expect([help.code, help.output.trimEnd()]).toEqual([0, usageOf(first).trimEnd()]);
});

test("reports that no node is listening", async () => {
  const [address] = await freeAddresses(1);
  for (const verb of ["status", "dashboard"]) {
    const { code, errors } = await raftKv([verb, "--connect", address as string]);
    expect(code).toBe(1);
    expect(errors).toContain(`nothing is listening at ${address}`);
  }
});

test("reports a hung node soon enough for alerting", async () => {
  const silent = createServer();
  await new Promise<void>((resolve) => silent.listen(0, "127.0.0.1", resolve));
  const address = `127.0.0.1:${(silent.address() as AddressInfo).port}`;
  const { code, output, errors } = await raftKv(["status", "--connect", address]);
  silent.close();
  expect([code, output]).toEqual([1, ""]);
  expect(errors).toContain(`the node at ${address} accepted the connection but did not answer`);
});

test("manages a cluster through any node, and exits with 3 if it is degraded", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } }, scratchDirectory);
  await waitForActiveNodes(nodes, 3);
  const [first, , third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const connect = ["--connect", first.fleet.adminAddress as string];
  const name = await third.fleet.nodeName();
  const group = "RaftFleet.Fleet";
  await eventually("three voters", async () => {
    const groups = await first.fleet.admin.groups();
    return groups.every(({ members, state }) => members.length === 3 && state === "ok");
  });
  const led = await raftKv(["transfer-leader", group, name, "--yes", ...connect]);
  expect([led.output, led.errors]).toEqual([`${name} leads ${group}\n`, ""]);
  const drained = await raftKv(["drain", name, "--yes", ...connect]);
  expect(drained.output).toBe(`${name} is drained: it may be stopped\n`);
  expect((await raftKv(["safe-to-stop", name, ...connect])).code).toBe(0);
  await third.close();
  await eventually("the lost node", async () => !(await first.fleet.admin.status()).healthy);
  const { code, output } = await raftKv(["status", ...connect]);
  expect(code).toBe(3);
  expect(output).toContain(`! node ${name} has been unreachable since`);
});

test("status tells a lost majority from a lost node, and names the groups in one line", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } }, scratchDirectory);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await waitForActiveNodes(nodes, 3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const policy = { minShards: 3, maxShards: 3 };
  await Promise.all(nodes.map(({ kv }) => openStore({ kv, policy })));
  await eventually("five groups with three voters", async () => {
    const groups = await first.fleet.admin.groups();
    return groups.filter((it) => it.members.length === 3 && it.state === "ok").length === 5;
  });
  await Promise.all([second.close(), third.close()]);
  await eventually("no leaders", async () => {
    return (await first.fleet.admin.status()).groups.withoutLeader === 5;
  });
  const { code, output } = await raftKv(["status", "--connect", `${first.fleet.adminAddress}`]);
  expect(code).toBe(3);
  expect(output).toMatch(/^health +unavailable: no group has a leader$/m);
  expect(output).toMatch(/^! 5 groups have no leader, such as \S+, \S+, \S+; /m);
  expect(output).not.toMatch(/^! group /m);
});

test("drain names the unreachable node that blocks it", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } }, scratchDirectory);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await waitForPlacement(nodes);
  const away = await third.fleet.nodeName();
  await third.close();
  const connect = ["--connect", first.fleet.adminAddress as string];
  const draining = startRaftKv(["drain", await second.fleet.nodeName(), "--yes", ...connect]);
  let said = "";
  draining.process.stderr?.on("data", (text: string) => {
    said += text;
  });
  await eventually("a line that names the node", () => said.includes(`unreachable: ${away}`));
  draining.process.kill();
  await draining.ended;
});

test("a waiting drain exits when it is undone, and does not drain again", async () => {
  const { nodes } = await startCluster(2, { admin: { port: 0 } });
  const [first] = nodes as [RaftKVNode];
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  // No other node has the code, so the shard stays.
  await first.kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
  const { admin, adminAddress } = first.fleet;
  const name = await first.fleet.nodeName();
  const state = async () => (await admin.nodes()).find((node) => node.name === name)?.state;
  const undo = async () => {
    await eventually("the drain", async () => (await state()) !== "active");
    await admin.drain(name, { undo: true });
  };
  const draining = raftKv(["drain", name, "--yes", "--connect", adminAddress as string]);
  await undo();
  const { code, errors } = await draining;
  expect([code, errors]).toEqual([1, expect.stringMatching(/was undone.*\(ABORTED\)/)]);
  expect(await state()).toBe("active");
  await Promise.all([expectCode(() => admin.drain(name), "ABORTED"), undo()]);
});
