/**
 * Three stable nodes serve while short-lived instances, with and without disks, join and are killed
 * and shards split and merge. Every fleet entry obeys the placement rules, and at the end the
 * stable nodes alone return every acknowledged write.
 *
 * With even seeds the instances are on probation and overlap. With odd seeds probation is off, so
 * they do become voters, and each starts only after the connections to the previous one have failed:
 * until then the two count as alive together, which only probation makes safe.
 */
import type { NodeOptions } from "../../../ts/config/options/node-options.ts";
import { Calls } from "../calls.ts";
import { allValues, useAll } from "../final-checks.ts";
import { runIn } from "../harness.ts";
import { checkCounts } from "../invariants/exact-counts.ts";
import { checkPlacement } from "../invariants/placement.ts";
import { ExecutionChecker } from "../invariants/serial-execution.ts";
import { Oracle } from "../oracle.ts";
import { simulateTurns } from "../patch.ts";
import { changePolicies } from "../policies.ts";
import { VirtualTime } from "../virtual-time.ts";
import { World } from "../world.ts";
import { Instance, type Service } from "./instance.ts";

const WAVES = 5;

/** Runs a seed and returns its number of commands. @throws the broken invariant */
export async function simulateChurn(seed: number): Promise<number> {
  const churn = new Churn(seed);
  const again = `node scripts/simulate.mjs --seed ${seed} --way churn`;
  const realTurns = simulateTurns(churn.time, false);
  await runIn(churn.world, again, () => churn.run()).finally(realTurns);
  return churn.calls.all.length;
}

class Churn implements Service {
  readonly time: VirtualTime;
  readonly world: World;
  readonly calls: Calls;
  readonly keys = Array.from({ length: 20 }, (_, at) => `key-${at}`);
  readonly replicas = 3;
  /** The stable nodes. */
  readonly nodes: Instance[];
  isBusy = true;
  private readonly oracle: Oracle;
  private readonly hasProbation: boolean;
  private readonly purgeWindow: number;
  private started = 0;

  constructor(seed: number) {
    const time = new VirtualTime(seed);
    this.time = time;
    this.world = new World(time);
    this.world.isSharing = seed % 4 >= 2;
    this.calls = new Calls(time);
    this.hasProbation = seed % 2 === 0;
    this.purgeWindow = time.pick([5_000, 600_000])!;
    this.nodes = ["s1", "s2", "s3"].map((name) => new Instance(this, name));
    this.oracle = new Oracle({
      keys: this.keys,
      executions: new ExecutionChecker(() => 0),
      happened: () => undefined,
      differs: (error) => time.fail(error),
    });
    this.world.watchers.push((...entry) => {
      const before = this.oracle.fleet;
      this.oracle.apply(...entry);
      if (before !== undefined) checkPlacement(before, this.oracle.fleet!);
    });
  }

  options(): NodeOptions {
    return {
      seeds: this.nodes.map(({ listen }) => listen),
      nodeProbationPeriod: this.hasProbation ? undefined : 0,
      nodePurgeFailureTimeWindow: this.purgeWindow,
      balancingInterval: 200,
      workflowLockPeriod: 5_000,
      shardIneligiblePeriodAfterSplitOrMerge: 200,
    };
  }

  async run(): Promise<void> {
    const { time, world, calls, nodes } = this;
    for (const node of nodes) node.start();
    await time.until("a cluster", () => nodes.every(({ keyspace }) => keyspace));
    await time.run(2_000);
    changePolicies(world, nodes, () => this.isBusy);
    for (let wave = 0; wave < WAVES; wave++) await this.wave();
    this.isBusy = false;
    await time.until("the results of all calls", () => calls.pending.size === 0);
    await time.run(8_000);
    await useAll(this);
    checkCounts(calls.all, await allValues(this));
  }

  private async wave(): Promise<void> {
    const { time } = this;
    const length = this.hasProbation ? time.pick([1, 2, 4])! : 1;
    const instances = Array.from({ length }, () => new Instance(this, `t${++this.started}`));
    for (const instance of instances) {
      instance.start(time.chance(0.3) ? { dataDir: ":memory:" } : {});
    }
    await time.run(time.between(0, time.pick([500, 6_000, 6_000])!));
    for (const instance of instances) instance.kill();
    this.checkMajorities();
    await time.run(time.pick([this.hasProbation ? 0 : 1_000, 1_000, 4_000])!);
  }

  private checkMajorities(): void {
    for (const { id, voters } of this.world.groups.values()) {
      const stable = this.nodes.filter((node) => voters.includes(node.id)).length;
      if (!this.oracle.isWanted(id) || stable * 2 > voters.length) continue;
      throw new Error(`only ${stable} of the ${voters.length} voters of group ${id} are alive`);
    }
  }
}
