/** Background retries stay cheap and quiet, however long a failure lasts. */
import { afterEach, expect, it, vi } from "vitest";
import { GROUP_WAIT_MS_MAX } from "../../../../ts/base/limits.ts";
import { emptyDirectory, type KeyspaceEntry } from "../../../../ts/cluster/directory/state.ts";
import { LocalFleet } from "../../../../ts/cluster/groups/local-fleet.ts";
import { emptyFleet, FLEET_NAME } from "../../../../ts/cluster/placement/state.ts";
import { RaftKVError } from "../../../../ts/index.ts";
import { waitUntilServing } from "../../../../ts/node/keyspaces/shard-waits.ts";
import { freeAddresses } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { registerModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { breakGroup } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

afterEach(() => {
  vi.useRealTimers();
});

it("a group that fails to open causes one warning and is retried until it opens", async () => {
  const node = await openNode();
  await node.fleet.addConsensusGroup("g", 1, { module: registerModule });
  const core = coreOf(node);
  const { id } = core.group("g") as { id: number };
  const warnings: string[] = [];
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  const failure = new RaftKVError("STORAGE_FAILED", "too many open files");
  const opening = vi.fn(() => Promise.reject(failure));
  // A new group is recreated, not reopened, until the fleet has confirmed its creation.
  const ways = (["bindGroup", "createGroupWith"] as const).map((way) =>
    vi.spyOn(core.engine, way).mockImplementation(opening),
  );
  await core.groups.reopen(id, () => core.engine.closeGroup(id));
  await eventually("further attempts", () => opening.mock.calls.length >= 3);
  const failed = node.fleet.command("g", { write: 1 }, { retry: 0 });
  await expect(failed).rejects.toMatchObject({ code: "STORAGE_FAILED", outcome: "not applied" });
  for (const way of ways) way.mockRestore();
  await node.fleet.command("g", { write: 1 }, { retry: 100 });
  expect(warnings).toEqual(["could not open g; trying again: too many open files"]);
});

it("openKeyspace backs off while polling for a leader", async () => {
  vi.useFakeTimers();
  const attempt = vi.fn(async () => "no leader");
  const reads = { attempt, clock: performance };
  const core = {
    reads,
    engine: { damaged: () => null },
    groups: { failures: new Map() },
    fleet: emptyFleet(),
    host: { replica: () => undefined },
    checkFollows() {},
  };
  const entry = { name: "k", shards: [{ group: 3 }] } as unknown as KeyspaceEntry;
  const waiting = waitUntilServing(core as never, () => entry, emptyDirectory).catch(
    (error: unknown) => error,
  );
  await vi.advanceTimersByTimeAsync(GROUP_WAIT_MS_MAX + 1_000);
  expect(await waiting).toMatchObject({ code: "NO_LEADER" });
  expect(attempt.mock.calls.length).toBeLessThan(GROUP_WAIT_MS_MAX / 50);
});

it("a node resumes following its cluster once the fleet group can be reopened", async () => {
  const node = await openNode();
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const failure = new RaftKVError("STORAGE_FAILED", "too many open files");
  const opening = vi.spyOn(coreOf(node).engine, "bindGroup").mockRejectedValue(failure);
  await breakGroup(node, FLEET_NAME);
  await eventually("further attempts", () => opening.mock.calls.length >= 2);
  opening.mockRestore();
  await eventually("the node to rejoin", () => coreOf(node).cluster.isInFleet);
  await node.fleet.addConsensusGroup("g", 1, { module: registerModule });
  expect(warnings).toMatchObject([{ code: "STORAGE_FAILED", action: "retry", cause: failure }]);
});

it("a node joins even if the first attempt to open the fleet group fails", async () => {
  const [address] = (await freeAddresses(1)) as [string];
  await openNode({ listen: address });
  const failure = new RaftKVError("STORAGE_FAILED", "too many open files");
  using opening = vi.spyOn(LocalFleet.prototype, "open").mockRejectedValueOnce(failure);
  const second = await openNode({ listen: "127.0.0.1:0", seeds: [address] });
  expect(opening.mock.calls.length).toBeGreaterThan(1);
  expect(coreOf(second).fleet.nodes.size).toBe(2);
});

it("corruption found when reopening a group is reported as DATA_CORRUPTED", async () => {
  const node = await openNode();
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const failure = new RaftKVError("DATA_CORRUPTED", "a wrong checksum");
  vi.spyOn(coreOf(node).engine, "bindGroup").mockRejectedValueOnce(failure);
  await breakGroup(node, FLEET_NAME);
  await eventually("a warning", () => warnings.length > 0);
  expect(warnings).toMatchObject([{ code: "DATA_CORRUPTED", cause: failure }]);
});
