/** Leader offload from nodes that stall or restart repeatedly, in virtual time. */
import { expect, test } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import type { RpcHandler, RpcMessage } from "../../../ts/calls/rpc/node-rpc.ts";
import {
  IDLE_AFTER_MS,
  LeaderOffload,
  RESTART_WINDOW_MS,
  RESTARTS_PROBATION_MS,
  STALL_WINDOW_MS,
} from "../../../ts/cluster/health/leader-offload.ts";
import type { FleetNode, FleetState } from "../../../ts/cluster/placement/state.ts";
import { Fleet } from "./placement/harness.ts";
import { VirtualClock } from "./timers.ts";

const NODES = [1, 2, 3];
const STEP_MS = 50;

class World {
  /** By node and type. */
  readonly handlers = new Map<string, RpcHandler>();
  readonly begun: number[] = [];
  /** Nodes whose stalls are caused entirely by serving groups. */
  readonly serving = new Set<number>();
  calls = 0;
  timers = 0;
  private readonly busy = new Map<number, number>();
  private fleet: FleetState;
  private readonly clock = new VirtualClock();
  /** Callbacks that are queued on stalled nodes. */
  private readonly held = new Map<number, (() => void)[]>();
  private readonly reliefs: Map<number, LeaderOffload>;

  /** Until the fleet is balanced, only the first node is a voter. */
  constructor({ isBalanced = true } = {}) {
    const fleet = Fleet.of(...NODES);
    if (isBalanced) fleet.settle();
    this.fleet = fleet.state;
    this.reliefs = new Map(NODES.map((node) => [node, this.start(node)]));
  }

  of(node: number): LeaderOffload {
    return this.reliefs.get(node) as LeaderOffload;
  }

  restart(node: number): void {
    this.of(node).stop();
    const before = this.fleet.nodes.get(node) as FleetNode;
    const after = { ...before, incarnation: before.incarnation + 1 };
    this.fleet = { ...this.fleet, nodes: new Map(this.fleet.nodes).set(node, after) };
    this.reliefs.set(node, this.start(node));
    for (const relief of this.reliefs.values()) relief.fleetChanged();
  }

  async pass(time: number): Promise<void> {
    for (let left = time; left > 0; left -= STEP_MS) {
      this.clock.advance(STEP_MS);
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Alternately stalls and runs nodes. */
  async stall(nodes: number[], time: number, pause = 1_000, times = 1): Promise<void> {
    for (let turn = 0; turn < times; turn++) {
      for (const node of nodes) this.held.set(node, []);
      await this.pass(time);
      for (const node of nodes) this.busy.set(node, (this.busy.get(node) ?? 0) + time);
      const waiting = [...this.held.values()].flat();
      this.held.clear();
      for (const callback of waiting) callback();
      await this.pass(pause);
    }
  }

  /** Which node relieves which. Both sides must agree. */
  get pairs(): string[] {
    return NODES.flatMap((node) =>
      NODES.filter((transferee) => transferee !== node).flatMap((transferee) => {
        const does = this.of(transferee).relieves(transferee, node);
        expect(this.of(node).relieves(transferee, node)).toBe(does);
        return does ? `${transferee} for ${node}` : [];
      }),
    );
  }

  private start(node: number): LeaderOffload {
    const relief = new LeaderOffload({
      node,
      calls: {
        handle: (type, handler) => void this.handlers.set(`${node} ${type}`, handler),
        call: (to, message) => this.call(node, to, message),
      },
      fleet: () => this.fleet,
      changed: () => undefined,
      warn: () => this.begun.push(node),
      served: () => (this.serving.has(node) ? this.clock.now : 0),
      busy: () => this.busy.get(node) ?? 0,
      elapsed: () => this.clock.now,
      schedule: (delay, callback) => {
        this.timers++;
        return this.clock.schedule(delay, () => this.held.get(node)?.push(callback) ?? callback());
      },
    });
    relief.fleetChanged();
    relief.start();
    return relief;
  }

  private async call(from: number, to: number, message: RpcMessage): Promise<unknown> {
    this.calls++;
    if (this.held.has(to)) await new Promise<void>((resolve) => this.held.get(to)?.push(resolve));
    const handler = this.handlers.get(`${to} ${message.type}`);
    if (handler === undefined) throw new RaftKVError("INVALID_ARGUMENT", "an unknown call");
    const { incarnation } = this.fleet.nodes.get(from) as FleetNode;
    return handler(message, { node: from, incarnation, isMember: true });
  }
}

const BOTH = ["2 for 1", "3 for 1"];

async function withFirstRelieved(): Promise<World> {
  const world = new World();
  await world.stall([1], 2_000, 1_000, 2);
  expect(world.pairs).toEqual(BOTH);
  return world;
}

test.each([
  [2_000, 58_000, 2],
  [400, 500, 10],
])("a node is relieved during stalls of %i ms, %i ms apart", async (...stalls) => {
  const world = new World();
  for (let round = 0; round < 3; round++) {
    await world.stall([1], ...stalls);
    expect(world.pairs).toEqual(BOTH);
  }
  expect(world.begun).toEqual([1]);
  await world.pass(STALL_WINDOW_MS);
  expect(world.pairs).toEqual([]);
  world.calls = 0;
  await world.pass(10_000);
  expect(world.calls).toBe(0);
});

test.each([
  ["a single stall", 100_000, 1_000, 1],
  ["rare ones", 5_000, 61_000, 3],
  ["short ones", 150, 50, 200],
])("sends no report for %s", async (_, time, pause, times) => {
  const world = new World();
  await world.stall([1], time, pause, times);
  expect(world.calls).toBe(0);
});

test("a node that votes in no group does not report its stalls", async () => {
  const world = new World({ isBalanced: false });
  await world.stall([3], 2_000, 1_000, 3);
  expect(world.calls).toBe(0);
});

test("an idle node samples its event loop once a second", async () => {
  const world = new World();
  await world.pass(IDLE_AFTER_MS);
  world.timers = 0;
  await world.pass(10_000);
  expect(world.timers).toBe(10 * NODES.length);
});

test.each([
  [1_500, 30_000, 2],
  [400, 600, 12],
])("an idle node notices stalls of %i ms, %i ms apart", async (time, pause, times) => {
  const world = new World();
  // The shorter stalls all fall between two samples of an idle node.
  await world.pass(2 * IDLE_AFTER_MS + 100);
  await world.stall([1], time, pause, times);
  expect(world.pairs).toEqual(BOTH);
});

test("no node is relieved if all stall, together or in turn", async () => {
  const [together, inTurn] = [new World(), new World()];
  await together.stall(NODES, 2_000, 1_000, 4);
  for (const node of [...NODES, ...NODES, ...NODES]) await inTurn.stall([node], 2_000);
  expect([together.begun, inTurn.begun]).toEqual([[], []]);
});

test("a node accounts for its own stall before answering a report", async () => {
  const world = new World();
  await world.stall([1], 2_000);
  await world.stall(NODES, 2_000);
  expect(world.begun).toEqual([]);
});

test("a node whose stalls come from leading neither is relieved nor relieves", async () => {
  const world = new World();
  world.serving.add(2);
  await world.stall([1, 2], 2_000, 1_000, 4);
  expect(world.pairs).toEqual(["3 for 1"]);
});

test("a new node relieves only for stalls that began after its start", async () => {
  const world = await withFirstRelieved();
  world.restart(3);
  await world.pass(5_000);
  expect(world.pairs).toEqual(["2 for 1"]);
  expect(NODES.map((node) => world.of(node).warnings().length)).toEqual([1, 1, 1]);
  await world.stall([1], 2_000, 3_000, 2);
  expect(world.pairs).toEqual(BOTH);
});

test("a relieving node continues after one stall of its own, but not after many", async () => {
  const world = await withFirstRelieved();
  await world.stall([2], 2_000, 3_000);
  expect(world.pairs).toEqual(BOTH);
  await world.stall([2], 2_000, 100);
  expect(world.pairs).toEqual(["3 for 1", "3 for 2"]);
});

test("does not rely on a node of an older release", async () => {
  const world = new World();
  expect(world.handlers.delete("2 relief.tell")).toBe(true);
  await world.stall([1], 2_000, 1_000, 2);
  expect(world.pairs).toEqual(["3 for 1"]);
});

test.each([
  ["a restart", (world: World) => world.restart(1)],
  ["a pardon", (world: World) => world.of(3).pardon(1)],
])("after %s, only new stalls count", async (_, forget) => {
  const world = await withFirstRelieved();
  forget(world);
  await world.stall([1], 2_000);
  expect(world.pairs).toEqual([]);
  expect(NODES.flatMap((node) => world.of(node).warnings())).toEqual([]);
  await world.stall([1], 2_000);
  expect(world.pairs).toEqual(BOTH);
});

test("a crash-looping node is relieved until it stays up or its history is cleared", async () => {
  const world = new World();
  const isRelieved = () => world.of(2).relieves(2, 1);
  const afterRestart = () => {
    world.restart(1);
    return isRelieved();
  };
  afterRestart();
  await world.pass(RESTART_WINDOW_MS);
  expect([afterRestart(), afterRestart(), afterRestart()]).toEqual([false, false, true]);
  expect(world.of(3).warnings()).toEqual([expect.stringContaining("restarts repeatedly")]);
  await world.pass(RESTARTS_PROBATION_MS);
  expect([isRelieved(), afterRestart()]).toEqual([false, true]);
  world.of(1).pardon(1);
  expect([isRelieved(), afterRestart()]).toEqual([false, false]);
});

test("a crash-looping node transfers leadership only to nodes that will keep it", async () => {
  const world = new World();
  for (const _ of [1, 2, 3]) world.restart(1);
  await world.pass(10_000);
  expect(world.pairs).toEqual(BOTH);
  expect(world.of(1).warnings()).toEqual([expect.stringContaining("restarts repeatedly")]);
  world.restart(3);
  expect(world.pairs).toEqual(["2 for 1"]);
  await world.pass(RESTARTS_PROBATION_MS - 10_000);
  expect(world.pairs).toEqual([]);
  world.restart(1);
  await world.pass(10_000);
  expect(world.pairs).toEqual(["2 for 1"]);
  world.of(3).pardon(1);
  expect(world.pairs).toEqual([]);
});

test("only one pardon per node is in flight", async () => {
  const world = new World();
  for (const calls of [2, 4]) {
    for (let times = 0; times < 100; times++) world.of(2).pardon(1);
    await world.pass(STEP_MS);
    expect(world.calls).toBe(calls);
  }
});
