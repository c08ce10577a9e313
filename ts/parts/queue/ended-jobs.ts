/**
 * A ring of the ids of the jobs that have most recently died, been removed or stored a result. One
 * query tells a process which of its waits for a result are over, however many it has. A second ring
 * tells workers in the same way which of their jobs have been cancelled.
 */
import { entryKey, KIND, type QueueState } from "./state.ts";

/** The jobs that ended before `position`. `ids` is `null` if any job may have ended. */
export interface EndedJobs {
  readonly position: number;
  readonly ids: readonly string[] | null;
}

/** A delivery of a job. */
export type Delivery = readonly [job: number, token: number];

/** The deliveries that were cancelled before `position`. */
export interface CancelledJobs {
  readonly position: number;
  readonly deliveries: readonly Delivery[];
  /** The token up to which leases have been recalled. */
  readonly recalled?: number | undefined;
}

const RING_SIZE = 2_048;
/** A worker that misses more cancellations than this keeps those slots until the handlers return. */
const CANCELLED_RING_SIZE = 10_000;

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

/** Runs a command. A head from before 0.3.0 has no ring, so it notices the changes it missed. */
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

/** Records that an active job has been cancelled. */
export function logCancelled(state: QueueState, job: number, token: number): void {
  const { cancelledNext = 0 } = state;
  state.entries.set(cancelledKey(cancelledNext), `${job} ${token}`);
  state.cancelledNext = cancelledNext + 1;
}

/** Returns the deliveries that have been cancelled since a position, which a restore may undo. */
export function cancelledSince(state: QueueState, after: number): CancelledJobs {
  const { entries, cancelledNext: position = 0 } = state;
  const deliveries: Delivery[] = [];
  const first = Math.max(after > position ? 0 : after, position - CANCELLED_RING_SIZE);
  for (let at = first; at < position; at++) {
    const [job, token] = (entries.get(cancelledKey(at)) as string).split(" ");
    deliveries.push([Number(job), Number(token)]);
  }
  return { position, deliveries, recalled: state.recalled };
}

function cancelledKey(position: number): number {
  return entryKey(KIND.ended, RING_SIZE + (position % CANCELLED_RING_SIZE));
}

/** A number that every completion, removal and death increases, under any leader. */
function countEnded({ next, jobs, deadNext, archive }: QueueState): number {
  const { waiting = 0, delayed = 0, dead = 0 } = archive?.counts ?? {};
  return next - jobs - waiting - delayed - dead + deadNext;
}
