/** Outgoing read RPCs: wire format, batching and backpressure. */

import { Rows } from "../../base/codec/encoder.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { TurnBudget } from "../../base/flow/budget.ts";
import { type CallClock, ENDED, within } from "../../base/flow/deadline.ts";
import {
  LEADER_HINTS_MAX,
  READ_WEIGHT_MIN,
  READ_WEIGHT_PER_CALL,
  READS_RELEASED_PER_TURN,
  TIME_LIMIT_CHECK_MS,
} from "../../base/limits.ts";
import type { Role } from "../../base/roles.ts";
import { estimateResultBytes, type Result } from "../../replica/machine/machine.ts";
import { type PackedAnswer, unpackAnswer } from "../../replica/machine/result.ts";
import { type CallSettings, type CallTarget, totalTimeoutMs } from "../call.ts";
import { DrainRate, QueueDelayLimit } from "../load-shedding.ts";

/** Reads per RPC. */
export const READS_PER_CALL_MAX = 256;
/** Request bytes per read RPC. A single read may exceed it. */
export const READ_BYTES_PER_CALL = 64 * 1024;
/**
 * Assumed weight of a read until its group has answered one. Heavier reads do not share an RPC with
 * lighter ones.
 */
const READ_WEIGHT_INITIAL: number = 4 * 1024;
/** Weight in flight at which reads queue, unless their group is below its fair share. */
export const READS_WEIGHT_MAX: number = 8 * 1024 * 1024;
/**
 * Queued reads above which new ones that would time out are rejected. Otherwise garbage collection
 * would dominate.
 */
export const READ_SHEDDING_THRESHOLD = 10_000;

/** The RPC's name. */
export const READ_CALL = "read";

/** With this many RPCs in flight to a node, further reads are batched for this long. */
const BACKLOG_CALLS = 256;
const BACKLOG_LINGER_MS = 20;

/** A read asks for a current result, a possibly stale result, or only the leader's id. */
export const READ_KIND = { linearizable: 0, stale: 1, leader: 2 } as const;

/** One of `READ_KIND`. */
export type ReadKind = (typeof READ_KIND)[keyof typeof READ_KIND];

/** A result, a leader hint (0 if unknown), or a deferral, which calls for an immediate retry. */
export type ReadAnswer =
  { readonly result: Result; readonly weight: number } | { readonly leader: number } | "put off";

/** The attempt timed out, but its reply may still arrive. */
export interface Overdue {
  readonly pending: Promise<ReadAnswer>;
}

/** Group, kind, request. */
export type WireRead = readonly [number, ReadKind, Uint8Array];
/** A result with its optional CPU weight, a leader hint, or a deferral. */
export type WireAnswer = readonly [0, PackedAnswer, number?] | readonly [1, number] | readonly [2];

/** The outcome of a remote read. With the last two (timed out, shed) it was never sent. */
export type ReadOutcome = ReadAnswer | Overdue | "no answer" | "shed";

/** The RPC operations that reads need. */
export interface NodeCalls {
  call(node: number, message: { readonly type: string }, timeoutMs: number): Promise<unknown>;
  handle(
    type: string,
    handler: (
      message: { readonly type: string },
      caller: { readonly node: number; readonly role?: Role | undefined },
    ) => unknown,
    options?: { readonly fromClients?: boolean; readonly fromRoles?: boolean },
  ): void;
}

/** A read to send to another node. */
export interface RemoteRead {
  readonly group: number;
  readonly kind: ReadKind;
  readonly request: Uint8Array;
  /** A deferred read may be slow, so it shares an RPC only with other deferred reads. */
  isDeferred: boolean;
  readonly call: CallSettings;
  readonly target: CallTarget;
  /** The deadline on the `CallClock`. Waits that do not count extend it. */
  until: number;
  /** Whether the read will be retried, which makes a reply useful after the attempt's timeout. */
  readonly persists: boolean;
}

interface Waiter {
  readonly window: ReadWindow;
  weight: number;
  timeoutMs: number;
  resolve(answer: ReadOutcome): void;
  reject(error: unknown): void;
}

/** The receiver schedules each class separately. `own` is for internal reads. */
type ReadClass = "own" | "light" | "heavy";

interface Batch {
  readonly node: number;
  /** The group of a batch of deferred reads, or `null` for a regular batch. */
  readonly apart: number | null;
  readonly readClass: ReadClass;
  readonly reads: WireRead[];
  readonly waiting: Waiter[];
  limitMs: number;
  /** The maximum wait in the receiver's `ReadQueue`. */
  waitMs: number;
  bytes: number;
  weight: number;
}

/** Batches the reads for each node into RPCs, as `ReadWindows` admits them. */
export class ReadCalls {
  readonly windows: ReadWindows = new ReadWindows(() => this.clock.now());
  private readonly calls: NodeCalls;
  private readonly clock: CallClock;
  private readonly isLedInPlace: (group: number) => boolean;
  /** Unsent batches, usually one per node. */
  private readonly open: Batch[] = [];
  /** The number of unanswered RPCs, by node. */
  private readonly inFlight = new Map<number, number>();
  private readonly batcher = new Batcher(
    () => this.sendOpen(false),
    () => this.inFlight.size > 0,
  );
  private timer: NodeJS.Timeout | undefined;

  constructor(calls: NodeCalls, clock: CallClock, isLedInPlace: (group: number) => boolean) {
    this.calls = calls;
    this.clock = clock;
    this.isLedInPlace = isLedInPlace;
  }

  /** Sends a read. Resolves as `Overdue` after the attempt's timeout; rejects if the RPC fails. */
  ask(
    node: number,
    question: RemoteRead,
    now: number,
    resolve: (answer: ReadOutcome) => void,
    reject: (error: unknown) => void,
  ): void {
    const window = this.windows.of(question.group, question.call, node);
    const waiter = { window, weight: 0, timeoutMs: 0, resolve, reject };
    if (this.windows.isOpen(window)) this.add(question, waiter, now);
    else this.hold(question, waiter, now);
  }

  /**
   * Queues a read for as long as earlier reads keep being answered. As in `SlowQueries`, its
   * timeout is paused if it came from there or if another node leads in place of this one.
   */
  private hold(question: RemoteRead, waiter: Waiter, since: number): void {
    const { call, until, isDeferred, persists } = question;
    const { window, resolve } = waiter;
    const { delayLimit } = window.group;
    const goesFirst = isDeferred || !persists;
    const keepsTime =
      persists && !call.isOwn && (call.hasWaited || this.isLedInPlace(question.group));
    const left = until - since;
    const allowed = Math.min(
      delayLimit.at(since, call),
      keepsTime ? left : Number.POSITIVE_INFINITY,
    );
    if (!goesFirst && !call.hasWaited && this.windows.wouldTimeOut(window, allowed, left)) {
      resolve("shed");
      return;
    }
    const expire = (now: number) => {
      const movedAt = Math.max(since, window.heardAt);
      if (keepsTime) question.until = movedAt + left;
      const isSilent = now - movedAt >= call.timeout;
      if (isSilent || now >= question.until || call.signal?.aborted) resolve("no answer");
      else if (window.heardAt - since > delayLimit.at(now, call)) resolve("shed");
      else return false;
      return true;
    };
    const go = (now: number) => this.add(question, waiter, now);
    this.windows.hold(window, { expire, go }, goesFirst);
  }

  private add(question: RemoteRead, waiter: Waiter, now: number): void {
    const { group, kind, request, call } = question;
    const { window } = waiter;
    const left = Math.ceil(question.until - now);
    waiter.timeoutMs = Math.min(Math.ceil(call.timeout), left);
    waiter.weight = this.windows.enter(window);
    const batch = this.batch(
      window.node,
      question.isDeferred ? group : null,
      readClassOf(call, waiter),
    );
    batch.reads.push([group, kind, request]);
    batch.waiting.push(waiter);
    batch.limitMs = Math.max(
      batch.limitMs,
      question.persists ? Math.ceil(totalTimeoutMs(call)) : waiter.timeoutMs,
    );
    batch.waitMs = Math.max(batch.waitMs, Math.min(left, window.group.delayLimit.at(now, call)));
    batch.bytes += request.length;
    batch.weight += waiter.weight;
    this.batcher.add();
    if (isFull(batch) || this.isEnoughToBegin(batch)) {
      this.open.splice(this.open.indexOf(batch), 1);
      this.send(batch);
    }
  }

  /** Sends half a batch to an idle node, so that the two event loops work in parallel. */
  private isEnoughToBegin({ node, reads }: Batch): boolean {
    return reads.length === READS_PER_CALL_MAX / 2 && !this.inFlight.has(node);
  }

  private batch(node: number, apart: number | null, readClass: ReadClass): Batch {
    for (const open of this.open)
      if (open.node === node && open.apart === apart && open.readClass === readClass) return open;
    const batch: Batch = {
      node,
      apart,
      readClass,
      reads: [],
      waiting: [],
      limitMs: 0,
      waitMs: 0,
      bytes: 0,
      weight: 0,
    };
    this.open.push(batch);
    return batch;
  }

  /** Holds batches back from a backlogged node, whose RPC slots other callers need too. */
  private sendOpen(isDue: boolean): void {
    if (isDue) this.timer = undefined;
    for (const batch of this.open.splice(0)) {
      if (isDue || (this.inFlight.get(batch.node) ?? 0) < BACKLOG_CALLS) this.send(batch);
      else this.open.push(batch);
    }
    if (this.open.length > 0)
      this.timer ??= setTimeout(() => this.sendOpen(true), BACKLOG_LINGER_MS);
  }

  private count(node: number, calls: number): void {
    const count = (this.inFlight.get(node) ?? 0) + calls;
    if (count === 0) this.inFlight.delete(node);
    else this.inFlight.set(node, count);
  }

  private send({ node, apart, readClass, limitMs, waitMs, weight, reads, waiting }: Batch): void {
    const mayHurry = apart === null;
    const message = {
      type: READ_CALL,
      reads: new Rows(reads),
      mayHurry,
      waitMs,
      lane: readClass,
      weight,
    };
    const call = this.calls.call(node, message, limitMs);
    const answers = call.then((reply) => answersIn(reply, waiting.length));
    this.count(node, 1);
    answers.then(
      (replies) => this.ended(node, waiting, replies),
      () => this.ended(node, waiting, []),
    );
    // Consecutive reads usually have the same timeout and share a timer.
    let from = 0;
    for (const [at, { timeoutMs }] of waiting.entries()) {
      if (waiting[at + 1]?.timeoutMs === timeoutMs) continue;
      const time = limitMs > timeoutMs ? timeoutMs : undefined;
      notify(waiting.slice(from, at + 1), answers, from, time, this.clock);
      from = at + 1;
    }
  }

  private ended(node: number, waiting: readonly Waiter[], answers: readonly ReadAnswer[]): void {
    const now = this.clock.now();
    answers.forEach((answer, at) => {
      if (typeof answer !== "object" || !("result" in answer)) return;
      const { window } = waiting[at] as Waiter;
      window.heardAt = now;
      window.group.weigh(answer.weight);
    });
    this.count(node, -1);
    this.windows.leave(waiting);
  }
}

function readClassOf({ isOwn }: CallSettings, { weight }: Waiter): ReadClass {
  if (isOwn) return "own";
  return weight > READ_WEIGHT_INITIAL ? "heavy" : "light";
}

function isFull({ reads, bytes, weight }: Batch): boolean {
  return (
    reads.length >= READS_PER_CALL_MAX ||
    bytes >= READ_BYTES_PER_CALL ||
    weight >= READ_WEIGHT_PER_CALL
  );
}

/** Delivers the answers from index `from` on, or reports them as overdue after the timeout. */
function notify(
  waiting: readonly Waiter[],
  answers: Promise<ReadAnswer[]>,
  from: number,
  timeoutMs: number | undefined,
  clock: CallClock,
): void {
  within(answers, timeoutMs, undefined, clock).then(
    (replies) => {
      for (const [at, { resolve }] of waiting.entries()) {
        resolve(
          replies === ENDED ? overdue(answers, from + at) : (replies[from + at] as ReadAnswer),
        );
      }
    },
    (error: unknown) => {
      for (const { reject } of waiting) reject(error);
    },
  );
}

function overdue(answers: Promise<ReadAnswer[]>, at: number): Overdue {
  const pending = answers.then((all) => all[at] as ReadAnswer);
  // The read may have ended by then.
  pending.catch(() => undefined);
  return { pending };
}

/** The RPC operation that `readAt` needs. */
export interface AddressCalls {
  callAddress(
    address: string,
    message: { readonly type: string },
    timeoutMs: number,
  ): Promise<{ readonly reply: unknown }>;
}

/** Performs a stale read on whichever node listens at `address`. */
export async function readAt(
  calls: AddressCalls,
  address: string,
  group: number,
  request: Uint8Array,
  timeoutMs: number,
): Promise<ReadAnswer> {
  const message = { type: READ_CALL, reads: [[group, READ_KIND.stale, request]] };
  const { reply } = await calls.callAddress(address, message, timeoutMs);
  return answersIn(reply, 1)[0] as ReadAnswer;
}

function answersIn(reply: unknown, count: number): ReadAnswer[] {
  if (!Array.isArray(reply) || reply.length !== count) {
    throw new RaftKVError("INTERNAL", "malformed read reply from another node");
  }
  return (reply as WireAnswer[]).map((answer) => {
    if (answer[0] !== 0) return answer[0] === 2 ? "put off" : { leader: Number(answer[1]) || 0 };
    const result = unpackAnswer(answer[1]);
    return { result, weight: Math.max(estimateResultBytes(result), Number(answer[2]) | 0) };
  });
}

/** The number of answers in the moving average. */
const AVERAGED_ANSWERS = 64;

/** A read that waits for capacity. */
export interface QueuedRead {
  /** Ends the read if it should wait no longer. Returns whether it did. */
  expire(now: number): boolean;
  /** Sends the read. */
  go(now: number): void;
}

/** Read statistics for one group. */
class GroupReads {
  weight: number = READ_WEIGHT_INITIAL;
  readonly delayLimit: QueueDelayLimit = new QueueDelayLimit();
  /** The windows with reads in flight, and the most recently used one. */
  windows: ReadWindow[] = [];
  private answers = 0;

  /** Adds an answer's weight to the moving average. */
  weigh(weight: number): void {
    if (this.answers < AVERAGED_ANSWERS) this.answers++;
    this.weight += (Math.max(weight, READ_WEIGHT_MIN) - this.weight) / this.answers;
  }
}

/** The reads of one group at one node. */
export interface ReadWindow {
  readonly group: GroupReads;
  readonly node: number;
  /** The total weight in flight. */
  weight: number;
  /** The time of the last answer. */
  heardAt: number;
  /** Exists only while reads are in flight. */
  queue: WaitQueue | undefined;
}

/** The reads that wait at a window. */
class WaitQueue {
  /** Priority reads, then regular reads. */
  readonly held: readonly [Set<QueuedRead>, Set<QueuedRead>] = [new Set(), new Set()];
  readonly drainRate: DrainRate = new DrainRate();
}

/**
 * Bounds the cost of in-flight remote reads: reply bytes here and CPU time on the other node.
 * Excess reads wait locally, where they can still be cancelled. Without this, 30,000 reads of 100
 * KB take about twice the memory and block the event loop for 1.8 s instead of 0.1 s.
 *
 * A read's weight is estimated from its group's recent answers. A flooded or unresponsive group
 * leaves the others their share. Internal reads count as a separate group, so that a flood cannot
 * delay the split that would relieve it. Timestamps come from the `CallClock`.
 */
export class ReadWindows {
  private readonly now: () => number;
  private readonly groups = new Map<number, GroupReads>();
  private readonly full = new Set<ReadWindow>();
  /** The total weight in flight, and the number of windows that share it. */
  private weight = 0;
  private inUse = 0;
  private held = 0;
  /** Rejecting a read takes time too. */
  private readonly rejections = new TurnBudget(READS_RELEASED_PER_TURN, () => this.expireQueued());
  private timer: NodeJS.Timeout | undefined;

  constructor(now: () => number) {
    this.now = now;
  }

  /** The statistics of a group's internal or application reads. */
  group(id: number, { isOwn }: CallSettings): GroupReads {
    const key = isOwn ? ~id : id;
    let group = this.groups.get(key);
    if (group !== undefined) return group;
    if (this.groups.size >= LEADER_HINTS_MAX) this.groups.clear();
    group = new GroupReads();
    this.groups.set(key, group);
    return group;
  }

  /** The window of a group at a node. */
  of(id: number, call: CallSettings, node: number): ReadWindow {
    const group = this.group(id, call);
    for (const window of group.windows) if (window.node === node) return window;
    const window = { group, node, weight: 0, heardAt: 0, queue: undefined };
    group.windows = [window, ...group.windows.filter(({ weight }) => weight > 0)];
    return window;
  }

  /** Whether another read may be sent immediately. */
  isOpen(window: ReadWindow): boolean {
    return window.queue === undefined && this.hasCapacity(window);
  }

  /** Whether a new read would outwait `allowed`, or its remaining time when many are queued. */
  wouldTimeOut({ queue }: ReadWindow, allowed: number, left: number): boolean {
    if (queue === undefined) return false;
    const wait = queue.drainRate.estimateWaitMs(queue.held[1].size);
    return wait > allowed || (wait > left && this.held >= READ_SHEDDING_THRESHOLD);
  }

  /** Queues a read at a full window. */
  hold(window: ReadWindow, read: QueuedRead, goesFirst: boolean): void {
    window.queue ??= new WaitQueue();
    window.queue.held[goesFirst ? 0 : 1].add(read);
    this.held++;
    this.full.add(window);
    this.timer ??= setTimeout(() => this.expireQueued(), TIME_LIMIT_CHECK_MS).unref();
  }

  /** Counts a read as in flight and returns its weight. */
  enter(window: ReadWindow): number {
    const weight = Math.round(window.group.weight);
    if (window.weight === 0) this.inUse++;
    window.weight += weight;
    this.weight += weight;
    return weight;
  }

  /** Releases the capacity of completed reads and sends queued ones. */
  leave(reads: readonly { readonly window: ReadWindow; readonly weight: number }[]): void {
    for (const { window, weight } of reads) {
      window.weight -= weight;
      this.weight -= weight;
      if (window.weight === 0) this.inUse--;
    }
    if (this.full.size === 0) return;
    const now = this.now();
    for (const window of new Set(reads.map(({ window }) => window))) this.drain(window, now);
  }

  private hasCapacity({ weight }: ReadWindow): boolean {
    return this.weight < READS_WEIGHT_MAX || weight * this.inUse < READS_WEIGHT_MAX;
  }

  private drain(window: ReadWindow, now: number): void {
    const { queue } = window;
    if (queue === undefined) return;
    for (const held of queue.held) {
      for (const read of held) {
        if (!this.hasCapacity(window) || this.rejections.isExhausted) return;
        held.delete(read);
        this.held--;
        if (this.expire(read, now)) continue;
        queue.drainRate.moved();
        read.go(now);
      }
    }
    window.queue = undefined;
    this.full.delete(window);
  }

  private expire(read: QueuedRead, now: number): boolean {
    if (!read.expire(now)) return false;
    this.rejections.spend();
    return true;
  }

  private expireQueued(): void {
    const now = this.now();
    for (const window of this.full) {
      for (const held of window.queue?.held ?? []) {
        for (const read of held) {
          if (this.rejections.isExhausted) break;
          if (this.expire(read, now) && held.delete(read)) this.held--;
        }
      }
      this.drain(window, now);
    }
    if (this.full.size > 0) this.timer?.refresh();
    else this.timer = undefined;
  }
}
