/** The registry of a node's change-feed subscribers. */
import { RecentSpans } from "./spans.ts";
import { type Cursor, type GroupPorts, type Subscriber, Tail, type TailContext } from "./tail.ts";

/** Indexes subscribers by key hash, and keeps one `Tail` per watched group. */
export class Tails {
  private readonly tails = new Map<number, Tail>();
  private readonly byHash = new Map<number, Set<Subscriber>>();
  private readonly context: TailContext;

  constructor(ports: GroupPorts) {
    this.context = { ports, recent: new RecentSpans(), byHash: this.byHash };
  }

  /** Registers a subscriber. Must precede `follow`. */
  add(subscriber: Subscriber): void {
    for (const hash of subscriber.hashes ?? []) {
      this.byHash.set(hash, (this.byHash.get(hash) ?? new Set<Subscriber>()).add(subscriber));
    }
  }

  /** Unregisters a subscriber and its cursors. */
  remove(subscriber: Subscriber, cursors: Iterable<Cursor>): void {
    for (const cursor of cursors) this.leave(subscriber, cursor);
    for (const hash of subscriber.hashes ?? []) {
      const subscribers = this.byHash.get(hash);
      subscribers?.delete(subscriber);
      if (subscribers?.size === 0) this.byHash.delete(hash);
    }
  }

  /** Delivers the cursor's next relevant batch, now or when it arrives. */
  follow(subscriber: Subscriber, cursor: Cursor): void {
    const tail = this.tails.get(cursor.group) ?? new Tail(cursor.group, this.context);
    this.tails.set(cursor.group, tail);
    tail.follow(subscriber, cursor);
  }

  /** How often a group was rewound, as far as this node knows. */
  rewinds(group: number): number {
    return this.context.ports.rewound(group)?.times ?? 0;
  }

  /** Brings a parked cursor's fields up to date. */
  sync(cursor: Cursor): void {
    this.tails.get(cursor.group)?.sync(cursor);
  }

  /** Unsubscribes from the cursor's group. */
  leave(subscriber: Subscriber, { group }: Cursor): void {
    const tail = this.tails.get(group);
    tail?.leave(subscriber);
    if (tail?.isOver !== true) return;
    this.tails.delete(group);
    this.context.recent.forget(group);
  }
}
