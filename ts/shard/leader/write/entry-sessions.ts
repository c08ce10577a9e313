/** Collects the sessions that a shard's next log entry must list. */

import { isClientNode } from "../../../base/limits.ts";
import type { Call } from "../../commands/calls.ts";
import type { Sender } from "../../commands/senders.ts";
import type { EntryWriter } from "../../format/entry.ts";

/** An entry lists at most 1,024 sessions. This leaves room for those that the leader adds itself. */
const SENDERS_PER_ENTRY_MAX = 256;

/** The senders of the commands that have not been proposed yet, with the range of their stamps. */
export class EntrySessions {
  senders: Sender[] = [];
  /** Makes the next entry enable the shard's eviction fence, even if no command has a stamp. */
  enablesFence = false;

  /** Whether the entry must be proposed before another command joins it. */
  get isFull(): boolean {
    return this.senders.length >= SENDERS_PER_ENTRY_MAX;
  }

  add({ sender, stamp }: Call): void {
    const { senders } = this;
    if (senders[0] !== sender && !senders.includes(sender)) {
      senders.push(sender);
      sender.lowestStamp = sender.highestStamp = stamp;
    } else if (stamp > sender.highestStamp) sender.highestStamp = stamp;
    else if (stamp < sender.lowestStamp) sender.lowestStamp = stamp;
  }

  /** Starts an entry. Returns the number of sections written. */
  begin(writer: EntryWriter, leader: number, now: number): number {
    writer.begin(leader, now, this.senders);
    if (!this.enablesFence && !this.senders.some(needsStamps)) return 0;
    this.enablesFence = false;
    writer.addStamps(this.senders);
    return 1;
  }

  clear(): void {
    this.senders = [];
  }
}

function needsStamps({ node, highestStamp }: Sender): boolean {
  return highestStamp !== 0 || isClientNode(node);
}
