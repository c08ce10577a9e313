/** The producer's side of the jobs that transactions add (docs/internals/queues.md). */
import { randomUUIDv7 } from "node:crypto";
import { within } from "../../base/flow/deadline.ts";
import {
  type JobDispatch,
  type JobRoute,
  type PreparedJob,
  preparedJobs,
} from "../../calls/transactions/jobs.ts";
import type { Archive } from "./archive/archive.ts";
import type { Inbox, InboxOrder } from "./archive/inbox.ts";
import { type Enqueue, HEAD_KEY, type Write } from "./archive/keys.ts";
import type { QueueConnection } from "./connection.ts";
import { type JobOptions, type NewJob, newJob, unpackJob } from "./job.ts";
import { type JobRecord, withGeneratedId } from "./record.ts";
import { idBytes, storedBytes } from "./state.ts";

/** After this many jobs in a row that did not need the inbox, it is worth waiting to get out of it. */
const STREAK_MIN = 32;
/** The longest that a committed transaction waits for the move of its jobs. */
const MOVE_WAIT_MS_MAX = 250;
/** The further jobs after which a transaction waits again, if a wait was in vain. */
const FUTILE_WAIT_JOBS = 1_000;
/** A producer checks whether the head must evict each time that it has added this much. */
const CHECKED_BYTES = 128 * 1024;

/**
 * Prepares jobs, and keeps them in order although some go to the head and others to the inbox.
 *
 * A job follows the node's earlier jobs into the inbox until those have moved. Under steady load
 * that would never end. So once the inbox is rarely needed, a transaction that uses it resolves
 * only after the move, and no later job has to follow it.
 */
export class TransactionJobs {
  readonly connection: QueueConnection;
  readonly order: InboxOrder;
  private readonly archive: Archive;
  private readonly inbox: Inbox;
  private uncheckedBytes = 0;

  constructor(connection: QueueConnection, archive: Archive, inbox: Inbox) {
    this.connection = connection;
    this.archive = archive;
    this.inbox = inbox;
    this.order = inbox.order;
  }

  /** Returns the key and the command that add a job. @throws `INVALID_OPTION` or `DATA_CLONE` */
  prepare(data: unknown, options: JobOptions | undefined): Write {
    // Ids in time order are neighbours in the archive's ordered index, which makes eviction cheaper.
    const random = randomUUIDv7();
    // Validates the options as given.
    if (options !== undefined) newJob(undefined, options);
    const job = this.connection.newJob(data, { ...options, id: options?.id ?? random });
    return this.register(job, random);
  }

  /** Prepares another job like an earlier one, without encoding its data again. */
  prepareLike({ job, place }: Enqueue): Write {
    const random = randomUUIDv7();
    // Only a job with a custom id has a place.
    if (place !== undefined) return this.register(job, random);
    const [record, id, delay, priority] = unpackJob(job);
    return this.register(
      [withGeneratedId(record, id as string, random), random, delay, priority],
      random,
    );
  }

  private register(job: NewJob, random: string): Write {
    const [record, id] = unpackJob(job) as [JobRecord, string, number, number];
    const write = this.inbox.writeOf(job, random);
    const bytes = storedBytes(record) + idBytes(id);
    preparedJobs.set(write[1], new Prepared(this, id, bytes, id === random));
    return write;
  }

  /** As `PreparedJob.dispatch`. */
  dispatch(route: JobRoute, bytes: number): JobDispatch {
    const { order } = this;
    const isRare = order.streak >= STREAK_MIN;
    order.streak = route === "inbox" ? Math.min(order.streak, 0) : order.streak + 1;
    if (route === "head")
      return { end: (outcome) => void (outcome === "not applied" || this.addedToHead(bytes)) };
    if (!isRare) order.committing++;
    return {
      end: (outcome, waitMsMax) => {
        if (!isRare) order.committing--;
        if (outcome === "not applied") return undefined;
        if (isRare && outcome === "applied") return this.awaitMove(waitMsMax);
        this.leaveInInbox();
        return undefined;
      },
    };
  }

  private leaveInInbox(): void {
    this.order.committed++;
    this.inbox.expectJobs();
  }

  private async awaitMove(waitMsMax: number): Promise<void> {
    const moving = this.inbox.moveAll().catch(() => false);
    if ((await within(moving, Math.min(waitMsMax, MOVE_WAIT_MS_MAX), undefined)) === true) return;
    this.order.streak = -FUTILE_WAIT_JOBS;
    this.leaveInInbox();
  }

  /** The result of a transaction's command is only an id, so it cannot assign a task as `add` does. */
  private addedToHead(bytes: number): void {
    this.uncheckedBytes += bytes;
    if (this.uncheckedBytes < CHECKED_BYTES) return;
    this.uncheckedBytes = 0;
    // After a failure, the next check evicts, or the move of the first job that the head refuses.
    this.evictIfDue().catch(() => {});
  }

  private async evictIfDue(): Promise<void> {
    const view = await this.connection.view({ view: "archive" });
    if (view?.task === "evict") await this.archive.maintain();
  }
}

class Prepared implements PreparedJob {
  readonly headKey = HEAD_KEY;
  readonly id: string;
  private readonly producer: TransactionJobs;
  private readonly bytes: number;
  /** Whether no other job can have its id. The head cannot check the archive or the inbox for one. */
  private isUnique: boolean;

  constructor(producer: TransactionJobs, id: string, bytes: number, isUnique: boolean) {
    this.producer = producer;
    this.id = id;
    this.bytes = bytes;
    this.isUnique = isUnique;
  }

  get keyspace(): unknown {
    return this.producer.connection.keyspace;
  }

  get route(): JobRoute {
    if (!this.isUnique) return "inbox";
    return this.producer.order.isEmpty ? "head" : "behind";
  }

  dispatch(route: JobRoute): JobDispatch {
    this.isUnique = false;
    return this.producer.dispatch(route, this.bytes);
  }
}
