/** A node of a test's cluster: the same object through all its lives. */

import { Node, type RaftKVNode } from "../../api/node.ts";
import { RaftKVError } from "../../errors.ts";
import { openEngine, type TestableEngine } from "../../native/engine.ts";
import { NodeLifecycle } from "../../node/lifecycle.ts";
import type { NodeOptions } from "../../options/node-options.ts";
import type { TestClock } from "./clock.ts";

/** A node of a test's cluster, as `createNode` gives one, and what the test needs to know of it. */
export interface TestNode extends RaftKVNode {
  /** Its place in `nodes`, from 0. */
  readonly index: number;
  readonly zone: string;
  /** Its name in the cluster, as `activeNodes`, `whereisLeader` and `shards` have it. */
  readonly name: string;
  /** Where others reach it. */
  readonly address: string;
  /** Where its log is, until the cluster is closed. */
  readonly dataDir: string;
  /** Is it active? Not between `kill` or `close` and `restart`. */
  readonly running: boolean;
}

/** A node's last engine, and the cuts that each one holds to while it listens. */
interface Opened {
  engine?: TestableEngine;
  listening?: TestableEngine;
  cuts: Parameters<TestableEngine["cutOff"]>;
}

/** See the head of this file. */
export class ClusterNode extends Node implements TestNode {
  readonly index: number;
  readonly zone: string;
  readonly dataDir: string;
  /** Its number in the cluster, 0 before its first start. */
  id = 0;
  private readonly node: NodeLifecycle;
  private readonly opened: Opened;

  constructor(
    index: number,
    zone: string,
    options: NodeOptions & { readonly dataDir: string },
    clock: TestClock,
  ) {
    const opened: Opened = { cuts: [[], []] };
    const node = new NodeLifecycle(options, async (settings, onEvents) => {
      const engine = await openEngine(settings, (events, more) => {
        onEvents(clock.restamp(events), more);
      });
      const listen = engine.listen.bind(engine);
      engine.listen = async (where) => {
        const address = await listen(where);
        engine.cutOff(...opened.cuts);
        opened.listening = engine;
        return address;
      };
      opened.engine = clock.follow(engine);
      return opened.engine;
    });
    super(node);
    this.index = index;
    this.zone = zone;
    this.dataDir = options.dataDir;
    this.node = node;
    this.opened = opened;
  }

  get running(): boolean {
    return this.node.activeCore() !== undefined;
  }

  get name(): string {
    return `node-${this.id.toString(36)}`;
  }

  get address(): string {
    return this.node.current.listen ?? "";
  }

  /** Opens it, as a process does that starts. */
  async start(): Promise<void> {
    await this.fleet.activate(this.zone);
    this.id = this.node.core().nodeId;
    await this.kv.init();
  }

  /** Takes another address for its next start. */
  move(listen: string): void {
    this.node.configure({ listen, advertise: listen });
  }

  /** Ends it as if its process had died; resolves once its directory is free. */
  async kill(): Promise<void> {
    this.node.delays.forget();
    await Promise.all([this.opened.engine?.kill(), this.node.close()]);
  }

  /** Makes no streams to the nodes `to`, and takes none from the nodes `from`. */
  cutOff(to: readonly number[], from: readonly number[]): void {
    this.opened.cuts = [to, from];
    try {
      this.opened.listening?.cutOff(to, from);
    } catch (error) {
      if (!(error instanceof RaftKVError && error.code === "CLOSED")) throw error;
    }
  }
}

/** The error of a function that was given something else than a node of the cluster. */
export function noNode(what: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", `${what} has to be one of cluster.nodes`);
}
