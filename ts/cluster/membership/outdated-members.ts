/** Keeps out the members that run a release before 0.4.0. */
import { isMemberTooOld } from "../../replica/addon/errors.ts";
import type { NodeContext } from "../node-context.ts";
import { isOutdated } from "../placement/feature-level.ts";
import type { FleetNode, FleetState } from "../placement/state.ts";
import { STATUS_CALL } from "./discovery.ts";
import { seedRpcTimeout } from "./joining.ts";

/**
 * The handshakes of 0.3.0 and 0.4.0 are equal, so the fleet's list of nodes tells them apart. The
 * engine refuses a member that is listed as outdated, until its handshake shows 0.5.0 or later.
 * Only a node that has registered may use this, because the list may be stale before.
 */
export class OutdatedMembers {
  private readonly core: NodeContext;
  private nodes: FleetState["nodes"] | undefined;
  private outdated: readonly FleetNode[] = [];

  constructor(core: NodeContext) {
    this.core = core;
  }

  /** Passes the current list to the engine. */
  update(): void {
    const { fleet, engine } = this.core;
    if (fleet.nodes === this.nodes) return;
    this.nodes = fleet.nodes;
    this.outdated = [...fleet.nodes.values()].filter(isOutdated);
    engine.refuseOutdated(this.outdated.map(({ id }) => id));
  }

  /** @throws `CLUSTER_MISMATCH` if so many of them are running that the rest has no majority */
  async check(): Promise<void> {
    this.update();
    const { calls, fleet, settings } = this.core;
    const half = fleet.nodes.size / 2;
    if (this.outdated.length < half) return;
    const probe = ({ address }: FleetNode) =>
      calls
        .callAddress(address ?? "", { type: STATUS_CALL }, seedRpcTimeout(settings))
        .catch((error: unknown) => error);
    const refusals = (await Promise.all(this.outdated.map(probe))).filter(isMemberTooOld);
    if (refusals.length >= half) throw refusals[0];
  }
}
