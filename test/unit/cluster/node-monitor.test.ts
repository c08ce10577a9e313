/** Node monitors on a real fleet state machine, in virtual time. */
import { describe, expect, test } from "vitest";
import { UNREACHABLE_AFTER_MS } from "../../../ts/base/limits.ts";
import {
  type MonitorCommand,
  NodeMonitor,
  PAIR_DELAY_MS,
  PURGE_OBSERVED_MS,
  WATCH_RETRY_MS,
} from "../../../ts/cluster/health/node-monitor.ts";
import { nextTargets } from "../../../ts/cluster/placement/targets.ts";
import { Fleet } from "./placement/harness.ts";
import { Timers } from "./timers.ts";

const INTERVAL = 1_000;
const WINDOW = 600_000;

class World {
  readonly fleet: Fleet;
  readonly watches = new Map<number, NodeMonitor>();
  readonly sent: { readonly at: number; readonly by: number; readonly command: MonitorCommand }[] =
    [];
  leader = 1;
  time = 1_000_000;
  /** How far the nodes' wall clocks are ahead. */
  ahead = 0;
  /** Whether a new group waits for voters. */
  needsVoters = false;
  /** Whether to drop the next command. */
  loses: () => boolean = () => false;
  /** Whether group leaders confirm their targets. */
  confirms = true;
  private readonly timers = new Timers();

  constructor(nodes: number) {
    this.fleet = Fleet.of(...Array.from({ length: nodes }, (_, at) => at + 1));
    for (let id = 1; id <= nodes; id++) this.watch(id);
  }

  watch(node: number): NodeMonitor {
    const watch = new NodeMonitor(
      {
        node,
        fleet: () => this.fleet.state,
        leadsFleet: () => this.leader === node,
        send: (command) => this.send(node, command),
        needsVoters: () => this.needsVoters,
        now: () => this.time + this.ahead,
        elapsed: () => this.time,
        schedule: (delay, callback) => this.timers.add(this.time + delay, callback),
      },
      { balancingInterval: INTERVAL, nodePurgeFailureTimeWindow: WINDOW },
    );
    this.watches.set(node, watch);
    watch.start();
    return watch;
  }

  of(node: number): NodeMonitor {
    return this.watches.get(node) as NodeMonitor;
  }

  private send(by: number, command: MonitorCommand): Promise<void> {
    return new Promise((resolve, reject) => {
      this.timers.add(this.time + 2, () => {
        this.sent.push({ at: this.time, by, command });
        if (this.loses()) return reject(new Error("lost"));
        this.change(() => this.fleet.send(command));
        resolve();
      });
    });
  }

  /** Changes the fleet and notifies every node. */
  change(change: () => void): void {
    change();
    if (this.confirms) {
      this.timers.add(this.time + 5, () => {
        const { state } = this.fleet;
        this.fleet.confirmAll();
        if (this.fleet.state !== state) this.tellAll();
      });
    }
    this.tellAll();
  }

  private tellAll(): void {
    for (const watch of this.watches.values()) watch.fleetChanged();
  }

  lead(node: number): void {
    this.leader = node;
    for (const watch of this.watches.values()) watch.leaderChanged();
  }

  /** Disconnects or reconnects a node. */
  peer(node: number, reachable: boolean): void {
    for (const [id, watch] of this.watches) if (id !== node) watch.peerChanged(node, reachable);
  }

  async run(time: number): Promise<void> {
    const end = this.time + time;
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      const next = this.timers.next(end);
      if (next === undefined) break;
      this.time = Math.max(this.time, next.at);
      next.callback();
    }
    this.time = end;
  }

  types(): string[] {
    return this.sent.map(({ command }) => command.type);
  }

  /** Lets the fleet converge, then clears the recorded commands. */
  async settle(): Promise<void> {
    this.change(() => this.fleet.confirmAll());
    await this.run(60 * INTERVAL);
    expect(nextTargets(this.fleet.state, 1)).toEqual([]);
    this.sent.length = 0;
  }

  since(node: number): number | null | undefined {
    return this.fleet.state.nodes.get(node)?.unreachableSince;
  }
}

describe("node monitor", () => {
  test("does not balance while a failure is unrecorded", async () => {
    const world = new World(4);
    world.change(() => {
      for (let at = 0; at < 20; at++) world.fleet.add(`g${at}`, `t${at}`);
    });
    await world.settle();
    world.peer(4, false);
    world.change(() => world.fleet.join(5));
    await world.run(UNREACHABLE_AFTER_MS - INTERVAL);
    expect(world.types()).toEqual([]);
    await world.run(10 * INTERVAL);
    expect(world.types().slice(0, 2)).toEqual(["markUnreachable", "balance"]);
  });

  test("drops a departed node without marking it unreachable", async () => {
    const world = new World(4);
    await world.settle();
    const learner = world.fleet.own.learners[0]!;
    world.lead(world.fleet.own.members[0]!);
    world.peer(learner, false);
    world.change(() => world.fleet.send({ type: "leaveNode", node: learner, now: world.time }));
    await world.run(10 * INTERVAL);
    expect(world.types()).toEqual(["balance"]);
    expect(world.fleet.state.nodes.has(learner)).toBe(false);
  });

  test("speeds up system group rounds for leaving nodes, but not data moves", async () => {
    const world = new World(20);
    world.fleet.add("g", "t");
    await world.settle();
    const leaving = [...world.fleet.state.nodes.keys()].slice(3);
    const { version, members } = world.fleet.group("g");
    const moves = members.filter((node) => leaving.includes(node)).length;
    expect(moves).toBeGreaterThan(1);
    world.change(() => {
      for (const node of leaving) world.fleet.send({ type: "leaveNode", node, now: world.time });
    });
    await world.run(INTERVAL - 1);
    expect(world.fleet.group("g").version).toBe(version + 1);
    await world.run((moves + 1) * INTERVAL);
    expect(world.fleet.state.nodes.size).toBe(3);
  });

  test("balances once per interval, and sends nothing when balanced", async () => {
    const world = new World(3);
    await world.settle();
    world.change(() => {
      for (let at = 0; at < 200; at++) world.fleet.add(`g${at}`, `t${at}`);
      world.fleet.join(4);
    });
    await world.run(60 * INTERVAL);
    const rounds = world.sent.filter(({ command }) => command.type === "balance");
    expect(rounds.length).toBe(world.sent.length);
    expect(rounds.length).toBeGreaterThan(4);
    rounds.slice(1).forEach(({ at }, before) => {
      expect(at - (rounds[before]?.at ?? 0)).toBeGreaterThanOrEqual(INTERVAL);
    });
    expect(nextTargets(world.fleet.state, 1)).toEqual([]);
    world.sent.length = 0;
    await world.run(1_000 * INTERVAL);
    expect(world.sent).toEqual([]);
  });

  test("grows a single-voter group immediately, but waits for a third node that is starting", async () => {
    const world = new World(2);
    world.change(() => world.fleet.add("g", "t"));
    await world.settle();
    const voters = () => world.fleet.group("g").members.length;
    expect(voters()).toBe(2);
    // An unrelated round has just run.
    world.change(() => world.fleet.join(3));
    await world.run(10);
    expect(voters()).toBe(3);
    world.change(() => world.fleet.join(4, ["other"]));
    const late = {
      type: "addGroup",
      name: "h",
      replicas: 3,
      module: "other",
      settings: {},
    } as const;
    world.change(() => world.fleet.send({ ...late, token: "h" }));
    await world.run(10);
    expect(world.fleet.group("h").members).toEqual([4]);
    world.change(() => world.fleet.join(5, ["other"]));
    await world.run(INTERVAL / 4);
    expect(world.fleet.group("h").members).toEqual([4]);
    world.change(() => world.fleet.join(6, ["other"]));
    await world.run(10);
    expect(world.fleet.group("h").members.length).toBe(3);
  });

  test("settles for two voters if no other node joins", async () => {
    const world = new World(1);
    world.change(() => world.fleet.add("g", "t"));
    await world.settle();
    world.change(() => world.fleet.join(2));
    await world.run(PAIR_DELAY_MS - 10);
    expect(world.sent).toEqual([]);
    await world.run(20);
    expect(world.fleet.group("g").members.length).toBe(2);
  });

  test("adds a second voter at once if a new group waits for it", async () => {
    const world = new World(1);
    world.change(() => world.fleet.add("g", "t"));
    await world.settle();
    world.needsVoters = true;
    world.change(() => world.fleet.join(2));
    await world.run(10);
    expect(world.fleet.group("g").members.length).toBe(2);
  });

  test("never records that a majority of the fleet's voters is unreachable", async () => {
    const world = new World(3);
    await world.settle();
    const marked = () =>
      [2, 3].filter((id) => world.fleet.state.nodes.get(id)?.unreachableSince !== null);
    for (const node of [2, 3]) world.peer(node, false);
    await world.run(2 * UNREACHABLE_AFTER_MS);
    expect(marked()).toEqual([2]);
    world.peer(2, true);
    await world.run(20);
    expect(marked()).toEqual([3]);
  });

  test("sets no new target until the current one is confirmed", async () => {
    const world = new World(3);
    await world.settle();
    world.fleet.add("g", "t", 1);
    world.fleet.confirmAll();
    world.confirms = false;
    const node = world.fleet.group("g").members[0] as number;
    world.change(() => world.fleet.send({ type: "leaveNode", node, now: world.time }));
    await world.run(100 * INTERVAL);
    expect(world.sent.length).toBe(1);
  });

  test("marks a node unreachable after a long outage, but not a brief one", async () => {
    const world = new World(3);
    await world.settle();
    world.peer(2, false);
    await world.run(UNREACHABLE_AFTER_MS - 10);
    world.peer(2, true);
    await world.run(10 * UNREACHABLE_AFTER_MS);
    expect(world.sent).toEqual([]);
    const { time } = world;
    world.peer(2, false);
    await world.run(10);
    // A repeated event keeps the original time.
    world.peer(2, false);
    expect(world.of(1).isReachable(2)).toBe(false);
    await world.run(UNREACHABLE_AFTER_MS + 10);
    expect(world.since(2)).toBe(time);
    world.peer(2, true);
    await world.run(10);
    expect(world.since(2)).toBe(null);
    expect(world.types()).toEqual(["markUnreachable", "markReachable"]);
  });

  test("purges a node after the window, and reactivates it when it returns", async () => {
    const world = new World(4);
    world.fleet.add("g", "t");
    await world.settle();
    const gone = world.fleet.group("g").members.find((id) => id !== 1) as number;
    world.peer(gone, false);
    await world.run(WINDOW - 1_000);
    expect(world.types()).toEqual(["markUnreachable"]);
    await world.run(10_000);
    expect(world.types()).toContain("purgeNode");
    expect(world.fleet.state.nodes.has(gone)).toBe(false);
    expect(world.fleet.group("g").members).not.toContain(gone);
    world.change(() => world.fleet.join(gone));
    world.peer(gone, true);
    await world.run(10_000);
    expect(world.since(gone)).toBe(null);
    expect(world.fleet.state.nodes.get(gone)?.state).toBe("active");
  });

  test("purges a diskless node as soon as it is marked unreachable", async () => {
    const world = new World(4);
    world.fleet.add("g", "t");
    await world.settle();
    const gone = world.fleet.group("g").members.find((id) => id !== 1) as number;
    world.change(() => world.fleet.join(gone, ["m"], 2, "z", { inMemory: true }));
    await world.settle();
    world.peer(gone, false);
    await world.run(UNREACHABLE_AFTER_MS - 10);
    expect(world.sent).toEqual([]);
    await world.run(10 * INTERVAL);
    expect(world.fleet.state.nodes.has(gone)).toBe(false);
    expect(world.fleet.group("g").members).toHaveLength(3);
    expect(world.fleet.group("g").members).not.toContain(gone);
  });

  test("an old unreachable mark is not enough to purge a node", async () => {
    const world = new World(3);
    await world.settle();
    world.fleet.send({ type: "markUnreachable", node: 3, since: world.time - 2 * WINDOW });
    world.lead(2);
    await world.run(PURGE_OBSERVED_MS - 1_000);
    expect(world.sent).toEqual([]);
    world.peer(3, true);
    await world.run(2 * PURGE_OBSERVED_MS);
    expect(world.types()).toEqual(["markReachable"]);
    world.fleet.send({ type: "markUnreachable", node: 1, since: world.time - 2 * WINDOW });
    world.lead(3);
    await world.run(PURGE_OBSERVED_MS + 1_000);
    expect(world.types()).toContain("purgeNode");
  });

  test("is unaffected by the wall clock moving backwards", async () => {
    const world = new World(3);
    world.ahead = 2 * WINDOW;
    await world.settle();
    world.loses = () => true;
    world.peer(3, false);
    await world.run(UNREACHABLE_AFTER_MS + 10);
    world.loses = () => false;
    world.ahead = 0;
    await world.run(2 * WATCH_RETRY_MS);
    expect(world.since(3)).toBe(world.time - UNREACHABLE_AFTER_MS - 10 - 2 * WATCH_RETRY_MS);
    world.peer(3, true);
    world.change(() => world.fleet.add("g", "t"));
    world.change(() => world.fleet.join(4));
    world.ahead = -2 * WINDOW;
    await world.run(60 * INTERVAL);
    expect(nextTargets(world.fleet.state, 1)).toEqual([]);
  });

  test("purges a node that was marked by a fast clock", async () => {
    const world = new World(4);
    await world.settle();
    world.ahead = 10 * WINDOW;
    world.peer(3, false);
    await world.run(2 * UNREACHABLE_AFTER_MS);
    world.ahead = 0;
    await world.run(WINDOW - 3 * UNREACHABLE_AFTER_MS);
    expect(world.types()).toEqual(["markUnreachable"]);
    await world.run(2 * UNREACHABLE_AFTER_MS);
    expect(world.fleet.state.nodes.has(3)).toBe(false);
    expect(world.types().filter((type) => type === "purgeNode")).toHaveLength(1);
  });

  test("every node lists unreachable peers, but only the leader marks them", async () => {
    const world = new World(3);
    await world.settle();
    const { time } = world;
    world.of(2).peerChanged(3, false);
    await world.run(10 * UNREACHABLE_AFTER_MS);
    expect(world.of(2).unreachable()).toEqual(new Map([[3, new Date(time)]]));
    expect(world.of(1).unreachable()).toEqual(new Map());
    expect(world.sent).toEqual([]);
    world.lead(2);
    await world.run(10);
    expect(world.sent.map(({ by, command }) => [by, command.type])).toEqual([
      [2, "markUnreachable"],
    ]);
    // A node without direct contact trusts the fleet's mark. The marked node ignores it.
    expect(world.of(1).unreachable()).toEqual(new Map([[3, new Date(time)]]));
    expect(world.of(3).unreachable()).toEqual(new Map());
    world.of(1).peerChanged(3, true);
    expect(world.of(1).unreachable()).toEqual(new Map());
  });

  test("a node that left and rejoined is reachable, whenever its disconnect was seen", async () => {
    const world = new World(3);
    await world.settle();
    const leave = { type: "leaveNode", node: 3, now: world.time } as const;
    world.peer(3, false);
    world.change(() => world.fleet.send(leave));
    await world.settle();
    expect(world.fleet.state.nodes.has(3)).toBe(false);
    world.peer(3, false);
    world.change(() => world.fleet.join(3, ["m"], 2));
    expect(world.of(1).isReachable(3)).toBe(true);
    expect(world.of(2).isReachable(3)).toBe(true);
    world.peer(3, false);
    expect(world.of(1).isReachable(3)).toBe(false);
  });

  test("a leader clears its own unreachable mark", async () => {
    const world = new World(3);
    await world.settle();
    world.fleet.send({ type: "markUnreachable", node: 2, since: world.time });
    world.lead(2);
    await world.run(10);
    expect(world.since(2)).toBe(null);
  });

  test("retries lost commands until it loses leadership", async () => {
    const world = new World(3);
    await world.settle();
    let losses = 3;
    world.loses = () => losses-- > 0;
    world.peer(3, false);
    await world.run(UNREACHABLE_AFTER_MS + 10 * WATCH_RETRY_MS);
    expect(world.types()).toEqual(Array.from({ length: 4 }, () => "markUnreachable"));
    losses = 2;
    world.peer(3, true);
    await world.run(10 * WATCH_RETRY_MS);
    expect(world.since(3)).toBe(null);
    world.loses = () => true;
    world.peer(3, false);
    await world.run(UNREACHABLE_AFTER_MS + 2 * WATCH_RETRY_MS);
    world.leader = 0;
    await world.run(WATCH_RETRY_MS);
    world.sent.length = 0;
    await world.run(100 * WATCH_RETRY_MS);
    expect(world.sent).toEqual([]);
    world.of(1).stop();
    world.leader = 1;
    world.of(1).leaderChanged();
    await world.run(100 * WATCH_RETRY_MS);
    expect(world.sent).toEqual([]);
  });

  test("converges on actual reachability after any history", async () => {
    for (let seed = 1; seed <= 20; seed++) {
      let state = seed;
      const random = (below: number) => {
        state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0;
        return (state >>> 8) % below;
      };
      const world = new World(5);
      world.loses = () => random(5) === 0;
      await world.run(20 * INTERVAL);
      const away = new Set<number>();
      for (let step = 0; step < 60; step++) {
        const node = 1 + random(5);
        const chance = random(3);
        if (chance === 0 && away.size < 2) away.add(node);
        else if (chance === 1) away.delete(node);
        world.peer(node, !away.has(node));
        const there = [1, 2, 3, 4, 5].filter((id) => !away.has(id));
        if (random(4) === 0 || away.has(world.leader)) {
          world.lead(there[random(there.length)] as number);
        }
        await world.run(random(2 * UNREACHABLE_AFTER_MS));
      }
      await world.run(20 * INTERVAL);
      const marked = [1, 2, 3, 4, 5].filter((id) => world.since(id) !== null);
      expect(marked, `seed ${seed}`).toEqual([...away].sort());
      world.sent.length = 0;
      await world.run(100 * INTERVAL);
      expect(world.sent, `seed ${seed}`).toEqual([]);
    }
  });
});

describe("probation", () => {
  const PERIOD = 100_000;
  const traits = { placesSafely: true, probationPeriod: PERIOD } as const;

  async function withNewcomer(): Promise<World> {
    const world = new World(3);
    for (const node of [1, 2, 3]) world.fleet.join(node, ["m"], 1, "z", traits);
    world.fleet.addShards(4);
    await world.settle();
    world.change(() => world.fleet.join(4, ["m"], 1, "z", traits));
    await world.run(PERIOD / 2);
    return world;
  }

  async function expectEndAfter(world: World, time: number): Promise<void> {
    await world.run(time - 100);
    expect(world.types()).not.toContain("endProbation");
    await world.run(200);
    expect(world.fleet.state.nodes.get(4)).not.toHaveProperty("onProbation");
  }

  test("ends on time although the leader changes and wall clocks jump", async () => {
    const world = await withNewcomer();
    world.ahead = 10 * PERIOD;
    world.lead(2);
    await expectEndAfter(world, PERIOD / 2);
  });

  test("starts over after an outage", async () => {
    const world = await withNewcomer();
    world.peer(4, false);
    await world.run(PERIOD);
    world.peer(4, true);
    await expectEndAfter(world, PERIOD);
  });

  test("starts over after a restart", async () => {
    const world = await withNewcomer();
    world.change(() => world.fleet.join(4, ["m"], 2, "z", traits));
    await expectEndAfter(world, PERIOD);
  });
});
