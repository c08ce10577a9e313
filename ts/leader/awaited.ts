/**
 * The commands on one key that its leader turned away, until they come again: what their senders called
 * later is turned away as well, and so comes behind them.
 */
import { ByNumber } from "./by-number.ts";
import type { Sender } from "./senders.ts";
import type { Call } from "./tickets.ts";

/** See the head of this file. */
export class Awaited {
  private readonly bySender = new Map<Sender, ByNumber<null>>();

  /** Are there none? */
  get isEmpty(): boolean {
    return this.bySender.size === 0;
  }

  /** Notes a command that was turned away. */
  add({ sender, request }: Call): void {
    const others = this.bySender.get(sender) ?? new ByNumber();
    this.bySender.set(sender, others);
    others.add(request, null);
  }

  /** A command has come. Is one that was called before it still to come? Then it is to come again itself. */
  isBehind(call: Call): boolean {
    const { sender, request } = call;
    const others = this.bySender.get(sender);
    if (others === undefined) return false;
    // Nobody waits any more for those that are settled.
    while (others.lowest < sender.settled) others.delete(others.lowest);
    if (others.lowest < request) {
      this.add(call);
      return true;
    }
    others.delete(request);
    if (others.isEmpty) this.bySender.delete(sender);
    return false;
  }
}
