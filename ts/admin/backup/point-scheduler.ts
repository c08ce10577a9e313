/** Decides when this member writes a restore point, and writes it under the fleet's lock. */

import type { PointOptions, PointResult } from "../../backup/writing/point.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { ENDED, pause, within } from "../../base/flow/deadline.ts";
import type {
  BeginRestorePoint,
  PointFailure,
  PointProgress,
  ReportRestorePoint,
  RestorePointsRecord,
  WrittenPoint,
} from "../../cluster/placement/restore-points.ts";
import { schedule } from "../../cluster/timer.ts";
import type { RestorePointSettings } from "../../config/options/backup-options.ts";

/** The longest time between two looks at the fleet's record. */
const POLL_MS_MAX = 1_000;
/** The head start of the member whose turn it is. */
const HEAD_START_MS_MAX = 5_000;
const FIRST_RETRY_MS = 2_000;
/** Expiry reads the whole destination, so it runs less often than points are written. */
const EXPIRY_INTERVAL_MS_MAX = 3_600_000;
/** How soon a member looks again for a point that it could not find. */
const RECHECK_INTERVALS = 10;
/** How long `close` waits for an aborted attempt to let go of its files and sockets. */
const CLOSE_WAIT_MS = 500;
/** How long a process that ends waits for an overdue point which makes no progress. */
const LAST_POINT_STALL_MS = 10_000;
/** Messages and omissions are replicated. */
const MESSAGE_LENGTH_MAX = 1_000;
const OMISSIONS_MAX = 20;

/** The cluster and the destination, as the scheduler needs them. */
export interface PointSchedulerPorts {
  readonly node: number;
  readonly nodeName: string;
  /** Milliseconds for which the lock outlives its last renewal. */
  readonly lockPeriod: number;
  /** The local copy of the fleet's record. */
  record(): RestorePointsRecord | undefined;
  /** Whether the sender holds the lock afterwards. `record` is then up to date. @throws `UPGRADE_REQUIRED` */
  send(command: BeginRestorePoint | ReportRestorePoint): Promise<boolean>;
  /** Whether the local directory or fleet shows an unfinished restore. */
  isRestoring(): boolean;
  /** Brings the local directory up to date. */
  syncDirectory(): Promise<void>;
  /** Whether any keyspace has a key that a mere start does not create, as last reported. */
  hasKeys(): boolean;
  /** The same by reading the shards. It also counts jobs, and the state of consensus groups. */
  hasData(signal: AbortSignal): Promise<boolean>;
  hasPointsOfOthers(signal: AbortSignal): Promise<boolean>;
  /** Whether this member finds that point at its destination. */
  hasPoint(point: WrittenPoint, signal: AbortSignal): Promise<boolean>;
  /** Whether this member can write points, and no other would once it has ended. */
  isOnlyWriter(): boolean;
  /** Writes a point after those in `record`. */
  write(
    options: Omit<PointOptions, "keepMs"> & { readonly signal: AbortSignal },
  ): Promise<PointResult>;
  expire(signal: AbortSignal): Promise<void>;
  warn(error: RaftKVError): void;
  info(message: string): void;
}

/**
 * Runs on every member that has the `backup` option. When a point is due, one of them takes the lock
 * in the fleet's record, and renews it until the point is written and old ones are expired.
 *
 * - The last writer has a head start, so that the work stays on one machine. After a failure the
 *   others have it, since the cause may be local.
 * - A lock is taken over once its record has not changed for the lock period. Its holder gives up
 *   earlier. Both measure with their own monotonic clocks.
 * - A point is committed only while the lock is held and no restore has begun since it started.
 */
export class PointScheduler {
  /** Why this member could not continue the last point's series, if it has looked and could not. */
  destinationProblem: string | undefined;
  private readonly ports: PointSchedulerPorts;
  private readonly settings: RestorePointSettings;
  private readonly backoff: Backoff;
  private readonly closing = new AbortController();
  private readonly running: Promise<unknown>;
  private attempt: AbortController | undefined;
  /** The work on a point, from asking for the lock to releasing it. */
  private writing: Promise<void> | undefined;
  /** How this process's latest attempt ended. */
  private outcome: "none" | "written" | "failed" = "none";
  /** Counts the progress reports of all attempts. */
  private steps = 0;
  private readonly beforeExit = () => void this.finish();
  /** The record as last seen, and the monotonic times since which its parts have been so. */
  private seen = { version: -1, changedAt: 0, attempt: -1, attemptedAt: 0 };
  private dueSince: number | undefined;
  /** Consecutive failures to ask for the lock, which the fleet cannot record. */
  private unrecorded = { failures: 0, retryAt: 0 };
  /** The codes that were logged since the last point. */
  private logged = { after: "", codes: new Set<string>() };

  constructor(ports: PointSchedulerPorts, settings: RestorePointSettings) {
    this.ports = ports;
    this.settings = settings;
    this.backoff = new Backoff(FIRST_RETRY_MS, settings.every);
    this.running = Promise.all([
      this.repeat(() => this.writeIfDue()),
      this.repeat(this.destinationChecker()),
    ]);
    process.once("beforeExit", this.beforeExit);
  }

  /**
   * Writes an overdue point before the process ends, since a script may never live long enough for one.
   * Returns `undefined` if none is needed. A process whose attempts fail has said so, and does not wait.
   */
  finish(): Promise<void> | undefined {
    if (!this.isOverdue()) return undefined;
    const write = async () => {
      await this.writing;
      if (this.isOverdue()) await this.writeOnce();
    };
    return this.waitWhileProgressing(write());
  }

  private isOverdue(): boolean {
    const { ports, outcome } = this;
    if (outcome === "failed" || this.closing.signal.aborted) return false;
    if (!ports.isOnlyWriter() || ports.isRestoring()) return false;
    const ageMs = Math.abs(Date.now() - (ports.record()?.last?.time ?? 0));
    // A service that keeps its schedule does not wait for the point that has just become due.
    return ageMs >= (outcome === "written" ? 2 : 1) * this.settings.every;
  }

  private async waitWhileProgressing(work: Promise<void>): Promise<void> {
    for (let seen = -1; seen !== this.steps;) {
      seen = this.steps;
      if ((await within(work, LAST_POINT_STALL_MS, undefined)) !== ENDED) return;
    }
    const stall = `it made no progress for ${LAST_POINT_STALL_MS / 1000} seconds`;
    this.warn("an overdue restore point was not written", new RaftKVError("TIMEOUT", stall));
  }

  /** Abandons the current point if a restore has begun. */
  directoryChanged(): void {
    if (this.attempt !== undefined && this.ports.isRestoring()) this.attempt.abort();
  }

  /** Abandons the current point. Its lock runs out. */
  async close(): Promise<void> {
    process.off("beforeExit", this.beforeExit);
    this.closing.abort();
    this.attempt?.abort();
    await within(this.running, CLOSE_WAIT_MS, undefined);
  }

  private async repeat(step: () => Promise<void>): Promise<void> {
    const { signal } = this.closing;
    for (;;) {
      await pause(Math.min(POLL_MS_MAX, this.settings.every / 10), signal, true);
      if (signal.aborted) return;
      await step();
    }
  }

  private async writeIfDue(): Promise<void> {
    const isTurn = this.isTurn(this.ports.record());
    if (isTurn && performance.now() >= this.unrecorded.retryAt) await this.writeOnce();
  }

  private writeOnce(): Promise<void> {
    this.writing ??= this.lockAndRun().finally(() => {
      this.writing = undefined;
    });
    return this.writing;
  }

  private async lockAndRun(): Promise<void> {
    const { ports } = this;
    const record = ports.record();
    const { node, lockPeriod } = ports;
    const [version, sentAt] = [record?.version ?? 0, performance.now()];
    try {
      const command = { type: "beginRestorePoint", version, node, lockPeriod } as const;
      const holdsLock = await ports.send({ ...command, now: Date.now() });
      this.unrecorded = { failures: 0, retryAt: 0 };
      if (holdsLock && !this.closing.signal.aborted) await this.run(record, version + 1, sentAt);
    } catch (error) {
      const { failures } = this.unrecorded;
      const retryAt = performance.now() + this.backoff.delayMs(failures);
      this.unrecorded = { failures: failures + 1, retryAt };
      this.outcome = "failed";
      this.warnOnce(error);
    }
  }

  private isTurn(record: RestorePointsRecord | undefined): boolean {
    const now = performance.now();
    if (record !== undefined && record.version !== this.seen.version) {
      const { version, attempt } = record;
      const attemptedAt = attempt === this.seen.attempt ? this.seen.attemptedAt : now;
      this.seen = { version, changedAt: now, attempt, attemptedAt };
      this.dueSince = undefined;
    }
    if (this.ports.isRestoring() || (record !== undefined && !this.isDue(record, now))) {
      this.dueSince = undefined;
      return false;
    }
    this.dueSince ??= now;
    if (record === undefined || record.lockPeriod > 0) return true;
    const isFirst = (record.writer === this.ports.node) === (record.failures === 0);
    return isFirst || now - this.dueSince >= Math.min(HEAD_START_MS_MAX, 2 * this.settings.every);
  }

  private isDue(record: RestorePointsRecord, now: number): boolean {
    const unchangedMs = now - this.seen.changedAt;
    // This member's own lock is left from an attempt that has ended, or from its previous run.
    if (record.lockPeriod > 0)
      return record.writer === this.ports.node || unchangedMs >= record.lockPeriod;
    if (record.isWaitingForData && this.ports.hasKeys()) return true;
    if (record.failures > 0) return unchangedMs >= this.backoff.delayMs(record.failures - 1);
    if (record.last === null && !record.isWaitingForData) return true;
    // The time of day spans restarts, and the monotonic clock covers a clock that was set back.
    const elapsedMs = Math.max(Date.now() - record.attemptedAt, now - this.seen.attemptedAt);
    return elapsedMs >= this.settings.every;
  }

  /** One attempt. @throws if its result cannot be recorded */
  private async run(
    before: RestorePointsRecord | undefined,
    attempt: number,
    lockedAt: number,
  ): Promise<void> {
    const lock = new HeldLock(this.ports, attempt, lockedAt);
    const { signal } = lock.abandon;
    this.attempt = lock.abandon;
    try {
      const result = await this.write(before, lock);
      if (result.point !== undefined && before?.failures)
        this.ports.info("restore points are being written again");
      // Also after a failure, since expiry makes room in a full destination.
      const expires = !signal.aborted && (result.point ?? before?.last) && this.isExpiryDue(before);
      if (!expires) return await lock.report({ ...result, isDone: true });
      await lock.report(result);
      await lock.report({ ...(await this.expire(signal)), isDone: true });
    } finally {
      this.attempt = undefined;
      lock.stop();
    }
  }

  private async write(
    before: RestorePointsRecord | undefined,
    lock: HeldLock,
  ): Promise<PointProgress> {
    const { ports } = this;
    const { signal } = lock.abandon;
    const begunAt = performance.now();
    const checkNoRestore = async () => {
      await ports.syncDirectory();
      this.directoryChanged();
      signal.throwIfAborted();
    };
    try {
      await checkNoRestore();
      // A new cluster is probably about to be restored from those points.
      const mayWait = !before?.last && !ports.hasKeys() && (await ports.hasPointsOfOthers(signal));
      if (mayWait && !(await ports.hasData(signal))) return { isWaitingForData: true };
      const { point, omitted, incident } = await ports.write({
        signal,
        followsSuccess: before?.failures === 0 && before.lockPeriod === 0,
        onProgress: () => void this.steps++,
        beforeCommit: async (attempts) => {
          await checkNoRestore();
          await lock.report({ expiry: { at: 0, failure: null, ...before?.expiry, attempts } });
          if ((ports.record()?.heldAt ?? 0) > lock.attempt) lock.abandon.abort();
          signal.throwIfAborted();
        },
      });
      this.outcome = "written";
      const { id, time, keys, uploadedBytes } = point;
      const origin = { to: this.settings.to, node: ports.nodeName };
      const durationMs = Math.round(performance.now() - begunAt);
      const findings = this.announce({ omitted, incident }, before?.last);
      return { point: { id, time, keys, uploadedBytes, durationMs, ...origin, ...findings } };
    } catch (thrown) {
      if ((signal.aborted || ports.isRestoring()) && lock.loss === undefined) return {};
      const error = lock.loss ?? thrown;
      this.outcome = "failed";
      this.warnOnce(error);
      return { failure: this.describe(error) };
    }
  }

  /** Logs what a point has newly found, and returns what the status should show. */
  private announce(
    result: Omit<PointResult, "point">,
    last: WrittenPoint | null | undefined,
  ): Pick<WrittenPoint, "omitted" | "incident"> {
    const omitted = result.omitted.slice(0, OMISSIONS_MAX);
    for (const { name, reason } of omitted)
      if (!last?.omitted?.some((it) => it.name === name))
        this.warn(`restore points leave out ${name}`, new RaftKVError("BACKUP_FAILED", reason));
    let incident = last?.incident;
    if (result.incident !== undefined) {
      this.ports.warn(new RaftKVError("BACKUP_DAMAGED", result.incident));
      incident = { at: Date.now(), message: result.incident.slice(0, MESSAGE_LENGTH_MAX) };
    }
    return { ...(omitted.length > 0 && { omitted }), ...(incident && { incident }) };
  }

  private isExpiryDue(record: RestorePointsRecord | undefined): boolean {
    const intervalMs = Math.min(EXPIRY_INTERVAL_MS_MAX, this.settings.keep / 10);
    return Math.abs(Date.now() - (record?.expiry?.at ?? 0)) >= intervalMs;
  }

  private async expire(signal: AbortSignal): Promise<PointProgress> {
    const before = this.ports.record()?.expiry;
    try {
      await this.ports.expire(signal);
      return { expiry: { ...before, at: Date.now(), failure: null } };
    } catch (error) {
      if (signal.aborted) return {};
      if (!before?.failure) this.warn("old restore points could not be expired", error);
      return { expiry: { ...before, at: Date.now(), failure: this.describe(error) } };
    }
  }

  /** Looks for the last point once per writer, so that a takeover brings no surprise. */
  private destinationChecker(): () => Promise<void> {
    const { ports, settings } = this;
    let checked = { node: "", at: 0 };
    return async () => {
      const last = ports.record()?.last;
      if (!last || last.node === ports.nodeName || last.to !== settings.to) {
        checked = { node: "", at: 0 };
        this.destinationProblem = undefined;
        return;
      }
      const isRecent = performance.now() - checked.at < RECHECK_INTERVALS * settings.every;
      if (checked.node === last.node && (isRecent || this.destinationProblem === undefined)) return;
      const problem = await ports.hasPoint(last, this.closing.signal).then(
        (isFound) => (isFound ? undefined : notShared(last)),
        (error: unknown) => `cannot read the restore points: ${messageOf(error)}`,
      );
      checked = { node: last.node, at: performance.now() };
      if (problem !== undefined && this.destinationProblem === undefined)
        this.warn("this member", new RaftKVError("BACKUP_FAILED", problem), " ");
      this.destinationProblem = problem;
    };
  }

  private describe(error: unknown): PointFailure {
    const message = messageOf(error).slice(0, MESSAGE_LENGTH_MAX);
    return { at: Date.now(), node: this.ports.nodeName, code: codeOf(error), message };
  }

  private warnOnce(error: unknown): void {
    const after = this.ports.record()?.last?.id ?? "";
    if (after !== this.logged.after) this.logged = { after, codes: new Set() };
    if (this.logged.codes.has(codeOf(error))) return;
    this.logged.codes.add(codeOf(error));
    this.warn("no restore point could be written, and the cluster keeps trying", error);
  }

  private warn(what: string, cause: unknown, separator = ": "): void {
    if (this.closing.signal.aborted) return;
    const message = `${what}${separator}${messageOf(cause)}`;
    this.ports.warn(new RaftKVError(codeOf(cause), message, { cause }));
  }
}

/** Renews an attempt's lock, and abandons the attempt before another member could take it over. */
class HeldLock {
  readonly abandon: AbortController = new AbortController();
  /** Set if the attempt was abandoned because the lock could not be kept. */
  loss: RaftKVError | undefined;
  private readonly ports: PointSchedulerPorts;
  readonly attempt: number;
  private readonly stopped = new AbortController();
  private cancelExpiry: (() => void) | undefined;

  constructor(ports: PointSchedulerPorts, attempt: number, lockedAt: number) {
    this.ports = ports;
    this.attempt = attempt;
    this.renewedAt(lockedAt);
    void this.keepRenewing();
  }

  /** Renews the lock. @throws if it is lost, or the fleet is unavailable */
  async report(progress: PointProgress): Promise<void> {
    const sentAt = performance.now();
    const command = { type: "reportRestorePoint", attempt: this.attempt, ...progress } as const;
    if (!(await this.ports.send(command))) throw this.lose();
    this.renewedAt(sentAt);
  }

  stop(): void {
    this.stopped.abort();
    this.cancelExpiry?.();
  }

  private async keepRenewing(): Promise<void> {
    const { signal } = this.stopped;
    for (;;) {
      await pause(this.ports.lockPeriod / 4, signal, true);
      if (signal.aborted || this.abandon.signal.aborted) return;
      // A later renewal may still be in time.
      await this.report({}).catch(() => undefined);
    }
  }

  private renewedAt(time: number): void {
    if (this.stopped.signal.aborted) return;
    this.cancelExpiry?.();
    const leftMs = time + this.ports.lockPeriod - performance.now();
    this.cancelExpiry = schedule(Math.max(0, leftMs), () => this.lose());
  }

  private lose(): RaftKVError {
    const message = "this member could not renew its lock in time, and abandoned the point";
    const error = new RaftKVError("TIMEOUT", message);
    if (!this.abandon.signal.aborted) this.loss = error;
    this.abandon.abort();
    return error;
  }
}

function codeOf(error: unknown): PointFailure["code"] {
  return error instanceof RaftKVError ? error.code : "BACKUP_FAILED";
}

function notShared({ to, node }: WrittenPoint): string {
  return (
    `does not find the restore points that ${node} writes to ${to}, so they would be lost with ` +
    "that machine. Use object storage, or a directory that all members share"
  );
}
