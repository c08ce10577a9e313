/** Nodes form one cluster despite any start order, crashes and restarts. */
import { describe, expect, it } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import {
  JOIN_WARNING_MS,
  type JoinPorts,
  joinCluster,
} from "../../../ts/cluster/membership/joining.ts";
import { seeded } from "../../integration/node/support/random.ts";

class Killed extends Error {}

/** The state that survives a crash. */
interface Disk {
  cluster: number;
  fleet: boolean;
}

/** A simulated network. Any call may be lost, and a process may crash at any step. */
class World {
  readonly random: () => number;
  readonly running = new Map<string, Process>();
  /** Members of each cluster, as its fleet knows. */
  readonly fleets = new Map<number, Set<number>>();
  /** The addresses of each shared DNS name. */
  readonly names = new Map<string, readonly string[]>();
  readonly said: string[] = [];
  readonly warnings: string[] = [];
  time = 0;
  nextCluster = 1000;
  killing = true;

  constructor(seed: number, random = seeded(seed)) {
    this.random = random;
  }
}

class Process implements JoinPorts {
  alive = true;
  isIn = false;
  readonly callTime = 1_000;
  readonly world: World;
  readonly node: number;
  readonly address: string;
  readonly seeds: readonly string[];
  readonly disk: Disk;

  constructor(world: World, node: number, address: string, seeds: readonly string[], disk: Disk) {
    this.world = world;
    this.node = node;
    this.address = address;
    this.seeds = seeds;
    this.disk = disk;
  }

  invitationInterval = 250;
  inviter = (): string | undefined => undefined;
  isMistakenForMember = () => false;
  hasFixedPort = true;
  bootstrapExpect: number | undefined;
  ownHosts: readonly string[] = [];
  behind(seed: string): readonly string[] {
    const addresses = this.world.names.get(seed) ?? [];
    return addresses.length > 1 ? addresses : [];
  }

  cluster = () => this.disk.cluster;
  hasFleet = () => this.disk.fleet;

  async found(): Promise<void> {
    await this.step();
    this.disk.fleet = true;
    await this.step();
    if (this.disk.cluster === 0) this.disk.cluster = this.world.nextCluster++;
    this.world.fleets.set(this.disk.cluster, new Set());
  }

  async openStored(): Promise<void> {
    await this.step();
    const { cluster } = this.disk;
    const others = [...this.world.running.values()].filter((it) => it.isIn && it !== this);
    const hasOthers = others.some(({ disk }) => disk.fleet && disk.cluster === cluster);
    if (!hasOthers || this.world.random() > 0.1) return;
    // The node was replaced, so its replica was deleted on opening.
    this.disk.fleet = false;
    throw new RaftKVError("NOT_FOUND", "the fleet's group is not here");
  }

  async setCluster(cluster: number): Promise<void> {
    await this.step();
    if (this.disk.cluster !== 0 && this.disk.cluster !== cluster) throw new Error("two clusters");
    this.disk.cluster = cluster;
  }

  async status(seed: string) {
    const { node, disk, isIn } = await this.reach(seed);
    return { node, cluster: isIn ? disk.cluster : 0, returns: disk.fleet && !isIn };
  }

  async requestAdmission(seed: string) {
    const other = await this.reach(seed);
    if (!other.disk.fleet) throw new RaftKVError("NO_LEADER", "not there yet");
    this.world.fleets.get(other.disk.cluster)?.add(this.node);
    return { cluster: other.disk.cluster };
  }

  async announce(seed: string): Promise<void> {
    await this.reach(seed);
  }

  async awaitFleet(): Promise<boolean> {
    await this.step();
    if (this.world.random() < 0.3) return false;
    this.disk.fleet = true;
    return true;
  }

  async register(): Promise<void> {
    await this.step();
    if (this.world.random() < 0.3) throw new RaftKVError("NO_LEADER", "no leader");
    this.world.fleets.get(this.disk.cluster)?.add(this.node);
    this.isIn = true;
  }

  pause(milliseconds: number): Promise<void> {
    this.world.time += milliseconds;
    return this.step();
  }

  elapsed = () => this.world.time;
  say(level: string, message: string): void {
    this.world.said.push(`${level} ${message}`);
  }

  warn(message: string): void {
    this.world.warnings.push(message);
  }

  checkOpen(): void {
    if (!this.alive) throw new Killed();
  }

  private async step(): Promise<void> {
    const { random } = this.world;
    for (let turns = Math.floor(random() * 4); turns >= 0; turns--) await null;
    if (this.world.killing && random() < 0.03) this.alive = false;
    this.checkOpen();
  }

  private async reach(address: string): Promise<Process> {
    await this.step();
    const other = this.world.running.get(this.world.names.get(address)?.[0] ?? address);
    if (!other?.alive || this.world.random() < 0.2) {
      throw new RaftKVError("NO_LEADER", "not reached");
    }
    if (this.disk.cluster !== 0 && other.disk.cluster !== 0) {
      if (this.disk.cluster !== other.disk.cluster) {
        throw new RaftKVError("CLUSTER_MISMATCH", "another cluster");
      }
    }
    return other;
  }
}

/** Runs a node until it has joined, restarting it after each crash. */
async function runUntilIn(
  world: World,
  node: number,
  address: string,
  seeds: readonly string[],
  disk: Disk = { cluster: 0, fleet: false },
) {
  for (let start = 0; ; start++) {
    if (start > 20) world.killing = false;
    const process = new Process(world, node, address, seeds, disk);
    world.running.set(address, process);
    try {
      await joinCluster(process);
      return disk;
    } catch (error) {
      if (!(error instanceof Killed) && !(error as RaftKVError).code) throw error;
      if ((error as RaftKVError).code === "CLUSTER_MISMATCH") throw error;
      process.alive = false;
    }
  }
}

const SEEDS = 300;

it("nodes that start at the same moment become one cluster", async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const world = new World(seed);
    const addresses = ["a:1", "b:1", "c:1"];
    // The fourth is not a seed itself.
    const all = [...addresses, "d:1"];
    const started = all.map((address, at) => runUntilIn(world, at + 1, address, addresses));
    const disks = await Promise.all(started);
    const message = `seed ${seed}`;
    expect(new Set(disks.map(({ cluster }) => cluster)).size, message).toBe(1);
    expect(world.fleets.size, `clusters that were founded, ${message}`).toBe(1);
    expect(world.warnings, message).toEqual([]);
    const [members] = world.fleets.values();
    expect([...(members ?? [])].sort(), message).toEqual([1, 2, 3, 4]);
  }
});

it("nodes re-form one cluster after a full outage, whichever lost its directory", async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const world = new World(seed);
    const addresses = ["a:1", "b:1", "c:1"];
    const run = (disks: readonly (Disk | undefined)[]) =>
      Promise.all(
        addresses.map((address, at) => runUntilIn(world, at, address, addresses, disks[at])),
      );
    const disks: (Disk | undefined)[] = await run([]);
    for (const process of world.running.values()) process.alive = false;
    world.killing = true;
    disks[seed % 3] = undefined;
    const again = await run(disks);
    expect(new Set(again.map(({ cluster }) => cluster)).size, `seed ${seed}`).toBe(1);
    expect(world.fleets.size, `clusters that were founded, seed ${seed}`).toBe(1);
  }
});

it("a node retries when its seed is closing", async () => {
  const world = new World(5);
  world.killing = false;
  await runUntilIn(world, 1, "a:1", ["a:1"]);
  const joining = new Process(world, 2, "b:1", ["a:1"], { cluster: 0, fleet: false });
  const ask = joining.requestAdmission.bind(joining);
  let asked = 0;
  joining.requestAdmission = async (seed) => {
    if (++asked === 1) throw new RaftKVError("CLOSED", "the node is closed");
    return ask(seed);
  };
  await joinCluster(joining);
  expect(asked).toBeGreaterThan(1);
  expect(joining.disk.cluster).toBe(1000);
});

describe.each([
  { kind: "its only seed", seeds: ["a:1"] },
  { kind: "without seeds", seeds: [] },
])("an empty node that is $kind", ({ seeds }) => {
  /** The node, beside a survivor of cluster 7 that it does not know of. */
  async function replacement() {
    const world = new World(1, () => 0.99);
    await runUntilIn(world, 2, "b:1", ["a:1"], { cluster: 7, fleet: true });
    const node = new Process(world, 1, "a:1", seeds, { cluster: 0, fleet: false });
    world.running.set("a:1", node);
    return { world, node, start: world.time };
  }

  it("founds after two invitation intervals of silence", async () => {
    const { world, node, start } = await replacement();
    await joinCluster(node);
    expect([node.disk.cluster, world.time - start]).toEqual([1000, 500]);
    expect(world.said.filter((line) => line.startsWith("warn"))).toEqual([]);
  });

  it("does not count a stall as time in which it listened", async () => {
    const { world, node } = await replacement();
    let pauses = 0;
    node.pause = async (milliseconds) => {
      world.time += ++pauses === 1 ? 60_000 : milliseconds;
    };
    node.inviter = () => (pauses >= 4 ? "b:1" : undefined);
    await joinCluster(node);
    expect(node.disk.cluster).toBe(7);
  });

  it("listens anew when an invitation has lapsed", async () => {
    const { world, node, start } = await replacement();
    const elapsed = () => world.time - start;
    node.inviter = () => (elapsed() < 2_000 ? "gone:1" : elapsed() >= 2_400 ? "b:1" : undefined);
    await joinCluster(node);
    expect(node.disk.cluster).toBe(7);
  });

  it("waits while a member expects another node at its address", async () => {
    const { world, node, start } = await replacement();
    node.isMistakenForMember = () => true;
    node.inviter = () => (world.time - start >= 4_000 ? "b:1" : undefined);
    await joinCluster(node);
    expect(node.disk.cluster).toBe(7);
  });
});

it("a node without seeds founds at once if nobody can know its address", async () => {
  const world = new World(1, () => 0.99);
  const node = new Process(world, 1, "a:1", [], { cluster: 0, fleet: false });
  node.hasFixedPort = false;
  await joinCluster(node);
  expect([node.disk.cluster, world.time]).toEqual([1000, 0]);
});

describe("empty nodes behind a shared DNS name", () => {
  const SEED = "service:1";
  const address = (node: number) => `10.0.0.${node}:1`;

  /** Runs `empty` nodes for a minute. The name also lists `down` nodes that do not answer. */
  async function run(empty: number, down: number, configure: (node: Process) => void = () => {}) {
    const world = new World(1, () => 0.99);
    const addresses = Array.from({ length: empty + down }, (_, at) => address(at + 1));
    world.names.set(SEED, addresses);
    const nodes = addresses.slice(0, empty).map((own, at) => {
      const node = new Process(world, at + 1, own, [SEED], { cluster: 0, fleet: false });
      configure(node);
      world.running.set(own, node);
      return node;
    });
    const joining = nodes.map((node) => joinCluster(node).catch((error: unknown) => error));
    while (world.time < 60_000 && !nodes.every(({ isIn }) => isIn)) await null;
    return { world, nodes, joining };
  }

  it.each([
    { empty: 1, down: 0, reason: "1 of 3" },
    { empty: 2, down: 0, reason: "2 of 3" },
    { empty: 1, down: 2, reason: "1 of 3" },
    { empty: 3, down: 3, reason: address(4) },
  ])("$empty wait for the member with the data, with $down more listed", async (given) => {
    const { world, nodes, joining } = await run(given.empty, given.down);
    expect(world.fleets.size).toBe(0);
    expect(world.said.at(-1)).toMatch(new RegExp(`^warn .*${given.reason}.*bootstrapExpect`));

    await runUntilIn(world, 9, address(9), [SEED], { cluster: 7, fleet: true });
    world.names.set(SEED, [...nodes.map((node) => node.address), address(9)]);
    await Promise.all(joining);
    expect(nodes.map(({ disk }) => disk.cluster)).toEqual(nodes.map(() => 7));
  });

  it.each([
    { empty: 3, down: 0, bootstrapExpect: undefined },
    { empty: 5, down: 0, bootstrapExpect: 5 },
    { empty: 1, down: 0, bootstrapExpect: 1 },
    { empty: 3, down: 2, bootstrapExpect: 3 },
  ])("$empty found one cluster with bootstrapExpect $bootstrapExpect", async (given) => {
    const { bootstrapExpect } = given;
    const { world } = await run(given.empty, given.down, (node) => {
      node.bootstrapExpect = bootstrapExpect;
    });
    expect([...world.fleets.values()].map(({ size }) => size)).toEqual([given.empty]);
  });

  it("wait for a higher bootstrapExpect", async () => {
    const { world, nodes } = await run(4, 0, (node) => {
      node.bootstrapExpect = 5;
    });
    for (const node of nodes) node.alive = false;
    expect(world.fleets.size).toBe(0);
  });

  it("a node founds alone behind its own host name", async () => {
    const { world } = await run(1, 0, (node) => {
      node.ownHosts = ["SERVICE"];
    });
    expect(world.fleets.size).toBe(1);
  });
});

describe("a node that cannot join", () => {
  it("logs the seeds that it waits for, and continues once they answer", async () => {
    const world = new World(7);
    world.killing = false;
    const disk: Disk = { cluster: 0, fleet: false };
    const first = new Process(world, 1, "a:1", ["a:1", "b:1"], disk);
    world.running.set("a:1", first);
    const joining = joinCluster(first);
    while (world.said.length === 0) await null;
    expect(world.said[0]).toMatch(/^info .*b:1/);
    // A long wait is logged as a warning.
    while (world.time < 2 * JOIN_WARNING_MS) await null;
    expect(world.said.at(-1)).toMatch(/^warn .*b:1/);
    const second = runUntilIn(world, 2, "b:1", ["a:1", "b:1"]);
    await Promise.all([joining, second]);
    expect(world.fleets.size).toBe(1);
  });

  it("warns once to add its own address if nodes list only each other as seeds", async () => {
    const world = new World(10, () => 0.99);
    world.killing = false;
    const addresses = ["a:1", "b:1", "c:1"];
    const nodes = addresses.map((address, at) => {
      const others = addresses.filter((other) => other !== address);
      return new Process(world, at, address, others, { cluster: 0, fleet: false });
    });
    for (const node of nodes) world.running.set(node.address, node);
    const joining = nodes.map((node) => joinCluster(node).catch((error: unknown) => error));
    while (world.time < 100_000) await null;
    for (const node of nodes) node.alive = false;
    for (const ended of await Promise.all(joining)) expect(ended).toBeInstanceOf(Killed);
    expect(world.fleets.size).toBe(0);
    expect(world.warnings.length).toBe(3);
    for (const { address } of nodes) {
      const advice = `add this node's own address ${address} to its seeds`;
      expect(world.warnings.join("\n")).toContain(advice);
    }
  });

  it.each([
    ["b:1", "may be unable to reach this one at b:1 (the options advertise and listen)"],
    ["", "may be unable to reach this one: it lacks the option listen"],
  ])("warns during a rejoin that it may be unreachable at '%s'", async (address, advice) => {
    const world = new World(10);
    world.killing = false;
    const node = new Process(world, 2, address, [], { cluster: 7, fleet: true });
    node.register = async () => {
      if (world.said.length === 0) throw new RaftKVError("TIMEOUT", "no answer came in time");
    };
    await joinCluster(node);
    expect(world.said).toEqual([expect.stringContaining(advice)]);
  });

  it("is rejected by seeds of a different cluster", async () => {
    const world = new World(8);
    world.killing = false;
    await runUntilIn(world, 1, "a:1", []);
    const disk: Disk = { cluster: 7, fleet: false };
    const stranger = new Process(world, 2, "b:1", ["a:1"], disk);
    await expect(joinCluster(stranger)).rejects.toMatchObject({ code: "CLUSTER_MISMATCH" });
    expect(disk.cluster).toBe(7);
  });

  it("requires seeds if its directory has left a cluster", async () => {
    const world = new World(9);
    const disk: Disk = { cluster: 7, fleet: false };
    const alone = new Process(world, 2, "b:1", [], disk);
    await expect(joinCluster(alone)).rejects.toMatchObject({
      code: "CLUSTER_MISMATCH",
      message: expect.stringContaining("seed"),
    });
  });
});
