/** The test's side of the shop: it tells the processes what to run and when to check. */
import { join } from "node:path";
import { sleep } from "../../integration/node/support/waiting.ts";
import type { CallFailed } from "../../integration/process/support/cluster.ts";
import { type ChaosNode, EARLIER } from "../support/chaos-node.ts";
import { Journal, type Role } from "./journal.ts";
import type { WorkloadSettings } from "./workload.ts";

/** How long a healthy shop may take to exercise every feature, or to settle. */
const WAIT_MS_MAX = 120_000;
const POLL_MS = 500;

export class ShopSupervisor {
  private readonly nodes: readonly ChaosNode[];
  private readonly folder: string;
  private checks = 0;

  constructor(nodes: readonly ChaosNode[], directory: string) {
    this.nodes = nodes;
    this.folder = join(directory, "shop");
  }

  /** Opens the shop in a process, unless it has, and starts its workload. */
  async start(node: ChaosNode, role: Role): Promise<void> {
    const isMixed = EARLIER !== undefined;
    const settings: WorkloadSettings = {
      folder: this.folder,
      name: `${node.index}`,
      role,
      isMixed,
    };
    await node.call("useShop", settings);
  }

  /** The number of writes that have been acknowledged. */
  acknowledged(): number {
    return Journal.read(this.folder).all("acknowledged").length;
  }

  /** Checks the running shop, in each process in turn. @throws if an invariant is violated */
  async check(after: string): Promise<void> {
    const violations = await this.violations(false);
    if (violations.length > 0) throw new Error([`after: ${after}`, ...violations].join("\n"));
  }

  /** Waits until every feature was exercised, stops the actions, and checks the settled shop. */
  async finish(say: (line: string) => void): Promise<string[]> {
    const missing = await untilEmpty(() => this.nodes[0]!.call<string[]>("unexercisedInShop"));
    await Promise.all(this.nodes.map((node) => node.call("stopShopActions")));
    await this.check("the last action");
    const violations = await untilEmpty(() => this.violations(true));
    say(`the shop acknowledged ${this.acknowledged()} writes`);
    return [...missing.map((name) => `never exercised: ${name}`), ...violations];
  }

  private async violations(isSettled: boolean): Promise<string[]> {
    const node = this.nodes[this.checks++ % this.nodes.length]!;
    return node
      .call<string[]>("checkShop", isSettled)
      .catch((error: CallFailed) => [`node ${node.index} could not check: ${error.message}`]);
  }
}

/** Polls until the list is empty or the time is up, and returns the last one. */
async function untilEmpty(list: () => Promise<string[]>): Promise<string[]> {
  const end = performance.now() + WAIT_MS_MAX;
  for (;;) {
    const found = await list();
    if (found.length === 0 || performance.now() > end) return found;
    await sleep(POLL_MS);
  }
}
