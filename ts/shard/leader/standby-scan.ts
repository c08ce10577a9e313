/** Compares a follower's values with its own `upgrade` (docs/internals/conversions.md). */
import { Reader } from "../../base/codec/reader.ts";
import { pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { HASH_END } from "../../base/limits.ts";
import {
  nextHashOfPage,
  recordsOfPage,
  type WrittenValues,
  writtenValuesOf,
} from "../../replica/addon/feed-layout.ts";
import type { MaybePromise } from "../../replica/addon/pages.ts";
import { readStored } from "../module/alarms.ts";
import { type TermConverter, UNCONVERTIBLE } from "../module/term-converter.ts";

/** Bounds the time that one step spends on the event loop. */
const PAGE_BYTES = 48 * 1024;
/** How often a follower with nothing left to compare looks for changes. */
const POLL_MS = 200;
/** Delay before it reads a value that differed again. Only a leader can convert it. */
const RECHECK_MS = 1_000;
/** A step is followed by a rest of this many times its duration. */
const REST_FACTOR = 4;

/** The rests of all shards add up, so together they use at most a fifth of the event loop. */
let restUntil = 0;

/** The local replica of a shard. */
export interface ScannedReplica {
  /** The engine's `currentRecords`. */
  records(from: number, bytes: number): MaybePromise<Buffer | null>;
  /** The engine's `changes`. */
  changes(after: number, known: number, bytes: number): Buffer | null;
}

/** As of the log index `after`, no value with a hash below `below` had other terms after `upgrade`. */
interface Findings {
  readonly start: number;
  readonly end: number;
  after: number;
  /** The last change that was read of a partly read entry, or 0. */
  known: number;
  below: number;
  /** Whether a value could not be converted. */
  hasFailures: boolean;
}

/**
 * Nothing identifies the functions that `upgrade` calls, so no process can rely on another's scan.
 * A follower therefore reads its values once and then follows its change feed, which leaves it only
 * the latest changes to compare when it is elected. It never writes.
 */
export class StandbyScan {
  private readonly replica: ScannedReplica;
  private readonly converter: TermConverter;
  private findings: Findings | null = null;
  private isStopped = false;

  /** Scans while `isWanted` returns `true`, until `stop` is called. */
  constructor(replica: ScannedReplica, converter: TermConverter, isWanted: () => boolean) {
    this.replica = replica;
    this.converter = converter;
    void this.run(isWanted);
  }

  /** Whether no value differed, as of a recent log index. */
  get isComplete(): boolean {
    return this.findings?.below === HASH_END;
  }

  stop(): void {
    this.isStopped = true;
  }

  /** After `stop`, returns the findings as of all entries that have been applied, if there are any. */
  async finish(): Promise<Pick<Findings, "below" | "hasFailures"> | null> {
    const head = this.feed(-1);
    while (head !== null && this.findings !== null) {
      if (this.findings.after >= head.next)
        return hasRange(this.findings, head) ? this.findings : null;
      this.follow(this.findings);
      await scheduler.yieldIfDue();
    }
    return null;
  }

  private async run(isWanted: () => boolean): Promise<void> {
    for (let delay = POLL_MS; ;) {
      await pause(delay, undefined, true);
      if (this.isStopped) return;
      try {
        if (isWanted()) delay = await this.step();
        else [this.findings, delay] = [null, POLL_MS];
      } catch {
        // The scan of a leader reports what keeps it from reading a replica.
        this.findings = null;
        delay = RECHECK_MS;
      }
    }
  }

  /** Compares a page of changes, or else of values. Returns the delay before the next step. */
  private async step(): Promise<number> {
    const head = this.feed(-1);
    if (head === null) return POLL_MS;
    const { start, end, next: after } = head;
    if (this.findings === null || !hasRange(this.findings, head))
      this.findings = { start, end, after, known: 0, below: start, hasFailures: false };
    const { findings } = this;
    let since = performance.now();
    if (findings.after < after) this.follow(findings);
    const rest = restAfter(since);
    if (findings.after < after || this.findings === null) return rest;
    if (findings.below >= end) {
      findings.below = HASH_END;
      return Math.max(rest, POLL_MS);
    }
    const records = await this.replica.records(findings.below, PAGE_BYTES);
    if (records === null || this.isStopped) return POLL_MS;
    since = performance.now();
    const next = nextHashOfPage(records);
    findings.below = next >= end ? HASH_END : next;
    const differs = this.compare(findings, recordsOfPage(records));
    return Math.max(restAfter(since), differs ? RECHECK_MS : 0);
  }

  /** Compares a page of changes. Drops findings that it cannot update. */
  private follow(findings: Findings): void {
    const batch = this.feed(findings.after, findings.known);
    if (batch === null || batch.values === null) {
      this.findings = null;
      return;
    }
    this.compare(findings, batch.values);
    [findings.after, findings.known] = [batch.next, batch.known];
  }

  /** Sets the findings back to the first of these values that differs. Returns whether any does. */
  private compare(
    findings: Findings,
    values: Iterable<{ readonly hash: number; readonly stored: Uint8Array }>,
  ): boolean {
    const { below } = findings;
    for (const { hash, stored } of values) {
      if (hash >= findings.below) continue;
      const difference = this.converter.compare(readStored(new Reader(stored)).value);
      if (difference === UNCONVERTIBLE) findings.hasFailures = true;
      else if (difference !== null) findings.below = hash;
    }
    return findings.below < below;
  }

  private feed(after: number, known = 0): WrittenValues | null {
    const bytes = this.replica.changes(after, known, PAGE_BYTES);
    return bytes && writtenValuesOf(bytes);
  }
}

function hasRange({ start, end }: Findings, head: WrittenValues): boolean {
  return start === head.start && end === head.end;
}

/** The delay that work since this time has earned. */
function restAfter(since: number): number {
  const now = performance.now();
  restUntil = Math.max(restUntil, now) + REST_FACTOR * (now - since);
  return restUntil - now;
}
