/** What is said of a node whose replicas are behind: without another node their groups would wait for these. */
import { REPLICA_LAG_SECONDS_MAX } from "../limits.ts";
import type { EngineStatistics } from "../native/engine.ts";

/** That it has yet to catch up since its start, if it has. */
export function catchingUp({ groupsCatchingUp: groups }: EngineStatistics): string[] {
  if (groups === 0) return [];
  return [`${groups} groups of this node catch up on what it missed: stop no other node yet`];
}

/** That it or its disk has fallen behind since, if so. */
export function fallenBehind({ lagSeconds, isDiskSlow }: EngineStatistics): string[] {
  const disk = isDiskSlow ? ["the disk does not keep up: other nodes lead where they can"] : [];
  if (lagSeconds <= REPLICA_LAG_SECONDS_MAX) return disk;
  const far = `a replica is up to ${Math.ceil(lagSeconds)} s behind its leader`;
  return [...disk, `${far}: if that lasts, the node's network, disk or memory does not keep up`];
}
