/** Drives resharding of the main keyspace. */
import type { SplitMergePolicyInput } from "../../ts/base/policy.ts";
import { RaftKVFunctions } from "../../ts/node/api/raft-kv.ts";
import { KEYSPACE } from "./calls.ts";
import type { AnyNode } from "./tasks/runner.ts";
import type { World } from "./world.ts";

const MANY = { maxShards: 5, maxKeysPerShard: 6 };
/** Probability that a sharing keyspace gets an explicit policy, so that its shards leave. */
const LEAVES = 0.3;
/** The initial policy. */
export const FEW = { maxShards: 5, maxKeysPerShard: 10_000 };

/** The automatic policy with the same numbers of shards, if the run's keyspaces share groups. */
export function policyIn(
  { isSharing }: World,
  policy: SplitMergePolicyInput,
): SplitMergePolicyInput {
  const { minShards, maxShards } = policy;
  return isSharing ? { kind: "automatic", minShards, maxShards } : policy;
}

/** Automatic shards are too small to split or merge for other reasons than their number. */
function sharedPolicy({ time }: World, isMany: boolean): SplitMergePolicyInput {
  if (isMany) return { kind: "automatic", minShards: 4, maxShards: 5 };
  return time.chance(LEAVES) ? FEW : { kind: "automatic", maxShards: 2 };
}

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
        const used = world.isSharing ? sharedPolicy(world, policy === MANY) : policy;
        void time.as(node.owner, () => kv.setKeyspacePolicy(KEYSPACE, used).catch(failed));
      }
      next(policy === MANY ? FEW : MANY);
    });
  };
  next(MANY);
}
