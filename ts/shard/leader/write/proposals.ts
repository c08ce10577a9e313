/** Controls the flow of proposals: when to flush, and how much may be in flight. */
import { Batcher } from "../../../base/flow/batcher.ts";
import { atTickEnd } from "../../../base/flow/scheduler.ts";
import { ENTRY_MUTATIONS_MIN, LIGHT_VALUE_BYTES_MAX } from "../../../base/limits.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { Effect, EntryWriter } from "../../format/entry.ts";
import type { CachedKey } from "../cache/cached-key.ts";
import type { CacheEvictor } from "../cache/key-cache.ts";
import type { Call } from "../intake/calls.ts";

/** Changed keys at which an entry is always flushed before the event-loop turn ends. */
export const ENTRY_MUTATIONS_MAX = 512;
/**
 * Changed keys per turn, for each of the node's entries in flight, needed for an early flush. Below
 * this, another entry costs more CPU than it gains.
 */
export const TURN_MUTATIONS_MIN = 32;
/**
 * Share of time that a shard must spend on commands for early flushes in turns with fewer than
 * `ENTRY_MUTATIONS_MAX` changed keys.
 */
const FLUSH_BUSY_SHARE_MIN = 0.2;
/** Window over which `FLUSH_BUSY_SHARE_MIN` is measured. */
const FLUSH_WINDOW_MS = 20;
/** Changed keys from which a turn is timed. Reading the clock would slow shorter turns. */
const TIMED_FROM_MUTATIONS = 4;
/** Bytes of values that a shard admits between two commits, however full the heap is. */
export const ADMITTED_BYTES_MIN: number = 256 * 1024;
/**
 * Uncommitted bytes that a shard may have, on top of its recently committed bytes, before commands
 * on further keys wait.
 */
export const UNCOMMITTED_BYTES_MIN: number = 512 * 1024;
/** Bytes count as recently committed for one to two of these windows. */
export const COMMIT_RATE_WINDOW_MS = 200;
/** Cap on a shard's uncommitted bytes, regardless of its commit rate. */
export const UNCOMMITTED_BYTES_MAX: number = 16 * 1024 * 1024;
/** Entries in flight from all leaders on a node before further proposals queue. */
export const PROPOSALS_IN_FLIGHT_MAX = 48;
/** Only entries proposed within this window count towards `PROPOSALS_IN_FLIGHT_MAX`. */
export const PROPOSAL_WINDOW_MS = 4;
/** Mutations in flight on a node from which small proposals of replicated shards wait for them. */
export const GROUP_COMMIT_MUTATIONS_MIN = 4;
/** The longest such wait. */
export const GROUP_COMMIT_WAIT_MS = 10;

/**
 * Decides when to propose before the turn ends, so that the engine writes while further commands
 * run. Each entry costs a disk sync, and the next one waits for two. Flushing early therefore pays
 * only if execution takes a good share of the time and the log is lightly loaded. For the same
 * reason, a hot key's batch is never split.
 */
export class FlushPolicy {
  /** The number of mutations in flight. */
  private inFlight = 0;
  /** The number of mutations proposed in this turn and in the previous one. */
  private turn = 0;
  private lastTurn = 0;
  /** When timing of this turn started; negative if it is not timed. */
  private startedAt = -1;
  /** Milliseconds spent in timed turns, and the start of the measurement window. */
  private spent = 0;
  private since = 0;
  /** Whether execution took a significant share of the previous window. */
  private isWorking = false;

  /** Whether to flush the open batches, given the number of entries in flight on the node. */
  isFull(mutations: number, entries: number): boolean {
    if (mutations === TIMED_FROM_MUTATIONS && this.startedAt < 0)
      this.startedAt = performance.now();
    if (mutations < ENTRY_MUTATIONS_MIN || mutations < Math.min(this.inFlight, ENTRY_MUTATIONS_MAX))
      return false;
    const turn = Math.max(this.lastTurn, this.turn + mutations);
    return (
      turn >= ENTRY_MUTATIONS_MAX || (this.isWorking && turn >= TURN_MUTATIONS_MIN * (entries + 1))
    );
  }

  /** Counts proposed mutations. */
  proposed(mutations: number): void {
    this.inFlight += mutations;
    this.turn += mutations;
  }

  /** Counts applied mutations. */
  completed(mutations: number): void {
    this.inFlight -= mutations;
  }

  turnEnds(): void {
    if (this.startedAt >= 0) this.time();
    if (this.turn === 0) return;
    this.lastTurn = this.turn;
    this.turn = 0;
  }

  private time(): void {
    const now = performance.now();
    this.spent += now - this.startedAt;
    this.startedAt = -1;
    if (now - this.since < FLUSH_WINDOW_MS) return;
    this.isWorking = this.spent >= FLUSH_BUSY_SHARE_MIN * (now - this.since);
    this.spent = 0;
    this.since = now;
  }

  clear(): void {
    this.inFlight = 0;
  }
}

/** A shard with batches to propose. */
export interface Proposer {
  isQueued: boolean;
  /** Called when the shard may propose. */
  write(): void;
}

/**
 * Caps the in-flight entries of all shards on a node. An entry costs as much CPU as ten commands,
 * and callers spread over 100 shards would produce one for every three commands. At the cap, shards
 * take turns while their batches grow. Below it, a shard with few batches waits for the turn's
 * remaining callbacks if any entry is in flight, since a server gets one request per callback.
 *
 * A replicated entry costs several times more, in messages and disk syncs on three nodes. Under load,
 * its shard therefore waits until the node's entries in flight are applied (group commit). All
 * waiting shards then propose together, and share one message per peer and one sync.
 *
 * An entry counts for only one round of a few milliseconds, so a slow disk, distant members or a
 * lost quorum cannot block other shards.
 *
 * A lower cap would save CPU time, but add latency on slow disks and networks.
 */
export class ProposalLimiter {
  /** The start time of the current round, which also identifies it. */
  private round = performance.now();
  /** The number of in-flight entries from this round. */
  entries = 0;
  /** The mutations proposed since no entry was in flight. */
  private mutations = 0;
  private readonly queue: Proposer[] = [];
  private isServing = false;
  private timer: NodeJS.Timeout | undefined;
  /** Shards that wait to fill a small entry. */
  private lingering = new Set<Proposer>();
  /** Set while they wait for a commit. */
  private commitTimer: NodeJS.Timeout | undefined;
  private readonly batcher = new Batcher(() => {
    const { lingering } = this;
    clearTimeout(this.commitTimer);
    this.commitTimer = undefined;
    this.lingering = new Set();
    for (const member of lingering) if (this.admits(member)) member.write();
  });

  /** Delays a small proposal to let it grow. Returns `false` if waiting is not worthwhile. */
  linger(member: Proposer, isReplicated: () => boolean): boolean {
    if (member.isQueued || (this.entries === 0 && this.commitTimer === undefined)) return false;
    this.lingering.add(member);
    if (this.mutations >= GROUP_COMMIT_MUTATIONS_MIN && isReplicated())
      this.commitTimer ??= setTimeout(this.endCommitWait, GROUP_COMMIT_WAIT_MS);
    else this.batcher.addForTurn();
    return true;
  }

  private readonly endCommitWait = (): void => {
    this.beginRound(performance.now());
    this.batcher.addForTurn();
  };

  /** Whether the shard may propose now. If not, it is queued. */
  admits(member: Proposer): boolean {
    if (this.queue.length === 0 && this.hasCapacity()) return true;
    if (!member.isQueued) this.queue.push(member);
    member.isQueued = true;
    this.timer ??= setTimeout(this.serveLate, PROPOSAL_WINDOW_MS);
    return false;
  }

  /** Counts a proposed entry and returns its round. */
  proposed(mutations = 0): number {
    this.entries++;
    this.mutations += mutations;
    return this.round;
  }

  /** Releases an entry that was applied or abandoned. */
  completed(round: number): void {
    if (round !== this.round) return;
    if (--this.entries === 0) {
      this.mutations = 0;
      if (this.commitTimer !== undefined) this.batcher.addForTurn();
    }
    if (this.queue.length === 0 || this.isServing) return;
    this.isServing = true;
    // Let the callers that were just answered issue their next commands first, to fill the entries.
    atTickEnd(() => atTickEnd(this.serve));
  }

  private hasCapacity(): boolean {
    if (this.entries < PROPOSALS_IN_FLIGHT_MAX) return true;
    const now = performance.now();
    if (now - this.round < PROPOSAL_WINDOW_MS) return false;
    this.beginRound(now);
    return true;
  }

  private beginRound(now: number): void {
    this.round = now;
    this.entries = this.mutations = 0;
  }

  private readonly serve = (): void => {
    this.isServing = false;
    while (this.queue.length > 0 && this.hasCapacity()) {
      const member = this.queue.shift() as Proposer;
      member.isQueued = false;
      member.write();
    }
  };

  private readonly serveLate = (): void => {
    this.serve();
    this.timer = this.queue.length === 0 ? undefined : setTimeout(this.serveLate, 1);
  };
}

/** Dependencies on the cache and the key queues. */
export interface AdmissionContext {
  readonly heap: Pick<CacheEvictor, "bytesMax" | "isOverfull" | "trim">;
  /** Updates the cache weight of a key's value. */
  setWeight(key: CachedKey, bytes: number): void;
  /** Runs the commands queued on a key. */
  resumeKey(key: CachedKey): void;
}

/**
 * Backpressure on a shard's uncommitted data. New batches wait in two cases:
 * - Values and results take twice the cache's capacity. Uncommitted keys cannot be evicted.
 * - Too many bytes are in flight to the log. Executed commands cannot be cancelled and delay
 *   everything after them, including a handoff.
 *
 * A shard waits only for its own entries and gets a small quota after each commit, so it makes
 * progress even if other shards are stuck.
 */
export class Admission {
  private readonly context: AdmissionContext;
  /** Bytes touched or proposed since the last commit. If nonzero, another commit will follow. */
  private bytes = 0;
  /** Bytes of in-flight entries, and the extra bytes of batches not yet proposed. */
  private inFlightBytes = 0;
  private extraBytes = 0;
  /** Value bytes of those batches: exact for strings, otherwise the last entry's average. */
  private values = 0;
  private perPart = 0;
  private readonly logged = new RecentBytes(COMMIT_RATE_WINDOW_MS);
  /** The throttled keys, oldest first. */
  waiting: CachedKey[] = [];

  constructor(context: AdmissionContext) {
    this.context = context;
  }

  get isIdle(): boolean {
    return this.waiting.length === 0;
  }

  /** Whether the shard has used its quota while the cache is overfull. */
  get isOverQuota(): boolean {
    return this.bytes > ADMITTED_BYTES_MIN && this.context.heap.isOverfull;
  }

  /** Whether open batches must be sealed. */
  get hasMuchToWrite(): boolean {
    return this.extraBytes > UNCOMMITTED_BYTES_MAX;
  }

  private get isLogBehind(): boolean {
    const capacity = Math.min(UNCOMMITTED_BYTES_MIN + this.logged.sum, UNCOMMITTED_BYTES_MAX);
    return this.inFlightBytes + this.extraBytes + this.values > capacity;
  }

  /** Whether a batch may start on the key. If not, the key is throttled and resumed later. */
  admits(key: CachedKey): boolean {
    if (this.waiting.length === 0 && !this.isOverQuota && !this.isLogBehind) return true;
    key.state = "throttled";
    this.waiting.push(key);
    this.unloadIfHeavy(key);
    return false;
  }

  /** Releases the large value of a key without a batch, if the cache is overfull. */
  unloadIfHeavy(key: CachedKey): void {
    if (key.bytes > LIGHT_VALUE_BYTES_MAX && this.context.heap.isOverfull) key.unload();
  }

  /** Accounts for an executed command. `before` is the batch's previous `extraBytes`. */
  ran(key: CachedKey, before = 0): void {
    const { value, savepoint, extraBytes } = key;
    const kept = typeof value === "string" ? value.length : (savepoint?.encoded.length ?? 0);
    const left = kept + extraBytes;
    if (left > LIGHT_VALUE_BYTES_MAX && left > key.bytes) this.context.setWeight(key, left);
    this.bytes += key.bytes;
    this.extraBytes += extraBytes - before;
    if (key.count <= 1 && key.change === "set")
      this.values += typeof value === "string" ? kept : this.perPart;
  }

  /** Accounts for a proposed entry. */
  proposed(bytes: number, parts: number): void {
    this.bytes += bytes;
    this.inFlightBytes += bytes;
    this.extraBytes = this.values = 0;
    if (parts > 0) this.perPart = (bytes / parts) | 0;
  }

  /** Accounts for a committed entry and resumes throttled keys. */
  committed(bytes: number, now: number): void {
    const { waiting, context } = this;
    this.bytes = 0;
    this.inFlightBytes -= bytes;
    this.logged.add(bytes, now);
    if (waiting.length === 0 || this.isLogBehind) return;
    this.waiting = [];
    context.heap.trim();
    let gone = 0;
    // Keys that still do not fit in the cache are throttled again.
    while (gone < waiting.length && !this.isLogBehind)
      context.resumeKey(waiting[gone++] as CachedKey);
    this.waiting = this.waiting.concat(waiting.slice(gone));
  }

  clear(): void {
    this.bytes = this.inFlightBytes = this.extraBytes = this.values = 0;
    this.waiting = [];
  }
}

/** A sliding byte count over one to two time spans. Old counts expire only in `add`. */
class RecentBytes {
  private readonly span: number;
  private since = 0;
  private lately = 0;
  private before = 0;

  constructor(span: number) {
    this.span = span;
  }

  /** The total of the current and the previous span. */
  get sum(): number {
    return this.lately + this.before;
  }

  add(bytes: number, now: number): void {
    if (now - this.since >= this.span) {
      this.before = now - this.since < 2 * this.span ? this.lately : 0;
      this.lately = 0;
      this.since = now;
    }
    this.lately += bytes;
  }
}

/** An entry section other than a key's batch. */
export interface ControlSection {
  /** The command that it carries, if any. */
  readonly call: Call | null;
  write(writer: EntryWriter): void;
  /** Receives the section's outcome, the log index, and any refusal by the eviction fence. */
  onResult(effect: Effect | undefined, index: number, fenced?: Refusal): void;
}

/** A proposed entry. */
class ProposedEntry {
  readonly number: number;
  readonly parts: readonly (CachedKey | ControlSection)[];
  /** The section index of the first part. */
  readonly first: number;
  /** The `ProposalLimiter` round in which it was proposed. */
  readonly round: number;
  readonly bytes: number;
  readonly since: number = performance.now();
  /** Called after all of the entry's results have been delivered. */
  onApplied: (() => void) | null = null;

  constructor(
    number: number,
    parts: readonly (CachedKey | ControlSection)[],
    first: number,
    round: number,
    bytes: number,
  ) {
    this.bytes = bytes;
    this.round = round;
    this.number = number;
    this.parts = parts;
    this.first = first;
  }
}

const NO_ENTRY = new ProposedEntry(0, [], 0, -1, 0);

/** A shard's proposed entries that have not been applied yet. */
export class InFlightEntries {
  // Not a Map: V8 chains a Map's outgrown tables, which promotes all their contents to the old
  // generation.
  private readonly entries: ProposedEntry[] = [];
  private last = 0;
  /** The number of proposals that the engine has answered, including abandoned ones. */
  private answered = 0;
  /** The cumulative size of all proposals. */
  bytes = 0;
  /** The recent commit latency. It rises by at most 1 ms per entry, to ignore outliers. */
  commitMs = 0;

  get size(): number {
    return this.entries.length;
  }

  /** The batches and sections in flight. */
  get parts(): (CachedKey | ControlSection)[] {
    return this.entries.flatMap(({ parts }) => parts);
  }

  /** Whether the engine has yet to answer any proposal, including abandoned ones. */
  get hasUnanswered(): boolean {
    return this.answered < this.last;
  }

  /** Whether a proposal is in flight and not abandoned. */
  has(number: number): boolean {
    return this.placeOf(number) >= 0;
  }

  /** Registers an entry and returns its proposal number. */
  add(
    parts: readonly (CachedKey | ControlSection)[],
    first: number,
    round: number,
    bytes: number,
  ): number {
    this.bytes += bytes;
    this.entries.push(new ProposedEntry(++this.last, parts, first, round, bytes));
    return this.last;
  }

  /** Removes and returns an applied entry. */
  take(number: number): ProposedEntry {
    this.answered++;
    const at = this.placeOf(number);
    if (at < 0) return NO_ENTRY;
    const entry = (
      at === 0 ? this.entries.shift() : this.entries.splice(at, 1)[0]
    ) as ProposedEntry;
    this.commitMs = Math.min(performance.now() - entry.since, this.commitMs + 1);
    return entry;
  }

  /** Counts a failed or indeterminate proposal. */
  proposalFailed(): void {
    this.answered++;
  }

  /** Calls back once the latest entry is applied. Returns `false` if it already is. */
  await(callback: () => void): boolean {
    const entry = this.entries.at(-1);
    if (entry?.number !== this.last) return false;
    const { onApplied: before } = entry;
    entry.onApplied = () => {
      before?.();
      callback();
    };
    return true;
  }

  /** Abandons and returns all entries. */
  clear(): ProposedEntry[] {
    return this.entries.splice(0);
  }

  private placeOf(number: number): number {
    return this.entries.findIndex((entry) => entry.number === number);
  }
}
