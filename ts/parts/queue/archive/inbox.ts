/**
 * The jobs of an application's transactions that cannot go straight to the head. Each gets a key of
 * its own. A process then moves them to the head in batches: the producer right after the commit, or
 * a worker if the producer has died.
 */

import { pause } from "../../../base/flow/deadline.ts";
import { readAll } from "../../../base/flow/read-all.ts";
import { isTerminal } from "../../part-calls.ts";
import { type QueueConnection, READS_IN_FLIGHT_MAX, type Transactor } from "../connection.ts";
import { COUNTED_MAX } from "../head-queries.ts";
import { type NewJob, unpackJob } from "../job.ts";
import { bytesOf } from "../record.ts";
import { type Archive, hasArchive } from "./archive.ts";
import {
  CANCELLED_KEY,
  deleteOf,
  type InboxJob,
  type InboxKey,
  inboxKeyOf,
  type Summary,
  type Write,
} from "./keys.ts";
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
/** How long a producer polls after a commit. One with an unknown outcome may take effect later. */
const EXPECTING_MS = 10_000;
/** Bounds the memory of a pass. A larger inbox is sorted in parts. */
const SORTED_MAX = 100_000;

/** A job's key in the inbox, and the key that gives its order, size and delay. */
interface Entry {
  readonly key: InboxKey;
  readonly place: InboxKey;
}

/** The numbers of jobs in the inbox. */
export interface InboxCounts {
  readonly waiting: number;
  readonly delayed: number;
}

/** A node's jobs in a queue's inbox that its later jobs must not overtake. Its handles share this. */
export class InboxOrder {
  private static readonly all = new WeakMap<Transactor, Map<string, InboxOrder>>();
  /** The jobs whose transactions are committing. */
  committing = 0;
  /** The number of jobs that were committed so far. */
  committed = 0;
  /** The jobs since the last one that the head could not take. */
  streak = 0;
  private moved = 0;

  static of(kv: Transactor, queue: string): InboxOrder {
    const orders = InboxOrder.all.getOrInsertComputed(kv, () => new Map());
    return orders.getOrInsertComputed(queue, () => new InboxOrder());
  }

  get isEmpty(): boolean {
    return this.committing === 0 && this.moved === this.committed;
  }

  /** Records that the jobs up to an earlier value of `committed` have left the inbox. */
  markMoved(committed: number): void {
    this.moved = Math.max(this.moved, committed);
  }
}

/** Names the keys of inbox jobs, and moves the jobs to the head. */
export class Inbox {
  readonly order: InboxOrder;
  private readonly connection: QueueConnection;
  private readonly archive: Archive;
  private readonly isReady: (isDoubted: boolean) => Promise<boolean>;
  private sequence = 0;
  private collectingMs = COLLECTING_MS_MIN;
  private watching: AbortController | undefined;
  /** The latest pass, and the one that has yet to start listing, which callers can join. */
  private passes: Promise<unknown> = Promise.resolve();
  private nextPass: Promise<boolean> | undefined;
  private expectsUntil = 0;
  private interval = POLL_MS_MAX;
  private timer: NodeJS.Timeout | undefined;
  private isPolling = false;

  /** `isReady` tries to give the queue an archive, and returns whether it has one. */
  constructor(connection: QueueConnection, archive: Archive, isReady: Inbox["isReady"]) {
    this.order = InboxOrder.of(connection.kv, connection.keyspace.name);
    this.connection = connection;
    this.archive = archive;
    this.isReady = isReady;
  }

  /** Returns the key and the command that store a job. Its id is `random`, unless it has a custom one. */
  writeOf(job: NewJob, random: string): Write {
    const [record, id, delay] = unpackJob(job);
    const customId = id === random ? [] : [id as string];
    // Microseconds also order the jobs of a process's other handles.
    this.sequence = Math.max(this.sequence + 1, Math.floor(performance.now() * 1000));
    const place: InboxKey = [
      "inbox",
      Date.now(),
      this.sequence,
      random,
      bytesOf(record),
      delay,
      ...customId,
    ];
    if (id === random) return [place, { type: "enqueue", job }];
    return [inboxKeyOf(id as string), { type: "enqueue", job, place }];
  }

  /** Polls for a while, because a transaction of this process has stored a job. */
  expectJobs(): void {
    this.expectsUntil = performance.now() + EXPECTING_MS;
    if (this.interval > POLL_MS_MIN) {
      clearTimeout(this.timer);
      this.timer = undefined;
      this.interval = POLL_MS_MIN;
    }
    this.schedule();
  }

  /** Starts or stops the checks that workers need. They also detect the end of a restore. */
  setWatching(isWatching: boolean): void {
    if (isWatching === (this.watching !== undefined)) return;
    this.watching?.abort("over");
    this.watching = isWatching ? new AbortController() : undefined;
    if (this.watching !== undefined) void this.watch(this.watching.signal);
  }

  /** Checks the inbox after any key of the queue has changed, at most once per `POLL_MS_MAX`. */
  private async watch(signal: AbortSignal): Promise<void> {
    let isDone = false;
    const wait = {
      signal,
      scope: "keyspace",
      isAwaited: () => false,
      validFor: () => (isDone ? Number.POSITIVE_INFINITY : 0),
      afterQuery: async () => {
        isDone = await this.check(true);
        await pause(POLL_MS_MAX, signal, true);
      },
    } as const;
    while (!signal.aborted) {
      try {
        // Any key would do, and this one is cheap to read.
        await this.connection.keyspace.waitInBackground(CANCELLED_KEY, "summary", wait);
      } catch (error) {
        if (isTerminal(error)) break;
        await pause(POLL_MS_MAX, signal, true);
      }
    }
    if (this.watching?.signal === signal) this.watching = undefined;
  }

  private schedule(): void {
    const isWanted = performance.now() < this.expectsUntil;
    if (!isWanted || this.isPolling || this.timer !== undefined) return;
    this.timer = setTimeout(() => void this.poll(), this.interval).unref();
  }

  private async poll(): Promise<void> {
    this.timer = undefined;
    this.isPolling = true;
    this.interval = Math.min(2 * this.interval, POLL_MS_MAX);
    try {
      await this.check(this.interval === POLL_MS_MAX);
    } catch (error) {
      if (isTerminal(error)) this.expectsUntil = 0;
    }
    this.isPolling = false;
    this.schedule();
  }

  /** Empties the inbox, and with `isThorough` follows up on a restore. Returns whether all is done. */
  private async check(isThorough: boolean): Promise<boolean> {
    // A restore may have replaced the head with one that has no archive.
    if (!(await this.isReady(isThorough))) return false;
    const isRestoring = isThorough && (await this.archive.isRestoring());
    if (isRestoring) await this.archive.recover();
    return (await this.drain(true)) && !isRestoring;
  }

  private async *entries(): AsyncGenerator<Entry, void> {
    const range = { prefix: ["inbox"], limit: MOVE_KEYS_MAX, query: "summary" } as const;
    for await (const { key, value } of this.connection.scan<InboxKey, Summary>(range)) {
      yield { key, place: value.place ?? key };
    }
  }

  /**
   * A listing is no snapshot, so it can show a job and miss one that was committed earlier. A second
   * listing shows all that were committed before the latest job of the first, and stops there.
   */
  private async *settledEntries(): AsyncGenerator<Entry, void> {
    let latest: Entry | undefined;
    for await (const entry of this.entries()) {
      if (latest === undefined || byPlace(entry, latest) > 0) latest = entry;
    }
    if (latest === undefined) return;
    for await (const entry of this.entries()) if (byPlace(entry, latest) <= 0) yield entry;
  }

  /** Returns those ids that belong to a job in the inbox. Only listing finds generated ones. */
  async ownedIds(ids: readonly string[], canList: boolean): Promise<Set<string>> {
    const owned = new Set<string>();
    if (canList) {
      const wanted = new Set(ids);
      for await (const { key } of this.entries()) {
        if (wanted.has(key[6] ?? key[3])) owned.add(key[6] ?? key[3]);
      }
      return owned;
    }
    const found = await this.connection.queryAll("summary", ids.map(inboxKeyOf));
    return new Set(ids.filter((_, at) => found[at] !== undefined));
  }

  /** Counts the jobs in the inbox, except for those that a move will drop as duplicates. */
  async count(): Promise<InboxCounts> {
    const counts = { waiting: 0, delayed: 0 };
    const count = (key: InboxKey) =>
      counts[key[5] > 0 && key[1] + key[5] > Date.now() ? "delayed" : "waiting"]++;
    const byId = new Map<string, InboxKey>();
    let left = COUNTED_MAX;
    for await (const { place: key } of this.entries()) {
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
    const views = await readAll(ids, READS_IN_FLIGHT_MAX, (id) =>
      this.connection.view({ view: "state", id }),
    );
    const inHead = ids.filter((_, at) => views[at]?.state !== undefined);
    const hasArchivedIds = views.some((view) => view !== undefined && view.idsVersion !== 0);
    return hasArchivedIds ? [...inHead, ...(await this.archive.findIds(ids))] : inHead;
  }

  /** Moves the jobs that were committed before this call. Returns `false` if a restore is in the way. */
  async drain(isPoll = false): Promise<boolean> {
    const { connection, order } = this;
    const { committed } = order;
    if ((await connection.scan({ prefix: ["inbox"], limit: 1 }).next()).done) {
      order.markMoved(committed);
      return true;
    }
    const view = isPoll ? await connection.view({ view: "archive" }) : undefined;
    if (view?.hasArchivedWaiting) await pause(this.collectingMs, undefined, true);
    return this.moveAll();
  }

  /** Like `drain`, for an inbox that is known to have jobs. Concurrent calls share their work. */
  moveAll(): Promise<boolean> {
    if (this.nextPass === undefined) {
      this.nextPass = this.passes.then(() => this.pass());
      this.passes = this.nextPass.catch(() => {});
    }
    return this.nextPass;
  }

  /** Lists the inbox during its first turn, and moves those jobs in the order of their preparation. */
  private async pass(): Promise<boolean> {
    const { archive, nextPass, order } = this;
    let { committed } = order;
    const since = performance.now();
    const close = () => {
      if (this.nextPass === nextPass) this.nextPass = undefined;
    };
    const entries = this.settledEntries();
    let left: Entry[] = [];
    let isListed = false;
    const step = async (): Promise<boolean> => {
      if (this.nextPass === nextPass) ({ committed } = order);
      close();
      if (left.length === 0) {
        left = await sortedPart(entries);
        isListed = left.length < SORTED_MAX;
      }
      return left.length === 0 || this.moveFirst(left);
    };
    try {
      // Each step takes jobs from the list, or fails to move, which `Archive` bounds.
      while (!isListed || left.length > 0) if (!(await archive.lock.run(step))) return false;
      order.markMoved(committed);
      return true;
    } finally {
      close();
      const collectingMs = COLLECTING_FACTOR * (performance.now() - since);
      this.collectingMs = Math.min(POLL_MS_MAX, Math.max(COLLECTING_MS_MIN, collectingMs));
    }
  }

  /** Moves the first jobs and takes them from the list. Returns `false` if no move can commit. */
  private async moveFirst(left: Entry[]): Promise<boolean> {
    const { archive, connection } = this;
    const view = await archive.makeRoom();
    if (!hasArchive(view)) return false;
    const first = firstOf(left);
    const read = async ({ key, place }: Entry) => {
      const value = await connection.query<InboxJob>("value", key);
      // Another process may have moved the job, and a newer one may have the key.
      return value !== undefined && (value.place ?? key)[3] === place[3] ? [{ key, value }] : [];
    };
    const found = (await readAll(first, READS_IN_FLIGHT_MAX, read)).flat();
    if (found.length > 0) {
      const jobs = found.map(({ value: { job, addedAt } }) => ({ job, addedAt }));
      const taken = new Set(view.idsVersion === 0 ? [] : await archive.takenIds(jobs.map(idOf)));
      const added = firstOfEachId(jobs).filter((job) => !taken.has(idOf(job)));
      const deletes = found.map(({ key }) => deleteOf(key));
      const step = await archive.move(view, { added }, deletes);
      if (step !== "moved") return !(await archive.isRestoring());
    }
    left.splice(0, first.length);
    return true;
  }
}

/** Takes up to `SORTED_MAX` entries, and sorts them by time and sequence. */
async function sortedPart(entries: AsyncGenerator<Entry, void>): Promise<Entry[]> {
  const part: Entry[] = [];
  while (part.length < SORTED_MAX) {
    const next = await entries.next();
    if (next.done) break;
    part.push(next.value);
  }
  return part.sort(byPlace);
}

function byPlace({ place: a }: Entry, { place: b }: Entry): number {
  return a[1] - b[1] || a[2] - b[2];
}

/** Returns the first entries, as many as one move can take. */
function firstOf(entries: readonly Entry[]): Entry[] {
  let bytes = 0;
  const end = entries.findIndex(({ place }, at) => {
    bytes += place[4];
    return at === MOVE_KEYS_MAX || (at > 0 && bytes > MOVE_BYTES_MAX);
  });
  return entries.slice(0, end < 0 ? undefined : end);
}

function idOf({ job }: InboxJob): string {
  return unpackJob(job)[1] as string;
}

/**
 * Keeps the earliest among the jobs with one id. There are several only if they were added while
 * their producer or a member ran 0.4.0.
 */
function firstOfEachId(jobs: readonly InboxJob[]): InboxJob[] {
  const owners = new Map<string, InboxJob>();
  for (const job of jobs) {
    const owner = owners.get(idOf(job));
    if (owner === undefined || job.addedAt < owner.addedAt) owners.set(idOf(job), job);
  }
  return jobs.filter((job) => owners.get(idOf(job)) === job);
}
