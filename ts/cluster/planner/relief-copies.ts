/** The reliefs that copy shards, which takes longer than a round and may need more than its slots. */

import type { Action } from "./action.ts";
import type { ClusterLoad } from "./cluster-load.ts";
import type { Relief } from "./relieve-busy-members.ts";

interface Copying {
  readonly members: readonly number[];
  /** The ids that the shards have before they move. */
  readonly shards: readonly number[];
  waiting: readonly Action[];
}

/** Carries out a relief as it was decided. Each copy is tried once, so a relief ends. */
export class ReliefCopies {
  private reliefs: Copying[] = [];

  /** The members whose load is changing, so that their reports are no basis for a decision. */
  get members(): number[] {
    return this.reliefs.flatMap(({ members }) => members);
  }

  add({ from, to }: Relief, copies: readonly Action[], started: readonly Action[]): void {
    this.reliefs.push({
      members: [from.id, to.id],
      shards: copies.map(({ shard }) => shard.entry.group),
      waiting: copies.filter((it) => !started.includes(it)),
    });
  }

  /** Returns the copies that start now, and forgets the reliefs that are over or cannot go on. */
  next(load: ClusterLoad, admit: (actions: readonly Action[]) => Action[]): Action[] {
    if (this.reliefs.length === 0) return [];
    const current = new Map(load.shards.map((shard) => [shard.entry.group, shard]));
    const started: Action[] = [];
    this.reliefs = this.reliefs.filter((relief) => {
      const waiting = relief.waiting.flatMap((action) => {
        const shard = current.get(action.shard.entry.group);
        return shard === undefined || shard.isPinned ? [] : { ...action, shard };
      });
      if (started.length === 0) started.push(...admit(waiting));
      relief.waiting = waiting.filter((it) => !started.includes(it));
      const isRunning = relief.shards.some((id) => (current.get(id)?.entry.lock ?? null) !== null);
      return isRunning || (waiting.length > 0 && started.length > 0);
    });
    return started;
  }
}
