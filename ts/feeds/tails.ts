/** All who follow changes on a node, and one tail for each group that any of them follows. */
import { RecentSpans } from "./spans.ts";
import { type Common, type Cursor, type Follower, type GroupPorts, Tail } from "./tail.ts";

/** See the head of this file. */
export class Tails {
  private readonly tails = new Map<number, Tail>();
  private readonly byHash = new Map<number, Set<Follower>>();
  private readonly common: Common;

  constructor(ports: GroupPorts) {
    this.common = { ports, recent: new RecentSpans(), byHash: this.byHash };
  }

  /** Has a follower be found by its hashes, as it must be before it follows a group. */
  add(follower: Follower): void {
    for (const hash of follower.hashes ?? []) {
      this.byHash.set(hash, (this.byHash.get(hash) ?? new Set<Follower>()).add(follower));
    }
  }

  /** Forgets a follower, which has these cursors. */
  remove(follower: Follower, cursors: Iterable<Cursor>): void {
    for (const cursor of cursors) this.leave(follower, cursor);
    for (const hash of follower.hashes ?? []) {
      const followers = this.byHash.get(hash);
      followers?.delete(follower);
      if (followers?.size === 0) this.byHash.delete(hash);
    }
  }

  /** Has a follower take the next batch at a cursor that concerns it, now or when there is one. */
  follow(follower: Follower, cursor: Cursor): void {
    const tail = this.tails.get(cursor.group) ?? new Tail(cursor.group, this.common);
    this.tails.set(cursor.group, tail);
    tail.follow(follower, cursor);
  }

  /** How often a group was rewound, as far as this node knows. */
  rewinds(group: number): number {
    return this.common.ports.rewound(group)?.times ?? 0;
  }

  /** Has a cursor say how far it is. */
  settle(cursor: Cursor): void {
    this.tails.get(cursor.group)?.settle(cursor);
  }

  /** Gives a follower nothing more of a cursor's group. */
  leave(follower: Follower, { group }: Cursor): void {
    const tail = this.tails.get(group);
    tail?.leave(follower);
    if (tail?.isOver !== true) return;
    this.tails.delete(group);
    this.common.recent.forget(group);
  }
}
