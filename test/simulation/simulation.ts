/**
 * Deterministic simulation of real nodes on simulated engines. Under client load and background
 * tasks (`tasks/`), shards split and merge, replicas and leaders move, messages are lost, and nodes
 * crash and restart.
 *
 * The seed determines the whole run. The first violation of `invariants/` ends it.
 */

import { RaftFleetFunctions } from "../../ts/node/api/raft-fleet.ts";
import { RaftKVFunctions } from "../../ts/node/api/raft-kv.ts";
import { NodeLifecycle } from "../../ts/node/lifecycle.ts";
import { PARTS } from "../../ts/parts/nodes.ts";
import { bypassFastPath } from "../integration/node/support/fast-path.ts";
import { setLegacyGroups } from "../integration/node/support/legacy-groups.ts";
import { Callers } from "./callers.ts";
import { Calls, type IdKeyspace, KEYSPACE } from "./calls.ts";
import { checkFinalState, type RunRecord } from "./final-checks.ts";
import { messageOf, runIn } from "./harness.ts";
import { AvailabilityChecker } from "./invariants/availability.ts";
import { checkBoundedTime } from "./invariants/bounded-time.ts";
import { Effects } from "./invariants/exactly-once.ts";
import { HookChecker } from "./invariants/hooks.ts";
import { checkOneOwner } from "./invariants/one-owner.ts";
import { ProgressChecker } from "./invariants/progress.ts";
import { mutatingModule } from "./mutating-module.ts";
import { Oracle } from "./oracle.ts";
import {
  allowLoadShedding,
  fillHeaps,
  fillLogs,
  holdBatches,
  simulateTurns,
  slowCommands,
} from "./patch.ts";
import { changePolicies, FEW, policyIn } from "./policies.ts";
import { PutEngine } from "./puts/engine.ts";
import type { RunOptions, Summary } from "./summary.ts";
import { BackgroundTasks } from "./tasks/all.ts";
import { TRANSIENT_GROUP } from "./tasks/transient-group.ts";
import { type Owner, VirtualTime } from "./virtual-time.ts";
import { AlarmWorkload } from "./workloads/alarms.ts";
import { BulkWorkload } from "./workloads/bulk.ts";
import { RandomWorkload } from "./workloads/random.ts";
import { TtlWorkload } from "./workloads/ttl.ts";
import { WatchClient } from "./workloads/watch.ts";
import { World } from "./world.ts";

/** Fraction of a leader's local commands that bypass the fast path. */
const SENT = 0.1;

/** Shard states in which extra crashes are injected. */
const STEPS: readonly string[] = ["copying", "handedOver", "awaiting", "extending", "drained"];

/** Longer than most crashes, so that few nodes are purged. */
const PURGE_WINDOW_MS = 5_000;

/** How far a wall clock may be off, in milliseconds. */
const CLOCK_JUMP_MS_MAX = 7_200_000;

/** Poll interval of the availability check. */
const POLL_MS = 50;

const PAUSE_MS_MAX = 6_000;

/** Default duration of load and faults, in milliseconds. */
const DURATION = 12_000;

interface SimulatedNode {
  readonly name: string;
  readonly listen: string;
  owner: Owner;
  process: string;
  lifecycle: NodeLifecycle | undefined;
  keyspace: IdKeyspace | undefined;
  fleet: RaftFleetFunctions | undefined;
  starts: number;
}

/** Runs a seed. @throws the violated invariant, with the end of the trace */
export async function simulate(seed: number, options: RunOptions = {}): Promise<Summary> {
  const simulation = new Simulation(seed, options);
  setLegacyGroups(simulation.tasks.hasLegacyGroup, TRANSIENT_GROUP);
  const uncrowd = seed % 3 === 0 ? holdBatches() : undefined;
  const unfill = seed % 4 === 0 ? fillHeaps() : undefined;
  const unclog = seed % 7 === 6 ? fillLogs() : undefined;
  const hasten = seed % 26 > 12 ? slowCommands() : undefined;
  const expectLess = allowLoadShedding();
  const realTurns = simulateTurns(simulation.time, seed % 5 < 2);
  const { duration = DURATION } = options;
  const only = ["transactions", "backlog", "indexes", "snapshots", "sharing"].find(
    (kind) => kind === options.tasks?.[0],
  );
  const way = only ?? "kept";
  const again = `node scripts/simulate.mjs --seed ${seed} --duration ${duration} --way ${way}`;
  try {
    return await runIn(simulation.world, again, () => simulation.run());
  } finally {
    setLegacyGroups(false);
    uncrowd?.();
    unfill?.();
    unclog?.();
    hasten?.();
    expectLess();
    realTurns();
  }
}

class Simulation {
  readonly time: VirtualTime;
  readonly world: World;
  private readonly options: RunOptions;
  private readonly calls: Calls;
  private readonly effects = new Effects((error) => this.time.fail(error));
  private readonly oracle: Oracle;
  private readonly served = new AvailabilityChecker();
  private readonly progress: ProgressChecker;
  private readonly ttlWorkload: TtlWorkload;
  private readonly alarms: AlarmWorkload;
  private readonly bulkWorkload: BulkWorkload;
  private readonly randomWorkload: RandomWorkload;
  private readonly watchClient: WatchClient;
  private readonly callers: Callers;
  readonly tasks: BackgroundTasks;
  /** `null` in runs without hooks. */
  private readonly told: HookChecker | null;
  private readonly nodes: SimulatedNode[] = [];
  private readonly keys: string[];
  private moves = 0;
  private crashes = 0;
  private replaced = 0;
  private starting = 0;
  private named = 0;
  private hasLost = false;
  private hasFaults = true;
  private leaving: SimulatedNode | undefined;
  private readonly copies: boolean;

  constructor(seed: number, options: RunOptions) {
    this.copies = seed % 7 > 2;
    this.options = options;
    this.time = new VirtualTime(seed);
    this.world = new World(
      this.time,
      options.tasks?.includes("ledger") && seed % 2 === 1 ? PutEngine : undefined,
    );
    this.world.isSharing =
      options.tasks?.some((it) => it === "sharing" || it === "ledger") || seed % 4 >= 2;
    this.progress = new ProgressChecker(this.time);
    this.world.chaos.keepsOrder = options.keepsOrder ?? true;
    this.calls = new Calls(this.time);
    this.randomWorkload = new RandomWorkload(this.time, seed);
    this.ttlWorkload = new TtlWorkload(this.time, this.randomWorkload.options.expiry !== undefined);
    this.alarms = new AlarmWorkload(this.time);
    this.bulkWorkload = new BulkWorkload(this.time);
    this.calls.slow = ({ id, key, begun, outcome }) =>
      this.world.trace(`slow: ${id} on ${key}, ${outcome}, begun at`, begun);
    this.keys = Array.from({ length: 30 }, (_, at) => `key-${at}`);
    const { time, calls, ttlWorkload, alarms, bulkWorkload, randomWorkload, nodes, keys } = this;
    const { progress } = this;
    this.callers = new Callers({
      time,
      calls,
      progress,
      ttlWorkload,
      alarms,
      bulkWorkload,
      randomWorkload,
      nodes,
      keys,
      options,
      isLeaving: (node) => node === this.leaving || !nodes.includes(node as SimulatedNode),
    });
    const happened = (id: string) => this.effects.happened(id);
    this.oracle = new Oracle({
      keys: this.keys,
      happened,
      executions: randomWorkload.executions,
      differs: (error) => this.time.fail(error),
    });
    const { histories } = this.oracle;
    this.watchClient = new WatchClient(this.time, (key) => histories.of(key), randomWorkload.shown);
    const { world, oracle } = this;
    const { shown } = randomWorkload;
    const restart = (owner: Owner) => this.restart(owner);
    const run = { world, oracle, calls, progress, shown, nodes, keys, options, restart };
    this.tasks = new BackgroundTasks(run, seed);
    const told = new HookChecker(time, (key) => histories.of(key), time.chance(0.5));
    this.told = this.time.chance(0.5) ? told : null;
    this.world.watchers.push((group, index, entry) => this.committed(group, index, entry));
  }

  async run(): Promise<Summary> {
    const { time } = this;
    const count = time.pick([2, 3, 3, 4])!;
    for (let at = 0; at < count; at++) this.addNode();
    for (const node of this.nodes) this.start(node);
    await this.time.until("a cluster", () =>
      this.nodes.every(({ keyspace }) => keyspace !== undefined),
    );
    for (const node of this.nodes) this.callers.start(node);
    void this.watchClient.run(() => time.pick(this.nodes)!);
    this.scheduleFault();
    changePolicies(this.world, this.nodes, () => this.callers.isRunning);
    this.tasks.start();
    this.watchTime();
    this.watchGroups();
    await time.run(this.options.duration ?? DURATION);
    this.endFaults();
    if (this.options.calm !== undefined) await time.run(this.options.calm);
    await this.quiesce();
    await checkFinalState(this.record());
    const { hash } = this.world;
    const { slowest, failures, queries, all } = this.calls;
    const { moves, crashes, replaced } = this;
    const { steps } = time;
    const longest = { outage: this.served.longest, stall: this.progress.longest };
    const counted = { commands: all.length, queries, moves, crashes, replaced };
    return { hash, steps, ...counted, slowest, ...longest, failures, tasks: this.tasks.outcomes };
  }

  // Nodes

  private addNode(): SimulatedNode {
    const name = `n${++this.named}`;
    const node: SimulatedNode = {
      ...{ name, listen: `${name}:1`, owner: { alive: false }, process: "", starts: 0 },
      ...{ lifecycle: undefined, keyspace: undefined, fleet: undefined },
    };
    this.nodes.push(node);
    return node;
  }

  private start(node: SimulatedNode): void {
    const owner = { alive: true };
    node.owner = owner;
    node.process = `${node.name}.${++node.starts}`;
    const lifecycle = new NodeLifecycle(
      PARTS,
      {
        ...{ listen: node.listen, seeds: this.nodes.slice(0, 3).map(({ listen }) => listen) },
        ...{
          dataDir: `/${node.name}`,
          insecure: true,
          logger: null,
          balancingInterval: 100,
          nodeProbationPeriod: 0,
          nodePurgeFailureTimeWindow: PURGE_WINDOW_MS,
        },
        ...{ statsCollectionInterval: 300, workflowExecutionInterval: 200 },
        ...{ shardIneligiblePeriodAfterSplitOrMerge: 200, workflowLockPeriod: 5_000 },
      },
      this.world.opener(owner),
    );
    node.lifecycle = lifecycle;
    this.starting++;
    void this.time.as(owner, () => this.open(node, owner, lifecycle));
  }

  private async open(node: SimulatedNode, owner: Owner, lifecycle: NodeLifecycle): Promise<void> {
    const fleet = new RaftFleetFunctions(lifecycle);
    const kv = new RaftKVFunctions(lifecycle);
    kv.events.on("split", () => this.moves++);
    kv.events.on("merge", () => this.moves++);
    try {
      await fleet.activate(`zone ${this.nodes.indexOf(node) % 3}`);
      for (;;) {
        try {
          await kv.init();
          await this.tasks.bind({ fleet, kv, owner });
          const keyspace = await this.openKeyspace(fleet, kv, owner);
          bypassFastPath(lifecycle.core(), () => this.time.chance(SENT));
          if (node.owner === owner) Object.assign(node, { keyspace, fleet });
          this.starting--;
          return;
        } catch (error) {
          // There is temporarily no leader. Retry, as an application would.
          this.world.trace(`retries ${messageOf(error)}`);
          await this.time.pause(owner, 100);
        }
      }
    } catch (error) {
      this.time.fail(error);
    }
  }

  private async openKeyspace(
    fleet: RaftFleetFunctions,
    kv: RaftKVFunctions,
    owner: Owner,
  ): Promise<IdKeyspace> {
    const { randomWorkload, bulkWorkload, ttlWorkload, alarms } = this;
    const told = this.told?.hook(owner) ?? null;
    await randomWorkload.addGroup(fleet, told);
    const hook = randomWorkload.hook(bulkWorkload.hook(ttlWorkload.hook(alarms.hook(told))));
    const module = randomWorkload.module(
      bulkWorkload.module(ttlWorkload.module(alarms.module(mutatingModule()))),
    );
    return kv.openKeyspace(
      KEYSPACE,
      { ...module, copies: this.copies },
      hook,
      policyIn(this.world, FEW),
      {
        ...randomWorkload.options,
        ...(this.tasks.hasListings && { ordered: true }),
      },
    );
  }

  private crash(node: SimulatedNode, away: number): void {
    const { lifecycle, owner } = node;
    if (!owner.alive || lifecycle === undefined) return;
    this.crashes++;
    this.world.trace(`crash of ${node.name}`);
    owner.alive = false;
    if (node.keyspace === undefined) this.starting--;
    node.keyspace = undefined;
    node.lifecycle = undefined;
    this.calls.died(node.process);
    const engine = this.world.running.find((running) => running.owner === owner);
    if (engine !== undefined) this.world.stopped(engine);
    this.time.schedule(undefined, away, () => {
      this.start(node);
      this.callers.start(node);
      this.injectSecondFault();
    });
  }

  /** Restarts a node gracefully and checks that all its calls settle. */
  private async restart(owner: Owner): Promise<void> {
    const node = this.nodes.find((one) => one.owner === owner);
    const lifecycle = node?.lifecycle;
    if (node === undefined || lifecycle === undefined || this.starting > 0) return;
    if (!this.world.canMiss(lifecycle.core().nodeId)) return;
    node.keyspace = undefined;
    this.starting++;
    await lifecycle.close();
    await this.time.pause(owner, 1);
    const open = [...this.calls.pending].find(({ process }) => process === node.process);
    if (open !== undefined) throw new Error(`${open.id} is not settled, and its node is closed`);
    this.crash(node, this.time.between(50, 2_500));
  }

  // Faults

  private scheduleFault(): void {
    const { time } = this;
    time.schedule(undefined, time.between(50, 900), () => {
      if (!this.hasFaults) return;
      this.faults[Math.floor(time.random() * this.faults.length)]?.();
      this.scheduleFault();
    });
  }

  private endFaults(): void {
    this.hasFaults = false;
    this.network(0, 0);
    this.world.chaos.slow = 0;
  }

  private readonly faults: readonly (() => void)[] = [
    () => this.crashSome(),
    () => this.haltSome(),
    () => this.crashHard(false),
    () => this.crashHard(true),
    () => this.replaceSome(),
    () => this.someGroup()?.depose(false),
    () => this.someGroup()?.depose(true),
    () => this.snapshot(),
    () => this.snapshot(),
    () => this.network(this.options.losesMessages === false ? 0 : 0.05, 0.05),
    () => this.network(0, 0),
    () => {
      this.world.chaos.slow = this.time.pick([0, 0.05, 0.3])!;
    },
    () => this.moveClock(),
  ];

  private crashSome(): void {
    const node = this.time.pick(this.nodes);
    const engine = this.world.running.find(({ owner }) => owner === node?.owner);
    if (node?.keyspace === undefined || engine === undefined || this.leaving === node) return;
    // Keep a majority available. Other nodes may be restarting.
    if (engine.isAwake && !this.world.canMiss(engine.node)) return;
    this.crash(node, this.time.between(50, 2_500));
  }

  /** Pauses a leader, provided that a majority remains. */
  private haltSome(): void {
    const engine = this.world.engine(this.someGroup()?.leader ?? 0);
    if (engine?.isAwake !== true || !this.world.canMiss(engine.node)) return;
    this.world.pause(engine, this.time.between(10, PAUSE_MS_MAX));
  }

  /** Sometimes injects a second fault just after a restart, when the cluster is most exposed. */
  private injectSecondFault(): void {
    const { time } = this;
    if (!this.hasFaults || time.chance(0.5)) return;
    const strike = time.pick([() => this.haltSome(), () => this.crashSome()]);
    time.schedule(undefined, time.between(0, time.pick([5, 100, 1_000]) ?? 0), () => strike?.());
  }

  /** Crashes one node or all nodes. One of them may lose its data directory. */
  private crashHard(isEverybody: boolean): void {
    const up = this.nodes.filter(({ keyspace }) => keyspace !== undefined);
    const node = this.time.pick(up);
    if (this.starting > 0 || up.length < this.nodes.length) return;
    const id = node?.lifecycle?.core().nodeId;
    if (node === undefined || id === undefined) return;
    // Only once per run: losing a second replica too early would destroy a group.
    const isLost =
      !this.hasLost && this.world.canLose(id, this.oracle.fleet!) && this.time.chance(0.5);
    if (!isEverybody && !isLost) return;
    for (const one of isEverybody ? up : [node]) this.crash(one, this.time.between(50, 2_500));
    if (isEverybody) this.tasks.loseMemory();
    if (!isLost) return;
    this.hasLost = true;
    this.world.trace(`${node.name} loses its directory`);
    this.world.loseDisk(`/${node.name}`);
  }

  /** A node leaves for good, and another joins. */
  private replaceSome(): void {
    const up = this.nodes.filter(({ keyspace }) => keyspace !== undefined);
    if (this.starting > 0 || up.length < 3 || up.length < this.nodes.length) return;
    // While a lost node is still registered, a new group could have two members and lose one.
    const known = up[0]?.lifecycle?.core().fleet.nodes.size;
    if (known !== this.nodes.length) return;
    const added = this.addNode();
    this.start(added);
    this.callers.start(added);
    // The first nodes are seeds.
    const leaving = up.at(-1) as SimulatedNode;
    this.world.trace(`${leaving.name} leaves`);
    this.leaving = leaving;
    this.starting++;
    void this.time.as(leaving.owner, async () => {
      try {
        await this.leave(leaving);
        this.starting--;
        this.replaced++;
        this.leaving = undefined;
        this.world.trace(`${leaving.name} has left`);
        // Its clients keep running against the remaining nodes.
        this.nodes.splice(this.nodes.indexOf(leaving), 1);
      } catch (error) {
        this.time.fail(error);
      }
    });
  }

  /** Deactivates a node, retrying while there is no leader. */
  private async leave({ lifecycle, owner }: SimulatedNode): Promise<void> {
    while (lifecycle?.activeCore() !== undefined) {
      try {
        await lifecycle.deactivate();
      } catch (error) {
        this.world.trace(`does not leave yet: ${messageOf(error)}`);
        if (!this.callers.isRunning) this.tasks.findSuccessor(owner);
        await this.time.pause(owner, 200);
      }
    }
  }

  /** Skews or resets a node's wall clock. */
  private moveClock(): void {
    const { name, owner } = this.time.pick(this.nodes)!;
    owner.ahead = this.time.pick([0, 1, -1])! * this.time.between(0, CLOCK_JUMP_MS_MAX);
    this.world.wasClockMoved ||= owner.ahead !== 0;
    this.world.trace(`moves the clock of ${name}`, owner.ahead);
  }

  private someGroup() {
    return this.time.pick([...this.world.groups.values()].filter(({ leader }) => leader !== 0));
  }

  private snapshot(): void {
    const engine = this.time.pick(this.world.running);
    for (const group of this.world.groups.values()) engine?.requestSnapshot(group);
  }

  private network(lost: number, doubled: number): void {
    this.world.chaos.lost = lost;
    this.world.chaos.doubled = doubled;
  }

  // Invariants

  private committed(...[group, index, entry]: Parameters<World["watchers"][number]>): void {
    const changed = this.oracle.apply(group, index, entry);
    if (!changed) return;
    for (const id of this.oracle.groups) {
      if (this.world.groupOf(id) === undefined && id !== group.id) this.oracle.forget(id);
    }
    const { shards } = this.oracle;
    if (shards.length > 0) checkOneOwner(shards);
    const machine = shards.find((shard) => shard.group === group.id);
    if (machine === undefined || !STEPS.includes(machine.statusName)) return;
    if (!this.hasFaults || !this.time.chance(0.08)) return;
    this.time.schedule(undefined, this.time.pick([0, 1, 10])!, () => this.crashSome());
  }

  private watchTime(): void {
    this.time.schedule(undefined, 1_000, () => {
      checkBoundedTime(this.calls.pending, this.time.now);
      this.watchTime();
    });
  }

  private watchGroups(): void {
    this.time.schedule(undefined, POLL_MS, () => {
      const groups = [...this.world.groups.values()];
      const wanted = groups.filter(({ id }) => this.oracle.isWanted(id));
      this.served.poll(wanted, this.time.now, (id) => this.tasks.mayLackCode(id));
      // A tenant without its module excuses no other keyspace.
      const needed = wanted.filter(({ id }) => !this.tasks.isOfTenants(id));
      this.progress.poll(needed, this.world.chaos.lost > 0);
      this.watchGroups();
    });
  }

  private record(): RunRecord {
    const { time, world, calls, effects, oracle, nodes, keys, tasks, told } = this;
    const { ttlWorkload, alarms, bulkWorkload, randomWorkload, watchClient } = this;
    return {
      ...{ time, world, calls, effects, oracle, nodes, keys, tasks, told },
      ...{ ttlWorkload, alarms, bulkWorkload, randomWorkload, watchClient },
    };
  }

  /** Stops the load, then waits for nodes, calls and workflows to settle. */
  private async quiesce(): Promise<void> {
    this.callers.isRunning = false;
    this.tasks.stop();
    this.randomWorkload.isQuiet = true;
    await this.time.until(
      "rest of the nodes",
      () => this.starting === 0 && this.nodes.every(({ keyspace }) => keyspace !== undefined),
    );
    await this.time.until("answer of all calls", () => this.calls.pending.size === 0);
    await this.tasks.finish();
    await this.time.run(8_000);
  }
}
