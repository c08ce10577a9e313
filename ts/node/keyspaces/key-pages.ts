/** Paginated key scans. */

import { type Key, writeKey } from "../../base/codec/key.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { HASH_END, KEYS_PAGE } from "../../base/limits.ts";
import {
  type CallSettings,
  CONVERTING_GROUP,
  callError,
  conversionError,
  OWN_CALL,
  queryError,
} from "../../calls/call.ts";
import { type Miss, missError, ReadAttempts } from "../../calls/read/remote-reads.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { isBeyondRepair } from "../../cluster/groups/availability.ts";
import { EncodedResult, Refusal } from "../../replica/machine/machine.ts";
import { type KeysReply, shardRead } from "../../shard/protocol/requests.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { Core } from "../core/core.ts";

/** If a page of a key scan takes longer than this, the next page grows in proportion. */
export const KEYS_PAGE_MS = 3;
/** Largest page of a key scan, in keys. */
export const KEYS_PAGE_MAX = 8000;

/** Retry delay for locating a shard that moved. */
const SHARD_POLL_MS = 2;
/** Timeout for a page whose shard is moving or has no leader. */
const PAGE_WAIT_MS = 10_000;

/**
 * Reads keys in hash order from their current owners. Returns `undefined` for a removed keyspace.
 */
export class KeyPages {
  private readonly core: Core;
  private readonly isGone: (keyspace: KeyspaceEntry) => boolean;

  constructor(core: Core, isGone: (keyspace: KeyspaceEntry) => boolean) {
    this.core = core;
    this.isGone = isGone;
  }

  /** All keys whose hashes are in a range. */
  async within(keyspace: KeyspaceEntry, range: HashRange): Promise<Key[] | undefined> {
    const keys: Key[] = [];
    const writer = new Writer();
    for await (const page of this.pages(keyspace, range)) {
      if (page === undefined) return undefined;
      for (const key of page.keys as Key[]) {
        // After a merge, the page may extend beyond the range.
        if (page.next > range.end) {
          writer.reset();
          writeKey(writer, key);
          const place = this.core.engine.hashKey(keyspace.number, writer.copy());
          if (place === null) return undefined;
          if (place.hash >= range.end) continue;
        }
        keys.push(key);
      }
    }
    return keys;
  }

  /**
   * Yields the pages that cover a range. Each page waits for an event-loop turn on two nodes, so
   * pages grow when those loops are busy.
   */
  async *pages(
    keyspace: KeyspaceEntry,
    range: HashRange,
    call: CallSettings = OWN_CALL,
  ): AsyncGenerator<KeysReply | undefined> {
    for (let [from, limit] = [range.start, KEYS_PAGE]; from < range.end;) {
      const begun = performance.now();
      const page = await this.from(keyspace, from, limit, call);
      const slowness = (performance.now() - begun) / KEYS_PAGE_MS;
      yield page;
      if (page === undefined) return;
      limit = Math.max(KEYS_PAGE, Math.floor(Math.min(KEYS_PAGE * slowness, KEYS_PAGE_MAX)));
      from = page.next;
    }
  }

  /** Reads about `limit` keys from one shard, starting at hash `from`. */
  async from(
    keyspace: KeyspaceEntry,
    from: number,
    limit: number,
    call: CallSettings = OWN_CALL,
  ): Promise<KeysReply | undefined> {
    // Local pages resolve immediately and would starve the event loop.
    await scheduler.yieldIfDue();
    const request = encodeValue(shardRead.keys(from, limit));
    const reply = await this.readOwner(keyspace, from, request, call, PAGE_WAIT_MS);
    return reply && (decodeValue(reply) as KeysReply);
  }

  /** Sends a read to the shard that owns a hash, following moves. Returns the encoded reply. */
  readOwner(
    keyspace: KeyspaceEntry,
    hash: number,
    request: Uint8Array,
    call: CallSettings,
    timeoutMs: number,
  ): Promise<Uint8Array | undefined> {
    if (call.snapshot !== undefined)
      return call.snapshot
        .read(keyspace, hash, request, call)
        .then((it) => (it as EncodedResult).bytes);
    const attempts = new ReadAttempts();
    const reading = this.seek(attempts, keyspace, hash, request, call, timeoutMs);
    return this.core.reads.counted(reading, attempts);
  }

  private async seek(
    attempts: ReadAttempts,
    keyspace: KeyspaceEntry,
    from: number,
    request: Uint8Array,
    given: CallSettings,
    timeoutMs: number,
  ): Promise<Uint8Array | undefined> {
    const { core } = this;
    let call = given;
    const end = core.reads.clock.now() + timeoutMs;
    const target = { keyspace: keyspace.name };
    let group = core.engine.findGroup(keyspace.number, from);
    for (;;) {
      if (this.isGone(keyspace)) return undefined;
      let miss: Miss | undefined;
      if (group !== null) {
        const attempt = await core.reads.attempt(group, request, call, end, target, attempts);
        if (typeof attempt === "string") miss = attempt;
        const reply = typeof attempt === "object" ? attempt.result : undefined;
        if (reply instanceof EncodedResult) return reply.bytes;
        if (reply instanceof Refusal && reply.code === "QUERY_FAILED")
          throw queryError(reply, target);
        // Only the leader can settle what a follower refuses, such as a key's expiry.
        if (reply instanceof Refusal) call = { ...given, consistency: "linearizable" };
        if (reply instanceof Refusal && reply.group !== undefined && reply.group !== group) {
          group = reply.group;
          continue;
        }
      }
      core.checkOpen();
      // An attempt with almost no time left would wrongly blame the leader.
      const left = end - Math.min(call.timeout, OWN_CALL.timeout) - core.reads.clock.now();
      const isUnrecoverable = group !== null && isBeyondRepair(core, group);
      if (left < 0 || isUnrecoverable) {
        attempts.giveUp();
        if (group === CONVERTING_GROUP) throw conversionError(target);
        if (miss !== undefined) throw missError(miss, target, isUnrecoverable);
        throw callError("SHARD_TRANSITION_TIMEOUT", "not applied", target);
      }
      core.reads.missed();
      const name = `keys ${keyspace.number} ${group}`;
      await core.reads.queues.wait(
        attempts,
        { name, group, interval: SHARD_POLL_MS },
        left,
        call.signal,
      );
      core.checkOpen();
      if (call.signal?.aborted) throw callError("ABORTED", "not applied", target);
      group = core.engine.findGroup(keyspace.number, from);
    }
  }
}

/** The hash ranges of a keyspace's shards, as far as they are known. */
export function rangesOf({ shards }: KeyspaceEntry): readonly HashRange[] {
  return shards.length > 0 ? shards : [{ start: 0, end: HASH_END }];
}
