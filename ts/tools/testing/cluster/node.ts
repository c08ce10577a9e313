/** A node of a test cluster. */

import { RaftKVError } from "../../../base/errors.ts";
import type { NodeOptions } from "../../../config/options/node-options.ts";
import { Node, type RaftKVNode } from "../../../node/api/node.ts";
import { NodeLifecycle } from "../../../node/lifecycle.ts";
import { PARTS } from "../../../parts/nodes.ts";
import { openEngine, type TestableEngine } from "../../../replica/addon/engine.ts";
import type { TestClock } from "./clock.ts";

/** A node as returned by `createNode`, with additional properties for tests. */
export interface TestNode extends RaftKVNode {
  /** The node's index in `cluster.nodes`. */
  readonly index: number;
  readonly zone: string;
  /** The name reported by `activeNodes`, `whereisLeader` and `shards`. */
  readonly name: string;
  /** The address at which other nodes reach it. */
  readonly address: string;
  /** The data directory, which is removed when the cluster closes. */
  readonly dataDir: string;
  /** `false` between `kill` or `close` and `restart`. */
  readonly running: boolean;
}

/** A node's latest engine, and the blocked links to apply whenever an engine starts listening. */
interface EngineState {
  engine?: TestableEngine;
  listening?: TestableEngine;
  cuts: Parameters<TestableEngine["cutOff"]>;
}

/** The implementation of `TestNode`. The same object is reused across restarts. */
export class ClusterNode extends Node implements TestNode {
  readonly index: number;
  readonly zone: string;
  readonly dataDir: string;
  /** The node id, or 0 before the first start. */
  id = 0;
  private readonly node: NodeLifecycle;
  private readonly opened: EngineState;

  constructor(
    index: number,
    zone: string,
    options: NodeOptions & { readonly dataDir: string },
    clock: TestClock,
  ) {
    const opened: EngineState = { cuts: [[], []] };
    const node = new NodeLifecycle(PARTS, options, async (settings, onEvents) => {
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
      opened.engine = clock.attach(engine);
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
    return this.node.settings.listen ?? "";
  }

  /** Activates and initializes the node. */
  async start(): Promise<void> {
    await this.fleet.activate(this.zone);
    this.id = this.node.core().nodeId;
    await this.kv.init();
  }

  /** Sets the address for the next start. */
  setAddress(listen: string): void {
    this.node.configure({ listen, advertise: listen });
  }

  /** Simulates a crash. Resolves once the data directory is unlocked. */
  async kill(): Promise<void> {
    this.node.delays.forget();
    await Promise.all([this.opened.engine?.kill(), this.node.close()]);
  }

  /** Blocks outgoing connections to `to` and incoming connections from `from`. */
  cutOff(to: readonly number[], from: readonly number[]): void {
    this.opened.cuts = [to, from];
    try {
      this.opened.listening?.cutOff(to, from);
    } catch (error) {
      if (!(error instanceof RaftKVError && error.code === "CLOSED")) throw error;
    }
  }
}

/** Creates the error for an argument that is not one of the cluster's nodes. */
export function unknownNodeError(what: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", `${what} has to be one of cluster.nodes`);
}
