/** A process cluster with a random history. */
import type { SafetyView, ShardInformation, StatusView } from "../../../ts/index.ts";
import { freeAddresses } from "../../integration/node/support/cluster.ts";
import { pick, seeded } from "../../integration/node/support/random.ts";
import { sleep } from "../../integration/node/support/waiting.ts";
import { ProcessNode, waitForReplication } from "../../integration/process/support/cluster.ts";

export const KEYS = 60;
/** The shards share a group. */
const POLICY = { kind: "automatic", minShards: 1, maxShards: 64 };
const PATIENT = { timeout: 2_000, retry: 30 };
const CHANGES = ["kill", "add", "add", "leave", "split", "merge"] as const;

/** Adds, removes and kills nodes, and reshards, while incrementing counters. */
export class AgingCluster {
  /** Excludes nodes that left or were lost. */
  readonly nodes = new Set<ProcessNode>();
  /** The number of increments per key. */
  count = 0;
  /** Read by each process as it starts. */
  private readonly options;
  private readonly random: () => number;

  constructor(seed: number) {
    this.random = seeded(seed);
    const nodePurgeFailureTimeWindow = this.pick([2_000, 2_000, 600_000]);
    this.options = {
      seeds: [] as string[],
      balancingInterval: 200,
      nodeProbationPeriod: 0,
      nodePurgeFailureTimeWindow,
      // Keeps the automatic policy from merging what the history has split.
      shardIneligiblePeriodAfterSplitOrMerge: 600_000,
    };
  }

  get running(): ProcessNode[] {
    return [...this.nodes].filter(({ isRunning }) => isRunning);
  }

  pick<T>(all: readonly T[]): T {
    return pick(this.random, all);
  }

  /** Calls `fleet.admin` on the oldest node that runs. */
  admin<T>(name: string, ...args: unknown[]): Promise<T> {
    return this.running[0]!.call<T>("admin", name, ...args);
  }

  async age(): Promise<void> {
    await this.add(this.pick([3, 3, 4, 5]));
    await waitForReplication(this.running, 3);
    await this.admin("split", "counts_0");
    const { sharedGroups = [] } = await this.admin<StatusView>("status");
    console.log("sharing:", ...sharedGroups.flatMap(({ name, shards }) => [name, ...shards]));
    await this.countUp();
    for (let done = 0, changes = this.pick([2, 4, 6]); done < changes; done++) {
      await this.change(done === 0 ? "kill" : this.pick(CHANGES));
      await sleep(this.pick([0, 1_000, 4_000, 9_000]));
      await this.countUp();
    }
  }

  async start(node: ProcessNode): Promise<void> {
    await node.activate();
    await node.call("open", "counts", POLICY);
  }

  /** Adds one to each key, and returns their counts. */
  countUp(): Promise<number[]> {
    const node = this.pick(this.running);
    const add = (_: unknown, key: number) =>
      node.call<number>("kv.command", "counts", `key-${key}`, { ballast: "" }, PATIENT);
    this.count++;
    return Promise.all(Array.from({ length: KEYS }, add));
  }

  private async add(count: number): Promise<void> {
    const added = (await freeAddresses(count)).map(
      (address) => new ProcessNode(address, `z${this.options.seeds.push(address)}`, this.options),
    );
    for (const node of added) this.nodes.add(node);
    await Promise.all(added.map((node) => this.start(node)));
    console.log("add", ...added.map(({ name }) => name));
  }

  private async change(what: (typeof CHANGES)[number]): Promise<void> {
    if (what === "add") return this.add(1);
    const node = this.pick(this.running);
    if (what === "split" || what === "merge") {
      const { name } = this.pick(await node.call<ShardInformation[]>("kv.shards", "counts"));
      // The first shard has none to be merged into.
      if (what === "merge" && name === "counts_0") return;
      console.log(what, name);
      return this.admin(what, name);
    }
    const { safe } = await this.admin<SafetyView>("safeToStop", node.name);
    if (!safe || this.running.length < 3) return;
    console.log(what, node.name);
    if (what === "leave") {
      await node.call("fleet.deactivate");
      this.nodes.delete(node);
    }
    await node.kill();
  }
}
