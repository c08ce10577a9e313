/**
 * Cached totals of a queue's active jobs, which save commands from scanning them.
 *
 * Heads from before 0.3.0 may have outdated totals. Leasing or releasing a job always
 * changes the last token or the active count, so those two fields reveal outdated totals.
 */

import type { JobRecord } from "./record.ts";
import {
  type ActiveTotals,
  entryKey,
  entryNumber,
  KIND,
  type QueueState,
  storedBytes,
} from "./state.ts";

/** No more jobs are leased above this size, because active jobs stay in the head. */
const ACTIVE_BYTES_MAX = 32 * 1024 * 1024;

/** Returns the totals if they are up to date. */
function validTotals({ tally, token, active }: QueueState): ActiveTotals | undefined {
  return tally?.token === token && tally.active === active ? tally : undefined;
}

/** Recomputes outdated totals. Every command calls this first. */
export function refreshTotals(state: QueueState): void {
  state.tally = validTotals(state) ?? count(state);
}

function count({ entries, token, active }: QueueState): ActiveTotals {
  let bytes = 0;
  for (const key of entries.keys()) {
    const job = entryNumber(KIND.token, key);
    if (job !== undefined)
      bytes += storedBytes(entries.get(entryKey(KIND.record, job)) as JobRecord);
  }
  return { token, active, bytes, until: 0 };
}

/** Accounts for a new lease. */
export function countLeased(
  state: QueueState,
  token: number,
  jobs: number,
  bytes: number,
  until: number,
): void {
  const tally = state.tally as ActiveTotals;
  state.token = token;
  state.active += jobs;
  state.tally = {
    token: state.token,
    active: state.active,
    bytes: tally.bytes + bytes,
    until: Math.min(tally.until, until),
  };
}

/** Accounts for a job that is no longer active. */
export function countReleased(state: QueueState, bytes: number): void {
  const tally = state.tally as ActiveTotals;
  state.active--;
  state.tally = { ...tally, active: state.active, bytes: tally.bytes - bytes };
}

/** Returns the approximate size of the active jobs, or 0 while the totals are outdated. */
function activeBytes(state: QueueState): number {
  return validTotals(state)?.bytes ?? 0;
}

/** Returns the approximate size of the head's jobs that are not active. */
export function inactiveBytes(state: QueueState): number {
  return state.bytes - activeBytes(state);
}

/** Returns how many more bytes may be leased. The last job may exceed this. */
export function leasableBytes(state: QueueState): number {
  return ACTIVE_BYTES_MAX - activeBytes(state);
}

/** Returns the tokens of expired leases. Scans rarely, because a scan re-encodes every lease. */
export function expiredLeases(state: QueueState, now: number): Set<unknown> {
  const tally = state.tally as ActiveTotals;
  const ended = new Set<unknown>();
  if (now < tally.until) return ended;
  let next = Number.POSITIVE_INFINITY;
  for (const [token, [until]] of state.leases) {
    if (until <= now) ended.add(token);
    else next = Math.min(next, until);
  }
  state.tally = { ...tally, until: next };
  return ended;
}

/**
 * Returns a lower bound on the next lease expiry. It is in the past only if a lease has expired.
 */
export function leasedUntil(state: QueueState, now: number): number {
  const cached = validTotals(state)?.until ?? 0;
  if (now < cached) return cached;
  let next = Number.POSITIVE_INFINITY;
  for (const [until] of state.leases.values()) next = Math.min(next, until);
  return next;
}
