/**
 * Simulates scaling and deployments: nodes join and leave in waves while shards split and merge.
 * Runs with faults also lose messages and crash processes, including joining and leaving ones.
 *
 * Every wave must finish, leaving exactly the remaining nodes in the fleet. No acknowledged write
 * may be lost, and without faults no call may fail.
 */
import type { NodeOptions } from "../../../ts/config/options/node-options.ts";
import { Calls } from "../calls.ts";
import { allValues, useAll } from "../final-checks.ts";
import { runIn } from "../harness.ts";
import { checkBoundedTime } from "../invariants/bounded-time.ts";
import { findConvergenceProblem } from "../invariants/convergence.ts";
import { checkCounts } from "../invariants/exact-counts.ts";
import { ExecutionChecker } from "../invariants/serial-execution.ts";
import { Oracle } from "../oracle.ts";
import { simulateTurns } from "../patch.ts";
import { changePolicies } from "../policies.ts";
import { VirtualTime } from "../virtual-time.ts";
import { World } from "../world.ts";
import { Instance, type Service } from "./instance.ts";

const WAVES = 3;
const NODES_MAX = 8;
/** How long faults last in a wave, and how long the wave may take afterwards. */
const TROUBLE_MS = 6_000;
const WAVE_MS_MAX = 90_000;
const AWAY_MS_MAX = 12_000;
/** Purge windows: short, or longer than the run. */
const PURGE_SOON_MS = 5_000;
const PURGE_LATE_MS = 600_000;

/** Runs a seed and returns its number of commands. @throws the violated invariant */
export async function simulateTurnover(seed: number): Promise<number> {
  const turnover = new Turnover(seed);
  const again = `node scripts/simulate.mjs --seed ${seed} --way turnover`;
  const realTurns = simulateTurns(turnover.world.time, false);
  await runIn(turnover.world, again, () => turnover.run()).finally(realTurns);
  return turnover.calls.all.length;
}

class Turnover implements Service {
  readonly time: VirtualTime;
  readonly world: World;
  readonly calls: Calls;
  readonly keys = Array.from({ length: 20 }, (_, at) => `key-${at}`);
  readonly replicas: number;
  /** Current nodes, including those leaving in this wave. */
  readonly nodes: Instance[] = [];
  isBusy = true;
  private readonly oracle: Oracle;
  private readonly hasFaults: boolean;
  private readonly purgeWindow: number;
  private named = 0;
  private hasLost = false;

  constructor(seed: number) {
    const time = new VirtualTime(seed);
    this.time = time;
    this.world = new World(time);
    this.world.isSharing = seed % 4 >= 2;
    this.calls = new Calls(time);
    this.hasFaults = seed % 4 !== 0;
    this.replicas = time.pick([1, 2, 3, 3, 3, 5])!;
    this.purgeWindow = time.pick([PURGE_SOON_MS, PURGE_LATE_MS])!;
    this.oracle = new Oracle({
      ...{
        keys: this.keys,
        executions: new ExecutionChecker(() => 0),
      },
      happened: () => undefined,
      differs: (error) => time.fail(error),
    });
    this.world.watchers.push((...entry) => this.oracle.apply(...entry));
  }

  options(): NodeOptions {
    return {
      seeds: this.nodes.map(({ listen }) => listen),
      nodeProbationPeriod: this.time.pick([0, 0, 3_000, 600_000]),
      ...{ nodePurgeFailureTimeWindow: this.purgeWindow, workflowLockPeriod: 5_000 },
      ...{ statsCollectionInterval: 1_000, shardIneligiblePeriodAfterSplitOrMerge: 200 },
    };
  }

  async run(): Promise<void> {
    const { time, world, oracle, calls, nodes } = this;
    for (const node of this.add(time.pick([1, 2, 3, 3, 5, 6])!)) node.start();
    await this.until(() => this.unready());
    changePolicies(world, nodes, () => this.isBusy);
    for (let wave = 0; wave < WAVES; wave++) await this.wave();
    this.isBusy = false;
    const isAwake = () => world.running.every((engine) => engine.isAwake);
    await time.until("answer of all calls", () => calls.pending.size === 0 && isAwake());
    await this.until(
      () =>
        this.membershipMismatch() ??
        findConvergenceProblem(world, oracle.fleet!, oracle.directory!),
    );
    await useAll(this);
    checkCounts(calls.all, await allValues(this));
  }

  private add(count: number): Instance[] {
    const added = Array.from({ length: count }, () => new Instance(this, `n${++this.named}`));
    this.nodes.push(...added);
    return added;
  }

  private async wave(): Promise<void> {
    const { time, world, nodes } = this;
    await time.run(time.pick([0, 500, 5_000])!);
    const share = time.pick([0.3, 0.6, 1])!;
    const leaving = nodes.filter(() => time.chance(share));
    const isAll = leaving.length === nodes.length;
    const count = Math.min(time.pick([0, 0, 1, 2, 3, 4])!, NODES_MAX - nodes.length);
    const joining = this.add(Math.max(count, Number(isAll)));
    world.trace(`wave: ${names(joining)} for ${names(leaving)}, replicas`, this.replicas);
    for (const node of joining) node.start();
    // If all nodes left before a successor joined, they would close without handing off data.
    if (isAll) await time.until("successor", () => joining.some(({ keyspace }) => keyspace));
    for (const node of leaving) node.isToLeave = true;
    if (this.hasFaults) await this.injectFaults();
    await this.until(() => this.unready());
    for (const node of leaving) nodes.splice(nodes.indexOf(node), 1);
  }

  private async injectFaults(): Promise<void> {
    const { time, world, nodes } = this;
    world.chaos.lost = world.chaos.doubled = time.pick([0, 0, 0.05])!;
    world.chaos.slow = time.pick([0, 0.3])!;
    for (const end = time.now + time.between(0, TROUBLE_MS); time.now < end;) {
      await time.run(time.between(0, time.pick([100, 3_000])!));
      const node = time.pick(nodes.filter(({ owner, hasLeft }) => owner.alive && !hasLeft));
      if (node !== undefined) this.injectFault(node);
    }
    world.chaos.lost = world.chaos.doubled = world.chaos.slow = 0;
  }

  private injectFault(node: Instance): void {
    const { time, world } = this;
    // Leaving nodes close without handing off data once all others are purged.
    const isAnchor = this.nodes.find(({ isToLeave, id }) => !isToLeave && id !== 0) === node;
    if (isAnchor && this.purgeWindow === PURGE_SOON_MS) return;
    const away = time.between(50, time.pick([2_500, AWAY_MS_MAX])!);
    const engine = world.engine(node.id);
    if (engine?.isAwake && time.chance(0.3)) {
      world.pause(engine, away);
      return;
    }
    const isForGood = this.mayLose(node) && time.chance(0.5);
    node.kill();
    if (!isForGood) {
      time.schedule(undefined, away, () => node.start());
      return;
    }
    world.trace(`${node.name} is lost`);
    world.loseDisk(`/${node.name}`);
    this.hasLost = node.hasLeft = true;
  }

  /** A leaving node may be lost, once per run: a second early loss would destroy a group. */
  private mayLose({ id, isToLeave }: Instance): boolean {
    if (!isToLeave || this.hasLost || this.purgeWindow !== PURGE_SOON_MS) return false;
    return this.world.canLose(id, this.oracle.fleet!);
  }

  private unready(): string | undefined {
    const late = this.nodes.filter((node) => (node.isToLeave ? !node.hasLeft : !node.keyspace));
    return late.length === 0 ? undefined : `${names(late)} did not start or leave`;
  }

  private membershipMismatch(): string | undefined {
    const known = [...this.oracle.fleet!.nodes.values()].map(({ address }) => address).sort();
    const staying = this.nodes.map(({ listen }) => listen).sort();
    return `${known}` === `${staying}` ? undefined : `the fleet has ${known}, not ${staying}`;
  }

  /** Lets time pass until there is no problem. */
  private async until(problem: () => string | undefined): Promise<void> {
    const { time, calls, hasFaults } = this;
    for (const end = time.now + WAVE_MS_MAX; problem() !== undefined; await time.run(50)) {
      if (time.now > end) throw new Error(`${problem()}\n  ${this.describePlacement()}`);
      if (hasFaults) continue;
      checkBoundedTime(calls.pending, time.now);
      if (calls.failures.size > 0) throw new Error(`calls failed: ${[...calls.failures]}`);
    }
  }

  /** Describes the target and actual placement. */
  private describePlacement(): string {
    const { world, oracle } = this;
    const at = (ids: readonly number[] = []) => `[${ids.map((id) => world.addressOf(id))}]`;
    const nodes = [...oracle.fleet!.nodes.values()].map(
      ({ id, address, state }) => `${address} ${state}${world.engine(id) ? "" : " and down"}`,
    );
    const groups = oracle.fleet!.groups.values().map((group) => {
      const { id, name, state, members, learners, leaving, confirmed, version } = group;
      const real = world.groupOf(id);
      const target = `${at(members)} + ${at(learners)} - ${at(leaving)}, ${confirmed} of ${version}`;
      return `${id} ${name} ${state}: ${target}; is ${at(real?.voters)} + ${at(real?.learners)}`;
    });
    return [nodes.join(", "), ...groups].join("\n  ");
  }
}

function names(nodes: readonly Instance[]): string {
  return nodes.map(({ name }) => name).join() || "none";
}
