/**
 * Under excess load, event loop stalls and unresponsive members, calls succeed or fail with
 * `OVERLOADED`, memory stays bounded, and a brief stall causes no election.
 */
import { isDeepStrictEqual } from "node:util";
import { expect, it } from "vitest";
import { REQUESTS_IN_FLIGHT_MAX } from "../../../ts/base/limits.ts";
import { REMOTE_READS_MAX } from "../../../ts/calls/read/reads.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { type GroupInfo, leaderOf, type ProcessNode, startCounting } from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };
/** Calls must not time out, however slow the machine is. */
const PATIENT = { timeout: 120_000, retry: 0 };
const ELECTION_TIMEOUT = 500;
const TIMING = { heartbeatInterval: 100, electionTimeout: ELECTION_TIMEOUT };
/** The RSS limit with all queues and caches full. */
const MEGABYTES_MAX = 1_300;
/** An upper bound on a node's internal calls in flight. */
const OWN_CALLS_MAX = 100;

interface ProcessHealth {
  readonly megabytes: number;
  readonly unhandled: number;
}

type Outcomes = Readonly<Record<string, number>>;

async function expectHealthy(
  nodes: readonly ProcessNode[],
  megabytesMax = MEGABYTES_MAX,
): Promise<void> {
  for (const node of nodes) {
    const { megabytes, unhandled } = await node.call<ProcessHealth>("standing");
    expect(unhandled).toBe(0);
    expect(megabytes).toBeLessThan(megabytesMax);
  }
}

/** Each group's leader and term according to a node. */
async function leaders(node: ProcessNode): Promise<unknown[]> {
  const groups = await node.call<(GroupInfo & { term: number })[]>("groups");
  return groups.map(({ name, leader, term }) => ({ name, leader, term }));
}

/** Waits for leader balancing to finish and returns the leaders. */
function stableLeaders(node: ProcessNode): Promise<unknown[]> {
  return eventually("leaders that stay", async () => {
    const before = await leaders(node);
    await sleep(2_500);
    return isDeepStrictEqual(await leaders(node), before) && before;
  });
}

it("calls beyond the limits are rejected, and all others succeed", async () => {
  const nodes = await startCounting(3, ONE_SHARD, TIMING);
  const leader = await leaderOf(nodes, "counts_0");
  const follower = nodes.find((node) => node !== leader) as ProcessNode;
  const flood = (node: ProcessNode, calls: number, query: boolean) =>
    node.call<Outcomes>("flood", { keyspace: "counts", calls, query, options: PATIENT });
  expect(await flood(follower, 100_000, false)).toEqual({ ok: 100_000 });
  const more = 20_000;
  const flooded = await flood(leader, REQUESTS_IN_FLIGHT_MAX + more, false);
  // The node's internal calls count towards the limit.
  const accepted = flooded.ok ?? 0;
  expect(accepted).toBeLessThanOrEqual(REQUESTS_IN_FLIGHT_MAX);
  expect(accepted).toBeGreaterThan(REQUESTS_IN_FLIGHT_MAX - OWN_CALLS_MAX);
  expect(flooded).toEqual({
    ok: accepted,
    "OVERLOADED not applied": REQUESTS_IN_FLIGHT_MAX + more - accepted,
  });
  expect(await flood(leader, 100_000, true)).toEqual({ ok: 100_000 });
  const asked = await flood(follower, REMOTE_READS_MAX + more, true);
  const { ok = 0, "OVERLOADED not applied": refused = 0, ...others } = asked;
  expect(others).toEqual({});
  expect(ok + refused).toBe(REMOTE_READS_MAX + more);
  expect(ok).toBeGreaterThan(0);
  await expectHealthy(nodes);
  // The overload leaves no backlog.
  for (const node of nodes) expect(await flood(node, 100, false)).toEqual({ ok: 100 });
});

it("a brief event loop stall delays calls without changing leaders", async () => {
  // Long enough that scheduling delays do not trigger an election.
  const electionTimeout = 900;
  const nodes = await startCounting(3, ONE_SHARD, { ...TIMING, electionTimeout });
  const busy = await leaderOf(nodes, "counts_0");
  const other = nodes.find((node) => node !== busy) as ProcessNode;
  const add = () => other.call<number>("kv.command", "counts", "key-0", { ballast: "" }, PATIENT);
  expect(await add()).toBe(1);
  const before = await stableLeaders(other);
  // A stall of 1.5 s would trigger a leadership transfer.
  await busy.call("block", electionTimeout + 100);
  const stale = { ...PATIENT, consistency: "stale" };
  expect(await other.call<number>("kv.query", "counts", "key-0", "get", stale)).toBe(1);
  expect(await Promise.all([add(), add(), add()])).toEqual([2, 3, 4]);
  expect(await other.call<number>("kv.query", "counts", "key-0", "get", PATIENT)).toBe(4);
  expect(await leaders(other)).toEqual(before);
  expect(await leaders(busy)).toEqual(before);
  expect(await busy.call("kv.query", "counts", "key-0", "get", PATIENT)).toBe(4);
  await expectHealthy(nodes);
});

it("an unresponsive member costs its peers a bounded amount of memory", async () => {
  const nodes = await startCounting(3, ONE_SHARD, { ...TIMING, durability: "buffered" });
  const leader = await leaderOf(nodes, "counts_0");
  const dead = nodes.find((node) => node !== leader) as ProcessNode;
  dead.signal("SIGSTOP");
  const bytes = 64 * 1024;
  const pour = { keyspace: "counts", commands: 8_000, bytes, options: PATIENT };
  // The paused member's backlog must stay on disk rather than in memory.
  const megabytesMax = (pour.commands * bytes) / 2 ** 20;
  await leader.call("pour", pour);
  await expectHealthy(
    nodes.filter((node) => node !== dead),
    megabytesMax,
  );
  dead.signal("SIGCONT");
  await eventually(
    "the member to have caught up",
    async () => {
      const [its, own] = await Promise.all(
        [dead, leader].map((node) => node.call<(GroupInfo & { lastIndex: number })[]>("groups")),
      );
      const last = (groups: typeof its) =>
        groups?.find(({ name }) => name === "counts_0")?.lastIndex;
      return last(its) === last(own);
    },
    60_000,
  );
  await expectHealthy(nodes, megabytesMax);
});
