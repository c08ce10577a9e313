/** Calls that are interrupted by another operation or a signal. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { ClusterIdStore } from "../../../../ts/admin/backup/id-store.ts";
import { ClusterTarget } from "../../../../ts/admin/backup/target.ts";
import { SnapshotCoordinator } from "../../../../ts/cluster/snapshots/coordinator.ts";
import { NodeWorkflowPorts } from "../../../../ts/node/wiring/workflow-ports.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { sumModule } from "../support/placement.ts";
import { eventually, sleep } from "../support/waiting.ts";

const ONE_SHARD = { maxShards: 1 };
const KEYS = [1, 2, 3, 4, 5];

it.each(["close", "deactivate"] as const)("%s cancels a queued activate", async (end) => {
  const { fleet } = await openNode();
  void fleet.close();
  await Promise.all([expectCode(() => fleet.activate("zone"), "CLOSED"), fleet[end]()]);
  await expectCode(() => fleet.nodeName(), "NOT_ACTIVE");
  await fleet.activate("zone");
});

it.each([1, 6])("a watch aborted at change %i resumes from its token", async (at) => {
  const { kv } = await openNode();
  const counts = await kv.openKeyspace("counts", counterModule, null, ONE_SHARD);
  const addAll = () => Promise.all(KEYS.map((key) => counts.command(key, "add")));
  await addAll();
  const ending = new AbortController();
  const watch = counts.watch({ present: true, signal: ending.signal });
  const keys: unknown[] = [];
  await expectCode(async () => {
    for await (const { key } of watch) {
      if (keys.push(key) === at) ending.abort();
      if (keys.length === KEYS.length) await addAll();
    }
  }, "ABORTED");
  expect(keys).toHaveLength(at);
  for await (const { key } of counts.watch({ from: watch.token })) {
    if (keys.push(key) % KEYS.length === 0) break;
  }
  expect(keys.slice(-KEYS.length).sort()).toEqual(KEYS);
});

it("a signal ends a backup and a restore that wait for a shard", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("counts", counterModule, null, ONE_SHARD, { replicas: 1 }),
  });
  await cluster.settled();
  const leader = await cluster.leaderOf("counts_0");
  const { kv, fleet } = cluster.nodes.find((node) => node !== leader) as TestNode;
  const folder = scratchDirectory();
  await kv.command("counts", 1, "add");
  await fleet.admin.backup(join(folder, "first"));
  await cluster.kill(leader);
  await eventually("the others to serve", () =>
    kv.openKeyspace("other", counterModule, null, ONE_SHARD).catch(() => undefined),
  );
  using opening = vi.spyOn(SnapshotCoordinator.prototype, "openScans");
  using placing = vi.spyOn(ClusterTarget.prototype, "place");
  using listing = vi.spyOn(ClusterIdStore.prototype, "list");
  const signalOfHold = AbortSignal.timeout(500);
  const options = { signal: signalOfHold, overwrite: true };
  await expectCode(() => fleet.admin.restore(join(folder, "first"), options), "ABORTED");
  // Nothing was written, so the keyspace is not left blocked.
  expect(await fleet.admin.abandonRestore()).toEqual([]);
  // The next restores block no keys, so that they get past the hold.
  const { hold } = ClusterTarget.prototype;
  using holding = vi.spyOn(ClusterTarget.prototype, "hold");
  holding.mockImplementation(function (this: ClusterTarget, keyspaces, by) {
    const unblocked = keyspaces.map((it) => ({ ...it, blocks: undefined }));
    return hold.call(this, unblocked, by);
  });
  const early = new AbortController();
  const planning = fleet.admin.restore(join(folder, "first"), {
    signal: early.signal,
    overwrite: true,
  });
  await eventually("the restore to wait for idempotency keys", () => listing.mock.lastCall);
  early.abort();
  await expectCode(() => planning, "ABORTED");
  expect(placing).not.toHaveBeenCalled();
  // The shard is lost only after this step of the next restore.
  listing.mockResolvedValue({ ids: new Uint8Array(0), next: null });
  const ending = new AbortController();
  const { signal } = ending;
  const ends = Promise.allSettled([
    fleet.admin.backup(join(folder, "second"), { signal }),
    fleet.admin.restore(join(folder, "first"), { signal, overwrite: true }),
  ]);
  await eventually("both to wait", () => [opening, placing].every((it) => it.mock.lastCall));
  ending.abort();
  expect(await ends).toMatchObject([
    { reason: { code: "ABORTED" } },
    { reason: { code: "ABORTED", outcome: "unknown" } },
  ]);
});

it("a restore waits for a keyspace that is being registered", async () => {
  const [source, { kv, fleet }] = [await openNode(), await openNode()];
  const folder = join(scratchDirectory(), "backup");
  await (await source.kv.openKeyspace("counts", counterModule, null, ONE_SHARD)).command(1, "add");
  await source.fleet.admin.backup(folder);
  using creating = vi.spyOn(NodeWorkflowPorts.prototype, "createGroup");
  creating.mockImplementationOnce(() => sleep(500).then(() => Promise.reject(new Error("later"))));
  const opening = kv.openKeyspace("counts", counterModule, null, ONE_SHARD);
  await eventually("the registration", () => creating.mock.calls.length > 0);
  expect(await fleet.admin.restore(folder)).toMatchObject({ keyspaces: [{ placed: 1 }] });
  await opening;
});

it("calls to an in-memory group that is recreated fail with NO_LEADER, not NOT_FOUND", async () => {
  await using cluster = await createTestCluster({
    start: ({ fleet }) => fleet.bindGroupModule("sum", sumModule),
  });
  const config = { module: sumModule, durability: "memory" } as const;
  await cluster.nodes[0]!.fleet.addConsensusGroup("sum", 1, config);
  await cluster.settled();
  const leader = await cluster.leaderOf("sum");
  const other = cluster.nodes.find((node) => node !== leader) as TestNode;
  const { id } = coreOf(other).group("sum")!;
  await cluster.kill(leader);
  const patient = { retry: 60 };
  const ends = Promise.allSettled([
    other.fleet.command("sum", "add", patient),
    other.fleet.query("sum", "get", patient),
  ]);
  await cluster.restart(leader);
  const again = { reason: { code: "NO_LEADER", action: "retry" } };
  expect(await ends).toMatchObject([again, again]);
  expect(coreOf(other).group("sum")?.id).toBeGreaterThan(id);
});
