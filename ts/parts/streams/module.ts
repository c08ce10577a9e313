/** The module of streams, with its keys, commands and queries. Field names are part of the wire format. */
import type { CommandContext, CommandOutcome, ValuePerKey } from "../../node/core-api.ts";
import type { ChangeStamp } from "../../shard/module/module.ts";
import { unknownRequest } from "../unknown-request.ts";
import { BLOCK_ENTRIES_MAX, ENTRY_BYTES_MAX } from "./blocks.ts";
import {
  append,
  countAfter,
  cursorOf,
  type Drop,
  drop,
  emptyHead,
  enroll,
  type Head,
  isGone,
  NOT_ENROLLED,
  nextSegments,
  processedUpTo,
  refreshDue,
  remove,
  runAfter,
  type Seal,
  seal,
  waitOf,
} from "./head.ts";
import { type Advance, advance, type Claim, claim } from "./leases.ts";
import { isPosition, later, START } from "./position.ts";
import { APPENDED_MS, type Appended, withStamps } from "./repeats.ts";
import {
  changeSettings,
  defaultSettings,
  type Settings,
  type SettingsCommand,
} from "./settings.ts";

/** A string, which an append finds faster than an array. */
export type HeadKey = `${typeof HEAD_PREFIX}${string}`;
export type SegmentKey = readonly ["segment", stream: string, last: string];
/** The digest identifies a key of a keyspace that has `streams.hook`. */
export type AppendedKey = readonly ["appended", digest: string];
export type StreamsKey =
  typeof SETTINGS_KEY | typeof RESTORE_KEY | HeadKey | SegmentKey | AppendedKey;

export const HEAD_PREFIX = "head ";
export const SETTINGS_KEY = "settings";
/** The module's `restoreMarker`. */
export const RESTORE_KEY = "restore";

/** Adds encoded entries. `"append"` returns an `AppendResult`, and `"add"`, for transactions, nothing. */
export interface Append {
  readonly type: "append" | "add";
  readonly count: number;
  readonly entries: string;
}

/** The first position. It is in an array if the caller should wait for sealing. */
export type AppendResult = string | readonly [first: string];

/** Applies a roster. With `ifNew`, only to a head that has none. */
export interface Enroll {
  readonly type: "enroll";
  readonly version: number;
  readonly ids: readonly string[];
  readonly ifNew: boolean;
}

type HeadCommand = Append | Enroll | Claim | Advance | Seal | Drop | { readonly type: "remove" };

export type StreamsCommand =
  | HeadCommand
  | SettingsCommand
  /** Writes a segment, or with `null` deletes it. */
  | { readonly type: "segment"; readonly run: string | null }
  | { readonly type: "stamp"; readonly stamps: readonly ChangeStamp[] };

/** `"value"` is for the other keys than heads. */
export type StreamsQuery =
  | "value"
  | "summary"
  | { readonly after: string }
  | { readonly cursor: string }
  | { readonly segmentsOfMs: number };

/** The answer to `"summary"`. */
export interface HeadSummary
  extends Pick<Head, "last" | "sealed" | "dropped" | "oldest" | "bytes"> {
  readonly length: number;
  readonly processed: string;
  readonly isRemoved: boolean;
  readonly now: number;
}

/** The answer to `after`. It has a run unless the next entry is in a segment, or does not exist. */
export interface HeadPage extends Pick<Head, "last" | "sealed" | "dropped"> {
  readonly run: string | null;
}

/** The answer to `cursor`. A consumer that has none yet will start at the oldest entry. */
export interface CursorView {
  readonly done: string;
  readonly lag: number;
  readonly failures: number;
  /** The milliseconds until the stream can be claimed. */
  readonly waitMs: number;
}

type StreamsValue = Head | Settings | Appended | string | number;

/** Fails every call while a restore writes the keys, which it does in any order. */
export const RESTORING = "the streams are being restored";

/** Above this size of a head, `append` resolves only once the excess is sealed. */
export const BACKPRESSURE_BYTES: number = 4 * 1024 * 1024;

function isHeadKey(key: unknown): boolean {
  return typeof key === "string" && key.startsWith(HEAD_PREFIX);
}

function isAdd(command: unknown): boolean {
  return (command as StreamsCommand | null)?.type === "add";
}

export const streamsModule: ValuePerKey<
  StreamsValue,
  StreamsKey,
  StreamsCommand,
  unknown,
  StreamsQuery,
  unknown
> = {
  kind: "streams",
  builtInVersion: 1,
  copies: false,
  indexes: { due: [{ each: "due" }] },
  isReplayable: isAdd,
  isDeferred: isAdd,
  restoreMarker: RESTORE_KEY,
  whileRestoring: () => ({ ...streamsModule, command: refuse, query: refuse }),
  command(before, _size, key, command, context) {
    if (typeof command !== "object" || command === null) throw unknownRequest("command");
    if (isHeadKey(key))
      return runOnHead(before as Head | undefined, command as HeadCommand, context);
    if (key[0] === "segment" && command.type === "segment") {
      const { run } = command;
      return typeof run === "string" ? [null, 1, run, run.length >> 10] : [null, 1, undefined, 0];
    }
    if (key[0] === "appended" && command.type === "stamp") {
      context.endsAt = context.now + APPENDED_MS;
      return [null, 1, withStamps(before as Appended | undefined, command.stamps), 0];
    }
    const settings = (before as Settings | undefined) ?? defaultSettings();
    if (key === SETTINGS_KEY && changeSettings(settings, command as SettingsCommand, context))
      return [settings, 1, settings, 0];
    throw unknownRequest("command");
  },
  query(value, _size, key, query, { now }) {
    if (isHeadKey(key)) return [queryHead(value as Head, query, now), 1];
    if (query === "value") return [value, 1];
    throw unknownRequest("query", '"value"');
  },
  resolveRestoreConflict(current, _saved, key) {
    // Opening the streams and starting consumers create this key.
    return key === SETTINGS_KEY && typeof current === "object" ? "saved" : undefined;
  },
};

function refuse(): never {
  throw new Error(RESTORING);
}

function runOnHead(
  before: Head | undefined,
  command: HeadCommand,
  context: CommandContext,
): CommandOutcome<Head, unknown> {
  if (command.type === "append" || command.type === "add") {
    const { count, entries } = command;
    const isCount = Number.isInteger(count) && count > 0 && count <= BLOCK_ENTRIES_MAX;
    if (!isCount || typeof entries !== "string" || entries.length > ENTRY_BYTES_MAX)
      throw unknownRequest("command");
    const head = before ?? emptyHead();
    const first = append(head, count, entries, context);
    const result: AppendResult = head.bytes > BACKPRESSURE_BYTES ? [first] : first;
    return [command.type === "add" ? undefined : result, 1, head, head.bytes >> 10];
  }
  // Without a head, `seal` and `drop` fail their transactions, and the others do nothing.
  const head = before ?? emptyHead();
  const result = changeHead(head, command as Exclude<HeadCommand, Append>, context);
  if (before === undefined) return [null, 1, undefined, 0];
  if (isGone(head, context.now)) return [result, 1, undefined, 0];
  refreshDue(head);
  return [result, 1, head, head.bytes >> 10];
}

function changeHead(
  head: Head,
  command: Exclude<HeadCommand, Append>,
  context: CommandContext,
): unknown {
  switch (command.type) {
    case "claim":
      if (!(command.lease > 0)) break;
      return claim(head, command, context);
    case "advance":
      if (!(command.lease > 0) || !(command.done === START || isPosition(command.done))) break;
      return advance(head, command, context.now);
    case "enroll":
      if (!Number.isFinite(command.version)) break;
      if (!command.ifNew || head.roster === NOT_ENROLLED)
        enroll(head, command.version, command.ids, context.now);
      return null;
    case "seal":
      return seal(head, command);
    case "drop":
      return drop(head, command);
    case "remove": {
      const existed = !head.isRemoved;
      remove(head);
      return existed;
    }
  }
  throw unknownRequest("command");
}

function queryHead(head: Head, query: StreamsQuery, now: number): unknown {
  const { last, sealed, dropped, oldest, isRemoved, bytes } = head;
  if (query === "summary") {
    const [length, processed] = [countAfter(head, dropped), processedUpTo(head)];
    return {
      last,
      sealed,
      dropped,
      oldest,
      isRemoved,
      bytes,
      length,
      processed,
      now,
    } satisfies HeadSummary;
  }
  if (typeof query !== "object" || query === null) throw unknownRequest("query", '"summary"');
  if ("after" in query) {
    const run = later(query.after, dropped) < sealed ? null : runAfter(head, query.after);
    return { last, sealed, dropped, run } satisfies HeadPage;
  }
  if ("segmentsOfMs" in query) return nextSegments(head, query.segmentsOfMs);
  if (!("cursor" in query)) throw unknownRequest("query", '"summary"');
  const cursor = cursorOf(head, query.cursor);
  const { done = dropped, failures = 0 } = cursor ?? {};
  const waitMs = cursor === undefined ? 0 : waitOf(cursor, now);
  return { done, lag: countAfter(head, done), failures, waitMs } satisfies CursorView;
}
