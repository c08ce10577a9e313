/** Finds and lists jobs, whether they are in the head or in the archive. */

import { copyValue } from "../../../base/codec/value.ts";
import { scheduler } from "../../../base/flow/scheduler.ts";
import type { KeyRange, QueueConnection } from "../connection.ts";
import { LIST_BYTES_MAX } from "../dead-letters.ts";
import { COUNTED_MAX, type HeadView, readyAt, type ViewRequest } from "../head-queries.ts";
import { jobOf, rankOf } from "../heap.ts";
import { isNumericId, PRIORITY_MAX } from "../job.ts";
import { customIdOf, type JobRecord } from "../record.ts";
import { itemOf, type JobState, type Segment, segmentBytes, slice } from "../segment.ts";
import { type Archive, type ArchiveView, hasArchive } from "./archive.ts";
import { type Archived, type InboxKey, idKey, type SegmentKey, type Summary } from "./keys.ts";

/** A job, as a segment of its own. */
export interface Located {
  readonly job: Segment;
  readonly now: number;
  /** For an archived job: the whole segment, and the view that preceded reading it. */
  readonly archived?: { readonly view: ArchiveView; readonly segment: Segment };
}

/** Jobs in order, each as a segment of its own. */
export interface Listed {
  readonly jobs: readonly Segment[];
  readonly hasMore: boolean;
}

/** The oldest archived job is sought among this many of the highest priorities. */
const PRIORITIES_MAX = 16;

/** Reads that cover both the head and the archive. */
export class JobLookup {
  private readonly connection: QueueConnection;
  private readonly archive: Archive;
  private readonly upgrade: () => Promise<void>;
  /** The reads that start at the end of this event-loop turn. */
  private readonly wanted = new Map<string, Promise<unknown>>();

  /** `upgrade` gives the queue an archive, or rejects with `UPGRADE_REQUIRED`. */
  constructor(connection: QueueConnection, archive: Archive, upgrade: () => Promise<void>) {
    this.upgrade = upgrade;
    this.connection = connection;
    this.archive = archive;
  }

  /**
   * Finds a job by its id. Repeats only while that job itself moves. During a turn it does not
   * migrate pages. @throws `UPGRADE_REQUIRED`
   */
  async locate(id: string, isInTurn = false): Promise<Located | undefined> {
    for (;;) {
      const request = { view: "job", id } as const;
      const view = await (isInTurn ? this.connection.view(request) : this.completeView(request));
      const [job] = view?.segments ?? [];
      if (view !== undefined && job !== undefined) return { job, now: view.now };
      if (!hasArchive(view)) return undefined;
      const segment = await this.segmentOf(id);
      const at = segment === undefined ? -1 : indexOf(segment, id);
      if (segment !== undefined && at >= 0) {
        return { job: slice(segment, at, at + 1), now: view.now, archived: { view, segment } };
      }
      if (!(await this.mayHaveMoved(id, view))) return undefined;
    }
  }

  /** Checks a miss in both places, because the job may have moved between the two reads. */
  private async mayHaveMoved(id: string, before: ArchiveView): Promise<boolean> {
    const after = await this.connection.view({ view: "state", id });
    if (after?.version === before.version) return after.state !== undefined;
    if (after?.state !== undefined) return true;
    const segment = await this.segmentOf(id);
    return segment !== undefined && indexOf(segment, id) >= 0;
  }

  private async segmentOf(id: string): Promise<Segment | undefined> {
    const pointer = await this.connection.query<Archived>("value", idKey(id));
    const isNumber = /^[1-9]\d{0,14}$/.test(id);
    const key =
      pointer?.key ?? (isNumber ? await this.keyAt("waiting", PRIORITY_MAX, +id) : undefined);
    return key && (await this.archive.read([key]))[0];
  }

  /** Returns the key of the last segment of a rank that starts at or before a job. */
  private keyAt(state: JobState, rank: number, job: number): Promise<SegmentKey | undefined> {
    return this.firstKey({ start: [state, rank], end: [state, rank, job + 1], reverse: true });
  }

  private async firstKey<Key = SegmentKey>(range: Partial<KeyRange>): Promise<Key | undefined> {
    for await (const { key } of this.connection.scan<Key>({ ...range, limit: 1 })) return key;
    return undefined;
  }

  /** Lists the jobs of a state that follow a heap item. @throws `UPGRADE_REQUIRED` */
  async list(state: JobState, after: string, limit: number): Promise<Listed> {
    const request = { view: "list", state, after, limit } as const;
    const read = (view: HeadView | undefined): Listed => {
      return { jobs: view?.segments ?? [], hasMore: view?.hasMore === true };
    };
    const readHead = () =>
      this.share(JSON.stringify(request), () =>
        state === "waiting" ? this.completeView(request) : this.connection.view(request),
      );
    const view = await readHead();
    if (!hasArchive(view) || state === "active") return copyValue(read(view));
    const sources = [read(view), await this.listArchived(state, after, limit)];
    // A job that was loaded between the two reads was in neither.
    const { version } = (await this.connection.view({ view: "archive" })) ?? view;
    if (version !== view.version) sources.push(read(await readHead()));
    return copyValue(merge(sources, limit));
  }

  private async listArchived(state: JobState, after: string, limit: number): Promise<Listed> {
    const [rank, job] = after === "" ? [0, 0] : [rankOf(after), jobOf(after)];
    const mayBeInRun = state === "waiting" && rank === PRIORITY_MAX;
    const start = (mayBeInRun && (await this.keyAt(state, rank, job))) || [state, rank, job];
    const jobs: Segment[] = [];
    let keys: SegmentKey[] = [];
    let [bytes, unread] = [0, 0];
    const read = async () => {
      for (const segment of await this.readShared(keys)) {
        const all = segment?.records.map((_, at) => slice(segment, at, at + 1)) ?? [];
        jobs.push(...all.filter((one) => itemOf(one) > after));
      }
      [keys, unread] = [[], 0];
    };
    const range = {
      start,
      end: [state, Number.MAX_SAFE_INTEGER],
      limit: Math.min(limit + 2, 1000),
    };
    for await (const { key } of this.connection.scan<SegmentKey>(range)) {
      if (jobs.length >= limit || bytes > LIST_BYTES_MAX) {
        await read();
        if (jobs.length > 0) return { jobs, hasMore: true };
      }
      keys.push(key);
      bytes += key[3];
      unread += key[3];
      // A few keys may hold enough jobs, so read as soon as they could.
      if (jobs.length + keys.length >= limit || unread > LIST_BYTES_MAX / 64) await read();
    }
    await read();
    return { jobs, hasMore: false };
  }

  /** A segment holds up to 200 jobs, and a page or a status usually needs only its first. */
  private readShared(keys: readonly SegmentKey[]): Promise<(Segment | undefined)[]> {
    return Promise.all(
      keys.map((key) => this.share(key.join(), async () => (await this.archive.read([key]))[0])),
    );
  }

  /**
   * Reads once for all callers of an event-loop turn, which must not modify the result. For reads
   * that take milliseconds, such as the views that walk all jobs in the head.
   */
  private share<Result>(name: string, read: () => Promise<Result>): Promise<Result> {
    return this.wanted.getOrInsertComputed(name, async () => {
      await scheduler.turnEnd();
      this.wanted.delete(name);
      return read();
    }) as Promise<Result>;
  }

  /** Counts the archived jobs that are due. */
  async countDue({ now }: HeadView): Promise<number> {
    const range = { start: ["delayed"], end: ["delayed", now + 1], limit: 1_000 };
    let count = 0;
    for await (const _ of this.connection.scan(range)) if (++count === COUNTED_MAX) break;
    return count;
  }

  /** Returns how long the oldest runnable job has waited, or `null` if that is unknown. */
  async oldestAge(): Promise<number | null> {
    const view = await this.share("oldest", () => this.connection.view({ view: "oldest" }));
    if (!view) return null;
    const keys: SegmentKey[] = [];
    for (let rank = 0; view.hasArchivedWaiting && keys.length < PRIORITIES_MAX;) {
      const end = ["waiting", Number.MAX_SAFE_INTEGER];
      const key = await this.firstKey({ start: ["waiting", rank], end });
      if (key === undefined) break;
      keys.push(key);
      rank = key[1] + 1;
    }
    const times = [...view.segments, ...(await this.readShared(keys))].map(
      (job) => job && readyAt(job),
    );
    if (view.hasDueJobs) times.push((await this.firstKey({ prefix: ["delayed"] }))?.[1]);
    if (hasArchive(view)) times.push(await this.firstInInbox());
    const since = Math.min(...times.map((time) => time ?? Infinity));
    return since === Infinity ? null : Math.max(0, view.now - since);
  }

  /** Returns when the job under the first inbox key is due. */
  private async firstInInbox(): Promise<number | undefined> {
    const range = { prefix: ["inbox"], limit: 1, query: "summary" } as const;
    for await (const { key, value } of this.connection.scan<InboxKey, Summary>(range)) {
      const place = value.place ?? key;
      return place[1] + place[5];
    }
    return undefined;
  }

  /** Reads the head after migrating any legacy pages, because no lookup covers those. */
  async completeView(request: ViewRequest): Promise<HeadView | undefined> {
    for (;;) {
      const view = await this.connection.view(request);
      if (view?.page === undefined) return view;
      if (!hasArchive(view)) await this.upgrade();
      // Idle means that the page is missing.
      else if ((await this.archive.step()) === "idle") return this.connection.view(request);
    }
  }
}

function indexOf({ first, records }: Segment, id: string): number {
  if (!isNumericId(id)) return records.findIndex((record) => customIdOf(record) === id);
  // A renumbered job has its first number as its id, and a segment of its own.
  if (customIdOf(records[0] as JobRecord) === id) return 0;
  const record = records[Number(id) - first] as JobRecord | undefined;
  return record !== undefined && customIdOf(record) === undefined ? Number(id) - first : -1;
}

/** Merges sorted lists, up to the point at which one of them was cut short. */
function merge(sources: readonly Listed[], limit: number): Listed {
  const ends = sources.filter(({ hasMore }) => hasMore).map(({ jobs }) => jobs.at(-1) as Segment);
  const [end] = ends.map(itemOf).sort();
  const all = new Map(sources.flatMap(({ jobs }) => jobs.map((job) => [itemOf(job), job])));
  const jobs: Segment[] = [];
  let bytes = 0;
  for (const item of [...all.keys()].sort()) {
    const isFull = jobs.length === limit || bytes > LIST_BYTES_MAX;
    if (isFull || (end !== undefined && item > end)) return { jobs, hasMore: true };
    const job = all.get(item) as Segment;
    jobs.push(job);
    bytes += segmentBytes(job);
  }
  return { jobs, hasMore: end !== undefined };
}
