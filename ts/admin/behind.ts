/** What is said of a node whose replicas are behind: without another node their groups would wait for these. */
import { REPLICA_LAG_SECONDS_MAX } from "../limits.ts";
import type { EngineStatistics } from "../native/engine.ts";

/** That it has yet to catch up since its start, if it has. */
export function catchingUp({ groupsCatchingUp, groupsStranded }: EngineStatistics): string[] {
  const said = [
    [groupsCatchingUp - groupsStranded, "catch up on what it missed: stop no other node yet"],
    [groupsStranded, "hear of no leader, and cannot catch up: bring their other nodes back"],
  ] as const;
  return said.flatMap(([groups, what]) =>
    groups > 0 ? `${groups} groups of this node ${what}` : [],
  );
}

/** That it, its disk or its network has fallen behind since, if so. */
export function fallenBehind({
  lagSeconds,
  isDiskSlow,
  isNetworkSlow,
}: EngineStatistics): string[] {
  const slow = isDiskSlow ? ["the disk does not keep up: other nodes lead where they can"] : [];
  if (isNetworkSlow) {
    slow.push("the network is slow: most nodes take longer than heartbeatInterval to answer");
  }
  if (lagSeconds <= REPLICA_LAG_SECONDS_MAX) return slow;
  const far = `a replica is up to ${Math.ceil(lagSeconds)} s behind its leader`;
  return [...slow, `${far}: if that lasts, the node's network, disk or memory does not keep up`];
}
