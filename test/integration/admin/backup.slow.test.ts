/** Online backups of nodes and clusters, restored into other clusters. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import type { AdminPorts } from "../../../ts/admin/ports.ts";
import { restoreBackup } from "../../../ts/backup/restoring/restore.ts";
import type { Key, NodeOptions, RaftKVNode } from "../../../ts/index.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule, mapModule, sequenceModule } from "../node/support/modules.ts";
import { newNode, openNode, QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually, waitForShards } from "../node/support/waiting.ts";

const POLICY = { maxShards: 8, maxKeysPerShard: 100_000 };
/** For thousands of concurrent calls on busy cores. */
const LONG_TIMEOUT = { timeout: 120_000 };

function backupPath(): string {
  return join(scratchDirectory(), "backup");
}

async function keysOf({ kv }: RaftKVNode, keyspace: string): Promise<Key[]> {
  const keys: Key[] = [];
  for await (const key of kv.keys(keyspace)) keys.push(key as Key);
  return keys;
}

async function shardsOf({ kv }: RaftKVNode, keyspace: string): Promise<string[]> {
  return kv.reduceKeyspaceShardNames(keyspace, [] as string[], (name, all) => [...all, name]);
}

const cyclic: { name: string; self?: unknown } = { name: "cyclic" };
cyclic.self = cyclic;
const holes: unknown[] = [];
holes[3] = "the first three are holes";
const shared = { part: [1, 2] };
const KINDS: readonly unknown[] = [
  ...[null, true, 0, -0, Number.NaN, 12.5, "", "text", "ä€😀", 12345678901234567890n],
  new Date("2026-11-25T00:00:00Z"),
  new Map<unknown, unknown>([["k", new Set([1, new Map([[1, 2]])])]]),
  [new Uint8Array([1, 2, 3]), new Float64Array([1.5, Number.NaN]), new ArrayBuffer(3)],
  { both: undefined, nested: { deep: [/a+b/gi, new RangeError("too far")] } },
  { first: shared, second: shared },
  holes,
  cyclic,
  "x".repeat(300_000),
];
const KEYS: readonly Key[] = [
  ...["", "text", 0, -1.5, 7n, true, "\0binary", new Uint8Array([0, 255]), ["a", [1, 2n]]],
];

describe("one node", () => {
  test("restores keys and values of all types, with their sizes", async () => {
    const from = await openNode();
    await from.kv.registerKeyspace("kinds", mapModule, null, POLICY);
    for (const [at, value] of KINDS.entries()) {
      await from.kv.command("kinds", `kind-${at}`, { set: value });
    }
    for (const key of KEYS) await from.kv.command("kinds", key, { set: key });
    await from.kv.registerKeyspace("empty", counterModule, null, POLICY);
    const directory = backupPath();
    const made = await from.fleet.admin.backup(directory);
    expect(made.keyspaces).toMatchObject([{ name: "empty" }, { name: "kinds" }]);
    const { keys } = made;

    const to = await openNode();
    // Bind only the code: the restore registers the keyspaces.
    await to.kv.bindKeyspace("kinds", mapModule);
    await to.kv.bindKeyspace("empty", counterModule);
    const restored = await to.fleet.admin.restore(directory);
    expect(restored).toMatchObject({ keys, keyspaces: [{ name: "empty", keys: 0 }, { keys }] });
    expect(await to.kv.getKeyspacePolicy("kinds")).toMatchObject(POLICY);
    for (const [at, value] of KINDS.entries()) {
      expect(await to.kv.query("kinds", `kind-${at}`, "get")).toEqual(value);
    }
    for (const key of KEYS) expect(await to.kv.query("kinds", key, "get")).toEqual(key);
    const stored = await from.fleet.admin.get("kinds", "kind-3");
    expect(await to.fleet.admin.get("kinds", "kind-3")).toEqual(stored);
    expect(await keysOf(to, "kinds")).toEqual(await keysOf(from, "kinds"));
  });

  test("restores keyspace options as far as the nodes allow", async () => {
    const from = await openNode({ dataDir: scratchDirectory() });
    const own = {
      accounts: { durability: "fsync", electionTimeout: 9_000 },
      plain: {},
      sessions: { durability: "memory", electionTimeout: 5_000 },
    } as const;
    for (const [name, options] of Object.entries(own)) {
      await from.kv.registerKeyspace(name, mapModule, null, POLICY, options);
      await from.kv.command(name, "k", { set: name });
    }
    const directory = backupPath();
    const { keyspaces } = await from.fleet.admin.backup(directory);
    // Backups of older releases look the same.
    expect(keyspaces[1]).not.toHaveProperty("durability");
    for (const dataDir of [scratchDirectory(), ":memory:"]) {
      const to = await openNode({ dataDir, electionTimeout: 6_000 });
      for (const name of Object.keys(own)) await to.kv.bindKeyspace(name, mapModule);
      await to.fleet.admin.restore(directory);
      expect(await to.fleet.admin.keyspaces()).toMatchObject([
        own.accounts,
        { durability: null, electionTimeout: null },
        { durability: "memory", electionTimeout: null },
      ]);
      expect(await to.kv.query("sessions", "k", "get")).toBe("sessions");
    }
  });

  test("captures each shard at one point in time during writes, splits and merges", async () => {
    const from = await openNode(QUICK);
    const { kv, fleet } = from;
    // Each value counts its commands. All those acknowledged before the backup must be in it.
    await kv.registerKeyspace("seq", sequenceModule, null, { ...POLICY, minShards: 1 });
    const count = 3_000;
    const acknowledged = new Array<number>(count).fill(0);
    const write = async (at: number) => {
      await kv.command("seq", `key-${at}`, acknowledged[at] as number);
      acknowledged[at] = (acknowledged[at] as number) + 1;
    };
    await Promise.all(acknowledged.map((_, at) => write(at)));
    let running = true;
    const moves = { split: 0, merge: 0 };
    kv.events.on("split", () => moves.split++);
    kv.events.on("merge", () => moves.merge++);
    const writers = Array.from({ length: 4 }, async (_, writer) => {
      for (let at = writer; running; at = (at + 4) % count) await write(at);
    });
    const mover = (async () => {
      while (running) {
        const names = await shardsOf(from, "seq");
        const last = names.at(-1) as string;
        const move = names.length > 3 ? fleet.admin.merge(last) : fleet.admin.split(last);
        await move.catch(() => undefined);
      }
    })();
    const rounds: { directory: string; before: number[]; after: number[] }[] = [];
    for (let round = 0; round < 4 || moves.merge === 0; round++) {
      const directory = backupPath();
      const before = [...acknowledged];
      await fleet.admin.backup(directory);
      rounds.push({ directory, before, after: [...acknowledged] });
    }
    running = false;
    await Promise.all([...writers, mover]);
    expect(moves.split).toBeGreaterThan(0);
    expect(moves.merge).toBeGreaterThan(0);
    for (const { directory, before, after } of rounds) {
      const view = await fleet.admin.backupStatus(directory);
      expect(view.keys).toBe(count);
      const to = await openNode();
      await to.kv.openKeyspace("seq", sequenceModule, null, POLICY);
      await to.fleet.admin.restore(directory);
      for (let at = 0; at < count; at++) {
        const value = await to.kv.query("seq", `key-${at}`, "get");
        const { next, firstWrong } = value as { next: number; firstWrong: number | null };
        expect(firstWrong).toBeNull();
        expect(next).toBeGreaterThanOrEqual(before[at] as number);
        // Each writer may have one command in flight when its count is read.
        expect(next).toBeLessThanOrEqual((after[at] as number) + 1);
      }
      await to.close();
    }
  });

  test("an interrupted restore can be repeated, even while shards split", async () => {
    const from = await openNode();
    await from.kv.registerKeyspace("kv", mapModule, null, POLICY);
    for (let at = 0; at < 2_000; at++) {
      const set = { at, text: "x".repeat(500) };
      await from.kv.command("kv", at, { set });
    }
    const directory = backupPath();
    await from.fleet.admin.backup(directory);
    const to = await openNode(QUICK);
    await to.kv.openKeyspace("kv", mapModule, null, { maxShards: 16, maxKeysPerShard: 200 });
    const ending = new AbortController();
    const stopped = to.fleet.admin.restore(directory, {
      signal: ending.signal,
      onProgress: ({ step, done }) => {
        if (step === "place" && done > 0.3) ending.abort();
      },
    });
    await expectCode(() => stopped, "ABORTED");
    const some = (await keysOf(to, "kv")).length;
    expect(some).toBeGreaterThan(0);
    expect(some).toBeLessThan(2_000);
    const { keyspaces } = await to.fleet.admin.restore(directory);
    const [{ placed, equal, overwritten } = { placed: 0, equal: 0, overwritten: 0 }] = keyspaces;
    expect([placed + equal, overwritten]).toEqual([2_000, 0]);
    expect(equal).toBeGreaterThanOrEqual(some);
    for (let at = 0; at < 2_000; at++) {
      expect(await to.kv.query("kv", at, "get")).toEqual({ at, text: "x".repeat(500) });
    }
    await eventually("a split", async () => (await shardsOf(to, "kv")).length > 1);
  });

  test("resends entries to their new owner after a split that the sender missed", async () => {
    const from = await openNode();
    await from.kv.registerKeyspace("kv", counterModule, null, POLICY);
    for (let at = 0; at < 300; at++) await from.kv.command("kv", at, "add");
    const directory = backupPath();
    await from.fleet.admin.backup(directory);
    const to = await openNode();
    await to.kv.openKeyspace("kv", counterModule, null, POLICY);
    const { lifecycle } = to.fleet as unknown as { lifecycle: { adminPorts(): AdminPorts } };
    const ports = lifecycle.adminPorts();
    const before = ports.directory();
    await to.fleet.admin.split("kv_0");
    await to.fleet.admin.split("kv_67108864");
    // The node sees a stale directory until it has sent the entries once.
    let lookups = 0;
    const late: AdminPorts = Object.create(ports, {
      directory: { value: () => (lookups++ < 4 ? before : ports.directory()) },
    });
    await restoreBackup(directory, new ClusterTarget(late));
    for (let at = 0; at < 300; at++) expect(await to.kv.query("kv", at, "get")).toBe(1);
    expect(lookups).toBeGreaterThan(4);
  });

  test("keeps a conflicting value unless overwrite is set", async () => {
    const node = await openNode();
    await node.kv.registerKeyspace("kv", counterModule, null, POLICY);
    for (let at = 0; at < 100; at++) await node.kv.command("kv", `key-${at}`, "add");
    const directory = backupPath();
    await node.fleet.admin.backup(directory);
    await node.kv.command("kv", "key-42", "add");
    await node.kv.command("kv", "key-43", "remove");
    const error = await expectCode(() => node.fleet.admin.restore(directory), "RESTORE_CONFLICT");
    expect(error).toMatchObject({ keyspace: "kv", action: "fix" });
    expect(error.message).toContain('"key-42"');
    expect(await node.kv.query("kv", "key-42", "get")).toBe(2);
    const { keyspaces } = await node.fleet.admin.restore(directory, { overwrite: true });
    expect(keyspaces).toEqual([
      { name: "kv", keys: 100, placed: 2, equal: 98, overwritten: 1, deleted: 0 },
    ]);
    expect(await node.kv.query("kv", "key-42", "get")).toBe(1);
    expect(await node.kv.query("kv", "key-43", "get")).toBe(1);
  });

  test("rejects a damaged backup or missing code before writing anything", async () => {
    const from = await openNode();
    await from.kv.registerKeyspace("kv", counterModule, null, POLICY);
    for (let at = 0; at < 50; at++) await from.kv.command("kv", at, "add");
    const directory = backupPath();
    const { keyspaces } = await from.fleet.admin.backup(directory);
    const to = await openNode();
    const { admin } = to.fleet;
    await expectCode(() => admin.restore(directory), "MODULE_NOT_BOUND");
    await expectCode(() => admin.restore(directory, { keyspaces: ["kw"] }), "NO_SUCH_KEYSPACE");
    await to.kv.openKeyspace("kv", counterModule, null, POLICY);
    const file = join(directory, keyspaces[0]?.file as string);
    const bytes = readFileSync(file);
    bytes.writeUInt8(bytes.readUInt8(bytes.length - 30) ^ 1, bytes.length - 30);
    writeFileSync(file, bytes);
    expect((await expectCode(() => admin.restore(directory), "BACKUP_DAMAGED")).message).toContain(
      file,
    );
    // Verifying a backup needs no cluster.
    await expectCode(() => newNode().fleet.admin.backupStatus(directory), "BACKUP_DAMAGED");
    expect(await keysOf(to, "kv")).toEqual([]);
  });

  test("rejects invalid calls with typed errors", async () => {
    const { fleet } = await openNode();
    const { admin } = fleet;
    const directory = backupPath();
    const odd = (options: unknown) => () => admin.restore(directory, options as object);
    await expectCode(() => admin.backup(""), "INVALID_ARGUMENT");
    await expectCode(() => admin.backup(directory, { keyspaces: ["none"] }), "NO_SUCH_KEYSPACE");
    await expectCode(odd({ overwrite: 1 }), "INVALID_ARGUMENT");
    await expectCode(odd({ keyspaces: "kv" }), "INVALID_ARGUMENT");
    await expectCode(odd({ signal: {} }), "INVALID_ARGUMENT");
    await expectCode(odd({ onProgress: 1 }), "INVALID_ARGUMENT");
    await expectCode(odd(null), "INVALID_ARGUMENT");
    await expectCode(odd({}), "BACKUP_DAMAGED");
    await expectCode(() => newNode().fleet.admin.backup(directory), "NOT_ACTIVE");
    await expectCode(() => admin.recover({} as never), "INVALID_OPTION");
  });
});

/** A cluster with the keyspace "counts"; its code is on the first `bound` of its nodes. */
async function cluster(count: number, bound: number, options?: NodeOptions) {
  const { nodes } = await startCluster(count, options);
  await waitForActiveNodes(nodes, count);
  for (const node of nodes) await node.kv.init();
  for (const node of nodes.slice(0, bound)) {
    await node.kv.openKeyspace("counts", counterModule, null, { ...POLICY, minShards: 4 });
  }
  return nodes as [RaftKVNode, ...RaftKVNode[]];
}

describe("several nodes", () => {
  test("backs up three nodes through one without replicas, and restores into one, then three", async () => {
    const nodes = await cluster(3, 2, QUICK);
    const [first, , third] = nodes;
    const all = [...Array(2_000).keys(), "last"];
    await Promise.all(all.map((key) => first.kv.command("counts", key, "add", LONG_TIMEOUT)));
    await waitForShards(first, "counts", 4);
    const directory = backupPath();
    // The third node lacks the keyspace's code, so it reads every shard by RPC.
    const made = await (third as RaftKVNode).fleet.admin.backup(directory);
    expect(made.keyspaces[0]?.ranges).toHaveLength(4);
    expect(made.keys).toBe(2_001);
    const names = await Promise.all(nodes.slice(0, 2).map((node) => node.fleet.nodeName()));
    for (const { node } of made.keyspaces[0]?.ranges ?? []) expect(names).toContain(node);

    const single = await openNode();
    await single.kv.openKeyspace("counts", counterModule, null, POLICY);
    await single.fleet.admin.restore(directory);
    const keys = await keysOf(single, "counts");
    expect(new Set(keys)).toEqual(new Set(await keysOf(first, "counts")));

    const back = backupPath();
    await single.fleet.admin.backup(back);
    const again = await cluster(3, 2, QUICK);
    await waitForShards(again[0], "counts", 4);
    // The entries are forwarded to their shards' leaders.
    const { keyspaces } = await (again[2] as RaftKVNode).fleet.admin.restore(back);
    expect(keyspaces).toMatchObject([{ name: "counts", placed: 2_001, equal: 0 }]);
    const counts = await Promise.all(
      keys.map((key) => again[1]?.kv.query("counts", key, "get", LONG_TIMEOUT)),
    );
    expect(new Set(counts)).toEqual(new Set([1]));
    expect(await again[0].fleet.admin.verify()).toMatchObject({ verified: true });
  });

  test("backup and restore survive the failover of a shard's leader", async () => {
    const nodes = await cluster(3, 3, QUICK);
    const count = 20_000;
    const calls: Promise<unknown>[] = [];
    for (let at = 0; at < count; at++) {
      calls.push(nodes[0].kv.command("counts", `a-key-with-some-length-${at}`, "add"));
    }
    await Promise.all(calls);
    await waitForPlacement(nodes);
    const names = await Promise.all(nodes.map((node) => node.fleet.nodeName()));
    const leader = await nodes[0].fleet.whereisLeader("counts_0");
    const led = nodes.find((_, at) => names[at] === leader) as RaftKVNode;
    const [asked, other] = nodes.filter((node) => node !== led) as [RaftKVNode, RaftKVNode];
    const directory = backupPath();
    let closing: Promise<void> | undefined;
    const onProgress = () => {
      closing ??= led.close();
    };
    const { keys } = await asked.fleet.admin.backup(directory, { onProgress });
    expect(keys).toBe(count);
    await closing;
    for (let at = 0; at < count; at += 100) {
      await other.kv.command("counts", `a-key-with-some-length-${at}`, "remove");
    }
    const { keyspaces } = await other.fleet.admin.restore(directory);
    expect(keyspaces).toMatchObject([{ placed: count / 100, equal: count - count / 100 }]);
  });
});
