/** Every call finds a keyspace or group that another process has just created. */
import { setImmediate } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { createNode, type RaftKVNode } from "../../../ts/index.ts";
import { Keyspace } from "../../../ts/node/api/keyspace.ts";
import { ROUTES_CHANGED_CALL } from "../../../ts/node/client/route-server.ts";
import type { LocalKeyspaces } from "../../../ts/node/keyspaces/local-keyspaces.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { scratchDirectory } from "../node/support/nodes.ts";
import { cutOff, sumModule } from "../node/support/placement.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect } from "../node/support/waiting.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

failOnUnhandledErrors();

type Caller = Pick<RaftKVNode, "kv" | "fleet">;

const PATIENT = { retry: 30 };

/** Binds the modules of the names that `create` adds. */
async function bind({ kv, fleet }: Caller) {
  await fleet.bindGroupModule("sum", sumModule);
  return kv.bindKeyspace("new", counterModule);
}

async function create({ kv, fleet }: Caller): Promise<void> {
  const keyspace = await kv.openKeyspace("new", counterModule, null, ONE_SHARD, { ordered: true });
  for (const key of ["old", "a"]) await keyspace.command(key, "add", PATIENT);
  await fleet.addConsensusGroup("sum", 3, { module: sumModule });
}

/** Starts all calls in one turn, so that none benefits from another's lookup. */
async function callKeyspace({ kv }: Caller, handle: Awaited<ReturnType<typeof bind>>) {
  const firstChange = async () => {
    for await (const { after } of handle.watch({ keys: ["old"], present: true })) return after;
    return undefined;
  };
  const key = ["mutable"];
  const commands = [1, 2, 3].map(() => kv.command("new", key, "add", PATIENT));
  key[0] = "changed";
  await Promise.all([
    expect(Promise.all(commands)).resolves.toEqual([1, 2, 3]),
    expect(kv.query("new", "old", "get", PATIENT)).resolves.toBe(1),
    expect(kv.atomic().query("new", "old", "get").commit()).resolves.toEqual([1]),
    expect(kv.transaction((tx) => tx.query("new", "old", "get"))).resolves.toBe(1),
    kv.transaction((tx) => void tx.command("new", "a", "add")),
    expect(kv.list("new", { prefix: "old" })).resolves.toMatchObject({ entries: [{ key: "old" }] }),
    expect(collect(kv.keys("new"))).resolves.toContain("old"),
    expect(firstChange()).resolves.toBe(1),
    expect(handle.waitFor("old", "get", (count) => count === 1)).resolves.toBe(1),
    expect(kv.shards("new")).resolves.toHaveLength(1),
    expect(kv.listKeysInShard("new_0")).resolves.toContain("old"),
    expect(kv.listKeyspaces()).resolves.toContain("new"),
    expect(kv.getKeyspacePolicy("new")).resolves.toMatchObject(ONE_SHARD),
    expect(kv.reduceKeyspaceShardNames("new", "", (name) => name)).resolves.toBe("new_0"),
  ]);
  expect(await kv.query("new", ["mutable"], "get")).toBe(3);
  expect(await kv.query("new", "a", "get")).toBe(2);
}

function callAsMember({ fleet }: Caller) {
  return Promise.all([
    expect(Promise.all([1, 2].map(() => fleet.command("sum", "add", PATIENT)))).resolves.toEqual([
      1, 2,
    ]),
    expect(fleet.query("sum", "get", PATIENT)).resolves.toBeTypeOf("number"),
    expect(fleet.consensusGroups()).resolves.toEqual({ sum: 3 }),
    fleet.whereisLeader("sum"),
    fleet.setConsensusGroupOptions("sum", { replicas: 3 }),
    expect(fleet.admin.get("new", "old")).resolves.toMatchObject({ value: 1 }),
    expect(fleet.admin.query("new", "old", "get")).resolves.toBe(1),
    expect(fleet.admin.command("new", "admin", "add")).resolves.toBe(1),
    expect(fleet.admin.keys("new")).resolves.toMatchObject({ next: null }),
  ]);
}

it("on a member whose replicas lag", async () => {
  const { nodes, member } = await startMembers(4);
  const [lagging, others] = [nodes[3] as RaftKVNode, nodes.slice(0, 3)];
  const [handle] = await Promise.all([bind(lagging), ...others.map(bind)]);
  // The others must not depend on it.
  const { nodeName } = coreOf(lagging);
  await member.fleet.admin.drain(nodeName, { wait: true });
  const leaders = async () => (await member.fleet.admin.groups()).map(({ leader }) => leader);
  await expect
    .poll(leaders)
    .toSatisfy((all: unknown[]) => all.every((it) => it && it !== nodeName));
  // Holds the metadata back without a partition, whose elections would outlast the brief lookups.
  const { host } = coreOf(lagging);
  const held: Parameters<typeof host.receive>[] = [];
  const receive = vi.spyOn(host, "receive").mockImplementation((bytes, more) => {
    held.push([bytes.slice(), more]);
  });
  await create(member);
  const calls = Promise.all([callKeyspace(lagging, handle), callAsMember(lagging)]);
  await setImmediate();
  receive.mockRestore();
  for (const events of held) host.receive(...events);
  await calls;
});

it("on a client that has missed the notification", async () => {
  const { member, seeds } = await startMembers(1);
  await bind(member);
  const [client, bulk] = await Promise.all([newClient(seeds), newClient(seeds)]);
  const handle = await client.kv.bindKeyspace("new", counterModule);
  const bulkHandle = await bulk.kv.bindKeyspace("new", counterModule);
  for (const it of [client, bulk]) gatewayCoreOf(it).calls.handle(ROUTES_CHANGED_CALL, () => {});
  await create(member);
  await callKeyspace(client, handle);
  await bulkHandle.commandOnAllKeys("add");
  expect(await handle.query("old", "get")).toBe(2);
});

it("in another process of a shared node", async () => {
  const options = { dataDir: scratchDirectory(), shared: true, logger: null };
  await using first = createNode(options);
  await using second = createNode(options);
  for (const node of [first, second]) {
    await node.fleet.activate("a");
    await node.kv.init();
    await bind(node);
  }
  const handle = await bind(second);
  await create(first);
  await Promise.all([callKeyspace(second, handle), callAsMember(second)]);
});

it("reports a missing name also without a quorum", async () => {
  const { nodes, member, seeds } = await startMembers(3);
  const client = await newClient(seeds);
  const callMissing = (options = {}) =>
    Promise.all([
      expectCode(() => member.kv.command("absent", "a", "add", options), "NO_SUCH_KEYSPACE"),
      expectCode(() => member.fleet.query("absent", "get", options), "NOT_FOUND"),
      expectCode(() => client.kv.query("absent", "a", "get", options), "NO_SUCH_KEYSPACE"),
    ]);
  await callMissing();
  cutOff(member, nodes.slice(1));
  await callMissing({ retry: 0 });
  const signal = AbortSignal.abort();
  await expectCode(() => member.kv.query("absent", "a", "get", { signal }), "ABORTED");
});

it("counts the lookup against the call's timeout", async () => {
  const { nodes, member } = await startMembers(3);
  await Promise.all(nodes.map(bind));
  await create(member);
  const { kv, fleet } = member;
  const core = coreOf(member);
  cutOff(member, nodes.slice(1));
  const brief = { timeout: 50, retry: 0 };
  const reads = () => [kv.query("new", "a", "get", brief), fleet.query("sum", "get", brief)];
  await expect.poll(() => Promise.any(reads()).catch(() => "none")).toBe("none");

  const group = core.group.bind(core);
  const unknown = [
    vi.spyOn(core.keyspaces as LocalKeyspaces, "isRegistered").mockReturnValue(false),
    vi
      .spyOn(core, "group")
      .mockImplementation((name) => (name === "sum" ? undefined : group(name))),
  ];
  // A handle remembers its keyspace.
  const handle = new Keyspace<string, "add", number, "get", number>(
    "new",
    Reflect.get(kv, "endpoint"),
  );
  const timeout = 600_000;
  const options = { timeout, retry: 0 };
  const pending = new Set<string>();
  for (const [name, call] of Object.entries({
    command: handle.command("a", "add", options),
    query: handle.query("a", "get", options),
    list: handle.list(options),
    atomic: kv.atomic().command(handle, "a", "add").commit({ timeout }),
    "group command": fleet.command("sum", "add", options),
    "group query": fleet.query("sum", "get", options),
  })) {
    pending.add(name);
    call.catch((error) => error.action === "fix" || pending.delete(name));
  }
  await expect.poll(() => core.lookups.waiting).toBe(pending.size);
  const { clock } = core.reads;
  const now = clock.now.bind(clock);
  vi.spyOn(clock, "now").mockImplementation(() => now() + timeout - 100);
  for (const spy of unknown) spy.mockRestore();
  core.lookups.metadataChanged();
  await expect.poll(() => [...pending], { timeout: 10_000 }).toEqual([]);
});
