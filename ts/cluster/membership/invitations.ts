/** Keeps empty nodes at the seed addresses from founding a second cluster. */

import { ADDRESS_LENGTH_MAX, BOOTSTRAP_MS } from "../../base/limits.ts";
import type { NodeContext } from "../node-context.ts";
import { isBoundedString } from "../placement/admission.ts";
import { FLEET_GROUP } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import type { Displacement } from "./displacement.ts";
import { foundingSeed, invitationInterval, isMismatch, seedRpcTimeout } from "./joining.ts";

const INVITE_CALL = "invite";

/** Dependencies of `Invitations`. */
export interface InvitationContext {
  /** This node's address. */
  address(): string | null;
  /** Whether this node is in the fleet and not leaving. */
  stays(): boolean;
  /** Whether this node stores a fleet replica and is not leaving, even if it has yet to rejoin. */
  belongs(): boolean;
  /** False as soon as the connection to a node is lost. */
  isReachable(node: number): boolean;
  /** The nodes that last answered at the seed addresses. */
  seedNodes(): readonly number[];
  readonly displacement: Pick<Displacement, "claim" | "seedIsFree">;
}

/**
 * A new node knows only its seeds. Once all of them have left or died, the fleet's voters keep
 * calling the founding seed's address, so that a node starting there finds the cluster. So do other
 * members that reach no voter. A cluster without a quorum cannot admit the node yet, but must
 * still keep it from founding.
 */
export class Invitations {
  private readonly core: NodeContext;
  private readonly context: InvitationContext;
  private received: { readonly address: string; readonly at: number } | undefined;
  private mistakenAt = Number.NEGATIVE_INFINITY;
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

  /** Whether a member dialled this address for another node recently. */
  get isMistakenForMember(): boolean {
    return performance.now() - this.mistakenAt < BOOTSTRAP_MS;
  }

  /** Records such a connection. Engines redial even while their event loops are blocked. */
  mistakenForMember(): void {
    this.mistakenAt = performance.now();
  }

  /** Starts inviting if necessary. Call it when the fleet or a peer's reachability changes. */
  update(): void {
    const { settings } = this.core;
    if (this.cancelCall !== undefined || settings.seeds.length === 0 || !this.core.isOpen) return;
    this.cancelCall = schedule(invitationInterval(settings), () => {
      this.cancelCall = undefined;
      if (!this.shouldInvite()) return;
      void this.invite();
      this.update();
    });
  }

  /** Stops inviting. */
  close(): void {
    this.cancelCall?.();
  }

  private shouldInvite(): boolean {
    const { isOpen, engine, fleet, nodeId } = this.core;
    if (!isOpen || engine.isEnding || !this.context.belongs()) return false;
    const isUp = (node: number) => fleet.nodes.has(node) && this.context.isReachable(node);
    if ([this.invitee, ...this.context.seedNodes()].some(isUp)) return false;
    const voters = fleet.groups.byId(FLEET_GROUP)?.members ?? [];
    return voters.includes(nodeId) || !voters.some(isUp);
  }

  private async invite(): Promise<void> {
    const { calls, settings } = this.core;
    const { displacement } = this.context;
    const message = { type: INVITE_CALL, address: this.context.address() };
    const seed = foundingSeed(settings.seeds);
    try {
      const { node, reply } = await calls.callAddress(seed, message, seedRpcTimeout(settings));
      if (reply === true) this.invitee = node;
      displacement.seedIsFree();
    } catch (error) {
      // Usually nothing listens there.
      if (isMismatch(error) && this.context.stays()) await displacement.claim(seed);
    }
  }

  /** Returns whether this node has joined already. */
  private receive(address: unknown): boolean {
    if (isBoundedString(address, ADDRESS_LENGTH_MAX))
      this.received = { address, at: performance.now() };
    return this.context.stays();
  }
}
