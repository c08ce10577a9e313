/** The planner, load reporters, directory and fleet of a cluster whose load is computed. */
import { AUTOMATIC_POLICY, type SplitMergePolicyFields } from "../../../../ts/base/policy.ts";
import { type Decision, HASH_SPACE } from "../../../../ts/cluster/directory/state.ts";
import type { Workflow } from "../../../../ts/cluster/directory/workflow.ts";
import { firstLeader } from "../../../../ts/cluster/planner/first-leader.ts";
import { idLoad } from "../../../../ts/cluster/planner/id-lookups.ts";
import { type LedShard, LoadReporter } from "../../../../ts/cluster/planner/load-reporter.ts";
import { Planner } from "../../../../ts/cluster/planner/planner.ts";
import { Directory } from "../directory/model.ts";
import { Fleet } from "../placement/harness.ts";
import { Timers } from "../timers.ts";

export const MIB: number = 2 ** 20;
const SECOND = 1_000;

/** A keyspace's data, and the load that its callers offer, in threads. Both are spread evenly. */
export interface Demand {
  bytes?: number;
  /** Further bytes, in one key. */
  largeKey?: number;
  /** Bytes of idempotency keys, and further ones of one key. */
  ids?: number;
  hotKeyIds?: number;
  /** Time in the module, at 1 ms per call. */
  module?: number;
  /** Time around the module on the event loop or the engine thread, at 0.05 ms per call. */
  overhead?: number;
  engine?: number;
  /** Further time in the module, for one key. */
  hotKey?: number;
  /** Whether the leader's own process makes the calls. */
  isLocal?: boolean;
}

/** A member, with its application's own use of the event loop. */
export interface Node {
  application: number;
  /** Its quota, if that is below one core. */
  capacity: number;
  machine: string;
  memory: number;
  isUnfit: boolean;
  isDown: boolean;
}

export class Cluster {
  readonly directory = new Directory();
  readonly fleet: Fleet;
  readonly nodes = new Map<number, Node>();
  readonly demands = new Map<string, Demand>();
  readonly decisions: Decision[] = [];
  /** The cores of each machine. */
  cores = 4;
  /** Whether commands to the fleet are lost. */
  losesMoves = false;
  moves = 0;
  polls = 0;
  private readonly reporters = new Map<number, LoadReporter>();
  private readonly totals = new Map<
    number,
    { eventLoop: number; served: number; engine: number }
  >();
  /** The share of the offered load that is served. Callers wait for the slowest shard. */
  served = 1;
  private readonly timers = new Timers();
  planner: Planner | undefined;

  constructor(count = 3) {
    const ids = Array.from({ length: count }, (_, at) => at + 1);
    this.fleet = Fleet.of(...ids);
    for (const id of ids) this.addNode(id);
    this.startPlanner();
  }

  /** Starts a planner without a past, as after a change of the directory's leader. */
  startPlanner(): void {
    const { directory, fleet } = this;
    this.planner?.stop();
    this.planner = new Planner(
      {
        node: 1,
        now: () => directory.now,
        schedule: (delay, callback) => this.timers.add(directory.now + delay, callback),
        directory: () => directory.state,
        command: async (command) => directory.send(command),
        isDown: () => false,
        fleet: () => fleet.state,
        coverage: () => "all",
        cooldownMs: 2 * SECOND,
        poll: async (node, keyspaces) => {
          this.polls++;
          if (this.node(node).isDown) throw new Error("down");
          return this.reporters.get(node)!.report(keyspaces);
        },
        preferLeader: async (command) => {
          this.moves++;
          if (this.losesMoves) throw new Error("lost");
          return fleet.send(command);
        },
        decided: (_, decision) => this.decisions.push(decision),
      },
      { statsCollectionInterval: SECOND, workflowExecutionInterval: SECOND },
    );
    this.planner.start();
  }

  node(id: number): Node {
    return this.nodes.get(id)!;
  }

  open(name: string, demand: Demand = {}, policy: SplitMergePolicyFields = AUTOMATIC_POLICY): void {
    this.demands.set(name, demand);
    this.directory.register(name, { maxKeysPerShard: undefined, ...policy }, name, {
      isKept: true,
    });
    this.finishWorkflows();
  }

  /** Splits every shard of a keyspace `times` times, and deals the leaders out to the nodes. */
  scatter(name: string, times: number): void {
    for (let round = 0; round < times; round++) {
      for (const shard of this.directory.names(name)!) {
        this.directory.send({ type: "split", shard });
        this.finishWorkflows();
      }
    }
    for (const [at, shard] of this.directory.names(name)!.entries())
      this.lead(shard, 1 + (at % this.nodes.size));
  }

  lead(name: string, node: number, by: "placement" | "operator" = "placement"): void {
    this.fleet.send({
      type: "preferLeader",
      name,
      node,
      ...(by === "placement" && { spreads: true }),
    });
    this.fleet.confirmAll();
  }

  leaderOf(shard: string): number {
    return this.fleet.group(shard).members[0]!;
  }

  /** The leaders of all shards, by keyspace and range. */
  leaders(): number[] {
    return this.directory.shards().map(({ shard }) => this.leaderOf(shard.name));
  }

  /** Lets time pass, and returns the kinds of the decisions made meanwhile. */
  async run(seconds: number, each: (second: number) => void = () => undefined): Promise<string[]> {
    const before = this.decisions.length;
    for (let second = 0; second < seconds; second++) {
      each(second);
      this.work();
      const { timers, directory } = this;
      for (let due = timers.next(directory.now); due; due = timers.next(directory.now))
        await due.callback();
      this.fleet.confirmAll();
      this.finishWorkflows();
    }
    return this.decisions.slice(before).map(({ kind }) => kind);
  }

  private addNode(id: number): void {
    const node = { application: 0, capacity: 1, machine: `m${id}`, memory: 4_096 * MIB };
    this.nodes.set(id, { ...node, isUnfit: false, isDown: false });
    const totals = { eventLoop: 0, served: 0, engine: 0 };
    this.totals.set(id, totals);
    let [takenAt, periodMs] = [this.directory.now, 0];
    const reporter = new LoadReporter({
      calls: { handle: () => undefined },
      times: () => {
        [takenAt, periodMs] = [this.directory.now, this.directory.now - takenAt];
        return { elapsed: takenAt - 1_000_000, ...totals };
      },
      takeShards: () => this.ledBy(id, periodMs * this.served),
      takeConditions: () => {
        const { machine, memory, isUnfit, capacity } = this.node(id);
        const [application, shards] = this.usageOf(machine);
        const cores = capacity < 1 ? capacity : this.cores;
        const spareCores = Math.max(0, cores - application - shards * this.served);
        return { machine, memory, isUnfit, spareCores, capacity };
      },
    });
    this.reporters.set(id, reporter);
  }

  /** The shards of a node, with the work that they are offered in `periodMs`. */
  private ledBy(id: number, periodMs: number): (LedShard & { overhead: number; engine: number })[] {
    const led = this.directory.shards().filter(({ shard }) => this.leaderOf(shard.name) === id);
    return led.map(({ keyspace, shard: { group, start, end } }) => {
      const demand = this.demands.get(keyspace)!;
      const share = (of = 0) => (of * (end - start)) / HASH_SPACE;
      const hotKeyMs = start === 0 ? (demand.hotKey ?? 0) * periodMs : 0;
      const moduleMs = share(demand.module) * periodMs + hotKeyMs;
      const [overhead, engine] = [
        share(demand.overhead) * periodMs,
        share(demand.engine) * periodMs,
      ];
      const calls = moduleMs + (overhead + engine) / 0.05;
      const keyBytes = start === 0 ? (demand.largeKey ?? 0) : 0;
      const hotKeyIds = start === 0 ? (demand.hotKeyIds ?? 0) : 0;
      return {
        ids: idLoad(share(demand.ids) + hotKeyIds),
        ...{ keyspace, group, start, end, keys: end - start },
        ...{ bytes: share(demand.bytes) + keyBytes, keyBytes },
        ...{ calls, localCalls: demand.isLocal ? calls : 0, moduleMs, overhead, engine },
        hotKeyMs: Math.max(0, 2 * hotKeyMs - moduleMs),
      };
    });
  }

  /** The load offered to a node's event loop and engine thread. */
  private offered(id: number): [eventLoop: number, engine: number] {
    const led = this.ledBy(id, 1);
    const sum = (of: "moduleMs" | "overhead" | "engine") =>
      led.reduce((all, it) => all + it[of], 0);
    return [sum("moduleMs") + sum("overhead"), sum("engine")];
  }

  private usageOf(machine: string): [application: number, offered: number] {
    const usage: [number, number] = [0, 0];
    for (const [id, node] of this.nodes) {
      if (node.machine !== machine) continue;
      const [eventLoop, engine] = this.offered(id);
      usage[0] += node.application;
      usage[1] += eventLoop + engine;
    }
    return usage;
  }

  private work(): void {
    this.directory.now += SECOND;
    this.served = 1;
    for (const [id, { application, machine, capacity }] of this.nodes) {
      const [[eventLoop, engine], [all, offered]] = [this.offered(id), this.usageOf(machine)];
      const limits = [
        (capacity - application) / eventLoop,
        1 / engine,
        (this.cores - all) / offered,
      ];
      this.served = Math.min(this.served, ...limits.filter((limit) => !Number.isNaN(limit)));
    }
    for (const [id, totals] of this.totals) {
      const [eventLoop = 0, engine = 0] = this.offered(id).map((it) => it * this.served * SECOND);
      totals.eventLoop += eventLoop + this.node(id).application * SECOND;
      totals.served += eventLoop;
      totals.engine += engine;
    }
  }

  private finishWorkflows(): void {
    for (const workflow of this.directory.running()) {
      if (workflow.step === "createGroup") this.createGroup(workflow);
      this.directory.finish(workflow.id);
      if (workflow.kind !== "merge") continue;
      const { id, name, members } = this.fleet.group(workflow.sender.name);
      this.fleet.send({ type: "removeGroup", name });
      for (const node of members) this.fleet.send({ type: "confirmRemoved", group: id, node });
    }
  }

  private createGroup(workflow: Workflow): void {
    if (workflow.kind === "deregister") return;
    const { fleet, directory } = this;
    const [{ name, token }, settings] = [workflow.receiver, { keyspace: workflow.keyspace }];
    fleet.send({ type: "addGroup", name, token, replicas: 3, module: "m", settings });
    fleet.confirmAll();
    const leader = firstLeader(fleet.group(name), directory.state, fleet.state);
    if (leader !== undefined) this.lead(name, leader);
    const group = fleet.group(name).id;
    directory.send({ type: "advance", workflow: workflow.id, step: "createGroup", group });
  }
}
