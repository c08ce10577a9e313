/** A node as the application sees it. */

import { CLEANUP, guardArguments, throws } from "../../calls/argument-guards.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import type { MetricsOptions } from "../node-metrics.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";
import { RaftFleetFunctions } from "./raft-fleet.ts";
import { RaftKVFunctions } from "./raft-kv.ts";

/** An independent node, with its own equivalents of `RaftFleet` and `RaftKV`. */
export interface RaftKVNode extends AsyncDisposable {
  /** Node lifecycle, cluster membership and consensus groups. */
  readonly fleet: RaftFleetFunctions;
  /** Keyspaces, commands and queries. */
  readonly kv: RaftKVFunctions;
  /** The effective options, resolved from arguments, environment variables and defaults. */
  readonly options: NodeSettings;
  /**
   * Collects the node's metrics, like `RaftFleet.metrics`.
   *
   * @param options - Whether to include per-shard series.
   * @returns The metrics in the Prometheus text format.
   * @throws `NOT_ACTIVE` or `INVALID_OPTION`.
   */
  metrics(options?: MetricsOptions): Promise<string>;
  /** Closes the node, like `RaftFleet.close`, and flushes acknowledged writes. Idempotent. */
  close(): Promise<void>;
  /** Makes the open node keep the process alive. This is the default. */
  ref(): void;
  /** Lets the process exit while the node is open. Calls in flight then never settle. */
  unref(): void;
}

/** Implements `RaftKVNode` and `RaftKVClient`. */
export class Node implements RaftKVNode {
  fleet: RaftFleetFunctions;
  kv: RaftKVFunctions;
  protected endpoint: NodeOrClient;

  constructor(endpoint: NodeOrClient) {
    this.endpoint = endpoint;
    this.fleet = new RaftFleetFunctions(endpoint);
    this.kv = new RaftKVFunctions(endpoint);
  }

  get options(): NodeSettings {
    return this.endpoint.settings;
  }

  metrics(options?: MetricsOptions): Promise<string> {
    return this.fleet.metrics(options);
  }

  close(): Promise<void> {
    return this.fleet.close();
  }

  ref(): void {
    this.endpoint.ref();
  }

  unref(): void {
    this.endpoint.unref();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

guardArguments(Node, "node", {
  metrics: "options",
  close: CLEANUP,
  ref: { takes: "", isCleanup: true, fails: throws },
  unref: { takes: "", isCleanup: true, fails: throws },
});
