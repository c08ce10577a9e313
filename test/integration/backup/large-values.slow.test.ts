/** A value that exceeds every limit on messages and log entries is saved, moved and restored. */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import { raftKv } from "../cli/support.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { scratchDirectory } from "../node/support/nodes.ts";

const MEBIBYTES = 68;
const PATIENT = { timeout: 120_000 };

/** A command adds one MiB, or with `null` removes the key. A query gives the value's digest. */
const growing: ValuePerKey<Map<number, string>, number, number | null, null, null, string> = {
  command(map = new Map(), _size, _key, batch) {
    if (batch === null) return [null, 1, undefined, 0];
    for (let at = batch * 64; at < (batch + 1) * 64; at++) map.set(at, `${at}`.padEnd(16_384, "x"));
    return [null, 1, map, 1];
  },
  query(map) {
    const hash = createHash("sha1");
    for (const text of map.values()) hash.update(text);
    return [hash.digest("hex"), 1];
  },
};

test("a value of 68 MiB survives a merge, a split, a backup and a restore across nodes", async () => {
  const ownerDir = scratchDirectory();
  const dataDirs = [":memory:", ownerDir];
  const options = { admin: { port: 0 }, durability: "buffered" } as const;
  const { nodes } = await startCluster(2, options, () => dataDirs.shift() as string);
  await waitForActiveNodes(nodes, 2);
  for (const node of nodes) await node.kv.init();
  // The founder coordinates but lacks the module, so every transfer crosses the network.
  const [founder, owner] = nodes as [RaftKVNode, RaftKVNode];
  const { admin } = founder.fleet;
  const keyspace = await owner.kv.openKeyspace("large", growing, null, { maxShards: 2 });
  await admin.split("large_0");
  let key = 0;
  while ((await admin.get("large", key)).shard === "large_0") key++;
  const { shard } = await admin.get("large", key);
  // A shard with a single key is not split.
  let neighbour = 0;
  while ((await admin.get("large", neighbour)).shard === shard) neighbour++;
  await keyspace.command(neighbour, 0, PATIENT);
  for (let batch = 0; batch < MEBIBYTES; batch++) await keyspace.command(key, batch, PATIENT);
  const digest = await keyspace.query(key, null, PATIENT);

  await admin.merge(shard);
  expect(await keyspace.query(key, null, PATIENT)).toBe(digest);
  await admin.split("large_0");
  expect(await admin.shards("large")).toMatchObject([{ keys: 1 }, { keys: 1 }]);
  expect(await keyspace.query(key, null, PATIENT)).toBe(digest);

  const directory = join(scratchDirectory(), "backup");
  const environment = { RAFT_KV_CONNECT: founder.fleet.adminAddress as string };
  const success = { code: 0, errors: "" };
  expect(await raftKv(["backup", directory], environment)).toMatchObject(success);
  await keyspace.command(key, null, PATIENT);
  expect(await raftKv(["restore", directory, "--yes"], environment)).toMatchObject(success);
  expect(await keyspace.query(key, null, PATIENT)).toBe(digest);
  expect(await admin.verify()).toMatchObject({ verified: true });

  await keyspace.command(key, MEBIBYTES, PATIENT);
  await expect(admin.restore(directory)).rejects.toMatchObject({
    code: "RESTORE_CONFLICT",
    outcome: "not applied",
  });
});
