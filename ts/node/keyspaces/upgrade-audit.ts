/** Checks an index against this process's `upgrade`, on the shards whose leaders run another. */
import { Reader } from "../../base/codec/reader.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { HASH_END } from "../../base/limits.ts";
import { callError, DEFAULT_CALL_MS, OWN_CALL } from "../../calls/call.ts";
import { FeedBatch, type FeedItem, readPage } from "../../calls/watch/items.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { readStored } from "../../shard/module/alarms.ts";
import type { ModelUpgrade } from "../../shard/module/module.ts";
import { TermConverter, UNCONVERTIBLE } from "../../shard/module/term-converter.ts";
import {
  type FeedReply,
  type IndexedReply,
  type ShardRead,
  shardRead,
} from "../../shard/protocol/requests.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { KeyPages } from "./key-pages.ts";

/** The size of a page of values or changes. */
const PAGE_BYTES = 128 * 1024;
/** How often, and after what delay, a range starts again because its shard has changed. */
const RESTARTS_MAX = 50;
const RESTART_MS = 20;

/** The dependencies of `UpgradeAudit`. */
export interface UpgradeAuditContext {
  readonly engine: Pick<NativeEngine, "findGroup">;
  readonly pages: Pick<KeyPages, "readOwner">;
}

/** As of the log index `after`, no value of a shard with a hash below `below` needed converting. */
interface Checked extends HashRange {
  after: number;
  below: number;
}

/** A shard's range, and whether none of its values needs converting. `null`: it has changed. */
type Finding = (HashRange & { readonly isCovered: boolean }) | null;

/** A shard's check in flight, and the one that later callers share. */
interface Turns {
  running: Promise<unknown>;
  next: Promise<Finding> | undefined;
}

/**
 * Reads each such shard's values once, and from then on only its change feed. A shard with a value
 * that needs converting costs one page per check. Leaders of 0.5.0 answer all of these reads.
 */
export class UpgradeAudit {
  private readonly context: UpgradeAuditContext;
  private readonly index: StoredIndex;
  private readonly converter: TermConverter;
  private readonly keyspace: KeyspaceEntry;
  /** By group. */
  private readonly checked = new Map<number | null, Checked>();
  private readonly turns = new Map<number | null, Turns>();

  constructor(
    context: UpgradeAuditContext,
    keyspace: KeyspaceEntry,
    index: StoredIndex,
    upgrade: ModelUpgrade,
  ) {
    this.context = context;
    this.keyspace = keyspace;
    this.index = index;
    this.converter = new TermConverter(upgrade, [index]);
  }

  isFor(keyspace: KeyspaceEntry, upgrade: ModelUpgrade): boolean {
    return keyspace.number === this.keyspace.number && upgrade === this.converter.upgrade;
  }

  /** Identifies this process's `upgrade`. */
  get id(): string {
    return this.converter.upgrade.id;
  }

  /** How many hashes of a range are in shards that need converting, after all earlier writes. */
  async uncoveredHashes({ start, end }: HashRange): Promise<number> {
    let uncovered = 0;
    for (let [from, restarts] = [start, 0]; from < end;) {
      const leader = await this.ask<IndexedReply>(from, {
        type: "indexed",
        from,
        index: this.index.number,
      });
      if (leader.upgrade === this.id && leader.below === HASH_END) {
        from = leader.end;
        continue;
      }
      const group = this.groupOf(from);
      const found = await this.checkInTurn(group, from);
      if (found !== null && found.start <= from && from < found.end) {
        if (!found.isCovered) uncovered += Math.min(found.end, end) - from;
        from = found.end;
        continue;
      }
      if (++restarts > RESTARTS_MAX)
        throw callError("SHARD_TRANSITION_TIMEOUT", "not applied", {
          keyspace: this.keyspace.name,
        });
      await pause(RESTART_MS);
    }
    return uncovered;
  }

  private checkInTurn(group: number | null, hash: number): Promise<Finding> {
    const turns = this.turns.getOrInsert(group, { running: Promise.resolve(), next: undefined });
    if (turns.next !== undefined) return turns.next;
    turns.next = turns.running.then(async () => {
      turns.next = undefined;
      const found = await this.checkShard(group, hash);
      if (found === null) this.checked.delete(group);
      return found;
    });
    turns.running = turns.next.catch(() => undefined);
    return turns.next;
  }

  /** Each round ends the check or reads a further page, unless a change has set it back. */
  private async checkShard(group: number | null, hash: number): Promise<Finding> {
    const head = this.checked.has(group) ? null : await this.feed(hash, -1);
    if (head !== null) {
      const { start, end, next: after } = head;
      this.checked.set(group, { start, end, after, below: start });
    }
    const checked = this.checked.get(group);
    if (checked === undefined) return null;
    for (;;) {
      await scheduler.yieldIfDue();
      if (!(await this.follow(checked, hash)) || this.groupOf(hash) !== group) return null;
      if (checked.below >= checked.end) return { ...checked, isCovered: true };
      const read = shardRead.present(checked.below, PAGE_BYTES);
      const { bytes } = await this.ask<FeedReply>(hash, read);
      if (bytes === null) return null;
      const page = readPage(bytes);
      checked.below = page.next;
      if (this.note(checked, page.items)) return { ...checked, isCovered: false };
    }
  }

  /** Reads the changes up to now. Returns `false` if some are gone, or a range has moved. */
  private async follow(checked: Checked, hash: number): Promise<boolean> {
    let head: number | undefined;
    for (let known = 0; ;) {
      const batch = await this.feed(hash, checked.after, known);
      if (batch === null || batch.isGone || batch.hasMoves) return false;
      this.note(
        checked,
        Array.from({ length: batch.length }, (_, at) => batch.item(at)),
      );
      checked.after = batch.next;
      known = batch.isTruncated ? batch.lastChange : 0;
      if (batch.isTruncated) continue;
      if (batch.byteLength < PAGE_BYTES) return true;
      head ??= (await this.feed(hash, -1))?.next;
      if (head === undefined || checked.after >= head) return head !== undefined;
    }
  }

  /** Sets a shard back to the first of these values that needs converting. Returns whether any does. */
  private note(checked: Checked, items: readonly FeedItem[]): boolean {
    let isFound = false;
    for (const item of items) {
      if (item.kind !== "changed" || item.after === null || item.hash >= checked.below) continue;
      const difference = this.converter.compare(readStored(new Reader(item.after)).value);
      if (difference === null || difference === UNCONVERTIBLE) continue;
      checked.below = item.hash;
      isFound = true;
    }
    return isFound;
  }

  private async feed(hash: number, after: number, known = 0): Promise<FeedBatch | null> {
    const read = shardRead.feed({ after, known, bytes: PAGE_BYTES });
    const { bytes } = await this.ask<FeedReply>(hash, read);
    return bytes && new FeedBatch(bytes);
  }

  private groupOf(hash: number): number | null {
    return this.context.engine.findGroup(this.keyspace.number, hash);
  }

  private async ask<Reply>(hash: number, read: ShardRead): Promise<Reply> {
    const { keyspace, context } = this;
    const request = encodeValue(read);
    const reply = await context.pages.readOwner(keyspace, hash, request, OWN_CALL, DEFAULT_CALL_MS);
    if (reply !== undefined) return decodeValue(reply) as Reply;
    const message = `the keyspace ${keyspace.name} has been removed`;
    throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace: keyspace.name });
  }
}
