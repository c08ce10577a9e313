/** Follower changes are reported once, after they commit. */
import { expect, test } from "vitest";
import { FollowerTracker } from "../../../ts/cluster/groups/follower-tracker.ts";
import type { GroupStatus } from "../../../ts/replica/addon/engine.ts";

const LEADER = 1;
const NONE = { added: [], removed: [] };

/** `matching` holds each member's match index. As in the engine, the leader has none. */
function status(
  voterSets: number[][],
  lastIndex: number,
  matching: Readonly<Record<number, number>>,
): GroupStatus {
  const nodes = [...new Set([LEADER, ...voterSets.flat(), ...Object.keys(matching).map(Number)])];
  return {
    ...{ role: "leader", term: 3, leader: LEADER, lastIndex, lastTerm: 3, bound: true, voterSets },
    changing: voterSets.length > 1,
    members: nodes.map((node) => ({
      ...{ node, address: `host:${node}`, matching: matching[node] ?? null, caughtUp: true },
      voter: voterSets.flat().includes(node),
    })),
  };
}

test("reports the initial followers only for a new group", () => {
  const found = status([[1, 2, 3]], 5, { 2: 5, 3: 5 });
  expect(new FollowerTracker(LEADER, true).changes(found)).toEqual({ added: [2, 3], removed: [] });
  const older = new FollowerTracker(LEADER, false);
  expect(older.changes(found)).toEqual(NONE);
  expect(older.changes(status([[1, 2]], 6, { 2: 6 }))).toEqual({ added: [], removed: [3] });
  expect(older.changes(status([[1, 2]], 7, { 2: 7 }))).toEqual(NONE);
});

test("learners are not followers", () => {
  const followers = new FollowerTracker(LEADER, true);
  expect(followers.changes(status([[1]], 5, { 2: 5 }))).toEqual(NONE);
  expect(followers.changes(status([[1, 2]], 6, { 2: 6 }))).toEqual({ added: [2], removed: [] });
});

test("reports a previous leader's unfinished change when it completes", () => {
  const followers = new FollowerTracker(LEADER, false);
  const half = [
    [1, 2, 3],
    [1, 2, 4],
  ];
  expect(followers.changes(status(half, 5, { 2: 5, 3: 5, 4: 5 }))).toEqual(NONE);
  const done = status([[1, 2, 4]], 6, { 2: 6, 4: 6 });
  expect(followers.changes(done)).toEqual({ added: [4], removed: [3] });
});

test("reports a change once a quorum reaches the index at which it was seen", () => {
  const followers = new FollowerTracker(LEADER, false);
  followers.changes(status([[1]], 5, {}));
  const voters = [[1, 2, 3]];
  expect(followers.changes(status(voters, 7, { 2: 6 }))).toBeNull();
  // The log keeps growing.
  expect(followers.changes(status(voters, 90, { 2: 6, 3: 5 }))).toBeNull();
  expect(followers.changes(status(voters, 100, { 2: 7, 3: 5 }))).toEqual({
    added: [2, 3],
    removed: [],
  });
});

test("never reports a reverted change", () => {
  const followers = new FollowerTracker(LEADER, false);
  followers.changes(status([[1, 2, 3]], 5, { 2: 5, 3: 5 }));
  expect(followers.changes(status([[1, 2, 4]], 6, { 2: 5, 4: 0 }))).toBeNull();
  expect(followers.changes(status([[1, 2, 3]], 6, { 2: 6, 3: 6 }))).toEqual(NONE);
});
