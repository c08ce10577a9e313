/** A group commits nothing before it has a majority of the replicas that the known nodes can give it. */
import { expect, test, vi } from "vitest";
import { ARRIVAL_MS_MAX, GROUP_WAIT_MS_MAX } from "../../ts/base/limits.ts";
import { DIRECTORY_NAME } from "../../ts/cluster/directory/state.ts";
import { FLEET_GROUP } from "../../ts/cluster/placement/state.ts";
import type { NodeOptions } from "../../ts/config/options/node-options.ts";
import { RaftFleetFunctions } from "../../ts/node/api/raft-fleet.ts";
import { RaftKVFunctions } from "../../ts/node/api/raft-kv.ts";
import { NodeLifecycle } from "../../ts/node/lifecycle.ts";
import { PARTS } from "../../ts/parts/nodes.ts";
import { counterModule } from "../integration/node/support/modules.ts";
import { sumModule } from "../integration/node/support/placement.ts";
import { runIn } from "./harness.ts";
import { simulateTurns } from "./patch.ts";
import { type Owner, VirtualTime } from "./virtual-time.ts";
import { World } from "./world.ts";

const AGAIN = "npx vitest run test/simulation/first-writes.test.ts";
const SEEDS = ["a:1", "b:1", "c:1"];
/** Longer than any timeout of a start, and shorter than the purge window. */
const LONG_MS = 4 * GROUP_WAIT_MS_MAX;

/** A call in virtual time. */
interface Call {
  isDone: boolean;
  error?: unknown;
}

/** A node that does only what the test tells it to. */
class Member {
  readonly owner: Owner = { alive: true };
  readonly lifecycle: NodeLifecycle;
  readonly fleet: RaftFleetFunctions;
  readonly kv: RaftKVFunctions;
  private readonly world: World;

  constructor(world: World, name: string, options: NodeOptions) {
    const own = { listen: `${name}:1`, dataDir: `/${name}`, insecure: true, logger: null };
    this.world = world;
    this.lifecycle = new NodeLifecycle(PARTS, { ...own, ...options }, world.opener(this.owner));
    this.fleet = new RaftFleetFunctions(this.lifecycle);
    this.kv = new RaftKVFunctions(this.lifecycle);
  }

  get engine() {
    return this.world.running.find(({ owner }) => owner === this.owner)!;
  }

  begin(work: () => Promise<unknown>): Call {
    const call: Call = { isDone: false };
    void this.world.time
      .as(this.owner, work)
      .catch((error: unknown) => (call.error = error))
      .then(() => (call.isDone = true));
    return call;
  }

  /** Runs a call to its end, and returns its error. */
  async errorOf(work: () => Promise<unknown>): Promise<unknown> {
    const call = this.begin(work);
    await this.world.time.until("end of a call", () => call.isDone);
    return call.error;
  }

  async run(work: () => Promise<unknown>): Promise<void> {
    expect(await this.errorOf(work)).toBeUndefined();
  }

  readonly activate = () => this.fleet.activate("zone");

  readonly write = async (keyspace = "counts", replicas = 3) => {
    await this.kv.init();
    await this.kv.openKeyspace(keyspace, counterModule, null, { maxShards: 4 }, { replicas });
    for (const key of ["one", "two"]) await this.kv.command(keyspace, key, "add");
  };

  readonly start = () => this.activate().then(() => this.write());

  readonly addGroup = () => this.fleet.addConsensusGroup("sum", 3, { module: sumModule });

  kill(): void {
    this.owner.alive = false;
    this.world.stopped(this.engine);
  }

  /** The actual number of voters of each group. */
  voters(): number[] {
    const groups = this.lifecycle.core().fleet.groups.values();
    return groups.map(({ id }) => this.world.groupOf(id)?.voters.length ?? 0);
  }
}

async function scenario(run: (world: World) => Promise<void>, seed = 1): Promise<void> {
  const world = new World(new VirtualTime(seed));
  await runIn(world, AGAIN, () => run(world)).finally(simulateTurns(world.time, false));
}

function founders(world: World, seeds = SEEDS): [Member, Member, Member, ...Member[]] {
  const members = seeds.map((seed) => new Member(world, seed.slice(0, 1), { seeds }));
  return members as [Member, Member, Member];
}

const isFounded = (world: World) => () => world.groups.has(FLEET_GROUP);

/** A single node with a keyspace, and two members that stall as soon as they are admitted. */
async function withStalledNewcomers(world: World): Promise<Member> {
  const first = new Member(world, "a", {});
  await first.run(first.start);
  for (const name of ["b", "c"]) {
    const { nodes } = first.lifecycle.core().fleet;
    const member = new Member(world, name, { seeds: ["a:1"] });
    member.begin(member.activate);
    await world.time.until("a join", () => first.lifecycle.core().fleet.nodes.size > nodes.size);
    world.pause(member.engine, LONG_MS);
  }
  await world.time.run(10_000);
  expect(first.voters()).toEqual([1, 1, 1]);
  return first;
}

test.each([0, 40, 80, 120, 160, 240, 400])(
  "the first write has three voters if two founders stall %i ms after the founding",
  (delay) =>
    scenario(async (world) => {
      const [founder, ...others] = founders(world);
      for (const other of others) other.begin(other.activate);
      const call = founder.begin(founder.start);
      await world.time.until("the founding", isFounded(world));
      await world.time.run(delay, () => call.isDone);
      for (const { engine } of others) world.pause(engine, 12_000);
      await world.time.until("the first write", () => call.isDone);
      // A stall may fail a call that is in flight.
      if (call.error !== undefined) await founder.run(founder.write);
      expect(founder.voters()).toEqual([3, 3, 3]);
    }, delay),
);

test("a founder that restarts still waits for its seeds, unless they are taken away", () =>
  scenario(async (world) => {
    const all = founders(world);
    for (const member of all) member.begin(member.activate);
    await world.time.until("a cluster id", () => (all[0].engine?.disk.cluster ?? 0) !== 0);
    for (const member of all) member.kill();
    const restarted = new Member(world, "a", { seeds: SEEDS });
    const call = restarted.begin(restarted.start);
    await world.time.run(LONG_MS);
    expect([call.isDone, world.groups.size]).toEqual([false, 1]);
    restarted.kill();
    const alone = new Member(world, "a", {});
    await alone.run(alone.start);
  }));

test("a majority of the founders starts without the rest", () =>
  scenario(async (world) => {
    const [founder, second, dead] = founders(world);
    for (const other of [second, dead]) other.begin(other.activate);
    const call = founder.begin(founder.start);
    await world.time.until("the founding", isFounded(world));
    dead.kill();
    await world.time.run(ARRIVAL_MS_MAX + 2_000);
    expect(call).toEqual({ isDone: true });
    expect(founder.voters()).toEqual([2, 2, 2]);
  }));

test.each([[[]], [["a:1"]]])("a node that is alone with the seeds %j does not wait", (seeds) =>
  scenario(async (world) => {
    const alone = new Member(world, "a", { seeds });
    await alone.run(alone.activate);
    const since = world.time.now;
    await alone.run(alone.write);
    await alone.run(alone.addGroup);
    expect(world.time.now - since).toBeLessThan(500);
  }),
);

test("stalled members hold back keyspaces, groups and splits, and the errors name them", () =>
  scenario(async (world) => {
    const first = await withStalledNewcomers(world);
    const refusal = {
      code: "NO_LEADER",
      message: expect.stringMatching(
        /1 of 3 replicas, and needs 2 .* Unreachable: node-\w+, node-/,
      ),
    };
    const split = first.begin(() => first.fleet.admin.split("counts_0"));
    expect(await first.errorOf(() => first.write("new"))).toMatchObject(refusal);
    expect(await first.errorOf(first.addGroup)).toMatchObject({
      ...refusal,
      outcome: "not applied",
    });
    await world.time.until("end of the split", () => split.isDone);
    expect(split.error).toMatchObject({ ...refusal, code: "SHARD_BUSY" });
    expect(world.groups.size).toBe(3);

    await world.time.run(LONG_MS);
    await first.run(() => first.write("new"));
    await first.run(first.addGroup);
    expect(first.voters()).toEqual([3, 3, 3, 3, 3]);
  }));

test("a group that was placed on too few nodes is not used before it has grown", () =>
  scenario(async (world) => {
    const first = await withStalledNewcomers(world);
    // As if the fleet had recorded both failures just after the check.
    const { initialVoters } = first.lifecycle.core().controller;
    vi.spyOn(initialVoters, "beforeAdding").mockResolvedValue();
    expect(await first.errorOf(() => first.write("new"))).toMatchObject({ code: "NO_LEADER" });
    expect(await first.errorOf(first.addGroup)).toMatchObject({ outcome: "unknown" });
    const refusal = { code: "NO_LEADER", outcome: "not applied" };
    expect(await first.errorOf(() => first.fleet.command("sum", 1))).toMatchObject(refusal);
    await world.time.run(LONG_MS);
    await first.run(() => first.fleet.command("sum", 1));
  }));

test.each([
  [3, 1],
  [5, 2],
])("%i nodes that have lost %i still create keyspaces, groups and shards", (count, lost) =>
  scenario(async (world) => {
    const all = founders(world, [...SEEDS, "d:1", "e:1"].slice(0, count));
    const calls = all.map((member) => member.begin(member.start));
    await world.time.until("a cluster", () => calls.every(({ isDone }) => isDone));
    await world.time.run(5_000);
    for (const member of all.slice(-lost)) member.kill();
    await world.time.run(10_000);
    const [first] = all;
    const since = world.time.now;
    await first.run(() => first.write("new", count));
    await first.run(first.addGroup);
    await first.run(() => first.fleet.admin.split("new_0"));
    expect(world.time.now - since).toBeLessThan(ARRIVAL_MS_MAX);
  }),
);

test("members that never call init store the directory, and can lead it", () =>
  scenario(async (world) => {
    const [first, second, third] = founders(world);
    for (const other of [second, third]) other.begin(other.activate);
    await first.run(first.start);
    expect(first.voters()).toEqual([3, 3, 3]);
    for (const [at, { fleet, lifecycle }] of [second, third].entries()) {
      const move = async () =>
        first.fleet.admin.transferLeader(DIRECTORY_NAME, await fleet.nodeName());
      await first.run(move);
      const { id } = lifecycle.core().group(DIRECTORY_NAME)!;
      expect(world.groups.get(id)?.leader).toBe(lifecycle.core().nodeId);
      await first.run(() => first.write(`new${at}`));
    }
  }));
