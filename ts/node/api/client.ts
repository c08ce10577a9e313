/** `connect`: access to a cluster from a process that is not a member. */

import { checkArguments } from "../../base/validation.ts";
import { type ClientOptions, resolveClientOptions } from "../../config/options/client-options.ts";
import { ClientConnection } from "../client/connection.ts";
import { Node } from "./node.ts";
import type { RaftFleetFunctions } from "./raft-fleet.ts";
import type { RaftKVFunctions } from "./raft-kv.ts";

/** A connection to a cluster. It stores nothing, listens on no port and is not a member. */
export interface RaftKVClient extends AsyncDisposable {
  /** Keyspaces, commands and queries. Pass it as the `kv` option of parts and adapters. */
  readonly kv: RaftKVFunctions;
  /**
   * Lets a client be the `node` of a framework adapter. Membership, consensus groups and
   * administration are for members, and reject with `ACCESS_DENIED`.
   */
  readonly fleet: RaftFleetFunctions;
  /**
   * Collects the metrics of this client's calls: counts, failures, end-to-end latencies and the
   * share of local reads. The members publish the same for all clients together.
   *
   * @returns The metrics in the Prometheus text format.
   * @throws `CLOSED`.
   */
  metrics(): Promise<string>;
  /** Waits up to five seconds for commands in flight, then disconnects. Idempotent. */
  close(): Promise<void>;
  /** Makes the open client keep the process alive. This is the default. */
  ref(): void;
  /**
   * Lets the process exit while the client is open and has no call in flight. At exit, it takes up
   * to half a second to report its calls.
   */
  unref(): void;
}

/**
 * Connects to a cluster as a client, from the main thread or a worker thread. The client calls
 * shard leaders directly, and follows failovers, splits, merges and changes of membership.
 *
 * @param options - The addresses of some members, and the credentials.
 * @returns The client, once a member has sent it the routes.
 * @throws `INVALID_OPTION` if an option is invalid or the members reject the credentials.
 * @throws `NO_LEADER` if no seed answers within `connectTimeout`.
 * @throws `CLUSTER_MISMATCH` if the seeds have another `clusterName` or run a release before 0.5.0.
 * @throws `OVERLOADED` if the seeds have reached their limit of clients.
 * @example
 * ```ts
 * const client = await connect({ seeds: ["10.0.0.1:4400"], clientSecret: process.env.KV_SECRET });
 * await client.kv.command("counters", "sales", { add: 1 });
 * await client.close();
 * ```
 */
export async function connect(options: ClientOptions = {}): Promise<RaftKVClient> {
  checkArguments(arguments, "connect(options)");
  return new Node(await ClientConnection.open(resolveClientOptions(options)));
}
