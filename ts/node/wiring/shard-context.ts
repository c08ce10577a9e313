/** Connects native shards and groups to their node. */

import { RaftKVError } from "../../base/errors.ts";
import { FEED_WAIT_MS } from "../../base/limits.ts";
import { asError } from "../../calls/call.ts";
import { sendResults } from "../../calls/rpc/large-calls.ts";
import { sendEntryNotification } from "../../calls/watch/entry-notification.ts";
import type { HostedGroup } from "../../cluster/groups/descriptor.ts";
import { ID_RETIREMENT_LEVEL } from "../../cluster/placement/feature-level.ts";
import { reportCallbackFailure } from "../../config/logging/hook-failures.ts";
import { CacheEvictor } from "../../shard/cache/key-cache.ts";
import type { ShardContext } from "../../shard/leader/shard-context.ts";
import { DecodeLimiter } from "../../shard/read-cache/key-lookup.ts";
import type { Core } from "../core/core.ts";

/** The node services that a group's leader needs to run commands. */
export function createNodeContext(
  core: Core,
  { id, name: group }: Pick<HostedGroup, "id" | "name">,
  keyspace?: string,
): ShardContext {
  const { engine, caller } = core;
  const waitsOf = (node: number) => (node === caller.nodeId ? caller : core).reads.waits;
  const failed = (error: unknown) => {
    const subject = `commands of ${group}`;
    const { code, message, cause, key, function: name, issues } = asError(error);
    if (code !== "COMMAND_FAILED" && issues === undefined) core.warn(`${subject} failed`, error);
    else
      reportCallbackFailure(
        core,
        subject,
        new RaftKVError(code, `${subject} failed: ${message}`, {
          keyspace,
          group,
          key,
          function: name,
          issues,
          cause,
        }),
      );
    if (code === "DATA_CORRUPTED") void transferLeadership(core, id);
  };
  return {
    engine,
    node: core.nodeId,
    callers: caller.client.local,
    callerSession: caller.session,
    submitter: core.client.local,
    heap: heapOf(core),
    failed,
    hasOthers: () => (core.fleet.groups.byId(id)?.members.length ?? 0) > 1,
    isListening: core.settings.listen !== undefined,
    spool: core.spool,
    transactionPeers: core.transactionRouter,
    idBudget: core.idBudget,
    erasure: {
      withinMs: core.settings.eraseWithin,
      canRetireIds: () => core.features.isEnabled(ID_RETIREMENT_LEVEL),
    },
    decodeLimiter: decodeLimiterOf(core),
    sendResults: (to, results) => sendResults(core.calls, to, results),
    notifyChanged: (to, keyspace, hashes) => waitsOf(to).notify(to, keyspace, hashes),
    notifyOfEntry: async (to, group, after) => {
      if (await hasNextEntry(core, group, after)) sendEntryNotification(waitsOf(to), to, group);
    },
  };
}

/** Memoizes a factory per node. */
function perNode<T>(make: (core: Core) => T): (core: Core) => T {
  const made = new WeakMap<Core, T>();
  return (core) => made.getOrInsertComputed(core, make);
}

/** The key cache budget shared by all groups that a node leads. */
export const heapOf: (core: Core) => CacheEvictor = perNode(
  ({ settings }) => new CacheEvictor(settings.memory),
);
const decodeLimiterOf = perNode(() => new DecodeLimiter());

/** Transfers leadership to the first other member that accepts it. */
async function transferLeadership(core: Core, group: number): Promise<void> {
  for (const node of core.fleet.groups.byId(group)?.members ?? []) {
    if (node === core.nodeId || core.host.replica(group)?.leading !== true) continue;
    const isDone = core.engine.transferLeader(group, node);
    if (await isDone.then(() => true).catch(() => false)) return;
  }
}

function hasNextEntry(core: Core, group: number, after: number): Promise<boolean> {
  return core.engine.waitForChanges(group, after, FEED_WAIT_MS).catch(() => false);
}
