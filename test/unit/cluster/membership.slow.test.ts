/** The membership reconcilers of a whole cluster, in virtual time with injected failures. */
import { describe, expect, test } from "vitest";
import type { FleetGroup } from "../../../ts/cluster/placement/group.ts";
import { placeGroup } from "../../../ts/cluster/placement/placement.ts";
import {
  FLEET_GROUP,
  FLEET_NAME,
  type FleetNode,
  groupById,
  withGroup,
} from "../../../ts/cluster/placement/state.ts";
import { nextTargets } from "../../../ts/cluster/placement/targets.ts";
import { nextStep, type StepInput } from "../../../ts/cluster/reconfiguration/next-step.ts";
import { MEMBERSHIP_INTERVAL_MS } from "../../../ts/cluster/reconfiguration/reconciler.ts";
import { TRANSFEREE_BACKOFF_MS_MAX } from "../../../ts/cluster/reconfiguration/transfer-backoff.ts";
import { Fleet } from "./placement/harness.ts";
import { Simulation } from "./simulation.ts";

const ZONES = ["a", "b", "c"] as const;
const zone = (id: number) => ZONES[id % 3] as string;

function start(seed: number, nodes: number, groups: number): Simulation {
  const world = new Simulation(seed);
  world.applyCommands({ type: "foundCluster", clusterId: "c", founder: 1 });
  world.join(1, zone(1));
  world.found(world.fleet.groups.get(FLEET_NAME) as FleetGroup, 1);
  for (let id = 2; id <= nodes; id++) world.join(id, zone(id));
  for (let at = 0; at < groups; at++) {
    const name = `g${at}`;
    const group = { name, token: name, module: "m", settings: {}, replicas: 1 + (at % 5) };
    world.applyCommands({ type: "addGroup", ...group, system: at === 0 });
  }
  return world;
}

/** Balances until the cluster converges. */
async function settle(world: Simulation): Promise<void> {
  const rounds = 400;
  for (let round = 0; round < rounds; round++) {
    world.grow(10);
    await world.run(200);
    if (nextTargets(world.fleet, 1).length > 0) world.balance(8);
    else if (world.isSettled()) return;
  }
  const wrong = [...world.fleet.groups.values()].filter(
    (group) => group.confirmed !== group.version || world.rafts.get(group.id)?.leader === 0,
  );
  const rafts = wrong.map(({ id }) => world.rafts.get(id));
  throw new Error(
    `seed ${world.seed}: not settled: ${JSON.stringify(wrong)} ${JSON.stringify(rafts)}`,
  );
}

function disturb(world: Simulation): void {
  const ids = [...world.nodes.keys()];
  const dead = ids.filter((id) => !world.isAlive(id));
  const chance = world.random();
  const { time: now } = world;
  if (chance < 0.15 && dead.length < 2) {
    world.die(world.pick(ids));
  } else if (chance < 0.3 && dead.length > 0) {
    world.revive(world.pick(dead));
  } else if (chance < 0.4 && ids.length < 9) {
    const id = Math.max(...ids) + 1;
    world.join(id, zone(id));
  } else if (chance < 0.45 && ids.length > 4) {
    const isActive = (id: number) => world.fleet.nodes.get(id)?.state === "active";
    const node = world.pick(ids.filter((id) => world.isAlive(id)));
    // If all nodes left, none could take over.
    if (isActive(node) && ids.filter(isActive).length > 3) {
      world.applyCommands({ type: "leaveNode", node, now });
    }
  } else if (chance < 0.5 && dead.length > 0) {
    world.applyCommands({ type: "purgeNode", node: world.pick(dead), window: 300, now });
  } else if (chance < 0.7) {
    world.disturb(world.pick([...world.rafts.values()]));
  }
}

async function runScenario(seed: number): Promise<Simulation> {
  const world = start(seed, 3, 12);
  world.failing = 0.15;
  for (let step = 0; step < 60; step++) {
    world.grow(Math.floor(world.random() * 100));
    await world.run(world.random() * 150);
    disturb(world);
    world.balance(3);
  }
  for (const id of world.nodes.keys()) world.revive(id);
  await world.run(200);
  world.failing = 0.02;
  await settle(world);
  return world;
}

describe("membership", () => {
  const { MEMBERSHIP_SEED, MEMBERSHIP_SEEDS } = process.env;
  const first = Number(MEMBERSHIP_SEED ?? 1);
  const count = Number(MEMBERSHIP_SEEDS ?? 20);
  test(`groups reach their targets through failures, from seed ${first} on`, async () => {
    const counts = { joint: 0, transfers: 0, lost: 0, kept: 0 };
    for (let seed = first; seed < first + count; seed++) {
      const world = await runScenario(seed);
      for (const key of Object.keys(counts) as (keyof typeof counts)[]) {
        counts[key] += world.counts[key];
      }
      const active = [...world.fleet.nodes.values()].filter(({ state }) => state === "active");
      expect(active.length, `seed ${seed}`).toBe(world.fleet.nodes.size);
      for (const { id, replicas, system, members, leaving } of world.fleet.groups.values()) {
        if (system) continue;
        expect(members, `seed ${seed}`).toEqual(placeGroup(id, replicas, active));
        expect(leaving, `seed ${seed}`).toEqual([]);
      }
    }
    // The scenarios must not be vacuous.
    expect(counts.joint).toBeGreaterThan(20 * count);
    expect(counts.transfers).toBeGreaterThan(count);
    expect(counts.kept).toBeGreaterThan(0);
    expect(counts.lost).toBe(0);
  });

  test("backs off from a transferee that loses elections, until it can win", async () => {
    const world = start(7, 3, 3);
    await settle(world);
    const { id, members } = world.fleet.groups.get("g2")!;
    const [first, other] = members as [number, number];
    const raft = world.rafts.get(id)!;
    [world.loser, raft.leader, world.counts.transfers] = [first, other, 0];
    world.node(other).worker.leaderChanged(id);
    await world.run(TRANSFEREE_BACKOFF_MS_MAX);
    expect(world.counts.transfers).toBe(8);
    world.loser = 0;
    await world.run(TRANSFEREE_BACKOFF_MS_MAX);
    expect(raft.leader).toBe(first);
  });

  test("a thousand converged groups cost no engine call", async () => {
    const world = start(7, 3, 1_000);
    await settle(world);
    const { calls } = world;
    await world.run(20 * MEMBERSHIP_INTERVAL_MS);
    expect(world.calls).toBe(calls);
    // Only the changed group is checked.
    const moved = [...world.fleet.groups.values()].find(
      ({ members }) => members.length === 3,
    ) as FleetGroup;
    const transferee = moved.members[1] as number;
    const raft = world.rafts.get(moved.id) as NonNullable<ReturnType<typeof world.rafts.get>>;
    raft.leader = transferee;
    world.node(transferee).worker.leaderChanged(moved.id);
    await world.run(5_000);
    expect(raft.leader).toBe(moved.members[0]);
    expect(world.calls - calls).toBeLessThan(20);
  });
});

describe("the next step", () => {
  function input(
    voters: number[],
    learners: number[],
    change: Partial<StepInput> & { changing?: boolean; behind?: number[] } = {},
  ): StepInput {
    const { changing = false, behind = [], ...rest } = change;
    const fleet = Fleet.of(1, 2, 3, 4);
    fleet.add("g", "t");
    const group = { ...(groupById(fleet.state, 2) as FleetGroup), members: [1, 2, 3] };
    const member = (voter: boolean) => (node: number) => ({
      ...{ node, address: `a${node}`, voter, matching: behind.includes(node) ? 10 : 1000 },
      caughtUp: !behind.includes(node),
    });
    const members = [...voters.map(member(true)), ...learners.map(member(false))];
    return {
      ...{ node: 1, fleet: fleet.state, group, confirmed: false, reachable: () => true },
      isCut: () => false,
      relieves: () => false,
      status: {
        ...{ role: "leader", term: 1, leader: 1, changing, lastIndex: 1000, bound: true },
        ...{ lastTerm: 1, voterSets: [voters] },
        members,
      },
      ...rest,
    };
  }

  test("adds a learner, waits for it, swaps one voter and confirms", () => {
    expect(nextStep(input([1, 2, 4], []))).toEqual({
      type: "addLearner",
      member: { node: 3, address: "a3" },
    });
    expect(nextStep(input([1, 2, 4], [3], { behind: [3] }))).toEqual({
      type: "waitForMember",
      node: 3,
    });
    expect(nextStep(input([1, 2, 4], [3]))).toEqual({
      type: "changeMembers",
      voters: [1, 2, 3],
      learners: [],
    });
    expect(nextStep(input([1, 2, 3], []))).toEqual({ type: "confirm" });
    expect(nextStep(input([1, 2, 3], [], { confirmed: true }))).toEqual({ type: "done" });
  });

  test("completes an unfinished change and removes extra members", () => {
    const change = { type: "changeMembers", voters: [1, 2, 3], learners: [] };
    expect(nextStep(input([1, 2, 3, 4], [], { changing: true }))).toEqual(change);
    expect(nextStep(input([1, 2, 3], [], { changing: true }))).toEqual(change);
    expect(nextStep(input([1, 2, 3], [4]))).toEqual(change);
  });

  test("a single voter gains two at once, or one if there is no third node", () => {
    expect(nextStep(input([1], [2, 3]))).toEqual({
      type: "changeMembers",
      voters: [1, 2, 3],
      learners: [],
    });
    expect(nextStep(input([1], [2, 3], { behind: [3] }))).toEqual({
      type: "waitForMember",
      node: 3,
    });
    const silent = input([1], [2, 3], { reachable: (node) => node !== 3 });
    expect(nextStep(silent)).toMatchObject({ type: "wait" });
    const node = { ...silent.fleet.nodes.get(3), unreachableSince: 5 } as FleetNode;
    const fleet = { ...silent.fleet, nodes: new Map(silent.fleet.nodes).set(3, node) };
    expect(nextStep({ ...silent, fleet })).toMatchObject({ voters: [1, 2] });
  });

  test("waits if a change would lose the quorum", () => {
    const reachable = (node: number) => node === 1 || node === 3;
    expect(nextStep(input([1, 2, 4], [3], { reachable }))).toMatchObject({ type: "wait" });
    const two = (node: number) => node !== 2;
    expect(nextStep(input([1, 2, 4], [3], { reachable: two }))).toEqual({
      type: "changeMembers",
      voters: [1, 2, 4, 3],
      learners: [],
    });
  });

  test("abandons a target only once the fleet records the new member's failure", () => {
    const reachable = (node: number) => node !== 3;
    const lost = input([1, 2, 4], [], { reachable });
    expect(nextStep(lost)).toMatchObject({ type: "wait" });
    const node = lost.fleet.nodes.get(3);
    const nodes = new Map(lost.fleet.nodes).set(3, { ...node, unreachableSince: 5 } as never);
    const known = { ...lost, fleet: { ...lost.fleet, nodes } };
    const group = { ...known.group, leaving: [4] };
    expect(nextStep({ ...known, group })).toEqual({ type: "keep", voters: [1, 2, 4] });
    // The fleet would reject a voter that it has removed.
    expect(nextStep(known)).toEqual({ type: "keep", voters: [1, 2] });
  });

  test("transfers leadership to the preferred leader, and before leaving", () => {
    const led = { confirmed: true, node: 2 };
    expect(nextStep(input([1, 2, 3], [], led))).toEqual({ type: "transfer", to: 1 });
    expect(nextStep(input([1, 2, 3], [], { ...led, behind: [1] }))).toMatchObject({ type: "wait" });
    expect(nextStep(input([1, 2, 4], [], { node: 4 }))).toEqual({ type: "transfer", to: 1 });
    const again = [1, 2].map((tries) => nextStep({ ...input([1, 2, 4], [], { node: 4 }), tries }));
    expect(again).toMatchObject([{ to: 2 }, { to: 1 }]);
  });

  /** The same input for a shared group with the modules "m" and "own". Only `owners` have the latter. */
  function shared(given: StepInput, owners: number[], state: FleetNode["state"] = "active") {
    const shards = ["m", "own"].map((module, at) => ({ id: 100 + at, module }));
    const nodes = new Map(given.fleet.nodes);
    for (const id of owners) nodes.set(id, { ...nodes.get(id)!, modules: ["m", "own"] });
    nodes.set(given.node, { ...nodes.get(given.node)!, state });
    return { ...given, fleet: { ...given.fleet, nodes }, group: { ...given.group, shards } };
  }

  test("keeps a shared group from a preferred leader that would serve fewer of its shards", () => {
    const given = input([1, 2, 3], [], { confirmed: true, node: 2 });
    expect(nextStep(shared(given, [2]))).toEqual({ type: "done" });
    expect(nextStep(shared(given, [1, 2]))).toEqual({ type: "transfer", to: 1 });
    expect(nextStep(shared(given, []))).toEqual({ type: "transfer", to: 1 });
  });

  test("a shared group's departing leader looks for a successor with all its modules", () => {
    const given = input([1, 2, 4], [], { node: 4 });
    expect(nextStep(shared(given, [2, 4]))).toEqual({ type: "transfer", to: 2 });
    expect(nextStep(shared(given, [3, 4]))).toMatchObject({ type: "addLearner" });
    expect(nextStep(shared(given, [4]))).toMatchObject({ type: "wait" });
    expect(nextStep(shared(given, [3, 4], "leaving"))).toMatchObject({ type: "addLearner" });
    expect(nextStep(shared(given, [4], "leaving"))).toMatchObject({ to: 1, abandons: true });
  });

  test("keeps a reachable node in the fleet group while it may vote in the directory", () => {
    const given = input([1, 2, 3], [4]);
    const group = { ...given.group, id: FLEET_GROUP, leaving: [4] };
    const step = (confirmed: number, reachable = given.reachable) => {
      const directory = { ...given.group, system: true, learners: [4], version: 2, confirmed };
      return nextStep({ ...given, group, reachable, fleet: withGroup(given.fleet, directory) })
        .type;
    };
    expect(step(1)).toBe("wait");
    expect(step(2)).toBe("changeMembers");
    expect(step(1, (node) => node !== 4)).toBe("changeMembers");
  });

  test("moves leadership outside a partial partition and keeps it there", () => {
    const isCut = (node: number) => node <= 2;
    const step = (change: object) => nextStep(input([1, 2, 3], [], { isCut, ...change }));
    expect(step({})).toEqual({ type: "transfer", to: 3 });
    expect(step({ confirmed: true, node: 3 })).toEqual({ type: "done" });
    expect(step({ confirmed: true, node: 2, behind: [3] })).toMatchObject({ type: "wait" });
  });

  test("moves leadership to a relieving node unless that node is partitioned", () => {
    const relieves = (transferee: number, node: number) => transferee === 3 && node === 1;
    const step = (change: object) =>
      nextStep(input([1, 2, 3], [], { confirmed: true, relieves, ...change }));
    expect(step({})).toEqual({ type: "transfer", to: 3 });
    expect(step({ node: 3 })).toEqual({ type: "done" });
    expect(step({ behind: [3] })).toMatchObject({ type: "wait" });
    const isCut = (node: number) => node >= 2;
    expect(step({ isCut })).toEqual({ type: "done" });
    expect(step({ isCut, node: 3 })).toEqual({ type: "transfer", to: 1 });
  });
});

test("a shrinking group makes progress after losing a retained voter", async () => {
  const world = start(3, 3, 3);
  await settle(world);
  const group = () => world.fleet.groups.get("g2") as FleetGroup;
  world.applyCommands({ type: "setGroupOptions", groups: [group().id], replicas: 2 });
  world.balance(8);
  const lost = group().members[1] as number;
  world.die(lost);
  world.applyCommands({ type: "markUnreachable", node: lost, since: world.time });
  world.applyCommands({ type: "purgeNode", node: lost, now: world.time, window: 0 });
  await settle(world);
  expect(group().members).not.toContain(lost);
  expect(group().members).toHaveLength(2);
});

describe.each([1, 3])(
  "a group of %i whose leader leaves and whose successor loses the module",
  (size) => {
    function restartWithoutCode(world: Simulation, id: number): void {
      const known = world.fleet.nodes.get(id) as FleetNode;
      const incarnation = known.incarnation + 1;
      const node = { ...known, modules: [], keepsShards: true, incarnation } as const;
      world.applyCommands({ type: "joinNode", node, now: world.time });
    }

    async function moving() {
      const world = start(3, 5, 0);
      const settings = { kept: { keyspace: "k" } } as never;
      world.applyCommands({
        type: "addGroup",
        name: "g",
        token: "g",
        module: "m",
        settings,
        replicas: size,
      });
      await settle(world);
      const group = () => world.fleet.groups.get("g") as FleetGroup;
      const [leaver, ...followers] = group().members as [number, ...number[]];
      for (const node of followers) restartWithoutCode(world, node);
      world.applyCommands({ type: "leaveNode", node: leaver, now: world.time });
      world.balance(8);
      const transferee = group().members.find(
        (node) => node !== leaver && !followers.includes(node),
      );
      restartWithoutCode(world, transferee as number);
      return { world, group, leaver };
    }

    test("moves to a node with the module", async () => {
      const { world, group, leaver } = await moving();
      await settle(world);
      expect(world.fleet.nodes.get(group().members[0] as number)?.modules).toEqual(["m"]);
      expect(world.fleet.nodes.has(leaver)).toBe(false);
    });

    test("moves directly to nodes without the module if no node has it", async () => {
      const { world, leaver } = await moving();
      for (const id of world.nodes.keys()) if (id !== leaver) restartWithoutCode(world, id);
      await settle(world);
      expect(world.fleet.nodes.has(leaver)).toBe(false);
      expect(world.counts.kept).toBe(0);
    });
  },
);

test("leaks no state for a group that is removed during confirmation", async () => {
  const world = start(3, 1, 0);
  await settle(world);
  world.applyCommands({
    type: "addGroup",
    name: "g",
    token: "g",
    module: "m",
    settings: {},
    replicas: 1,
  });
  const group = () => world.fleet.groups.get("g") as FleetGroup;
  const { id, version } = group();
  const { confirmed } = world.node(1).worker as unknown as { confirmed: Map<number, number> };
  expect(await world.run(1_000, () => group().confirmed === version)).toBe(true);
  world.applyCommands(
    { type: "removeGroup", name: "g" },
    { type: "confirmRemoved", group: id, node: 1 },
  );
  world.node(1).view = world.fleet;
  await world.run(3 * MEMBERSHIP_INTERVAL_MS);
  expect(confirmed.has(id)).toBe(false);
});

test("warns about a step that fails for a minute, but not about transient failures", async () => {
  const world = start(3, 3, 6);
  await settle(world);
  world.join(4, zone(4));
  world.balance(8);
  world.failing = 1;
  await world.run(30_000);
  expect(world.warnings).toEqual([]);
  await world.run(60_000);
  const warned = world.warnings.length;
  expect(warned).toBeGreaterThan(0);
  await world.run(200_000);
  expect(world.warnings.length).toBe(warned);
});

test("removes a lost node from any voter set, including one restored by a stale target", async () => {
  const lost = 5;
  const sets = Array.from({ length: 31 }, (_, at) =>
    [1, 2, 3, 4, lost].filter((node) => (at + 1) & (1 << (node - 1))),
  );
  const targets = [[1], [1, 2], [1, lost], [1, 2, 3], [1, 2, lost], [1, 2, 3, lost]];
  for (const voters of sets.filter((set) => !set.includes(lost) || set.length > 2)) {
    for (const members of targets) {
      for (const leaving of [[], [4]]) {
        const world = start(1, lost, 0);
        const named = { name: "g", token: "g", module: "m", settings: {} };
        world.applyCommands({ type: "addGroup", ...named, replicas: members.length });
        await settle(world);
        const before = world.fleet.groups.get("g") as FleetGroup;
        const group = { ...before, members, leaving, version: before.version + 1 };
        world.die(lost);
        await world.run(200);
        world.fleet = withGroup(world.fleet, group);
        world.applyCommands({ type: "purgeNode", node: lost, now: world.time, window: 0 });
        for (const node of world.nodes.values()) node.view = world.fleet;
        world.found({ ...group, members: voters }, voters[0] as number);
        await settle(world);
        const [reached] = world.rafts.get(group.id)?.sets ?? [];
        expect(reached).toHaveLength(members.length);
        expect(reached).not.toContain(lost);
        expect(world.counts.kept).toBeLessThan(4);
      }
    }
  }
});

test("a move is abandoned when a voter that was to stay fails before it", async () => {
  const world = start(1, 4, 0);
  world.applyCommands({
    type: "addGroup",
    name: "g",
    token: "g",
    module: "m",
    settings: {},
    replicas: 3,
  });
  await settle(world);
  for (const node of world.fleet.nodes.values()) {
    world.applyCommands({
      type: "joinNode",
      node: { ...node, placesSafely: true },
      now: world.time,
    });
  }
  const group = world.fleet.groups.get("g") as FleetGroup;
  const [leader, failing, live] = group.members as [number, number, number];
  const newcomer = [1, 2, 3, 4].find((node) => !group.members.includes(node)) as number;
  world.die(failing);
  await world.run(200);
  const target = { members: [leader, failing, newcomer], leaving: [live] };
  world.fleet = withGroup(world.fleet, { ...group, ...target, version: group.version + 1 });
  world.applyCommands({ type: "markUnreachable", node: failing, since: world.time });
  await world.run(30_000);
  expect(world.rafts.get(group.id)?.sets[0]).toContain(live);
  expect(world.fleet.groups.get("g")?.members).toContain(live);
});
