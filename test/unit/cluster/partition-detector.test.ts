/** Partial partition detection in virtual time. */
import { expect, test } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { SYSTEM_VOTERS_MAX } from "../../../ts/base/limits.ts";
import type { RpcHandler, RpcMessage } from "../../../ts/calls/rpc/node-rpc.ts";
import {
  PARTITION_AFTER_MS,
  PARTITION_POLL_MS,
  PARTITION_TTL_MS,
  PartitionDetector,
} from "../../../ts/cluster/health/partition-detector.ts";
import { Fleet } from "./placement/harness.ts";
import { Timers } from "./timers.ts";

const NODES = [1, 2, 3, 4];
const FOUND_MS = PARTITION_AFTER_MS + 2 * PARTITION_POLL_MS;

class World {
  readonly fleet: Fleet;
  readonly handlers = new Map<number, RpcHandler>();
  calls = 0;
  private time = 0;
  private isCut = (_from: number, _to: number) => false;
  private readonly timers = new Timers();
  private readonly searches: PartitionDetector[];

  constructor(nodes = NODES) {
    this.fleet = Fleet.of(...nodes);
    this.fleet.settle();
    this.searches = nodes.map((node) => this.search(node));
  }

  private search(node: number): PartitionDetector {
    const search = new PartitionDetector({
      node,
      calls: {
        handle: (_type, handler) => void this.handlers.set(node, handler),
        call: (to, message) => this.call(node, to, message),
      },
      fleet: () => this.fleet.state,
      leadsFleet: () => node === 1,
      reachable: (to) => !this.isCut(node, to),
      found: () => undefined,
      elapsed: () => this.time,
      schedule: (delay, callback) => this.timers.add(this.time + delay, callback),
    });
    search.start();
    return search;
  }

  private async call(from: number, to: number, message: RpcMessage): Promise<unknown> {
    this.calls++;
    const handler = this.handlers.get(to);
    if (handler === undefined) throw new RaftKVError("INVALID_ARGUMENT", "an unknown call");
    return handler(message, { node: from, incarnation: 1, isMember: true });
  }

  /** Advances time with these links down. Returns the partitioned nodes that each node knows of. */
  async run(time: number, isCut: (from: number, to: number) => boolean): Promise<string[]> {
    this.isCut = (from, to) => from !== to && isCut(from, to);
    for (const search of this.searches) search.changed();
    const end = this.time + time;
    for (let next = this.timers.next(end); next !== undefined; next = this.timers.next(end)) {
      this.time = next.at;
      next.callback();
      await new Promise((resolve) => setImmediate(resolve));
    }
    this.time = end;
    return this.searches.map((search) => NODES.filter((node) => search.isCut(node)).join());
  }
}

const oneWay = (from: number, to: number) => from === 2 && to === 3;
const nobody = ["", "", "", ""];

test("all nodes learn both ends of a partition, and forget them when it heals", async () => {
  const world = new World();
  expect(await world.run(PARTITION_AFTER_MS, oneWay)).toEqual(nobody);
  expect(await world.run(2 * PARTITION_POLL_MS, oneWay)).toEqual(Array(4).fill("2,3"));
  expect(await world.run(3 * PARTITION_TTL_MS, oneWay)).toEqual(Array(4).fill("2,3"));
  expect(await world.run(PARTITION_TTL_MS, () => false)).toEqual(nobody);
  world.calls = 0;
  await world.run(PARTITION_TTL_MS, () => false);
  expect(world.calls).toBe(0);
});

test("a node that is down or gradually reconnecting is not partitioned", async () => {
  const world = new World();
  const gone = (from: number, to: number) => from === 3 || to === 3;
  expect(await world.run(FOUND_MS, gone)).toEqual(nobody);
  world.fleet.send({ type: "markUnreachable", node: 3, since: 0 });
  await world.run(PARTITION_POLL_MS, gone);
  world.calls = 0;
  await world.run(PARTITION_POLL_MS, gone);
  // Only the fleet's leader probes.
  expect(world.calls).toBe(2);
  expect(await world.run(PARTITION_AFTER_MS, (from, to) => from === 1 && to === 3)).toEqual(nobody);
});

const MANY = Array.from({ length: 40 }, (_, at) => at + 1);

test("a crash causes a linear number of probes", async () => {
  const world = new World(MANY);
  await world.run(PARTITION_POLL_MS, (from, to) => from === 3 || to === 3);
  expect(world.calls).toBeLessThanOrEqual(MANY.length * (SYSTEM_VOTERS_MAX + 1));
});

test("all nodes of a large cluster learn of a partition", async () => {
  expect(await new World(MANY).run(FOUND_MS, oneWay)).toEqual(MANY.map(() => "2,3"));
});
