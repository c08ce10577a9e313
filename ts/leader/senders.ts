/**
 * The nodes whose commands a leader runs: how far each has settled them, and whether they come in the
 * order in which they were called.
 */
import { REQUESTS_IN_FLIGHT_MAX } from "../limits.ts";
import type { SessionId } from "../machine/kept-machine.ts";

/** What a leader knows of a session. */
export interface Sender extends SessionId {
  /** All requests below are settled. */
  settled: number;
  /** The first batch of the last entry that was taken. */
  lastBatch: number;
  /** Where the head of the entry that is being written names it. */
  position: number;
  /** Requests that are not to run. */
  withdrawn: Set<number> | null;
}

function newSender(node: number, incarnation: number): Sender {
  return { node, incarnation, settled: 0, lastBatch: 0, position: 0, withdrawn: null };
}

/** A sender has settled all requests below a number. */
export function settleBelow(sender: Sender, request: number): void {
  sender.settled = Math.max(sender.settled, request);
  const { withdrawn } = sender;
  if (withdrawn === null) return;
  // They are nearly in their order, and one that stays a little longer does no harm.
  for (const first of withdrawn) {
    if (first >= request) return;
    withdrawn.delete(first);
  }
  sender.withdrawn = null;
}

/** Stands for the sender of a command that no leader has taken yet. */
export const NOBODY: Sender = newSender(0, 0);

/** A session among those that an entry is to name, each once. */
export function sessionIn(senders: Sender[], node: number, incarnation: number): Sender {
  const known = senders.find((it) => it.node === node && it.incarnation === incarnation);
  if (known !== undefined) return known;
  const added = newSender(node, incarnation);
  senders.push(added);
  return added;
}

/** See the head of this file. */
export class Senders {
  private readonly byNode = new Map<number, Sender>();

  /**
   * The sender of an entry's commands, whose first batch has this number, and which follows another
   * entry of it, 0 for none; `null` if that one was not taken here: its commands come again first.
   */
  take(node: number, incarnation: number, batch: number, follows: number): Sender | null {
    let sender = this.byNode.get(node);
    const isKnown = sender?.incarnation === incarnation;
    if (follows !== 0 && !(isKnown && sender?.lastBatch === follows)) return null;
    if (sender === undefined || !isKnown) {
      sender = newSender(node, incarnation);
      this.byNode.set(node, sender);
    }
    sender.lastBatch = batch;
    return sender;
  }

  /** The node itself: its callers' commands need not come by entries. */
  own(node: number, incarnation: number): Sender {
    const known = this.byNode.get(node);
    if (known?.incarnation === incarnation) return known;
    const sender = newSender(node, incarnation);
    this.byNode.set(node, sender);
    return sender;
  }

  /** Notes requests that a sender takes back, as far as there is room. */
  withdraw({ node, incarnation }: SessionId, requests: readonly number[]): void {
    const sender = this.byNode.get(node);
    if (sender?.incarnation !== incarnation) return;
    sender.withdrawn ??= new Set();
    const room = REQUESTS_IN_FLIGHT_MAX - sender.withdrawn.size;
    for (const request of requests.slice(0, room)) sender.withdrawn.add(request);
  }

  /** What was taken may have come to nothing: what follows it is not taken. */
  clear(): void {
    this.byNode.clear();
  }
}
