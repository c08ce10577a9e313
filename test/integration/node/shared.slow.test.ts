/** The API of nodes that share a data directory. The lock also works within one process. */
import {
  chownSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import {
  connect,
  createNode,
  type DataModule,
  type NodeOptions,
  openStore,
  type RaftKVNode,
} from "../../../ts/index.ts";
import type { NodeLifecycle } from "../../../ts/node/lifecycle.ts";
import { coreOf } from "./support/internals.ts";
import { adderModule } from "./support/modules.ts";

const sequence: DataModule<number, number, number, null, number> = {
  init: () => 0,
  command: (last, step) => [last + step, last + step],
  query: (last) => last,
};

const nodes: RaftKVNode[] = [];
let dataDir: string;

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), "raft-kv-shared-"));
});

afterEach(async () => {
  await Promise.all(nodes.splice(0).map((node) => node.close()));
  rmSync(dataDir, { recursive: true });
});

async function startNode(options: NodeOptions = {}): Promise<RaftKVNode> {
  const node = createNode({ dataDir, shared: true, ...options });
  nodes.push(node);
  await node.fleet.activate("zone");
  await node.kv.init();
  return node;
}

function open({ kv }: RaftKVNode, name: string) {
  return kv.openKeyspace(name, adderModule, null, { minShards: 2, maxShards: 4 });
}

test("every process can manage keyspaces and inspect the node", async () => {
  const [member, other] = [await startNode(), await startNode()];
  const [counts] = await Promise.all([open(other, "counts"), open(member, "counts")]);
  await counts.command("a", 1);
  await counts.commandOnAllKeys(2);
  expect(await counts.waitFor("a", null, (count) => count === 3)).toBe(3);
  expect((await counts.keys().next()).value).toBe("a");

  const name = await member.fleet.nodeName();
  expect(await other.fleet.activeNodes()).toEqual({ zone: [name] });
  expect((await counts.shards())[0]).toMatchObject({ leader: name });
  expect(await other.fleet.admin.status()).toMatchObject({ node: name, problems: [] });
  expect(await other.metrics()).toContain("raftkv_");
  await expect.poll(() => other.fleet.readiness()).toEqual({ ready: true, reasons: [] });
  await Promise.all([member, other].map(({ kv }) => kv.openSchedules("schedules")));

  await other.kv.setKeyspacePolicy("counts", { maxShards: 7 });
  expect(await other.kv.getKeyspacePolicy("counts")).toMatchObject({ maxShards: 7 });
  await other.kv.deregisterKeyspace("counts");
  expect(await other.kv.listKeyspaces()).toEqual(["schedules"]);
  expect(await (await open(other, "counts")).command("a", 1)).toBe(1);
});

test("consensus groups and the admin server move to the next member", async () => {
  const options = { admin: { port: 0 } };
  const [member, other] = [await startNode(options), await startNode(options)];
  await member.fleet.bindGroupModule("sequence", sequence);
  await other.fleet.addConsensusGroup("sequence", 1, { module: sequence });
  expect(await other.fleet.command("sequence", 1)).toBe(1);
  expect(other.fleet.adminAddress).toBe(member.fleet.adminAddress);

  await member.fleet.deactivate();
  expect(await other.fleet.command("sequence", 1)).toBe(2);
  await other.fleet.bindGroupModule("sequence", { ...sequence, query: (last) => -last });
  expect(await other.fleet.query("sequence", null)).toBe(-2);
  const probe = async () => (await fetch(`http://${other.fleet.adminAddress}/readyz`)).status;
  await expect.poll(probe).toBe(200);
});

test("the member hands over to a process that opens a further keyspace", async () => {
  const [member, old, next] = [await startNode(), await startNode(), await startNode()];
  const handles = await Promise.all([member, old, next].map((node) => open(node, "counts")));
  expect(await (await open(next, "added")).command("a", 1)).toBe(1);
  for (const [at, counts] of handles.entries()) expect(await counts.command("a", 1)).toBe(at + 1);
});

test("every member serves the built-in parts that only another process has opened", async () => {
  const member = await startNode();
  await open(member, "counts");
  const stores = await Promise.all(
    ["a", "b"].map(async (name) => openStore({ name, kv: (await startNode()).kv })),
  );
  for (const store of stores) expect(await store.increment("key")).toBe(1);
  await member.close();
  for (const store of stores) expect(await store.increment("key")).toBe(2);
});

test("a keyspace that cannot be served together with the member's is rejected", async () => {
  const counts = await open(await startNode(), "counts");
  await expect(open(await startNode(), "other")).rejects.toMatchObject({
    code: "MODULE_NOT_BOUND",
  });
  expect(await counts.command("a", 1)).toBe(1);
});

test("the loopback port requires a secret that only the owner can read", async () => {
  await startNode();
  const folder = join(dataDir, "shared");
  const seeds = [JSON.parse(readFileSync(join(folder, "member"), "utf8")).member.address];
  for (const secret of [undefined, "another-secret-than-the-generated-one"]) {
    await expect(connect({ seeds, secret, logger: null })).rejects.toMatchObject({
      code: "INVALID_OPTION",
    });
  }
  if (process.platform === "win32") return;
  expect(statSync(folder).mode & 0o777).toBe(0o700);
  expect(statSync(join(folder, "secret")).mode & 0o777).toBe(0o600);
});

test("a folder that another user could have prepared is refused", async () => {
  const folder = join(dataDir, "shared");
  mkdirSync(join(dataDir, "elsewhere"));
  symlinkSync(join(dataDir, "elsewhere"), folder, "junction");
  await expect(startNode()).rejects.toMatchObject({ code: "STORAGE_FAILED" });
  if (process.geteuid?.() !== 0) return;
  rmSync(folder);
  mkdirSync(folder);
  chownSync(folder, 12_345, 12_345);
  await expect(startNode()).rejects.toMatchObject({ code: "STORAGE_FAILED" });
});

test("the member keeps forgetting processes that have exited", async () => {
  const member = await startNode({ nodePurgeFailureTimeWindow: 200 });
  const { engine } = (Reflect.get(member, "endpoint") as NodeLifecycle).memberCore()!;
  const forgetNode = vi.spyOn(engine, "forgetNode");
  // Let the cleanup that follows joining pass.
  await new Promise((resolve) => setTimeout(resolve, 500));
  const other = await startNode();
  const { nodeId } = coreOf(other);
  await other.close();
  await expect.poll(() => forgetNode.mock.calls, { timeout: 15_000 }).toContainEqual([nodeId]);
});

test("a process stamps even its first command for the eviction fence", async () => {
  expect(coreOf(await startNode()).client.stamps.now()).toBeGreaterThan(0);
});

test("the lock error names the option, and an existing directory can become shared", async () => {
  const exclusive = await startNode({ shared: false });
  await (await open(exclusive, "counts")).command("a", 1);
  for (const shared of [false, true]) {
    await expect(startNode({ shared })).rejects.toMatchObject({
      code: "DATA_DIR_LOCKED",
      message: expect.stringContaining("shared: true"),
    });
  }
  await exclusive.close();
  for (const [at, shared] of [true, true, false].entries()) {
    const node = await startNode({ shared });
    expect(await (await open(node, "counts")).command("a", 1)).toBe(at + 2);
    await node.close();
  }
});

test("closing during activation releases the directory", async () => {
  const node = createNode({ dataDir, shared: true });
  const rejected = expect(node.fleet.activate("zone")).rejects.toMatchObject({ code: "CLOSED" });
  await node.close();
  await rejected;
  await startNode({ shared: false });
});

test("invalid uses are rejected", async () => {
  const invalid = { code: "INVALID_OPTION" };
  await expect(startNode({ dataDir: ":memory:" })).rejects.toMatchObject(invalid);
  await expect(startNode({ shared: "yes" as never })).rejects.toMatchObject(invalid);
  const node = await startNode({ listen: "127.0.0.1:0", admin: { port: 0 } });
  await expect(node.fleet.deactivate()).rejects.toMatchObject(invalid);
  const taken = node.fleet.adminAddress ?? "";
  for (const options of [{ listen: taken }, { admin: { port: Number(taken.split(":")[1]) } }]) {
    await expect(startNode({ ...options, dataDir: join(dataDir, "other") })).rejects.toMatchObject({
      code: "ADDRESS_IN_USE",
    });
  }
});
