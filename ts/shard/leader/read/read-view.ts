/** Answers snapshot reads from a read view of a shard. */

import {
  decodeValue,
  encodeValue,
  isPrimitive,
  type Key,
  Writer,
  writeKey,
} from "../../../base/codec/index.ts";
import type { BlockedKeys } from "../../../base/codec/key-prefix.ts";
import type { Binding } from "../../../replica/addon/binding.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import { EncodedResult, Refusal, type Result } from "../../../replica/machine/machine.ts";
import { type CommittedKey, committedOf, expiryFieldOf } from "../../cache/committed.ts";
import type { ValuePerKey } from "../../module/module.ts";
import {
  countValueAnswers,
  type LoadCounter,
  queryContext,
  runQueryWithExpiry,
} from "../../module/query.ts";
import type { LookupKey } from "../../protocol/hosted-shard.ts";
import { beingRestored } from "../../protocol/refusals.ts";
import type { ShardRead } from "../../protocol/requests.ts";
import { blocksKey, blocksSelection } from "../../protocol/restore-scope.ts";
import type { HashRange } from "../../protocol/status.ts";
import { ABSENT, checkListRead, type ListedShard, readList } from "./listing.ts";
import { keysOf } from "./reads.ts";
import { checkSelection, readCount } from "./selection.ts";

/** The engine's handle to a shard's keys and indexes at one point in time. */
export type ShardView = Binding.NativeShardView;

/** The replica that a view was taken from. It runs the queries, and is charged with their load. */
export interface ViewSource extends LoadCounter {
  readonly keyspace: string;
  readonly group: number;
  readonly range: HashRange;
  readonly module: ValuePerKey;
  readonly mayBeBlocked: readonly BlockedKeys[];
  readonly indexBuilder: Pick<ListedShard["indexBuilder"], "declared">;
  readonly coverage: ListedShard["coverage"];
}

/** The engine has no page only if the view lacks the index, which then never grows. */
const NO_INDEX: ListedShard["indexBuilder"] = {
  indexedBelow: () => 0,
  loggedVersion: 0,
  declared: { version: 0, indexes: [] },
};

const writer = new Writer(256);

/**
 * A shard as it was when the view was opened, including its clock. Reads use no key cache and have no
 * effect: they renew no TTL, fire no alarm and call no hook. A key whose alarm was due before its
 * expiry but had not fired still exists, since the alarm may postpone that.
 */
export class ReadView implements ListedShard {
  readonly group: number;
  readonly range: HashRange;
  /** The time at which TTLs are judged. It is set once all of the snapshot's views are open. */
  now = 0;
  readonly indexBuilder: ListedShard["indexBuilder"] = NO_INDEX;
  readonly coverage: ListedShard["coverage"];
  readonly view: ShardView;
  readonly keyspace: string;
  private readonly source: ViewSource;
  private readonly module: ValuePerKey;
  private readonly blocked: readonly BlockedKeys[];
  private readonly engine: NativeEngine;
  private readonly context = queryContext(() => this.now);
  /** Redirects the engine calls of listings and counts to the view. */
  private readonly scans: Pick<NativeEngine, "listShard" | "selectKeys" | "findChunks"> = {
    listShard: (_, ...query) => this.engine.listView(this.view, ...query),
    selectKeys: (_, ...query) => this.engine.selectInView(this.view, ...query),
    findChunks: (_, ...query) => this.engine.viewChunks(this.view, ...query),
  };

  constructor(engine: NativeEngine, source: ViewSource, view: ShardView) {
    this.engine = engine;
    this.source = source;
    this.view = view;
    this.keyspace = source.keyspace;
    this.group = source.group;
    this.range = { start: source.range.start, end: source.range.end };
    this.module = source.module;
    this.blocked = source.mayBeBlocked;
    const { coverage, indexBuilder } = source;
    const numbers = indexBuilder.declared.indexes.map(({ number }) => number);
    const below = new Map(numbers.map((index) => [index, coverage.coveredBelow(index)]));
    const stamps = new Map(numbers.map((index) => [index, coverage.stamp(index)]));
    // This node's directory may have lacked an index that the shard had.
    const otherwise = coverage.stamp(0);
    this.coverage = {
      stamp: (index) => stamps.get(index) ?? otherwise,
      coveredBelow: (index) => below.get(index) ?? 0,
      needsConversion: () => false,
    };
  }

  /** Answers an encoded `ShardRead`, which may come from a client. @throws if the disk is unreadable */
  read(request: Uint8Array): MaybePromise<Result> {
    return andThen(this.replyTo(decodeValue(request) as ShardRead), (reply) =>
      reply instanceof Refusal || isPrimitive(reply)
        ? (reply as Result)
        : new EncodedResult(encodeValue(reply)),
    );
  }

  scanAt<Page>(
    now: number,
    _waits: boolean,
    read: (time: number) => MaybePromise<Page>,
  ): MaybePromise<Page> {
    return read(now);
  }

  answersWithValues(query: unknown, count: number): boolean {
    return countValueAnswers(this.module, this.source, query, count);
  }

  answerListed(found: CommittedKey, argument: unknown): unknown {
    const { source, module, context } = this;
    return runQueryWithExpiry(source.keyspace, module, source, found, argument, null, context);
  }

  answerListedFromCache(sought: LookupKey, argument: unknown): unknown {
    // The page has found the key, and its record cannot have changed since.
    if (argument === undefined) return undefined;
    const record = this.engine.viewRecord(this.view, sought.encoded, true) as Buffer | null;
    return record === null ? ABSENT : this.answerFrom(sought, record, argument);
  }

  private replyTo(read: ShardRead): unknown {
    const { engine, view, now, scans, blocked } = this;
    const selection = "lower" in read ? read : undefined;
    if (read.type === "answer" ? blocksKey(blocked, read.key) : blocksSelection(blocked, selection))
      return beingRestored();
    switch (read.type) {
      case "answer":
        return this.answer(read.key as Key, read.argument);
      case "list":
        return checkListRead(read) ?? readList(this, scans, read, now, false);
      case "count":
        return checkSelection(read) ?? readCount(this, scans, read, now, false);
      case "keys":
        return andThen(
          engine.viewKeys(view, read.from, Math.max(1, read.limit), now, false),
          (page) => (page === null ? malformed() : keysOf(page, this.range.end)),
        );
      default:
        return malformed();
    }
  }

  private answer(key: Key, argument: unknown): unknown {
    writer.reset();
    writeKey(writer, key);
    const encoded = writer.copy();
    return andThen(this.engine.viewRecord(this.view, encoded, false), (record) => {
      // The field of a key with an alarm lies in the distant future.
      const due = expiryFieldOf(record);
      if (record === null || (due !== 0 && due <= this.now)) return undefined;
      return this.answerFrom({ key, encoded }, record, argument);
    });
  }

  private answerFrom(
    sought: Pick<LookupKey, "key" | "encoded">,
    record: Buffer,
    argument: unknown,
  ): unknown {
    const { value, size, ends } = committedOf(this.scans, this.group, sought, record);
    return this.answerListed({ key: sought.key, value, size, ends, isCopy: true }, argument);
  }
}

function malformed(): Refusal {
  return new Refusal("REJECTED", "the read of a snapshot is malformed");
}
