/**
 * What a queue knows of the jobs that are worked on, so that commands need not look at each.
 *
 * A node of a release that keeps no tally may have led the queue. Whatever jobs it gave or took back, it
 * changed the last token or the number of active jobs: by that a tally is known to be out of date.
 */
import { at, KIND, numberAt, type QueueState, type Tally, weightOf } from "./queue-entries.ts";
import type { JobRecord } from "./queue-job.ts";

/** From so many bytes of active jobs on no others are given: unlike these they can rest in pages. */
const ACTIVE_BYTES_MAX = 6 * 1024 * 1024;

/** The tally of a queue, if that is up to date. */
function known({ tally, token, active }: QueueState): Tally | undefined {
  return tally?.token === token && tally.active === active ? tally : undefined;
}

/** Brings the tally up to date. Each command begins with that. */
export function updateTally(state: QueueState): void {
  state.tally = known(state) ?? count(state);
}

function count({ entries, token, active }: QueueState): Tally {
  let bytes = 0;
  for (const key of entries.keys()) {
    const job = numberAt(KIND.token, key);
    if (job !== undefined) bytes += weightOf(entries.get(at(KIND.record, job)) as JobRecord);
  }
  return { token, active, bytes };
}

/** Notes that jobs of so many bytes were given by the next token. */
export function countGiven(state: QueueState, jobs: number, bytes: number): void {
  const tally = state.tally as Tally;
  state.token++;
  state.active += jobs;
  state.tally = { token: state.token, active: state.active, bytes: tally.bytes + bytes };
}

/** Notes that a job of so many bytes is no longer worked on. */
export function countReleased(state: QueueState, bytes: number): void {
  const tally = state.tally as Tally;
  state.active--;
  state.tally = { ...tally, active: state.active, bytes: tally.bytes - bytes };
}

/** About how many bytes the jobs take that are worked on; 0 until a command has counted them. */
export function activeBytes(state: QueueState): number {
  return known(state)?.bytes ?? 0;
}

/** For how many more bytes jobs are given. The last one may pass that. */
export function activeRoom(state: QueueState): number {
  return ACTIVE_BYTES_MAX - activeBytes(state);
}
