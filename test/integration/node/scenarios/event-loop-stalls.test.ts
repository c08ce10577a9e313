/** Time in which the application blocks its event loop does not count against call timeouts. */
import { expect, it, onTestFinished, vi } from "vitest";
import { WorkflowSteps } from "../../../../ts/cluster/resharding/steps.ts";
import { startCluster } from "../support/cluster.ts";
import { lifecycleOf } from "../support/internals.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const SHORT_TIMEOUT = { timeout: 1_000, retry: 0 };
const numbers = {
  command: (_old: unknown, _size: number, _key: string, n: number) => [n, 1, n, 1] as const,
  query: (n: number) => [n, 1] as const,
};

it("commands and queries on all nodes succeed after a stall longer than their timeout", async () => {
  const { nodes } = await startCluster(3, { electionTimeout: 3_000 });
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  await nodes[0]!.kv.command("kv", "read", 1);
  const calls = nodes.flatMap(({ kv }) => [
    kv.query("kv", "read", null, SHORT_TIMEOUT),
    kv.command("kv", "written", 2, SHORT_TIMEOUT),
  ]);
  await new Promise(setImmediate);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1.2 * SHORT_TIMEOUT.timeout);
  expect(await Promise.all(calls)).toEqual([1, 2, 1, 2, 1, 2]);
});

/** Simulates a one-hour process stall soon after `call` starts waiting, and returns its result. */
async function withHourLongStall<T>(call: Promise<T>, waits: () => boolean): Promise<T> {
  const now = performance.now.bind(performance);
  const ended = call.then(() => true);
  const turn = () => Promise.race([ended, new Promise(setImmediate)]);
  for (let isOver = false; !isOver && !waits();) isOver = (await turn()) === true;
  expect(await turn(), "the call finished before the stall").not.toBe(true);
  performance.now = () => now() + 3_600_000;
  return call;
}

it("registration, minShards and splits complete after a long stall", async () => {
  const node = (await startCluster(1)).nodes[0]!;
  await node.kv.init();
  // Without this delay, all steps could finish between two polls.
  const { execute: carryOut } = WorkflowSteps.prototype;
  const slowly = vi.spyOn(WorkflowSteps.prototype, "execute").mockImplementation(async function (
    this: WorkflowSteps,
    workflow,
  ) {
    for (let turns = 0; turns < 4; turns++) await new Promise(setImmediate);
    return carryOut.call(this, workflow);
  });
  onTestFinished(() => slowly.mockRestore());
  const workflows = () => [...lifecycleOf(node).keyspaces().directory!.workflows.values()];
  const runs = (kind: string) => () => workflows().some((it) => it.kind === kind);
  const first = node.kv.openKeyspace("first", numbers, null, { maxShards: 1 });
  await withHourLongStall(first, runs("register"));
  const opening = node.kv.openKeyspace("kv", numbers, null, { minShards: 8, maxShards: 9 });
  const keyspace = await withHourLongStall(opening, () => workflows().length > 2);
  expect(await node.kv.shards("kv")).toHaveLength(8);
  await Promise.all(Array.from({ length: 100 }, (_, at) => keyspace.command(`${at}`, at)));
  await eventually("the last split's end", () => workflows().length === 0);
  await withHourLongStall(node.fleet.admin.split("kv_0"), runs("split"));
  expect(await node.kv.shards("kv")).toHaveLength(9);
});
