/** A node of a test cluster. */

import { RaftKVError } from "../../../base/errors.ts";
import type { NodeOptions } from "../../../config/options/node-options.ts";
import { Node, type RaftKVNode } from "../../../node/api/node.ts";
import { RaftFleetFunctions } from "../../../node/api/raft-fleet.ts";
import { RaftKVFunctions } from "../../../node/api/raft-kv.ts";
import { NodeLifecycle } from "../../../node/lifecycle.ts";
import { PARTS } from "../../../parts/nodes.ts";
import {
  type EngineOpener,
  openEngine,
  type TestableEngine,
} from "../../../replica/addon/engine.ts";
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
  /** The name of the release that has last started on it, or `"default"` without `releases`. */
  readonly release: string;
  /** What that release's startup code returned, such as its keyspaces' handles. */
  readonly app: unknown;
}

/** A release of the application: its startup code, such as `openKeyspace`. */
export type Release<App = unknown> = (node: TestNode) => App;

/** A node that runs one of the releases that return `Apps`. Its `release` narrows its `app`. */
export type NodeWith<Apps> = {
  [Name in keyof Apps & string]: TestNode & {
    /** See `TestNode.release`. */
    readonly release: Name;
    /** See `TestNode.app`. */
    readonly app: Awaited<Apps[Name]>;
  };
}[keyof Apps & string];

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
  release: string;
  app: unknown;
  /** The release for the next start. It differs from `release` until it has started. */
  installed: string;
  declare protected endpoint: NodeLifecycle;
  private readonly opened: EngineState;
  private readonly newLifecycle: () => NodeLifecycle;

  constructor(
    index: number,
    zone: string,
    options: NodeOptions & { readonly dataDir: string },
    clock: TestClock,
    release: string,
  ) {
    const opened: EngineState = { cuts: [[], []] };
    const newLifecycle = () => new NodeLifecycle(PARTS, options, engineOpener(clock, opened));
    super(newLifecycle());
    this.index = index;
    this.zone = zone;
    this.dataDir = options.dataDir;
    this.release = this.installed = release;
    this.opened = opened;
    this.newLifecycle = newLifecycle;
  }

  get running(): boolean {
    return this.endpoint.activeCore() !== undefined;
  }

  /** Whether it leads a group only until the preferred leader has taken over. */
  get isHandingOver(): boolean {
    return this.endpoint.activeCore()?.controller.membership.isHandingOver() === true;
  }

  get name(): string {
    return `node-${this.id.toString(36)}`;
  }

  get address(): string {
    return this.endpoint.settings.listen ?? "";
  }

  /** Activates and initializes the node. */
  async start(): Promise<void> {
    await this.fleet.activate(this.zone);
    this.id = this.endpoint.core().nodeId;
    await this.kv.init();
  }

  /** Replaces the closed node's process, so that the former release's handles stay closed. */
  install(release: string): void {
    if (!this.endpoint.isInactive) {
      const message = "the node is being restarted already. Await one deployment before the next";
      throw new RaftKVError("NOT_INACTIVE", message);
    }
    const { address } = this;
    this.installed = release;
    this.endpoint = this.newLifecycle();
    this.fleet = new RaftFleetFunctions(this.endpoint);
    this.kv = new RaftKVFunctions(this.endpoint);
    this.setAddress(address);
  }

  /** Sets the address for the next start. */
  setAddress(listen: string): void {
    this.endpoint.configure({ listen, advertise: listen });
  }

  /** Simulates a crash. Resolves once the data directory is unlocked. */
  async kill(): Promise<void> {
    this.endpoint.delays.forget();
    await Promise.all([this.opened.engine?.kill(), this.endpoint.close()]);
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

/** Opens engines that follow the cluster's clock and partitions, and notes them in `opened`. */
function engineOpener(clock: TestClock, opened: EngineState): EngineOpener {
  return async (settings, onEvents) => {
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
  };
}

/** Creates the error for an argument that is not one of the cluster's nodes. */
export function unknownNodeError(what: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", `${what} has to be one of cluster.nodes`);
}
