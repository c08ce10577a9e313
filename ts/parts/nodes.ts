/** Assembles nodes that can run the parts: the default node, and additional ones. */
import { checkArguments } from "../base/validation.ts";
import { AdminKeyspace } from "../node/api/admin-keyspace.ts";
import { Node } from "../node/api/node.ts";
import { RaftKVFunctions } from "../node/api/raft-kv.ts";
import type { NodeOptions, RaftFleetFunctions, RaftKVNode } from "../node/core-api.ts";
import { BuiltInModules } from "../node/keyspaces/built-in-modules.ts";
import { NodeLifecycle, type Parts } from "../node/lifecycle.ts";
import { PART_MODULES } from "./modules.ts";
import { queueAdmin } from "./queue/admin.ts";
import type { QueueKey } from "./queue/archive/keys.ts";
import type { QueueCommand, QueueQuery } from "./queue/module.ts";
import { StreamsAdmin } from "./streams/admin.ts";
import { StreamsConnection } from "./streams/connection.ts";

/** The parts of this package. */
export const PARTS: Parts = {
  builtIns: new BuiltInModules(PART_MODULES),
  openQueue: (lifecycle, name) =>
    queueAdmin(
      new RaftKVFunctions(lifecycle),
      new AdminKeyspace<QueueKey, QueueCommand, QueueQuery>(name, lifecycle),
    ),
  openStreams: (lifecycle, name) =>
    new StreamsAdmin(
      new StreamsConnection(new RaftKVFunctions(lifecycle), new AdminKeyspace(name, lifecycle)),
    ),
};

/**
 * Creates a node that is independent of the default one.
 *
 * @param options - Validated by `fleet.activate`, which rejects with `INVALID_OPTION`.
 * @returns An inactive node.
 * @example
 * ```ts
 * const node = createNode({ dataDir: ":memory:" });
 * await node.fleet.activate("zone-a");
 * await node.kv.init();
 * await node.close();
 * ```
 */
export function createNode(options: NodeOptions = {}): RaftKVNode {
  checkArguments(arguments, "createNode(options)");
  return new Node(new NodeLifecycle(PARTS, options));
}

const defaultLifecycle = new NodeLifecycle(PARTS, {});

const defaultNode = new Node(defaultLifecycle);

/** Lifecycle, cluster membership and consensus groups of the process's default node. */
export const RaftFleet: RaftFleetFunctions = defaultNode.fleet;

/** Keyspaces of the process's default node. */
export const RaftKV: RaftKVFunctions = defaultNode.kv;

/**
 * Sets the default node's options. Call it before `RaftFleet.activate`.
 *
 * @param options - Merged with the options of earlier calls.
 * @throws `INVALID_OPTION`, or `NOT_INACTIVE` if the node is already active.
 */
export async function configure(options: NodeOptions): Promise<void> {
  checkArguments(arguments, "configure(options)");
  defaultLifecycle.configure(options);
}
