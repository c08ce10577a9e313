/** Snapshots across members and clients, under transactions and failures. */
import { expect, it, onTestFinished, vi } from "vitest";
import { SNAPSHOT_CALL } from "../../../../ts/calls/read/snapshot-reads.ts";
import { SnapshotCoordinator } from "../../../../ts/cluster/snapshots/coordinator.ts";
import { SnapshotParticipant } from "../../../../ts/cluster/snapshots/participant.ts";
import { ReadViews } from "../../../../ts/cluster/snapshots/read-views.ts";
import { openStore, type RaftKVNode, type Store } from "../../../../ts/index.ts";
import { SNAPSHOT_RUNS_MAX } from "../../../../ts/node/keyspaces/snapshots.ts";
import { newClient, startMembers } from "../../clients/members.ts";
import { FOUR_SHARDS, range } from "../listing/support.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf, gatewayCoreOf } from "../support/internals.ts";
import { waitForPlacement } from "../support/placement.ts";
import { collect, eventually, sleep, waitForShards } from "../support/waiting.ts";

const ACCOUNTS = range(0, 40);
const TOTAL = 100 * ACCOUNTS.length;

/** Opens the store on each member and on a client, which comes last. */
async function openBank(count: number) {
  const { nodes: members, member, seeds } = await startMembers(count);
  const client = await newClient(seeds);
  const stores: Store<number>[] = [];
  for (const { kv } of [...members, client])
    stores.push(await openStore<number>({ kv, policy: FOUR_SHARDS, ordered: true }));
  await waitForShards(member, "store", 4);
  await waitForPlacement(members);
  await stores[0]!.setMany(ACCOUNTS.map((account) => [account, 100]));
  return { members, member, seeds, client, stores, remote: stores.at(-1)! };
}

function transfer(store: Store<number>, turn: number): Promise<unknown> {
  const [from, to] = [turn % ACCOUNTS.length, (turn * 7 + 1) % ACCOUNTS.length];
  return store.atomic().increment(from, -3).increment(to, 3).commit({ timeout: 60_000 });
}

/** Adds up the accounts twice: by listing them, and by reading each. */
function totalsOf(store: Store<number>): Promise<number[]> {
  return store.snapshot(async (view) => {
    const listed = (await collect(view.entries())).map(({ value }) => value);
    const balances = [listed, await view.getMany(ACCOUNTS)];
    return balances.map((all) => all.reduce<number>((sum, it) => sum + (it ?? 0), 0));
  });
}

function viewsOf(members: readonly RaftKVNode[]): number {
  return members.reduce((sum, node) => sum + coreOf(node).snapshots.views.size, 0);
}

it("totals hold under transfers, and neither side starves the other", async () => {
  const { members, stores } = await openBank(3);
  let [transfers, snapshots] = [0, 0];
  const isBusy = () => transfers < 200 || snapshots < 40;
  const write = async (store: Store<number>) => {
    while (isBusy()) await transfer(store, transfers++);
  };
  const read = async (store: Store<number>) => {
    for (; isBusy(); snapshots++) expect(await totalsOf(store)).toEqual([TOTAL, TOTAL]);
  };
  await Promise.all(stores.flatMap((it) => [write(it), write(it), read(it), read(it)]));
  await eventually("the views to be freed", () => viewsOf(members) === 0);
});

it("never shows a write without those that were acknowledged before it", async () => {
  const { members, stores, remote } = await openBank(2);
  const names = members.map((node) => coreOf(node).nodeName);
  const shards = await members[0]!.kv.shards("store");
  for (const [at, { name }] of shards.entries())
    await members[0]!.fleet.admin.transferLeader(name, names[at % 2]!).catch(() => undefined);
  // One member pins late, as if it were distant.
  const { run } = SnapshotParticipant.prototype;
  const late = vi.spyOn(SnapshotParticipant.prototype, "run").mockImplementation(async function (
    this: SnapshotParticipant,
    ...step
  ) {
    if (step[1] === "pinViews" && step[0] === coreOf(members[1]!).nodeId) await sleep(50);
    return run.apply(this, step);
  });
  onTestFinished(() => late.mockRestore());
  const keys = range(100, 116);
  let [written, isReading] = [0, true];
  const writing = (async () => {
    for (; isReading; written++)
      await remote.set(keys[written % keys.length]!, written, { retry: 30 });
  })();
  try {
    await eventually("every key to be written", () => written > keys.length);
    for (const turn of range(0, 9)) {
      const values = await stores[turn % 3]!.snapshot((view) => view.getMany(keys));
      const sorted = (values as number[]).sort((a, b) => a - b);
      expect(sorted).toEqual(range(sorted[0]!, sorted[0]! + keys.length));
    }
  } finally {
    isReading = false;
    await writing;
  }
});

it("a read's timeout voids neither its snapshot nor the reads of another", async () => {
  const { member, remote } = await openBank(1);
  const { views: pins } = coreOf(member).snapshots;
  const read = pins.read.bind(pins);
  let answer = () => {};
  const stalled = new Promise<void>((resolve) => {
    answer = resolve;
  });
  vi.spyOn(pins, "read").mockImplementation((...given) => stalled.then(() => read(...given)));
  let runs = 0;
  const values = await remote.snapshot((view) =>
    remote.snapshot(async (other) => {
      runs++;
      const hasty = () => view.getMany(range(0, 256), { timeout: 20, retry: 0 });
      const timeouts = Promise.all(range(0, 5).map(() => expectCode(hasty, "TIMEOUT")));
      const patient = other.get(0, { timeout: 60_000 });
      await timeouts.finally(answer);
      return [await patient, await view.get(1, { timeout: 60_000 })];
    }),
  );
  expect([values, runs]).toEqual([[100, 100], 1]);
});

it("has an acknowledged transaction, also if it includes only one of its shards", async () => {
  const { member, client, remote } = await openBank(1);
  const policy = { maxShards: 1 };
  await openStore({ kv: member.kv, name: "single", policy });
  const single = await openStore({ kv: client.kv, name: "single", policy });
  await openStore({ kv: member.kv, name: "home", policy });
  const home = await openStore({ kv: client.kv, name: "home", policy });
  for (const n of range(1, 30)) {
    const operation = client.kv.atomic();
    single.atomic(operation).set("n", n);
    await home.atomic(operation).set("n", n).commit();
    expect(await single.snapshot((view) => view.get("n"))).toBe(n);
    await remote.atomic().set(0, n).set(1, n).set(2, n).commit();
    expect(await remote.snapshot((view) => view.getMany([0, 1, 2]))).toEqual([n, n, n]);
  }
});

it("concurrent snapshots share views, but none that began before their call", async () => {
  const { stores, remote } = await openBank(1);
  const cuts = vi.spyOn(SnapshotCoordinator.prototype, "openViews");
  onTestFinished(() => cuts.mockRestore());
  const reads = range(0, 400).map((at) => stores[at % 2]!.snapshot((view) => view.get(0)));
  expect(await Promise.all(reads)).toEqual(Array(400).fill(100));
  expect(cuts.mock.calls.length).toBeLessThan(100);
  const writeAndRead = async (key: number) => {
    for (const n of range(0, 5)) {
      await remote.set(key, n);
      expect(await remote.snapshot((view) => view.get(key))).toBe(n);
    }
  };
  await Promise.all(ACCOUNTS.map(writeAndRead));
});

it("runs the callback again after the failure of a member, even if it caught the error", async () => {
  const { members, remote } = await openBank(3);
  let runs = 0;
  const count = await remote.snapshot(async (view) => {
    if (runs++ === 0) await members.find((node) => viewsOf([node]) > 0)!.close();
    return view.count({ timeout: 60_000 }).catch(() => -1);
  });
  expect(count).toBe(ACCOUNTS.length);
  expect(runs).toBeGreaterThan(1);
});

it("gives up on a callback whose snapshots are always lost", async () => {
  const { member, remote } = await openBank(1);
  let runs = 0;
  const lose = () =>
    remote.snapshot((view) => {
      runs++;
      coreOf(member).snapshots.views.stop();
      return view.get(0);
    });
  await expectCode(lose, "NO_LEADER");
  expect(runs).toBe(SNAPSHOT_RUNS_MAX);
});

it("frees the views of a client that disconnects, and serves them to no other", async () => {
  const { member, members, seeds, client, remote } = await openBank(1);
  const pin = vi.spyOn(ReadViews.prototype, "openViews");
  onTestFinished(() => pin.mockRestore());
  await new Promise((started) => {
    const hold = remote.snapshot(() => new Promise(() => started(null)), { timeout: 600_000 });
    hold.catch(() => undefined);
  });
  const [cut, [group]] = pin.mock.lastCall!;
  const { calls } = gatewayCoreOf(await newClient(seeds));
  const ask = (message: { type: string }) => calls.call(coreOf(member).nodeId, message, 10_000);
  const reads = [[cut, group, new Uint8Array(1)]];
  expect(await ask({ type: SNAPSHOT_CALL.read, ...{ reads } })).toEqual(["gone"]);
  await ask({ type: SNAPSHOT_CALL.release, ...{ cut } });
  for (const type of [SNAPSHOT_CALL.read, SNAPSHOT_CALL.open, "backup.cut"])
    await expectCode(() => ask({ type }), "INVALID_ARGUMENT");
  expect(viewsOf(members)).toBe(1);
  await client.close();
  await eventually("the views to be freed", () => viewsOf(members) === 0);
});
