/**
 * Where other nodes are reached, as the fleet and they themselves say. The engine dials each node that it was told of, or
 * had a message for, until it is told to forget that one.
 */
import { STRANGERS_KEPT_MS } from "../limits.ts";
import type { CoreView } from "./core-view.ts";
import { schedule } from "./schedule.ts";

/** Where nodes are reached, as one of them knows. */
export type Addresses = readonly (readonly [node: number, address: string])[];

/** See the head of this file. */
export class AddressBook {
  private readonly core: CoreView;
  private readonly isJoined: () => boolean;
  /** What the fleet says. */
  private readonly entered = new Map<number, string>();
  /** What nodes have said since this one started: newer than what is read back. */
  private readonly announced = new Map<number, string>();
  private cancelSweep: (() => void) | undefined;

  /** `isJoined`: is the fleet's state here one that counts? */
  constructor(core: CoreView, isJoined: () => boolean) {
    this.core = core;
    this.isJoined = isJoined;
  }

  /** Where the fleet's other nodes were reached last. */
  get ofFleet(): string[] {
    return [...this.entered.values()];
  }

  /** Where others are: as they said, and, once this node follows the fleet, as the fleet says. */
  get known(): Addresses {
    return [...new Map([...(this.isJoined() ? this.entered : []), ...this.announced])];
  }

  /** Nodes may have other addresses by now than the fleet knows: it may have no leader for that. */
  learn(addresses: Addresses): void {
    for (const [node, address] of addresses) {
      if (node === this.core.nodeId || this.announced.get(node) === address) continue;
      this.announced.set(node, address);
      this.core.engine.setNodeAddress(node, address);
    }
  }

  /** Tells the engine what is new in the fleet's state. */
  fleetApplied(): void {
    const { engine, nodeId, fleet } = this.core;
    for (const { id, address } of fleet.nodes.values()) {
      const before = this.entered.get(id);
      if (address === null || id === nodeId || before === address) continue;
      this.entered.set(id, address);
      // Else the old one would be passed on to nodes that join.
      if (before !== undefined && this.isJoined()) this.announced.delete(id);
      if (before !== undefined || !this.announced.has(id)) engine.setNodeAddress(id, address);
    }
    if (!this.isJoined()) return;
    for (const id of this.entered.keys()) if (!fleet.nodes.has(id)) this.forget(id);
  }

  /**
   * Has the engine forget, in a while, those that are silent and have no place in the fleet: nodes that have left, and
   * which a late message or an old entry of a log brought back to mind, and the clients that stayed of them.
   */
  sweepSoon(): void {
    const { core } = this;
    const delay = Math.min(STRANGERS_KEPT_MS, core.settings.nodePurgeFailureTimeWindow);
    this.cancelSweep ??= schedule(delay, () => {
      this.cancelSweep = undefined;
      if (!core.isOpen || core.engine.isEnding || !this.isJoined()) return;
      for (const id of core.engine.silentNodes()) if (!core.fleet.nodes.has(id)) this.forget(id);
    });
  }

  /** Ends what waits here. */
  close(): void {
    this.cancelSweep?.();
  }

  private forget(node: number): void {
    this.entered.delete(node);
    // Should it come back, what it said before would keep its address from the engine.
    this.announced.delete(node);
    this.core.engine.forgetNode(node);
    this.sweepSoon();
  }
}
