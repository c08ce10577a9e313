/**
 * A ring of the ids of the jobs that have most recently died, been removed or stored a result. One
 * query tells a process which of its waits for a result are over, however many it has.
 */
import { entryKey, KIND, type QueueState } from "./state.ts";

/** The jobs that ended before `position`. `ids` is `null` if any job may have ended. */
export interface EndedJobs {
  readonly position: number;
  readonly ids: readonly string[] | null;
}

const RING_SIZE = 2_048;

/** Records that a job has ended. */
export function logEnded(state: QueueState, id: string): void {
  const { endedNext = 0 } = state;
  state.entries.set(entryKey(KIND.ended, endedNext % RING_SIZE), id);
  state.endedNext = endedNext + 1;
}

/** Records that unknown jobs have ended. The clock keeps positions rising after a restore. */
export function logGap(state: QueueState, now: number): void {
  state.endedNext = Math.max((state.endedNext ?? 0) + RING_SIZE + 1, Math.floor(now) * 1000);
}

/** Runs a command. A base-level leader does not keep the ring, so the head notices its changes. */
export function withEndedLog<Result>(state: QueueState, now: number, run: () => Result): Result {
  if (state.endedSeen !== countEnded(state)) logGap(state, now);
  const result = run();
  state.endedSeen = countEnded(state);
  return result;
}

/** Returns the jobs that have ended since an earlier answer's position. */
export function endedSince(state: QueueState, after: number | null): EndedJobs {
  const count = countEnded(state);
  const position = state.endedSeen === count ? (state.endedNext ?? 0) : -1 - Math.abs(count);
  if (position === after) return { position, ids: [] };
  const isKnown = after !== null && after >= 0 && after < position && position - after <= RING_SIZE;
  if (!isKnown) return { position, ids: null };
  const idAt = (at: number) => state.entries.get(entryKey(KIND.ended, at % RING_SIZE)) as string;
  return { position, ids: Array.from({ length: position - after }, (_, at) => idAt(after + at)) };
}

/** A number that every completion, removal and death increases, under any leader. */
function countEnded({ next, jobs, deadNext, archive }: QueueState): number {
  const { waiting = 0, delayed = 0, dead = 0 } = archive?.counts ?? {};
  return next - jobs - waiting - delayed - dead + deadNext;
}
