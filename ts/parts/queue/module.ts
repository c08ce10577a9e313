/** The queue module, with its commands and queries. Field names are part of the wire format. */
import type { ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";
import { leasableBytes, leasedUntil, refreshTotals } from "./active-totals.ts";
import {
  type Enqueue,
  HEAD_KEY,
  type QueueKey,
  RESTORE_KEY,
  type SideCommand,
  type SideValue,
  sideBytes,
  sideCommand,
  sideQuery,
} from "./archive/keys.ts";
import {
  applyMove,
  assignTask,
  createArchive,
  hasOpenTask,
  type Move,
  needsEviction,
  nextTask,
} from "./archive/moves.ts";
import { isTurnTaken, requestTurn, type TurnRequest } from "./archive/turn-order.ts";
import { listDead } from "./dead-letters.ts";
import { logEnded, withEndedLog } from "./ended-jobs.ts";
import { countsOf, type ViewRequest, viewOf } from "./head-queries.ts";
import { heapPeek, rankOf } from "./heap.ts";
import { type NewJob, unpackJob } from "./job.ts";
import {
  PAGE_PREFIX,
  type PageCommand,
  type PagingCommand,
  type PagingQuery,
  pageCommand,
  pageIn,
  pageNames,
  type WrittenPage,
} from "./legacy/pages.ts";
import { type LimitChanges, leaseWithinLimits, limitWait, setLimits, UNNAMED } from "./limits.ts";
import { detectObjects, packRecords } from "./packing.ts";
import { awaitsTrial } from "./poison-jobs.ts";
import {
  applyDeferred,
  collectEdit,
  confirmStarted,
  deferEdit,
  noteSlowLease,
  type RecallRequest,
  requestRecall,
} from "./recall.ts";
import type { JobRecord } from "./record.ts";
import { describe, isAsSeen, type SeenJob } from "./segment.ts";
import { emptyQueue, pad, type QueueState, tokenOf } from "./state.ts";
import {
  add,
  awaitsDueJobs,
  type Completion,
  cancel,
  clearDead,
  complete,
  DUPLICATE,
  drain,
  expireCompleted,
  expireLeases,
  type FailedAttempt,
  fail,
  find,
  freeRetiredId,
  hasNext,
  hasRoomFor,
  isRetired,
  type LeasedJob,
  lacksRoom,
  leaseJobs,
  promoteDue,
  type Return,
  remove,
  renew,
  requeue,
  retry,
  setProgress,
  startDrain,
} from "./transitions.ts";

/** Outcomes reported by a worker. Each names a job number and its lease token. */
export interface JobOutcomes {
  readonly done: readonly Completion[];
  readonly failed: readonly FailedAttempt[];
  readonly back: readonly Return[];
  /** Answers a recall with the leases whose other jobs have started. */
  readonly started?: readonly number[];
}

/** The result of looking a batch's custom ids up in the archive. */
export interface IdCheck {
  /** The archive's `idsVersion` before the lookup. */
  readonly version: number;
  /** The ids that were found. */
  readonly taken: readonly string[];
}

interface FromCaller {
  /** Without it, a leader of 0.5.0 gives returning jobs no new numbers. */
  readonly renumbers?: true;
}

/** Adds jobs. Returns an `AddResult`. */
interface AddCommand extends FromCaller {
  readonly type: "add";
  readonly jobs: readonly NewJob[];
  readonly isAgain: boolean;
  /** Absent if no job has a custom id. */
  readonly check?: IdCheck;
}

/** Reports outcomes and leases up to `want` jobs. Returns a `WorkResult`. */
interface WorkCommand extends FromCaller {
  readonly type: "work";
  /** A random name. */
  readonly worker: string;
  readonly ends: JobOutcomes;
  readonly want: number;
  readonly lease: number;
  readonly isClosing?: boolean;
  /** Set on a slow link; see `noteSlowLease`. */
  readonly startsWithin?: number;
}

/** Does what precedes every command, queues the due jobs, and then what its fields ask for. */
interface ExpireCommand {
  readonly type: "expire";
  /** Ends a restore's hold. */
  readonly skipsRestore?: true;
  /** See `requestTurn`. */
  readonly turn?: TurnRequest;
  /** See `startDrain` and `requestRecall`. */
  readonly startsDrain?: true;
  readonly recall?: RecallRequest;
}

interface FromWorker {
  /** The worker's name. */
  readonly worker?: string;
}

/** Commands on the head. Durations are in milliseconds. */
type HeadCommand =
  | AddCommand
  | WorkCommand
  /** Extends leases. Returns the tokens that were lost. */
  | (FromWorker & {
      readonly type: "renew";
      readonly tokens: readonly number[];
      readonly lease: number;
    })
  /** Stores a job's progress. Returns whether it also extended the lease. */
  | (FromWorker & {
      readonly type: "progress";
      readonly lease?: number;
      readonly job: number;
      readonly token: number;
      readonly progress: JobRecord;
    })
  /**
   * Edits a job in the head, and returns an `EditResult`. With `canWait` it leaves inactive jobs
   * alone during an eviction, which it could spoil again and again.
   */
  | {
      readonly type: EditAction;
      readonly id: string;
      readonly canWait?: true;
      /** `"before"` a recall of prefetched jobs, and afterwards the token that this returned. */
      readonly recall?: "before" | number | undefined;
      /** Limits the edit to this job in this state. */
      readonly seen?: SeenJob | undefined;
    }
  /** See `drain` and `setLimits`. */
  | { readonly type: "drain"; readonly before: number; readonly isLast: boolean }
  | { readonly type: "limit"; readonly changes: LimitChanges }
  /** See `clearDead`. */
  | { readonly type: "clear dead"; readonly action: "retry" | "remove"; readonly before: number }
  | { readonly type: "pause"; readonly isPaused: boolean }
  | ExpireCommand
  | { readonly type: "create archive" }
  /** See `packRecords`. */
  | { readonly type: "pack" }
  | Move
  | PagingCommand;

/** Requeues a dead job, removes an inactive one or a retained id, or cancels an unfinished job. */
export type EditAction = "retry" | "remove" | "cancel";

/**
 * Whether an edit applied. `"stopped"`: it cancelled an active job. `"wait"`: see `canWait`.
 * A number is the token of the lease on whose recall the edit waits; see `deferEdit`.
 */
export type EditResult = boolean | "stopped" | "wait" | number;

/** Commands on any key of a queue. */
export type QueueCommand = HeadCommand | SideCommand | PageCommand;

/** Tells a process whether to maintain the archive. */
export interface Assignment {
  /** Absent if the queue has no archive. */
  readonly hasTask?: boolean | undefined;
  /** Whether the head's records should be packed. */
  readonly hasObjects?: boolean | undefined;
}

/** The numbers of the added jobs, or `null` if the head is full or the id check is outdated. */
export interface AddResult extends Assignment {
  readonly numbers: readonly number[] | null;
  readonly idsVersion?: number | undefined;
}

/** The leased jobs, their token, and the milliseconds until the next poll. */
export interface WorkResult extends Assignment {
  readonly token: number;
  readonly jobs: readonly LeasedJob[];
  readonly wait: number;
  readonly isPaused: boolean;
  readonly isLimited: boolean;
  /** The position in the ring of cancelled deliveries. */
  readonly cancelled?: number | undefined;
  /** The token up to which leases have been recalled. */
  readonly recalled?: number | undefined;
  /** The completed and failed jobs that the worker no longer held. */
  readonly ignored: readonly number[];
}

/**
 * Queries on the head for the polling delay, job counts, its dead letters or a view, and on other
 * keys for their value or summary. Leaders need `dead` in a view.
 */
export type QueueQuery =
  | "wait"
  /** The polling delay of one worker of a limited queue. */
  | { readonly waiter: string }
  | "counts"
  | { readonly dead: number }
  | (ViewRequest & { readonly dead: 0 })
  | "value"
  | "summary"
  | PagingQuery;

type QueueValue = QueueState | SideValue | WrittenPage;

/** The commands that are useful to operators, for error messages. */
const OPERATOR_COMMANDS = '{"type":"pause","isPaused":true}, or raft-kv queue';

/** Refuses a transaction's job. Its caller repeats the transaction with the job in the inbox. */
const USE_INBOX = "the queue's head cannot take the job now";

/** Bounds of the polling interval. It grows with the time since the last add, until polling ends. */
const POLL_MS_MIN = 5;
const POLL_MS_MAX = 200;
const IDLE_TIME_DIVISOR = 4;

/** The queue module. `archive/keys.ts` lists its keys. */
export const queueModule: ValuePerKey<
  QueueValue,
  QueueKey,
  QueueCommand,
  unknown,
  QueueQuery,
  unknown
> = {
  kind: "a queue",
  builtInVersion: 1,
  generatesCalls: true,
  startsOrdered: true,
  isReplayable: (command) => (command as QueueCommand | null)?.type === "enqueue",
  restoreMarker: RESTORE_KEY,
  jobCounter: { key: HEAD_KEY, count: countJobs },
  whileRestoring: heldQueue,
  command(before, _size, key, command, context) {
    const { now } = context;
    if (key === HEAD_KEY) {
      const state = (before as QueueState | undefined) ?? emptyQueue(now);
      refreshTotals(state);
      detectObjects(state);
      const result = withEndedLog(state, now, () => {
        // Its transaction may be undone, which is expensive once entries have been deleted.
        if (command.type === "enqueue") return enqueue(state, command, now);
        expireCompleted(state, now);
        expireLeases(state, now);
        return headCommand(state, command as HeadCommand, now);
      });
      pad(state);
      return [result, 1, state, state.jobs];
    }
    if (typeof key === "string" && key.startsWith(PAGE_PREFIX)) {
      const [result, page] = pageCommand(before as WrittenPage, command as PageCommand, now);
      return [result, 1, page, page?.jobs.length ?? 0];
    }
    const [result, next] = sideCommand(before as SideValue, command as SideCommand, context);
    // The size is in KiB, so that shards of large jobs split too.
    return [result, 1, next, next === undefined ? 0 : Math.floor(sideBytes(next) / 1024)];
  },
  query(value, _size, key, query, { now }) {
    if (key === HEAD_KEY) return [headQuery(value as QueueState, query, now), 1];
    if (query === "page") return [(value as WrittenPage).jobs, 1];
    return [sideQuery(value as SideValue, query, now), 1];
  },
  resolveRestoreConflict(current, saved, key) {
    if (key !== HEAD_KEY) return undefined;
    if (isUnused(current as QueueState)) return "saved";
    return isUnused(saved as QueueState) ? "current" : undefined;
  },
};

/** The module that leases no jobs, unless `skipMissing` has given up on this restore. */
function heldQueue(since: number): typeof queueModule {
  const isHeld = (key: QueueKey, value: QueueValue | undefined) =>
    key === HEAD_KEY && (value as QueueState | undefined)?.skippedRestore !== since;
  return {
    ...queueModule,
    command(before, size, key, command, context) {
      // The head must stay unused, or the restore could not replace it.
      if (command.type === "enqueue" && isHeld(key, before)) throw new Error(USE_INBOX);
      if (command.type === "work" && isHeld(key, before)) {
        const outcome = queueModule.command(before, size, key, { ...command, want: 0 }, context);
        Object.assign(outcome[0] as WorkResult, { wait: POLL_MS_MAX });
        return outcome;
      }
      const outcome = queueModule.command(before, size, key, command, context);
      if ("skipsRestore" in command) (outcome[2] as QueueState).skippedRestore = since;
      return outcome;
    },
    query: (value, size, key, query, context) =>
      waiterOf(query) !== undefined && isHeld(key, value)
        ? [POLL_MS_MAX, 1]
        : queueModule.query(value, size, key, query, context),
  };
}

function countJobs(head: unknown, now: number): { total: number; leased: number } {
  const { waiting, delayed, active, dead } = countsOf(head as QueueState, now);
  const leases = (head as QueueState).leases.values();
  const leased = leases.reduce((sum, [until, jobs]) => sum + (until > now ? jobs : 0), 0);
  return { total: waiting + delayed + active + dead, leased };
}

/** Whether the head exists only because the queue was opened. */
function isUnused({ next, isPaused }: QueueState): boolean {
  return next === 1 && !isPaused;
}

/** Returns the worker that asks for its polling delay, if this is such a query. */
function waiterOf(query: QueueQuery): string | undefined {
  return query === "wait" ? UNNAMED : (query as { waiter?: string } | null)?.waiter;
}

function headQuery(state: QueueState, query: QueueQuery, now: number): unknown {
  const waiter = waiterOf(query);
  if (waiter !== undefined) return pollDelay(state, waiter, now);
  if (query === "counts") return countsOf(state, now);
  if (query === "pages") return pageNames(state);
  if (
    typeof query !== "object" ||
    query === null ||
    !("dead" in query) ||
    typeof query.dead !== "number"
  ) {
    throw unknownRequest("query", '"counts", or raft-kv queue');
  }
  return "view" in query ? viewOf(state, query, now) : listDead(state, query.dead);
}

function headCommand(state: QueueState, command: HeadCommand, now: number): unknown {
  switch (command.type) {
    case "add":
      return {
        numbers: addAll(state, command, now),
        hasTask: assignTask(state, now),
        hasObjects: state.hasObjects,
        idsVersion: state.archive?.idsVersion,
      } satisfies AddResult;
    case "work":
      return work(state, command, now);
    case "renew":
      return renew(state, command.tokens, now + command.lease);
    case "progress": {
      const { job, token, progress, lease } = command;
      setProgress(state, job, token, progress);
      return lease !== undefined && renew(state, [token], now + lease).length === 0;
    }
    case "retry":
    case "remove":
    case "cancel":
      return editJob(state, command, now);
    case "drain":
      if (!Number.isInteger(command.before)) throw unknownRequest("command", OPERATOR_COMMANDS);
      return drain(state, command.before, command.isLast, now);
    case "limit":
      return setLimits(state, command.changes, now);
    case "clear dead":
      return clearDead(state, command.action, command.before, now);
    case "pause":
      if (typeof command.isPaused !== "boolean") throw unknownRequest("command", OPERATOR_COMMANDS);
      state.isPaused = command.isPaused;
      return true;
    case "expire":
      return expire(state, command, now);
    case "create archive":
      return createArchive(state);
    case "pack":
      return packRecords(state);
    case "move":
      return applyMove(state, command, now);
    case "bring":
      return pageIn(state, command.name, command.jobs);
    default:
      command satisfies never;
      throw unknownRequest("command", OPERATOR_COMMANDS);
  }
}

function expire(state: QueueState, command: ExpireCommand, now: number): number | null {
  const { turn, startsDrain, recall } = command;
  promoteDue(state, now);
  if (startsDrain) startDrain(state, now);
  if (recall !== undefined) return requestRecall(state, recall);
  return state.archive && turn ? requestTurn(state.archive, turn, now) : null;
}

function work(state: QueueState, command: WorkCommand, now: number): WorkResult {
  const { worker, want, lease, isClosing = false, startsWithin } = command;
  const { done, failed, back, started } = command.ends;
  const ignored: number[] = [];
  for (const outcome of done) if (!complete(state, outcome, now)) ignored.push(outcome[0]);
  for (const outcome of failed) if (!fail(state, outcome, now)) ignored.push(outcome[0]);
  for (const outcome of back) {
    const isUnstarted = started !== undefined && outcome.length === 2;
    if (requeue(state, outcome, now) && isUnstarted)
      applyDeferred(state, outcome[0], outcome[1], now);
  }
  if (started !== undefined) confirmStarted(state, started);
  const request = { worker, want, isClosing, isRefill: done.length + failed.length > 0 };
  const [token, jobs] = leaseWithinLimits(state, request, now, (count) =>
    leaseJobs(state, count, lease, now),
  );
  if (jobs.length > 0 && startsWithin !== undefined) noteSlowLease(state, token, startsWithin);
  const { isPaused, hasObjects, limiter, cancelledNext: cancelled, recalled } = state;
  const tasks = { hasTask: assignTask(state, now), hasObjects };
  const control = { isPaused, isLimited: limiter !== undefined, cancelled, recalled, ignored };
  return { token, jobs, wait: pollDelay(state, worker, now), ...control, ...tasks };
}

/**
 * Adds all jobs or none. After a rejection, the head rejects all adds until a retry (`isAgain`)
 * succeeds, so that later jobs cannot overtake the rejected ones.
 */
function addAll(state: QueueState, command: AddCommand, now: number): number[] | null {
  const { jobs, isAgain, check } = command;
  const { archive } = state;
  if (state.isFull && !isAgain) return null;
  state.isFull = lacksRoom(state);
  if (state.isFull) return null;
  if (archive !== undefined && check !== undefined && check.version !== archive.idsVersion) {
    state.isFull = true;
    return null;
  }
  state.addedAt = now;
  promoteDue(state, now);
  if (!check?.taken.length) return jobs.map((job) => add(state, job, now));
  const taken = new Set<string | null>(check.taken);
  return jobs.map((job) => (taken.has(unpackJob(job)[1]) ? DUPLICATE : add(state, job, now)));
}

function enqueue(state: QueueState, { job }: Enqueue, now: number): string | null {
  if (state.archive === undefined || state.hasObjects || !hasRoomFor(state, job))
    throw new Error(USE_INBOX);
  // No reply could ask the producer to pack the job later.
  state.isPacking = true;
  promoteDue(state, now);
  add(state, job, now);
  return unpackJob(job)[1];
}

function editJob(
  state: QueueState,
  { type, id, canWait, seen, recall }: Extract<HeadCommand, { type: EditAction }>,
  now: number,
): EditResult {
  if (typeof id !== "string") throw unknownRequest("command", OPERATOR_COMMANDS);
  if (typeof recall === "number" && collectEdit(state, type, id, recall)) return true;
  const job = find(state, id);
  if (seen && (job === undefined || !isAsSeen(describe(state, job), now, seen))) return false;
  const { archive } = state;
  const waits = canWait && archive && isTurnTaken(archive, now) && needsEviction(state);
  if (job === undefined) {
    if (type !== "remove" || !isRetired(state, id, now)) return false;
    if (waits) return "wait";
    freeRetiredId(state, id);
    return true;
  }
  const token = tokenOf(state, job);
  if (token !== undefined) {
    if (type === "retry") return false;
    if (recall === "before" && deferEdit(state, { action: type, id, job }, now)) return token;
    return type === "cancel" && cancel(state, job, now) && "stopped";
  }
  if (waits) return "wait";
  if (type === "retry") return retry(state, job, now);
  if (type === "cancel") return cancel(state, job, now);
  logEnded(state, id);
  return remove(state, job);
}

/** Returns the milliseconds until work may be available to a worker, or 0 if it is now. */
function pollDelay(state: QueueState, worker: string, now: number): number {
  if (hasOpenTask(state, now)) return 0;
  return untilReady(state, now) || limitWait(state, worker, now);
}

function untilReady(state: QueueState, now: number): number {
  const { isPaused, addedAt, archive } = state;
  // Workers are notified of changes, but not of an assignment that expires.
  const longest = nextTask(state, now) === null ? Number.POSITIVE_INFINITY : POLL_MS_MAX;
  if (isPaused) return longest;
  if (awaitsTrial(state, now) || awaitsDueJobs(state, now)) return POLL_MS_MIN;
  const canLease = leasableBytes(state) > 0;
  if (canLease && hasNext(state)) return 0;
  const idle = (now - addedAt) / IDLE_TIME_DIVISOR;
  const dueAt = (item: string | null | undefined) => (canLease && item ? rankOf(item) : Infinity);
  // If the archived job is due already, some process is loading it.
  const archivedAt = Math.max(dueAt(archive?.floors.delayed), now + POLL_MS_MIN);
  const next = Math.min(dueAt(heapPeek(state, "later")), archivedAt, leasedUntil(state, now));
  const poll = idle < POLL_MS_MAX ? Math.max(idle, POLL_MS_MIN) : longest;
  return Math.max(0, Math.min(next - now, poll));
}
