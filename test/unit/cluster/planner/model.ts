/** The planner, load reporters, directory and fleet of a cluster whose load is computed. */
import { pickOverrides } from "../../../../ts/base/group-overrides.ts";
import {
  AUTOMATIC_POLICY,
  isAutomatic,
  type SplitMergePolicyFields,
} from "../../../../ts/base/policy.ts";
import {
  type Decision,
  HASH_SPACE,
  type KeyspaceSettings,
} from "../../../../ts/cluster/directory/state.ts";
import { isMove, isTransfer, type Workflow } from "../../../../ts/cluster/directory/workflow.ts";
import { BASE_LEVEL_FLAGS } from "../../../../ts/cluster/placement/feature-level.ts";
import { type FleetGroup, raftGroupOf } from "../../../../ts/cluster/placement/group.ts";
import { eligibleNodes, hasModule } from "../../../../ts/cluster/placement/state.ts";
import { mayShare } from "../../../../ts/cluster/planner/departures.ts";
import { firstLeader } from "../../../../ts/cluster/planner/first-leader.ts";
import { idLoad } from "../../../../ts/cluster/planner/id-lookups.ts";
import { type LedShard, LoadReporter } from "../../../../ts/cluster/planner/load-reporter.ts";
import { Planner } from "../../../../ts/cluster/planner/planner.ts";
import type { Work } from "../../../../ts/shard/module/work-meter.ts";
import { Directory } from "../directory/model.ts";
import { Fleet } from "../placement/harness.ts";
import { Timers } from "../timers.ts";

export const MIB: number = 2 ** 20;
const SECOND = 1_000;
/** The bytes that a transfer copies per second. It takes one second more than that. */
const COPY_RATE = 200 * MIB;
/** What a write costs a follower's engine thread, relative to the leader's. */
const FOLLOWER_SHARE = 0.6;

type OfferedShard = LedShard & { overhead: number; engine: number };

/** The work that a member is offered, in threads. */
interface Offer {
  eventLoop: number;
  engine: number;
  readonly shards: OfferedShard[];
}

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
  /** Further time on the engine thread, most of which each follower spends too. */
  writes?: number;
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
  /** Whether feature level 5 is enabled. */
  isSharing = true;
  /** The planner's commands to the directory. */
  readonly commands: { readonly type: string }[] = [];
  moves = 0;
  polls = 0;
  private readonly reporters = new Map<number, LoadReporter>();
  private readonly totals = new Map<
    number,
    { eventLoop: number; served: number; engine: number }
  >();
  /** The share of the offered load that is served. Callers wait for the slowest shard. */
  served = 1;
  private offers = new Map<number, Offer>();
  /** When each running transfer will have copied its range. */
  private readonly copiedAt = new Map<number, number>();
  private readonly timers = new Timers();
  private timerNow = this.directory.now;
  private noticed: unknown;
  planner: Planner | undefined;

  constructor(count = 3) {
    const ids = Array.from({ length: count }, (_, at) => at + 1);
    this.fleet = Fleet.of(...ids);
    for (const id of ids) this.restart(id, ["m"]);
    this.fleet.settle();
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
        schedule: (delay, callback) => this.timers.add(this.timerNow + delay, callback),
        directory: () => directory.state,
        command: async (command) => {
          this.commands.push(command);
          return directory.send(command);
        },
        isDown: () => false,
        fleet: () => fleet.state,
        isSharing: () => this.isSharing,
        coverage: (name) => (eligibleNodes(fleet.state, name).length > 0 ? "all" : "none"),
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

  /** Opens a keyspace, by default on all members. Its module has its name. */
  open(
    name: string,
    demand: Demand = {},
    policy: SplitMergePolicyFields = AUTOMATIC_POLICY,
    {
      on = [...this.nodes.keys()],
      ...settings
    }: Partial<KeyspaceSettings> & { on?: number[] } = {},
  ): void {
    this.demands.set(name, demand);
    for (const node of on) this.bind(node, name);
    const more = { isKept: true, replicas: 3, ...settings };
    this.directory.register(name, { maxKeysPerShard: undefined, ...policy }, name, more);
    this.advanceWorkflows();
  }

  bind(node: number, ...modules: string[]): void {
    this.fleet.send({ type: "bindModules", node, modules });
  }

  /** Restarts a member with these keyspaces. */
  restart(node: number, modules: string[]): void {
    const incarnation = this.fleet.state.nodes.get(node)!.incarnation + 1;
    const reply = this.fleet.join(node, modules, incarnation, "z", BASE_LEVEL_FLAGS);
    if (!reply.ok) throw new Error(reply.message);
  }

  /** Splits every shard of a keyspace `times` times, and deals the leaders out to the nodes. */
  scatter(name: string, times: number): void {
    for (let round = 0; round < times; round++) {
      for (const shard of this.directory.names(name)!) {
        this.directory.send({ type: "split", shard, sharing: { apart: true } });
        this.advanceWorkflows(true);
      }
    }
    for (const [at, shard] of this.directory.names(name)!.entries())
      this.lead(shard, 1 + (at % this.nodes.size));
  }

  /** Gives a shard this leader, in a group of its own if it shares one. */
  lead(name: string, node: number, by: "placement" | "operator" = "placement"): void {
    if ((this.groupOf(name).shards?.length ?? 0) > 1) {
      const sharing = { apart: true, leader: node } as const;
      this.directory.send({ type: "move", shard: name, group: this.fleet.group(name).id, sharing });
      this.advanceWorkflows(true);
    }
    const why = by === "placement" && { spreads: true as const };
    this.fleet.send({ type: "preferLeader", name, node, ...why });
    this.fleet.confirmAll();
  }

  /** The Raft group of a shard. */
  groupOf(shard: string): FleetGroup {
    return this.fleet.state.groups.byId(raftGroupOf(this.fleet.group(shard)))!;
  }

  /** The Raft groups that have shards. */
  groups(): FleetGroup[] {
    return [...new Set(this.directory.shards().map(({ shard }) => this.groupOf(shard.name)))];
  }

  leaderOf(shard: string): number {
    return this.leaderOfGroup(this.groupOf(shard));
  }

  /** The shards whose leader lacks their module, although a member has it. */
  unserved(): string[] {
    const { nodes } = this.fleet.state;
    return this.directory.shards().flatMap(({ keyspace, shard: { name } }) => {
      const able = [...nodes.values()].filter((node) => hasModule(node, keyspace));
      return able.length === 0 || able.some(({ id }) => id === this.leaderOf(name)) ? [] : name;
    });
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
      const { timers, directory, fleet } = this;
      const [before, end] = [fleet.state, directory.now + SECOND];
      // Reports cover whole seconds, so the planner's faster timers run without a clock of their own.
      directory.now = end;
      for (let due = timers.next(end); due; due = timers.next(end)) {
        this.timerNow = due.at;
        await due.callback();
      }
      this.timerNow = end;
      fleet.send({ type: "balance", limit: 4 });
      fleet.confirmAll();
      this.advanceWorkflows();
      if (fleet.state !== before || before !== this.noticed) this.planner?.fleetChanged();
      this.noticed = fleet.state;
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
      takeShards: () =>
        this.offers.get(id)!.shards.map((shard) => {
          const served = (of: keyof Work) => shard[of] * periodMs * this.served;
          const [calls, localCalls] = [served("calls"), served("localCalls")];
          return {
            ...shard,
            calls,
            localCalls,
            moduleMs: served("moduleMs"),
            hotKeyMs: served("hotKeyMs"),
          };
        }),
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

  /** As in the engine, the preferred leader yields only to a voter that serves a strict superset. */
  private leaderOfGroup({ members, shards, module }: FleetGroup): number {
    const modules = shards?.map((shard) => shard.module) ?? [module];
    const servedBy = (id: number) =>
      new Set(modules.filter((it) => hasModule(this.fleet.state.nodes.get(id)!, it)));
    return members.reduce((leader, other) => {
      const [own, others] = [servedBy(leader), servedBy(other)];
      return others.size > own.size && others.isSupersetOf(own) ? other : leader;
    });
  }

  private offer(): void {
    const { groups, nodes } = this.fleet.state;
    const leaders = new Map<FleetGroup, number>();
    this.offers = new Map(
      this.nodes.keys().map((id) => [id, { eventLoop: 0, engine: 0, shards: [] }]),
    );
    for (const { keyspace, shard } of this.directory.shards()) {
      const group = groups.byId(raftGroupOf(groups.byId(shard.group)!))!;
      const leader = leaders.getOrInsertComputed(group, () => this.leaderOfGroup(group));
      if (!hasModule(nodes.get(leader)!, keyspace)) continue;
      const demand = this.demands.get(keyspace)!;
      const offered = offeredShard(keyspace, shard, demand);
      const own = this.offers.get(leader)!;
      own.shards.push(offered);
      own.eventLoop += offered.moduleMs + offered.overhead;
      own.engine += offered.engine;
      for (const follower of group.members.filter((id) => id !== leader))
        this.offers.get(follower)!.engine += FOLLOWER_SHARE * shareOf(shard, demand.writes);
    }
  }

  private usageOf(machine: string): [application: number, offered: number] {
    const usage: [number, number] = [0, 0];
    for (const [id, node] of this.nodes) {
      if (node.machine !== machine) continue;
      const { eventLoop, engine } = this.offers.get(id)!;
      usage[0] += node.application;
      usage[1] += eventLoop + engine;
    }
    return usage;
  }

  private work(): void {
    this.offer();
    this.served = 1;
    for (const [id, { application, machine, capacity }] of this.nodes) {
      const [{ eventLoop, engine }, [all, offered]] = [this.offers.get(id)!, this.usageOf(machine)];
      const limits = [
        (capacity - application) / eventLoop,
        1 / engine,
        (this.cores - all) / offered,
      ];
      this.served = Math.min(this.served, ...limits.filter((limit) => !Number.isNaN(limit)));
    }
    for (const [id, totals] of this.totals) {
      const { eventLoop, engine } = this.offers.get(id)!;
      totals.eventLoop += (eventLoop * this.served + this.node(id).application) * SECOND;
      totals.served += eventLoop * this.served * SECOND;
      totals.engine += engine * this.served * SECOND;
    }
  }

  private advanceWorkflows(isInstant = false): void {
    const { directory, fleet } = this;
    for (const workflow of directory.running()) {
      if (workflow.step === "createGroup" && !this.createGroup(workflow)) continue;
      if (isTransfer(workflow) && !isInstant) {
        const bytes = shareOf(workflow, this.demands.get(workflow.keyspace)?.bytes);
        const end = directory.now + SECOND * (1 + Math.floor(bytes / COPY_RATE));
        if (directory.now < this.copiedAt.getOrInsert(workflow.id, end)) continue;
      }
      directory.finish(workflow.id);
      if (workflow.kind !== "merge" && workflow.kind !== "convert") continue;
      fleet.send({ type: "removeGroup", name: workflow.sender.name, token: workflow.sender.token });
      for (const { id, state, members } of fleet.state.groups.raftGroups()) {
        for (const node of state === "removing" ? members : [])
          fleet.send({ type: "confirmRemoved", group: id, node });
      }
    }
  }

  /** Follows `NodeWorkflowPorts.createGroup`. Returns whether the fleet has placed the shard. */
  private createGroup(workflow: Workflow): boolean {
    if (workflow.kind === "deregister") return true;
    const { fleet, directory } = this;
    const keyspace = directory.state.keyspaces.get(workflow.keyspace)!;
    const { name, token } = workflow.receiver;
    const transfer = isTransfer(workflow) ? workflow : undefined;
    const sender = transfer?.kind === "split" ? fleet.group(transfer.sender.name) : undefined;
    const sharing = transfer?.sharing ?? (sender?.sharedGroup ? { into: sender.sharedGroup } : {});
    const reply = fleet.send({
      ...{ type: "addGroup", name, token, module: keyspace.name },
      ...{ replicas: keyspace.settings.replicas, ...pickOverrides(keyspace.settings) },
      settings: { keyspace: keyspace.name, kept: {} },
      ...(this.isSharing && mayShare(keyspace) && { sharing }),
      ...(isMove(workflow) && { replaces: workflow.sender.group }),
    });
    if (!reply.ok) return false;
    const shard = fleet.state.groups.byId(reply.group)!;
    const group = fleet.state.groups.byId(raftGroupOf(shard))!;
    fleet.confirm(group.id);
    if (isAutomatic(keyspace.policy) && group.preferred === undefined) {
      const node = firstLeader(shard, directory.state, fleet.state) ?? group.members[0]!;
      fleet.send({ type: "preferLeader", name: group.name, node, spreads: true });
      fleet.confirm(group.id);
    }
    directory.send({
      type: "advance",
      workflow: workflow.id,
      step: "createGroup",
      group: shard.id,
    });
    return true;
  }
}

type Range = Pick<LedShard, "start" | "end">;

function shareOf({ start, end }: Range, whole = 0): number {
  return (whole * (end - start)) / HASH_SPACE;
}

/** A shard with the work that it is offered in a millisecond. */
function offeredShard(
  keyspace: string,
  shard: Range & { group: number },
  demand: Demand,
): OfferedShard {
  const { group, start, end } = shard;
  const share = (whole?: number) => shareOf(shard, whole);
  const inFirst = (amount = 0) => (start === 0 ? amount : 0);
  const moduleMs = share(demand.module) + inFirst(demand.hotKey);
  const [overhead, engine] = [share(demand.overhead), share(demand.engine) + share(demand.writes)];
  const calls = moduleMs + (overhead + engine) / 0.05;
  const keyBytes = inFirst(demand.largeKey);
  return {
    ids: idLoad(share(demand.ids) + inFirst(demand.hotKeyIds)),
    ...{ keyspace, group, start, end, keys: end - start },
    ...{ bytes: share(demand.bytes) + keyBytes, keyBytes },
    ...{ calls, localCalls: demand.isLocal ? calls : 0, moduleMs, overhead, engine },
    hotKeyMs: Math.max(0, 2 * inFirst(demand.hotKey) - moduleMs),
  };
}
