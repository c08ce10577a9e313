/** Keeps a node out if its release cannot replicate the cluster's shards. */
import { RaftKVError } from "../../base/errors.ts";
import type { NodeContext } from "../node-context.ts";
import type { JoiningNode } from "../placement/commands.ts";
import { olderReleaseMessage } from "../placement/node-commands.ts";
import { seedRpcTimeout } from "./joining.ts";

/** Returns whether the node stores a shard that releases without the eviction fence cannot read. */
const EXTENDED_SHARDS_CALL = "hasExtendedShards";

/**
 * Asks the members whether any shard has its eviction fence on. The fleet does not record that,
 * because a new fleet command would make its replicas on older releases diverge.
 */
export class ReleaseCheck {
  private readonly core: NodeContext;

  constructor(core: NodeContext) {
    this.core = core;
    core.calls.handle(EXTENDED_SHARDS_CALL, () => this.hasExtendedShards());
  }

  /** @throws `CLUSTER_MISMATCH` if the node is too old */
  async check(joining: JoiningNode): Promise<void> {
    if (joining.fencesSessions) return;
    const { calls, fleet, nodeId, settings } = this.core;
    const answers = [...fleet.nodes.values()].map(({ id, fencesSessions, unreachableSince }) => {
      if (id === nodeId) return this.hasExtendedShards();
      if (!fencesSessions || unreachableSince !== null) return false;
      // Another replica answers for the shards of a member that is down or lacks this call.
      const request = { type: EXTENDED_SHARDS_CALL };
      return calls.call(id, request, seedRpcTimeout(settings)).catch(() => false);
    });
    if (!(await Promise.all(answers)).includes(true)) return;
    const message = olderReleaseMessage(joining);
    throw new RaftKVError("CLUSTER_MISMATCH", message, { outcome: "not applied" });
  }

  private hasExtendedShards(): boolean {
    const { engine, fleet } = this.core;
    return fleet.groups.values().some(({ id }) => engine.shardInfo(id)?.isExtended === true);
  }
}
