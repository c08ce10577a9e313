/** Decides splits, merges, migrations, groups and leaders while this node leads the directory. */

import { runningTransfers } from "../directory/start-transfers.ts";
import { type Decision, type KeyspaceEntry, shardName } from "../directory/state.ts";
import type { PreferLeader } from "../placement/commands.ts";
import type { FleetState } from "../placement/state.ts";
import type { Cancel, WorkflowPorts } from "../resharding/ports.ts";
import type { Action } from "./action.ts";
import { admit, type Conditions } from "./admission.ts";
import { arrivals } from "./arrivals.ts";
import { type BusyShard, busyShards } from "./busy-shards.ts";
import {
  automaticKeyspaces,
  BUSY,
  type ClusterLoad,
  clusterLoad,
  type Member,
  type Round,
  type Shard,
  WINDOW_ROUNDS,
} from "./cluster-load.ts";
import { departures, MODULE_GRACE_MS, unservedShards } from "./departures.ts";
import { overflows, withinGroupLimits } from "./group-sizes.ts";
import { HOLD_INTERVALS, Holds } from "./holds.ts";
import { idSplits } from "./id-lookups.ts";
import type { MemberLoad } from "./load-reporter.ts";
import { merges, thresholdMerges } from "./merge-thresholds.ts";
import { migrations } from "./migrations.ts";
import { ReliefCopies } from "./relief-copies.ts";
import { type Relief, relief } from "./relieve-busy-members.ts";
import { minShardsSplits, sizeSplits, thresholdSplits } from "./split-thresholds.ts";
import { spreadingRound } from "./spread-leaders.ts";

/** Load over a shorter `statsCollectionInterval` would be mostly noise. */
const INTERVAL_MS_MIN = 1_000;
/** While nothing happens, members are polled once in this many intervals. */
const QUIET_INTERVALS = 5;
/** Interval between passes while due transfers wait for a cooldown, a module or a slot. */
const PLAN_AGAIN_MS = 250;
/** Time without fleet changes before leaders are spread. Splits and deployments come in bursts. */
export const SPREAD_AFTER_MS = 10_000;
/** Leaders moved per round. */
const MOVES_MAX = 32;
/** Decisions that a keyspace retains. */
export const DECISIONS_MAX = 6;

type Timer = "plan" | "modules" | "spread" | "measure";

/** Dependencies of `Planner`. */
export interface PlannerPorts
  extends Conditions,
    Pick<WorkflowPorts, "node" | "schedule" | "directory" | "command"> {
  fleet(): FleetState;
  /** Whether the feature level lets shards share groups. */
  isSharing(): boolean;
  /** Sends `LOAD_CALL` to a member. Rejects if that is unreachable or slow. */
  poll(node: number, keyspaces: readonly string[]): Promise<MemberLoad>;
  preferLeader(command: PreferLeader): Promise<unknown>;
  decided(keyspace: string, decision: Decision): void;
}

/** Durations in milliseconds. */
export interface PlannerOptions {
  readonly statsCollectionInterval: number;
  readonly workflowExecutionInterval: number;
}

/**
 * Applies the rules, and sends the actions that `admit` lets through. A rule runs when its input
 * changes:
 *
 * | Input | Rules |
 * |---|---|
 * | The directory and its statistics | Migrations, changed options, `minShards` and the thresholds of explicit policies |
 * | The fleet | Spreading the leaders of explicit policies, and moving shards to members with their modules |
 * | Polls of the members' load | The automatic policy |
 *
 * The log holds only the resulting commands, so rules can change with every release. The planner's
 * own state is disposable: a new leader of the directory measures again.
 */
export class Planner {
  private readonly ports: PlannerPorts;
  private readonly options: PlannerOptions;
  private readonly moveHolds = new Holds();
  private readonly splitHolds = new Holds();
  private readonly memberHolds = new Holds();
  private readonly copies = new ReliefCopies();
  /** The keyspaces that earlier planners have changed. Their holds are unknown, so all apply. */
  private readonly inherited: ReadonlySet<string>;
  /** The latest polls since leaders last moved, oldest first. */
  private rounds: Round[] = [];
  /** The automatic keyspaces of the last round. */
  private polled = "";
  /** The planner's clock. */
  private intervals = 0;
  private quietFrom = 0;
  /** The fleet's state at the last look, and for how long it has been unchanged. */
  private stable: { readonly fleet: FleetState; ms: number } | undefined;
  /** Whether a look for shards that their groups cannot serve is scheduled. */
  private isCheckDue = false;
  /** For each of those shards, how many others its group serves, and for how long no more. */
  private unserved = new Map<number, { readonly served: number; readonly ms: number }>();
  /** Whether a pass over the directory is sending commands, or pausing after useless ones. */
  private isPlanning = false;
  private isRunning = false;
  private readonly timers = new Map<Timer, Cancel>();

  constructor(ports: PlannerPorts, options: PlannerOptions) {
    this.ports = ports;
    this.options = options;
    const changed = automaticKeyspaces(ports.directory()).filter((it) => it.settings.decisions);
    this.inherited = new Set(changed.map(({ name }) => name));
  }

  /** Call once this node leads the directory and has applied all entries of earlier terms. */
  start(): void {
    this.isRunning = true;
    const interval = Math.max(this.options.statsCollectionInterval, INTERVAL_MS_MIN);
    this.repeat("measure", interval, () => this.measure());
    this.repeat("spread", INTERVAL_MS_MIN, () => this.spread());
    this.fleetChanged();
    this.wake();
  }

  /** Call whenever the fleet's state has changed. */
  fleetChanged(): void {
    if (this.isCheckDue) return;
    this.isCheckDue = true;
    this.after("modules", PLAN_AGAIN_MS, async () => this.checkModules());
  }

  /** Repeats while there are such shards, which ends when they have moved. */
  private checkModules(): void {
    const before = this.unserved;
    this.isCheckDue = false;
    this.unserved = new Map();
    for (const [id, served] of unservedShards(this.ports.fleet())) {
      const seen = before.get(id);
      // A voter that has just bound another module is still opening its keyspaces.
      const ms = seen === undefined || served > seen.served ? 0 : seen.ms + PLAN_AGAIN_MS;
      this.unserved.set(id, { served, ms });
    }
    if (this.unserved.size === 0) return;
    this.fleetChanged();
    this.wake();
  }

  /** Call whenever the directory's state has changed. */
  wake(): void {
    if (!this.isPlanning) void this.plan();
  }

  stop(): void {
    this.isRunning = false;
    for (const cancel of this.timers.values()) cancel();
  }

  /** Why full or busy shards stay as they are, by the latest measurements. */
  busyShards(): BusyShard[] {
    const state = this.ports.directory();
    const wasMoved = ({ entry }: Shard) => this.moveHolds.has(entry.name, this.intervals);
    return busyShards(clusterLoad(this.rounds, state, this.ports.fleet()), state, wasMoved);
  }

  private after(timer: Timer, delay: number, task: () => Promise<void>): void {
    this.timers.get(timer)?.();
    if (this.isRunning) this.timers.set(timer, this.ports.schedule(delay, task));
  }

  private repeat(timer: Timer, interval: number, task: () => Promise<void>): void {
    this.after(timer, interval, async () => {
      // The next run derives a failed command again.
      await task().catch(() => undefined);
      this.repeat(timer, interval, task);
    });
  }

  /** Repeats at once while that starts transfers, which ends when their slots are taken. */
  private async plan(): Promise<void> {
    const { ports, options } = this;
    if (!this.isRunning) return;
    const state = ports.directory();
    const late = this.unserved.entries().filter(([, { ms }]) => ms >= MODULE_GRACE_MS);
    const unserved = new Set(late.map(([id]) => id));
    const due = [
      ...migrations(state),
      ...departures(state, ports.fleet(), unserved),
      ...minShardsSplits(state, ports),
      ...thresholdSplits(state),
      ...thresholdMerges(state),
    ];
    const actions = admit(due, state, ports);
    this.isPlanning = actions.length > 0;
    if (this.isPlanning) {
      this.timers.get("plan")?.();
      const started = await this.execute(actions);
      await this.record(started.filter(({ kind }) => kind === "relocate")).catch(() => undefined);
      if (this.isRunning && ports.directory().nextTransfer > state.nextTransfer) return this.plan();
    }
    const interval = options.workflowExecutionInterval;
    this.after("plan", due.length > 0 ? Math.min(interval, PLAN_AGAIN_MS) : interval, () =>
      this.plan(),
    );
  }

  private async spread(): Promise<void> {
    const { ports } = this;
    const fleet = ports.fleet();
    if (this.stable?.fleet !== fleet) this.stable = { fleet, ms: 0 };
    this.stable.ms += INTERVAL_MS_MIN;
    if (this.stable.ms % SPREAD_AFTER_MS !== 0) return;
    const automatic = new Set(automaticKeyspaces(ports.directory()).map(({ name }) => name));
    const moves = spreadingRound(fleet, (name) => automatic.has(name)).slice(0, MOVES_MAX);
    await Promise.all(moves.map((move) => ports.preferLeader(move)));
  }

  private async measure(): Promise<void> {
    const { ports } = this;
    this.intervals++;
    const names = automaticKeyspaces(ports.directory()).map(({ name }) => name);
    if (names.join() !== this.polled) this.stayAlert();
    this.polled = names.join();
    const isQuiet = this.intervals >= this.quietFrom && this.intervals % QUIET_INTERVALS !== 0;
    if (names.length === 0 || isQuiet) return;
    const round = await this.poll(names);
    if (!this.isRunning) return;
    this.rounds = [...this.rounds, round].slice(-WINDOW_ROUNDS);
    this.forgetLoadOf(this.copies.members);
    const isBusy = [...round.values()].some((it) => Math.max(it.eventLoop, it.engine) >= BUSY);
    const actions = this.decide(clusterLoad(this.rounds, ports.directory(), ports.fleet()));
    if (isBusy || actions.length + runningTransfers(ports.directory()) > 0) this.stayAlert();
    if (actions.some(({ kind }) => kind === "move")) this.rounds = [];
    await this.record(await this.execute(actions));
  }

  /** Keeps only the latest reports of these members, which is too little for a decision by load. */
  private forgetLoadOf(members: readonly number[]): void {
    if (members.length === 0) return;
    const without = (round: Round) =>
      new Map(round.entries().filter(([id]) => !members.includes(id)));
    this.rounds = [...this.rounds.slice(0, -1).map(without), ...this.rounds.slice(-1)];
  }

  private stayAlert(): void {
    this.quietFrom = this.intervals + 2 * WINDOW_ROUNDS;
  }

  private async poll(names: readonly string[]): Promise<Round> {
    const { ports } = this;
    const round = new Map<number, MemberLoad>();
    const nodes = [...ports.fleet().nodes.values()].filter((it) => it.unreachableSince === null);
    await Promise.allSettled(
      nodes.map(async ({ id }) => round.set(id, await ports.poll(id, names))),
    );
    return round;
  }

  /** Size limits always apply. Of the other rules, only the first that has work to do. */
  private decide(load: ClusterLoad): Action[] {
    const { moveHolds, splitHolds, memberHolds, intervals } = this;
    const fleet = this.ports.fleet();
    const wasMoved = ({ entry }: Shard) => moveHolds.has(entry.name, intervals);
    const wasChanged = (it: Shard) =>
      wasMoved(it) ||
      splitHolds.has(it.entry.name, intervals) ||
      (intervals <= HOLD_INTERVALS && this.inherited.has(it.keyspace.name));
    // A hold counts from the end of its split.
    for (const workflow of this.ports.directory().workflows.values()) {
      if (workflow.kind === "split" && splitHolds.has(workflow.receiver.name, intervals))
        splitHolds.add(workflow.receiver.name, intervals);
    }
    const hasRelapsed = ({ entry: { name } }: Shard) =>
      moveHolds.hasRelapsed(name) || splitHolds.hasRelapsed(name);
    const large = this.admit(withinGroupLimits([...idSplits(load), ...sizeSplits(load)], load));
    if (large.length > 0) return large;
    const overflowing = this.admit(overflows(load, fleet));
    if (overflowing.length > 0) return overflowing;
    const copies = this.copies.next(load, (waiting) => this.admit(waiting));
    if (copies.length > 0) return copies;
    const found = relief(load, wasMoved);
    const relieving = found ? this.beginRelief(found, load) : [];
    if (relieving.length > 0) return relieving;
    const merging = this.admit(merges(load, wasChanged, hasRelapsed));
    if (merging.length > 0 || !this.ports.isSharing()) return merging;
    const wasRelieved = ({ name }: Member) => memberHolds.has(name, intervals);
    return this.admit(arrivals(load, fleet, { isHeld: wasChanged, hasRelapsed, wasRelieved }));
  }

  /** Returns the actions that start now, and protects their results from being undone. */
  private beginRelief(found: Relief, load: ClusterLoad): Action[] {
    const { from, actions } = found;
    const { moveHolds, splitHolds, intervals } = this;
    const admitted = this.admit(actions);
    if (admitted.length === 0) return [];
    const copies = actions.filter(({ kind }) => kind === "relocate");
    for (const { kind, shard } of new Set([...admitted, ...copies])) {
      const { name, start, end } = shard.entry;
      (kind === "split" ? splitHolds : moveHolds).add(name, intervals);
      // Only a merge of the upper half undoes a split, whatever becomes of the lower half.
      const upperHalf = shardName(shard.keyspace.name, Math.floor((start + end) / 2));
      if (kind === "split") splitHolds.add(upperHalf, intervals);
    }
    const moved = new Set(admitted.flatMap((it) => (it.kind === "move" ? it.shard.entry : [])));
    const groups = new Set(load.shards.filter((it) => moved.has(it.entry)).map((it) => it.group));
    for (const { entry, group } of load.shards)
      if (groups.has(group) && !moved.has(entry)) moveHolds.add(entry.name, intervals);
    if (copies.length > 0) {
      // Among many similar shards, each relief takes others, so their own holds never grow.
      this.memberHolds.add(from.name, intervals);
      this.copies.add(found, copies, admitted);
    }
    return admitted;
  }

  private admit(actions: readonly Action[]): Action[] {
    return admit(actions, this.ports.directory(), this.ports).slice(0, MOVES_MAX);
  }

  /** Returns the actions whose commands succeeded. Never rejects. */
  private async execute(actions: readonly Action[]): Promise<Action[]> {
    const results = await Promise.all(actions.map((it) => this.send(it).catch(() => false)));
    return actions.filter((_, at) => results[at]);
  }

  private async send(action: Action): Promise<boolean> {
    const { ports } = this;
    const { name, group } = action.shard.entry;
    if (action.kind === "move") {
      await ports.preferLeader({ type: "preferLeader", name, node: action.to.id, spreads: true });
      return true;
    }
    const lease = { node: ports.node, now: ports.now(), lockPeriod: 0 };
    const common = { shard: name, ...lease };
    if (action.kind === "relocate")
      return (await ports.command({ type: "move", group, sharing: action.sharing, ...common })).ok;
    const sharing = action.kind === "split" && ports.isSharing() ? action.sharing : undefined;
    return (await ports.command({ type: action.kind, ...common, ...(sharing && { sharing }) })).ok;
  }

  /** Keeps the reasons in the directory, where every member's status finds them. */
  private async record(actions: readonly Action[]): Promise<void> {
    const { ports } = this;
    const made = new Map<KeyspaceEntry, Decision[]>();
    for (const action of actions) {
      if (action.kind === "convert") continue;
      const { keyspace } = action.shard;
      const kind = action.kind === "relocate" ? "move" : action.kind;
      const decision = { at: ports.now(), kind, text: describe(action) };
      made.set(keyspace, [...(made.get(keyspace) ?? []), decision]);
      ports.decided(keyspace.name, decision);
    }
    const commands = Array.from(made, ([{ name, settings }, added]) => {
      const decisions = [...(settings.decisions ?? []), ...added].slice(-DECISIONS_MAX);
      return ports.command({ type: "setKeyspaceOptions", name, options: { decisions } });
    });
    await Promise.all(commands);
  }
}

function describe(action: Action): string {
  const { name } = action.shard.entry;
  if (action.kind === "merge")
    return `merged ${name} into ${action.into.entry.name}: ${action.reason}`;
  if (action.kind === "move")
    return `moved the leader of ${name} to ${action.to.name}: ${action.reason}`;
  if (action.kind === "relocate") return `moved ${name} to another group: ${action.reason}`;
  return `split ${name}: ${action.reason}`;
}
