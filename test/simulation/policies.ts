/** Drives resharding of the main keyspace. */
import { RaftKVFunctions } from "../../ts/node/api/raft-kv.ts";
import { KEYSPACE } from "./calls.ts";
import type { AnyNode } from "./tasks/runner.ts";
import type { World } from "./world.ts";

const MANY = { maxShards: 5, maxKeysPerShard: 6 };
/** The initial policy. */
export const FEW = { maxShards: 5, maxKeysPerShard: 10_000 };

/** Alternates between policies that split and merge shards. */
export function changePolicies(
  world: World,
  nodes: readonly AnyNode[],
  isRunning: () => boolean,
): void {
  const { time } = world;
  const next = (policy: typeof MANY) => {
    time.schedule(undefined, time.between(500, 4_000), () => {
      if (!isRunning()) return;
      const node = time.pick(nodes.filter(({ keyspace }) => keyspace !== undefined));
      if (node?.lifecycle !== undefined) {
        const kv = new RaftKVFunctions(node.lifecycle);
        const failed = (error: Error) => world.trace(`no policy: ${error.message}`);
        void time.as(node.owner, () => kv.setKeyspacePolicy(KEYSPACE, policy).catch(failed));
      }
      next(policy === MANY ? FEW : MANY);
    });
  };
  next(MANY);
}
