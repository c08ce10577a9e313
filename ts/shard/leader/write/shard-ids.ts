/** The leader's part in storing idempotency keys. The counterpart is `crates/state/src/ids/`. */

import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { Refusal, Result } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { IdempotencyKey } from "../../commands/idempotency.ts";
import { type Sender, sessionIn } from "../../commands/senders.ts";
import {
  CHAINED_BASE,
  type EntryWriter,
  type NewId,
  type Outcome,
  RUN_AGAIN,
} from "../../format/entry.ts";
import type { CommandId } from "../../protocol/command-id.ts";
import { idsFull } from "../../protocol/refusals.ts";

/** The feature level from which shards store ids in segments and keep them for ten minutes. */
export const ID_SEGMENTS_LEVEL = 4;

/** The memory of an id besides its key and reply. */
const ID_OVERHEAD_BYTES = 24;

/** The interval at which a shard logs its ID clock while ids wait to expire. */
export const ID_TICK_MS = 10_000;
/** The largest step of the ID clock, which bounds the harm of a deposed leader's late entry. */
const CLOCK_STEP_MS_MAX = 2 * ID_TICK_MS;
/** How long the first commands with ids wait for the feature level. */
const LEVEL_WAIT_MS_MAX = 2_000;
/** The interval between the entries that free the ids of a range that was given away. */
const TRIM_MS = 5;
/** They end after this many in a row have freed nothing. */
const TRIM_MISSES_MAX = 100;
/** In a shard with less than both this share of the budget and these bytes, ordinary entries do. */
const TRIM_SHARE_MIN = 0.25;
const TRIM_BYTES_MIN: number = 96 * 2 ** 20;

const SESSIONS_FULL = idsFull("its leader", 4 * 2 ** 20);

const NO_KEY = new Uint8Array(0);
/** The sizes of the header of a `lookupId` reply and of each session to evict. */
const HEAD_BYTES = 24;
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

/** What the node decides about idempotency keys. */
export interface IdSettings {
  readonly budget: IdAdmission;
  readonly features: {
    isSupported(level: number): boolean;
    isEnabled(level: number): boolean;
    require(level: number): Promise<void>;
  };
}

/** The dependencies of `ShardIds`. */
export interface ShardIdsContext {
  readonly engine: Pick<NativeEngine, "findId" | "lookupId" | "shardInfo" | "isEnding">;
  readonly group: number;
  readonly settings: IdSettings;
  /** Runs work outside an engine event. Never throws. */
  resume(work: () => void): void;
  /** Runs the commands queued on a key. */
  resumeKey(key: CachedKey): void;
  /** Adds a section to the next entry. */
  send(write: (writer: EntryWriter) => void): void;
}

/**
 * Looks up a shard's idempotency keys, admits new ones while there is room, and ages them.
 *
 * Ids expire by the shard's *ID clock*. A leader continues it from the replicated reading with its
 * monotonic clock, so it never runs faster than real time, whatever the wall clocks do.
 *
 * While a member runs 0.4.0, ids go into sessions, where the oldest are evicted above a size limit.
 */
export class ShardIds {
  private readonly context: ShardIdsContext;
  /** The keys whose commands wait for the feature level. */
  waiting: CachedKey[] = [];
  private hasLevel = false;
  private isEnabling = false;
  /** Whether the wait for the level is over. Later attempts to enable it hold up nothing. */
  private hasWaited = false;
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
    this.hasLevel ||= (info?.idClock ?? 0) > 0;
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

  private get usesSegments(): boolean {
    this.hasLevel ||= this.context.settings.features.isEnabled(ID_SEGMENTS_LEVEL);
    return this.hasLevel;
  }

  /** Enables the feature level on first use. Meanwhile, makes a key with a new command wait. */
  awaitLevel(key: CachedKey): void {
    if (this.usesSegments || !this.context.settings.features.isSupported(ID_SEGMENTS_LEVEL)) return;
    if (!this.isEnabling) this.enableLevel();
    if (this.hasWaited) return;
    if (key.state === "idle") {
      key.state = "throttled";
      this.waiting.push(key);
    } else key.seal();
  }

  private enableLevel(): void {
    const { engine, settings, resume, resumeKey } = this.context;
    const stopWaiting = () => {
      this.hasWaited = true;
      if (this.waiting.length === 0 || engine.isEnding) return;
      resume(() => {
        for (const key of this.waiting.splice(0)) resumeKey(key);
      });
    };
    const timer = setTimeout(stopWaiting, LEVEL_WAIT_MS_MAX).unref();
    const ended = () => {
      this.isEnabling = false;
      clearTimeout(timer);
      stopWaiting();
    };
    this.isEnabling = true;
    settings.features.require(ID_SEGMENTS_LEVEL).then(ended, ended);
  }

  /**
   * Returns the stored result, a refusal if the id is new and there is no room, or `RUN_AGAIN` if
   * the command must run. `senders` is the next entry's session list.
   */
  find(key: Uint8Array, id: IdempotencyKey, senders: Sender[]): Result | typeof RUN_AGAIN {
    const { engine, group, settings } = this.context;
    id.target = null;
    const reply = engine.findId(group, key, id.name);
    if (reply !== null) return id.resultIn(reply);
    if (!this.usesSegments) {
      id.target = this.chooseSession(key, id.request, senders);
      return id.isNew ? RUN_AGAIN : SESSIONS_FULL;
    }
    const refusal = settings.budget.refusal(group);
    if (refusal === null) id.target = "segments";
    return refusal ?? RUN_AGAIN;
  }

  /** Counts a transaction's new id, which is an ordinary key, or returns the refusal for it. */
  admitTransaction(bytes: number): Refusal | null {
    const { group, settings } = this.context;
    const refusal = settings.budget.refusal(group);
    if (refusal === null) settings.budget.spend(group, bytes);
    return refusal;
  }

  /** The session that stores an id as 0.4.0 does. Older ids make room only while it is a member. */
  private chooseSession(key: Uint8Array, request: number, senders: Sender[]): Sender | null {
    const { engine, group, settings } = this.context;
    const info = engine.lookupId(group, key, request);
    if (info === null) return null;
    if (evictionsIn(info) > 0 && settings.features.isSupported(ID_SEGMENTS_LEVEL)) return null;
    evict(info, senders);
    this.scheduleTick();
    return sessionIn(senders, info.readDoubleLE(0), info.readDoubleLE(8));
  }

  /** Adds the ids of a key's batch after its mutations, with which they are accepted or refused. */
  write(writer: EntryWriter, key: CachedKey): void {
    const inSegments: NewId[] = [];
    const inSessions: Outcome[] = [];
    for (const { id, result } of key.batch) {
      const record = id?.record(result) ?? null;
      if (record === null) continue;
      if ("name" in record) inSegments.push(record);
      else inSessions.push(record);
    }
    if (inSessions.length > 0) writeInSessions(writer, key, inSessions);
    if (inSegments.length === 0) return;
    const { group, settings } = this.context;
    const start = writer.length;
    writer.addIds(this.readClock(), inSegments);
    key.sections++;
    const overhead = inSegments.length * (ID_OVERHEAD_BYTES + key.encoded.length);
    settings.budget.spend(group, writer.length - start + overhead);
    this.scheduleTick();
  }

  /** Adds the ids of a restore, whatever the budget. Needs the feature level. */
  writeRestored(writer: EntryWriter, ids: readonly CommandId[]): void {
    writer.addRestoredIds(this.readClock(), ids);
    this.scheduleTick();
  }

  /** Prepares to send a range. Ids in sessions move in one message, so the excess is evicted. */
  beforeSending(senders: Sender[]): void {
    const { engine, group } = this.context;
    this.trim();
    // While the clock is needed, they may be younger than ten minutes.
    if (this.usesSegments && engine.shardInfo(group)?.needsIdClock) return;
    const info = engine.lookupId(group, NO_KEY, 0);
    if (info !== null) evict(info, senders);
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
    const { engine, group, settings, resume, send } = this.context;
    const bytesMin = Math.min(settings.budget.bytesMax * TRIM_SHARE_MIN, TRIM_BYTES_MIN);
    const step = () => {
      const info = engine.shardInfo(group);
      if (!this.usesSegments || !info || info.idBytes < bytesMin) return;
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
    this.hasLevel ||= info.idClock > 0;
    // An entry of an earlier term may have been applied after the election.
    this.clock = Math.max(this.clock, info.idClock);
    if (this.usesSegments) send((writer) => writer.addIds(this.readClock(), []));
  }
}

/** Stores results as 0.4.0 does: as the commands of a chained mutation that changes nothing. */
function writeInSessions(writer: EntryWriter, key: CachedKey, outcomes: Outcome[]): void {
  // A session's request numbers must ascend within a mutation.
  outcomes.sort((a, b) => a.request - b.request);
  const { identity, value, endsAfter } = key;
  const unchanged = { identity, version: CHAINED_BASE, load: 0, value, size: 0, endsAfter };
  writer.addMutation(unchanged, "keep", outcomes);
  key.sections++;
}

function evictionsIn(info: Buffer): number {
  return info.readDoubleLE(16);
}

/** Evicts the sessions listed in a `lookupId` reply with the next entry. */
function evict(info: Buffer, senders: Sender[]): void {
  const end = HEAD_BYTES + SESSION_BYTES * evictionsIn(info);
  for (let at = HEAD_BYTES; at < end; at += SESSION_BYTES) {
    const [node, incarnation] = [info.readDoubleLE(at), info.readDoubleLE(at + 8)];
    sessionIn(senders, node, incarnation).acknowledged = ALL;
  }
}
