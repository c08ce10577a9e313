/** Views and pauses do not outlast the processes that asked for them. */
import { expect, it, vi } from "vitest";
import { SNAPSHOT_CALL } from "../../../../ts/calls/read/snapshot-reads.ts";
import { SnapshotParticipant } from "../../../../ts/cluster/snapshots/participant.ts";
import { openStore } from "../../../../ts/index.ts";
import { newClient, startMembers } from "../../clients/members.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf, gatewayCoreOf, lifecycleOf } from "../support/internals.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually, sleep, waitForShards } from "../support/waiting.ts";

vi.mock("../../../../ts/base/limits.ts", async (original) => ({
  ...(await original<object>()),
  SNAPSHOT_IDLE_MS_MAX: 1_500,
}));

it("a waiting callback renews its views, and those of a silent client expire", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const { snapshots, nodeId } = coreOf(member);
  const renew = vi.spyOn(snapshots.views, "renew");
  await client.kv.snapshot(["counts"], () =>
    eventually("a renewal", () => renew.mock.calls.length > 0),
  );
  await eventually("the release", () => snapshots.views.size === 0);
  const { name, number } = lifecycleOf(member).keyspaces().get("counts");
  const open = { type: SNAPSHOT_CALL.open, keyspaces: [{ name, number }] };
  const cut = await gatewayCoreOf(client).calls.call(nodeId, open, 30_000);
  expect(cut).toMatchObject({ nodes: [nodeId] });
  await eventually("the lease to expire", () => snapshots.views.size === 0);
});

it("a snapshot that is released while it waits for its shards never pauses them", async () => {
  const node = await openNode();
  await openStore({ kv: node.kv, policy: { maxShards: 1 } });
  const core = coreOf(node);
  const groups = [core.group("store_0")!.id];
  const pausing = core.snapshots.run(core.nodeId, "pause", "cut", groups, "snapshot");
  void core.snapshots.run(core.nodeId, "release", "cut");
  await expectCode(() => pausing, "NO_LEADER");
});

it("every process of a shared node takes snapshots", async () => {
  const dataDir = scratchDirectory();
  for (const n of [1, 2]) {
    const { fleet, kv } = newNode({ dataDir, shared: true });
    await fleet.activate("zone");
    await kv.init();
    const store = await openStore({ kv, ordered: true });
    await store.set(n, n);
    const read = await store.snapshot(async (view) => {
      await store.set(-n, n);
      return [await view.count(), await view.get(n), await view.get(-n)];
    });
    expect(read).toEqual([2 * n - 1, n, undefined]);
  }
});

it("back-to-back snapshots of single keyspaces do not starve a backup of all", async () => {
  const node = await openNode();
  const names = Array.from({ length: 8 }, (_, at) => `store-${at}`);
  const policy = { minShards: 2, maxShards: 2 };
  const stores = await Promise.all(names.map((name) => openStore({ kv: node.kv, name, policy })));
  for (const name of names) await waitForShards(node, name, 2);
  let isOver = false;
  const readers = stores.map(async (store, at) => {
    // Readers in lockstep would all be between two snapshots at once.
    await sleep(at);
    while (!isOver) await store.snapshot(() => undefined);
  });
  await sleep(50);
  using runs = vi.spyOn(SnapshotParticipant.prototype, "run");
  const count = (step: string) => runs.mock.calls.filter(([, name]) => name === step).length;
  const backup = node.fleet.admin.backup(scratchDirectory());
  const overtakers = () => {
    const steps = runs.mock.calls;
    const asked = steps.findIndex((args) => args[1] === "prepare" && args[3] === "backup");
    const paused = steps.findIndex((args) => args[1] === "pause" && args[4] === "backup");
    const between = asked === -1 ? [] : steps.slice(asked, paused === -1 ? undefined : paused);
    return between.filter(([, step]) => step === "pause").length;
  };
  const most = 30 * stores.length;
  await eventually("the backup's turn", () => count("pin") > 0 || overtakers() > most);
  isOver = true;
  await Promise.all([backup, ...readers]);
  expect(overtakers()).toBeLessThanOrEqual(most);
});
