/**
 * More calls than there is room for, event loops that stand still, members that answer nobody: calls
 * succeed or say `OVERLOADED`, memory stays bounded, and no leader is lost by a program that is busy for
 * a moment.
 */
import { isDeepStrictEqual } from "node:util";
import { expect, it } from "vitest";
import { REMOTE_READS_MAX, REQUESTS_IN_FLIGHT_MAX } from "../../ts/limits.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import {
  type GroupStanding,
  leaderOf,
  type ProcessNode,
  startCounting,
} from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };
/** Calls are not to end by their time limits, however slow the machine is. */
const PATIENT = { timeout: 120_000, retry: 0 };
const ELECTION_TIMEOUT = 500;
const TIMING = { heartbeatInterval: 100, electionTimeout: ELECTION_TIMEOUT };
/** What a process may take at most, with all that its calls, queues and caches may hold. */
const MEGABYTES_MAX = 1_300;
/** Calls that a node may have under way by itself. */
const OWN_CALLS_MAX = 100;

interface Standing {
  readonly megabytes: number;
  readonly unhandled: number;
}

type Outcomes = Readonly<Record<string, number>>;

async function expectSound(
  nodes: readonly ProcessNode[],
  megabytesMax = MEGABYTES_MAX,
): Promise<void> {
  for (const node of nodes) {
    const { megabytes, unhandled } = await node.call<Standing>("standing");
    expect(unhandled).toBe(0);
    expect(megabytes).toBeLessThan(megabytesMax);
  }
}

/** Who leads each group, and in which term, as a node's engine knows. */
async function leaders(node: ProcessNode): Promise<unknown[]> {
  const groups = await node.call<(GroupStanding & { term: number })[]>("groups");
  return groups.map(({ name, leader, term }) => ({ name, leader, term }));
}

/** The same once they stay: some seconds after the nodes came, groups get the leaders that suit them. */
function leadersAtRest(node: ProcessNode): Promise<unknown[]> {
  return eventually("leaders that stay", async () => {
    const before = await leaders(node);
    await sleep(2_500);
    return isDeepStrictEqual(await leaders(node), before) && before;
  });
}

it("calls beyond the limits are refused at once, and all others succeed", async () => {
  const nodes = await startCounting(3, ONE_SHARD, TIMING);
  const leader = await leaderOf(nodes, "counts_0");
  const follower = nodes.find((node) => node !== leader) as ProcessNode;
  const flood = (node: ProcessNode, calls: number, query: boolean) =>
    node.call<Outcomes>("flood", { keyspace: "counts", calls, query, options: PATIENT });
  expect(await flood(follower, 100_000, false)).toEqual({ ok: 100_000 });
  const more = 20_000;
  const flooded = await flood(leader, REQUESTS_IN_FLIGHT_MAX + more, false);
  // The node has a few calls of its own among them.
  const room = flooded.ok ?? 0;
  expect(room).toBeLessThanOrEqual(REQUESTS_IN_FLIGHT_MAX);
  expect(room).toBeGreaterThan(REQUESTS_IN_FLIGHT_MAX - OWN_CALLS_MAX);
  expect(flooded).toEqual({
    ok: room,
    "OVERLOADED not applied": REQUESTS_IN_FLIGHT_MAX + more - room,
  });
  expect(await flood(leader, 100_000, true)).toEqual({ ok: 100_000 });
  const asked = await flood(follower, REMOTE_READS_MAX + more, true);
  const { ok = 0, "OVERLOADED not applied": refused = 0, ...others } = asked;
  expect(others).toEqual({});
  expect(ok + refused).toBe(REMOTE_READS_MAX + more);
  expect(ok).toBeGreaterThan(0);
  await expectSound(nodes);
  // Nothing of it is left that would keep calls waiting.
  for (const node of nodes) expect(await flood(node, 100, false)).toEqual({ ok: 100 });
});

it("an event loop that stands still for a moment loses no leader, and calls wait for it", async () => {
  // As long as the machine may keep an engine waiting without costing it its lead.
  const electionTimeout = 900;
  const nodes = await startCounting(3, ONE_SHARD, { ...TIMING, electionTimeout });
  const busy = await leaderOf(nodes, "counts_0");
  const other = nodes.find((node) => node !== busy) as ProcessNode;
  const add = () => other.call<number>("kv.command", "counts", "key-0", { ballast: "" }, PATIENT);
  expect(await add()).toBe(1);
  const before = await leadersAtRest(other);
  // After a second and a half it would hand leadership over by itself.
  await busy.call("block", electionTimeout + 100);
  const stale = { ...PATIENT, consistency: "stale" };
  expect(await other.call<number>("kv.query", "counts", "key-0", "get", stale)).toBe(1);
  expect(await Promise.all([add(), add(), add()])).toEqual([2, 3, 4]);
  expect(await other.call<number>("kv.query", "counts", "key-0", "get", PATIENT)).toBe(4);
  expect(await leaders(other)).toEqual(before);
  expect(await leaders(busy)).toEqual(before);
  expect(await busy.call("kv.query", "counts", "key-0", "get", PATIENT)).toBe(4);
  await expectSound(nodes);
});

it("a member that answers nobody costs the others a bounded amount of memory", async () => {
  const nodes = await startCounting(3, ONE_SHARD, { ...TIMING, durability: "buffered" });
  const leader = await leaderOf(nodes, "counts_0");
  const dead = nodes.find((node) => node !== leader) as ProcessNode;
  dead.signal("SIGSTOP");
  const bytes = 64 * 1024;
  const pour = { keyspace: "counts", commands: 8_000, bytes, options: PATIENT };
  // Less than what the member that is dead has not got yet: that stays on the disks.
  const megabytesMax = (pour.commands * bytes) / 2 ** 20;
  await leader.call("pour", pour);
  await expectSound(
    nodes.filter((node) => node !== dead),
    megabytesMax,
  );
  dead.signal("SIGCONT");
  await eventually(
    "the member to have caught up",
    async () => {
      const [its, own] = await Promise.all(
        [dead, leader].map((node) =>
          node.call<(GroupStanding & { lastIndex: number })[]>("groups"),
        ),
      );
      const last = (groups: typeof its) =>
        groups?.find(({ name }) => name === "counts_0")?.lastIndex;
      return last(its) === last(own);
    },
    60_000,
  );
  await expectSound(nodes, megabytesMax);
});
