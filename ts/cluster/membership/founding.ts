/** The end of a cluster's bootstrap: the wait for the nodes that it was founded with. */
import { Deadline } from "../../base/flow/deadline.ts";
import { ARRIVAL_MS_MAX } from "../../base/limits.ts";
import { FIRST_GROUP, type FleetState } from "../placement/state.ts";
import { majority } from "../placement/targets.ts";
import { JOIN_WARNING_MS, type JoinPorts } from "./joining.ts";

const POLL_MS = 5;

/** Dependencies of `awaitFounders`. */
export interface FoundingPorts
  extends Pick<JoinPorts, "node" | "bootstrapExpect" | "pause" | "elapsed" | "say" | "checkOpen"> {
  fleet(): FleetState;
  /** The nodes that have answered at the configured seeds since this node started. */
  seedNodes(): readonly number[];
  /** The configured seeds at which no node has. */
  silentSeeds(): readonly string[];
}

/**
 * Waits until a majority of the founding nodes are members, and briefly for the rest. The fleet
 * does not know of a node that has yet to join, so groups would otherwise start without it.
 *
 * It needs no stored state. A cluster is founded only after all seeds and `bootstrapExpect` nodes
 * have answered, so a founder that restarts counts those even if they are silent now.
 */
export async function awaitFounders(ports: FoundingPorts): Promise<void> {
  const stragglers = new Deadline(ARRIVAL_MS_MAX);
  let loggedAt = ports.elapsed();
  for (let fleet = ports.fleet(); isNew(fleet); fleet = ports.fleet()) {
    const [joined, expected] = [fleet.nodes.size, expectedNodes(ports, fleet)];
    if (joined < majority(expected)) stragglers.renew();
    else if (joined >= expected || stragglers.isOver()) return;
    if (ports.elapsed() - loggedAt >= JOIN_WARNING_MS) {
      loggedAt = ports.elapsed();
      ports.say(
        "warn",
        `waiting for the other seeds: only ${joined} of the ${expected} founding nodes have joined. ` +
          "If the others will not come, restart this node with fewer seeds or a lower bootstrapExpect",
      );
    }
    await ports.pause(POLL_MS);
    ports.checkOpen();
  }
}

/** Whether the cluster has neither had a group besides the fleet nor given up a node. */
function isNew({ nextGroup, departed, lost }: FleetState): boolean {
  return nextGroup === FIRST_GROUP && departed.size + lost.size === 0;
}

function expectedNodes(ports: FoundingPorts, { nodes }: FleetState): number {
  const answered = new Set([ports.node, ...ports.seedNodes()]).size;
  const [founder] = nodes.keys();
  if (founder !== ports.node) return answered;
  return Math.max(answered + ports.silentSeeds().length, ports.bootstrapExpect ?? 1);
}
