/** Retries, removes and cancels jobs, whether they are in the head or in the archive. */
import { type ArchiveView, hasArchive } from "./archive/archive.ts";
import { deleteOf, idKey, idsOf } from "./archive/keys.ts";
import type { Located } from "./archive/lookup.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX } from "./archive/moves.ts";
import { isNumericId, PRIORITY_MAX } from "./job.ts";
import type { EditAction, EditResult } from "./module.ts";
import {
  isAsSeen,
  type JobState,
  type SeenJob,
  type Segment,
  segmentBytes,
  slice,
} from "./segment.ts";
import type { QueueStore } from "./store.ts";

const STATES_OF: Readonly<Record<EditAction, readonly JobState[]>> = {
  retry: ["dead"],
  remove: ["waiting", "delayed", "dead", "completed"],
  cancel: ["waiting", "delayed", "active"],
};

/** What a move must handle to take a job's segment. */
interface Cost {
  /** The number of its first job, or the id if only that remains of a completed job. */
  readonly segment: number | string;
  readonly bytes: number;
  readonly keys: number;
}

/** An edit that waits for this process's turn. It resolves to whether it was applied. */
interface Edit {
  readonly action: EditAction;
  readonly id: string;
  readonly seen: SeenJob | undefined;
  readonly cost: Cost;
  readonly resolve: (isApplied: boolean) => void;
  readonly reject: (error: unknown) => void;
}

/** An edit of an archived job, as located during the turn. */
interface ArchivedEdit extends Edit {
  /** Both are absent if only the id remains. */
  readonly job?: Segment;
  readonly segment?: Segment;
}

/** Edits single jobs. Concurrent edits of archived jobs share a move. */
export class JobEditor {
  private readonly store: QueueStore;
  private readonly pending = new Set<Edit>();

  constructor(store: QueueStore) {
    this.store = store;
  }

  /** Returns whether there was a job to which the action applies, and which matches `seen`. */
  async edit(action: EditAction, id: string, seen?: SeenJob): Promise<boolean> {
    // A duplicate in the inbox must be dropped while the id is still taken.
    if (action === "remove" && !isNumericId(id)) await this.store.emptyInbox();
    // Repeats only if the job itself has changed, or the move was outdated, which `Archive` bounds.
    for (;;) {
      const result = await this.editHead({ type: action, id, canWait: true, seen });
      if (result === true) return true;
      const found = await this.store.locate(id);
      if (seen && !(found && isAsSeen(found.job, found.now, seen))) return false;
      const isRetired = !found && (result === "wait" || (await this.isArchivedId(action, id)));
      const cost = isRetired ? costOfId(id) : costOf(action, found);
      if (cost === undefined) return false;
      const isApplied = await new Promise<boolean>((resolve, reject) => {
        this.pending.add({ action, id, seen, cost, resolve, reject });
        if (this.pending.size === 1) this.requestTurn();
      });
      if (isApplied) return true;
    }
  }

  private async editHead(command: {
    type: EditAction;
    id: string;
    canWait?: true;
    seen: SeenJob | undefined;
  }): Promise<EditResult> {
    const { store } = this;
    let result = await store.command<EditResult>({ ...command, recall: "before" });
    if (typeof result === "number") {
      await store.recaller.recall();
      result = await store.command<EditResult>({ ...command, recall: result });
    }
    if (result !== "stopped") return result;
    await this.store.cancellations.announce();
    return true;
  }

  /** For a job that does not exist: whether the action frees an id that the archive retains. */
  private async isArchivedId(action: EditAction, id: string): Promise<boolean> {
    return action === "remove" && (await this.store.query("summary", idKey(id))) !== undefined;
  }

  private requestTurn(): void {
    this.store.archive.lock.run(this.applyFirst).catch((error: unknown) => {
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
    const placed = await Promise.all(edits.map((edit) => this.applyInHead(edit)));
    const archived = new Map<string, ArchivedEdit>();
    for (const edit of placed) if (edit && !archived.has(edit.id)) archived.set(edit.id, edit);
    if (hasArchive(view) && archived.size > 0) await this.move(view, firstOf(archived.values()));
  }

  /** Applies an edit unless that takes a move. In that case it returns the job's place. */
  private async applyInHead(edit: Edit): Promise<ArchivedEdit | undefined> {
    const { action, id, seen } = edit;
    const found = await this.store.lookup.locate(id, true);
    if (seen && !(found && isAsSeen(found.job, found.now, seen))) return undefined;
    if (found?.archived !== undefined) {
      const cost = costOf(action, found);
      return cost && { ...edit, cost, job: found.job, segment: found.archived.segment };
    }
    if (!found && (await this.isArchivedId(action, id))) return { ...edit, cost: costOfId(id) };
    await this.editHead({ type: action, id, seen }).then(
      (result) => edit.resolve(result === true),
      edit.reject,
    );
    return undefined;
  }

  private async move(view: ArchiveView, edits: readonly ArchivedEdit[]): Promise<void> {
    const taken = new Map<number, Segment>();
    const [leaving, retried] = [new Set<number>(), [] as Segment[]];
    const [removed, cancelled] = [[] as string[], [] as number[]];
    for (const { action, id, job, segment } of edits) {
      if (job === undefined || segment === undefined) continue;
      taken.set(segment.first, segment);
      if (action === "cancel") cancelled.push(job.first);
      else leaving.add(job.first);
      if (action === "retry") retried.push(revived(job, view.now));
      if (action === "remove") removed.push(id);
    }
    const segments = [...taken.values()];
    // The rest of a segment enters the head, from where it is evicted again.
    const loaded = [...segments.flatMap((segment) => without(segment, leaving)), ...retried];
    const freed = edits.filter(({ job }) => !job).map(({ id }) => deleteOf(idKey(id)));
    const step = await this.store.archive.take(
      view,
      segments,
      { loaded, removed, cancelled },
      freed,
    );
    if (step === "moved") for (const { resolve } of edits) resolve(true);
  }
}

/** Returns `undefined` if the action does not apply to the job. */
function costOf(action: EditAction, found: Located | undefined): Cost | undefined {
  if (found === undefined) return undefined;
  const { job, archived } = found;
  if (!STATES_OF[action].includes(job.state)) return undefined;
  const segment = archived?.segment ?? job;
  return { segment: segment.first, bytes: segmentBytes(segment), keys: 1 + idsOf(segment).length };
}

function costOfId(id: string): Cost {
  return { segment: id, bytes: 0, keys: 1 };
}

/** Returns the first edits, as many as one move can take. */
function firstOf<Each extends Edit>(edits: Iterable<Each>): Each[] {
  const first: Each[] = [];
  const segments = new Set<Cost["segment"]>();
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
export async function clearDeadJobs(
  store: QueueStore,
  action: "retry" | "remove",
): Promise<number> {
  const { archive } = store;
  // As in `JobEditor.edit`.
  if (action === "remove") await store.emptyInbox();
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
  while (await archive.lock.run(clearFirst));
  return count;
}

function revived({ first, records, note }: Segment, now: number): Segment {
  const priority = note?.[0] ?? 0;
  const rank = PRIORITY_MAX - priority;
  return { state: "waiting", rank, first, records, note: [priority, 0, 0, now, 1] };
}
