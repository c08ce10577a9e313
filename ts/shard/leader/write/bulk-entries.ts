/** How a bulk operation proposes its entry and confirms its result through the log. */
import type { BlockedKeys } from "../../../base/codec/key-prefix.ts";
import { Reader } from "../../../base/codec/reader.ts";
import { encodeValue } from "../../../base/codec/value.ts";
import type { KeyHash, NativeEngine } from "../../../replica/addon/engine-types.ts";
import { EncodedResult, type Refusal, type Result } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { KeyCache } from "../../cache/key-cache.ts";
import type { Call } from "../../commands/calls.ts";
import { readAnswer, stale } from "../../format/entry.ts";
import type { ValuePerKey } from "../../module/module.ts";
import type { ShardObserver } from "../../module/observer.ts";
import type { ConflictRule, SelectedReply, ShardReply } from "../../protocol/requests.ts";
import type { HashRange } from "../../protocol/status.ts";
import type { LocalSpool } from "../shard-context.ts";
import type { KeyQueues } from "./key-queues.ts";
import type { PutGate } from "./put-gate.ts";

/** The dependencies of `BulkOperations`. */
export interface BulkOperationsContext {
  readonly engine: Pick<
    NativeEngine,
    | "precheckCommand"
    | "currentRecordsWithin"
    | "shardKeys"
    | "selectKeys"
    | "findRecord"
    | "tryFindRecord"
    | "findChunks"
  >;
  readonly keyspace: string;
  readonly group: number;
  readonly queues: KeyQueues;
  readonly keys: KeyCache;
  readonly spool: LocalSpool;
  readonly puts: Pick<PutGate, "excludes">;
  /** Hashes an encoded key, or returns `null` while the keyspace has no routes here. */
  readonly hashOf: (encoded: Uint8Array) => KeyHash | null;
  module(): ValuePerKey;
  observer(): ShardObserver | null;
  /** The shard's time, in milliseconds since 1970. */
  now(): number;
  /** The range that the shard owns. */
  range(): HashRange;
  /** The keys that only a restore may change. */
  blocked(): readonly BlockedKeys[];
  admitsRestore(rule: ConflictRule): boolean;
  /** The refusal for a hash that the shard does not own, or `null`. */
  outside(hash: number): Refusal | null;
  /** Resumes work outside an engine event. */
  resume(work: () => void): void;
  settled(call: Call, result: Result): void;
  /** Reports a key that `clear` has deleted. */
  cleared(hash: number): void;
  /** Reports the number of keys on which a bulk command failed, with the first refusal. */
  refused(refusal: Refusal, keys: number): void;
}

/** Answers a command that the shard would refuse on `key`, or on any key if that is `null`. */
export function isAnswered(
  context: BulkOperationsContext,
  call: Call,
  key: Pick<CachedKey, "encoded"> | null,
): boolean {
  const { engine, group, settled } = context;
  const { sender, request } = call;
  const { node, incarnation } = sender;
  const found = engine.precheckCommand(group, node, incarnation, request, key?.encoded ?? null);
  // The entry's own acknowledgement could also make the command stale.
  if (found === null && request >= sender.acknowledged) return false;
  const answer = found === null ? stale() : (readAnswer(new Reader(found)) as Result);
  afterBarrier(context, call, () => settled(call, answer));
  return true;
}

/**
 * Proposes an entry with only the sender's acknowledgement. Once it is applied, leadership is
 * confirmed, all earlier entries are applied, and the shard expects no retry that the sender has
 * abandoned.
 */
export function afterBarrier(
  context: BulkOperationsContext,
  call: Call,
  then: (fenced?: Refusal) => void,
): void {
  const { queues } = context;
  queues.send({
    call,
    write: () => undefined,
    onResult: (_effect, _index, fenced) => then(fenced),
  });
  queues.flush();
}

/** Applies the operation to the keys, or only confirms its result if there are none. */
export function applyBulk(
  context: BulkOperationsContext,
  ...[keys, call, resultOf, change, onViolation]: Parameters<KeyQueues["applyBulk"]>
): void {
  const [first] = keys;
  if (first === undefined) confirm(context, call, () => resultOf(undefined));
  else if (!isAnswered(context, call, first))
    context.queues.applyBulk(keys, call, resultOf, change, onViolation);
}

/** Answers an operation that changes no key. */
export function confirm(context: BulkOperationsContext, call: Call, result: () => Result): void {
  // The fence applies even without keys: an earlier attempt may have deleted the first one.
  afterBarrier(context, call, (fenced) => context.settled(call, fenced ?? result()));
}

export function resultOf(reply: ShardReply | SelectedReply): EncodedResult {
  return new EncodedResult(encodeValue(reply));
}
