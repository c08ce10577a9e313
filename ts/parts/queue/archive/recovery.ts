/**
 * Makes the head and the archive agree after a restore, which writes keys one at a time, in any
 * order.
 *
 * While `RESTORE_KEY` exists no move commits, so workers cannot consume a restored key before the
 * restored head arrives. Once the restore has marked it as finished, the archive is counted. Values
 * of a later version than the head's are deleted: they remain if no node had the module to discard
 * them.
 */
import type { QueueConnection } from "../connection.ts";
import { heapItem } from "../heap.ts";
import type { ArchiveState } from "../state.ts";
import {
  deleteOf,
  HEAD_KEY,
  type QueueKey,
  RESTORE_KEY,
  type RestoreStatus,
  type SegmentKey,
  type Summary,
  type Write,
} from "./keys.ts";
import { MOVE_KEYS_MAX, type Move, nextVersion } from "./moves.ts";

/** Recovers from a restore that has finished. */
export async function recoverFromRestore(
  connection: QueueConnection,
  restore: RestoreStatus,
): Promise<void> {
  const version = (await connection.view({ view: "archive" }))?.version;
  if (typeof version !== "number") return;
  // Fails once another process has finished the recovery, or the restore continues.
  const guard: Write = [RESTORE_KEY, { type: "expect", restoredAt: restore.restoredAt }];
  const census = new Census();
  let stale: Write[] = [];
  for (const table of ["waiting", "delayed", "dead", "completed", "id"]) {
    const range = { prefix: [table], limit: MOVE_KEYS_MAX, query: "summary" } as const;
    for await (const { key, value } of connection.scan<QueueKey, Summary>(range)) {
      if (value.version <= version) census.add(key as SegmentKey, value);
      else if (stale.push(deleteOf(key)) === MOVE_KEYS_MAX) {
        if (!(await connection.transact([guard, ...stale]))) return;
        stale = [];
      }
    }
  }
  const move = census.toMove(version);
  await connection.transact([guard, [HEAD_KEY, move], ...stale, deleteOf(RESTORE_KEY)]);
}

/** Computes the head's summary from the archive's keys, in key order. */
class Census {
  private readonly counts: ArchiveState["counts"] = { waiting: 0, delayed: 0, dead: 0 };
  private readonly floors: ArchiveState["floors"] = { waiting: null, delayed: null };
  private readonly atLeast = { next: 0, deadNext: 0 };
  private hasIds = false;

  add([state, rank, first]: SegmentKey, { jobs }: Summary): void {
    const { atLeast } = this;
    this.hasIds ||= jobs === 0;
    if (jobs === 0) return;
    atLeast.next = Math.max(atLeast.next, first + jobs);
    if (state === "active" || state === "completed") return;
    this.counts[state] += jobs;
    if (state === "dead") atLeast.deadNext = rank + 1;
    else this.floors[state] ??= heapItem(rank, first);
  }

  toMove(from: number): Move {
    const { counts, floors, atLeast } = this;
    const to = nextVersion(from);
    const summary = { counts, horizon: 0, idsVersion: this.hasIds ? to : 0 };
    return { type: "move", from, to, summary, floors, atLeast };
  }
}
