/**
 * The nodes whose commands a leader runs: how far each has settled them, and whether they come in the
 * order in which they were called.
 */

/** One node in one opening of its data directory. */
export interface Sender {
  readonly node: number;
  readonly incarnation: number;
  /** All requests below are settled. */
  settled: number;
  /** The first batch of the last entry that was taken. */
  lastBatch: number;
  /** Where the head of the entry that is being written names it. */
  position: number;
}

/** Stands for the sender of a command that no leader has taken yet. */
export const NOBODY: Sender = { node: 0, incarnation: 0, settled: 0, lastBatch: 0, position: 0 };

/** A session among those that an entry is to name, each once. */
export function sessionIn(senders: Sender[], node: number, incarnation: number): Sender {
  const known = senders.find((it) => it.node === node && it.incarnation === incarnation);
  if (known !== undefined) return known;
  const added = { node, incarnation, settled: 0, lastBatch: 0, position: 0 };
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
      sender = { node, incarnation, settled: 0, lastBatch: 0, position: 0 };
      this.byNode.set(node, sender);
    }
    sender.lastBatch = batch;
    return sender;
  }

  /** The node itself: its callers' commands need not come by entries. */
  own(node: number, incarnation: number): Sender {
    const known = this.byNode.get(node);
    if (known?.incarnation === incarnation) return known;
    const sender = { node, incarnation, settled: 0, lastBatch: 0, position: 0 };
    this.byNode.set(node, sender);
    return sender;
  }

  /** What was taken may have come to nothing: what follows it is not taken. */
  clear(): void {
    this.byNode.clear();
  }
}
