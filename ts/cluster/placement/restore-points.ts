/**
 * The fleet's record of restore points: which member writes them, and how that went. Field names
 * are stored. Members of 0.5.0 copy `point`, `failure` and `expiry` whole and ignore other fields of a
 * command, so anything newer goes inside those.
 */
import type { ErrorCode } from "../../base/errors.ts";

/** A point that was written. */
export interface WrittenPoint {
  readonly id: string;
  /** The moment that it restores, in Unix milliseconds. */
  readonly time: number;
  readonly to: string;
  /** The name of the member that wrote it. */
  readonly node: string;
  readonly keys: number;
  readonly uploadedBytes: number;
  readonly durationMs: number;
  /** The first few keyspaces that it could not read, with the time of the last point that has each. */
  readonly omitted?: readonly {
    readonly name: string;
    readonly reason: string;
    readonly lastTime?: string;
  }[];
  /** The latest finding that earlier points were missing, damaged or written by another cluster. */
  readonly incident?: { readonly at: number; readonly message: string };
}

/** A failure to write a point, or to expire old ones. */
export interface PointFailure {
  /** Unix milliseconds. */
  readonly at: number;
  readonly node: string;
  readonly code: ErrorCode;
  readonly message: string;
}

/** The lock on writing points, and the results so far. Times are Unix milliseconds. */
export interface RestorePointsRecord {
  /** Increases with every change, so members can see that the lock is still being renewed. */
  readonly version: number;
  /** The version at which the latest attempt took the lock. */
  readonly attempt: number;
  readonly attemptedAt: number;
  /** The ID of the member that made that attempt. */
  readonly writer: number;
  /** The lock ends this many milliseconds after its last renewal. 0 once it is released. */
  readonly lockPeriod: number;
  /** When the cluster began to try for its first point. */
  readonly since: number;
  readonly last: WrittenPoint | null;
  /** The failed attempts since `last`. */
  readonly failures: number;
  readonly lastFailure: PointFailure | null;
  /** The cluster is empty, and its destination holds the points of another. */
  readonly isWaitingForData: boolean;
  /** The IDs of the consensus groups that an unfinished restore writes. Keyspaces have their own holds. */
  readonly heldGroups: readonly number[];
  /** The version at which `heldGroups` last grew. An attempt from before that commits nothing. */
  readonly heldAt: number;
  /** The latest attempt to expire old points, at 0 if there was none. */
  readonly expiry: {
    readonly at: number;
    readonly failure: PointFailure | null;
    /** The names of the recent attempts to write one, each stored before its commit. */
    readonly attempts?: readonly string[];
  } | null;
}

/** Takes the lock, if the record is still at the version from which the sender decided. */
export interface BeginRestorePoint {
  readonly type: "beginRestorePoint";
  readonly version: number;
  readonly node: number;
  readonly lockPeriod: number;
  readonly now: number;
}

/** What an attempt has to report. */
export interface PointProgress {
  readonly point?: WrittenPoint;
  readonly failure?: PointFailure;
  readonly isWaitingForData?: true;
  readonly expiry?: NonNullable<RestorePointsRecord["expiry"]>;
  /** Releases the lock. */
  readonly isDone?: true;
}

/** Renews the lock and records progress, if the attempt still holds the lock. */
export interface ReportRestorePoint extends PointProgress {
  readonly type: "reportRestorePoint";
  readonly attempt: number;
}

/** Starts or ends the restore of consensus groups. */
export interface HoldRestorePoints {
  readonly type: "holdRestorePoints";
  readonly groups: readonly number[];
  readonly isHeld: boolean;
}

/** The record after a `HoldRestorePoints`. */
export function withHeldGroups(
  record: RestorePointsRecord,
  { groups, isHeld }: HoldRestorePoints,
): RestorePointsRecord {
  const version = record.version + 1;
  const others = record.heldGroups.filter((group) => !groups.includes(group));
  if (!isHeld) return { ...record, version, heldGroups: others };
  return { ...record, version, heldGroups: [...others, ...groups], heldAt: version };
}

/** The record after a command, or `undefined` if the sender does not get or hold the lock. */
export function applyRestorePointCommand(
  record: RestorePointsRecord | undefined,
  command: BeginRestorePoint | ReportRestorePoint,
): RestorePointsRecord | undefined {
  if (command.type === "beginRestorePoint") return begin(record, command);
  if (record?.attempt !== command.attempt || record.lockPeriod === 0) return undefined;
  const { point, failure, isWaitingForData, expiry, isDone } = command;
  return {
    ...record,
    version: record.version + 1,
    ...(point && { last: point, failures: 0, isWaitingForData: false }),
    ...(failure && {
      lastFailure: failure,
      failures: record.failures + 1,
      isWaitingForData: false,
    }),
    ...(isWaitingForData && { isWaitingForData, failures: 0 }),
    ...(expiry && { expiry }),
    ...(isDone && { lockPeriod: 0 }),
  };
}

const NO_RESULTS = {
  last: null,
  failures: 0,
  lastFailure: null,
  isWaitingForData: false,
  heldGroups: [],
  heldAt: 0,
  expiry: null,
} as const;

function begin(
  record: RestorePointsRecord | undefined,
  { version, node, lockPeriod, now }: BeginRestorePoint,
): RestorePointsRecord | undefined {
  if (version !== (record?.version ?? 0)) return undefined;
  return {
    ...(record ?? NO_RESULTS),
    version: version + 1,
    attempt: version + 1,
    attemptedAt: now,
    writer: node,
    lockPeriod,
    since: record === undefined || record.isWaitingForData ? now : record.since,
  };
}
