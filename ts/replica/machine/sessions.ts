/** Client sessions, which give commands in a command log exactly-once semantics. */
import { isPrimitive } from "../../base/codec/value.ts";
import {
  type CommandOrigin,
  Refusal,
  type Result,
  type RetainedResult,
  type RetainedResults,
  type SessionMark,
} from "./machine.ts";
import { PendingRetries } from "./pending-retries.ts";
import {
  type PackedResult,
  type PackedRetainedResult,
  packResult,
  unpackResult,
  unpackRetained,
} from "./result.ts";

/** Deduplication sessions per group, one per node. The least recently seen is evicted. */
export const SESSIONS_MAX = 1024;

/** The placeholder for a command that is parked or awaits its retry. */
const NO_RESULT = Symbol("nothing retained");

/** Represents a request that awaits its retry in snapshots and transfers. */
const AWAITING_RETRY = new Refusal("NOT_YET", "the command was not applied; send it again");

/** The capacity of a batch of imported results. */
const IMPORT_BATCH_SIZE = 256;

/** The results of one batch. Requests are stored as pairs of (offset from `base`, hash). */
export class RetainedBatch {
  readonly base: number;
  readonly pairs: Uint32Array;
  readonly results: (Result | typeof NO_RESULT)[];
  /** Lowest request number in the batch. */
  first = Number.POSITIVE_INFINITY;
  /** Highest request number in the batch. */
  last = 0;
  readonly session: Session;
  private count = 0;

  constructor(session: Session, base: number, capacity: number) {
    this.session = session;
    this.base = base;
    this.pairs = new Uint32Array(capacity * 2);
    this.results = new Array<Result | typeof NO_RESULT>(capacity);
  }

  add(request: number, hash: number, result: Result | typeof NO_RESULT): void {
    const at = this.count;
    this.count = at + 1;
    this.pairs[at * 2] = request - this.base;
    this.pairs[at * 2 + 1] = hash;
    this.results[at] = result;
    if (request > this.last) this.last = request;
    if (request < this.first) this.first = request;
  }

  get hasCapacity(): boolean {
    return this.count < this.results.length;
  }

  /** Position of a request that has a result here, or -1. */
  find(request: number): number {
    if (request > this.last || request < this.first) return -1;
    const distance = request - this.base;
    // Request numbers in a batch are usually consecutive.
    const likely = request - this.first;
    if (this.pairs[likely * 2] === distance && this.results[likely] !== NO_RESULT) return likely;
    for (let at = 0; at < this.count; at++) {
      if (this.pairs[at * 2] === distance && this.results[at] !== NO_RESULT) return at;
    }
    return -1;
  }

  /** Visits each retained result. */
  each(visit: (request: number, hash: number, result: Result) => void): void {
    for (let at = 0; at < this.count; at++) {
      const result = this.results[at] as Result | typeof NO_RESULT;
      if (result === NO_RESULT) continue;
      visit(this.base + (this.pairs[at * 2] as number), this.pairs[at * 2 + 1] as number, result);
    }
  }
}

interface Session {
  readonly node: number;
  readonly incarnation: number;
  lastBatch: number;
  acknowledged: number;
  /** When the session was last seen, in Unix milliseconds. */
  heard: number;
  readonly batches: RetainedBatch[];
  /** The latest batch of imported results. */
  adopted: RetainedBatch | null;
  readonly awaitingRetry: PendingRetries;
}

/** A session as stored in a snapshot. */
export interface SessionImage {
  readonly node: number;
  readonly incarnation: number;
  readonly lastBatch: number;
  readonly acknowledged: number;
  readonly heard?: number;
  /**
   * Flattened triples of request, hash and result; primitives are not packed. Version 0.1 snapshots
   * may have one array per result instead, which is ten times slower.
   */
  readonly results: readonly unknown[];
}

/** Whether a result is final, as opposed to asking the sender to retry. */
export function isFinal(result: Result): boolean {
  if (!(result instanceof Refusal)) return true;
  return result.code === "COMMAND_FAILED" || result.code === "REJECTED";
}

/**
 * Retains each sender's results until it acknowledges them, so that a retried command is answered
 * without being applied again. The table is replicated state: it is included in snapshots, and
 * results move with their keys.
 *
 * Its size is bounded: each batch carries an acknowledgement, a new incarnation replaces the old
 * one, and beyond `SESSIONS_MAX` the least recently seen session is evicted.
 *
 * Invariants:
 * - Batch numbers increase within a session. A stale batch is rejected whole, so a delayed first
 *   attempt cannot be applied in addition to its retry.
 * - An acknowledged request is never applied.
 */
export class Sessions implements RetainedResults {
  awaitingRetry = 0;
  /** Time of the entry that is being applied, in milliseconds since 1970. */
  now = 0;
  private sessions = new Map<number, Session>();

  /**
   * Starts a batch and applies its acknowledgement. Returns the store for its results, or `null` if
   * the batch is stale and must not be applied.
   */
  begin(
    node: number,
    incarnation: number,
    number: number,
    acknowledged: number,
    count: number,
  ): RetainedBatch | null {
    const session = this.session(node, incarnation);
    if (session === null || number <= session.lastBatch) return null;
    session.lastBatch = number;
    session.heard = this.now;
    if (acknowledged > session.acknowledged) {
      session.acknowledged = acknowledged;
      if (session.awaitingRetry.size > 0) {
        this.awaitingRetry -= session.awaitingRetry.removeAcknowledged(acknowledged);
      }
    }
    const { batches } = session;
    let drop = 0;
    while (drop < batches.length && (batches[drop] as RetainedBatch).last < session.acknowledged) {
      drop++;
    }
    if (drop > 0) batches.splice(0, drop);
    const batch = new RetainedBatch(session, acknowledged, count);
    batches.push(batch);
    return batch;
  }

  /** Retains a final result, or marks the request as awaiting its retry. */
  retain(batch: RetainedBatch, request: number, hash: number, result: Result): void {
    if (isFinal(result)) {
      batch.add(request, hash, result);
      if (this.awaitingRetry > 0) this.markRetried(batch.session, hash, request);
    } else {
      batch.add(request, hash, NO_RESULT);
      if (batch.session.awaitingRetry.add(hash, request)) this.awaitingRetry++;
    }
  }

  /** Records a parked command. Its result follows through `retainLater`. */
  park(batch: RetainedBatch, request: number, hash: number): void {
    batch.add(request, hash, NO_RESULT);
    if (this.awaitingRetry > 0) this.markRetried(batch.session, hash, request);
  }

  /** Keeps the result of a command that had been parked. */
  retainLater(origin: CommandOrigin, result: Result): void {
    this.adopt([{ ...origin, result }]);
  }

  /** Records a command from a stale batch, so that later commands on its key wait for its retry. */
  markStale(origin: CommandOrigin): void {
    const { node, incarnation, request, hash } = origin;
    const session = this.sessions.get(node);
    if (session === undefined || session.incarnation !== incarnation) return;
    if (request < session.acknowledged || this.find(node, incarnation, request)) return;
    if (session.awaitingRetry.add(hash, request)) this.awaitingRetry++;
  }

  wouldOvertake({ node, incarnation, request, hash }: CommandOrigin): boolean {
    const session = this.sessions.get(node);
    if (session === undefined || session.incarnation !== incarnation) return false;
    return session.awaitingRetry.hasEarlier(hash, request, session.acknowledged);
  }

  /** The result of a request that was applied here before, or `undefined`. */
  find(node: number, incarnation: number, request: number): { result: Result } | undefined {
    const session = this.sessions.get(node);
    if (session === undefined || session.incarnation !== incarnation) return undefined;
    for (const batch of session.batches) {
      const at = batch.find(request);
      if (at >= 0) return { result: batch.results[at] as Result };
    }
    return undefined;
  }

  within(start: number, end: number): RetainedResult[] {
    const found: RetainedResult[] = [];
    for (const session of this.sessions.values()) {
      eachRetained(session, (retained) => {
        if (retained.hash >= start && retained.hash < end) found.push(retained);
      });
    }
    return found;
  }

  adopt(results: readonly RetainedResult[]): void {
    for (const { node, incarnation, request, hash, result } of results) {
      const session = this.session(node, incarnation);
      if (session === null || request < session.acknowledged) continue;
      if (this.find(node, incarnation, request) !== undefined) continue;
      if (!isFinal(result)) {
        if (session.awaitingRetry.add(hash, request)) this.awaitingRetry++;
        continue;
      }
      importBatch(session).add(request, hash, result);
      this.markRetried(session, hash, request);
    }
  }

  marks(): SessionMark[] {
    const marks: SessionMark[] = [];
    for (const [node, { incarnation, acknowledged, lastBatch, heard }] of this.sessions) {
      marks.push({ node, incarnation, acknowledged, lastBatch, heard });
    }
    return marks;
  }

  adoptMarks(marks: readonly SessionMark[]): void {
    for (const { node, incarnation, acknowledged, lastBatch = 0, heard = 0 } of marks) {
      const session = this.session(node, incarnation, heard);
      if (session === null) continue;
      session.heard = Math.max(session.heard, heard);
      session.acknowledged = Math.max(session.acknowledged, acknowledged);
      session.lastBatch = Math.max(session.lastBatch, lastBatch);
    }
  }

  isObsolete({ node, incarnation, request }: CommandOrigin): boolean {
    const session = this.sessions.get(node);
    if (session === undefined || session.incarnation < incarnation) return false;
    return session.incarnation > incarnation || request < session.acknowledged;
  }

  /** The session positions, flattened for the checksum. */
  positions(): number[] {
    const nodes = [...this.sessions].sort(([a], [b]) => a - b);
    return nodes.flatMap(([node, { incarnation, lastBatch, acknowledged }]) => [
      node,
      incarnation,
      lastBatch,
      acknowledged,
    ]);
  }

  /** How many results are kept. */
  get size(): number {
    let size = 0;
    for (const { batches } of this.sessions.values()) {
      for (const batch of batches) batch.each(() => size++);
    }
    return size;
  }

  /** The table as plain values, for a snapshot. */
  image(): SessionImage[] {
    const images: SessionImage[] = [];
    for (const session of this.sessions.values()) {
      const { node, incarnation, lastBatch, acknowledged, heard } = session;
      const results: unknown[] = [];
      eachRetained(session, ({ request, hash, result }) => {
        results.push(request, hash, isPrimitive(result) ? result : packResult(result));
      });
      images.push({ node, incarnation, lastBatch, acknowledged, heard, results });
    }
    return images;
  }

  /** Replaces the table with a snapshot's sessions. */
  restore(images: readonly SessionImage[]): void {
    this.sessions = new Map();
    this.awaitingRetry = 0;
    for (const { node, incarnation, lastBatch, acknowledged, heard = 0, results } of images) {
      const session = newSession(node, incarnation, heard);
      this.sessions.set(node, { ...session, lastBatch, acknowledged });
      this.adopt(retainedIn(node, incarnation, results));
    }
  }

  /** Gets or creates a session. Returns `null` if a newer incarnation is known. */
  private session(node: number, incarnation: number, heard = this.now): Session | null {
    const known = this.sessions.get(node);
    if (known !== undefined && known.incarnation === incarnation) return known;
    if (known !== undefined && known.incarnation > incarnation) return null;
    this.awaitingRetry -= known?.awaitingRetry.size ?? 0;
    const session = newSession(node, incarnation, heard);
    this.sessions.set(node, session);
    if (this.sessions.size > SESSIONS_MAX) this.evictOldest();
    return session;
  }

  /** Evicts the least recently seen session. */
  private evictOldest(): void {
    const sessions = [...this.sessions.values()];
    const oldest = sessions.reduce((older, other) => (other.heard < older.heard ? other : older));
    this.awaitingRetry -= oldest.awaitingRetry.size;
    this.sessions.delete(oldest.node);
  }

  private markRetried(session: Session, hash: number, request: number): void {
    if (session.awaitingRetry.delete(hash, request)) this.awaitingRetry--;
  }
}

function newSession(node: number, incarnation: number, heard: number): Session {
  const awaitingRetry = new PendingRetries();
  const batches = { batches: [], adopted: null };
  return { node, incarnation, lastBatch: 0, acknowledged: 0, heard, ...batches, awaitingRetry };
}

/** Returns the last batch if it holds imported results and has capacity, otherwise adds one. */
function importBatch(session: Session): RetainedBatch {
  const { batches, adopted, acknowledged } = session;
  if (adopted?.hasCapacity && batches.at(-1) === adopted) return adopted;
  const batch = new RetainedBatch(session, acknowledged, IMPORT_BATCH_SIZE);
  session.adopted = batch;
  batches.push(batch);
  return batch;
}

/** Decodes `SessionImage.results`. */
function retainedIn(node: number, incarnation: number, results: readonly unknown[]) {
  if (Array.isArray(results[0])) return (results as PackedRetainedResult[]).map(unpackRetained);
  const retained: RetainedResult[] = [];
  for (let at = 0; at < results.length; at += 3) {
    const [request, hash] = [results[at] as number, results[at + 1] as number];
    const plain = results[at + 2] as PackedResult | Exclude<Result, object>;
    const result = typeof plain === "object" && plain !== null ? unpackResult(plain) : plain;
    retained.push({ node, incarnation, request, hash, result });
  }
  return retained;
}

/** Visits a session's unacknowledged results and the requests that await their retry. */
function eachRetained(session: Session, visit: (retained: RetainedResult) => void): void {
  const { node, incarnation, acknowledged, batches, awaitingRetry } = session;
  const give = (request: number, hash: number, result: Result) => {
    // Acknowledged results may linger here, but not on a replica restored from a snapshot.
    if (request >= acknowledged) visit({ node, incarnation, request, hash, result });
  };
  for (const batch of batches) batch.each(give);
  awaitingRetry.each((hash, request) => give(request, hash, AWAITING_RETRY));
}
