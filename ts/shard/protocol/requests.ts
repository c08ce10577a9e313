/**
 * Shard-level requests: commands, which go through the log, and reads, which do not. Both are
 * encoded with the value codec, so their field names are wire format.
 *
 * A transfer command may be duplicated or late. The reply `over` means that its transfer has ended
 * on this shard and nothing changed; for a repeated step it is equivalent to `done`.
 */

import type { Preview, PreviewOptions } from "../../base/codec/preview.ts";
import type { KeyFailure } from "../../base/errors.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import type { SessionMark } from "../../replica/machine/machine.ts";
import type { PackedAnswer, PackedRetainedResult } from "../../replica/machine/result.ts";
import type { CopyProgress } from "./copy-progress.ts";
import type { HashRange, StatusImage, TallyImage } from "./status.ts";

/** A legacy sender's summary of a range at handoff. The receiver opens only if its copy matches. */
export interface Certificate {
  readonly transfer: number;
  /** Count, size and checksum of the range's entries. */
  readonly tally: TallyImage;
  /** The sender's change count: no entry of the range has a higher version. */
  readonly clock: number;
  /** Log index of the first handoff command at the sender. */
  readonly index: number;
  readonly results: readonly PackedRetainedResult[];
  readonly marks: readonly SessionMark[];
}

/** A native sender's certificate, which only the engine decodes. */
export interface EncodedCertificate {
  readonly encoded: Uint8Array;
  /** The sender's clock, which governs TTLs and alarms. A handoff from before 0.3.0 may lack it. */
  readonly time?: number;
  /** The version of the declared indexes that the receiver must have logged, if there are any. */
  readonly indexVersion?: number;
}

/** Returned by `handOver` and passed to `open`. */
export type HandoffCertificate = Certificate | EncodedCertificate;

/** How `place` treats a key that has a different value. By default, it then writes nothing. */
export interface ConflictRule {
  readonly overwrite: boolean;
  /** Skips such keys without asking the module, and writes the others. */
  readonly keepExisting?: boolean | undefined;
  /** With `overwrite`: an expired entry deletes its key. */
  readonly exact?: boolean | undefined;
  /**
   * The values come from an import, so the leader writes nothing if its schema refuses one. Like any
   * write, an import waits for the keys that a restore overwrites.
   */
  readonly isImport?: boolean | undefined;
  /** The leader writes nothing unless the restore with this token still has its claim. */
  readonly owner?: string | undefined;
  /** A consensus group's leader writes nothing unless the group has this hold. */
  readonly ifHold?: RestoreHold | null | undefined;
}

/** A command without a key. */
export type ShardCommand =
  | { readonly type: "all"; readonly argument: unknown }
  | ({ readonly type: "place"; readonly entries: Uint8Array } & ConflictRule)
  /** `place` for entries that were uploaded to the leader's spool. */
  | ({ readonly type: "placeSpooled"; readonly id: string; readonly length: number } & ConflictRule)
  | ({
      readonly type: "allWithin";
      readonly argument: unknown;
      readonly bounds?: KeyBounds;
    } & HashRange)
  | ExpectCommand
  | ({
      readonly type: "begin";
      readonly transfer: number;
      readonly to: number;
      /** Lets the sender's limit on tombstones grow with its keys. */
      readonly isLarge?: true;
    } & HashRange)
  | { readonly type: "install"; readonly transfer: number; readonly entries: Uint8Array }
  | { readonly type: "handOver"; readonly transfer: number }
  | { readonly type: "open"; readonly transfer: number; readonly certificate: HandoffCertificate }
  | { readonly type: "finish"; readonly transfer: number }
  | { readonly type: "abort"; readonly transfer: number };

/** To the receiver: opens the buffer for a range. */
export interface ExpectCommand extends HashRange {
  readonly type: "expect";
  readonly transfer: number;
  readonly from: number;
  /** Enforces per-key order for parked commands. Older logs lack it and must replay unchanged. */
  readonly ordered?: true;
}

/** Replies to shard commands, sent in an `EncodedResult`. */
export type ShardReply =
  /** The command took effect, now or before. */
  | { readonly type: "done" }
  /** The transfer has ended on this shard. Only the latest transfer's outcome is known. */
  | { readonly type: "over"; readonly outcome: "completed" | "aborted" | "unknown" }
  /** To `begin`: read `changes` from this watermark on. */
  | { readonly type: "begun"; readonly watermark: number }
  /** To `install`: how many entries the buffer holds now. */
  | { readonly type: "installed"; readonly count: number }
  /** To `handOver`. */
  | { readonly type: "handedOver"; readonly certificate: HandoffCertificate }
  /** To `all`: on how many keys it took effect, and on how many the callback failed. */
  | { readonly type: "applied"; readonly keys: number; readonly failed: number }
  /**
   * To `allWithin`: it ran on the keys with hashes from the range's start to below `end`. A legacy
   * shard, which only replays the command, has no `counts`.
   */
  | { readonly type: "covered"; readonly end: number; readonly counts?: BulkCounts }
  | PlacedReply;

/** What a command did to many keys. */
export interface BulkCounts {
  /** Keys whose value, size, expiry time or alarms changed. */
  readonly changed: number;
  /** Keys on which the command failed, and the first of them. */
  readonly failed: number;
  readonly failures: readonly KeyFailure[];
}

/** The reply to `place`. Entries outside the owned range are skipped and not counted. */
export interface PlacedReply extends HashRange {
  readonly type: "placed";
  /** Entries that were created or overwritten. */
  readonly placed: number;
  /** Entries whose key had the same value and size already. */
  readonly equal: number;
  /**
   * Entries that conflict with a current value. Without `overwrite`, any conflict prevents all
   * writes.
   */
  readonly differing: number;
  /** With `keepExisting`: conflicting entries that were skipped. They are not in `differing`. */
  readonly kept?: number;
  /** With `exact`: keys that expired entries deleted. They are in no other count. */
  readonly deleted?: number;
  /** The first conflicting key. */
  readonly example: unknown;
}

/** Builds shard commands. The caller encodes them with `writeValue`. */
export const shardCommand = {
  /** Runs a command on every owned key. Occurs only in old logs; nodes now send `allWithin`. */
  all: (argument: unknown): ShardCommand => ({ type: "all", argument }),
  /** Restores the owned backup entries atomically. Idempotent. */
  place: (entries: Uint8Array, overwrite: boolean): ShardCommand => ({
    type: "place",
    entries,
    overwrite,
  }),
  /** Runs a command on the owned keys in a range. The shard must own the range's first hash. */
  allWithin: (argument: unknown, { start, end }: HashRange, bounds?: KeyBounds): ShardCommand => ({
    type: "allWithin",
    argument,
    start,
    end,
    ...(bounds && { bounds }),
  }),
  /** To the receiver: opens the buffer for a range that group `from` will send. */
  expect: (transfer: number, { start, end }: HashRange, from: number): ShardCommand => ({
    type: "expect",
    transfer,
    start,
    end,
    from,
    ordered: true,
  }),
  /** To the sender: starts tracking changes in a range that moves to group `to`. */
  begin: (transfer: number, { start, end }: HashRange, to: number): ShardCommand => ({
    type: "begin",
    transfer,
    start,
    end,
    to,
  }),
  /** To the receiver: buffers the entries of a `chunk` or `changes` reply. */
  install: (transfer: number, entries: Uint8Array): ShardCommand => ({
    type: "install",
    transfer,
    entries,
  }),
  /** To the sender: hands off the range and freezes its entries. */
  handOver: (transfer: number): ShardCommand => ({ type: "handOver", transfer }),
  /** To the receiver: checks its buffer against the certificate and serves the range. */
  open: (transfer: number, certificate: HandoffCertificate): ShardCommand => ({
    type: "open",
    transfer,
    certificate,
  }),
  /** To the sender: drops the frozen entries. */
  finish: (transfer: number): ShardCommand => ({ type: "finish", transfer }),
  /** Aborts the transfer. Send it to the receiver only after the sender has confirmed. */
  abort: (transfer: number): ShardCommand => ({ type: "abort", transfer }),
} as const;

/** A read that does not go through the log. */
export type ShardRead =
  | { readonly type: "status" }
  | { readonly type: "statistics" }
  | { readonly type: "keys"; readonly from: number; readonly limit: number }
  | ListRead
  | CountRead
  | IndexedRead
  | FeedRead
  | PresentRead
  | ChunkRead
  | ChangesRead
  | AnswerRead
  | ValueRead;

/**
 * Reads entries of the range being transferred, in hash order. `isForKept` means that a legacy
 * sender must encode them for a native receiver.
 */
export interface ChunkRead extends WithCopyProgress {
  readonly type: "chunk";
  readonly transfer: number;
  readonly cursor: number;
  readonly bytes: number;
  readonly isForKept?: boolean;
}

/** Like `ChunkRead`, for entries changed after a watermark. */
export interface ChangesRead extends WithCopyProgress {
  readonly type: "changes";
  readonly transfer: number;
  readonly after: number;
  readonly bytes: number;
  readonly isForKept?: boolean;
}

/** Legacy shards ignore `trail`. */
interface WithCopyProgress {
  readonly trail?: CopyProgress | undefined;
}

/** Selects changes from a shard's change feed; see the engine's `changes`. */
export interface FeedSelection {
  readonly after: number;
  /**
   * The last change of the previous batch if it was truncated, otherwise 0. Items up to that change
   * may omit their values.
   */
  readonly known: number;
  readonly bytes: number;
  /** Items with these hashes may also omit their values. */
  readonly unwanted?: Uint32Array | undefined;
  /** Changes of keys outside these ranges may be left out. */
  readonly ranges?: readonly KeyBounds[] | undefined;
  /** The node to notify of the next log entry. */
  readonly waiting?: number;
}

/** Reads existing keys starting at a hash, for watches; see the engine's `currentRecords`. */
export interface PresentRead {
  readonly type: "present";
  readonly from: number;
  readonly maxBytes: number;
  /** Keys outside these bounds may be left out. */
  readonly within?: KeyBounds | undefined;
}

/** Reads the change feed. */
export interface FeedRead extends FeedSelection {
  readonly type: "feed";
}

/** Bounds on ordered keys (`orderedKey`): `lower` is inclusive and `upper` exclusive. */
export interface KeyBounds {
  readonly lower: string;
  readonly upper: string;
}

/** The bounds of all keys. */
export const EVERY_KEY: KeyBounds = { lower: "", upper: "\xff" };

/** Whether bounds exclude no key, so that a selection follows the hashes and needs no index. */
export function isEveryKey({ lower, upper }: KeyBounds): boolean {
  return lower === EVERY_KEY.lower && upper === EVERY_KEY.upper;
}

/** The keys within bounds whose hashes are in a range. */
export interface KeySelection extends HashRange, KeyBounds {
  /** The number of the declared index whose entries the bounds select. */
  readonly index?: number | undefined;
}

/** Part of a reply about a declared index. */
export interface UpgradeStamp {
  /** Identifies the `upgrade` whose results the index covers, if the replica's module has one. */
  readonly upgrade?: string;
  /** The module does not declare the index. */
  readonly isUndeclared?: true;
  /** That `upgrade` changes the index's terms, and the module does not declare the index. */
  readonly isRetired?: true;
}

/** Counts the first keys of a selection. The shard must own `start`. */
export interface CountRead extends KeySelection {
  readonly type: "count";
  /** With 0, the reply only says where the first key is. */
  readonly limit: number;
}

/** Deletes the first keys of a selection that the shard owns. */
export interface ClearCommand extends KeySelection {
  readonly type: "clear";
  /**
   * The hash of one of those keys, by which the command is routed. The result is stored with that
   * key, so that a retry finds it wherever the key has moved.
   */
  readonly anchor: number;
}

/** Answer to `count` and `clear`, for the hashes of the request that the shard owns. */
export interface SelectedReply extends HashRange, UpgradeStamp {
  readonly type: "selected";
  readonly count: number;
  /** If more keys may follow: the start and lower bound for them, and one's hash if known. */
  readonly rest: {
    readonly start: number;
    readonly lower: string;
    readonly anchor: number | null;
  } | null;
}

/** Reads the keys with a hash in a range in key order. The shard must own `start`. */
export interface ListRead extends KeySelection {
  readonly type: "list";
  readonly reverse: boolean;
  readonly limit: number;
  /** The argument of the module's query, or `undefined` for keys only. */
  readonly query: unknown;
  /** The reply ends before the entry with which its keys and answers would exceed this size. */
  readonly bytes: number;
  /** Exempts the key at the starting bound from `bytes`, because it is the page's next one. */
  readonly needsFirst: boolean;
  /** Whether the caller can read `records`. Replicas of 0.5.0 ignore it. */
  readonly takesRecords?: boolean;
}

/** An ordered key, its key, and the query's answer or failure. */
export type ListedEntry = readonly [ordered: string, key: unknown, answer: PackedAnswer];

/** Answer to `list`. */
export interface ListReply extends UpgradeStamp {
  readonly type: "list";
  /** The reply covers the hashes from the request's `start` to below this one. */
  readonly end: number;
  readonly entries: readonly ListedEntry[];
  /** A `RecordPage` in place of the entries, if the query's answers are the stored values. */
  readonly records?: Buffer;
  /** If more keys may follow, the bound that replaces the one at which the scan began. */
  readonly resume: string | null;
  /** The entry at `resume` did not fit in `bytes`. */
  readonly isFull: boolean;
}

/** Asks for the progress of an index. The shard must own `from`. */
export interface IndexedRead {
  readonly type: "indexed";
  readonly from: number;
  readonly index?: number | undefined;
  /** Also asks for the `obstacles` below this hash. Leaders of 0.5.0 ignore it. */
  readonly scanTo?: number;
}

/** The keys with a hash from the request's `from` to below `next` whose values have an obstacle or cannot be converted. */
export interface FoundObstacles {
  readonly next: number;
  readonly count: number;
  /** The first few. */
  readonly keys: readonly unknown[];
}

/** Answer to `indexed`, and to `list` while the index is incomplete. */
export interface IndexedReply extends UpgradeStamp {
  readonly type: "indexed";
  /** All of the shard's keys with a lower hash are indexed. `HASH_END` once it is complete. */
  readonly below: number;
  /** End of the shard's range. */
  readonly end: number;
  /** The declared index no longer exists. */
  readonly isDropped?: true;
  /** For a declared index: the version of the definitions in the shard's log. */
  readonly version?: number;
  readonly obstacles?: FoundObstacles;
  /** The values from `below` on wait to be converted, which needs all members to run that `upgrade`. */
  readonly needsConversion?: true;
}

/** A query forwarded by another node. */
export interface AnswerRead {
  readonly type: "answer";
  readonly key: unknown;
  readonly hash: number;
  readonly fingerprint: number;
  readonly argument: unknown;
  /** The node to notify of the key's next change. */
  readonly waiting?: number;
  /** Makes that a lasting subscription, to the key or to all keys of the keyspace. */
  readonly scope?: "key" | "keyspace";
  /** With the scope `"keyspace"`: reads no key, and subscribes to the hashes from `hash` to this one. */
  readonly scopeEnd?: number;
}

/** Reads a key's stored value without calling the module. */
export interface ValueRead {
  readonly type: "value";
  readonly key: unknown;
  readonly hash: number;
  readonly fingerprint: number;
  /** Asks for a preview in place of the value. */
  readonly preview?: PreviewOptions;
}

/** Answer to `status`. */
export interface StatusReply {
  readonly type: "status";
  readonly status: StatusImage;
  /** The owned range; `start` = `end` when nothing is owned. */
  readonly start: number;
  readonly end: number;
  readonly keys: number;
  readonly size: number;
  readonly parked: number;
}

/** Answer to `statistics`. Keys and size are replicated; load is counted locally. */
export interface StatisticsReply {
  readonly type: "statistics";
  readonly keys: number;
  readonly size: number;
  readonly load: number;
}

/** Answer to `keys`: every key with a hash in [from, next), in hash order. */
export interface KeysReply {
  readonly type: "keys";
  readonly keys: unknown[];
  /** The hash to continue from. At `end`, continue in the next shard. */
  readonly next: number;
  /** End of the shard's range. */
  readonly end: number;
}

/** Copied keys that are too large for a reply, and wait in the spool of the sender's leader. */
export interface SpooledKeys {
  readonly handle: { readonly node: number; readonly id: string; readonly length: number };
}

interface CopiedKeys extends WithCopyProgress {
  /** If present, `entries` is empty. */
  readonly spooled?: SpooledKeys | undefined;
  readonly entries: Uint8Array;
  readonly count: number;
  /** Total bytes that this node has appended to the shard's log. Legacy shards omit it. */
  readonly logged?: number;
}

/** Answer to `chunk`: entries to install; `cursor` is `null` after the last. */
export interface ChunkReply extends CopiedKeys {
  readonly type: "chunk";
  readonly cursor: number | null;
}

/** Answer to `changes`: entries to install, the next watermark, and a bound on the remainder. */
export interface ChangesReply extends CopiedKeys {
  readonly type: "changes";
  readonly watermark: number;
  readonly left: number;
}

/** Answer to `value`. */
export interface ValueReply {
  readonly type: "value";
  readonly found: boolean;
  readonly value: unknown;
  readonly size: number;
  /** If present, `value` is undefined. */
  readonly preview?: Preview;
  /** The expiry time in Unix milliseconds, or 0 for none. */
  readonly endsAt?: number;
}

/** Answer to `feed` and `present`, encoded by the engine. */
export interface FeedReply {
  readonly type: "feed";
  readonly bytes: Uint8Array | null;
  /** The leader will notify the reader of the next log entry. */
  readonly tells?: true;
  /** The size of the changes before `ranges` were applied, if they were. */
  readonly unfiltered?: number;
  /** The positions of the expired keys in a page for `present`. */
  readonly expired?: readonly number[];
}

/** Answers to reads, in an `EncodedResult`. An `answer` read gives the query's own result. */
export type ShardReadReply =
  | StatusReply
  | StatisticsReply
  | KeysReply
  | ListReply
  | SelectedReply
  | IndexedReply
  | ChunkReply
  | ChangesReply
  | FeedReply
  | ValueReply;

/** Builds reads. The caller encodes them with `writeValue`. */
export const shardRead = {
  /** Changes after a log entry, for watches; see the engine's `changes`. */
  feed: (wanted: FeedSelection): ShardRead => ({ type: "feed", ...wanted }),
  /** Existing keys starting at a hash, for watches; see the engine's `currentRecords`. */
  present: (from: number, maxBytes: number, within?: KeyBounds): PresentRead => ({
    type: "present",
    from,
    maxBytes,
    within,
  }),
  /** Status, owned range and statistics. */
  status: (): ShardRead => ({ type: "status" }),
  /** Keys, size and the load counted since it was last taken. */
  statistics: (): ShardRead => ({ type: "statistics" }),
  /** Keys from a hash on, about `limit` of them; `from` must be in the shard's range. */
  keys: (from: number, limit: number): ShardRead => ({ type: "keys", from, limit }),
  /** Entries of the range in transfer from a hash on, about `bytes` of them. */
  chunk: (transfer: number, cursor: number, bytes: number, isForKept = false): ChunkRead => ({
    type: "chunk",
    transfer,
    cursor,
    bytes,
    isForKept,
  }),
  /** Entries of the range in transfer that changed after a watermark, about `bytes` of them. */
  changes: (transfer: number, after: number, bytes: number, isForKept = false): ChangesRead => ({
    type: "changes",
    transfer,
    after,
    bytes,
    isForKept,
  }),
  /** A key's stored value. */
  value: (
    key: unknown,
    hash: number,
    fingerprint: number,
    preview?: PreviewOptions,
  ): ShardRead => ({
    type: "value",
    key,
    hash,
    fingerprint,
    ...(preview && { preview }),
  }),
  /** A query on one key. */
  answer: (key: unknown, hash: number, fingerprint: number, argument: unknown): ShardRead => ({
    type: "answer",
    key,
    hash,
    fingerprint,
    argument,
  }),
} as const;

/** Whether a decoded value has the basic shape of a request. */
export function isRequest(value: unknown): value is { readonly type: string } {
  return typeof value === "object" && value !== null && "type" in value;
}
