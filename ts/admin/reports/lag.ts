/** Status problems of a lagging node. If another node stopped, groups would wait for this one. */

import type { EngineStatistics } from "../../replica/addon/engine.ts";
import { pluralize } from "../format.ts";

/** Replica lag above which `status` reports it. */
const REPLICA_LAG_SECONDS_MAX = 10;

/** Reports groups that have not caught up since the node started. */
export function catchUpProblems({ groupsCatchingUp, groupsStranded }: EngineStatistics): string[] {
  const counts = [
    [
      groupsCatchingUp - groupsStranded,
      `${groupsCatchingUp - groupsStranded === 1 ? "is" : "are"} catching up: do not stop another node yet`,
    ],
    [groupsStranded, "cannot reach a leader to catch up: bring their other nodes back"],
  ] as const;
  return counts.flatMap(([groups, what]) =>
    groups > 0 ? `${pluralize(groups, "group")} of this node ${what}` : [],
  );
}

/** Reports replication lag, a slow disk or a slow network. */
export function lagProblems({ lagSeconds, isDiskSlow, isNetworkSlow }: EngineStatistics): string[] {
  const slow = isDiskSlow
    ? ["the disk is too slow: leadership moves to other nodes where possible"]
    : [];
  if (isNetworkSlow) {
    slow.push("the network is slow: most nodes take longer than heartbeatInterval to answer");
  }
  if (lagSeconds <= REPLICA_LAG_SECONDS_MAX) return slow;
  const far = `a replica is up to ${Math.ceil(lagSeconds)} s behind its leader`;
  return [...slow, `${far}: if this persists, check the node's network, disk and memory`];
}
