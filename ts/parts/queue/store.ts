/** A process's access to a queue. */
import { pause } from "../../base/flow/deadline.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { AddBuffer, notAdded } from "./add-buffer.ts";
import { Archive, hasArchive, type Step } from "./archive/archive.ts";
import { Inbox, type InboxCounts } from "./archive/inbox.ts";
import { HEAD_KEY, RESTORE_KEY } from "./archive/keys.ts";
import { JobLookup, type Located } from "./archive/lookup.ts";
import { Cancellations } from "./cancellations.ts";
import { QueueConnection, type QueueKeyspace, type Transactor } from "./connection.ts";
import type { QueueCounts } from "./head-queries.ts";
import { type NewJob, unpackJob } from "./job.ts";
import type { AddResult, Assignment, IdCheck } from "./module.ts";
import { Recaller } from "./recaller.ts";
import { Sequencer } from "./sequencer.ts";
import { TransactionJobs } from "./transaction-jobs.ts";
import { DUPLICATE } from "./transitions.ts";

/** The minimum interval between attempts to give the queue an archive. */
const UPGRADE_INTERVAL_MS = 1_000;
/** The pause after evictions have not made room, for example while results are about to expire. */
const FULL_POLL_MS = 10;
/** Bounds the time that a read spends on loading due jobs. Workers load the rest. */
const DUE_LOADS_MAX = 25;
/** Bounds the repetitions of a count that moves keep outdating. */
const RECOUNTS_MAX = 3;

/** Adds jobs in call order, and does the maintenance that the head assigns to this process. */
export class QueueStore extends QueueConnection {
  readonly archive: Archive = new Archive(this);
  readonly lookup: JobLookup = new JobLookup(this, this.archive, () => this.upgrade());
  readonly inbox: Inbox = new Inbox(this, this.archive, (isDoubted) => this.tryUpgrade(isDoubted));
  readonly transactionJobs: TransactionJobs = new TransactionJobs(this, this.archive, this.inbox);
  readonly cancellations: Cancellations = new Cancellations(this);
  readonly recaller: Recaller = new Recaller(this, this.cancellations);
  /** Whether the head had an archive when it last answered. A restore can undo that. */
  private hasArchive = false;
  private readonly enableOrdering: (() => Promise<unknown>) | undefined;
  private readonly adds = new AddBuffer({
    put: (jobs, isAgain) => this.put(jobs, isAgain),
    inTurn: (work) => this.archive.lock.run(work),
    makeRoom: () => this.makeRoom(),
    queueFullError: () => this.queueFullError(),
  });
  private upgrading: Promise<void> | undefined;
  private upgradeAfter = 0;
  private idsVersion = 0;
  /** Keep adds in call order while some wait for a removal, or for an id check. */
  private readonly entering = new Sequencer();
  private readonly sending = new Sequencer();
  private readonly openAdds = new Set<Promise<unknown>>();
  /** Removals in progress, by id. Adding that id again waits for them. */
  private readonly removals = new Map<string, Promise<unknown>>();

  /** Without `enableOrdering`, this store never gives the queue an archive. */
  constructor(kv: Transactor, keyspace: QueueKeyspace, enableOrdering?: () => Promise<unknown>) {
    super(kv, keyspace);
    this.enableOrdering = enableOrdering;
  }

  /** Gives the queue an archive, and starts migrating its pages. @throws `UPGRADE_REQUIRED` */
  upgrade(): Promise<void> {
    this.upgrading ??= this.createArchive().finally(() => {
      this.upgrading = undefined;
      this.upgradeAfter = this.hasArchive ? 0 : performance.now() + UPGRADE_INTERVAL_MS;
    });
    return this.upgrading;
  }

  private async createArchive(): Promise<void> {
    let view = await this.view({ view: "archive" });
    while (!hasArchive(view)) {
      if (this.enableOrdering === undefined) throw this.upgradeRequired();
      await this.enableOrdering();
      // The head must not start evicting before listing works.
      await this.scan({ prefix: ["inbox"], limit: 1 }).next();
      await this.transact([[HEAD_KEY, { type: "create archive" }]]);
      view = await this.view({ view: "archive" });
    }
    this.hasArchive = true;
    this.idsVersion = view.idsVersion;
    if (view.hasPages) void this.archive.maintain().catch(() => {});
  }

  /** Upgrades unless that failed a moment ago. Returns whether the queue has an archive. */
  async tryUpgrade(isDoubted = false): Promise<boolean> {
    const isKnown = this.hasArchive && !isDoubted;
    if (isKnown || performance.now() < this.upgradeAfter) return this.hasArchive;
    // The head works without an archive, up to its capacity.
    await this.upgrade().catch(() => {});
    return this.hasArchive;
  }

  /** Finds a job, even if it is still in the inbox. @throws `UPGRADE_REQUIRED` */
  async locate(id: string): Promise<Located | undefined> {
    const found = await this.lookup.locate(id);
    return found ?? ((await this.emptyInbox()) ? this.lookup.locate(id) : undefined);
  }

  /** Moves the jobs that transactions have added so far. Returns whether there is an archive. */
  async emptyInbox(): Promise<boolean> {
    if (!hasArchive(await this.view({ view: "archive" }))) return false;
    await this.inbox.drain();
    return true;
  }

  /** Counts all jobs without writing. */
  async counts(): Promise<QueueCounts | undefined> {
    const view = await this.view({ view: "archive" });
    if (!hasArchive(view)) return this.query("counts");
    const [counts, inbox] = await this.countHeadAndInbox(view.version);
    const due = view.hasDueJobs ? Math.min(counts.delayed, await this.lookup.countDue(view)) : 0;
    const waiting = counts.waiting + inbox.waiting + due;
    return { ...counts, waiting, delayed: counts.delayed + inbox.delayed - due };
  }

  /**
   * Jobs move only from the inbox to the head, so reading the head first counts none twice. A job
   * that moves in between is missed, so the count is repeated if the archive's version has changed.
   */
  private async countHeadAndInbox(since: number): Promise<[QueueCounts, InboxCounts]> {
    const countHead = () => this.query("counts") as Promise<QueueCounts>;
    for (let [version, left] = [since, RECOUNTS_MAX]; ; left--) {
      const head = await countHead();
      const inbox = await this.inbox.count();
      if (inbox.waiting + inbox.delayed === 0) return [await countHead(), inbox];
      const after = await this.view({ view: "archive" });
      if (left === 0 || !hasArchive(after) || after.version === version) return [head, inbox];
      ({ version } = after);
    }
  }

  /** Moves the jobs in the inbox, and those that are due, to where a listing finds them. */
  async catchUp(): Promise<void> {
    if (!(await this.emptyInbox())) return;
    for (let loads = 0; loads < DUE_LOADS_MAX; loads++) {
      const view = await this.view({ view: "archive" });
      const mustPlace = view?.hasUnplacedJobs && !(await this.archive.isRestoring());
      if (mustPlace) await this.command({ type: "expire" });
      else if (!view?.hasDueJobs) return;
      else if ((await this.archive.lock.run(this.loadDue)) !== "moved") return;
    }
  }

  private readonly loadDue = async (): Promise<Step> => {
    const view = await this.archive.makeRoom();
    return hasArchive(view) && view.hasDueJobs ? this.archive.load(view, "delayed") : "idle";
  };

  /** Continues with whatever a restore has written. Returns the number of missing pages. */
  async skipMissing(): Promise<number> {
    if (await this.archive.isRestoring()) {
      await this.keyspace.command(RESTORE_KEY, { type: "finish restore" });
    }
    await this.command({ type: "expire", skipsRestore: true });
    return this.archive.pages.skipMissing();
  }

  /** Resolves when work may be available. Does not keep the process alive. */
  async untilWork(signal: AbortSignal, waiter: string | undefined): Promise<void> {
    const query = waiter === undefined ? "wait" : { waiter };
    const isAwaited = (wait: unknown) => !wait;
    await this.keyspace.waitInBackground(HEAD_KEY, query, { signal, isAwaited, validFor: Number });
  }

  /** Starts the maintenance that the head has assigned to this process, if any. */
  maintain({ hasTask, hasObjects }: Assignment): Promise<void> | undefined {
    if (hasObjects) void this.pack();
    this.hasArchive = hasTask !== undefined;
    if (!this.hasArchive) void this.tryUpgrade();
    return hasTask ? this.archive.maintain() : undefined;
  }

  /** Adds jobs and returns their numbers. @throws `OVERLOADED` */
  add(jobs: readonly NewJob[]): Promise<readonly number[]> {
    const { removals, openAdds } = this;
    const ids = customIds(jobs);
    const earlier = removals.size === 0 ? [] : ids.flatMap((id) => removals.get(id) ?? []);
    const committed = ids.length > 0 ? this.admitCommitted(ids) : undefined;
    const ready = committed && Promise.all(earlier.concat(committed)).then(() => committed);
    const result = this.entering.run(ready, (taken) =>
      taken?.size ? this.addOthers(jobs, taken) : this.adds.add(jobs),
    );
    const close = () => openAdds.delete(result);
    openAdds.add(result);
    result.then(close, close);
    return result;
  }

  /**
   * A job in the inbox owns its id, but the head can only reject a duplicate once it has the job.
   * Returns the ids of the jobs that cannot move, as during a restore.
   */
  private async admitCommitted(ids: readonly string[]): Promise<ReadonlySet<string> | undefined> {
    try {
      const canMove = this.hasArchive || hasArchive(await this.view({ view: "archive" }));
      if (canMove && (await this.inbox.drain())) return undefined;
      return await this.inbox.ownedIds(ids, canMove);
    } catch (error) {
      throw notAdded(error);
    }
  }

  private async addOthers(jobs: readonly NewJob[], taken: ReadonlySet<unknown>): Promise<number[]> {
    const isFree = (job: NewJob) => !taken.has(unpackJob(job)[1]);
    const numbers = (await this.adds.add(jobs.filter(isFree))).values();
    return jobs.map((job) => (isFree(job) ? (numbers.next().value as number) : DUPLICATE));
  }

  /** Runs `work` after the earlier adds. */
  afterAdds<T>(work: () => Promise<T>): Promise<T> {
    return this.openAdds.size === 0 ? work() : Promise.allSettled(this.openAdds).then(work);
  }

  /** Runs an edit after the earlier adds, and before later adds of the same id. */
  inOrder<T>(id: string, edit: () => Promise<T>): Promise<T> {
    const { removals } = this;
    const result = this.afterAdds(edit);
    const ended = Promise.allSettled([removals.get(id), result]).then(() => {
      if (removals.get(id) === ended) removals.delete(id);
    });
    removals.set(id, ended);
    return result;
  }

  private put(jobs: readonly NewJob[], isAgain: boolean): Promise<readonly number[] | null> {
    const ids = customIds(jobs);
    const version = this.idsVersion;
    const lookup = ids.length > 0 && version !== 0 ? this.archive.takenIds(ids) : undefined;
    return this.sending.run(lookup, (taken = []) =>
      this.send(jobs, isAgain, ids.length > 0 ? { version, taken } : undefined),
    );
  }

  private async send(
    jobs: readonly NewJob[],
    isAgain: boolean,
    check: IdCheck | undefined,
  ): Promise<readonly number[] | null> {
    const command = {
      type: "add",
      jobs,
      isAgain,
      renumbers: true,
      ...(check && { check }),
    } as const;
    const result = await this.command<AddResult>(command);
    this.idsVersion = result.idsVersion ?? 0;
    void this.maintain(result)?.catch(() => {});
    return result.numbers;
  }

  private async makeRoom(): Promise<boolean> {
    await this.tryUpgrade();
    const view = await this.archive.makeRoom();
    if (!hasArchive(view)) return false;
    this.idsVersion = view.idsVersion;
    if (!view.lacksRoom) return true;
    await pause(FULL_POLL_MS);
    // The ids of the jobs behind a missing page may fill the head for good.
    return view.page === undefined || (await this.archive.pages.nextStep(view.page)) !== null;
  }

  private upgradeRequired(): RaftKVError {
    const { name } = this.keyspace;
    const message = `The queue ${name} still uses the layout of an older release. Open it with this release to migrate it.`;
    return new RaftKVError("UPGRADE_REQUIRED", message, { keyspace: name, outcome: "not applied" });
  }

  private queueFullError(): RaftKVError {
    const { name } = this.keyspace;
    const message =
      `The queue ${name} is full, because its migration from an older release has not finished. ` +
      "Wait for jobs to complete, or remove dead ones.";
    const details = { outcome: "not applied", keyspace: name } as const;
    return new RaftKVError("OVERLOADED", message, { budget: "queue_capacity", ...details });
  }
}

function customIds(jobs: readonly NewJob[]): string[] {
  const ids: string[] = [];
  for (const job of jobs) {
    const id = typeof job === "string" ? null : unpackJob(job)[1];
    if (id !== null) ids.push(id);
  }
  return ids;
}
