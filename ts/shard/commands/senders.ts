/** The leader's view of client sessions. */

import { REQUESTS_IN_FLIGHT_MAX } from "../../base/limits.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import type { EntrySession, StampRange } from "../format/entry.ts";

/** Senders that a leader adds before it forgets the idle ones. */
export const SENDERS_PER_SWEEP = 1024;

/** The session of a node that sends commands. */
export interface Sender extends EntrySession, StampRange {
  /** The first batch number of the last accepted entry. */
  lastBatch: number;
  /** Cancelled requests, which must not run. */
  withdrawn: Set<number> | null;
  /** Whether it has sent commands since the last sweep. */
  isRecent: boolean;
  /** Whether a sweep has removed it. */
  isForgotten: boolean;
}

function newSender(node: number, incarnation: number): Sender {
  return {
    node,
    incarnation,
    acknowledged: 0,
    lastBatch: 0,
    position: 0,
    withdrawn: null,
    lowestStamp: 0,
    highestStamp: 0,
    isRecent: true,
    isForgotten: false,
  };
}

/** Records that a sender has acknowledged all requests below `request`. */
export function acknowledgeBelow(sender: Sender, request: number): void {
  sender.acknowledged = Math.max(sender.acknowledged, request);
  const { withdrawn } = sender;
  if (withdrawn === null) return;
  // The set is nearly sorted, and removing a number late is harmless.
  for (const first of withdrawn) {
    if (first >= request) return;
    withdrawn.delete(first);
  }
  sender.withdrawn = null;
}

/** The placeholder sender of a command that no leader has accepted yet. */
export const NOBODY: Sender = newSender(0, 0);

/** Finds or adds a session in an entry's session list. */
export function sessionIn(senders: Sender[], node: number, incarnation: number): Sender {
  const known = senders.find((it) => it.node === node && it.incarnation === incarnation);
  if (known !== undefined) return known;
  const added = newSender(node, incarnation);
  senders.push(added);
  return added;
}

/** Tracks each node's acknowledgement and checks that its commands arrive in call order. */
export class Senders {
  private readonly byNode = new Map<number, Sender>();
  private sweepAt = SENDERS_PER_SWEEP;
  private ownNode = 0;

  get needsSweep(): boolean {
    return this.byNode.size >= this.sweepAt;
  }

  /**
   * Forgets the other nodes that are not `busy` and have sent nothing since the previous sweep, and
   * returns their ids. This is as safe as a change of leader, because the shard deduplicates.
   */
  sweep(busy: ReadonlySet<Sender>): number[] {
    const forgotten: number[] = [];
    for (const [node, sender] of this.byNode) {
      sender.isForgotten = !sender.isRecent && !busy.has(sender) && node !== this.ownNode;
      sender.isRecent = false;
      if (sender.isForgotten) forgotten.push(node);
    }
    for (const node of forgotten) this.byNode.delete(node);
    this.sweepAt = this.byNode.size + SENDERS_PER_SWEEP;
    return forgotten;
  }

  /**
   * Returns the session for a forwarded entry. `batch` is its first batch number, and `follows` is
   * that of its predecessor, or 0. Returns `null` if the predecessor was not accepted here and must
   * be resent first.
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
    sender.isRecent = true;
    return sender;
  }

  /** The session of the local fast path. */
  own(node: number, incarnation: number): Sender {
    this.ownNode = node;
    const known = this.byNode.get(node);
    if (known?.incarnation === incarnation) return known;
    const sender = newSender(node, incarnation);
    this.byNode.set(node, sender);
    return sender;
  }

  /** Records cancellations, up to a limit. */
  withdraw({ node, incarnation }: SessionId, requests: readonly number[]): void {
    const sender = this.byNode.get(node);
    if (sender?.incarnation !== incarnation) return;
    sender.withdrawn ??= new Set();
    const capacity = REQUESTS_IN_FLIGHT_MAX - sender.withdrawn.size;
    for (const request of requests.slice(0, capacity)) sender.withdrawn.add(request);
  }

  /** Drops all sessions, so that the successors of possibly lost entries are rejected. */
  clear(): void {
    this.byNode.clear();
    this.sweepAt = SENDERS_PER_SWEEP;
  }
}
