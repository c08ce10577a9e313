/** How members answer clients that open keyspaces. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { connect, type NodeOptions, type RaftKVNode, type ValuePerKey } from "../../../ts/index.ts";
import { countersModule } from "../../../ts/parts/counters-module.ts";
import { openCounters, openLocks, openPart } from "../../../ts/parts/index.ts";
import { PART_MODULES } from "../../../ts/parts/modules.ts";
import { serve } from "../cli/servers.ts";
import { freeAddresses, startCluster } from "../node/support/cluster.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

const ONE_SHARD = { maxShards: 1 };
const custom: ValuePerKey<number, string, null, number, null, number> = {
  kind: "counters",
  command: (count = 0) => [count + 1, 1, count + 1, 1],
  query: (count) => [count, 1],
};

async function clientOf(target: string | RaftKVNode) {
  const seed = typeof target === "string" ? target : target.options.listen!;
  const client = await connect({ seeds: [seed], logger: null });
  onTestFinished(() => client.close());
  return { kv: client.kv };
}

async function member(options: NodeOptions = {}): Promise<RaftKVNode> {
  const [listen] = await freeAddresses(1);
  return openNode({ listen, ...options });
}

/** The sorted outcomes of calls: error codes, or "ok". */
async function outcomes(...calls: Promise<unknown>[]): Promise<string[]> {
  const settled = await Promise.allSettled(calls);
  return settled.map((it) => (it.status === "fulfilled" ? "ok" : it.reason.code)).sort();
}

test("the catalogue has the module of every part and adapter", () => {
  const root = join(import.meta.dirname, "../../../ts");
  const kinds = readdirSync(root, { recursive: true, encoding: "utf8" })
    .filter((file) => /^(parts|adapters)\b.*\.ts$/.test(file))
    .flatMap(
      (file) => readFileSync(join(root, file), "utf8").match(/(?<=^ +kind: ").*(?=",)/gm) ?? [],
    );
  expect(PART_MODULES.map(({ kind }) => kind).sort()).toEqual(kinds.sort());
});

test("a server hosts every built-in kind, and binds them again after a crash", async () => {
  const data = ["--data", scratchDirectory()];
  const first = await serve(data);
  const client = await clientOf(first.address);
  await Promise.all(PART_MODULES.map((module, at) => openPart(`part-${at}`, module, client)));
  await client.kv.openSchedules("schedules");
  await (await openCounters("visits", client)).add("home", 3);
  first.process.kill("SIGKILL");
  expect((await first.ended).errors).toBe("");

  const { kv } = await clientOf((await serve(data)).address);
  const names = await kv.listKeyspaces();
  expect(names).toHaveLength(PART_MODULES.length + 2);
  for (const name of names) expect(await kv.query(name, "missing", null)).toBeUndefined();
  expect(await kv.query("visits", "home", null)).toBe(3);
});

test("unknown modules and oversized policies are refused and register nothing", async () => {
  const node = await member();
  const { kv } = await clientOf(node);
  for (const unknown of [
    { builtInVersion: undefined },
    { builtInVersion: 2 },
    { kind: "graphs" },
  ]) {
    const opening = openPart("a", { ...countersModule, ...unknown }, { kv });
    expect(await outcomes(opening)).toEqual(["MODULE_NOT_BOUND"]);
  }
  expect(await outcomes(openLocks("a", { kv, policy: { maxShards: 1025 } }))).toEqual([
    "INVALID_POLICY",
  ]);
  expect(await node.kv.listKeyspaces()).toEqual([]);
});

test("the quota holds for concurrent requests, and a removal frees a slot and the name", async () => {
  const node = await member({ maxClientKeyspaces: 2 });
  const client = await clientOf(node);
  await openLocks("a", client);
  const opening = ["a", "b", "c"].map((name) => openLocks(name, client));
  expect(await outcomes(...opening)).toEqual(["INVALID_OPTION", "ok", "ok"]);
  await node.kv.deregisterKeyspace("a");
  expect(await (await openCounters("a", client)).add("home", 1)).toBe(1);
});

test("a client cannot choose the module of a keyspace that no member has reopened", async () => {
  const dataDir = scratchDirectory();
  const before = await member({ dataDir });
  await openPart("custom", custom, { kv: before.kv });
  await (await openCounters("visits", { kv: before.kv })).add("home", 3);
  await before.close();

  const client = await clientOf(await member({ dataDir, keyspaceReopenTimeout: 1 }));
  expect(await outcomes(openCounters("custom", client))).toEqual(["MODULE_NOT_BOUND"]);
  expect(await outcomes(openLocks("visits", client))).toEqual(["INVALID_MODULE"]);
  expect(await (await openCounters("visits", client)).get("home")).toBe(3);
});

test("a client waits for a restarted member to reopen its keyspace", async () => {
  const dataDir = scratchDirectory();
  const before = await member({ dataDir });
  await openPart("custom", custom, { kv: before.kv });
  await before.close();

  const after = await member({ dataDir });
  const client = await clientOf(after);
  const opening = outcomes(openPart("custom", custom, client));
  // A later request completes, so the member has seen the first one.
  await openLocks("locks", client);
  await openPart("custom", custom, { kv: after.kv });
  expect(await opening).toEqual(["ok"]);
});

test("members agree on one kind, and find a module that only one of them has", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const clients = await Promise.all(nodes.map(clientOf));
  const rivals = [openLocks("a", clients[0]), openCounters("a", clients[1])];
  expect(await outcomes(...rivals)).toEqual(["INVALID_MODULE", "ok"]);
  const kinds = () =>
    new Set(nodes.map((node) => lifecycleOf(node).keyspaces().get("a").module?.kind));
  const winner = (await outcomes(rivals[0]!)).includes("ok") ? "locks" : "counters";
  await expect.poll(kinds, { timeout: 30_000 }).toEqual(new Set([winner]));

  await nodes[2]!.kv.bindKeyspace("custom", custom);
  const registering = clients.map(({ kv }) =>
    kv.registerKeyspace("custom", custom, null, ONE_SHARD),
  );
  expect(await outcomes(...registering)).toEqual([
    "ALREADY_REGISTERED",
    "ALREADY_REGISTERED",
    "ok",
  ]);
  for (const [at, client] of clients.entries()) {
    expect(await (await openPart("custom", custom, client)).command("k", null)).toBe(at + 1);
    expect(await outcomes(openCounters("custom", client))).toEqual(["INVALID_MODULE"]);
  }
});
