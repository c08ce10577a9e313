/** A rolling upgrade during a chaos run, from the release in `EARLIER` to this checkout. */
import { VERSION } from "../../../ts/base/version.ts";
import { eventually } from "../../integration/node/support/waiting.ts";
import type { ChaosNode } from "./chaos-node.ts";

const UPGRADING_MS_MAX = 60_000;

/** What a rollout needs from its run. */
export interface RolloutPorts {
  random(): number;
  say(line: string): void;
  /** Starts a process that has been stopped, and its load, and waits until the cluster serves. */
  restart(node: ChaosNode): Promise<void>;
}

/**
 * Upgrades one process at a time in a random order, spread over the run, so that faults hit every
 * mix of the two releases. Without `EARLIER` it does nothing.
 */
export class Rollout {
  private readonly ports: RolloutPorts;
  private readonly processes: readonly ChaosNode[];
  private readonly order: readonly ChaosNode[];

  constructor(processes: readonly ChaosNode[], ports: RolloutPorts) {
    this.ports = ports;
    this.processes = processes;
    const earlier = processes.filter(({ build }) => build !== undefined);
    const order = earlier.map((node) => ({ node, at: ports.random() }));
    this.order = order.sort((a, b) => a.at - b.at).map(({ node }) => node);
  }

  /**
   * Upgrades the next process if it is due when `progress` of the run's time has passed. Returns
   * whether the run must inject another fault, because none has hit the upgraded cluster yet.
   */
  async advance(progress: number): Promise<boolean> {
    const left = this.order.filter(({ build }) => build !== undefined);
    const [node] = left;
    if (node === undefined) return false;
    const { length } = this.order;
    if (progress < (length - left.length + 1) / (length + 1)) return true;
    const isGraceful = this.ports.random() < 0.5;
    if (isGraceful) await node.call("close");
    await node.kill();
    node.build = undefined;
    await this.ports.restart(node);
    const how = isGraceful ? "closed" : "killed";
    this.ports.say(`${how} and upgraded process ${this.processes.indexOf(node)}`);
    return true;
  }

  /** Waits until the cluster lists every member with this version. */
  async confirm(member: ChaosNode): Promise<void> {
    if (this.order.length === 0) return;
    const isUpgraded = async () =>
      (await member.call<string[]>("versions")).every((version) => version === VERSION);
    await eventually(`every member to report ${VERSION}`, isUpgraded, UPGRADING_MS_MAX);
    this.ports.say(`every member runs ${VERSION}`);
  }
}
