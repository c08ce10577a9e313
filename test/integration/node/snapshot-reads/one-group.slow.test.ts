/** A snapshot of one group's shards reads them at one log entry, and pauses only for an intent. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { scanEntries } from "../../../../ts/backup/reading/scan.ts";
import { withSnapshot } from "../../../../ts/backup/reading/snapshot.ts";
import { SnapshotParticipant } from "../../../../ts/cluster/snapshots/participant.ts";
import { ShardScan } from "../../../../ts/cluster/snapshots/shard-scan.ts";
import { openStore, type RaftKVNode, type Store } from "../../../../ts/index.ts";
import { ShardTransactions } from "../../../../ts/shard/leader/transactions/shard-transactions.ts";
import { addPoint, newStorage } from "../../backup/points/support.ts";
import { newClient, ONE_SHARD } from "../../clients/members.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf, lifecycleOf } from "../support/internals.ts";
import { QUICK, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { collect, eventually } from "../support/waiting.ts";

const NAMES = ["orders", "payments"];

/** Two stores that share a group. */
async function openShop(memberCount: number) {
  const { nodes, addresses: seeds } = await startCluster(memberCount, QUICK, scratchDirectory);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  const { kv } = await newClient(seeds);
  const open = async (name: string, options = {}) => {
    for (const node of nodes) await openStore({ kv: node.kv, name, ...options });
    return openStore<number>({ kv, name, ...options });
  };
  const [orders, payments] = [await open("orders"), await open("payments")];
  await waitForPlacement(nodes);
  const node = nodes[0] as RaftKVNode;
  const groups = NAMES.map((name) => coreOf(node).group(`${name}_0`)?.sharedGroup);
  expect(groups).toEqual([expect.any(Number), groups[0]]);
  const pauses = vi.spyOn(ShardTransactions.prototype, "pause");
  const holds = nodes.map((it) => vi.spyOn(coreOf(it).engine, "holdProposals"));
  onTestFinished(() => void vi.restoreAllMocks());
  return {
    ...{ nodes, node, kv, orders, payments },
    /** Opens a store with a group of its own, which comes last in lock order. */
    openApart: () => open("shipments", { policy: ONE_SHARD }),
    /** The numbers of shards that were paused, and of the calls that held back proposals. */
    waits: () => ({
      pauses: pauses.mock.calls.length,
      holds: holds.flatMap(({ mock }) => mock.calls).filter(([, ms]) => ms > 0).length,
    }),
    transact(first: Store<number>, second: Store<number>) {
      const operation = kv.atomic();
      first.atomic(operation).increment("last", 1);
      return second.atomic(operation).increment("last", 1).commit();
    },
    read: () =>
      kv.snapshot([orders, payments], (view) =>
        Promise.all([orders, payments].map((store) => store.in(view).get("last"))),
      ),
  };
}

/** Reads the first value of each store as a backup or an export does. */
function scan(node: RaftKVNode, names = NAMES): Promise<unknown[]> {
  const keyspaces = names.map((name) => ({ name }));
  const source = new ClusterSource(lifecycleOf(node).adminPorts());
  return withSnapshot(source, { keyspaces }, (snapshot) =>
    Promise.all(
      keyspaces.map(async (it) => (await collect(scanEntries(snapshot, it)))[0]?.entries[0]?.value),
    ),
  );
}

/** Awaits `work` before the first step that opens views. */
function beforeOpening(work: () => Promise<unknown>): void {
  const { run } = SnapshotParticipant.prototype;
  let done: Promise<unknown> | undefined;
  vi.spyOn(SnapshotParticipant.prototype, "run").mockImplementation(async function (
    this: SnapshotParticipant,
    ...given
  ) {
    if (given[1].startsWith("pin")) done ??= work();
    await done;
    return run.apply(this, given);
  });
}

it("snapshot reads, scans, backups and restore points of one group pause nothing", async () => {
  const { nodes, node, kv, orders, payments, openApart, waits, read } = await openShop(3);
  let isWriting = true;
  const write = async (last: number) => {
    for (const store of [orders, payments]) await store.set("last", last);
  };
  await write(0);
  const writing = (async () => {
    for (let last = 1; isWriting; last++) await write(last);
  })();
  try {
    for (const member of nodes) {
      for (const [order, payment] of [await read(), await scan(member)] as number[][])
        expect([order, order! - 1]).toContain(payment);
    }
    await node.fleet.admin.backup(join(scratchDirectory(), "backup"));
    const storage = newStorage();
    await addPoint(node, storage);
    await addPoint(node, storage);
  } finally {
    isWriting = false;
    await writing;
  }
  expect(waits()).toEqual({ pauses: 0, holds: 0 });

  await kv.snapshot([orders, await openApart()], () => undefined);
  expect(waits().pauses).toBeGreaterThanOrEqual(2);
  expect(waits().holds).toBeGreaterThanOrEqual(1);
});

it.each(["snapshot read", "scan"])(
  "a %s pauses for a transaction with another group",
  async (kind) => {
    const { node, orders, payments, openApart, waits, transact, read } = await openShop(1);
    const apart = await openApart();
    const { handle } = ShardTransactions.prototype;
    const opened = vi.spyOn(SnapshotParticipant.prototype as never as { open(): unknown }, "open");
    vi.spyOn(ShardTransactions.prototype, "handle").mockImplementation(async function (
      this: ShardTransactions,
      ...given
    ) {
      if (given[0].type === "resolve" || given[0].type === "recover")
        await eventually("the first views", () => opened.mock.calls.length > 0);
      return handle.apply(this, given);
    });
    // The payment follows an order that has committed, but is still an intent.
    beforeOpening(async () => {
      await transact(orders, apart);
      await payments.set("last", 1);
    });
    expect(await (kind === "scan" ? scan(node) : read())).toEqual([1, 1]);
    expect(waits().pauses).toBeGreaterThanOrEqual(2);
  },
);

it("snapshots within and across groups have whole transactions of one group", async () => {
  const { node, kv, orders, payments, openApart, waits, transact, read } = await openShop(3);
  const apart = await openApart();
  await transact(orders, payments);
  let isWriting = true;
  const writers = Array.from({ length: 4 }, async () => {
    while (isWriting) await transact(orders, payments);
  });
  const expectWhole = ([order, payment]: unknown[]) => expect(order).toBe(payment);
  try {
    for (let round = 0; round < 10; round++)
      for (const it of [read, () => scan(node)]) expectWhole(await it());
    expect(waits()).toEqual({ pauses: 0, holds: 0 });
    expectWhole(await scan(node, [...NAMES, "shipments"]));
    // The hold on one of its shards stops a transaction's whole entry, or every attempt would fail.
    for (const store of [orders, payments]) await kv.snapshot([store, apart], () => undefined);
  } finally {
    isWriting = false;
    await Promise.all(writers);
  }
});

it("a scan is reopened if an entry is applied after it", async () => {
  const { node, orders, payments, waits } = await openShop(1);
  await orders.set("last", 1);
  await payments.set("last", 1);
  const { engine } = coreOf(node);
  const early = engine.readShard(coreOf(node).group("orders_0")!.id, 0, 0);
  await orders.set("last", 2);
  await payments.set("last", 2);
  // As if both writes were applied between the scans of the two shards.
  vi.spyOn(engine, "readShard").mockReturnValueOnce(early);
  expect(await scan(node)).toEqual([2, 2]);
  expect(waits()).toEqual({ pauses: 0, holds: 0 });
});

it("scans that writes keep apart get a hold after a bounded number of tries", async () => {
  const { node, orders, payments, waits, transact } = await openShop(1);
  await transact(orders, payments);
  const checks = vi.spyOn(ShardScan.prototype, "isCurrent").mockReturnValue(false);
  expect(await scan(node)).toEqual([1, 1]);
  expect(checks.mock.calls.length).toBeLessThanOrEqual(8 * NAMES.length);
  expect(waits().holds).toBeGreaterThanOrEqual(1);
});
