/** Moves jobs between a queue's head and its archive. */
import type { QueueConnection } from "../connection.ts";
import type { HeadView } from "../head-queries.ts";
import { heapItem } from "../heap.ts";
import type { LegacyPager } from "../legacy/pager.ts";
import type { Segment } from "../segment.ts";
import { DONE_MS } from "../state.ts";
import {
  type Archived,
  deletesOf,
  HEAD_KEY,
  idKey,
  idsOf,
  RESTORE_KEY,
  type SegmentKey,
  type Write,
  writesOf,
} from "./keys.ts";
import { MOVE_BYTES_MAX, MOVE_KEYS_MAX, type Move, nextVersion } from "./moves.ts";
import { recoverFromRestore } from "./recovery.ts";

/** A view of a head that has an archive. */
export type ArchiveView = HeadView & { readonly version: number };

/** The result of one step. `"outdated"` means that it lost a race and may be repeated. */
export type Step = "moved" | "outdated" | "idle";

/** A load of due jobs also takes those that are due within this time. */
const HORIZON_MS = 1_000;
/** After this many lost races in a row, another process is evidently doing the work. */
const LOSSES_MAX = 3;

/** Whether a view is of a head that has an archive. */
export function hasArchive(view: HeadView | null | undefined): view is ArchiveView {
  return typeof view?.version === "number";
}

/**
 * Performs the tasks that the head asks for. Each step is one transaction, so a process may crash at
 * any point, and several may work on one queue.
 */
export class Archive {
  private readonly connection: QueueConnection;
  private readonly pager: LegacyPager;
  private stepping: Promise<Step> | undefined;
  private maintaining: Promise<void> | undefined;
  private requests = 0;
  private recovering: Promise<void> | undefined;

  constructor(connection: QueueConnection, pager: LegacyPager) {
    this.connection = connection;
    this.pager = pager;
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
    for (let losses = 0; losses < LOSSES_MAX; ) {
      const { requests } = this;
      const step = await this.step();
      // A task that was assigned during the step may be missing from its view.
      if (step === "idle" && requests === this.requests) return;
      losses = step === "moved" ? 0 : losses + 1;
    }
  }

  /** Performs the most urgent task, or joins the step in progress. */
  step(): Promise<Step> {
    this.stepping ??= this.performTask().finally(() => {
      this.stepping = undefined;
    });
    return this.stepping;
  }

  private async performTask(): Promise<Step> {
    const view = await this.connection.view({ view: "task" });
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
    const segments: Segment[] = [];
    let writes = 0;
    for (const [at, segment] of (await this.read(keys)).entries()) {
      // Another move has taken the segment, so the one that uses this result will be rejected.
      if (segment === undefined) continue;
      writes += 1 + idsOf(segment).length;
      if (writes > MOVE_KEYS_MAX) return { segments, next: keys[at] };
      segments.push(segment);
    }
    return { segments, next };
  }

  /** Reads segments. */
  read(keys: readonly SegmentKey[]): Promise<(Segment | undefined)[]> {
    const read = (key: SegmentKey) => this.connection.query<Archived>("value", key);
    return Promise.all(keys.map(async (key) => (await read(key))?.segment));
  }

  /** Returns those custom ids that belong to an archived job, or to one that completed recently. */
  async takenIds(ids: readonly string[]): Promise<string[]> {
    const found = await Promise.all(ids.map((id) => this.connection.query("summary", idKey(id))));
    return ids.filter((_, at) => found[at] !== undefined);
  }

  /** Deletes segments from the archive. `move` names those of their jobs that enter the head. */
  take(view: ArchiveView, segments: readonly Segment[], move: Partial<Move>): Promise<Step> {
    const taken = segments.map(({ state, records }) => ({ state, jobs: records.length }));
    return this.move(view, { ...move, taken }, segments.flatMap(deletesOf));
  }

  /** Loads one legacy page, whose jobs are then evicted like any others. */
  async migrate(view: ArchiveView): Promise<Step> {
    const step = view.hasPages ? await this.pager.nextMigrationStep(view.page) : null;
    if (step === null) return "idle";
    return this.move(view, { summary: { hasPages: !step.isLast } }, step.commands);
  }

  /** Commits a move with the commands on the other keys, unless a restore is in progress. */
  async move(
    { version }: ArchiveView,
    move: Partial<Move>,
    commands: Parameters<QueueConnection["transact"]>[0],
  ): Promise<Step> {
    const guard: Write = [RESTORE_KEY, { type: "expect", restoredAt: undefined }];
    const head: Move = { type: "move", from: version, to: nextVersion(version), ...move };
    if (await this.connection.transact([guard, [HEAD_KEY, head], ...commands])) return "moved";
    await this.recover();
    return "outdated";
  }

  /** Whether a restore is in progress, so that no move can commit. */
  async isRestoring(): Promise<boolean> {
    return (await this.connection.query("value", RESTORE_KEY)) !== undefined;
  }

  /** Repairs the archive if a restore has ended, and waits briefly if one is in progress. */
  recover(): Promise<void> {
    this.recovering ??= recoverFromRestore(this.connection).finally(() => {
      this.recovering = undefined;
    });
    return this.recovering;
  }
}
