/** Errors and warnings while a node starts or stops, or a keyspace is created or removed. */

import { once } from "node:events";
import { join } from "node:path";
import { afterEach, expect, it, vi } from "vitest";
import { Runner, type RunnerPorts } from "../../../../ts/calls/schedules/runner.ts";
import { Lanes } from "../../../../ts/calls/write/lanes.ts";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import { LocalGroups } from "../../../../ts/cluster/groups/local-groups.ts";
import { FLEET_GROUP } from "../../../../ts/cluster/placement/state.ts";
import { RaftKVError, type ScheduledRun, type ValuePerKey } from "../../../../ts/index.ts";
import { Core } from "../../../../ts/node/core/core.ts";
import { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { NodeAdminPorts } from "../../../../ts/node/wiring/admin-ports.ts";
import { ControlEntries } from "../../../../ts/shard/leader/control-entries.ts";
import { Leadership } from "../../../../ts/shard/leader/leadership.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually, sleep } from "../support/waiting.ts";

failOnUnhandledErrors();
afterEach(() => void vi.restoreAllMocks());
const policy = { maxShards: 4 };

/** Runs an action between the next admin command to the directory and its reply. */
function afterDirectoryCommand(action: () => Promise<unknown>): void {
  const { directoryCommand } = NodeAdminPorts.prototype;
  const spy = vi.spyOn(NodeAdminPorts.prototype, "directoryCommand");
  spy.mockImplementationOnce(async function (this: NodeAdminPorts, command) {
    const reply = await directoryCommand.call(this, command);
    await action();
    return reply;
  });
}

it("close ends an init that waits for other nodes", async () => {
  const node = newNode();
  await node.fleet.activate("zone");
  const waiting = vi.spyOn(LocalKeyspaces.prototype, "openDirectory");
  waiting.mockImplementation(async function (this: LocalKeyspaces) {
    const { core } = this as unknown as { core: Core };
    // Simulates a directory group that never adds this node as a member.
    return core.groups.open({ id: 1_000, name: "directory", created: true } as never);
  });
  const init = expectCode(() => node.kv.init(), "CLOSED");
  await eventually("init waits", () => waiting.mock.calls.length > 0);
  await node.close();
  await init;
});

it("failures caused by killing a node produce no warnings", async () => {
  const warnings: string[] = [];
  await using cluster = await createTestCluster({ nodes: 1 });
  const node = cluster.nodes[0]!;
  node.kv.events.on("warning", ({ message }) => warnings.push(message));
  await node.close();
  const { reconcile } = LocalGroups.prototype;
  let killing: Promise<void> | undefined;
  vi.spyOn(LocalGroups.prototype, "reconcile").mockImplementation(function (this: LocalGroups) {
    if (this.isBound(DIRECTORY_NAME)) killing ??= cluster.kill(node);
    reconcile.call(this);
  });
  // Simulates an activation that takes longer to shut down than the engine.
  const { close } = Core.prototype;
  vi.spyOn(Core.prototype, "close").mockImplementationOnce(async function (this: Core) {
    await sleep(20);
    await close.call(this);
  });
  await node.fleet.activate(node.zone);
  await killing;
  expect(warnings).toEqual([]);
});

it("a split interrupted by close has an unknown outcome", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("k", counterModule, null, policy);
  afterDirectoryCommand(() => node.close());
  const { outcome } = await expectCode(() => node.fleet.admin.split("k_0"), "CLOSED");
  expect(outcome).toBe("unknown");
});

it("a split or merge fails with NO_SUCH_KEYSPACE when its keyspace is removed", async () => {
  const node = await openNode();
  for (const verb of ["split", "merge"] as const) {
    await node.kv.openKeyspace(verb, counterModule, null, policy);
    const shard = verb === "split" ? "split_0" : (await node.fleet.admin.split("merge_0")).to;
    afterDirectoryCommand(() => node.kv.deregisterKeyspace(verb));
    await expectCode(() => node.fleet.admin[verb](shard), "NO_SUCH_KEYSPACE");
  }
});

it("a restore interrupted after writing keys has an unknown outcome", async () => {
  const node = await openNode();
  const directory = join(scratchDirectory(), "backup");
  for (const name of ["a", "b"]) {
    await (await node.kv.openKeyspace(name, counterModule, null, policy)).command("key", "add");
  }
  await node.fleet.admin.backup(directory);
  const { shardCommand } = NodeAdminPorts.prototype;
  const placing = vi.spyOn(NodeAdminPorts.prototype, "shardCommand");
  placing.mockImplementationOnce(shardCommand).mockImplementationOnce(async function (
    this: NodeAdminPorts,
    ...call
  ) {
    await node.close();
    return shardCommand.apply(this, call);
  });
  const { outcome } = await expectCode(() => node.fleet.admin.restore(directory), "CLOSED");
  expect(outcome).toBe("unknown");
});

it("admin calls do not falsely report missing keyspaces or shards during startup or registration", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const { admin } = node.fleet;
  const codes = new Set<string>();
  const pollDuring = async (work: Promise<unknown>) => {
    let isOver = false;
    const done = work.finally(() => (isOver = true));
    while (!isOver) {
      await admin.get("k", "key").catch(({ code }) => codes.add(code));
      await new Promise(setImmediate);
    }
    await done;
  };
  await pollDuring(node.kv.openKeyspace("k", counterModule, null, policy));
  expect.soft(codes).not.toContain("NO_SUCH_SHARD");
  await node.close();
  await node.fleet.activate("zone");
  await expectCode(() => admin.keys("k"), "NOT_ACTIVE");
  await expectCode(() => admin.merge("k_1"), "NOT_ACTIVE");
  // A backup would contain only the keyspaces that the node has loaded so far.
  await expectCode(() => admin.backup(join(scratchDirectory(), "backup")), "NOT_ACTIVE");
  await expectCode(() => admin.keyspaces(), "NOT_ACTIVE");
  await node.kv.init();
  await expectCode(() => admin.keys("other"), "NO_SUCH_KEYSPACE");
});

it("a scheduled run does not keep the process alive after its node closes", async () => {
  const node = await openNode();
  const schedules = await node.kv.openSchedules("jobs", { lease: 600_000 });
  const timers = () => process.getActiveResourcesInfo().filter((it) => it === "Timeout").length;
  let isBegun = false;
  await schedules.run("job", { every: 100 }, ({ signal }) => {
    isBegun = true;
    return new Promise((resolve) => signal.addEventListener("abort", resolve));
  });
  await eventually("a run", () => isBegun);
  await node.close();
  const before = timers();
  await schedules.close();
  expect(timers()).toBe(before);
});

it("a scheduled run is aborted at the next lease renewal after its node closes", async () => {
  const aborted = vi.fn();
  const command = vi.fn<RunnerPorts["command"]>();
  command.mockResolvedValueOnce({
    run: { token: 1, due: 0, node: "node", begunAt: 0, until: 0 },
    wait: null,
  });
  command.mockRejectedValue(new RaftKVError("CLOSED", "the node is closed"));
  vi.useFakeTimers();
  const ports = { name: "job", node: "node", lease: 10_000, command, failed: vi.fn() };
  const work = ({ signal }: ScheduledRun) => once(signal, "abort").then(aborted);
  void new Runner({ ...ports, delayClose: () => () => {} }, work, undefined);
  await vi.advanceTimersByTimeAsync(2_500);
  vi.useRealTimers();
  expect(aborted).toHaveBeenCalled();
});

it.each(["replica", "node"])(
  "a wait for a shard's changes ends when its %s closes",
  async (what) => {
    const node = await openNode();
    await node.kv.openKeyspace("k", counterModule, null, policy);
    const { engine, fleet } = coreOf(node);
    const group = fleet.groups.get("k_0")?.id ?? -1;
    const ended = vi.fn();
    void engine.waitForChanges(group, 1_000_000, 3_600_000).then(ended, ended);
    await sleep(20);
    expect(ended).not.toHaveBeenCalled();
    await (what === "node" ? node.close() : node.kv.deregisterKeyspace("k"));
    await eventually("the wait to end", () => ended.mock.calls.length > 0);
  },
);

it("close rejects an in-flight transfer step, whose timeout would keep the process alive", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("k", counterModule, null, policy);
  const stepping = vi.spyOn(Leadership.prototype, "step");
  const unanswered = ControlEntries.prototype as unknown as { sendStep(): void };
  vi.spyOn(unanswered, "sendStep").mockImplementation(() => undefined);
  const split = expectCode(() => node.fleet.admin.split("k_0"), "CLOSED");
  await eventually("a step", () => stepping.mock.calls.length > 0);
  await node.close();
  await split;
  expect(stepping.mock.settledResults[0]?.type).toBe("rejected");
});

it("a deactivate interrupted after the fleet recorded it has an unknown outcome", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const node = cluster.nodes[1]!;
  const { fleetCommand } = Core.prototype;
  vi.spyOn(Core.prototype, "fleetCommand").mockImplementation(async function (this: Core, command) {
    const reply = await fleetCommand.call(this, command);
    if (command.type === "leaveNode") setImmediate(() => void node.close());
    return reply;
  });
  const { outcome } = await expectCode(() => node.fleet.deactivate(), "CLOSED");
  expect(outcome).toBe("unknown");
});

it("fleet commands fail immediately on a node that has left the fleet", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const core = coreOf(cluster.nodes[2]!);
  await cluster.settled();
  await core.cluster.leaving.leave();
  core.memberRemoved(FLEET_GROUP);
  await core.engine.removeGroup(FLEET_GROUP);
  const command = { type: "bindModules", node: core.nodeId, modules: [] } as const;
  await expectCode(() => core.fleetCommand(command), "CLOSED");
});

it("close ends queued all-keys commands that wait for a leader", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("k", counterModule, null, { maxShards: 1 }),
  });
  await cluster.settled();
  const [{ leader } = {}] = await cluster.nodes[0]!.kv.shards("k");
  const node = cluster.nodes.find(({ name }) => name !== leader)!;
  for (const other of cluster.nodes) if (other !== node) await cluster.kill(other);
  const waiting = vi.spyOn(Lanes.prototype, "enter");
  const longPauses = { timeout: 10, retryInterval: 60_000 };
  const call = () => node.kv.commandOnAllKeysInShard("k_0", "add", longPauses);
  const calls = [expectCode(call, "CLOSED"), expectCode(call, "CLOSED")];
  await eventually("both wait", () => {
    const states = waiting.mock.calls.flat().filter(({ call }) => call.place !== undefined);
    return new Set(states).size === 2 && states.every((state) => state.waiting);
  });
  await node.close();
  await Promise.all(calls);
});

it("killing a node with running hooks and alarms causes no unhandled error", async () => {
  const alarmModule: ValuePerKey<number, number, null, null, null, null> = {
    command: (count = 0, _size, _key, _arg, context) => {
      context.alarms = { soon: context.now + 20 };
      return [null, 1, count + 1, 1];
    },
    query: () => [null, 1],
    alarm: (count) => [null, 1, count + 1, 1],
  };
  let hookCalls = 0;
  const onCommandCommitted = async () => {
    const fails = ++hookCalls % 10 === 0;
    await sleep(20);
    if (fails) throw new Error("not yet");
  };
  const hook = { untilDone: true, onCommandCommitted };
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", alarmModule, hook, policy),
  });
  await cluster.settled();
  const node = await cluster.leaderOf("kv_0");
  const callers = Array.from({ length: 50 }, async (_, key) => {
    for (;;) await node.kv.command("kv", key, null);
  });
  const ended = Promise.allSettled(callers);
  await eventually("hook calls", () => hookCalls > 200);
  // The node's proposals can no longer commit, so it waits for them while closing.
  cluster.partition(
    [node],
    cluster.nodes.filter((other) => other !== node),
  );
  await cluster.kill(node);
  for (const end of await ended) expect(end).toMatchObject({ reason: { code: "CLOSED" } });
});

it("a query that waits for a leader fails when its keyspace is removed", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, policy, { replicas: 1 }),
  });
  await cluster.settled();
  await cluster.kill(await cluster.leaderOf("kv_0"));
  const { kv } = cluster.nodes.find(({ running }) => running)!;
  const query = () => kv.query("kv", "key", "get", { timeout: 30_000 });
  await Promise.all([expectCode(query, "NO_SUCH_KEYSPACE"), kv.deregisterKeyspace("kv")]);
});
