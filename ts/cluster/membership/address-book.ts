/** Peer addresses. */
import { NON_MEMBER_DIAL_MS } from "../../base/limits.ts";
import type { NodeContext } from "../node-context.ts";
import { schedule } from "../timer.ts";

/** Pairs of node id and address. */
export type Addresses = readonly (readonly [node: number, address: string])[];

/**
 * Gives the engine the peer addresses from the fleet's state and from announcements. The engine
 * keeps dialing every node that it has an address or a message for, until `forgetNode` is called.
 */
export class AddressBook {
  private readonly core: NodeContext;
  private readonly isJoined: () => boolean;
  /** Addresses from the fleet's state. */
  private readonly registered = new Map<number, string>();
  /** Addresses announced during this run. They are newer than those replayed from the log. */
  private readonly announced = new Map<number, string>();
  private cancelCleanup: (() => void) | undefined;

  /** `isJoined` returns whether the local fleet state is current. */
  constructor(core: NodeContext, isJoined: () => boolean) {
    this.core = core;
    this.isJoined = isJoined;
  }

  /** The last recorded addresses of the fleet's other nodes. */
  get fleetAddresses(): string[] {
    return [...this.registered.values()];
  }

  /** Announced addresses, plus the fleet's once this node has joined. */
  get known(): Addresses {
    return [...new Map([...(this.isJoined() ? this.registered : []), ...this.announced])];
  }

  /** Records announced addresses. The fleet may be unable to elect a leader without them. */
  learn(addresses: Addresses): void {
    for (const [node, address] of addresses) {
      if (node === this.core.nodeId || this.announced.get(node) === address) continue;
      this.announced.set(node, address);
      this.core.engine.setNodeAddress(node, address);
    }
  }

  /** Passes address changes in the fleet's state to the engine. */
  fleetApplied(): void {
    const { engine, nodeId, fleet } = this.core;
    for (const { id, address } of fleet.nodes.values()) {
      const before = this.registered.get(id);
      if (address === null || id === nodeId || before === address) continue;
      this.registered.set(id, address);
      // Otherwise joining nodes would be given the old address.
      if (before !== undefined && this.isJoined()) this.announced.delete(id);
      if (before !== undefined || !this.announced.has(id)) engine.setNodeAddress(id, address);
    }
    if (!this.isJoined()) return;
    for (const id of this.registered.keys()) if (!fleet.nodes.has(id)) this.forget(id);
  }

  /**
   * Schedules the removal of unreachable peers that are not in the fleet: departed nodes that a
   * late message or an old log entry reintroduced, and the clients that replaced them. It repeats,
   * because no event reports the exit of a shared node's process that this node never dialed.
   */
  scheduleCleanup(): void {
    const { core } = this;
    const delay = Math.min(NON_MEMBER_DIAL_MS, core.settings.nodePurgeFailureTimeWindow);
    this.cancelCleanup ??= schedule(delay, () => {
      this.cancelCleanup = undefined;
      if (!core.isOpen || core.engine.isEnding || !this.isJoined()) return;
      for (const id of core.engine.silentNodes()) if (!core.fleet.nodes.has(id)) this.forget(id);
      this.scheduleCleanup();
    });
  }

  /** Cancels the cleanup timer. */
  close(): void {
    this.cancelCleanup?.();
  }

  private forget(node: number): void {
    this.registered.delete(node);
    // If the node rejoins, a stale entry would make `learn` skip its address.
    this.announced.delete(node);
    this.core.engine.forgetNode(node);
    this.scheduleCleanup();
  }
}
