/** Runs the automatic policy while this node leads the directory. */

import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import { runningTransfers } from "../directory/plan.ts";
import { type Decision, type KeyspaceEntry, shardName } from "../directory/state.ts";
import type { PreferLeader } from "../placement/commands.ts";
import type { FleetState } from "../placement/state.ts";
import type { Cancel, WorkflowPorts } from "../resharding/ports.ts";
import type { Action } from "./action.ts";
import {
  automaticKeyspaces,
  BUSY,
  type ClusterLoad,
  clusterLoad,
  type Round,
  type Shard,
  WINDOW_ROUNDS,
} from "./cluster-load.ts";
import { gathering } from "./gather-leaders.ts";
import { HOLD_INTERVALS, Holds } from "./holds.ts";
import type { MemberLoad } from "./load-reporter.ts";
import { merges } from "./merge-thresholds.ts";
import { relief } from "./relieve-busy-members.ts";
import { sizeSplits } from "./split-thresholds.ts";

/** Load over a shorter `statsCollectionInterval` would be mostly noise. */
const INTERVAL_MS_MIN = 1_000;
/** While nothing happens, members are polled once in this many intervals. */
const QUIET_INTERVALS = 5;
/** Leaders moved per round. */
const MOVES_MAX = 32;
/** Decisions that a keyspace retains. */
const DECISIONS_MAX = 6;

/** Dependencies of `AutomaticPlanner`. */
export interface PlannerPorts
  extends Pick<WorkflowPorts, "node" | "now" | "schedule" | "directory" | "command" | "isDown"> {
  fleet(): FleetState;
  /** Whether every member reports its load. */
  isSupported(): boolean;
  /** Sends `LOAD_CALL` to a member. Rejects if that is unreachable or slow. */
  poll(node: number, keyspaces: readonly string[]): Promise<MemberLoad>;
  preferLeader(command: PreferLeader): Promise<unknown>;
  decided(keyspace: string, decision: Decision): void;
}

/** Durations in milliseconds. */
export interface PlannerOptions {
  readonly statsCollectionInterval: number;
  readonly shardIneligiblePeriodAfterSplitOrMerge: number;
}

/**
 * Polls the members, applies the rules and records the reasons.
 *
 * The rules stay outside the state machines, which all releases must compute alike. The planner
 * uses only the commands that an operator has, so nothing that it does rules out a downgrade. Its
 * own state is disposable: a new leader of the directory measures again.
 */
export class AutomaticPlanner {
  private readonly ports: PlannerPorts;
  private readonly options: PlannerOptions;
  private readonly moveHolds = new Holds();
  private readonly splitHolds = new Holds();
  /** The keyspaces that earlier planners have changed. Their holds are unknown, so all apply. */
  private readonly inherited: ReadonlySet<string>;
  /** The latest polls since leaders last moved, oldest first. */
  private rounds: Round[] = [];
  /** The keyspaces that every member has been told are automatic. */
  private announced: string | undefined;
  /** The planner's clock. */
  private intervals = 0;
  private quietFrom = 0;
  private cancel: Cancel | undefined;

  constructor(ports: PlannerPorts, options: PlannerOptions) {
    this.ports = ports;
    this.options = options;
    const changed = automaticKeyspaces(ports.directory()).filter((it) => it.settings.decisions);
    this.inherited = new Set(changed.map(({ name }) => name));
  }

  /** Schedules the next round. */
  start(): void {
    const interval = Math.max(this.options.statsCollectionInterval, INTERVAL_MS_MIN);
    this.cancel = this.ports.schedule(interval, async () => {
      // The next round derives a failed command again.
      await this.round().catch(() => undefined);
      if (this.cancel !== undefined) this.start();
    });
  }

  stop(): void {
    this.cancel?.();
    this.cancel = undefined;
  }

  private async round(): Promise<void> {
    const { ports } = this;
    this.intervals++;
    if (!ports.isSupported()) return;
    const names = automaticKeyspaces(ports.directory()).map(({ name }) => name);
    const isQuiet = this.intervals >= this.quietFrom && this.intervals % QUIET_INTERVALS !== 0;
    if (names.join() !== this.announced) this.stayAlert();
    else if (names.length === 0 || isQuiet) return;
    const round = await this.poll(names);
    if (this.cancel === undefined) return;
    this.rounds = [...this.rounds, round].slice(-WINDOW_ROUNDS);
    const isBusy = [...round.values()].some((it) => Math.max(it.eventLoop, it.engine) >= BUSY);
    const actions = this.decide(clusterLoad(this.rounds, ports.directory(), ports.fleet()));
    if (isBusy || actions.length + runningTransfers(ports.directory()) > 0) this.stayAlert();
    if (actions.some(({ kind }) => kind === "move")) this.rounds = [];
    const results = await Promise.all(actions.map((it) => this.execute(it).catch(() => false)));
    await this.record(actions.filter((_, at) => results[at]));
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
    this.announced = round.size === nodes.length ? names.join() : undefined;
    return round;
  }

  /** Size limits always apply. Of the other rules, only the first that has work to do. */
  private decide(load: ClusterLoad): Action[] {
    const { moveHolds, splitHolds, intervals } = this;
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
    const large = this.admit(sizeSplits(load));
    if (large.length > 0) return large;
    const relieving = this.admit(relief(load, wasMoved));
    for (const { kind, shard } of relieving) {
      (kind === "move" ? moveHolds : splitHolds).add(shard.entry.name, intervals);
      // Only a merge of the upper half undoes a split, whatever becomes of the lower half.
      const upperHalf = shardName(shard.keyspace.name, Math.floor((shard.start + shard.end) / 2));
      if (kind === "split") splitHolds.add(upperHalf, intervals);
    }
    if (relieving.length > 0) return relieving;
    const merging = this.admit(merges(load, wasChanged, hasRelapsed));
    return merging.length > 0 ? merging : this.admit(gathering(load, wasChanged, hasRelapsed));
  }

  /** Leaves the last transfer slot to keyspaces with other policies. */
  private admit(actions: readonly Action[]): Action[] {
    const { ports } = this;
    const [now, cooldown] = [ports.now(), this.options.shardIneligiblePeriodAfterSplitOrMerge];
    const isReady = ({ entry: { group, changedAt } }: Shard) =>
      !ports.isDown(group) && (now >= changedAt + cooldown || now < changedAt);
    const free = Math.max(0, TRANSFERS_AT_ONCE - 1 - runningTransfers(ports.directory()));
    return actions
      .filter((it) => isReady(it.shard) && (it.kind !== "merge" || isReady(it.into)))
      .filter(({ kind }, at) => at < (kind === "move" ? MOVES_MAX : free));
  }

  private async execute(action: Action): Promise<boolean> {
    const { ports } = this;
    const { name } = action.shard.entry;
    if (action.kind === "move") {
      await ports.preferLeader({ type: "preferLeader", name, node: action.to.id, spreads: true });
      return true;
    }
    const lease = { node: ports.node, now: ports.now(), lockPeriod: 0 };
    return (await ports.command({ type: action.kind, shard: name, ...lease })).ok;
  }

  /** Keeps the reasons in the directory, where every member's status finds them. */
  private async record(actions: readonly Action[]): Promise<void> {
    const { ports } = this;
    const made = new Map<KeyspaceEntry, Decision[]>();
    for (const action of actions) {
      const { keyspace } = action.shard;
      const decision = { at: ports.now(), kind: action.kind, text: describe(action) };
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
  if (action.kind === "split") return `split ${name}: ${action.reason}`;
  if (action.kind === "merge")
    return `merged ${name} into ${action.into.entry.name}: ${action.reason}`;
  return `moved the leader of ${name} to ${action.to.name}: ${action.reason}`;
}
