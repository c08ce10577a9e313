/** The test's side of the shop: it tells the processes what to run and when to check. */
import { join } from "node:path";
import { eventually } from "../../integration/node/support/waiting.ts";
import type { CallFailed } from "../../integration/process/support/cluster.ts";
import type { Fault } from "../nemesis.ts";
import { type ChaosNode, EARLIER } from "../support/chaos-node.ts";
import { Archive } from "./backups/archive.ts";
import { restoreFaults } from "./backups/in-place.ts";
import { Timeline } from "./backups/timeline.ts";
import { untilEmpty } from "./checker.ts";
import { Journal, type Role } from "./journal.ts";
import type { WorkloadSettings } from "./workload.ts";

const FINALIZING_MS_MAX = 60_000;

export class ShopSupervisor {
  /** None during a rolling upgrade, because 0.5.0 does not save one moment. */
  readonly archive: Archive | undefined;
  /** The restores in place. */
  readonly faults: readonly Fault[];
  private readonly nodes: readonly ChaosNode[];
  private readonly timeline: Timeline;
  private isMixed = EARLIER !== undefined;
  private checks = 0;

  constructor(nodes: readonly ChaosNode[], directory: string) {
    this.nodes = nodes;
    this.timeline = new Timeline(join(directory, "shop"));
    this.archive = EARLIER === undefined ? new Archive(nodes, directory, this.timeline) : undefined;
    this.faults = this.archive ? restoreFaults(this, this.archive, this.timeline) : [];
  }

  /** Opens the shop in a process, unless it has, and starts its workload on the present timeline. */
  async start(node: ChaosNode): Promise<void> {
    const { folder, undoneFrom, isRestoring } = this.timeline;
    const role: Role = node === this.nodes.at(-1) ? "client" : "member";
    const { isMixed } = this;
    const name = `${node.index}`;
    const settings: WorkloadSettings = { folder, name, role, isMixed, undoneFrom, isRestoring };
    await node.call("useShop", settings);
  }

  /** The number of writes that have been acknowledged. */
  acknowledged(): number {
    return Journal.read(this.timeline.folder).all("acknowledged").length;
  }

  /** Checks the running shop, in each process in turn, and its new copies. @throws on a violation */
  async check(after: string): Promise<void> {
    const violations = (
      await Promise.all([this.violations(false), this.archive?.check() ?? []])
    ).flat();
    if (violations.length > 0) throw new Error([`after: ${after}`, ...violations].join("\n"));
    if (this.isMixed && this.nodes.every(({ build }) => build === undefined))
      await this.endUpgrade();
  }

  /** Waits until every feature was exercised, stops the actions, and checks the settled shop. */
  async finish(say: (line: string) => void): Promise<string[]> {
    const missing = await untilEmpty(() => this.nodes[0]!.call<string[]>("unexercisedInShop"));
    await this.archive?.complete();
    await Promise.all(this.nodes.map((node) => node.call("stopShopActions")));
    await this.check("the last action");
    const violations = await untilEmpty(() => this.violations(true));
    say(`the shop acknowledged ${this.acknowledged()} writes`);
    if (this.archive) say(`copies that were restored and checked: ${this.archive.summary()}`);
    return [...missing.map((name) => `never exercised: ${name}`), ...violations];
  }

  /** Starts the features that need this build. The client is last, since it needs their module. */
  private async endUpgrade(): Promise<void> {
    // It fails until a lost member of the earlier build has been purged.
    const finalize = () => this.nodes[0]!.call("finalizeUpgrade").then(Boolean, () => false);
    await eventually("the newest feature level", finalize, FINALIZING_MS_MAX);
    this.isMixed = false;
    for (const node of this.nodes) await this.start(node);
  }

  private async violations(isSettled: boolean): Promise<string[]> {
    const node = this.nodes[this.checks++ % this.nodes.length]!;
    return node
      .call<string[]>("checkShop", isSettled)
      .catch((error: CallFailed) => [`node ${node.index} could not check: ${error.message}`]);
  }
}
