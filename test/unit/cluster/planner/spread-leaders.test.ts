/** Leader spreading evens out each keyspace's leaders in few moves. */
import { expect, test } from "vitest";
import { spreadingRound } from "../../../../ts/cluster/planner/spread-leaders.ts";
import { Fleet } from "../placement/harness.ts";

function fleetWith(nodes: number, shards: number): Fleet {
  const fleet = Fleet.of(...Array.from({ length: nodes }, (_, at) => at + 1));
  fleet.addShards(shards);
  fleet.settle();
  return fleet;
}

/** Spreads until convergence, and returns the number of moves. */
function spread(fleet: Fleet): number {
  for (let count = 0; count < 1_000;) {
    fleet.settle();
    const moves = spreadingRound(fleet.state);
    if (moves.length === 0) return count;
    for (const move of moves) expect(fleet.send(move)).toEqual({ ok: true });
    count += moves.length;
  }
  throw new Error("the moves do not end");
}

const gap = (fleet: Fleet) => Math.max(...fleet.leads()) - Math.min(...fleet.leads());

test.each([
  [2, 1],
  [3, 1],
  [5, 2],
  [9, 2],
])("%i nodes differ by %i at most, and no replica moves", (nodes, most) => {
  for (let shards = 1; shards <= 64; shards++) {
    const fleet = fleetWith(nodes, shards);
    const voters = () => fleet.state.groups.values().map(({ members }) => new Set(members));
    const before = voters();
    expect(spread(fleet)).toBeLessThan(shards);
    expect(gap(fleet), `${shards} shards`).toBeLessThanOrEqual(most);
    expect(voters()).toEqual(before);
  }
});

test("leaves keyspaces with the automatic policy alone", () => {
  const fleet = fleetWith(3, 6);
  fleet.preferLeaderOfAll(1, { spreads: true });
  fleet.settle();
  expect(spreadingRound(fleet.state, (keyspace) => keyspace === "k")).toEqual([]);
  expect(spreadingRound(fleet.state, (keyspace) => keyspace === "other")).toHaveLength(4);
});

test("revises automatic choices when a node joins", () => {
  const fleet = fleetWith(2, 6);
  fleet.preferLeaderOfAll(1, { spreads: true });
  fleet.join(3);
  spread(fleet);
  expect(fleet.leads()).toEqual([2, 2, 2]);
});

test("keeps an operator's choices, even if they repeat automatic ones", () => {
  const fleet = fleetWith(3, 6);
  fleet.preferLeaderOfAll(1, { spreads: true });
  fleet.preferLeaderOfAll(1);
  expect(spread(fleet)).toBe(0);
});

test("an unreachable node keeps its share, and one without the module loses it", () => {
  const fleet = fleetWith(3, 6);
  fleet.preferLeaderOfAll(1, { spreads: true });
  fleet.send({ type: "markUnreachable", node: 3, since: 1 });
  spread(fleet);
  expect(fleet.leads()).toEqual([3, 3, 0]);
  fleet.send({ type: "markReachable", node: 3, now: 2 });
  fleet.send({ type: "markUnreachable", node: 1, since: 3 });
  spread(fleet);
  expect(fleet.leads()).toEqual([3, 2, 1]);
  fleet.join(1, [], 2);
  spread(fleet);
  expect(fleet.leads()).toEqual([0, 3, 3]);
});

test("ignores consensus groups", () => {
  const fleet = Fleet.of(1, 2, 3);
  for (let at = 0; at < 50; at++) fleet.add(`g${at}`, `t${at}`);
  expect(spread(fleet)).toBe(0);
});
