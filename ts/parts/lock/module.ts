/** The lock module and its stored state. Field names are part of the data format. */
import type { ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";

/** The state of a held or contended lock. Times are Unix milliseconds. */
export interface LockState {
  /** The last fencing token issued. */
  token: number;
  holder: Holder | null;
  /** When the lock last became free. */
  freeSince: number;
  /** The wait queue in FIFO order, mapping call ids to process ids. */
  readonly waiting: Map<string, string>;
}

/** The call that holds a lock. Its lease expires at `until` unless renewed. */
export interface Holder {
  readonly id: string;
  readonly process: string;
  readonly since: number;
  readonly until: number;
}

/** A request to acquire a lock. */
export interface AcquireCommand {
  readonly type: "ask";
  readonly id: string;
  readonly process: string;
  /** The lease duration in milliseconds. */
  readonly lease: number;
  /**
   * How the call queues if the lock is taken. `"none"`: it does not. `"last"`: it joins the queue.
   * `"next"`: it is already queued, as the first call of its process.
   */
  readonly place: "none" | "last" | "next";
}

/** Commands on a lock. */
export type LockCommand =
  | AcquireCommand
  /** Extends the holder's lease. */
  | { readonly type: "renew"; readonly id: string; readonly lease: number }
  /** Releases the lock or leaves the queue. */
  | { readonly type: "end"; readonly id: string };

/** The result of a lock command. */
export interface LockResult {
  /** The fencing token if the call holds the lock. */
  readonly token: number | null;
  /** For a queued call, milliseconds until the next poll. 0 means try to acquire now. */
  readonly wait: number;
  /** The lock changes hands more than once per millisecond, so the token has outrun the clock. */
  readonly isAhead?: true;
  /** The calls ahead of the process, if they are few and others have just passed the lock on. */
  readonly position?: number;
}

/** A waiter that does not claim a free lock in this time is presumed dead or partitioned. */
const CLAIM_TIMEOUT_MS = 3_000;
/** How long a wait queue is retained without commands. */
const QUEUE_TTL_MS = 60_000;
/** The polling interval of the first waiter. Each waiter ahead adds as much again. */
const POLL_MS = 20;
const POLL_MS_MAX = 500;
/** The queue position at which the polling interval reaches its maximum. */
const POSITION_MAX = POLL_MS_MAX / POLL_MS;
/** For this long after a lock has changed hands, it is likely to do so again soon. */
const MOVING_MS = 50;
/** The polling interval also grows by the hold time so far divided by this. */
const HOLD_TIME_DIVISOR = 8;

/**
 * The lock module. Every waiting call has a place in the queue, but only the first call of each
 * process tries to claim the lock. Waiting for a slow holder costs no commands: a query returns `LockResult.wait`.
 */
export const lockModule: ValuePerKey<
  LockState,
  string,
  LockCommand,
  LockResult,
  { readonly process: string },
  number
> = {
  kind: "locks",
  builtInVersion: 1,
  copies: false,
  command: (before, _size, _key, command, context) => {
    const { now } = context;
    const state = before ?? { token: 0, holder: null, freeSince: now, waiting: new Map() };
    const { holder: heldBy, freeSince, waiting } = state;
    const waiters = waiting.size;
    if (state.holder !== null && state.holder.until <= now) {
      dequeueProcess(state, state.holder.process);
      free(state, state.holder.until);
    }
    const token = applyCommand(state, command, now);
    const { holder } = state;
    const isQueued = token === null && command.type === "ask" && waiting.has(command.id);
    const position = isQueued ? positionOf(state, command, now, true) : null;
    const wait = pollDelay(state, position, now);
    // An idle lock can be deleted once the clock alone guarantees a larger token.
    if (holder === null && waiting.size === 0 && state.token < now) {
      return [{ token, wait }, 1, undefined, 0];
    }
    const over = Math.max(state.token + 1, holder?.until ?? now);
    context.endsAt = waiting.size === 0 ? over : over + QUEUE_TTL_MS;
    context.unchanged =
      holder === heldBy && state.freeSince === freeSince && waiting.size === waiters;
    if (position !== null && position < POSITION_MAX && isMoving(state, command, now))
      return [{ token, wait, position }, 1, state, 1];
    const isAhead = token !== null && token > now + 1;
    return [isAhead ? { token, wait, isAhead } : { token, wait }, 1, state, 1];
  },
  query: (state, _size, _key, asking, { now }) => [
    pollDelay(state, positionOf(state, asking, now, false), now),
    1,
  ],
  // A restore must not take a lock from its holder.
  resolveRestoreConflict: () => "current",
};

/** Applies a command. Returns the fencing token if the call holds the lock afterwards. */
function applyCommand(state: LockState, command: LockCommand, now: number): number | null {
  const { id, type } = command;
  if (typeof id !== "string") {
    throw unknownRequest("command");
  }
  const holder = state.holder?.id === id ? state.holder : null;
  if (type === "end") {
    if (holder !== null) free(state, now);
    state.waiting.delete(id);
    return null;
  }
  if ((type !== "ask" && type !== "renew") || typeof command.lease !== "number") {
    throw unknownRequest("command");
  }
  const until = now + command.lease;
  if (holder !== null) {
    state.holder = { ...holder, until };
    return state.token;
  }
  if (type === "renew") return null;
  const { process, place } = command;
  if (!tryClaim(state, command, now)) {
    if (place !== "none" && !state.waiting.has(id)) state.waiting.set(id, process);
    return null;
  }
  state.token = Math.max(state.token + 1, now);
  state.holder = { id, process, since: now, until };
  return state.token;
}

/** Returns whether the call gets the lock now, and dequeues it if so. */
function tryClaim(state: LockState, { id, process, place }: AcquireCommand, now: number): boolean {
  if (state.holder !== null) return false;
  const { waiting } = state;
  let [first] = waiting;
  // `tryAcquire` does not claim its process's place. Otherwise a call whose cancellation was lost
  // would block it forever.
  const isClaiming = first?.[1] === process && place !== "none";
  if (first !== undefined && !isClaiming && now - state.freeSince >= CLAIM_TIMEOUT_MS) {
    dequeueProcess(state, first[1]);
    free(state, now);
    [first] = waiting;
  }
  if (first !== undefined) {
    if (place !== "next" || first[1] !== process) return false;
    // The first waiter is this call or one that its process has cancelled.
    waiting.delete(first[0]);
  }
  waiting.delete(id);
  return true;
}

/** Dequeues all calls of a process presumed dead. If it is alive, they queue again. */
function dequeueProcess({ waiting }: LockState, process: string): void {
  for (const [id, owner] of waiting) if (owner === process) waiting.delete(id);
}

function free(state: LockState, since: number): void {
  state.holder = null;
  state.freeSince = since;
}

/** A holder in the asking process wakes the call itself. */
function isMoving({ holder, freeSince }: LockState, command: LockCommand, now: number): boolean {
  if (command.type !== "ask" || holder?.process === command.process) return false;
  return now - (holder?.since ?? freeSince) < MOVING_MS;
}

/**
 * Counts the calls ahead of a process, or returns `null` if it has none in the queue. With
 * `isQueued`, the scan stops at `POSITION_MAX`.
 */
function positionOf(
  { holder, waiting }: LockState,
  { process }: { readonly process: string },
  now: number,
  isQueued: boolean,
): number | null {
  // The next command will dequeue the expired holder's process.
  const lost = holder !== null && holder.until <= now ? holder.process : undefined;
  let before = 0;
  for (const owner of waiting.values()) {
    if ((owner === process && owner !== lost) || (isQueued && before >= POSITION_MAX))
      return before;
    if (owner !== lost) before++;
  }
  return null;
}

/** Computes `LockResult.wait`. */
function pollDelay({ holder, freeSince }: LockState, before: number | null, now: number): number {
  // The process was presumed dead and must queue again.
  if (before === null) return 0;
  if (holder === null || holder.until <= now) {
    const since = holder === null ? freeSince : holder.until;
    return before === 0 || now - since >= CLAIM_TIMEOUT_MS ? 0 : POLL_MS;
  }
  const wait = POLL_MS * (1 + before) + (now - holder.since) / HOLD_TIME_DIVISOR;
  return Math.min(wait, POLL_MS_MAX, holder.until - now);
}
