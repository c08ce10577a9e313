/** Moves jobs between a queue's head and its archive. */
import { pause } from "../../../base/flow/deadline.ts";
import { RaftKVError } from "../../../node/core-api.ts";
import type { QueueConnection } from "../connection.ts";
import type { HeadView } from "../head-queries.ts";
import { heapItem } from "../heap.ts";
import { PageMigration } from "../legacy/migration.ts";
import { DONE_MS } from "../record.ts";
import type { Segment } from "../segment.ts";
import { ArchiveLock } from "./archive-lock.ts";
import {
  type Archived,
  deletesOf,
  HEAD_KEY,
  idKey,
  idsOf,
  RESTORE_KEY,
  type RestoreStatus,
  type SegmentKey,
  type Write,
  writesOf,
} from "./keys.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX, type Move, nextVersion } from "./moves.ts";
import { recoverFromRestore } from "./recovery.ts";

/** A view of a head that has an archive. */
export type ArchiveView = HeadView & { readonly version: number };

/** The result of one step. `"outdated"` means that the head rejected it, and it may be repeated. */
export type Step = "moved" | "outdated" | "idle";

/** A load of due jobs also takes those that are due within this time. */
const HORIZON_MS = 1_000;
/** After this many steps without a move, maintenance waits until it is assigned again. */
const LOSSES_MAX = 3;
/** Bounds the evictions of one `makeRoom`. They free more than one add can take. */
const EVICTIONS_MAX = 8;
/** Failed moves back off up to the first time, and reject once they have failed for the second. */
const BACKOFF_MS_MAX = 250;
const FAILING_MS_MAX = 30_000;
/** A restore that takes longer causes a warning, at this interval. */
const WARN_INTERVAL_MS = 60_000;
const TASK = { view: "task", knowsKeepId: true } as const;
const RESTORE_ADVICE =
  "If a restore of it was interrupted, run that again, or call skipMissing() to continue with what was restored.";

/** Whether a view is of a head that has an archive. */
export function hasArchive(view: HeadView | undefined): view is ArchiveView {
  return typeof view?.version === "number";
}

/**
 * Performs the tasks that the head asks for. Each step is one transaction, so a process may crash at
 * any point. Only `maintain` and `step` take a turn themselves; the other methods that move jobs
 * must be called during one.
 */
export class Archive {
  readonly lock: ArchiveLock;
  readonly pages: PageMigration;
  private readonly connection: QueueConnection;
  private maintaining: Promise<void> | undefined;
  private requests = 0;
  /** When the current run of failed moves began, and when the last one failed. */
  private failing: { since: number; last: number } | undefined;
  private silentUntil = 0;
  private recovering: Promise<void> | undefined;

  constructor(connection: QueueConnection) {
    this.connection = connection;
    this.lock = new ArchiveLock(connection);
    this.pages = new PageMigration(connection);
  }

  /** Performs tasks until none is left. */
  maintain(): Promise<void> {
    this.requests++;
    this.maintaining ??= this.stepUntilIdle().finally(() => {
      this.maintaining = undefined;
    });
    return this.maintaining;
  }

  private async stepUntilIdle(): Promise<void> {
    for (let losses = 0; losses < LOSSES_MAX;) {
      const { requests } = this;
      const step = await this.step();
      const view = step === "moved" ? await this.connection.view({ view: "archive" }) : undefined;
      // A task that was assigned during the step may be missing from its view.
      if ((step === "idle" || view?.task === null) && requests === this.requests) return;
      losses = step === "moved" ? 0 : losses + 1;
    }
  }

  /** Performs the most urgent task. */
  step(): Promise<Step> {
    return this.lock.run(this.performNextTask);
  }

  private readonly performNextTask = async (): Promise<Step> =>
    this.perform(await this.connection.view(TASK));

  /** Evicts while the head lacks room and moves succeed. Returns the view after that. */
  async makeRoom(): Promise<HeadView | undefined> {
    const { connection } = this;
    for (let left = EVICTIONS_MAX; ; left--) {
      const view = await connection.view({ view: "archive" });
      if (left <= 0 || !hasArchive(view) || !view.lacksRoom) return view;
      const step = await this.perform(await connection.view({ ...TASK, needsRoom: true }));
      if (step !== "moved") left = 0;
    }
  }

  private async perform(view: HeadView | undefined): Promise<Step> {
    if (!hasArchive(view) || view.task === null) return "idle";
    if (view.task === "waiting" || view.task === "delayed") return this.load(view, view.task);
    if (view.segments.length > 0 || view.retired !== undefined) return this.evict(view);
    return this.migrate(view);
  }

  private evict(view: ArchiveView): Promise<Step> {
    const { segments, retired } = view;
    const to = nextVersion(view.version);
    const writes = segments.flatMap((segment) => writesOf(segment, to));
    for (const [id, completedAt] of retired?.ids ?? []) {
      const value = { version: to };
      writes.push([idKey(id), { type: "put", value, endsAt: completedAt + DONE_MS }]);
    }
    const evicted = segments.map(({ state, rank, first, records, note }) => {
      return { state, rank, first, jobs: records.length, ...(note && { note }) };
    });
    return this.move(view, { to, evicted, retired }, writes);
  }

  /** Loads the first waiting jobs, or the delayed ones that are due. */
  async load(view: ArchiveView, state: "waiting" | "delayed"): Promise<Step> {
    const horizon = state === "delayed" ? view.now + HORIZON_MS : Number.POSITIVE_INFINITY;
    const { segments, next } = await this.readFirst(state, horizon);
    const move = {
      loaded: segments,
      floors: { [state]: next === undefined ? null : heapItem(next[1], next[2]) },
      ...(state === "delayed" && { summary: { horizon } }),
    };
    return this.take(view, segments, move);
  }

  /** Reads as many of a state's first segments as one move can take, and the key after them. */
  async readFirst(
    state: Segment["state"],
    rankMax: number,
  ): Promise<{ segments: Segment[]; next: SegmentKey | undefined }> {
    const keys: SegmentKey[] = [];
    let next: SegmentKey | undefined;
    let bytes = 0;
    // A segment of one job has an id key too.
    const countMax = MOVE_KEYS_MAX / 2;
    const range = { prefix: [state], limit: countMax + 1 };
    for await (const { key } of this.connection.scan<SegmentKey>(range)) {
      bytes += key[3];
      const isFull = keys.length === countMax || (keys.length > 0 && bytes > MOVE_BYTES_MAX);
      if (isFull || key[1] > rankMax) {
        next = key;
        break;
      }
      keys.push(key);
    }
    const { segments, next: unread } = await this.readTakable(keys);
    return { segments, next: unread ?? next };
  }

  /** Reads as many segments as one move can delete with their ids, and returns the key after them. */
  async readTakable(
    keys: readonly SegmentKey[],
  ): Promise<{ segments: Segment[]; next: SegmentKey | undefined }> {
    const segments: Segment[] = [];
    let writes = 0;
    for (const [at, segment] of (await this.read(keys)).entries()) {
      // Another move has taken the segment, so the one that uses this result will be rejected.
      if (segment === undefined) continue;
      writes += 1 + idsOf(segment).length;
      if (writes > MOVE_KEYS_MAX) return { segments, next: keys[at] };
      segments.push(segment);
    }
    return { segments, next: undefined };
  }

  /** Reads segments. */
  async read(keys: readonly SegmentKey[]): Promise<(Segment | undefined)[]> {
    const found = await this.connection.queryAll<Archived>("value", keys);
    return found.map((value) => value?.segment);
  }

  /** Returns those custom ids that belong to an archived job, or to one that completed recently. */
  async takenIds(ids: readonly string[]): Promise<string[]> {
    const taken = await this.findIds(ids);
    if (taken.length === 0 || !(await this.isRestoring())) return taken;
    // The recovery may delete some of them.
    await this.recover();
    return this.findIds(taken);
  }

  /** Like `takenIds`, but never writes, so it may be outdated during a restore. */
  async findIds(ids: readonly string[]): Promise<string[]> {
    const found = await this.connection.queryAll("summary", ids.map(idKey));
    return ids.filter((_, at) => found[at] !== undefined);
  }

  /** Deletes segments from the archive. `move` names those of their jobs that enter the head. */
  take(
    view: ArchiveView,
    segments: readonly Segment[],
    move: Partial<Move>,
    others: readonly Write[] = [],
  ): Promise<Step> {
    const taken = segments.map(({ state, records }) => ({ state, jobs: records.length }));
    return this.move(view, { ...move, taken }, [...segments.flatMap(deletesOf), ...others]);
  }

  /** Loads one legacy page, whose jobs are then evicted like any others. */
  private async migrate(view: ArchiveView): Promise<Step> {
    const step = view.hasPages ? await this.pages.nextStep(view.page) : null;
    if (step === null) return "idle";
    return this.move(view, { summary: { hasPages: !step.isLast } }, step.commands);
  }

  /** Commits a move with the commands on the other keys, unless a restore is in progress. */
  async move(
    { version, hasObjects }: ArchiveView,
    move: Partial<Move>,
    commands: Parameters<QueueConnection["transact"]>[0],
  ): Promise<Step> {
    if (hasObjects) await this.connection.pack();
    const guard: Write = [RESTORE_KEY, { type: "expect", restoredAt: undefined }];
    const head: Move = { type: "move", from: version, to: nextVersion(version), ...move };
    if (await this.connection.transact([guard, [HEAD_KEY, head], ...commands])) {
      this.failing = undefined;
      return "moved";
    }
    // The aborted move also undid the head's own expiries, which may be what outdated it.
    await this.connection.command({ type: "expire" });
    await this.recover();
    await this.backOff();
    return "outdated";
  }

  /** Bounds every loop that repeats a move. @throws `SHARD_BUSY` */
  private async backOff(): Promise<void> {
    const now = performance.now();
    const { failing } = this;
    const since = failing && now - failing.last < FAILING_MS_MAX / 6 ? failing.since : now;
    this.failing = { since, last: now };
    await pause(Math.min(BACKOFF_MS_MAX, (now - since) / 4));
    if (now - since < FAILING_MS_MAX) return;
    const keyspace = this.connection.keyspace.name;
    const message = `The archive of the queue ${keyspace} is busy or being restored. Retry later. ${RESTORE_ADVICE}`;
    throw new RaftKVError("SHARD_BUSY", message, { keyspace, outcome: "not applied" });
  }

  /** Whether a restore is in progress, so that no move can commit. */
  async isRestoring(): Promise<boolean> {
    return (await this.connection.query("value", RESTORE_KEY)) !== undefined;
  }

  /** Reopens the archive if a restore has finished. */
  recover(): Promise<void> {
    this.recovering ??= this.checkRestore().finally(() => {
      this.recovering = undefined;
    });
    return this.recovering;
  }

  private async checkRestore(): Promise<void> {
    const { connection } = this;
    const restore = await connection.query<RestoreStatus>("value", RESTORE_KEY);
    if (restore === undefined) return;
    if (restore.restoredAt > 0) return recoverFromRestore(connection, restore);
    if (restore.age < WARN_INTERVAL_MS || performance.now() < this.silentUntil) return;
    this.silentUntil = performance.now() + WARN_INTERVAL_MS;
    const message = `The queue ${connection.keyspace.name} delivers no archived jobs until its restore has finished. ${RESTORE_ADVICE}`;
    process.emitWarning(message, "RaftKV");
  }
}
