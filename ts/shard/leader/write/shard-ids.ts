/** The leader's part in storing idempotency keys. The counterpart is `crates/state/src/ids/`. */

import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { Refusal, Result } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { IdempotencyKey } from "../../commands/idempotency.ts";
import { type Sender, sessionIn } from "../../commands/senders.ts";
import { type EntryWriter, type NewId, RUN_AGAIN } from "../../format/entry.ts";
import type { CommandId } from "../../protocol/command-id.ts";

/** The memory of an id besides its key and reply. */
const ID_OVERHEAD_BYTES = 24;

/** The interval at which a shard logs its ID clock while ids wait to expire. */
export const ID_TICK_MS = 10_000;
/** The largest step of the ID clock, which bounds the harm of a deposed leader's late entry. */
const CLOCK_STEP_MS_MAX = 2 * ID_TICK_MS;
/** The interval between the entries that free the ids of a range that was given away. */
const TRIM_MS = 5;
/** They end after this many in a row have freed nothing. */
const TRIM_MISSES_MAX = 100;
/** In a shard with less than both this share of the budget and these bytes, ordinary entries do. */
const TRIM_SHARE_MIN = 0.25;
const TRIM_BYTES_MIN: number = 96 * 2 ** 20;

/** The size of a session in the result of `excessIdSessions`. */
const SESSION_BYTES = 16;
/** An acknowledgement that covers all requests, and so evicts a whole session. */
const ALL: number = 2 ** 53 - 1;

/** The node's budget for idempotency keys. */
export interface IdAdmission {
  readonly bytesMax: number;
  /** Returns a refusal if a replica of this group has no room for a new id. */
  refusal(group: number): Refusal | null;
  /** Counts an id that is about to be logged. */
  spend(group: number, bytes: number): void;
}

/** The dependencies of `ShardIds`. */
export interface ShardIdsContext {
  readonly engine: Pick<NativeEngine, "findId" | "excessIdSessions" | "shardInfo" | "isEnding">;
  readonly group: number;
  readonly budget: IdAdmission;
  /** Runs work outside an engine event. Never throws. */
  resume(work: () => void): void;
  /** Adds a section to the next entry. */
  send(write: (writer: EntryWriter) => void): void;
}

/**
 * Looks up a shard's idempotency keys, admits new ones while there is room, and ages them.
 *
 * Ids expire by the shard's *ID clock*. A leader continues it from the replicated reading with its
 * monotonic clock, so it never runs faster than real time, whatever the wall clocks do.
 */
export class ShardIds {
  private readonly context: ShardIdsContext;
  private clock = 1;
  /** When the clock was last read, by `performance.now()`. */
  private readAt = 0;
  private timer: NodeJS.Timeout | undefined;
  private trimTimer: NodeJS.Timeout | undefined;
  private isStarted = false;

  constructor(context: ShardIdsContext) {
    this.context = context;
  }

  /** Continues the ID clock when this node becomes leader. */
  start(): void {
    const info = this.context.engine.shardInfo(this.context.group);
    this.clock = info?.idClock || 1;
    this.readAt = performance.now();
    this.isStarted = true;
    if (info?.needsIdClock) this.scheduleTick();
    // An earlier leader may not have finished.
    if (info?.needsIdClock) this.trim();
  }

  stop(): void {
    clearTimeout(this.timer);
    clearTimeout(this.trimTimer);
    this.timer = undefined;
    this.isStarted = false;
  }

  /**
   * Returns the stored result, a refusal if the id is new and there is no room, or `RUN_AGAIN` if
   * the command must run.
   */
  find(key: Uint8Array, id: IdempotencyKey): Result | typeof RUN_AGAIN {
    const { engine, group, budget } = this.context;
    const reply = engine.findId(group, key, id.name);
    const answer = reply === null ? budget.refusal(group) : id.resultIn(reply);
    id.isNew = reply === null && answer === null;
    return id.isNew ? RUN_AGAIN : answer;
  }

  /** Counts a transaction's new id, which is an ordinary key, or returns the refusal for it. */
  admitTransaction(bytes: number): Refusal | null {
    const { group, budget } = this.context;
    const refusal = budget.refusal(group);
    if (refusal === null) budget.spend(group, bytes);
    return refusal;
  }

  /** Adds the ids of a key's batch after its mutations, with which they are accepted or refused. */
  write(writer: EntryWriter, key: CachedKey): void {
    const ids: NewId[] = [];
    for (const { id, result } of key.batch) {
      const record = id?.record(result) ?? null;
      if (record !== null) ids.push(record);
    }
    if (ids.length === 0) return;
    const { group, budget } = this.context;
    const start = writer.length;
    writer.addIds(this.readClock(), ids);
    key.sections++;
    const overhead = ids.length * (ID_OVERHEAD_BYTES + key.encoded.length);
    budget.spend(group, writer.length - start + overhead);
    this.scheduleTick();
  }

  /** Adds the ids of a restore, whatever the budget. */
  writeRestored(writer: EntryWriter, ids: readonly CommandId[]): void {
    writer.addRestoredIds(this.readClock(), ids);
    this.scheduleTick();
  }

  /** Lets the stored ids expire at the usual age, even if no others follow. */
  retire(): void {
    this.context.send((writer) => writer.addIdRetirement(this.readClock()));
    this.scheduleTick();
  }

  /** Prepares to send a range. Ids that 0.4.0 stored in sessions move in one message, so the excess is evicted. */
  beforeSending(senders: Sender[]): void {
    const { engine, group } = this.context;
    this.trim();
    // While the clock is needed, they may be younger than ten minutes.
    if (engine.shardInfo(group)?.needsIdClock) return;
    const excess = engine.excessIdSessions(group);
    for (let at = 0; excess !== null && at < excess.length; at += SESSION_BYTES)
      sessionIn(senders, excess.readDoubleLE(at), excess.readDoubleLE(at + 8)).acknowledged = ALL;
  }

  /** Prepares to open a range. Its ids must not be charged for time before their arrival. */
  beforeReceiving(): void {
    this.readAt = performance.now();
    this.scheduleTick();
  }

  /**
   * Frees the ids that a split gave away. Each entry frees one segment, and a full shard may log
   * none by itself. Waits for a running transfer, and ends once the usage stops falling.
   */
  private trim(lowest = Infinity, misses = 0): void {
    const { engine, group, budget, resume, send } = this.context;
    const bytesMin = Math.min(budget.bytesMax * TRIM_SHARE_MIN, TRIM_BYTES_MIN);
    const step = () => {
      const info = engine.shardInfo(group);
      if (!info || info.idBytes < bytesMin) return;
      if (info.status !== "serving") return this.trim();
      send((writer) => writer.addIds(this.readClock(), []));
      if (info.idBytes < lowest) this.trim(info.idBytes);
      else if (misses < TRIM_MISSES_MAX) this.trim(lowest, misses + 1);
    };
    clearTimeout(this.trimTimer);
    if (!this.isStarted) return;
    this.trimTimer = setTimeout(() => engine.isEnding || resume(step), TRIM_MS).unref();
  }

  private readClock(): number {
    const now = performance.now();
    this.clock += Math.min(now - this.readAt, CLOCK_STEP_MS_MAX);
    this.readAt = now;
    return Math.floor(this.clock);
  }

  private scheduleTick(): void {
    if (!this.isStarted) return;
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      if (!this.context.engine.isEnding) this.context.resume(() => this.tick());
    }, ID_TICK_MS).unref();
  }

  /** Logs the clock, for as long as any ids wait for it. */
  private tick(): void {
    const { engine, group, send } = this.context;
    const info = engine.shardInfo(group);
    if (!info?.needsIdClock) return;
    this.scheduleTick();
    // An entry of an earlier Raft term may have been applied after the election.
    this.clock = Math.max(this.clock, info.idClock);
    send((writer) => writer.addIds(this.readClock(), []));
  }
}
