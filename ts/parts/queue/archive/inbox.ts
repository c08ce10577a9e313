/**
 * Jobs that an application's transaction adds. Such a transaction writes a key of its own, because
 * one that touched the head would conflict with every worker. A process then moves the jobs to the
 * head in batches: the producer right after the commit, or a worker if the producer has died.
 */

import { randomUUID } from "node:crypto";
import { pause } from "../../../base/flow/deadline.ts";
import { RaftKVError } from "../../../node/core-api.ts";
import { type QueueConnection, TERMINAL_CODES } from "../connection.ts";
import { COUNTED_MAX } from "../head-queries.ts";
import { type JobOptions, newJob, unpackJob } from "../job.ts";
import { bytesOf } from "../record.ts";
import { type Archive, hasArchive, type Step } from "./archive.ts";
import { deleteOf, type InboxJob, type InboxKey, type QueueKey, type Write } from "./keys.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX } from "./moves.ts";

/** The polling interval doubles from the first bound to the second. */
const POLL_MS_MIN = 2;
const POLL_MS_MAX = 1_000;
/**
 * Each move holds up the workers. Behind a backlog, a poll therefore first collects jobs for a
 * multiple of the time that the last one took, from this minimum up to `POLL_MS_MAX`.
 */
const COLLECTING_MS_MIN = 100;
const COLLECTING_FACTOR = 10;
/** How long a producer polls after preparing a job. Its transaction may still be retrying. */
const EXPECTING_MS = 10_000;

/** The numbers of jobs in the inbox. */
export interface InboxCounts {
  readonly waiting: number;
  readonly delayed: number;
}

/** Prepares inbox jobs and moves them to the head. */
export class Inbox {
  private readonly connection: QueueConnection;
  private readonly archive: Archive;
  private readonly isReady: (isDoubted: boolean) => Promise<boolean>;
  private sequence = 0;
  /** The time in the latest key that a caller has waited for. */
  private wantedUntil = 0;
  private collectingMs = COLLECTING_MS_MIN;
  private isWatching = false;
  private expectsUntil = 0;
  private interval = POLL_MS_MAX;
  private timer: NodeJS.Timeout | undefined;
  private isPolling = false;

  /** `isReady` tries to give the queue an archive, and returns whether it has one. */
  constructor(connection: QueueConnection, archive: Archive, isReady: Inbox["isReady"]) {
    this.connection = connection;
    this.archive = archive;
    this.isReady = isReady;
  }

  /** Returns the key and the command that add a job. @throws `INVALID_OPTION` or `DATA_CLONE` */
  prepare(data: unknown, options: JobOptions | undefined): Write {
    const random = randomUUID();
    // Validates the options as given.
    if (options !== undefined) newJob(undefined, options);
    const job = this.connection.newJob(data, { ...options, id: options?.id ?? random });
    const [record, id, delay] = unpackJob(job);
    const customId = id === random ? [] : [id as string];
    // Microseconds also order the jobs of a process's other handles.
    this.sequence = Math.max(this.sequence + 1, Math.floor(performance.now() * 1000));
    const key: InboxKey = [
      "inbox",
      Date.now(),
      this.sequence,
      random,
      bytesOf(record),
      delay,
      ...customId,
    ];
    this.expectsUntil = performance.now() + EXPECTING_MS;
    if (this.interval > POLL_MS_MIN) {
      clearTimeout(this.timer);
      this.timer = undefined;
      this.interval = POLL_MS_MIN;
    }
    this.schedule();
    return [key, { type: "enqueue", job }];
  }

  /** Starts or stops the polling that workers need. It also detects the end of a restore. */
  setWatching(isWatching: boolean): void {
    this.isWatching = isWatching;
    this.schedule();
  }

  private schedule(): void {
    const isWanted = this.isWatching || performance.now() < this.expectsUntil;
    if (!isWanted || this.isPolling || this.timer !== undefined) return;
    this.timer = setTimeout(() => void this.poll(), this.interval).unref();
  }

  private async poll(): Promise<void> {
    this.timer = undefined;
    this.isPolling = true;
    this.interval = Math.min(2 * this.interval, POLL_MS_MAX);
    try {
      // A restore may have replaced the head with one that has no archive.
      const isSlow = this.interval === POLL_MS_MAX;
      if (await this.isReady(isSlow)) {
        if (isSlow) await this.archive.recover();
        await this.drain(true);
      }
    } catch (error) {
      if (error instanceof RaftKVError && TERMINAL_CODES.has(error.code)) {
        [this.isWatching, this.expectsUntil] = [false, 0];
      }
    }
    this.isPolling = false;
    this.schedule();
  }

  /** Counts the jobs in the inbox, except for those that a move will drop as duplicates. */
  async count(): Promise<InboxCounts> {
    const counts = { waiting: 0, delayed: 0 };
    const count = (key: InboxKey) =>
      counts[key[5] > 0 && key[1] + key[5] > Date.now() ? "delayed" : "waiting"]++;
    const byId = new Map<string, InboxKey>();
    const range = { prefix: ["inbox"], limit: MOVE_KEYS_MAX };
    let left = COUNTED_MAX;
    for await (const { key } of this.connection.scan<InboxKey>(range)) {
      const id = key[6];
      if (id === undefined) count(key);
      else if (!byId.has(id)) byId.set(id, key);
      if (--left === 0) break;
    }
    const ids = [...byId.keys()];
    for (let at = 0; at < ids.length; at += MOVE_KEYS_MAX) {
      for (const id of await this.takenIds(ids.slice(at, at + MOVE_KEYS_MAX))) byId.delete(id);
    }
    byId.forEach(count);
    return counts;
  }

  /** Returns those ids that are in use in the head or in the archive. */
  private async takenIds(ids: readonly string[]): Promise<string[]> {
    const views = await Promise.all(ids.map((id) => this.connection.view({ view: "state", id })));
    const inHead = ids.filter((_, at) => views[at]?.state !== undefined);
    const hasArchivedIds = views.some((view) => view !== undefined && view.idsVersion !== 0);
    return hasArchivedIds ? [...inHead, ...(await this.archive.findIds(ids))] : inHead;
  }

  /** Moves the jobs that were committed before this call, unless a restore is in progress. */
  async drain(isPoll = false): Promise<void> {
    const { archive, connection } = this;
    const range = { prefix: ["inbox"], reverse: true, limit: 1 };
    let last: InboxKey | undefined;
    for await ({ key: last } of this.connection.scan<InboxKey>(range)) break;
    if (last === undefined) return;
    const view = isPoll ? await connection.view({ view: "archive" }) : undefined;
    if (view?.hasArchivedWaiting) await pause(this.collectingMs, undefined, true);
    const since = performance.now();
    // Jobs move in key order, so each move brings this one closer, and it is the last to go.
    while ((await connection.query("summary", last)) !== undefined) {
      this.wantedUntil = Math.max(this.wantedUntil, last[1]);
      const step = await archive.lock.run(this.moveFirst);
      const collectingMs = COLLECTING_FACTOR * (performance.now() - since);
      this.collectingMs = Math.min(POLL_MS_MAX, Math.max(COLLECTING_MS_MIN, collectingMs));
      if (step === "idle" || (step === "outdated" && (await archive.isRestoring()))) return;
    }
  }

  private readonly moveFirst = async (): Promise<Step> => {
    const { archive, connection, wantedUntil } = this;
    const view = await archive.makeRoom();
    if (!hasArchive(view)) return "idle";
    const keys: QueueKey[] = [];
    let bytes = 0;
    const range = { prefix: ["inbox"], limit: MOVE_KEYS_MAX };
    for await (const { key } of connection.scan<InboxKey>(range)) {
      // Another process has moved the wanted jobs.
      if (keys.length === 0 && key[1] > wantedUntil) break;
      bytes += key[4];
      if (keys.length > 0 && bytes > MOVE_BYTES_MAX) break;
      if (keys.push(key) === MOVE_KEYS_MAX) break;
    }
    if (keys.length === 0) return "idle";
    const values = await Promise.all(keys.map((key) => connection.query<InboxJob>("value", key)));
    const jobs = values.filter((value) => value !== undefined);
    if (jobs.length === 0) return "outdated";
    const taken = new Set(view.idsVersion === 0 ? [] : await archive.takenIds(jobs.map(idOf)));
    const added = firstOfEachId(jobs).filter((job) => !taken.has(idOf(job)));
    return archive.move(view, { added }, keys.map(deleteOf));
  };
}

function idOf({ job }: InboxJob): string {
  return unpackJob(job)[1] as string;
}

/**
 * Keeps the job that was committed first among those with one id. Key order only breaks ties: it
 * tells when a job was prepared, by its producer's clock.
 */
function firstOfEachId(jobs: readonly InboxJob[]): InboxJob[] {
  const owners = new Map<string, InboxJob>();
  for (const job of jobs) {
    const owner = owners.get(idOf(job));
    if (owner === undefined || job.addedAt < owner.addedAt) owners.set(idOf(job), job);
  }
  return jobs.filter((job) => owners.get(idOf(job)) === job);
}
