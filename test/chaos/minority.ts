/** A fault that measures failover time while a majority stays up. */
import { eventually, sleep } from "../integration/node/support/waiting.ts";
import {
  type ActiveFault,
  type ChaosCluster,
  type Fault,
  isFullyReplicated,
  type Outage,
  REPLACING_MS_MAX,
  victimOf,
} from "./nemesis.ts";
import { checkProgress, type ProbeResult, slowestProbe } from "./progress.ts";
import type { ChaosNode } from "./support/chaos-node.ts";

/** The documented bound on failover time. */
export const OUTAGE_MS_MAX = 3_000;

/** Longer than the bound, so that a failure reports the outage's real length. */
const WATCHED_MS = 12_000;
const STARTING_MS_MAX = 30_000;
/** Upper bounds on the initial downtime and on the gap between two events. */
const PRELUDE_MS_MAX = 3_000;
const GAPS_MS_MAX = [5, 100, 1_000, 3_000] as const;
const KEYS = { counters: 8, keyspaces: ["moving", "still"] };

class Minority {
  readonly events: string[] = [];
  private readonly scene: ChaosCluster;
  private readonly serving: readonly ChaosNode[];
  private away: ChaosNode | undefined;
  private readonly stopped = new Set<ChaosNode>();
  private readonly cut = new Set<ChaosNode>();
  /** Nodes that left. After rejoining, they become voters at an unknown time. */
  private readonly left = new Set<ChaosNode>();
  /** Nodes to restart at the end, because their startup was not awaited. */
  private readonly restarted = new Set<ChaosNode>();

  constructor(scene: ChaosCluster) {
    this.scene = scene;
    this.serving = scene.nodes.filter(({ zone }) => zone !== "callers");
  }

  get haveReplicasMoved(): boolean {
    return this.left.size > 0;
  }

  /** Fails a node. If one is already down, restores it or fails it in another way. */
  async next(): Promise<void> {
    if (this.away === undefined) {
      const victim = await victimOf(this.scene);
      this.away = this.serving.find((node) => node === victim) ?? (this.serving[0] as ChaosNode);
      await this.fail(this.away);
    } else if (this.scene.random() < 0.3) await this.fail(this.away);
    else await this.restore(this.away);
  }

  /**
   * Waits until every group has accepted a command from each unaffected node, whose callers
   * must then all get ahead.
   */
  async outage(): Promise<Outage> {
    const nodes = this.scene.nodes.filter(
      (node) => node !== this.away && !this.restarted.has(node),
    );
    const { name, milliseconds } = await slowestProbe(nodes, (node) =>
      node.call<ProbeResult>("untilServed", KEYS, WATCHED_MS),
    );
    const what = `${this.events.join(", ")}: ${name} served after ${milliseconds} ms`;
    await checkProgress(nodes, `after ${what}`);
    return { milliseconds, what };
  }

  /** Restores all nodes. */
  async end(): Promise<void> {
    for (const node of this.cut) this.setReachable(node, true);
    for (const node of this.stopped) node.signal("SIGCONT");
    for (const node of this.restarted) await this.scene.restart(node);
  }

  private async fail(node: ChaosNode): Promise<void> {
    const { network } = this.scene.testbed;
    const ways = {
      "is killed": async () => {
        this.restarted.add(node);
        await node.kill();
      },
      "stands still": async () => {
        this.stopped.add(node);
        node.signal("SIGSTOP");
      },
      leaves: async () => {
        this.restarted.add(node);
        this.left.add(node);
        // The node may be killed before it responds.
        const leaving = node.call("stopWork").then(() => node.call("fleet.deactivate"));
        leaving.catch(() => undefined);
      },
      ...(network !== undefined && { "is cut off": async () => this.setReachable(node, false) }),
    };
    const names = Object.keys(ways) as (keyof typeof ways)[];
    const name = names[Math.floor(this.scene.random() * names.length)] ?? "is killed";
    this.events.push(`node ${node.index} ${name}`);
    await ways[name]?.();
  }

  private async restore(node: ChaosNode): Promise<void> {
    this.events.push(`node ${node.index} comes back`);
    if (this.cut.has(node)) this.setReachable(node, true);
    if (this.stopped.delete(node)) node.signal("SIGCONT");
    if (this.restarted.has(node)) {
      await node.kill();
      // The node may fail again during startup.
      this.scene.begin(node).catch(() => undefined);
      const isUp = () => node.processId !== undefined;
      await eventually("a process", isUp, STARTING_MS_MAX);
    }
    if (!this.left.has(node)) this.away = undefined;
  }

  private setReachable(node: ChaosNode, isReachable: boolean): void {
    const { nodes, testbed } = this.scene;
    if (isReachable) this.cut.delete(node);
    else this.cut.add(node);
    for (const other of nodes.filter((one) => one !== node)) {
      testbed.network?.setPassing(node.index, other.index, isReachable);
      testbed.network?.setPassing(other.index, node.index, isReachable);
    }
  }
}

/**
 * Kills, pauses, partitions, removes or restores one node at a time, in quick succession. Every
 * group must accept commands again within `OUTAGE_MS_MAX`.
 */
export const failMinority: Fault = {
  name: "strike a minority",
  isExclusive: true,
  begin: async (scene): Promise<ActiveFault> => {
    const whole = () =>
      eventually("a whole cluster", () => isFullyReplicated(scene), REPLACING_MS_MAX);
    await whole();
    const minority = new Minority(scene);
    if (scene.random() < 0.5) {
      await minority.next();
      await sleep(scene.random() * PRELUDE_MS_MAX);
    }
    await minority.next();
    if (scene.random() < 0.8) {
      const most = GAPS_MS_MAX[Math.floor(scene.random() * GAPS_MS_MAX.length)] as number;
      await sleep(scene.random() * most);
      await minority.next();
    }
    const outage = await minority.outage();
    const { haveReplicasMoved } = minority;
    return { what: outage.what, outage, haveReplicasMoved, end: () => minority.end() };
  },
};
