/** At-least-once delivery for `untilDone` leader hooks. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { Backoff } from "../../../base/flow/backoff.ts";
import { Batcher } from "../../../base/flow/batcher.ts";
import { Budget } from "../../../base/flow/budget.ts";
import { HOOK_SLICE_MS, scheduler } from "../../../base/flow/scheduler.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { ShardObserver } from "../../module/observer.ts";
import {
  type DeliveryProgress,
  type HookEvent,
  HookEventPage,
  type HookEventSource,
} from "./pending-events.ts";

/** Concurrent calls of an `untilDone` hook. */
const HOOK_CALLS_IN_FLIGHT_MAX = 64;
/** Pending events of an `untilDone` hook that are read from the log at a time. */
export const HOOK_EVENTS_READ_MAX = 1_000;
/** Pending events of an `untilDone` hook above which commands are rejected. */
export const HOOK_BACKLOG_MAX = 50_000;
/** Bytes of pending hook events (arguments, results and values) read at a time. */
const HOOK_EVENTS_READ_BYTES_MAX: number = 8 * 1024 * 1024;
/** Bytes of pending hook events above which commands are rejected. */
export const HOOK_BACKLOG_BYTES_MAX: number = 256 * 1024 * 1024;
/** Hook calls per event-loop turn in addition to those for newly committed events. */
const HOOK_CATCH_UP_CALLS_MAX = 128;

export const HOOK_BACKOFF: Backoff = new Backoff(100, 60_000);

const READ_BYTES: number = 256 * 1024;

/** The dependencies of `HookRetryQueue`. */
export interface HookRetryQueueContext extends HookEventSource {
  readonly mark: DeliveryProgress;
  observer(): ShardObserver | null;
}

interface QueuedEvent {
  readonly index: number;
  /** The event's position in read order. */
  readonly place: number;
  /** Its share of the bytes of the page that it came from. */
  readonly bytes: number;
  /** The decoded event, or `null` if it must be reread from the engine. */
  call: HookEvent | null;
  isDone: boolean;
  failures: number;
  /** The next event on the same key. */
  next: QueuedEvent | null;
}

/** Whether an event that follows `last` on its key is worth keeping in memory. */
function shouldPreload(last: QueuedEvent | undefined): boolean {
  return last === undefined || (last.call !== null && last.failures === 0);
}

/** An event, and those after it on its key that are in memory. */
function loadedFrom(first: QueuedEvent): QueuedEvent[] {
  const events: QueuedEvent[] = [];
  for (let each: QueuedEvent | null = first; each?.call; each = each.next) events.push(each);
  return events;
}

/**
 * Calls a hook until it succeeds, in log order per key and with backoff. Pending events are
 * replicated state. Only a window of them is held in memory, excluding keys whose calls are
 * failing. After a failover, the new leader repeats the events not yet marked as delivered.
 */
export class HookRetryQueue {
  private readonly context: HookRetryQueueContext;
  /** The events read after the delivery mark, in log order. */
  private all: QueuedEvent[] = [];
  /** The number of events dropped before `all`, and the length of its delivered prefix. */
  private noted = 0;
  private done = 0;
  /** The tail of each key's list of pending events. Only the head is running or scheduled. */
  private readonly byKey = new Map<KeyIdentity, QueuedEvent>();
  /** A two-stack queue of runnable events, because `shift` is linear on long arrays. */
  private due: QueuedEvent[] = [];
  private ready: QueuedEvent[] = [];
  /** The number of pending events read so far, and how many of them are running or failing. */
  private open = 0;
  private running = 0;
  private failing = 0;
  /** The number and size of the events in memory. */
  private held = 0;
  private heldBytes = 0;
  /** The number of committed events not yet read. */
  private unread = 0;
  /** Bytes retained by the engine, including delivered events that follow a pending one. */
  private retainedBytes = 0;
  /** Whether the counts must be refreshed from the engine. */
  private isBehind = false;
  /** The size of the shard's hash range at the last refresh. */
  private hashes: number | undefined;
  /** Reads the events of one entry together. */
  private readonly batcher = new Batcher(() => this.advance());
  /** Time for reading new events, and for rereading released ones. Neither delays the other. */
  private readonly readTime = new Budget(HOOK_SLICE_MS);
  private readonly rereadTime = new Budget(HOOK_SLICE_MS);
  /** The calls left for this turn. Never fewer than are committed, or the hook would lag. */
  private allowed = HOOK_CATCH_UP_CALLS_MAX;
  private turn: Promise<void> | undefined;
  /** Running calls by key, unless the observer tracks them. They outlive a reset to keep order. */
  private readonly calls = new Map<KeyIdentity, Promise<unknown>>();
  /** Incremented on reset to invalidate pending callbacks. */
  private epoch = 0;

  constructor(context: HookRetryQueueContext) {
    this.context = context;
  }

  /** The number of pending events known to this queue. */
  get waiting(): number {
    return this.open + this.unread;
  }

  /** The number of pending events in the engine, even if no hook is registered. */
  get storedCount(): number {
    const { engine, group, mark } = this.context;
    return new HookEventPage(engine.pendingHookEvents(group, mark.deliveredUpTo, 0, 0, false))
      .count;
  }

  /** The refusal for new commands if the backlog is full. */
  get refusal(): Refusal | null {
    if (!this.fills(1)) return null;
    const message =
      `${this.waiting} calls of the keyspace's hook are pending (${this.retainedBytes} bytes), so its backlog is full. ` +
      (this.context.observer()?.isHeld
        ? "The hook waits for a restore: see `npx raft-kv status`"
        : 'Check the "warning" events for hook failures, and retry once the hook catches up');
    return new Refusal("COMMAND_FAILED", message);
  }

  /** Whether expiries and alarms must pause, leaving the backlog's other half to commands. */
  get blocksExpiry(): boolean {
    const observer = this.context.observer();
    return (observer?.expired ?? observer?.alarmFired) !== undefined && this.fills(0.5);
  }

  /** Whether the backlog has reached this fraction of its limit. */
  fills(share: number): boolean {
    const [most, bytesMax] = [share * HOOK_BACKLOG_MAX, share * HOOK_BACKLOG_BYTES_MAX];
    // Recheck: events may have been counted twice, or delivered in the meantime.
    if (this.waiting >= most ? this.isBehind : this.retainedBytes >= bytesMax) this.readPage(0, 0);
    return this.waiting >= most || this.retainedBytes >= bytesMax;
  }

  /** Announces newly committed events. */
  announce(count: number): void {
    this.unread += count;
    this.allowed += count;
    this.awaitTurn();
    this.isBehind = true;
    this.batcher.add();
  }

  /** Restarts after the pending events or the hook have changed. */
  begin(): void {
    this.stop();
    this.announce(0);
  }

  /** Stops delivery and resets the queue. */
  stop(): void {
    this.epoch++;
    [this.all, this.due, this.ready] = [[], [], []];
    this.byKey.clear();
    [this.noted, this.done, this.open, this.running, this.failing] = [0, 0, 0, 0, 0];
    [this.held, this.heldBytes, this.unread, this.retainedBytes] = [0, 0, 0, 0];
    this.isBehind = false;
    this.hashes = undefined;
  }

  private advance(): void {
    if (this.isBehind && !this.mayRead) this.readPage(0, 0);
    while ((this.isBehind || this.unread > 0) && this.mayRead) if (!this.read()) return;
    if (this.context.observer()?.isHeld) return;
    while (
      this.running < HOOK_CALLS_IN_FLIGHT_MAX &&
      this.allowed > 0 &&
      this.prepare(this.next())
    ) {
      this.allowed--;
      this.awaitTurn();
      void this.run(this.due.pop() as QueuedEvent);
    }
    this.advanceMark();
  }

  private next(): QueuedEvent | undefined {
    if (this.due.length === 0) [this.due, this.ready] = [this.ready.reverse(), this.due];
    return this.due.at(-1);
  }

  /** Resets the budgets at the end of the turn and resumes deferred work. */
  private awaitTurn(): void {
    this.turn ??= scheduler.turnEnd().then(() => {
      const lackedTime = this.readTime.isExhausted || this.rereadTime.isExhausted;
      const mustResume = lackedTime || this.allowed === 0;
      this.readTime.reset();
      this.rereadTime.reset();
      this.turn = undefined;
      this.allowed = Math.max(lackedTime ? this.allowed : 0, HOOK_CATCH_UP_CALLS_MAX);
      if (!mustResume) return;
      this.awaitTurn();
      this.advance();
    });
  }

  private get mayRead(): boolean {
    const hasCapacity = this.held + this.failing < HOOK_EVENTS_READ_MAX;
    return hasCapacity && this.heldBytes < HOOK_EVENTS_READ_BYTES_MAX && !this.readTime.isExhausted;
  }

  /** Reads events starting at position `from`. Returns `null` if the queue had to restart. */
  private readPage(from: number, bytes: number): HookEventPage | null {
    const { engine, group, mark } = this.context;
    const page = new HookEventPage(
      engine.pendingHookEvents(group, mark.deliveredUpTo, from, bytes, false),
    );
    this.hashes ??= page.hashes;
    // A new leader, still unknown to this runtime, may have advanced the delivery mark.
    const isOvertaken = page.first !== (this.all[0]?.index ?? page.first);
    // That shifts the remaining positions, as does a range transfer.
    if (isOvertaken || page.hashes !== this.hashes) {
      this.begin();
      return null;
    }
    this.isBehind = false;
    this.unread = Math.max(0, page.count - this.all.length);
    this.retainedBytes = page.retainedBytes;
    return page;
  }

  /** Charges read time. Large values are slow: each event copies and decodes two images. */
  private spend(budget: Budget, startedAt: number): void {
    this.awaitTurn();
    budget.spend(performance.now() - startedAt);
  }

  private read(): boolean {
    const startedAt = performance.now();
    const page = this.readPage(this.all.length, READ_BYTES);
    if (page === null) return false;
    const calls = [...page.calls((key) => shouldPreload(this.byKey.get(keyIdentity(key))))];
    this.spend(this.readTime, startedAt);
    this.context.expose(calls.at(-1)?.index ?? 0);
    const bytes = Math.ceil(page.length / calls.length);
    this.unread -= calls.length;
    this.open += calls.length;
    for (const call of calls) {
      const place = this.noted + this.all.length;
      const { index } = call;
      const event = { index, place, bytes, call: null, isDone: false, failures: 0, next: null };
      this.all.push(event);
      const identity = keyIdentity(call.key as Key);
      const last = this.byKey.get(identity);
      this.byKey.set(identity, event);
      if (shouldPreload(last)) this.hold(event, call);
      if (last === undefined) this.ready.push(event);
      else last.next = event;
    }
    return true;
  }

  /** Loads the event if necessary. Returns whether it can be delivered now. */
  private prepare(event: QueuedEvent | undefined): boolean {
    if (event === undefined || event.call !== null) return event !== undefined;
    const isFull = this.running > 0 && this.heldBytes > 2 * HOOK_EVENTS_READ_BYTES_MAX;
    if (isFull || this.rereadTime.isExhausted) return false;
    const startedAt = performance.now();
    const page = this.readPage(event.place - this.noted, 1);
    const [call] = page?.calls() ?? [];
    this.spend(this.rereadTime, startedAt);
    if (call !== undefined) this.hold(event, call);
    return call !== undefined;
  }

  private hold(event: QueuedEvent, call: HookEvent): void {
    event.call = call;
    this.held++;
    this.heldBytes += event.bytes;
  }

  private release(event: QueuedEvent): void {
    event.call = null;
    this.held--;
    this.heldBytes -= event.bytes;
  }

  private async run(event: QueuedEvent): Promise<void> {
    const { epoch } = this;
    const call = event.call as HookEvent;
    const identity = keyIdentity(call.key as Key);
    this.running++;
    const calls = this.context.observer()?.hookCallsInFlight ?? this.calls;
    do await calls.get(identity)?.catch(() => undefined);
    while (calls.has(identity) && epoch === this.epoch);
    if (epoch !== this.epoch) return;
    const observer = this.context.observer();
    // The events stay pending until such a hook is registered again.
    if (observer?.effect === undefined) return this.stop();
    const { effects } = observer;
    const events = effects === undefined ? [event] : loadedFrom(event);
    const calling = (async () =>
      effects ? effects(events.map((it) => it.call as HookEvent)) : observer.effect?.(call))();
    calls.set(identity, calling);
    try {
      await calling;
    } catch (error) {
      observer.hookFailed(error);
      if (epoch === this.epoch) this.repeat(event);
      return;
    } finally {
      if (calls.get(identity) === calling) calls.delete(identity);
    }
    if (epoch !== this.epoch) return;
    this.running--;
    this.open -= events.length;
    if (event.failures > 0) this.failing--;
    for (const each of events) {
      this.release(each);
      each.isDone = true;
    }
    const { next } = events.at(-1) as QueuedEvent;
    if (next === null) this.byKey.delete(identity);
    else this.ready.push(next);
    this.advance();
  }

  /** Schedules a retry and unloads the key's events so that other keys can proceed. */
  private repeat(event: QueuedEvent): void {
    const { epoch } = this;
    this.running--;
    if (event.failures === 0) this.failing++;
    for (let each: QueuedEvent | null = event; each?.call; each = each.next) this.release(each);
    const pause = HOOK_BACKOFF.delayMs(event.failures++);
    setTimeout(() => {
      if (epoch !== this.epoch) return;
      this.ready.push(event);
      this.advance();
    }, pause).unref();
    this.advance();
  }

  /** Advances the delivery mark to the last fully delivered entry. */
  private advanceMark(): void {
    const { all } = this;
    while (all[this.done]?.isDone) this.done++;
    const next = all[this.done];
    // The last entry may have unread events.
    if (this.done === 0 || (next === undefined && this.unread > 0)) return;
    const upTo = next === undefined ? (all.at(-1) as QueuedEvent).index : next.index - 1;
    if ((all[0] as QueuedEvent).index > upTo) return;
    let count = this.done;
    while ((all[count - 1] as QueuedEvent).index > upTo) count--;
    all.splice(0, count);
    this.noted += count;
    this.done -= count;
    this.context.mark.markDelivered(upTo);
  }
}
