/** Bulk operations leave capacity for other calls and do not displace their cached keys. */
import { join } from "node:path";
import { afterEach, expect, it, vi } from "vitest";
import { RaftKVError, type ValuePerKey } from "../../../ts/index.ts";
import { BULK_SHARDS_PER_NODE } from "../../../ts/node/keyspaces/bulk-commands.ts";
import { ExpiryScanner } from "../../../ts/shard/leader/expiry/expiry.ts";
import { BackupReader } from "../../../ts/shard/leader/transfer/backup-reader.ts";
import { BulkOperations } from "../../../ts/shard/leader/write/bulk-operations.ts";
import { cachedKeysOf, coreOf } from "./support/internals.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";
import { sleep } from "./support/waiting.ts";

const SHARDS = 8;
const KEYS = Array.from({ length: 2_000 }, (_, key) => key);

const sums: ValuePerKey<number, number, { by: number; ttl?: number }, null, null, number> = {
  command: (sum = 0, _size, _key, { by, ttl }, context) => {
    if (ttl !== undefined) context.endsAt = context.now + ttl;
    return [null, 1, sum + by, 1];
  },
  query: (sum) => [sum, 1],
};

afterEach(() => void vi.restoreAllMocks());

async function start(keys: readonly number[] = KEYS) {
  const node = await openNode();
  const policy = { minShards: SHARDS, maxShards: SHARDS };
  const keyspace = await node.kv.openKeyspace("kv", sums, null, policy);
  await Promise.all(keys.map((key) => keyspace.command(key, { by: 1 })));
  const values = async () =>
    new Set(await Promise.all(KEYS.map((key) => keyspace.query(key, null))));
  return { node, keyspace, values };
}

it("commandOnAllKeys runs on a limited number of shards at a time", async () => {
  const { keyspace, values } = await start();
  const added = vi.spyOn(BulkOperations.prototype, "add");
  await keyspace.commandOnAllKeys({ by: 1 });
  const steps = added.mock.contexts;
  const begun = (at: number) => new Set(steps.slice(0, at + 1));
  const underWay = steps.map((_, at) => [...begun(at)].filter((it) => steps.includes(it, at)));
  expect(Math.max(...underWay.map(({ length }) => length))).toBe(BULK_SHARDS_PER_NODE);
  expect(await values()).toEqual(new Set([2]));
});

it("commandOnAllKeys starts all remaining shards after a failure instead of waiting for each", async () => {
  const { node, keyspace } = await start();
  const failures: (() => void)[] = [];
  const { client } = coreOf(node);
  const command = client.command.bind(client);
  const error = new RaftKVError("NO_LEADER", "nobody leads", { outcome: "not applied" });
  vi.spyOn(client, "command").mockImplementation((...given) =>
    given[3]?.place === undefined
      ? command(...given)
      : new Promise((_, reject) => failures.push(() => reject(error))),
  );
  const swept = keyspace.commandOnAllKeys({ by: 1 });
  await expect.poll(() => failures.length).toBeGreaterThan(0);
  failures[0]?.();
  await expect.poll(() => failures).toHaveLength(SHARDS);
  for (const fail of failures) fail();
  await expect(swept).rejects.toMatchObject({ code: "NO_LEADER", outcome: "not applied" });
});

it("commandOnAllKeys copies its argument at call time", async () => {
  const { node, keyspace, values } = await start();
  const shards = await node.kv.shards("kv");
  const argument = { by: 1 };
  const calls = shards.map(({ name }) => node.kv.commandOnAllKeysInShard(name, argument));
  calls.push(keyspace.commandOnAllKeys(argument));
  argument.by = 100;
  await Promise.all(calls);
  expect(await values()).toEqual(new Set([3]));
});

it("restore and commandOnAllKeys leave the set of cached keys unchanged", async () => {
  const backup = join(scratchDirectory(), "backup");
  await (await start()).node.fleet.admin.backup(backup);
  const { node, keyspace, values } = await start([7]);
  await node.fleet.admin.restore(backup);
  expect(cachedKeysOf(node, "kv")).toEqual([7]);
  await node.fleet.admin.restore(backup);
  await keyspace.commandOnAllKeys({ by: 1 });
  expect(cachedKeysOf(node, "kv")).toEqual([7]);
  expect(await values()).toEqual(new Set([2]));
});

it("bulk operations find a key among more expired keys than one scan batch covers", async () => {
  vi.spyOn(ExpiryScanner.prototype, "start").mockReturnValue();
  const { kv, fleet } = await openNode();
  const keyspace = await kv.openKeyspace("kv", sums, null, { maxShards: 1 });
  for (let from = 0; from < 100_000; from += KEYS.length) {
    await Promise.all(KEYS.map((key) => keyspace.command(from + key, { by: 1, ttl: 1 })));
  }
  await sleep(5);
  await keyspace.command(-1, { by: 1 });
  expect(await kv.listKeysInShard("kv_0")).toEqual([-1]);
  const backup = join(scratchDirectory(), "backup");
  const pieces = vi.spyOn(BackupReader.prototype, "next");
  await fleet.admin.backup(backup);
  expect(pieces).toHaveReturnedWith(expect.objectContaining({ count: 0 }));
  await keyspace.commandOnAllKeys({ by: 1 });
  expect(await keyspace.query(-1, null)).toBe(2);
  expect((await fleet.admin.restore(backup, { overwrite: true })).keys).toBe(1);
  expect(await keyspace.query(-1, null)).toBe(1);
});
