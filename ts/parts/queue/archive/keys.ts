/**
 * A queue's keys and the values under all but the head. They are part of the data format.
 *
 * | Key | Value |
 * |---|---|
 * | `"queue"` | The head (`state.ts`) |
 * | `[state, rank, first job, bytes]` | A `Segment`. Listing a state yields its jobs in order |
 * | `["id", id]` | The key of the job's segment, or nothing but a TTL once the job has completed |
 * | `["inbox", time, sequence, random, bytes, delay, id?]` | A job added by a transaction, not yet moved to the head |
 * | `inboxKeyOf(id)` | The same for a job with a custom id |
 * | `"cancelled"` | Changes when an active job is cancelled, to notify the workers |
 * | `"restore"` | The negated start time of a restore, or the time at which it finished |
 *
 * The sizes in the keys let a reader limit a batch before it reads any value.
 * Waiting jobs of priority 0 need no id key for their number: it is part of the segment's key.
 */
import type { CommandContext } from "../../../node/core-api.ts";
import { unknownRequest } from "../../unknown-request.ts";
import { bytesOfAll, type NewJob, PRIORITY_MAX, unpackJob } from "../job.ts";
import { customIdOf, JOB_BYTES_MAX, type JobRecord, keepIdOf, readRecord } from "../record.ts";
import { type JobState, type Segment, segmentBytes } from "../segment.ts";

export const HEAD_KEY = "queue";
export const RESTORE_KEY = "restore";
export const CANCELLED_KEY = "cancelled";

/** The key of a segment. */
export type SegmentKey = readonly [state: JobState, rank: number, first: number, bytes: number];

/**
 * The key of a job in the inbox. `time` is that of the producer's clock. 0.4.0 omitted the id. A job
 * under `inboxKeyOf` has this as its `place` instead.
 */
export type InboxKey = readonly [
  table: "inbox",
  time: number,
  sequence: number,
  random: string,
  bytes: number,
  delay: number,
  ...customId: string[],
];

/** Any key of a queue. */
export type QueueKey = string | readonly (string | number)[];

/** The value under a segment's key or an id key. `version` is that of the move that wrote it. */
export interface Archived {
  readonly version: number;
  readonly segment?: Segment;
  readonly key?: SegmentKey;
}

/** The value under an inbox key. */
export interface InboxJob {
  readonly job: NewJob;
  readonly addedAt: number;
  readonly place?: InboxKey;
}

/** A value under one of these keys. */
export type SideValue = Archived | InboxJob | number;

/** Adds a transaction's job to the head, or to an inbox key that has none, and returns its id. */
export interface Enqueue {
  readonly type: "enqueue";
  readonly job: NewJob;
  readonly place?: InboxKey;
}

/** Commands on these keys. */
export type SideCommand =
  | { readonly type: "put"; readonly value: Archived; readonly endsAt: number | undefined }
  | { readonly type: "delete" }
  | Enqueue
  /** On `RESTORE_KEY`: declares an interrupted restore finished. */
  | { readonly type: "finish restore" }
  /** On `RESTORE_KEY`: throws `OUTDATED` unless the key has this value. */
  | { readonly type: "expect"; readonly restoredAt: number | undefined };

/** Describes a value without its jobs. */
export interface Summary {
  readonly version: number;
  readonly jobs: number;
  /** See `InboxKey`. */
  readonly place?: InboxKey | undefined;
}

/** The state of `RESTORE_KEY`. */
export interface RestoreStatus {
  readonly restoredAt: number;
  /** The milliseconds since the key was set. */
  readonly age: number;
}

/** Thrown to abort a transaction that is based on an outdated read. Callers match this text. */
export const OUTDATED = "the queue has changed since it was read";

/** Returns a segment's key. */
export function segmentKey(segment: Segment): SegmentKey {
  return [segment.state, segment.rank, segment.first, segmentBytes(segment)];
}

/** Returns the key of a custom id, or of a job number as a string. */
export function idKey(id: string): QueueKey {
  return ["id", id];
}

/**
 * Returns the inbox key of a custom id. Transactions with the same id meet there, so the first to
 * commit owns it. It has the form of the key of a late job of the largest size.
 */
export function inboxKeyOf(id: string): InboxKey {
  return ["inbox", Number.MAX_SAFE_INTEGER, 0, "", JOB_BYTES_MAX, 0, id];
}

/** Returns the ids for which a segment has id keys. */
export function idsOf({ state, rank, first, records }: Segment): string[] {
  const isInKey = state === "waiting" && rank === PRIORITY_MAX;
  const ids: string[] = [];
  for (const [at, record] of records.entries()) {
    const id = customIdOf(record) ?? (isInKey ? undefined : String(first + at));
    if (id !== undefined) ids.push(id);
  }
  return ids;
}

/** A command of a transaction. */
export type Write = readonly [key: QueueKey, command: SideCommand];

/** Returns the commands that store a segment and its id keys. */
export function writesOf(segment: Segment, version: number): Write[] {
  const key = segmentKey(segment);
  const { result, rank, records } = segment;
  const endsAt = result === undefined ? undefined : rank;
  const idEndsAt =
    result && Math.max(rank, (readRecord(result).at as number) + keepIdOf(records[0] as JobRecord));
  const pointer = { type: "put", value: { version, key }, endsAt: idEndsAt || undefined } as const;
  return [
    [key, { type: "put", value: { version, segment }, endsAt }],
    ...idsOf(segment).map((id): Write => [idKey(id), pointer]),
  ];
}

/** Returns the commands that delete a segment and its id keys. */
export function deletesOf(segment: Segment): Write[] {
  return [segmentKey(segment), ...idsOf(segment).map(idKey)].map(deleteOf);
}

/** Returns the command that deletes a key. */
export function deleteOf(key: QueueKey): Write {
  return [key, { type: "delete" }];
}

/** Runs a command on one of these keys, and returns its result and the next value. */
export function sideCommand(
  before: SideValue | undefined,
  command: SideCommand,
  context: CommandContext,
): [result: unknown, next: SideValue | undefined] {
  switch (command.type) {
    case "put":
      context.endsAt = command.endsAt;
      return [null, command.value];
    case "delete":
      return [null, undefined];
    case "enqueue": {
      const { job, place } = command;
      return [unpackJob(job)[1], before ?? { job, addedAt: context.now, ...(place && { place }) }];
    }
    case "finish restore":
      return [null, typeof before === "number" ? Math.abs(before) : before];
    case "expect":
      if (before !== command.restoredAt) throw new Error(OUTDATED);
      return [null, before];
    default:
      throw unknownRequest("command");
  }
}

/** Answers a query on one of these keys. */
export function sideQuery(value: SideValue, query: unknown, now: number): unknown {
  if (query !== "value" && query !== "summary") throw unknownRequest("query", '"value"');
  if (typeof value === "number")
    return { restoredAt: value, age: now - Math.abs(value) } as RestoreStatus;
  if (query === "value") return value;
  const { version, segment, place } = value as Archived & InboxJob;
  return { version, jobs: segment?.records.length ?? 0, ...(place && { place }) } satisfies Summary;
}

/** Returns a value's approximate size. */
export function sideBytes(value: SideValue): number {
  if (typeof value === "number") return 0;
  if ("job" in value) return bytesOfAll([value.job]);
  return value.segment === undefined ? 0 : segmentBytes(value.segment);
}
