/** Triggers TTL expiry and due alarms, in the background and on reads. */

import { Reader, readVarint } from "../../../base/codec/reader.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { onClockJump } from "../../../base/flow/clock-jumps.ts";
import { Slice, scheduler, UNBLOCKED_SLICE_MS } from "../../../base/flow/scheduler.ts";
import type { ExpiryLimits, NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { CacheEvictor, KeyCache } from "../../cache/key-cache.ts";
import { type Expiry, expiryAfterQuery } from "../../module/expiry.ts";
import type { HostedShard } from "../../protocol/hosted-shard.ts";
import { blocksKey } from "../../protocol/restore-scope.ts";
import type { ShardClock } from "../shard-clock.ts";
import type { BulkOperations } from "../write/bulk-operations.ts";
import type { KeyQueues } from "../write/key-queues.ts";

/** Shortest interval between checks for expired values. */
const EXPIRY_POLL_MS_MIN = 100;
/** Longest interval between checks for expired values. */
const EXPIRY_POLL_MS_MAX = 1_000;
/** Keys whose alarms fire before yielding to other work. */
export const ALARM_KEYS_PER_TURN = 1_000;
/** Size of an expiry batch relative to the TTLs and alarms added during the previous one. */
const EXPIRY_CATCH_UP_FACTOR = 2;
/** Keys per expiry batch. The hook backlog has this much headroom when it pauses expiry. */
export const EXPIRY_BATCH_KEYS_MAX = 20_000;
/** Value bytes per expiry batch. The hook backlog has this much headroom when it pauses expiry. */
export const EXPIRY_BATCH_BYTES_MAX: number = 64 * 1024 * 1024;

const HEAD_BYTES = 16;
const DEFAULTS: ExpiryLimits = [0, 0];
/** Alarms that a restore blocks stay due and would fill an ordinary batch. This one reaches past them. */
const PAST_BLOCKED: ExpiryLimits = [1_000_000, 2 ** 31 - 1];
/** Keys that expire or fire per such batch, whose own limits no longer bound them. */
const PAST_BLOCKED_KEYS_MAX = 1_000;
/** The rate at which scans may pass over blocked alarms. */
const BLOCKED_KEYS_PER_MS = 50;
/** The pause after such a scan, relative to its duration, which includes reading evicted values. */
const BLOCKED_PAUSE_FACTOR = 10;

/** The due alarms of a batch. */
export interface AlarmCounts {
  fired: number;
  blocked: number;
}

/** The first `count` of the encoded sections, each of which is a kind and its content. */
function firstSections(sections: Uint8Array, count: number): Uint8Array {
  const reader = new Reader(sections);
  for (let left = count; left > 0 && reader.at < sections.length; left--) {
    readVarint(reader);
    const length = readVarint(reader);
    reader.at += length;
  }
  return sections.subarray(0, reader.at);
}

/** Whether the node or replica is closing and the runtime has not been notified yet. */
function isOver(error: unknown): boolean {
  return error instanceof RaftKVError && ["CLOSED", "NOT_FOUND"].includes(error.code);
}

/** The dependencies of `ExpiryScanner`. */
export interface ExpiryScannerContext {
  readonly engine: Pick<NativeEngine, "collectDue" | "timeOfDay">;
  readonly group: number;
  /** The shard's time, in milliseconds since 1970. */
  now(): number;
  /** The bytes that this node has put into the log so far. */
  logged(): number;
  /** Whether the leader hook wants expiry events. */
  hasExpiryHook(): boolean;
  /** Whether more hook events would cause commands to be refused. */
  isHookBehind(): boolean;
  /** Whether a restore holds the alarms. */
  isHeld(): boolean;
  /** Proposes these sections as an entry and calls back once it is applied. */
  write(sections: Uint8Array, onApplied: () => void): void;
  /** Fires the keys' due alarms and calls back once they are applied, or after a delay. */
  fireAlarms(keys: Uint8Array, onApplied: (counts?: AlarmCounts) => void): void;
  failed(error: unknown): void;
}

/**
 * Deletes expired keys and fires alarms. The engine collects a bounded batch, which is replicated
 * before the next one is collected. Expired keys are never readable, so deletion may lag or wait
 * for a backlogged hook.
 *
 * Each batch queues behind application commands, so its size grows with the insert rate. Otherwise
 * deletion would fall behind in a flood. The next due time is read from the engine on election and
 * updated on each commit.
 */
export class ExpiryScanner {
  private readonly context: ExpiryScannerContext;
  /** The earliest known due time, in Unix milliseconds. */
  private next = Number.POSITIVE_INFINITY;
  /** Milliseconds by which the shard's clock led the system clock at the last poll. */
  private ahead = 0;
  private timer: NodeJS.Timeout | undefined;
  /** When it fires, by `performance.now()`. */
  private timerAt = 0;
  private isPolling = false;
  /** Whether the shard has alarms, which need precise timing. */
  private areAlarms = false;
  private isStarted = false;
  /** Whether the last batch had alarms that a restore blocks. */
  private hasMetBlocked = false;
  /** The TTLs and alarms committed since the last poll, and the bytes logged before it. */
  private added = 0;
  private loggedBefore = 0;
  /** Incremented on reset to invalidate pending callbacks. */
  private epoch = 0;
  private unlisten: (() => void) | undefined;

  constructor(context: ExpiryScannerContext) {
    this.context = context;
  }

  /** Registers a committed expiry or alarm time. 0 means that anything may be due. */
  expect(due: number, isAlarm = false): void {
    this.added++;
    const isFirstAlarm = isAlarm && !this.areAlarms;
    this.areAlarms ||= isAlarm;
    if (!this.isStarted || (due >= this.next && !isFirstAlarm)) return;
    this.next = Math.min(due, this.next);
    if (!this.isPolling && (this.areAlarms || this.timer === undefined)) this.wait();
  }

  /** Whether any stored key may be due. */
  mayBeDue(now: number): boolean {
    return this.isPolling || this.next <= now;
  }

  /** Starts scanning when this node becomes leader. */
  start(): void {
    this.isStarted = true;
    this.unlisten ??= onClockJump(() => this.wake());
    this.expect(0);
  }

  /** Polls now if a poll is scheduled. */
  wake(): void {
    if (this.timer !== undefined) this.wait(0, 0);
  }

  /** Restarts after proposals may have been lost. */
  startAgain(): void {
    const { isStarted } = this;
    this.stop();
    if (isStarted) this.start();
  }

  /** Stops scanning when this node steps down. */
  stop(): void {
    this.unlisten?.();
    this.unlisten = undefined;
    clearTimeout(this.timer);
    this.timer = undefined;
    this.next = Number.POSITIVE_INFINITY;
    this.isStarted = false;
    this.isPolling = false;
    this.epoch++;
  }

  /** Schedules the next poll. The delay is capped because the clock may jump forward. */
  private wait(least: number = EXPIRY_POLL_MS_MIN, most: number = EXPIRY_POLL_MS_MAX): void {
    const left = this.next - this.context.engine.timeOfDay() - this.ahead;
    const time = Math.min(Math.max(left, least), most);
    const at = performance.now() + time;
    if (this.timer !== undefined && this.timerAt <= at) return;
    clearTimeout(this.timer);
    this.timerAt = at;
    this.timer = setTimeout(() => {
      this.timer = undefined;
      void this.poll();
    }, time).unref();
  }

  /** Blocked alarms hide the next due time, so scans repeat, paced by their cost. */
  private rest(blocked: number, scanMs: number): void {
    // The duration may be that of a stall, which must not be multiplied.
    const byDuration = Math.min(scanMs * BLOCKED_PAUSE_FACTOR, EXPIRY_POLL_MS_MAX);
    const time = Math.max(EXPIRY_POLL_MS_MIN, blocked / BLOCKED_KEYS_PER_MS, byDuration);
    this.isPolling = false;
    this.wait(time, time);
  }

  private get adaptiveLimits(): ExpiryLimits {
    const bytes = this.context.logged() - this.loggedBefore;
    return [
      Math.min(EXPIRY_CATCH_UP_FACTOR * this.added, EXPIRY_BATCH_KEYS_MAX),
      Math.min(EXPIRY_CATCH_UP_FACTOR * bytes, EXPIRY_BATCH_BYTES_MAX),
    ];
  }

  private async poll(portion: ExpiryLimits = DEFAULTS): Promise<void> {
    const { epoch, context } = this;
    const { engine, group } = context;
    try {
      const now = context.now();
      this.ahead = Math.max(0, now - engine.timeOfDay());
      if (now < this.next || context.isHookBehind()) {
        this.wait();
        return;
      }
      this.isPolling = true;
      this.next = Number.POSITIVE_INFINITY;
      [this.added, this.loggedBefore] = [0, context.logged()];
      const [isWide, hasHook, since] = [
        this.hasMetBlocked,
        context.hasExpiryHook(),
        performance.now(),
      ];
      const found = await engine.collectDue(group, now, hasHook, isWide ? PAST_BLOCKED : portion);
      if (epoch !== this.epoch) return;
      const scanMs = performance.now() - since;
      this.hasMetBlocked = false;
      const end = HEAD_BYTES + found.readUInt32LE(12);
      const hasExpired = found.readUInt32LE(0) > 0;
      const hasHeldAlarms = found.length > end && context.isHeld();
      const hasDueAlarms = found.length > end && !hasHeldAlarms;
      if (hasExpired || hasDueAlarms) {
        let left = Number(hasExpired) + Number(hasDueAlarms);
        let alarms: AlarmCounts = { fired: 0, blocked: 0 };
        const onApplied = (counts = alarms) => {
          alarms = counts;
          if (epoch !== this.epoch || --left > 0) return;
          // There may be more.
          this.next = 0;
          this.hasMetBlocked = alarms.blocked > 0;
          const isFull = Math.max(alarms.fired, found.readUInt32LE(0)) >= PAST_BLOCKED_KEYS_MAX;
          if (isWide && this.hasMetBlocked && !isFull) this.rest(alarms.blocked, scanMs);
          else void this.poll(this.adaptiveLimits);
        };
        this.areAlarms ||= hasDueAlarms;
        const expired = found.subarray(HEAD_BYTES, end);
        const sectionsMax = PAST_BLOCKED_KEYS_MAX * (hasHook ? 2 : 1);
        if (hasExpired)
          context.write(isWide ? firstSections(expired, sectionsMax) : expired, () => onApplied());
        if (hasDueAlarms) context.fireAlarms(found.subarray(end), onApplied);
        return;
      }
      this.isPolling = false;
      const next = hasHeldAlarms ? 0 : found.readDoubleLE(4) || Number.POSITIVE_INFINITY;
      this.next = Math.min(this.next, next);
      // The engine tracks the next expiry only to within a few seconds.
      const isCoarse = this.next <= now && !this.areAlarms;
      const least = isCoarse || hasHeldAlarms ? EXPIRY_POLL_MS_MAX : EXPIRY_POLL_MS_MIN;
      if (this.next < Number.POSITIVE_INFINITY) this.wait(least);
    } catch (error) {
      if (epoch !== this.epoch || isOver(error)) return;
      context.failed(error);
      this.isPolling = false;
      this.next = 0;
      this.wait(EXPIRY_POLL_MS_MAX);
    }
  }
}

/** The dependencies of `AlarmDispatcher` and `QueryExpiry`. */
export interface DueKeysContext {
  readonly shard: Pick<HostedShard, "owns" | "blocked">;
  readonly queues: KeyQueues;
  readonly keys: KeyCache;
  readonly heap: CacheEvictor;
  readonly bulk: BulkOperations;
  readonly clock: ShardClock;
  /** Proposes the pending batches. */
  flush(): void;
}

/** A batch of alarms that is being fired. A blocked key is `null`. */
interface DueAlarms extends AlarmCounts {
  readonly keys: Iterator<CachedKey | null, void>;
}

/** Fires the alarms found by a scan in time slices, since very many can be due at once. */
export class AlarmDispatcher {
  private readonly context: DueKeysContext;
  private due: DueAlarms | null = null;

  constructor(context: DueKeysContext) {
    this.context = context;
  }

  /** Starts on a list of encoded keys. Calls back once all are applied, or after a delay. */
  begin(found: Uint8Array, onApplied: (counts: AlarmCounts) => void): void {
    const { shard, keys } = this.context;
    const isBlocked = (key: unknown) =>
      shard.blocked !== undefined && blocksKey(shard.blocked, key);
    const due = { keys: keys.ofEncoded(found, isBlocked), fired: 0, blocked: 0 };
    this.due = due;
    this.start(due, () => onApplied(due));
  }

  /** Drops the remaining keys. */
  clear(): void {
    this.due = null;
  }

  private start(due: DueAlarms, onApplied: () => void): void {
    const resume = (slice: Slice) => this.fire(due, onApplied, slice);
    if (resume(new Slice(UNBLOCKED_SLICE_MS))) scheduler.schedule("commands", { resume }, "alarms");
  }

  /** Fires alarms until the slice is over. Returns whether it needs another slice. */
  private fire(due: DueAlarms, onApplied: () => void, slice: Slice): boolean {
    const { queues, heap, bulk, clock, flush } = this.context;
    if (this.due !== due) return false;
    if (bulk.isBlocking) {
      bulk.hold(() => this.start(due, onApplied));
      return false;
    }
    clock.tick();
    let isDone = false;
    for (let seen = 0; seen < ALARM_KEYS_PER_TURN && !isDone && !slice.isOverAfter(seen); seen++) {
      const { value: key } = due.keys.next();
      if (key) queues.catchUp(key);
      if (key !== undefined) due[key ? "fired" : "blocked"]++;
      const firedMax = due.blocked > 0 ? PAST_BLOCKED_KEYS_MAX : EXPIRY_BATCH_KEYS_MAX;
      isDone = key === undefined || due.fired >= firedMax;
      if (queues.isFull) flush();
    }
    flush();
    heap.trim();
    // Nothing may be in flight yet if the values are still loading.
    if (isDone && !queues.onceApplied(onApplied)) setTimeout(onApplied, EXPIRY_POLL_MS_MIN).unref();
    return !isDone;
  }
}

/** Logs the TTL changes that queries cause: expiry on read, and extension of a sliding TTL. */
export class QueryExpiry {
  private readonly context: DueKeysContext;

  constructor(context: DueKeysContext) {
    this.context = context;
  }

  /** Logs the expiry of a value that a query found expired. Returns whether it is committed. */
  expire(key: CachedKey): boolean {
    const { queues, bulk, clock } = this.context;
    // The batch in flight may be that expiry.
    if (!key.isReady) return false;
    clock.now();
    if (bulk.isBlocking && !bulk.isBehindOthers) {
      this.onceFree(key, (known) => queues.catchUp(known));
      return false;
    }
    queues.expire(key);
    return key.isReady;
  }

  /** Extends a sliding TTL after a query. Returns whether the expiry time changed. */
  extendTtl(key: CachedKey, expiry: Expiry, now: number): boolean {
    const { queues, bulk } = this.context;
    const [wasUsed, ends] = [key.ttlExtension !== null, expiryAfterQuery(expiry, key.ends, now)];
    if (ends === key.ends) return false;
    key.ttlExtension = { endsBefore: key.ends, ends };
    if (!bulk.isBlocking) queues.extendTtl(key);
    else if (!wasUsed) this.prolongLater(key);
    return true;
  }

  private prolongLater(key: CachedKey): void {
    this.onceFree(key, (known) => {
      known.ttlExtension ??= key.ttlExtension;
      this.context.queues.extendTtl(known);
    });
  }

  /** Runs `work` after bulk operations finish. The key may be evicted in the meantime. */
  private onceFree(key: CachedKey, work: (known: CachedKey) => void): void {
    const { bulk, shard, keys } = this.context;
    bulk.hold(() => shard.owns(key.hash) && work(keys.known(key)));
  }
}
