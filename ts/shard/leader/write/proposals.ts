/** A shard's proposals in flight, and the backpressure that bounds them. */
import { LIGHT_VALUE_BYTES_MAX } from "../../../base/limits.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { CacheEvictor } from "../../cache/key-cache.ts";
import type { Call } from "../../commands/calls.ts";
import type { Effect, EntryWriter } from "../../format/entry.ts";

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
  readonly bytes: number;
  readonly since: number = performance.now();
  /** Called after all of the entry's results have been delivered. */
  onApplied: (() => void) | null = null;

  constructor(
    number: number,
    parts: readonly (CachedKey | ControlSection)[],
    first: number,
    bytes: number,
  ) {
    this.bytes = bytes;
    this.number = number;
    this.parts = parts;
    this.first = first;
  }
}

const NO_ENTRY = new ProposedEntry(0, [], 0, 0);

/** A shard's proposed entries that have not been applied yet. */
export class InFlightEntries {
  // Not a Map: V8 chains a Map's outgrown tables, which promotes all their contents to the old
  // generation.
  private readonly entries: ProposedEntry[] = [];
  private last = 0;
  /** The number of proposals that the engine has answered, including abandoned ones. */
  private answered = 0;
  /** The number of batches and sections in flight. */
  partCount = 0;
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

  /** Whether an abandoned proposal may still be applied. */
  get hasAbandoned(): boolean {
    return this.answered + this.entries.length < this.last;
  }

  /** Whether a proposal is in flight and not abandoned. */
  has(number: number): boolean {
    return this.placeOf(number) >= 0;
  }

  /** Registers an entry and returns its proposal number. */
  add(parts: readonly (CachedKey | ControlSection)[], first: number, bytes: number): number {
    this.bytes += bytes;
    this.partCount += parts.length;
    this.entries.push(new ProposedEntry(++this.last, parts, first, bytes));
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
    this.partCount -= entry.parts.length;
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

  /** Abandons all entries. */
  clear(): void {
    this.entries.length = this.partCount = 0;
  }

  private placeOf(number: number): number {
    return this.entries.findIndex((entry) => entry.number === number);
  }
}
