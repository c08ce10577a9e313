/** What a command has to know of those in its key's line, without going through them: there may be many thousands. */
import type { Sender } from "./senders.ts";
import type { Call } from "./tickets.ts";

/** See the head of this file. */
export class LineIndex {
  /** The ids of those that were not applied before. */
  private readonly ids = new Set<number>();
  /** The highest request of each sender. */
  private readonly highest = new Map<Sender, number>();

  constructor(line: readonly Call[]) {
    for (const call of line) this.add(call);
  }

  /** Notes a command that ran. */
  add({ id, sender, request }: Call): void {
    if (id?.isNew === true) this.ids.add(id.request);
    this.highest.set(sender, Math.max(request, this.highest.get(sender) ?? 0));
  }

  /** Does a command repeat one of them, or was it called before one? */
  isLate({ id, sender, request }: Call): boolean {
    return (id !== null && this.ids.has(id.request)) || (this.highest.get(sender) ?? 0) > request;
  }
}
