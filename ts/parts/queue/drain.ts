/** Removes a queue's waiting and delayed jobs, from the head and from the archive. */
import { hasArchive } from "./archive/archive.ts";
import type { QueueKey, SegmentKey } from "./archive/keys.ts";
import { MOVE_KEYS_MAX } from "./archive/moves.ts";
import { slice } from "./segment.ts";
import type { QueueStore } from "./store.ts";
import { DRAINED_MAX } from "./transitions.ts";

/** The result of draining for a limited time. */
export interface Drained {
  readonly removed: number;
  /** Continues with the same jobs. `null` once they are gone. */
  readonly cursor: number | null;
}

/** A delayed job becomes a waiting one, so in this order none slips behind the scan. */
const STATES = ["delayed", "waiting"] as const;
/** The size of the segments that one move deletes. It reads them, but does not carry them. */
const DELETED_BYTES_MAX = 8 * 1024 * 1024;

/**
 * One pass over the jobs that exist at its start, which their numbers identify. Each step takes a
 * turn, empties the head of them, and deletes the next of their segments. Between two steps, such a
 * job can therefore only move to the head, or to a key that the scan has yet to reach.
 */
class Drain {
  removed = 0;
  private readonly store: QueueStore;
  private readonly before: number;
  /** The states that remain, and the key at which the scan of the first continues. */
  private readonly states = [...STATES];
  private start: QueueKey | undefined;

  constructor(store: QueueStore, before: number) {
    this.store = store;
    this.before = before;
  }

  /** Returns whether the pass is complete. A step that fails to move is bounded by `Archive`. */
  readonly step = async (): Promise<boolean> => {
    if (!(await this.drainHead(false))) return false;
    for (let state = this.states[0]; state !== undefined; state = this.states[0]) {
      if (!(await this.drainArchive(state))) return false;
      this.states.shift();
      this.start = undefined;
    }
    return this.drainHead(true);
  };

  /** Removes the jobs that workers had prefetched. */
  async finish(): Promise<void> {
    await this.store.recaller.recall();
    await this.drainHead(true);
  }

  private async drainHead(isLast: boolean): Promise<boolean> {
    const count = await this.store.command<number>({ type: "drain", before: this.before, isLast });
    this.removed += count;
    return count < DRAINED_MAX;
  }

  /** Deletes a state's next segments. Returns whether they were the last. */
  private async drainArchive(state: (typeof STATES)[number]): Promise<boolean> {
    const { store, before } = this;
    const view = await store.view({ view: "archive" });
    if (!hasArchive(view)) return true;
    const { keys, next: unlisted } = await this.nextKeys(state);
    const { segments, next = unlisted } = await store.archive.readTakable(keys);
    if (keys.length > 0) {
      const newer = segments.filter(({ first, records }) => first + records.length > before);
      const loaded = newer.map((segment) => slice(segment, before - segment.first));
      if ((await store.archive.take(view, segments, { loaded })) !== "moved") return false;
      for (const { first, records } of segments)
        this.removed += Math.min(records.length, before - first);
    }
    this.start = next?.slice(0, 3);
    return next === undefined;
  }

  private async nextKeys(state: string): Promise<{ keys: SegmentKey[]; next?: SegmentKey }> {
    // A segment of one job has an id key too.
    const countMax = MOVE_KEYS_MAX / 2;
    const end = [state, Number.MAX_SAFE_INTEGER];
    const range = { start: this.start ?? [state], end, limit: countMax + 1 };
    const keys: SegmentKey[] = [];
    let [listed, bytes] = [0, 0];
    for await (const { key } of this.store.scan<SegmentKey>(range)) {
      if (listed++ === countMax || bytes > DELETED_BYTES_MAX) return { keys, next: key };
      if (key[2] >= this.before) continue;
      keys.push(key);
      bytes += key[3];
    }
    return { keys };
  }
}

/** Drains a queue for a process's callers. */
export class Drainer {
  private readonly store: QueueStore;
  private running: Promise<unknown> = Promise.resolve();
  /** The pass that starts after the running one. */
  private next: Promise<Drained> | undefined;

  constructor(store: QueueStore) {
    this.store = store;
  }

  /** Returns the number of removed jobs. Of the callers that share a pass, the first counts them. */
  async all(): Promise<number> {
    if (this.next !== undefined) return this.next.then(() => 0);
    this.next = this.running.then(() => {
      this.next = undefined;
      return this.store.afterAdds(() => this.some(Number.POSITIVE_INFINITY));
    });
    this.running = this.next.catch(() => {});
    return (await this.next).removed;
  }

  /** Stops after `duration` milliseconds, but not before it has removed a job. */
  async some(duration: number, cursor?: number): Promise<Drained> {
    const { store } = this;
    const until = performance.now() + duration;
    const before = cursor ?? (await this.nextNumber());
    const drain = new Drain(store, before);
    while (!(await store.archive.lock.run(drain.step))) {
      const { removed } = drain;
      if (removed > 0 && performance.now() >= until) return { removed, cursor: before };
    }
    await drain.finish();
    return { removed: drain.removed, cursor: null };
  }

  /** Gives every existing job a number, and a place in the head or the archive. */
  private async nextNumber(): Promise<number> {
    const { store } = this;
    if (hasArchive(await store.lookup.completeView({ view: "archive" }))) await store.inbox.drain();
    await store.command({ type: "expire", startsDrain: true });
    return (await store.view({ view: "archive" }))?.next ?? 0;
  }
}
