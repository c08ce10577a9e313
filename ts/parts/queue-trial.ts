/**
 * A job that many processes in a row did not survive may be what kills them, or was only at hand beside that one. So
 * jobs have their last chance, their *trial*, one at a time.
 */
import { at, KIND, noteOf, type QueueState } from "./queue-entries.ts";
import { enter } from "./queue-line.ts";

/** After so many the job is dead. */
export const LOSSES_MAX = 5;
/** For so long the queue waits for the end of a trial: many short jobs have theirs in a row. */
const WAITS_MS = 100;
/** Behind one that takes longer, others come again after so long. */
const AGAIN_MS = 1_000;

/** Whether no job is to be given for the moment. */
export function awaitsTrial(state: QueueState, now: number): boolean {
  return now < (trialOf(state)?.since ?? 0) + WAITS_MS;
}

/** Whether a job that has left its line can be given by a token. If not, it comes again later. */
export function admit(state: QueueState, job: number, token: number, now: number): boolean {
  if (noteOf(state, job)[2] < LOSSES_MAX - 1) return true;
  const isFree = trialOf(state) === undefined;
  if (isFree) state.trial = { job, token, since: now };
  else enter(state, "later", now + AGAIN_MS, job);
  return isFree;
}

function trialOf({ trial, entries }: QueueState): QueueState["trial"] {
  return trial && entries.get(at(KIND.token, trial.job)) === trial.token ? trial : undefined;
}
