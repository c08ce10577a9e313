/**
 * The 8-ary min-heaps for jobs outside the FIFO sequence. They live in the queue's `Map`, and an
 * update touches one position per level.
 */
import { entryKey, KIND, type QueueState } from "./state.ts";

/**
 * `"ready"` orders runnable jobs by priority, `"later"` delayed jobs by due time, and `"kept"`
 * completed jobs by expiry time.
 */
export type HeapName = "ready" | "later" | "kept";

const BRANCHES = 8;
/** Ranks and job numbers are zero-padded so that string order equals numeric order. */
const RANK_DIGITS = 14;
const JOB_DIGITS = 14;

/** Encodes a heap item, which sorts by rank and then by job number. */
export function heapItem(rank: number, job: number): string {
  return String(rank).padStart(RANK_DIGITS, "0") + String(job).padStart(JOB_DIGITS, "0");
}

/** Returns a heap item's job number. */
export function jobOf(item: string): number {
  return Number(item.slice(RANK_DIGITS));
}

/** Returns a heap item's rank. */
export function rankOf(item: string): number {
  return Number(item.slice(0, RANK_DIGITS));
}

/** Returns a heap's smallest item. */
export function heapPeek({ entries }: QueueState, heap: HeapName): string | undefined {
  return entries.get(entryKey(KIND[heap], 0)) as string | undefined;
}

/** Returns a job's item if the job is in this heap. */
export function heapFind({ entries }: QueueState, heap: HeapName, job: number): string | undefined {
  const position = entries.get(entryKey(KIND.place, job)) as number | undefined;
  if (position === undefined) return undefined;
  const item = entries.get(entryKey(KIND[heap], position)) as string | undefined;
  return item !== undefined && jobOf(item) === job ? item : undefined;
}

/** Returns all items of a heap, unsorted. */
export function heapItems(state: QueueState, heap: HeapName): string[] {
  const item = (position: number) => state.entries.get(entryKey(KIND[heap], position)) as string;
  return Array.from({ length: sizeOf(state, heap) }, (_, position) => item(position));
}

function sizeOf(state: Pick<QueueState, HeapName>, heap: HeapName): number {
  return state[heap] ?? 0;
}

/** Counts the items with at most this rank, stopping at `limit`. */
export function countUpTo(state: QueueState, heap: HeapName, rank: number, limit: number): number {
  const { entries } = state;
  const positions = [0];
  let count = 0;
  for (
    let position = positions.pop();
    position !== undefined && count < limit;
    position = positions.pop()
  ) {
    if (position >= sizeOf(state, heap)) continue;
    if (rankOf(entries.get(entryKey(KIND[heap], position)) as string) > rank) continue;
    count++;
    // Children never rank before their parent, so only these subtrees can match.
    for (let child = BRANCHES; child > 0; child--) positions.push(position * BRANCHES + child);
  }
  return count;
}

/** Inserts a job. */
export function heapInsert(state: QueueState, heap: HeapName, rank: number, job: number): void {
  const size = sizeOf(state, heap);
  state[heap] = size + 1;
  sift(state, heap, size, heapItem(rank, job));
}

/** Removes a job, by default the first. Returns `false` if it is not in this heap. */
export function heapRemove(state: QueueState, heap: HeapName, job?: number): boolean {
  const { entries } = state;
  const kind = KIND[heap];
  const position = job === undefined ? 0 : entries.get(entryKey(KIND.place, job));
  if (typeof position !== "number") return false;
  const removed = entries.get(entryKey(kind, position)) as string | undefined;
  if (removed === undefined || (job !== undefined && jobOf(removed) !== job)) return false;
  const size = sizeOf(state, heap) - 1;
  state[heap] = size;
  const last = entryKey(kind, size);
  const moved = entries.get(last) as string;
  entries.delete(last);
  entries.delete(entryKey(KIND.place, jobOf(removed)));
  if (moved !== removed) sift(state, heap, position, moved);
  return true;
}

/** Sifts an item up or down from a vacant position. */
function sift(state: QueueState, heap: HeapName, free: number, item: string): void {
  const { entries } = state;
  const kind = KIND[heap];
  const put = (position: number, value: string) => {
    entries.set(entryKey(kind, position), value);
    entries.set(entryKey(KIND.place, jobOf(value)), position);
  };
  let position = free;
  while (position > 0) {
    const parent = Math.floor((position - 1) / BRANCHES);
    const other = entries.get(entryKey(kind, parent)) as string;
    if (other < item) break;
    put(position, other);
    position = parent;
  }
  for (;;) {
    let least = item;
    let next = position;
    const firstChild = position * BRANCHES + 1;
    const end = Math.min(firstChild + BRANCHES, sizeOf(state, heap));
    for (let child = firstChild; child < end; child++) {
      const other = entries.get(entryKey(kind, child)) as string;
      if (other >= least) continue;
      least = other;
      next = child;
    }
    if (next === position) break;
    put(position, least);
    position = next;
  }
  put(position, item);
}
