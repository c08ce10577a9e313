/** Dead letters: jobs that failed permanently and stay until they are retried or removed. */

import { logEnded } from "./ended-jobs.ts";
import { bytesOf, customIdOf, type JobRecord, unpackRecord } from "./record.ts";
import { entryKey, KIND, noteOf, type QueueState, recordOf } from "./state.ts";

/** A dead job as returned by a query. `at` is the time of its last failure. */
export type DeadRecord = readonly [
  job: number,
  record: JobRecord,
  failures: number,
  at: number,
  error: string,
];

/** The maximum size of a listing. */
export const LIST_BYTES_MAX: number = 8 * 1024 * 1024;

/** Returns a dead job's position in the order of deaths, its time of death and its error. */
export function graveOf(
  { entries }: QueueState,
  job: number,
): readonly [position: number, diedAt: number, error: string] | undefined {
  const info = entries.get(entryKey(KIND.grave, job)) as string | undefined;
  return info === undefined ? undefined : JSON.parse(info);
}

/** Yields the head's dead jobs with their positions, oldest first. */
export function* deadJobs(state: QueueState): Generator<readonly [position: number, job: number]> {
  for (let position = state.deadFrom; position < state.deadNext; position++) {
    const job = state.entries.get(entryKey(KIND.dead, position)) as number | undefined;
    if (job !== undefined) yield [position, job];
  }
}

/** Lists the head's dead jobs, oldest first. */
export function listDead(state: QueueState, count: number): DeadRecord[] {
  const { entries } = state;
  const found: DeadRecord[] = [];
  let bytes = 0;
  for (const [, job] of deadJobs(state)) {
    if (found.length >= count) break;
    const record = entries.get(entryKey(KIND.record, job)) as JobRecord;
    const [, diedAt, error] = JSON.parse(entries.get(entryKey(KIND.grave, job)) as string);
    bytes += bytesOf(record);
    if (bytes > LIST_BYTES_MAX && found.length > 0) break;
    found.push([job, unpackRecord(record), noteOf(state, job)[1], diedAt, error]);
  }
  return found;
}

/** Adds a job to the dead letters. */
export function addDead(state: QueueState, job: number, error: string, now: number): void {
  const { entries } = state;
  const info = JSON.stringify([state.deadNext, now, error]);
  entries.set(entryKey(KIND.dead, state.deadNext++), job);
  entries.set(entryKey(KIND.grave, job), info);
  state.bytes += bytesOf(info);
  state.dead++;
  state.failedTotal = (state.failedTotal ?? 0) + 1;
  logEnded(state, customIdOf(recordOf(state, job) as JobRecord) ?? String(job));
}

/** Removes a job from the dead letters. Returns whether it was one. */
export function removeDead(state: QueueState, job: number): boolean {
  const { entries } = state;
  const info = entries.get(entryKey(KIND.grave, job)) as string | undefined;
  if (info === undefined) return false;
  state.bytes -= bytesOf(info);
  state.dead--;
  entries.delete(entryKey(KIND.grave, job));
  entries.delete(entryKey(KIND.dead, JSON.parse(info)[0]));
  while (state.deadFrom < state.deadNext && !entries.has(entryKey(KIND.dead, state.deadFrom))) {
    state.deadFrom++;
  }
  return true;
}
