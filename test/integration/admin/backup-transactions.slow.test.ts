/** A backup never holds half a transaction, and removing a keyspace leaves none behind. */
import { readdirSync } from "node:fs";
import { dirname } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { SNAPSHOT_ATTEMPTS } from "../../../ts/backup/reading/snapshot.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { SNAPSHOT_IDLE_MS_MAX } from "../../../ts/base/limits.ts";
import { SnapshotParticipant } from "../../../ts/cluster/snapshots/participant.ts";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import type { NativeShardCursor } from "../../../ts/replica/addon/engine-types.ts";
import { ShardTransactions } from "../../../ts/shard/leader/transactions/shard-transactions.ts";
import { raftKv } from "../cli/support.ts";
import { startCluster } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually, sleep, waitForShards } from "../node/support/waiting.ts";
import { backupPath } from "./support/backup-fixtures.ts";
import { post, remoteOf } from "./support/requests.ts";

const waits = vi.hoisted(() => ({ areShort: false, isPauseEndless: false }));

vi.mock("../../../ts/base/limits.ts", async (original) => {
  const limits = await original<typeof import("../../../ts/base/limits.ts")>();
  return {
    ...limits,
    SNAPSHOT_IDLE_MS_MAX: 3_000,
    get BACKUP_OWNER_WAIT_MS() {
      return waits.areShort ? 1_000 : limits.BACKUP_OWNER_WAIT_MS;
    },
    get SNAPSHOT_DRAIN_MS() {
      return waits.areShort ? 300 : limits.SNAPSHOT_DRAIN_MS;
    },
    get SNAPSHOT_PAUSE_MS() {
      return waits.isPauseEndless ? 3_600_000 : limits.SNAPSHOT_PAUSE_MS;
    },
  };
});

afterEach(() => {
  waits.areShort = false;
  waits.isPauseEndless = false;
});

const KEYSPACES = ["checking", "savings"] as const;
const ACCOUNTS = Array.from({ length: 40 }, (_, at) => at);
const ADMIN = { admin: { port: 0 } };

const balanceModule: ValuePerKey<number, number, number, null, "get", number> = {
  command: (balance = 0, _size, _key, amount) => [null, 1, balance + amount, 8],
  query: (balance) => [balance, 1],
};

async function openBank(node: RaftKVNode, shards = 2): Promise<RaftKVNode> {
  await node.kv.init();
  for (const name of KEYSPACES) {
    await node.kv.openKeyspace(name, balanceModule, null, { minShards: shards, maxShards: 16 });
    await waitForShards(node, name, shards);
  }
  return node;
}

/** Moves 1 from each of these checking accounts to its savings account, in one transaction. */
function save({ kv }: RaftKVNode, accounts: readonly number[] = ACCOUNTS): Promise<unknown> {
  const operation = kv.atomic();
  for (const account of accounts) {
    operation.command("checking", account, -1);
    operation.command("savings", account, 1);
  }
  return operation.commit();
}

async function balancesOf({ kv }: RaftKVNode, keyspace: string): Promise<number[]> {
  const balances = await Promise.all(ACCOUNTS.map((key) => kv.query(keyspace, key, "get")));
  return balances.map((balance) => Math.abs((balance as number | undefined) ?? 0));
}

/** Restores a backup, expects whole transfers only, and returns each account's number of them. */
async function restoredTransfers(directory: string): Promise<number[]> {
  const node = await openBank(await openNode(), 1);
  await node.fleet.admin.restore(directory);
  const saved = await balancesOf(node, "savings");
  expect(await balancesOf(node, "checking")).toEqual(saved);
  await node.close();
  return saved;
}

const each = (count: number) => ACCOUNTS.map(() => count);

/** Runs `work` before each read of a chunk, with the number of earlier reads. */
function beforeEachRead(work: (reading: string, count: number) => Promise<unknown> | undefined) {
  const { next } = ClusterSource.prototype;
  let count = 0;
  return vi.spyOn(ClusterSource.prototype, "next").mockImplementation(async function (
    this: ClusterSource,
    ...given
  ) {
    await work(given[0], count++);
    return next.apply(this, given);
  });
}

/** Runs `work` before the first time that a cut takes this step. */
function beforeStep(name: string, work: () => Promise<unknown>) {
  const { run } = SnapshotParticipant.prototype;
  let done: Promise<unknown> | undefined;
  return vi.spyOn(SnapshotParticipant.prototype, "run").mockImplementation(async function (
    this: SnapshotParticipant,
    ...given
  ) {
    if (given[1] === name) {
      done ??= work();
      await done;
    }
    return run.apply(this, given);
  });
}

/** Delays the requests that install or abort intents until `release` is called. */
function holdResolves() {
  const { handle } = ShardTransactions.prototype;
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  const spy = vi.spyOn(ShardTransactions.prototype, "handle").mockImplementation(async function (
    this: ShardTransactions,
    ...given
  ) {
    if (given[0].type === "resolve" || given[0].type === "recover") await released;
    return handle.apply(this, given);
  });
  return { release, [Symbol.dispose]: () => spy.mockRestore() };
}

const WAYS: Readonly<Record<string, (node: RaftKVNode, directory: string) => Promise<unknown>>> = {
  "the API": (node, directory) => node.fleet.admin.backup(directory),
  "the admin server": (node, directory) => saveBackup(remoteOf(node.fleet), directory),
  "the CLI": async (node, directory) => {
    const RAFT_KV_CONNECT = node.fleet.adminAddress as string;
    const { code, errors } = await raftKv(["backup", directory], { RAFT_KV_CONNECT });
    expect([code, errors]).toEqual([0, ""]);
  },
};

test.each(Object.entries(WAYS))(
  "a backup through %s ignores transactions that commit while it reads",
  async (_way, backUp) => {
    const node = await openBank(await openNode(ADMIN), 8);
    await save(node);
    const directory = backupPath();
    {
      using _ = beforeEachRead(() => save(node));
      await backUp(node, directory);
    }
    expect(await restoredTransfers(directory)).toEqual(each(1));
  },
);

test("backups restore to the exact total during transfers, resharding and leader changes", async () => {
  const { nodes } = await startCluster(3, ADMIN);
  for (const node of nodes) await openBank(node);
  await waitForPlacement(nodes);
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  const [{ fleet, kv }] = nodes as [RaftKVNode];
  const acknowledged = each(0);
  let isRunning = true;
  const transfers = nodes.map(async (node, first) => {
    for (let at = first; isRunning; at += nodes.length) {
      const account = at % ACCOUNTS.length;
      // A transfer may time out on a slow machine.
      await save(node, [account]).then(
        () => acknowledged[account]!++,
        () => undefined,
      );
    }
  });
  const disturb = async () => {
    for (const [at, name] of names.entries()) {
      await fleet.admin.split("checking_0");
      await fleet.admin.transferLeader("savings_0", name);
      await fleet.admin.merge((await kv.shards("checking"))[1]!.name);
      await fleet.admin.transferLeader("checking_0", names[(at + 1) % names.length]!);
    }
  };
  const disturbed = disturb().finally(() => {
    isRunning = false;
  });
  const backups: [directory: string, before: number[]][] = [];
  do {
    backups.push([backupPath(), [...acknowledged]]);
    const way = backups.length % 2 === 0 ? "the API" : "the admin server";
    await WAYS[way]!(nodes[backups.length % nodes.length]!, backups.at(-1)![0]);
    await sleep(100);
  } while (isRunning);
  await Promise.all([disturbed, ...transfers]);
  expect(Math.max(...acknowledged)).toBeGreaterThan(0);
  for (const [directory, before] of backups.slice(-5)) {
    const saved = await restoredTransfers(directory);
    expect(ACCOUNTS.filter((account) => saved[account]! < before[account]!)).toEqual([]);
  }
});

test("a backup waits for a committed transaction to reach all its shards", async () => {
  const node = await openBank(await openNode());
  using held = holdResolves();
  await save(node);
  const directory = backupPath();
  const backup = node.fleet.admin.backup(directory);
  await Promise.race([backup, sleep(300)]);
  held.release();
  await backup;
  expect(await restoredTransfers(directory)).toEqual(each(1));
});

test("a transaction that cannot finish fails a backup, unless that names a lost shard", async () => {
  const node = await openBank(await openNode());
  using held = holdResolves();
  await save(node);
  waits.areShort = true;
  const { message } = await expectCode(() => node.fleet.admin.backup(backupPath()), "NO_LEADER");
  expect(message).toMatch(/checking_\d+ cannot be read: one of its transactions is waiting/);
  await node.fleet.admin.backup(backupPath(), { lost: ["savings_0"] });
  held.release();
});

test("a backup starts over if a leader changes before all views are confirmed", async () => {
  const { nodes } = await startCluster(3);
  for (const node of nodes) await openBank(node, 1);
  await waitForPlacement(nodes);
  const [node] = nodes as [RaftKVNode];
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  await save(node);
  const directory = backupPath();
  {
    using _ = beforeStep("confirm", async () => {
      const { leader } = (await node.kv.shards("checking"))[0]!;
      await node.fleet.admin.transferLeader("checking_0", names.find((it) => it !== leader)!);
      await save(node);
    });
    await node.fleet.admin.backup(directory);
  }
  expect(await restoredTransfers(directory)).toEqual(each(2));
});

test("transactions resume as soon as the node that takes a backup is gone", async () => {
  waits.isPauseEndless = true;
  const { nodes } = await startCluster(3);
  for (const node of nodes) await openBank(node, 1);
  await waitForPlacement(nodes);
  const [leader, , coordinator] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const name = await leader.fleet.nodeName();
  for (const keyspace of KEYSPACES) await leader.fleet.admin.transferLeader(`${keyspace}_0`, name);
  await save(leader);
  let isPaused = false;
  using _ = beforeStep("pin", () => {
    isPaused = true;
    return new Promise(() => undefined);
  });
  coordinator.fleet.admin.backup(backupPath()).catch(() => undefined);
  await eventually("the pause", () => isPaused);
  await coordinator.close();
  await save(leader);
  expect(await balancesOf(leader, "savings")).toEqual(each(2));
});

test("views outlast the idle timeout of a scan, and a merge of their shard", async () => {
  const node = await openBank(await openNode(), 1);
  await node.fleet.admin.split("savings_0");
  await save(node);
  const directory = backupPath();
  {
    using _ = beforeEachRead(async (_reading, count) => {
      if (count > 0) return;
      await save(node);
      const { name } = (await node.kv.shards("savings"))[1]!;
      await node.fleet.admin.merge(name);
      await eventually("the shard's removal", () => coreOf(node).group(name) === undefined);
      await sleep(SNAPSHOT_IDLE_MS_MAX + 500);
    });
    await node.fleet.admin.backup(directory);
  }
  expect(await restoredTransfers(directory)).toEqual(each(1));
});

test("a backup starts over when it loses a view, and fails if it always does", async () => {
  const node = await openBank(await openNode());
  await save(node);
  const [directory, failing] = [backupPath(), backupPath()];
  let losses = 0;
  const losePins = () => {
    losses++;
    coreOf(node).snapshots.views.stop();
    return save(node);
  };
  {
    using _ = beforeEachRead((_reading, count) => (count === 3 ? losePins() : undefined));
    await node.fleet.admin.backup(directory);
  }
  expect(await restoredTransfers(directory)).toEqual(each(2));

  losses = 0;
  using _ = beforeEachRead(losePins);
  const { message } = await expectCode(() => node.fleet.admin.backup(failing), "BACKUP_FAILED");
  expect(message).toContain("stopped serving its view of checking_0");
  expect([losses, readdirSync(dirname(failing))]).toEqual([SNAPSHOT_ATTEMPTS, []]);
});

test("the admin server refuses invalid snapshots, and expires abandoned ones", async () => {
  const node = await openBank(await openNode(ADMIN));
  await save(node);
  const code = async (route: string, body: unknown) =>
    (await post(node, `/v1/backup/${route}`, body)).json().error?.code;
  const cutOf = (name: unknown, lost: unknown = []) => ({ keyspaces: [{ name, lost }] });
  const invalid = [
    {},
    cutOf(1),
    cutOf("checking", [null]),
    cutOf("checking", [{ start: 0.5, end: 1 }]),
  ];
  for (const body of invalid) expect(await code("cut", body)).toBe("INVALID_ARGUMENT");
  expect(await code("cut", cutOf("none"))).toBe("NO_SUCH_KEYSPACE");
  expect(await code("renew", { id: "x", nodes: ["1"] })).toBe("INVALID_ARGUMENT");
  expect(await code("release", { nodes: [] })).toBe("INVALID_ARGUMENT");

  // Abandoned snapshots hold the node's four slots until they expire.
  const { snapshots } = remoteOf(node.fleet);
  const take = () => snapshots.take([{ name: "checking", lost: [] }]);
  const abandoned = await Promise.all([take(), take(), take(), take()]);
  await take();
  await expectCode(() => remoteOf(node.fleet).next(abandoned[0].ranges[0]!.reading), "NO_LEADER");
});

test("removing a keyspace first finishes the transactions that it has decided", async () => {
  const node = await openBank(await openNode());
  using held = holdResolves();
  await save(node);
  waits.areShort = true;
  await expectCode(() => node.kv.deregisterKeyspace("savings"), "SHARD_BUSY");
  {
    // A shard without a leader does not excuse the others.
    const { id } = coreOf(node).group("savings_0")!;
    const { reads, reports } = coreOf(node);
    const leader = reads.leader.bind(reads);
    using _leader = vi
      .spyOn(reads, "leader")
      .mockImplementation(async (group, call) => (group === id ? 0 : leader(group, call)));
    using _quorums = vi.spyOn(reports, "quorumsOf").mockResolvedValue(new Map());
    await expectCode(() => node.kv.deregisterKeyspace("savings"), "SHARD_BUSY");
  }
  expect(await node.kv.shards("savings")).toHaveLength(2);

  waits.areShort = false;
  const removal = node.kv.deregisterKeyspace("savings");
  expect(await Promise.race([removal.then(() => "removed"), sleep(300)])).toBeUndefined();
  held.release();
  await removal;
  expect(await balancesOf(node, "checking")).toEqual(each(1));
});

test("an aborted backup frees its views without garbage collection", async () => {
  const node = await openBank(await openNode());
  await save(node);
  using opened = vi.spyOn(coreOf(node).engine, "readShard");
  const controller = new AbortController();
  using _take = beforeStep("confirm", async () => controller.abort());
  const { signal } = controller;
  await expect(node.fleet.admin.backup(backupPath(), { signal })).rejects.toThrow();
  const cursors = opened.mock.results.map(({ value }) => value as NativeShardCursor);
  expect(cursors.some(({ keys }) => keys > 0)).toBe(true);
  expect(cursors.map((cursor) => cursor.next(1024))).toEqual(cursors.map(() => null));
});
