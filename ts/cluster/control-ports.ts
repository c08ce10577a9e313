/** The dependencies that the cluster's control loops have in common. */

import type { NodeRpc } from "../calls/rpc/node-rpc.ts";
import type { FleetState } from "./placement/state.ts";

/** Each control loop picks the members that it needs. */
export interface ControlPorts {
  /** This node's id. */
  readonly node: number;
  readonly calls: Pick<NodeRpc, "call" | "handle">;
  /** The local view of the fleet's state. */
  fleet(): FleetState;
  /** Whether this node leads the group, with or without its module. */
  leads(group: number): boolean;
  /** Whether this node leads the fleet and has applied all entries of earlier terms. */
  leadsFleet(): boolean;
  /** Whether this node can reach a peer. */
  reachable(node: number): boolean;
  /** Monotonic time in milliseconds. */
  elapsed(): number;
  /** Starts a one-shot timer and returns a function that cancels it. `delay` is in milliseconds. */
  schedule(delay: number, callback: () => void): () => void;
}
