/** The startup grace period for new groups. */
import { expect, test } from "vitest";
import { ARRIVAL_MS_MAX } from "../../../ts/base/limits.ts";
import {
  ARRIVAL_QUIET_MS,
  StartupGrace,
} from "../../../ts/cluster/reconfiguration/startup-grace.ts";
import { Fleet } from "./placement/harness.ts";

const STEP = ARRIVAL_QUIET_MS / 2;

class World {
  readonly fleet = Fleet.of(1);
  readonly arrivals: StartupGrace;
  private time = 0;

  constructor(seeds: number) {
    this.arrivals = new StartupGrace(
      1,
      () => seeds,
      () => this.time,
    );
    this.pass(0);
  }

  /** Advances time, then applies a fleet change. */
  pass(time: number, change: () => void = () => undefined): void {
    this.time += time;
    const { groups } = this.fleet.state;
    change();
    this.arrivals.fleetChanged(this.fleet.state, this.fleet.state.groups.changesSince(groups));
  }

  get isExpecting(): boolean {
    return this.arrivals.expected("code") > 0;
  }
}

test("a single node does not wait", () => {
  for (const seeds of [0, 1]) expect(new World(seeds).isExpecting).toBe(false);
});

test("waits for the other nodes, then for their modules", () => {
  const world = new World(3);
  expect(world.isExpecting).toBe(true);
  world.pass(STEP, () => world.fleet.join(2, []));
  world.pass(STEP, () => world.fleet.join(3, ["code"]));
  expect(world.isExpecting).toBe(true);
  world.pass(STEP, () => world.fleet.send({ type: "bindModules", node: 2, modules: ["code"] }));
  expect(world.isExpecting).toBe(false);
});

test("waits only for nodes if replicas need no module", () => {
  const world = new World(2);
  expect(world.arrivals.expected(null)).toBeGreaterThan(0);
  world.pass(STEP, () => world.fleet.join(2, []));
  expect([world.arrivals.expected(null), world.isExpecting]).toEqual([0, true]);
});

test("stops waiting after a period without activity", () => {
  const world = new World(3);
  world.pass(STEP, () => world.fleet.join(2, []));
  world.pass(ARRIVAL_QUIET_MS - 1);
  expect(world.isExpecting).toBe(true);
  world.pass(1);
  expect(world.isExpecting).toBe(false);
  // Binding a module later does not count as startup.
  world.pass(ARRIVAL_MS_MAX, () =>
    world.fleet.send({ type: "bindModules", node: 2, modules: ["other"] }),
  );
  expect(world.isExpecting).toBe(false);
  world.pass(0, () => world.fleet.join(2, [], 2));
  expect(world.isExpecting).toBe(true);
});

test("bounds the wait for a node that keeps binding other modules", () => {
  const world = new World(1);
  world.pass(0, () => world.fleet.join(2, []));
  let waited = 0;
  for (; world.isExpecting; waited += STEP) {
    const modules = [`other ${waited}`];
    world.pass(STEP, () => world.fleet.send({ type: "bindModules", node: 2, modules }));
  }
  expect(waited).toBe(ARRIVAL_MS_MAX);
});
