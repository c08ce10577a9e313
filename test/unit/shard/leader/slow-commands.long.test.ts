/** A burst of slow commands starves neither other senders nor the leader's event loop. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { cutOff } from "../../../integration/node/support/placement.ts";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";
import { HASTY, PATIENT, start } from "./slow-shard.ts";

/** Each takes a millisecond at least, so a slower machine has fewer in a turn. */
const IN_A_TURN_MAX = 400;

/** Increments new keys concurrently, and checks that each command ran once and in order. */
async function burst(
  { kv }: RaftKVNode,
  length: number,
  keys: number,
  options: object = PATIENT,
): Promise<void> {
  const calls = Array.from({ length }, (_, at) => kv.command("kv", at % keys, "add", options));
  expect(await Promise.all(calls)).toEqual(calls.map((_, at) => Math.floor(at / keys) + 1));
}

it.each([
  { from: "follower", keys: 5_000 },
  { from: "follower", keys: 1 },
  { from: "leader", keys: 5_000 },
  { from: "leader", keys: 1 },
] as const)("a burst from the $from on $keys keys does not starve another node", async (it) => {
  const { seen, other, [it.from]: node } = await start();
  const all = burst(node, 5_000, it.keys);
  await eventually("some to have run", () => seen.slowRuns > 2 * IN_A_TURN_MAX);
  expect(await other.kv.command("kv", -1, "hurry", PATIENT)).toBe(1);
  await all;
  expect(seen.slowRuns).toBeLessThan(4_000);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
});

it.each([
  { length: 6_000, keys: 6_000, options: {}, isSent: false },
  { length: 2_000, keys: 1, options: HASTY, isSent: false },
  { length: 2_000, keys: 2_000, options: HASTY, isSent: true },
])("a local burst may outlast its timeout while it makes progress: %j", async (it) => {
  const { leader } = await start();
  await leader.kv.query("kv", 0, null, PATIENT);
  using here = vi.spyOn(coreOf(leader).client.local, "command");
  if (it.isSent) here.mockReturnValue(null);
  await burst(leader, it.length, it.keys, it.options);
});

it("the rest of a burst fails once the shard stops committing", async () => {
  const { leader, follower, other, seen } = await start();
  await leader.kv.query("kv", 0, null, PATIENT);
  const calls = Array.from({ length: 20_000 }, (_, key) =>
    leader.kv.command("kv", key, "add", HASTY),
  );
  const ends = Promise.allSettled(calls);
  await eventually("their time to be over", () => seen.slowRuns > 1.5 * HASTY.timeout);
  cutOff(leader, [follower, other]);
  // Keys keep no order among one another: the last call may be among those that ran.
  const codes = (await ends).flatMap((end) => (end.status === "rejected" ? [end.reason.code] : []));
  expect(codes.length).toBeGreaterThan(calls.length / 2);
  expect(codes.filter((code) => code !== "TIMEOUT" && code !== "NO_LEADER")).toEqual([]);
});

it.each([1_000, 1])(
  "a burst on %i keys is finished although its node is closed at once",
  async (keys) => {
    const { leader } = await start();
    await leader.kv.query("kv", 0, null, PATIENT);
    await Promise.all([burst(leader, 1_000, keys), leader.close()]);
  },
);

it("commands resumed after disk reads, and bulk commands, yield to the event loop", async () => {
  const { seen, leader, counters } = await start();
  using _ = vi.spyOn(coreOf(leader).engine, "tryFindRecord").mockReturnValue(false);
  await burst(leader, 500, 500);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
  await (await leader.kv.bindKeyspace("kv", counters)).commandOnAllKeys("add", PATIENT);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
  const counts = Array.from({ length: 500 }, (_, key) => leader.kv.query("kv", key, null, PATIENT));
  expect(new Set(await Promise.all(counts))).toEqual(new Set([2]));
});

it("alarms that are due together yield to the event loop", async () => {
  const { seen, leader } = await start();
  const due = Date.now() + 500;
  await Promise.all(Array.from({ length: 1_000 }, (_, key) => leader.kv.command("kv", key, due)));
  await eventually("all alarms to fire", () => seen.slowRuns >= 1_000);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
});

it("batched remote queries yield to the event loop and run once each", async () => {
  const { seen, follower } = await start();
  await follower.kv.command("kv", 0, "hurry", PATIENT);
  const counts = Array.from({ length: 200 }, () => follower.kv.query("kv", 0, 4, PATIENT));
  expect(new Set(await Promise.all(counts))).toEqual(new Set([1]));
  expect(seen.slowRuns).toBe(800);
  expect(seen.mostInTurn).toBeLessThan(IN_A_TURN_MAX);
});

it.each(["follower", "leader"] as const)(
  "the rest of a %s's burst goes to the next leader",
  async (from) => {
    const { seen, leader, other, group, [from]: node } = await start();
    const all = burst(node, 5_000, 1_000);
    await eventually("some to have run", () => seen.slowRuns > IN_A_TURN_MAX);
    await coreOf(leader).engine.transferLeader(group, coreOf(other).nodeId);
    seen.isSlow = false;
    await all;
  },
);

it("results are delivered while local commands arrive faster than they run", async () => {
  const { seen, leader } = await start();
  await leader.kv.query("kv", 0, null, PATIENT);
  const calls: Promise<unknown>[] = [];
  let completed = 0;
  for (; seen.slowRuns < 3_000; await sleep(1)) {
    for (let left = 400; left > 0; left--)
      calls.push(leader.kv.command("kv", calls.length, "add", PATIENT).then(() => completed++));
  }
  seen.isSlow = false;
  const early = completed;
  await Promise.all(calls);
  expect(early).toBeGreaterThan(2_000);
});
