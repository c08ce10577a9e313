/** The background work on streams: sealing heads, and deleting expired and removed entries. */
import { pause } from "../../base/flow/deadline.ts";
import { readAll } from "../../base/flow/read-all.ts";
import { TIME_MS_MAX } from "../../base/validation.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { isTerminal } from "../part-calls.ts";
import { firstNumberOf } from "./blocks.ts";
import {
  type DueRange,
  headKey,
  isRestoring,
  type StreamsConnection,
  streamOf,
  type Write,
} from "./connection.ts";
import { DUE, SEAL_BYTES, type Segment } from "./head.ts";
import { BACKPRESSURE_BYTES, type HeadSummary, SETTINGS_KEY } from "./module.ts";
import { digits, START, TIME_DIGITS } from "./position.ts";

/** The time that a busy stream collects entries for one seal. */
const SEAL_DELAY_MS = 50;
/** The time after the last prepared append at which its transaction has normally ended. */
const LATE_SEAL_MS = 1_000;
/** The streams that are worked on at a time. */
const STREAMS_IN_FLIGHT_MAX = 16;
const LISTED_STREAMS_MAX = 1_000;
/** The segments of one transaction, whose values must fit its limits. */
const DROPPED_SEGMENTS_MAX = 24;
/** Retention runs this often within `keep`, and a segment covers at most that part of it. */
const RETENTION_STEPS = 10;
const SEGMENT_SPAN_MS_MAX = 86_400_000;
const ENROLL_STEPS_MAX = 1_000;
const RETRY_MS = 1_000;

/**
 * Every process that has opened the streams runs one. Each step is a transaction that the head
 * checks, so processes may race or crash. The index `due` names the streams that need a step.
 */
export class Maintainer {
  private isRunning = false;
  private readonly connection: StreamsConnection;
  private keep: number | null = null;
  /** The bytes that this process has appended since it last looked for full heads. */
  private appendedBytes = 0;
  private sealing: Promise<void> | undefined;
  private lateSeal: NodeJS.Timeout | undefined;
  /** The codes of the errors that have been logged. */
  private readonly logged = new Set<string>();
  private readonly reliefs = new Map<string, Promise<void>>();
  private readonly seals = new Map<string, Promise<number>>();

  constructor(connection: StreamsConnection) {
    this.connection = connection;
  }

  /** Runs until the node closes or the keyspace is removed. */
  start(): void {
    if (this.isRunning) return;
    this.isRunning = true;
    void this.run();
  }

  /** Notes an append that a transaction may commit soon. */
  prepared(bytes: number): void {
    this.appended(bytes);
    if (this.sealing === undefined) return;
    // The seal may precede the commit.
    this.lateSeal ??= setTimeout(() => {
      this.lateSeal = undefined;
      this.appended(SEAL_BYTES);
    }, LATE_SEAL_MS).unref();
    this.lateSeal.refresh();
  }

  /** Notes a committed append of this process. */
  appended(bytes: number): void {
    this.appendedBytes += bytes;
    if (this.appendedBytes >= SEAL_BYTES / 2) this.sealing ??= this.sealSoon();
  }

  /** Seals the excess of a head that has grown too large. Never rejects. */
  relieve(stream: string): Promise<void> {
    const sealExcess = async () => {
      const head = await this.connection.query<HeadSummary>(headKey(stream), "summary");
      for (let left = (head?.bytes ?? 0) - BACKPRESSURE_BYTES / 2; left > 0;)
        left -= (await this.seal(stream)) || left;
    };
    return this.reliefs.getOrInsertComputed(stream, () =>
      sealExcess()
        .catch(this.failed)
        .finally(() => this.reliefs.delete(stream)),
    );
  }

  /** Every step is tried again, so only an error that time does not cure is logged, once. */
  private readonly failed = (error: unknown): void => {
    const { code = "INTERNAL", action } = error instanceof RaftKVError ? error : {};
    if (action === "retry" || isTerminal(error) || isRestoring(error) || this.logged.has(code))
      return;
    this.logged.add(code);
    const { keyspace } = this.connection;
    const redacted = `streams ${keyspace.name}: moving or dropping entries failed with ${code}`;
    keyspace.logWarning(`${redacted}: ${error}`, redacted, {});
  };

  private async sealSoon(): Promise<void> {
    while (this.appendedBytes >= SEAL_BYTES / 2) {
      await pause(SEAL_DELAY_MS, undefined, true);
      this.appendedBytes = 0;
      // After a failure, later appends or the next round try again.
      await this.sealAll().catch(this.failed);
    }
    this.sealing = undefined;
  }

  private async run(): Promise<void> {
    const wait = {
      signal: new AbortController().signal,
      isAwaited: () => false,
      afterQuery: () => this.round(),
      validFor: () => (this.keep ?? Number.POSITIVE_INFINITY) / RETENTION_STEPS,
    };
    for (;;) {
      try {
        await this.connection.keyspace.waitInBackground(SETTINGS_KEY, "value", wait);
      } catch (error) {
        if (isTerminal(error)) break;
        this.failed(error);
        await pause(RETRY_MS, undefined, true);
      }
    }
    this.isRunning = false;
  }

  private async round(): Promise<void> {
    const { connection } = this;
    const settings = await connection.checkedSettings();
    const { keep } = settings;
    this.keep = keep;
    // Until then, a new consumer's entries could be dropped.
    await connection.enrollAll(settings);
    const drop = async (stream: string) => {
      // Each step deletes segments, or has lost to one that did.
      while (await dropStep(connection, stream, keep));
    };
    await this.forEach({ prefix: [DUE.sweep] }, drop);
    if (keep !== null) {
      // New streams must not keep the others from expiring.
      for (let steps = 0; steps < ENROLL_STEPS_MAX && (await connection.enrollNew()); steps++);
      // The leader's clock counts, not this one.
      const [oldest] = await connection.listDue<HeadSummary>(
        expiringBefore(TIME_MS_MAX),
        1,
        "summary",
      );
      if (oldest !== undefined && oldest.value.now > keep)
        await this.forEach(expiringBefore(oldest.value.now - keep), drop);
    }
    await this.sealAll();
  }

  /** Runs `work` on the streams in a range of the index. */
  private async forEach(range: DueRange, work: (stream: string) => Promise<void>): Promise<void> {
    let streams: string[] = [];
    for await (const { key } of this.connection.allDue(range)) {
      if (streams.push(streamOf(key)) < LISTED_STREAMS_MAX) continue;
      await readAll(streams, STREAMS_IN_FLIGHT_MAX, work);
      streams = [];
    }
    await readAll(streams, STREAMS_IN_FLIGHT_MAX, work);
  }

  private sealAll(): Promise<void> {
    return this.forEach({ prefix: [DUE.seal] }, async (stream) => {
      const bytes = await this.seal(stream);
      // A large step may have left more.
      if (bytes > 8 * SEAL_BYTES) this.appended(bytes);
    });
  }

  /** Moves a head's oldest blocks to segments, unless that is in flight. Returns their size. */
  private seal(stream: string): Promise<number> {
    return this.seals.getOrInsertComputed(stream, () =>
      this.sealStep(stream).finally(() => this.seals.delete(stream)),
    );
  }

  private async sealStep(stream: string): Promise<number> {
    const { connection, keep } = this;
    const segmentsOfMs = Math.min((keep ?? Infinity) / RETENTION_STEPS, SEGMENT_SPAN_MS_MAX);
    const segments = (await connection.query<Segment[]>(headKey(stream), { segmentsOfMs })) ?? [];
    const [first, last] = [segments[0], segments.at(-1)];
    if (first === undefined || last === undefined) return 0;
    const seal = { from: firstNumberOf(first[1]), oldest: first[0], to: last[0] };
    await connection.transact([
      [headKey(stream), { type: "seal", ...seal }],
      ...segments.map(([end, run]): Write => [["segment", stream, end], { type: "segment", run }]),
    ]);
    return segments.reduce((sum, [, run]) => sum + run.length, 0);
  }
}

function expiringBefore(time: number): DueRange {
  return { start: [DUE.expiry(0)], end: [DUE.expiry(time)] };
}

/** Deletes some of a stream's dropped or expired entries. Returns whether there may be more. */
export async function dropStep(
  connection: StreamsConnection,
  stream: string,
  keep: number | null,
): Promise<boolean> {
  const head = await connection.query<HeadSummary>(headKey(stream), "summary");
  if (head === undefined) return false;
  const { oldest, sealed, dropped, processed, now } = head;
  const expiredBelow = keep === null || keep > now ? START : digits(now - keep, TIME_DIGITS);
  const ends =
    oldest === START ? [] : await connection.listSegments(stream, oldest, DROPPED_SEGMENTS_MAX + 1);
  const deleted = ends
    .slice(0, DROPPED_SEGMENTS_MAX)
    .filter((end) => end <= dropped || (end < expiredBelow && end <= processed));
  const [upTo, next] = [deleted.at(-1) ?? START, ends[deleted.length] ?? START];
  const isApplied = await connection.transact([
    [headKey(stream), { type: "drop", oldest, sealed, upTo, next, expiredBelow }],
    ...deleted.map((end): Write => [["segment", stream, end], { type: "segment", run: null }]),
  ]);
  return deleted.length > 0 && (!isApplied || deleted.length === DROPPED_SEGMENTS_MAX);
}
