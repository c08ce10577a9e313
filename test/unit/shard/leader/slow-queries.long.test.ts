/** Slow local queries are queued so that they do not block the event loop. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import { BURST_MS_MAX } from "../../../../ts/base/flow/scheduler.ts";
import type { SlowQueriesContext } from "../../../../ts/calls/read/slow-queries.ts";
import type { CallOptions, RaftKVNode } from "../../../../ts/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";
import { HASTY, PATIENT, start } from "./slow-shard.ts";

const KEYS = 20;
/** Some queries run before the first is timed, and one time slice may follow. */
const IN_A_TURN_MAX = 3 * BURST_MS_MAX;

/** Starts a cluster in which every key has the value 1. */
async function filled() {
  const cluster = await start();
  for (let key = 0; key < KEYS; key++) await cluster.leader.kv.command("kv", key, "hurry");
  await eventually("the last key", () =>
    cluster.follower.kv.query("kv", KEYS - 1, null, { consistency: "stale" }),
  );
  return cluster;
}

/** Runs concurrent 1 ms queries and returns the distinct answers and error codes. */
async function burst(
  { kv }: RaftKVNode,
  length: number,
  options?: CallOptions,
): Promise<unknown[]> {
  const ends = Array.from({ length }, (_, at) =>
    kv.query("kv", at % KEYS, 1, options).catch(({ code }) => code),
  );
  return [...new Set(await Promise.all(ends))];
}

it.each([
  { from: "leader", consistency: "linearizable", hasLease: true },
  { from: "leader", consistency: "linearizable", hasLease: false },
  { from: "follower", consistency: "stale", hasLease: false },
] as const)(
  "a query burst that outlasts its timeout is served in short turns: %j",
  async ({ from, consistency, hasLease }) => {
    const { [from]: node, group, seen } = await filled();
    if (!hasLease) vi.spyOn(coreOf(node).host.replica(group)!, "canRead").mockReturnValue(false);
    expect(await burst(node, 1_500, { ...HASTY, consistency })).toEqual([1]);
    expect(seen.slowRuns).toBe(1_500);
    expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
  },
);

it("remote queries do not all run in one turn after a read-index round", async () => {
  const { leader, follower, other, group, seen } = await filled();
  for (const node of [follower, other]) await burst(node, 200);
  const replica = coreOf(leader).host.replica(group)!;
  vi.spyOn(replica, "canRead").mockReturnValue(false);
  vi.spyOn(replica, "readable").mockImplementation(() => turn());
  seen.mostInTurn = 0;
  await Promise.all([follower, other].map((node) => burst(node, 1_000, PATIENT)));
  // On busy cores a slice grows to the limit, and its last message overruns it.
  expect(seen.mostInTurn).toBeLessThan(1.5 * BURST_MS_MAX);
});

it("a query is shed if the queue exceeds its timeout, and aborted queries do not run", async () => {
  const { leader, seen } = await filled();
  const caller = new AbortController();
  const first = burst(leader, 20_000, { signal: caller.signal });
  await eventually("a drain rate estimate", () => seen.slowRuns > 2_000);
  expect(await burst(leader, 1)).toEqual(["OVERLOADED"]);
  const patient = burst(leader, 1, { ...PATIENT, retry: 100 });
  const runs = seen.slowRuns;
  caller.abort();
  expect([await first, await patient, seen.slowRuns]).toEqual([[1, "ABORTED"], [1], runs + 1]);
  expect(coreOf(leader).reads.inFlight).toBe(0);
});

it("a queued query keeps a copy of its argument", async () => {
  const { leader, seen } = await filled();
  const argument = [3];
  const asked = [burst(leader, 500), leader.kv.query("kv", 0, argument)];
  argument[0] = 100;
  await Promise.all(asked);
  expect(seen.slowRuns).toBe(503);
});

it.each(["leader", "shard"])("queued queries follow their keys to another %s", async (place) => {
  const { leader, follower, seen } = await filled();
  const { admin } = follower.fleet;
  await follower.kv.setKeyspacePolicy("kv", { maxShards: 2 });
  const caller = new AbortController();
  const ahead = burst(leader, 30_000, { ...PATIENT, signal: caller.signal });
  const last = burst(leader, KEYS, PATIENT);
  const core = coreOf(follower);
  await (place === "shard"
    ? admin.split("kv_0")
    : admin.transferLeader("kv_0", core.nameOf(core.nodeId)));
  caller.abort();
  expect([await last, await ahead]).toEqual([[1], [1, "ABORTED"]]);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
});

it.each([{ isInUse: true }, { isInUse: false }])(
  "an admitted query is not shed when it is retried: %j",
  async ({ isInUse }) => {
    const { leader, group, seen } = await filled();
    const replica = coreOf(leader).host.replica(group)!;
    const canRead = vi.spyOn(replica, "canRead");
    const readable = vi.spyOn(replica, "readable").mockImplementation(() => turn());
    // Without a lease, queries bypass the cached-key fast path.
    if (!isInUse) canRead.mockReturnValue(false);
    const ends = burst(leader, 4_500, HASTY);
    await eventually("a drain rate estimate", () => seen.slowRuns > 2_000);
    canRead.mockReturnValue(false);
    readable.mockRejectedValueOnce(new Error("not confirmed"));
    expect([await ends, seen.slowRuns]).toEqual([[1], 4_500]);
  },
);

it("without a lease, a query is shed immediately or never, however slow the quorum is", async () => {
  const { leader, group, seen } = await filled();
  const replica = coreOf(leader).host.replica(group)!;
  vi.spyOn(replica, "canRead").mockReturnValue(false);
  const readable = vi.spyOn(replica, "readable").mockImplementation(() => turn());
  const caller = new AbortController();
  const once = { timeout: 30_000, retry: 0 };
  const ahead = burst(leader, 50_000, { ...PATIENT, signal: caller.signal });
  const paced = eventually("a drain rate estimate", () => seen.slowRuns > 2_000);
  readable.mockImplementationOnce(async () => void (await paced));
  const late = burst(leader, 1, once);
  await paced;
  expect(await burst(leader, 1, once)).toEqual(["OVERLOADED"]);
  caller.abort();
  expect([await ahead, await late]).toEqual([[1, "ABORTED"], [1]]);
});

it.each([
  ["CLOSED", (node: RaftKVNode) => node.close()],
  ["NO_SUCH_KEYSPACE", (node: RaftKVNode) => node.kv.deregisterKeyspace("kv")],
])("queued queries fail with %s when their node or keyspace goes away", async (code, end) => {
  const { leader } = await filled();
  const ends = burst(leader, 20_000, PATIENT);
  await end(leader);
  expect(await ends).toEqual([1, code]);
});

it("a leader that loses its quorum stops answering queued queries", async () => {
  const { leader, group, seen } = await filled();
  const replica = coreOf(leader).host.replica(group)!;
  const ends = burst(leader, 2_000, HASTY);
  await eventually("some to run", () => seen.slowRuns > 0);
  using _lease = vi.spyOn(replica, "canRead").mockReturnValue(false);
  using _round = vi.spyOn(replica, "readable").mockRejectedValue(new Error("cut off"));
  expect(await ends).toContain("NO_LEADER");
  expect(seen.slowRuns).toBeLessThan(1_000);
});

it("a single node answers all queries in the same tick", async () => {
  const { counters, seen } = await start();
  const [node] = (await startCluster(1)).nodes as [RaftKVNode];
  await node.kv.init();
  await node.kv.openKeyspace("kv", counters, null, { maxShards: 1 });
  for (let key = 0; key < KEYS; key++) await node.kv.command("kv", key, "hurry");
  await turn();
  await burst(node, 500);
  expect(seen.mostInTurn).toBe(500);
});

it("stale queries need no quorum on a leader without a lease", async () => {
  const { leader, group } = await filled();
  const { host, reads } = coreOf(leader);
  vi.spyOn(host.replica(group)!, "canRead").mockReturnValue(false);
  const { context } = reads.slow as unknown as { context: SlowQueriesContext };
  const [waits, confirms] = [vi.spyOn(reads.slow, "take"), vi.spyOn(context, "isReadable")];
  expect(await burst(leader, 500, { consistency: "stale" })).toEqual([1]);
  expect(waits).toHaveBeenCalled();
  expect(confirms.mock.calls.length).toBe(0);
});
