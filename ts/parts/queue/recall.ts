/**
 * The head's side of a recall, by which a control reaches the jobs that workers have prefetched.
 *
 * The head cannot tell those from running ones. A control therefore first takes effect in the head,
 * and then recalls the leases: each worker returns the jobs that it has not started, and confirms
 * that it has started the rest. Returned jobs are subject to the control like any waiting job.
 */
import { logEnded, logGap } from "./ended-jobs.ts";
import { type QueueState, type RecalledEdit, tokenOf } from "./state.ts";
import { cancel, remove } from "./transitions.ts";

/** Starts a recall, or gives up on the workers that have not answered the one up to a token. */
export type RecallRequest = "start" | { readonly givesUpOn: number };

/** An edit whose caller has not come back for its result is dropped after this time. */
const EDIT_MS = 60_000;

/** Returns the token up to which leases have yet to be confirmed, or 0 if none has. */
export function requestRecall(state: QueueState, request: RecallRequest): number {
  if (request !== "start") {
    const overdue = [...state.leases.keys()].filter((token) => token <= request.givesUpOn);
    confirmStarted(state, overdue);
    return 0;
  }
  if (!hasUnconfirmed(state, state.token)) return 0;
  state.recalled = state.token;
  return state.token;
}

/** Whether a lease up to this token may have jobs that have not started. */
export function hasUnconfirmed({ leases }: QueueState, last: number): boolean {
  for (const [token, [, , isConfirmed]] of leases) if (token <= last && !isConfirmed) return true;
  return false;
}

/** Records that a worker may start the jobs of a lease for this long after requesting it. */
export function noteSlowLease(state: QueueState, token: number, startsWithin: number): void {
  const open = state.slowLeases?.filter(([each]) => state.leases.has(each)) ?? [];
  state.slowLeases = [...open, [token, startsWithin]];
}

/** The longest time that `noteSlowLease` has recorded for an unconfirmed lease up to this token. */
export function slowestStart({ leases, slowLeases = [] }: QueueState, last: number): number {
  let slowest = 0;
  for (const [token, startsWithin] of slowLeases) {
    const lease = leases.get(token);
    if (token <= last && lease && !lease[2]) slowest = Math.max(slowest, startsWithin);
  }
  return slowest;
}

/** Records that all remaining jobs of these leases have started. */
export function confirmStarted({ leases }: QueueState, tokens: readonly number[]): void {
  for (const token of tokens) {
    const lease = leases.get(token);
    if (lease !== undefined) leases.set(token, [lease[0], lease[1], true]);
  }
}

/** Leaves an edit for when an active job returns. Returns `false` if the job has started. */
export function deferEdit(
  state: QueueState,
  edit: Pick<RecalledEdit, "action" | "id" | "job">,
  now: number,
): boolean {
  const token = tokenOf(state, edit.job) as number;
  if (state.leases.get(token)?.[2]) return false;
  const recent = state.recalledEdits?.filter(({ at }) => Math.abs(now - at) < EDIT_MS) ?? [];
  state.recalledEdits = [...recent, { ...edit, token, at: now, isApplied: false }];
  return true;
}

/**
 * Withdraws a deferred edit, and returns whether it has been applied. The lease's token tells it from
 * an edit that a dead caller has left for an earlier job with this id.
 */
export function collectEdit(state: QueueState, action: string, id: string, token: number): boolean {
  const edits = state.recalledEdits ?? [];
  const at = edits.findIndex(
    (edit) => edit.token === token && edit.id === id && edit.action === action,
  );
  return at >= 0 && edits.splice(at, 1)[0]?.isApplied === true;
}

/** Applies a drain or a deferred edit to a job that has just been returned without starting. */
export function applyDeferred(state: QueueState, job: number, token: number, now: number): void {
  const { drained, recalledEdits } = state;
  const edit = recalledEdits?.find((each) => each.job === job && each.token === token);
  if (edit?.action === "cancel") {
    edit.isApplied = cancel(state, job, now);
  } else if (edit !== undefined) {
    logEnded(state, edit.id);
    edit.isApplied = remove(state, job);
  } else if (drained !== undefined && job < drained.before && token <= drained.token) {
    remove(state, job);
    drained.uncounted++;
    logGap(state, now);
  }
}
