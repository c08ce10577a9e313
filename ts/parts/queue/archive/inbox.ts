/**
 * Jobs that an application's transaction adds. Such a transaction writes a key of its own, because
 * one that touched the head would conflict with every worker. A process then moves the jobs to the
 * head in batches: the producer right after the commit, or a worker if the producer has died.
 */
import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../../node/core-api.ts";
import { type QueueConnection, TERMINAL_CODES } from "../connection.ts";
import { COUNTED_MAX } from "../head-queries.ts";
import { bytesOf, type JobOptions, newJob, unpackJob } from "../job.ts";
import { type Archive, hasArchive, type Step } from "./archive.ts";
import { deleteOf, type InboxJob, type InboxKey, type QueueKey, type Write } from "./keys.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX } from "./moves.ts";

/** The polling interval doubles from the first bound to the second. */
const POLL_MS_MIN = 2;
const POLL_MS_MAX = 1_000;
/** How long a producer polls after preparing a job. Its transaction may still be retrying. */
const EXPECTING_MS = 10_000;

/** Prepares inbox jobs and moves them to the head. */
export class Inbox {
  private readonly connection: QueueConnection;
  private readonly archive: Archive;
  private readonly isReady: (isDoubted: boolean) => Promise<boolean>;
  private sequence = 0;
  private moving: Promise<Step> | undefined;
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
    const job = newJob(data, { ...options, id: options?.id ?? random });
    const [record, , delay] = unpackJob(job);
    const key: InboxKey = ["inbox", Date.now(), this.sequence++, random, bytesOf(record), delay];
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
        await this.drain();
      }
    } catch (error) {
      if (error instanceof RaftKVError && TERMINAL_CODES.has(error.code)) {
        [this.isWatching, this.expectsUntil] = [false, 0];
      }
    }
    this.isPolling = false;
    this.schedule();
  }

  /** Counts the jobs in the inbox. */
  async count(): Promise<{ waiting: number; delayed: number }> {
    const counts = { waiting: 0, delayed: 0 };
    const range = { prefix: ["inbox"], limit: MOVE_KEYS_MAX };
    for await (const { key } of this.connection.scan<InboxKey>(range)) {
      counts[key[5] > 0 && key[1] + key[5] > Date.now() ? "delayed" : "waiting"]++;
      if (counts.waiting + counts.delayed === COUNTED_MAX) break;
    }
    return counts;
  }

  /** Moves the jobs that were committed before this call, unless a restore is in progress. */
  async drain(): Promise<void> {
    const range = { prefix: ["inbox"], reverse: true, limit: 1 };
    let last: InboxKey | undefined;
    for await ({ key: last } of this.connection.scan<InboxKey>(range)) break;
    while (last !== undefined) {
      this.moving ??= this.moveFirst().finally(() => {
        this.moving = undefined;
      });
      const step = await this.moving;
      if (step === "idle" || (step === "outdated" && (await this.archive.isRestoring()))) return;
      // Jobs move in key order, so the earlier ones are gone once this one is.
      if ((await this.connection.query("value", last)) === undefined) return;
    }
  }

  private async moveFirst(): Promise<Step> {
    const { archive, connection } = this;
    const view = await connection.view({ view: "archive" });
    if (!hasArchive(view)) return "idle";
    if (view.lacksRoom) return archive.step();
    const keys: QueueKey[] = [];
    let bytes = 0;
    const range = { prefix: ["inbox"], limit: MOVE_KEYS_MAX };
    for await (const { key } of connection.scan<InboxKey>(range)) {
      bytes += key[4];
      if (keys.length > 0 && bytes > MOVE_BYTES_MAX) break;
      if (keys.push(key) === MOVE_KEYS_MAX) break;
    }
    const values = await Promise.all(keys.map((key) => connection.query<InboxJob>("value", key)));
    const jobs = values.filter((value) => value !== undefined);
    if (jobs.length === 0) return "outdated";
    const idOf = ({ job }: InboxJob) => unpackJob(job)[1] as string;
    const taken = new Set(view.idsVersion === 0 ? [] : await archive.takenIds(jobs.map(idOf)));
    const added = jobs.filter((job) => !taken.has(idOf(job)));
    return archive.move(view, { added }, keys.map(deleteOf));
  }
}
