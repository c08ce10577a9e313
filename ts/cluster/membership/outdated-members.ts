/** Keeps this release out of a cluster that has not finished its upgrade from 0.4.0. */
import { RaftKVError } from "../../base/errors.ts";
import type { NodeContext } from "../node-context.ts";
import { outdatedMembers } from "../placement/feature-level.ts";
import type { FleetNode } from "../placement/state.ts";
import { STATUS_CALL } from "./discovery.ts";
import { type SeedStatus, seedRpcTimeout } from "./joining.ts";

/**
 * This release writes the formats of level 4 whatever the fleet's level is, and its handshake refuses
 * 0.4.0. A member of 0.5.0 accepts both, and would replicate those formats to a node that misreads
 * them. A member of 0.4.0 may therefore remain listed only if no member runs 0.5.0, as after an
 * upgrade that stopped all nodes. Call this once the node has registered, and before it serves.
 *
 * @throws `CLUSTER_MISMATCH` if a member of 0.4.0 is listed while one of 0.5.0 runs
 */
export async function checkOutdatedMembers(
  core: Pick<NodeContext, "calls" | "fleet" | "nodeId" | "settings">,
): Promise<void> {
  const { calls, fleet, nodeId, settings } = core;
  const outdated = outdatedMembers(fleet);
  if (outdated.length === 0) return;
  const acceptsOutdated = ({ address }: FleetNode) =>
    calls.callAddress(address ?? "", { type: STATUS_CALL }, seedRpcTimeout(settings)).then(
      ({ reply }) => (reply as SeedStatus).lowestPeerLevel === undefined,
      () => false,
    );
  const others = [...fleet.nodes.values()].filter(({ id }) => id !== nodeId);
  if (!(await Promise.all(others.map(acceptsOutdated))).includes(true)) return;
  const message =
    `these nodes last ran raft-kv 0.4.0: ${outdated.map(({ name }) => name).join(", ")}. Upgrade ` +
    "them to 0.5.0 or remove them, before you start this release. See docs/operations/upgrades.md";
  throw new RaftKVError("CLUSTER_MISMATCH", message, { outcome: "not applied" });
}
