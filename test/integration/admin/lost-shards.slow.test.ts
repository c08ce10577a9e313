/** Losing a shard costs only its own writes since the last backup. */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { GROUP_WAIT_MS_MAX } from "../../../ts/base/limits.ts";
import type { BackupOptions, RaftKVNode } from "../../../ts/index.ts";
import { NativeShard } from "../../../ts/shard/leader/native-shard.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { backupPath, getAll, KEYS, opened, setAll, UPPER } from "./support/backup-fixtures.ts";

it("a lost shard is taken from an earlier backup, and other shards stay current", async () => {
  const { nodes } = await startCluster(5, { logger: null });
  await waitForActiveNodes(nodes, 5);
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await opened(node, 16);
  await waitForPlacement(nodes);
  const [first] = nodes as [RaftKVNode];
  const [earlier, rest] = [backupPath(), backupPath()];
  await setAll(first, "old");
  await first.fleet.admin.backup(earlier);
  await setAll(first, "new");
  expect((await first.fleet.admin.verify()).verified).toBe(true);
  const shards = await first.kv.shards("kv");
  const keysOf = new Map<string, unknown[]>();
  for (const { name } of shards) keysOf.set(name, await first.kv.listKeysInShard(name));
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  const lostNodes = shards[3]?.members as string[];
  const left = nodes.filter((_, at) => !lostNodes.includes(names[at] as string));
  await Promise.all(nodes.filter((node) => !left.includes(node)).map((node) => node.close()));

  const [survivor] = left as [RaftKVNode];
  const { fleet, kv } = survivor;
  const { groups } = await fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  const lost = groups.filter(({ action }) => action === "lost").map(({ group }) => group);
  expect(lost).toContain(shards[3]?.name);
  expect(lost.length).toBeLessThan(shards.length);
  expect((await fleet.admin.status()).problems.join()).toContain(`${lost[0]} has no replica left`);
  const policy = { minShards: 32, maxShards: 32 };
  await kv.setKeyspacePolicy("kv", policy);
  await eventually("the others to be split", async () => (await kv.shards("kv")).length === 32);
  await eventually(
    "no split to be left",
    async () => (await fleet.admin.status()).transfers.length === 0,
  );
  const reopened = kv.openKeyspace("kv", mapModule, null, policy);
  expect(await Promise.race([reopened, sleep(GROUP_WAIT_MS_MAX / 2)])).toBeDefined();
  await fleet.admin.backup(rest, { lost, lostFrom: earlier });
  await kv.deregisterKeyspace("kv");
  for (const node of left) await opened(node);
  await fleet.admin.restore(rest);
  const older = lost.flatMap((name) => keysOf.get(name));
  expect(await getAll(survivor)).toEqual(KEYS.map((key) => (older.includes(key) ? "old" : "new")));
  await eventually("health", async () => (await fleet.admin.status()).healthy);
});

it.each([
  ["one that had fewer shards", 1],
  ["one that had more shards", 16],
  ["nowhere", undefined],
])("a lost shard gets exactly its own keys from %s", async (_, shardsBefore) => {
  const [lostFrom, rest] = [shardsBefore === undefined ? undefined : backupPath(), backupPath()];
  const before = await opened(await openNode(), shardsBefore);
  await setAll(before, "old");
  if (lostFrom !== undefined) await before.fleet.admin.backup(lostFrom);
  const node = await opened(await openNode(), 4);
  await setAll(node, "new");
  const name = (await node.kv.shards("kv"))[1]?.name as string;
  const own = await node.kv.listKeysInShard(name);
  await node.fleet.admin.backup(rest, { lost: [name, name], lostFrom });

  const { keyspaces, startedAt } = await node.fleet.admin.backupStatus(rest);
  const marked = keyspaces.flatMap(({ ranges }) => ranges.filter(({ lost }) => lost));
  expect(marked).toMatchObject([{ shard: name, keys: lostFrom ? own.length : 0 }]);
  expect(marked.every(({ at }) => at < startedAt)).toBe(lostFrom !== undefined);
  const after = await opened(await openNode());
  await after.fleet.admin.restore(rest);
  const standIn = lostFrom ? "old" : undefined;
  expect(await getAll(after)).toEqual(KEYS.map((key) => (own.includes(key) ? standIn : "new")));
});

it.each([
  ["handOver", "new"],
  ["open", "old"],
])(
  "a lost shard created by a split that is paused before step %s has %s keys",
  async (type, upper) => {
    const [lostFrom, rest] = [backupPath(), backupPath()];
    const node = await opened(await openNode({ logger: null }));
    await setAll(node, "old");
    await node.fleet.admin.backup(lostFrom);
    await setAll(node, "new");
    const { step } = NativeShard.prototype;
    using steps = vi.spyOn(NativeShard.prototype, "step").mockImplementation(function (
      this: NativeShard,
      taken,
    ) {
      return taken.type === type ? Promise.reject(new Error("gone")) : step.call(this, taken);
    });
    await node.kv.setKeyspacePolicy("kv", { minShards: 2, maxShards: 2 });
    await eventually("that step", () => steps.mock.calls.some(([taken]) => taken.type === type));
    await node.fleet.admin.backup(rest, { lost: [UPPER], lostFrom });
    const after = await opened(await openNode());
    await after.fleet.admin.restore(rest);
    expect(new Set(await getAll(after))).toEqual(new Set(["new", upper]));
  },
);

it("a shard is never skipped by mistake", async () => {
  const node = await openNode();
  const { admin } = node.fleet;
  const [empty, cut, rest] = [backupPath(), backupPath(), backupPath()];
  await admin.backup(empty);
  await opened(node);
  const { keyspaces } = await admin.backup(cut);
  rmSync(join(cut, keyspaces[0]?.file as string));
  const backup = (options: object) => () => admin.backup(rest, options as BackupOptions);
  await expect(backup({ lost: ["kv0"] })()).rejects.toThrow("Did you mean kv_0?");
  await expectCode(backup({ lost: ["kv_0"], keyspaces: [] }), "NO_SUCH_SHARD");
  await expectCode(backup({ lost: "kv_0" }), "INVALID_ARGUMENT");
  await expectCode(backup({ lostFrom: empty }), "INVALID_ARGUMENT");
  await expectCode(backup({ lost: ["kv_0"], lostFrom: "" }), "INVALID_ARGUMENT");
  await expectCode(backup({ lost: ["kv_0"], lostFrom: empty }), "NO_SUCH_KEYSPACE");
  await expectCode(backup({ lost: ["kv_0"], lostFrom: cut }), "BACKUP_DAMAGED");
  expect(existsSync(rest)).toBe(false);
});
