/** The caller's side of an ordered listing. */

import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { Deadline, ENDED, pause, within } from "../../base/flow/deadline.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { GROUP_WAIT_MS_MAX, HASH_END, LIST_BYTES_MAX } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import {
  type CallSettings,
  callError,
  OWN_CALL,
  parseAnswer,
  queryError,
  type ResultParser,
  siteOf,
  totalTimeoutMs,
} from "../../calls/call.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { type ListEntry, type ListPlan, resumedAt } from "../../config/options/list-options.ts";
import { resultValue } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { type PackedAnswer, unpackAnswer } from "../../replica/machine/result.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { RecordPage } from "../../shard/protocol/record-page.ts";
import type {
  IndexedReply,
  ListRead,
  ListReply,
  ShardRead,
  UpgradeStamp,
} from "../../shard/protocol/requests.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { QuietTime } from "../../shard/protocol/unique-terms.ts";
import type { Core } from "../core/core.ts";
import { type KeyPages, rangesOf } from "./key-pages.ts";
import type { KeyspaceUpgrades } from "./keyspace-upgrades.ts";

/** The initial interval at which an incomplete index is polled. */
export const INDEX_POLL_MS = 2;
/** The shortest interval between two `indexProgress` events. */
const PROGRESS_INTERVAL_MS = 250;
/** How much faster than the caller's clock that of a leader may run. */
const CLOCK_RATE_MARGIN = 1.25;

/** A page's entries, and the boundary after them if more may follow. */
export interface MergedPage {
  readonly entries: ListEntry<unknown, unknown>[];
  /** Has the ordered key or index entry of each. */
  readonly positions: readonly { readonly ordered: string }[];
  readonly resume: string | null;
}

/** A listing, with what the caller's module knows of its query. */
export interface PagePlan extends ListPlan {
  readonly hasNamedCalls?: boolean | undefined;
  readonly parse?: ResultParser | undefined;
  /** Whether this node's followers may answer under their read leases. */
  readonly usesLeases?: boolean;
}

/** A hash range whose keys have been read up to a boundary. */
interface Stream extends HashRange {
  readonly resume: string;
  /** Its next entry did not fit in its share of the bytes. */
  readonly isFull: boolean;
}

/** An entry of a shard's records. It is decoded only if the merged page includes it. */
class StoredEntry {
  readonly page: RecordPage;
  readonly at: number;
  private position: string | undefined;

  constructor(page: RecordPage, at: number) {
    this.page = page;
    this.at = at;
  }

  get ordered(): string {
    this.position ??= this.page.ordered(this.at);
    return this.position;
  }
}

/** An entry with the answer that its shard has computed. */
interface AnsweredEntry {
  readonly ordered: string;
  readonly key: unknown;
  readonly answer: PackedAnswer;
}

/** The replies that have arrived for one page. */
interface Collected {
  readonly entries: (StoredEntry | AnsweredEntry)[];
  /** The entries of one reply are sorted already. */
  replies: number;
  /** The ranges that may have more keys. */
  streams: Stream[];
  /** The errors of the entries that are too large to be sent, by ordered key. */
  readonly oversized: Map<string, RaftKVError>;
  bytes: number;
  /** Whether the page's terms may have moved from one shard to another between their replies. */
  mayHaveMoved: boolean;
  readonly since: number;
}

/** How far the shards have come with an index. */
export interface IndexBuild {
  /** The share of the hashes that it covers, from 0 to 1. */
  readonly progress: number;
  /** Whether it cannot be completed before a rollout has ended. */
  readonly isBlocked: boolean;
  /** The ids of the leaders' `upgrade` functions. */
  readonly upgrades: ReadonlySet<string | undefined>;
}

/** How the wait for an index has ended. */
export type BuildOutcome = "complete" | "blocked" | "stalled";

/** What a listing needs from the local directory. */
export interface ListingDirectory {
  /** The error for a keyspace that does not exist. */
  missing(keyspace: string): RaftKVError;
  catchUp(call: CallSettings): Promise<void>;
  readonly upgrades: KeyspaceUpgrades;
}

/**
 * Merges the shards' keys into pages. Requests name hash ranges, not shards, and the replies must
 * cover them, so a concurrent split or merge can neither hide nor repeat a key.
 */
export class Listing {
  private readonly core: Core;
  private readonly pages: KeyPages;
  private readonly directory: ListingDirectory;

  constructor(core: Core, pages: KeyPages, directory: ListingDirectory) {
    this.core = core;
    this.pages = pages;
    this.directory = directory;
  }

  /** Reads the first `plan.limit` entries, in key order or in that of a declared index. */
  async page(keyspace: KeyspaceEntry, plan: PagePlan, index?: StoredIndex): Promise<MergedPage> {
    const deadline = new Deadline(totalTimeoutMs(plan.call));
    // Each repetition needs a further move, a new leader or a new range during the one before.
    for (;;) {
      const collected: Collected = {
        entries: [],
        replies: 0,
        streams: [],
        oversized: new Map(),
        bytes: 0,
        mayHaveMoved: false,
        since: performance.now(),
      };
      const page = await this.merge(keyspace, plan, index, collected);
      if (!plan.index?.isExact || page.entries.length > 0 || !collected.mayHaveMoved) return page;
      if (deadline.isOver()) throw keepsMoving(keyspace.name, plan.index.name);
      await pause(INDEX_POLL_MS, plan.call.signal);
    }
  }

  private async merge(
    keyspace: KeyspaceEntry,
    plan: PagePlan,
    index: StoredIndex | undefined,
    collected: Collected,
  ): Promise<MergedPage> {
    const { reverse, limit } = plan;
    const isBefore = (key: string, boundary: string) => key < boundary !== reverse;
    const compare = (a: string, b: string) => (a === b ? 0 : isBefore(a, b) ? -1 : 1);
    const { entries } = collected;
    const orderedAt = (at: number) => entries[at]?.ordered as string;
    const resume = reverse ? plan.upper : plan.lower;
    let wanted = rangesOf(keyspace).map(({ start, end }) => ({
      start,
      end,
      resume,
      isFull: false,
    }));
    let nearest: Stream | undefined;
    // An entry is final once every unfinished range has been read past it.
    let final = 0;
    while (wanted.length > 0 && (final === 0 || collected.bytes < LIST_BYTES_MAX)) {
      const rest = { ...plan, limit: limit - final };
      await Promise.all(
        wanted.map((it) => this.read(keyspace, index, rest, it, it === nearest, collected)),
      );
      if (collected.replies > 1) entries.sort((a, b) => compare(a.ordered, b.ordered));
      const streams = collected.streams.sort((a, b) => compare(a.resume, b.resume));
      nearest = streams[0];
      final = Math.min(limit, entries.length);
      while (nearest && final > 0 && !isBefore(orderedAt(final - 1), nearest.resume)) final--;
      const last = entries[limit - 1]?.ordered;
      // A large entry is fetched only once it is the next one.
      wanted = streams
        .filter((it) => last === undefined || !isBefore(last, it.resume))
        .filter((it) => !it.isFull || it === nearest);
      collected.streams = streams.filter((it) => !wanted.includes(it));
    }
    const hasMore = entries.length > final || nearest !== undefined;
    const last = orderedAt(final - 1);
    const positions = entries.slice(0, final);
    return {
      entries: positions.map((entry) => entryOf(keyspace, plan, entry, collected)),
      positions,
      resume: hasMore ? (reverse ? last : `${last}\0`) : null,
    };
  }

  /** Reads the next keys of a hash range from all shards that now own a part of it. */
  private async read(
    keyspace: KeyspaceEntry,
    index: StoredIndex | undefined,
    plan: PagePlan,
    { start, end, resume }: Stream,
    needsFirst: boolean,
    collected: Collected,
  ): Promise<void> {
    const { lower, upper, reverse, query } = resumedAt(plan, resume);
    let { call } = plan;
    let building: { readonly since: number; readonly deadline: Deadline } | undefined;
    while (start < end) {
      const limit = shareOf(plan.limit, end - start);
      const budget = {
        limit,
        bytes: Math.ceil((LIST_BYTES_MAX * (end - start)) / HASH_END),
        needsFirst,
        takesRecords: true,
        ...(index && { index: index.number }),
      };
      const read = { type: "list", start, end, lower, upper, reverse, query, ...budget } as const;
      const page = this.readUnderLease(keyspace, read, plan, call);
      if (page !== null) {
        addRecords(collected, page);
        start = addReply(collected, start, page, page.bytes.length);
        continue;
      }
      let tooLarge: RaftKVError | undefined;
      const bytes = await this.ask(keyspace, start, read, call).catch((error: unknown) => {
        // Only a first entry can exceed the budget. Queries that throw fail in `entryOf` instead.
        const isTooLarge = error instanceof RaftKVError && error.code === "QUERY_FAILED";
        if (!isTooLarge || !needsFirst) throw error;
        tooLarge = error;
        return this.ask(keyspace, start, { ...read, query: undefined, limit: 1 }, call);
      });
      const reply = decodeValue(bytes) as (ListReply & QuietTime) | IndexedReply;
      if (reply.type === "indexed") {
        await this.checkMayComplete(keyspace, index, reply, call);
        if (reply.upgrade !== undefined) call = onLeader(call);
        building ??= { since: performance.now(), deadline: new Deadline(totalTimeoutMs(call)) };
        if (building.deadline.isOver()) throw stillBuilding(keyspace.name, index);
        await pause(pollDelayMs(INDEX_POLL_MS, building.since), call.signal);
        continue;
      }
      if (!(await this.isCovered(keyspace, index, { ...reply, start }, call))) {
        call = onLeader(call);
        continue;
      }
      if (tooLarge !== undefined) {
        const first = reverse ? upper.slice(0, -1) : lower;
        // The key was deleted between the two requests.
        if (reply.entries[0]?.[0] !== first) {
          needsFirst = false;
          continue;
        }
        collected.oversized.set(first, tooLarge);
      }
      if (reply.quietMs !== undefined && reply.end - start < HASH_END)
        collected.mayHaveMoved ||=
          reply.quietMs <= CLOCK_RATE_MARGIN * (performance.now() - collected.since);
      if (reply.records !== undefined) addRecords(collected, new RecordPage(reply.records));
      for (const [ordered, key, answer] of reply.entries)
        collected.entries.push({ ordered, key, answer });
      start = addReply(collected, start, reply, bytes.length);
    }
  }

  /** Reads a page from this node's follower. Returns `null` if the leader must be asked. */
  private readUnderLease(
    keyspace: KeyspaceEntry,
    read: ListRead,
    { index, usesLeases }: PagePlan,
    call: CallSettings,
  ): RecordPage | null {
    const { core } = this;
    if (!usesLeases || call.snapshot !== undefined || call.consistency === "stale") return null;
    if (call.signal?.aborted || !core.isOpen) return null;
    // Only leaders know whether a term has just moved between shards.
    const mayMiss = (end: number) => index?.isExact === true && end - read.start < HASH_END;
    if (mayMiss(read.end)) return null;
    const group = core.engine.findGroup(keyspace.number, read.start);
    const replica = group === null ? undefined : core.host.replica(group);
    if (!(replica?.machine instanceof NativeShard) || replica.leading) return null;
    const page = replica.machine.localReads.page(read);
    return page === null || mayMiss(page.end) ? null : page;
  }

  /**
   * Waits while the shards build their indexes, and reports the progress. It only warns if they are
   * unavailable, stall or wait for a rollout, since that must not stop an application from starting.
   */
  async waitUntilIndexed(keyspace: KeyspaceEntry, index?: StoredIndex): Promise<BuildOutcome> {
    const since = performance.now();
    const deadline = new Deadline(GROUP_WAIT_MS_MAX);
    let [before, reportedAt] = [0, Number.NEGATIVE_INFINITY];
    for (;;) {
      const build = await this.build(keyspace, index).catch((error: unknown) => {
        const isUnavailable = error instanceof RaftKVError && error.action !== "fix";
        if (isUnavailable && this.core.isOpen) return null;
        throw error;
      });
      const progress = build?.progress ?? before;
      const isComplete = progress === 1;
      const isDue = performance.now() - reportedAt >= PROGRESS_INTERVAL_MS;
      if (isComplete ? reportedAt >= since : isDue) {
        reportedAt = performance.now();
        this.core.events.emit("indexProgress", {
          keyspace: keyspace.name,
          ...(index && { index: index.name }),
          progress,
        });
      }
      if (isComplete) return "complete";
      if (build?.isBlocked && index !== undefined) {
        this.core.emitWarning(this.directory.upgrades.notConverted(keyspace, index));
        return "blocked";
      }
      if (progress > before) deadline.renew();
      before = progress;
      if (build === null || deadline.isOver()) {
        this.core.emitWarning(shareable(stillBuilding(keyspace.name, index)));
        return "stalled";
      }
      await pause(pollDelayMs(INDEX_POLL_MS, since));
    }
  }

  /** Asks all shards about a declared index, or else about the index in key order. */
  async build(keyspace: KeyspaceEntry, index?: StoredIndex): Promise<IndexBuild> {
    const { upgrades } = this.directory;
    const replies: IndexedReply[] = [];
    const counts = rangesOf(keyspace).map((it) => this.indexedHashes(keyspace, index, it, replies));
    const indexed = (await Promise.all(counts)).reduce((sum, count) => sum + count, 0);
    const isWaiting =
      replies.some((it) => it.needsConversion) && upgrades.isRollingOut(keyspace.name);
    const isAudited = index !== undefined && (indexed === HASH_END || isWaiting);
    let uncovered = 0;
    if (index && replies.some((it) => upgrades.isLeftBehind(keyspace, index, it)))
      uncovered = HASH_END;
    else if (isAudited) uncovered = await upgrades.uncoveredHashes(keyspace, index, replies);
    return {
      progress: Math.max(0, indexed - uncovered) / HASH_END,
      isBlocked: isWaiting || uncovered > 0,
      upgrades: new Set(replies.map(({ upgrade }) => upgrade)),
    };
  }

  /** How many hashes of a range are indexed. */
  private async indexedHashes(
    keyspace: KeyspaceEntry,
    index: StoredIndex | undefined,
    range: HashRange,
    replies: IndexedReply[],
  ): Promise<number> {
    let count = 0;
    for (let from = range.start; from < range.end;) {
      const read = { type: "indexed", from, ...(index && { index: index.number }) } as const;
      const reply = decodeValue(await this.ask(keyspace, from, read, OWN_CALL)) as IndexedReply;
      await this.checkExists(keyspace, index, reply, OWN_CALL);
      replies.push(reply);
      const end = Math.min(reply.end, range.end);
      // A shard that has indexed its own keys may still be busy with those of a transfer.
      const last = reply.below === HASH_END ? end : Math.min(reply.below, end - 1);
      count += Math.max(0, last - from);
      from = Math.max(from, end);
    }
    return count;
  }

  /**
   * Checks the reply of a leader with another release, which cannot tell what the index lacks for this
   * one. Returns `false` if it must be read again, because such a leader has been replaced since.
   * @throws `INDEX_NOT_READY`
   */
  async isCovered(
    keyspace: KeyspaceEntry,
    index: StoredIndex | undefined,
    reply: HashRange & UpgradeStamp,
    call: CallSettings,
  ): Promise<boolean> {
    const { upgrades } = this.directory;
    if (index === undefined) return true;
    const { start, end } = reply;
    if (upgrades.isLeftBehind(keyspace, index, reply)) throw upgrades.notConverted(keyspace, index);
    const audit = upgrades.auditFor(keyspace, index, reply);
    if (audit === null) return true;
    const auditing = audit.uncoveredHashes({ start, end });
    const uncovered = await within(auditing, totalTimeoutMs(call), call.signal);
    if (call.signal?.aborted)
      throw callError("ABORTED", "not applied", { keyspace: keyspace.name });
    if (uncovered === ENDED) throw stillBuilding(keyspace.name, index);
    if (uncovered > 0) throw upgrades.notConverted(keyspace, index);
    // A leader with this release may have converted the values since the reply.
    const { snapshot, ...live } = call;
    const read = { type: "indexed", from: start, index: index.number } as const;
    const asking = this.ask(keyspace, start, read, onLeader(live));
    if ((decodeValue(await asking) as IndexedReply).upgrade !== audit.id) return true;
    if (snapshot !== undefined) throw snapshot.lose(stillBuilding(keyspace.name, index));
    return false;
  }

  /**
   * Fails unless a read may wait for an incomplete index. A snapshot never gains an index, so it is
   * taken again once the build is complete.
   */
  async checkMayComplete(
    keyspace: KeyspaceEntry,
    index: StoredIndex | undefined,
    reply: IndexedReply,
    call: CallSettings,
  ): Promise<void> {
    const { upgrades } = this.directory;
    let isBlocked = reply.needsConversion && upgrades.isRollingOut(keyspace.name);
    if (call.snapshot !== undefined) {
      const error = stillBuilding(keyspace.name, index);
      const outcome = await this.waitUntilIndexed(keyspace, index);
      isBlocked = outcome === "blocked";
      if (!isBlocked) throw outcome === "complete" ? call.snapshot.lose(error) : error;
    }
    if (isBlocked && index !== undefined) throw upgrades.notConverted(keyspace, index);
    await this.checkExists(keyspace, index, reply, call);
  }

  /** Fails if a shard has dropped the index, after updating the directory that still listed it. */
  private async checkExists(
    { name: keyspace }: KeyspaceEntry,
    index: StoredIndex | undefined,
    { isDropped }: IndexedReply,
    call: CallSettings,
  ): Promise<void> {
    if (index === undefined || !isDropped) return;
    await this.directory.catchUp(call);
    const message = `the index ${index.name} of keyspace ${keyspace} has been dropped. Declare it again to rebuild it`;
    throw new RaftKVError("NO_SUCH_INDEX", message, { keyspace, index: index.name });
  }

  /** Sends a read to the shard that owns a hash, and returns the encoded reply. */
  async ask(
    keyspace: KeyspaceEntry,
    hash: number,
    read: ShardRead,
    call: CallSettings,
  ): Promise<Uint8Array> {
    const request = encodeValue(read);
    const reply = await this.pages.readOwner(keyspace, hash, request, call, totalTimeoutMs(call));
    if (reply === undefined) throw this.directory.missing(keyspace.name);
    return reply;
  }
}

/** The settings for a read that a follower cannot answer, as it knows nothing of a conversion. */
export function onLeader(call: CallSettings): CallSettings {
  return { ...call, consistency: "linearizable" };
}

/**
 * How many of a page's entries to request from a range of this width. Hashes are uniform, so the
 * expected share and a margin of two standard deviations seldom need a second request.
 */
function shareOf(limit: number, hashes: number): number {
  const expected = (limit * hashes) / HASH_END;
  return Math.min(limit, Math.ceil(expected + 2 * Math.sqrt(expected)));
}

function addRecords({ entries }: Collected, page: RecordPage): void {
  for (let at = 0; at < page.count; at++) entries.push(new StoredEntry(page, at));
}

/** Accounts for a reply about the hashes from `start` on. Returns the first that it does not cover. */
function addReply(
  collected: Collected,
  start: number,
  { end, resume, isFull = false }: Pick<ListReply, "end" | "resume"> & { isFull?: boolean },
  bytes: number,
): number {
  collected.replies++;
  collected.bytes += bytes;
  if (resume !== null) collected.streams.push({ start, end, resume, isFull });
  return end;
}

function entryOf(
  { name }: KeyspaceEntry,
  { query, hasNamedCalls, parse }: PagePlan,
  entry: StoredEntry | AnsweredEntry,
  { oversized }: Collected,
): ListEntry<unknown, unknown> {
  if (entry instanceof StoredEntry) {
    const { page, at } = entry;
    return { key: page.key(at), value: query === undefined ? undefined : page.value(at) };
  }
  const { ordered, key, answer } = entry;
  const error = oversized.get(ordered);
  if (error !== undefined) {
    return {
      key,
      error,
      // `undefined` would pass for the key's value.
      get value(): never {
        throw error;
      },
    };
  }
  const result = unpackAnswer(answer);
  if (result instanceof Refusal)
    throw queryError(result, siteOf({ name, hasNamedCalls }, key, query));
  const value = resultValue(result);
  return { key, value: parse === undefined ? value : parseAnswer(parse, value, key) };
}

function keepsMoving(keyspace: string, index: string): RaftKVError {
  const message = `transactions kept moving the terms between shards while get searched the index ${index} of keyspace ${keyspace}. Retry, or read the index in a snapshot`;
  return new RaftKVError("SHARD_BUSY", message, { keyspace, index, outcome: "not applied" });
}

/** The error for an index that is not complete in time. */
export function stillBuilding(keyspace: string, index?: StoredIndex): RaftKVError {
  const subject = index === undefined ? "ordered index" : `index ${index.name}`;
  const message = `the ${subject} of keyspace ${keyspace} is not ready on every shard. Retry later; \`npx raft-kv status\` shows the progress`;
  return new RaftKVError("SHARD_BUSY", message, {
    keyspace,
    index: index?.name,
    outcome: "not applied",
  });
}
