/** What unfinished restores and imports have claimed. Field names are stored. */
import type { BlockedKeys } from "./codec/key-prefix.ts";

/** Holds a keyspace's jobs, schedules and alarms while its data is written. A restore also holds hooks. */
export interface RestoreHold {
  readonly by: "restore" | "import";
  /** When it began, in Unix milliseconds. */
  readonly since: number;
  /** The keys that restores overwrite. They take no other writes, and no snapshot or backup reads them. */
  readonly blocks?: readonly BlockedKeys[];
  /** The unfinished restores, from which `blocks` follows. 0.5.0 records none. */
  readonly claims?: readonly RestoreClaim[];
}

/** The keys of a keyspace that one restore has yet to finish. */
export interface RestoreClaim {
  /** The token of the run that may write them, or `null` once another has written some. */
  readonly owner: string | null;
  readonly keys: BlockedKeys;
  readonly overwrites: boolean;
  /** When the restore began to write, and when its backup or point began, in Unix milliseconds. */
  readonly since: number;
  readonly point?: number;
  /** The number of keyspaces that the run has claimed. */
  readonly keyspaces: number;
}

/** Whether the run with this token may still write under a hold. */
export function isClaimedBy(hold: RestoreHold | null | undefined, owner: string): boolean {
  return hold?.claims?.some((it) => it.owner === owner) === true;
}
