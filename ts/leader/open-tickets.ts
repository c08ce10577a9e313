/**
 * The tickets of which some commands have no outcome yet. A ticket is answered once all have one, and nothing
 * that is to come again would overtake what an earlier ticket asks for.
 */
import type { Result } from "../machine/machine.ts";
import type { SendResults } from "./ticket-results.ts";
import type { Call, Ticket } from "./tickets.ts";

/** See the head of this file. */
export class OpenTickets {
  private readonly tickets = new Set<Ticket>();
  private readonly send: SendResults;

  constructor(send: SendResults) {
    this.send = send;
  }

  /** Adds a ticket behind the others. */
  add(ticket: Ticket): void {
    this.tickets.add(ticket);
  }

  /** A command of a ticket has its outcome. */
  settled(ticket: Ticket, call: Call, result: Result): void {
    ticket.settled(call, result);
    this.advance(ticket);
  }

  /** What has no outcome will have none here. */
  giveUp(): void {
    const tickets = [...this.tickets];
    this.tickets.clear();
    for (const ticket of tickets) ticket.giveUp();
  }

  private advance(ticket: Ticket): void {
    ticket.results?.sendAhead(this.send, () => this.tickets.has(ticket) && this.advance(ticket));
    if (ticket.isDone) this.answer(ticket);
  }

  private answer(ticket: Ticket): void {
    if (ticket.asksAgain && this.isBehindOthers(ticket)) return;
    this.tickets.delete(ticket);
    ticket.answer();
    if (!ticket.asksAgain) return;
    for (const later of this.tickets) if (later.isDone) this.answer(later);
  }

  private isBehindOthers(ticket: Ticket): boolean {
    for (const earlier of this.tickets) {
      if (earlier === ticket) break;
      if (ticket.overtakes(earlier)) return true;
    }
    return false;
  }
}
