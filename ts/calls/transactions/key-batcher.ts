/** Collects the transactions of one node that meet on a key into batches. */
import { scheduler } from "../../base/flow/scheduler.ts";
import { TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { Ticket } from "./call-order.ts";
import { bytesOf, type PlannedKey } from "./plan.ts";
import { TimeLimit } from "./time-limit.ts";

/**
 * A batch without a reply for this long may be stuck on a shard that the next does not need. One that
 * is merely slow must be waited for, or ever smaller batches would make each other slower.
 */
const STUCK_MS = 1_000;
/** The size of arguments and drafts at which a batch is full. */
export const BATCH_BYTES_MAX: number = 512 * 1024;

/** Who waits. Only transactions of the same `batchClass` meet, and most have the empty one. */
interface Owner {
  readonly limit: TimeLimit;
  readonly ticket?: Ticket | undefined;
  readonly batchClass: string;
}

export type Slot = number | string;

/** A transaction that waits for a batch. */
export interface Batched {
  readonly keys: readonly PlannedKey[];
  readonly history: Owner;
  /** Whether its caller has stopped waiting. */
  readonly isWithdrawn: boolean;
  /** The size limit of a batch that starts with it. */
  readonly batchMax: number;
}

/** A batch in flight, and the transactions that wait for it. */
interface WaitQueue<T> {
  readonly number: number;
  readonly slots: Slot[];
  readonly limit: TimeLimit;
  readonly waiting: T[];
  timer: NodeJS.Timeout | undefined;
}

/**
 * While a key has work in flight, later transactions on it wait, and then form the next batch,
 * oldest first. A transaction on idle keys waits for nothing. This only saves work: batches that
 * do overlap queue at the leaders.
 */
export class KeyBatcher<T extends Batched> {
  private readonly run: (batch: T[], limit: TimeLimit) => Promise<readonly T[]>;
  private readonly queues = new Map<Slot, WaitQueue<T>>();
  private opened = 0;

  /** `run` never rejects. It resolves to the transactions that it had no time for. */
  constructor(run: (batch: T[], limit: TimeLimit) => Promise<readonly T[]>) {
    this.run = run;
  }

  isBusy(keys: readonly PlannedKey[], batchClass = ""): boolean {
    return keys.some((key) => this.queues.has(slotOf(key, batchClass)));
  }

  /** Adds a transaction to the next batch on its keys. On idle keys, that starts soon. */
  add(member: T): void {
    const busy = this.join(member);
    const queue = busy ?? this.open(member.keys, member.history);
    this.follow(queue, [member]);
    // Losers arrive together, and would wait for a whole batch behind the first of them.
    if (busy === undefined) scheduler.atTurnEnd(() => this.advance(queue));
  }

  /** Marks idle keys as busy until `work` has settled. */
  async occupy<Result>(
    keys: readonly PlannedKey[],
    owner: Owner,
    work: Promise<Result>,
  ): Promise<Result> {
    const queue = this.open(keys, owner);
    try {
      return await work;
    } finally {
      this.finish(queue, 1, []);
    }
  }

  /**
   * Merges the keys' queues into the oldest, so that nobody waits longer. Queues that stayed apart
   * would compete for the same keys, with smaller batches each.
   */
  private join({ keys, history: { batchClass } }: T): WaitQueue<T> | undefined {
    const found = new Set(keys.flatMap((key) => this.queues.get(slotOf(key, batchClass)) ?? []));
    const [oldest, ...others] = [...found].sort((a, b) => a.number - b.number);
    if (oldest === undefined) return undefined;
    for (const queue of others) {
      clearTimeout(queue.timer);
      for (const slot of queue.slots.splice(0)) {
        if (this.queues.get(slot) !== queue) continue;
        this.queues.set(slot, oldest);
        oldest.slots.push(slot);
      }
      this.follow(oldest, queue.waiting.splice(0));
    }
    return oldest;
  }

  private open(keys: readonly PlannedKey[], { limit, batchClass }: Owner): WaitQueue<T> {
    const queue = {
      number: this.opened++,
      slots: keys.map((key) => slotOf(key, batchClass)),
      limit,
      waiting: [],
      timer: undefined,
    };
    for (const slot of queue.slots) if (!this.queues.has(slot)) this.queues.set(slot, queue);
    return queue;
  }

  private close(queue: WaitQueue<T>): void {
    clearTimeout(queue.timer);
    for (const slot of queue.slots) if (this.queues.get(slot) === queue) this.queues.delete(slot);
  }

  private follow(queue: WaitQueue<T>, members: readonly T[]): void {
    for (const member of members) queue.waiting.push(member);
    if (members.length > 0) queue.timer ??= setTimeout(() => this.checkProgress(queue), STUCK_MS);
  }

  private checkProgress(queue: WaitQueue<T>): void {
    const leftMs = STUCK_MS - queue.limit.idleMs;
    if (leftMs <= 0) this.advance(queue);
    else queue.timer = setTimeout(() => this.checkProgress(queue), Math.ceil(leftMs));
  }

  /** The callers that were just answered may have further transactions for the next batch. */
  private finish(queue: WaitQueue<T>, count: number, unfinished: readonly T[]): void {
    if (count === 1 && queue.waiting.length + unfinished.length === 0) this.close(queue);
    else scheduler.atTurnEnd(() => this.advance(queue, unfinished));
  }

  private advance(queue: WaitQueue<T>, unfinished: readonly T[] = []): void {
    this.close(queue);
    this.start(inServingOrder([...unfinished, ...queue.waiting.splice(0)]));
  }

  /** Runs as many as fit one transaction's limits. The rest follow them. */
  private start(members: readonly T[]): void {
    const [first] = members;
    if (first === undefined) return;
    let [keys, bytes] = [0, 0];
    const end = members.findIndex((member, at) => {
      keys += member.keys.length;
      bytes += bytesOf(member.keys);
      const isFull = at >= first.batchMax || keys > TRANSACTION_KEYS_MAX || bytes > BATCH_BYTES_MAX;
      return at > 0 && isFull;
    });
    const batch = end < 0 ? [...members] : members.slice(0, end);
    const limit = TimeLimit.shared(batch.map(({ history }) => history.limit));
    const queue = this.open(
      batch.flatMap((member) => member.keys),
      { limit, batchClass: first.history.batchClass },
    );
    this.follow(queue, members.slice(batch.length));
    void this.run(batch, limit).then((unfinished) => this.finish(queue, batch.length, unfinished));
  }
}

/**
 * Those that still wait, oldest first, so that a loser does not wait through the whole queue again.
 * Those about to time out go last: under overload, they would make every batch fail.
 *
 * Nobody precedes a predecessor in the call order. It would be left out of its batch along with all
 * its successors, and a burst would commit a few transactions at a time.
 */
export function inServingOrder<T extends Batched>(members: readonly T[]): T[] {
  const waiting = members.filter(({ isWithdrawn }) => !isWithdrawn);
  const rankOf = ({ history: { ticket, limit } }: T) => (ticket ?? limit).rank;
  waiting.sort((a, b) => rankOf(a) - rankOf(b));
  const [first, last]: [T[], T[]] = [[], []];
  const late = new Set<Ticket>();
  for (const member of waiting) {
    const { ticket, limit } = member.history;
    const followsLate = late.size > 0 && ticket?.predecessors.some((it) => late.has(it));
    const isLate = followsLate || limit.isEnding;
    if (isLate && ticket !== undefined) late.add(ticket);
    (isLate ? last : first).push(member);
  }
  return [...first, ...last];
}

/** Keys that collide merely share a batch. */
export function slotOf({ route, hash }: PlannedKey, batchClass = ""): Slot {
  const slot = (hash ^ route) & 0x3fff_ffff;
  return batchClass === "" ? slot : `${batchClass} ${slot}`;
}
