/**
 * Keeps objects out of a queue's head. A single repeated reference would stop the head's `Map` from
 * being chunked, so that every command rewrote all jobs and moves exceeded a transaction's size.
 *
 * The head therefore packs records that are not JSON into strings, and unpacks those that leave it.
 * It starts with a `pack` command, which also converts the objects that it holds by then.
 */
import { bytesOf, type JobRecord, packRecord } from "./record.ts";
import type { QueueState } from "./state.ts";

/** Bounds the log entry of one `packRecords`. */
const PACKED_BYTES_MAX = 4 * 1024 * 1024;

/** Stores a job's data, result or progress in the head. */
export function storeRecord(state: QueueState, key: number, record: JobRecord): void {
  if (typeof record === "string" || state.isPacking) {
    state.entries.set(key, packRecord(record));
    return;
  }
  // The records of one command share their default settings.
  state.entries.set(key, { ...record, settings: { ...record.settings } });
  state.hasObjects = true;
}

/** Notices objects that a leader before 0.3.0 has stored: at first, and when they may block adds. */
export function detectObjects(state: QueueState): void {
  const isKnown =
    state.hasObjects || state.isPacking || (state.hasObjects === false && !state.isFull);
  if (isKnown) return;
  state.hasObjects = false;
  for (const value of state.entries.values()) {
    state.hasObjects = typeof value === "object";
    if (state.hasObjects) return;
  }
}

/** Packs some of the stored records, and all future ones. Returns whether objects remain. */
export function packRecords(state: QueueState): boolean {
  const { entries } = state;
  state.isPacking = true;
  let bytes = 0;
  for (const [key, value] of entries) {
    if (typeof value !== "object") continue;
    if (bytes > PACKED_BYTES_MAX) return true;
    bytes += bytesOf(value);
    entries.set(key, packRecord(value));
  }
  state.hasObjects = false;
  return false;
}
