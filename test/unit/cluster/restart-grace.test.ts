/** The rebalancing grace period after a node restarts. */
import { expect, test } from "vitest";
import { RETURN_LEADERLESS_MS, RestartGrace } from "../../../ts/cluster/health/restart-grace.ts";
import { nextTargets } from "../../../ts/cluster/placement/targets.ts";
import { Fleet } from "./placement/harness.ts";

const GRACE_MS = 60_000;
const LIMIT = 32;

/** Five nodes with twenty balanced shards. */
function settled() {
  const fleet = Fleet.of(1, 2, 3, 4, 5);
  const add = (name: string, replicas = 3) => {
    const settings = { kept: {} };
    fleet.send({ type: "addGroup", name, replicas, module: "m", settings, token: name });
  };
  for (let at = 0; at < 20; at++) add(`g${at}`);
  fleet.settle();
  const returns = new RestartGrace(GRACE_MS);
  returns.follow(fleet.state, 0);
  const restart = (node: number, incarnation = 2) => {
    fleet.join(node, [], incarnation, "z", { keepsShards: true });
    returns.follow(fleet.state, 0);
  };
  const movable = (now: number) => returns.movable(fleet.state, LIMIT, now);
  return { fleet, add, restart, movable };
}

test("groups stay until the grace period ends", () => {
  const { restart, movable } = settled();
  restart(2);
  expect([0, GRACE_MS - 1, GRACE_MS].map(movable)).toEqual([0, 0, LIMIT]);
});

test("a leader of the fleet that has not seen the restart waits as well", () => {
  const { fleet, restart } = settled();
  restart(2);
  const late = new RestartGrace(GRACE_MS);
  late.follow(fleet.state, 0);
  expect(late.movable(fleet.state, LIMIT, 0)).toBe(0);
});

test("a module that was never rebound gets no new grace period at the next restart", () => {
  const { restart, movable } = settled();
  restart(2);
  restart(2, 3);
  expect(movable(0)).toBe(LIMIT);
});

test("only a drained node's groups move during the grace period", () => {
  const { fleet, restart, movable } = settled();
  restart(2);
  fleet.send({ type: "drainNode", node: 3, drained: true });
  const held = fleet.state.groups.values().filter(({ members }) => members.includes(3));
  const moved = nextTargets(fleet.state, movable(0));
  expect(moved.map(({ id }) => id)).toEqual(held.map(({ id }) => id));
});

test("a single-voter group grows immediately", () => {
  const { fleet, add, restart, movable } = settled();
  add("alone", 1);
  fleet.confirmAll();
  restart(2);
  fleet.send({ type: "setGroupOptions", groups: [fleet.group("alone").id], replicas: 3 });
  expect(movable(0)).toBe(LIMIT);
});

test("a group that only other nodes could lead waits for a moment", () => {
  const { fleet, restart, movable } = settled();
  for (const node of fleet.group("g9").members) restart(node);
  expect([0, RETURN_LEADERLESS_MS - 1, RETURN_LEADERLESS_MS].map(movable)).toEqual([0, 0, LIMIT]);
});
