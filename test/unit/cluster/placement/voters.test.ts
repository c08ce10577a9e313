import { describe, expect, test } from "vitest";
import type { JoiningNode } from "../../../../ts/cluster/placement/commands.ts";
import { isOnProbation } from "../../../../ts/cluster/placement/safety.ts";
import { spreadingRound } from "../../../../ts/cluster/planner/spread-leaders.ts";
import { Fleet } from "./harness.ts";

type Traits = Partial<JoiningNode>;

const OLD = { keepsShards: true, keepsInMemory: true } as const;
const DISK = { ...OLD, placesSafely: true } as const;
const MEMORY = { ...DISK, inMemory: true } as const;
const NEWCOMER = { ...DISK, probationPeriod: 1_000 } as const;

function join(fleet: Fleet, traits: Traits, ...ids: number[]): void {
  for (const id of ids) fleet.join(id, ["m"], 1, `zone ${id % 3}`, traits);
  fleet.settle(99);
}

function addShards(fleet: Fleet, own: { durability?: "memory" } = {}): void {
  const shard = { replicas: 3, module: "m", settings: { keyspace: "k", kept: {} }, ...own };
  for (let count = 0; count < 24; count++) {
    const name = `k_${fleet.state.nextGroup}`;
    fleet.send({ type: "addGroup", name, token: name, ...shard });
  }
}

function cluster(traits: Traits = DISK, ids = [1, 2, 3]): Fleet {
  const fleet = new Fleet();
  fleet.send({ type: "foundCluster", clusterId: "c", founder: 1 });
  join(fleet, traits, ...ids);
  addShards(fleet);
  fleet.settle(99);
  return fleet;
}

/** The nodes that vote in any group. */
function voters({ state }: Fleet): number[] {
  return [...new Set(state.groups.values().flatMap(({ members }) => members))].sort();
}

function fail(fleet: Fleet, node: number): void {
  fleet.send({ type: "markUnreachable", node, since: 0 });
}

function purge(fleet: Fleet, node: number): void {
  fail(fleet, node);
  fleet.send({ type: "purgeNode", node, window: 0, now: 1 });
}

describe("diskless nodes", () => {
  test("follow system groups, and vote only in in-memory groups", () => {
    const fleet = cluster();
    join(fleet, MEMORY, 4, 5, 6);
    addShards(fleet);
    expect(voters(fleet)).toEqual([1, 2, 3]);
    expect(fleet.own.learners).toEqual([4, 5, 6]);
    addShards(fleet, { durability: "memory" });
    expect(voters(fleet)).toEqual([1, 2, 3, 4, 5, 6]);
  });

  test("do not replace nodes with disks, even when all of those leave", () => {
    const fleet = cluster();
    join(fleet, MEMORY, 4, 5, 6);
    for (const node of [1, 2, 3]) {
      fleet.send({ type: "leaveNode", node, now: 1 });
      fleet.settle(99);
    }
    expect(voters(fleet)).toEqual([3]);
  });

  test("lose the votes that an older release gave them once the last node is upgraded", () => {
    const fleet = cluster(OLD);
    join(fleet, MEMORY, 4, 5, 6);
    join(fleet, { ...DISK, incarnation: 2 }, 1, 2);
    expect(voters(fleet)).toEqual([1, 2, 3, 4, 5, 6]);
    join(fleet, { ...DISK, incarnation: 2 }, 3);
    expect(voters(fleet)).toEqual([1, 2, 3]);
  });

  test("keep an in-memory cluster when one node with a disk joins, and hand it to several", () => {
    const fleet = cluster(MEMORY);
    join(fleet, MEMORY, 4);
    join(fleet, DISK, 5);
    expect(voters(fleet)).toEqual([1, 2, 3, 4, 5]);
    join(fleet, DISK, 6, 7);
    expect(voters(fleet)).toEqual([5, 6, 7]);
  });
});

describe("an unreachable voter", () => {
  test("causes no move by itself", () => {
    const fleet = cluster(DISK, [1, 2, 3, 4, 5, 6]);
    fail(fleet, 4);
    expect(fleet.settle()).toBe(0);
  });

  test("is replaced before a newcomer displaces a live voter", () => {
    const fleet = cluster();
    for (const node of [4, 5, 6, 7]) {
      join(fleet, DISK, node);
      expect(voters(fleet)).toContain(node);
      fail(fleet, node);
      for (const { members } of fleet.state.groups.values()) {
        expect(members.filter((id) => id > 3).length).toBeLessThanOrEqual(1);
      }
    }
  });
});

describe("probation", () => {
  test("does not apply to founding nodes", () => {
    expect(voters(cluster(NEWCOMER, [1, 2, 3, 4, 5]))).toEqual([1, 2, 3, 4, 5]);
    const grown = cluster(NEWCOMER, [1]);
    join(grown, NEWCOMER, 2, 3);
    expect(grown.leads()).not.toContain(0);
  });

  test("keeps old and new groups off a node until it ends, across restarts", () => {
    const fleet = cluster();
    join(fleet, NEWCOMER, 4, 5);
    join(fleet, { ...NEWCOMER, incarnation: 2 }, 1, 4);
    addShards(fleet);
    expect(voters(fleet)).toEqual([1, 2, 3]);
    expect(isOnProbation(fleet.state, 1)).toBe(false);
    fleet.send({ type: "endProbation", node: 4 });
    fleet.settle(99);
    expect(voters(fleet)).toEqual([1, 2, 3, 4]);
  });

  test.each<[string, (fleet: Fleet) => unknown]>([
    ["a purge", (fleet) => purge(fleet, 3)],
    ["a drain", (fleet) => fleet.send({ type: "drainNode", node: 3, drained: true })],
    ["a departure", (fleet) => fleet.send({ type: "leaveNode", node: 3, now: 1 })],
  ])("does not delay %s; the substitute leads nothing and is not displaced", (_, vacate) => {
    const fleet = cluster();
    vacate(fleet);
    join(fleet, NEWCOMER, 4);
    join(fleet, NEWCOMER, 5, 6);
    for (const move of spreadingRound(fleet.state)) fleet.send(move);
    expect(voters(fleet)).toEqual([1, 2, 4]);
    for (const { members } of fleet.state.groups.values()) expect(members.at(-1)).toBe(4);
  });

  test("admits one voter to lead a group whose code no established node has", () => {
    const fleet = cluster();
    join(fleet, { ...DISK, incarnation: 2, modules: [] }, 1, 2, 3);
    join(fleet, NEWCOMER, 4, 5);
    const newcomers = () => fleet.group("k_2").members.filter((id) => id > 3);
    const [leader] = fleet.group("k_2").members;
    expect(newcomers()).toEqual([leader]);
    fail(fleet, leader!);
    fleet.settle(99);
    expect(newcomers()).toEqual([leader === 4 ? 5 : 4]);
  });
});

test("an older release may join until the rules have changed a target", () => {
  expect(cluster().join(9, ["m"], 1, "z", OLD)).toEqual({ ok: true });
  const fleet = cluster();
  join(fleet, MEMORY, 4);
  addShards(fleet);
  expect(fleet.join(9, ["m"], 1, "z", OLD)).toMatchObject({ code: "CLUSTER_MISMATCH" });
});
