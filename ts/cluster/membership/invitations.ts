/** Keeps empty nodes at the seed addresses from founding a second cluster. */

import { ADDRESS_LENGTH_MAX, BOOTSTRAP_MS } from "../../base/limits.ts";
import type { NodeContext } from "../node-context.ts";
import { isBoundedString } from "../placement/admission.ts";
import { FLEET_GROUP } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import { foundingSeed, invitationInterval, seedRpcTimeout } from "./joining.ts";

const INVITE_CALL = "invite";

/** Dependencies of `Invitations`. */
export interface InvitationContext {
  /** This node's address. */
  address(): string | null;
  /** Whether this node is in the fleet and not leaving. */
  stays(): boolean;
  /** False as soon as the connection to a node is lost. */
  isReachable(node: number): boolean;
  /** The nodes that last answered at the seed addresses. */
  seedNodes(): readonly number[];
}

/**
 * A new node knows only its seeds. Once all of them have left or died, the fleet's voters keep
 * calling the founding seed's address, so that a node starting there finds the cluster. A cluster
 * without a quorum cannot admit nodes, and invites none.
 */
export class Invitations {
  private readonly core: NodeContext;
  private readonly context: InvitationContext;
  private received: { readonly address: string; readonly at: number } | undefined;
  /** The node that last accepted an invitation, once it has finished joining. */
  private invitee = 0;
  private cancelCall: (() => void) | undefined;

  constructor(core: NodeContext, context: InvitationContext) {
    this.core = core;
    this.context = context;
    core.calls.handle(INVITE_CALL, ({ address }) => this.receive(address), { fromAnyone: true });
  }

  /** The address that the latest invitation came from, unless invitations have stopped. */
  get inviter(): string | undefined {
    const { received } = this;
    return received && performance.now() - received.at < BOOTSTRAP_MS
      ? received.address
      : undefined;
  }

  /** Starts inviting if necessary. Call it when the fleet or a peer's reachability changes. */
  update(): void {
    const { settings } = this.core;
    if (this.cancelCall !== undefined || settings.seeds.length === 0 || !this.core.isOpen) return;
    this.cancelCall = schedule(invitationInterval(settings), () => {
      this.cancelCall = undefined;
      if (!this.shouldInvite()) return;
      // Usually nothing listens there.
      this.invite().catch(() => {});
      this.update();
    });
  }

  /** Stops inviting. */
  close(): void {
    this.cancelCall?.();
  }

  private shouldInvite(): boolean {
    const { isOpen, engine, fleet, nodeId } = this.core;
    if (!isOpen || engine.isEnding || !this.context.stays()) return false;
    const isUp = (node: number) => fleet.nodes.has(node) && this.context.isReachable(node);
    if ([this.invitee, ...this.context.seedNodes()].some(isUp)) return false;
    const voters = fleet.groups.byId(FLEET_GROUP)?.members ?? [];
    return voters.includes(nodeId) && 2 * voters.filter(isUp).length > voters.length;
  }

  private async invite(): Promise<void> {
    const { calls, settings } = this.core;
    const message = { type: INVITE_CALL, address: this.context.address() };
    const seed = foundingSeed(settings.seeds);
    const { node, reply } = await calls.callAddress(seed, message, seedRpcTimeout(settings));
    if (reply === true) this.invitee = node;
  }

  /** Returns whether this node has joined already. */
  private receive(address: unknown): boolean {
    if (isBoundedString(address, ADDRESS_LENGTH_MAX))
      this.received = { address, at: performance.now() };
    return this.context.stays();
  }
}
