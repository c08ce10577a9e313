/** Retries and removes jobs, whether they are in the head or in the archive. */
import { type ArchiveView, hasArchive } from "./archive/archive.ts";
import { idsOf } from "./archive/keys.ts";
import type { Located } from "./archive/lookup.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX } from "./archive/moves.ts";
import { PRIORITY_MAX } from "./job.ts";
import { type Segment, segmentBytes, slice } from "./segment.ts";
import type { QueueStore } from "./store.ts";

type Action = "retry" | "remove";

/** What a move must handle to take a job's segment. */
interface Cost {
  /** The number of its first job. */
  readonly segment: number;
  readonly bytes: number;
  readonly keys: number;
}

/** An edit that waits for this process's turn. It resolves to whether it was applied. */
interface Edit {
  readonly action: Action;
  readonly id: string;
  readonly cost: Cost;
  readonly resolve: (isApplied: boolean) => void;
  readonly reject: (error: unknown) => void;
}

/** An edit of an archived job, as located during the turn. */
interface ArchivedEdit extends Edit {
  readonly job: Segment;
  readonly segment: Segment;
}

/** Edits single jobs. Concurrent edits of archived jobs share a move. */
export class JobEditor {
  private readonly store: QueueStore;
  private readonly pending = new Set<Edit>();

  constructor(store: QueueStore) {
    this.store = store;
  }

  /** Retries a dead job or removes an inactive one. Returns whether there was such a job. */
  async edit(action: Action, id: string): Promise<boolean> {
    const { store } = this;
    // Repeats only if the job itself has changed, or the move was outdated, which `Archive` bounds.
    for (;;) {
      if ((await store.command({ type: action, id, canWait: true })) === true) return true;
      const cost = costOf(action, await store.locate(id));
      if (cost === undefined) return false;
      const isApplied = await new Promise<boolean>((resolve, reject) => {
        this.pending.add({ action, id, cost, resolve, reject });
        if (this.pending.size === 1) this.requestTurn();
      });
      if (isApplied) return true;
    }
  }

  private requestTurn(): void {
    this.store.archive.turns.run(this.applyFirst).catch((error: unknown) => {
      for (const { reject } of this.pending) reject(error);
      this.pending.clear();
    });
  }

  private readonly applyFirst = async (): Promise<void> => {
    const edits = firstOf(this.pending);
    for (const edit of edits) this.pending.delete(edit);
    if (this.pending.size > 0) this.requestTurn();
    try {
      await this.apply(edits);
      for (const { resolve } of edits) resolve(false);
    } catch (error) {
      for (const { reject } of edits) reject(error);
    }
  };

  private async apply(edits: readonly Edit[]): Promise<void> {
    const { store } = this;
    const view = await store.archive.makeRoom();
    const found = await Promise.all(edits.map(({ id }) => store.lookup.locate(id, true)));
    const archived = new Map<string, ArchivedEdit>();
    const inHead: Promise<void>[] = [];
    for (const [at, edit] of edits.entries()) {
      const { action, id } = edit;
      const cost = costOf(action, found[at]);
      if (cost === undefined) continue;
      const { job, archived: place } = found[at] as Located;
      if (place === undefined) {
        const applying = store.command({ type: action, id });
        inHead.push(applying.then((answer) => edit.resolve(answer === true), edit.reject));
      } else if (!archived.has(id)) {
        archived.set(id, { ...edit, cost, job, segment: place.segment });
      }
    }
    await Promise.all(inHead);
    if (hasArchive(view) && archived.size > 0) await this.move(view, firstOf(archived.values()));
  }

  private async move(view: ArchiveView, edits: readonly ArchivedEdit[]): Promise<void> {
    const segments = [...new Map(edits.map(({ segment }) => [segment.first, segment])).values()];
    const edited = new Set(edits.map(({ job }) => job.first));
    // The rest of a removed job's segment enters the head, from where it is evicted again.
    const loaded = segments.flatMap((segment) => without(segment, edited));
    const removed: string[] = [];
    for (const { action, id, job } of edits) {
      if (action === "retry") loaded.push(revived(job, view.now));
      else removed.push(id);
    }
    if ((await this.store.archive.take(view, segments, { loaded, removed })) !== "moved") return;
    for (const { resolve } of edits) resolve(true);
  }
}

/** Returns `undefined` if the action does not apply to the job. */
function costOf(action: Action, found: Located | undefined): Cost | undefined {
  if (found === undefined) return undefined;
  const { job, archived } = found;
  if (action === "retry" ? job.state !== "dead" : job.state === "active") return undefined;
  const segment = archived?.segment ?? job;
  return { segment: segment.first, bytes: segmentBytes(segment), keys: 1 + idsOf(segment).length };
}

/** Returns the first edits, as many as one move can take. */
function firstOf<Each extends Edit>(edits: Iterable<Each>): Each[] {
  const first: Each[] = [];
  const segments = new Set<number>();
  let [bytes, keys] = [0, 0];
  for (const edit of edits) {
    if (!segments.has(edit.cost.segment)) {
      segments.add(edit.cost.segment);
      bytes += edit.cost.bytes;
      keys += edit.cost.keys;
    }
    const isFull = bytes > MOVE_BYTES_MAX || Math.max(keys, first.length) > MOVE_KEYS_MAX;
    if (isFull && first.length > 0) break;
    first.push(edit);
  }
  return first;
}

/** Returns the runs of a segment's jobs between those with the given numbers. */
function without(segment: Segment, jobs: ReadonlySet<number>): Segment[] {
  const runs: Segment[] = [];
  const { length } = segment.records;
  for (let [from, at] = [0, 0]; at <= length; at++) {
    if (at < length && !jobs.has(segment.first + at)) continue;
    if (at > from) runs.push(slice(segment, from, at));
    from = at + 1;
  }
  return runs;
}

/** Retries or removes the jobs that are dead now, oldest first. Returns their number. */
export async function clearDeadJobs(store: QueueStore, action: Action): Promise<number> {
  const { archive } = store;
  // Jobs that die again meanwhile get later positions.
  const before = (await store.view({ view: "archive" }))?.deadNext;
  if (before === undefined) return 0;
  let count = 0;
  /** Returns whether jobs may remain. */
  const clearFirst = async (): Promise<boolean> => {
    const view = await archive.makeRoom();
    const readFirst = async () =>
      hasArchive(view) ? (await archive.readFirst("dead", before - 1)).segments : [];
    const segments = await readFirst();
    if (hasArchive(view) && segments.length > 0) {
      const loaded = action === "retry" ? segments.map((job) => revived(job, view.now)) : [];
      if ((await archive.take(view, segments, { loaded })) === "moved") count += segments.length;
      return true;
    }
    const cleared = await store.command<number>({ type: "clear dead", action, before });
    count += cleared;
    // After an expired turn, an eviction may have taken the last of them from the head.
    return cleared > 0 || (await readFirst()).length > 0;
  };
  while (await archive.turns.run(clearFirst));
  return count;
}

function revived({ first, records, note }: Segment, now: number): Segment {
  const priority = note?.[0] ?? 0;
  const rank = PRIORITY_MAX - priority;
  return { state: "waiting", rank, first, records, note: [priority, 0, 0, now] };
}
