/** A shard leader's part in transactions. docs/internals/transactions.md has the protocol. */

import { type Key, writeKey } from "../../../base/codec/key.ts";
import { Reader } from "../../../base/codec/reader.ts";
import { Writer, writeByte } from "../../../base/codec/writer.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { Batcher } from "../../../base/flow/batcher.ts";
import { isClientNode } from "../../../base/limits.ts";
import type { KeyHash, NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { SessionId } from "../../../replica/machine/native-machine.ts";
import type { PackedAnswer } from "../../../replica/machine/result.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { KeyCache } from "../../cache/key-cache.ts";
import type { EntryWriter } from "../../format/entry.ts";
import { writeSizedValue } from "../../format/fields.ts";
import {
  readStoredTransactions,
  type StoredTransactions,
  TRANSACTION_STEP,
  type Verdict,
  writeStepHead,
} from "../../format/transactions.ts";
import { blocksKey } from "../../protocol/restore-scope.ts";
import {
  type AttemptId,
  attemptName,
  type CommitRequest,
  type DecideRequest,
  DONE,
  ELSEWHERE,
  type KeyedRequest,
  type LeaseRequest,
  type Participant,
  type PrepareRequest,
  QUEUED,
  type RecoverRequest,
  type RelayedTerms,
  type ResolveRequest,
  retryFor,
  type TransactionReply,
  UNKNOWN,
} from "../../protocol/transaction-messages.ts";
import type { TransactionPeers } from "../shard-context.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { BulkOperations } from "../write/bulk-operations.ts";
import type { ControlSection } from "../write/proposals.ts";
import type { PutGate } from "../write/put-gate.ts";
import { CommitRecords } from "./commit-records.ts";
import {
  type Evaluation,
  Evaluator,
  type EvaluatorContext,
  evaluate,
  type HeldKeys,
  type StagedKeys,
} from "./evaluation.ts";
import { INHERITED_RECOVERY_DELAY_MS, type Intent, Intents, RECOVERY_DELAY_MS } from "./intents.ts";
import { KeyHold, KeyLocks } from "./key-locks.ts";
import { KeyReservations } from "./key-reservations.ts";
import { type Pause, type PauseKind, Pauses } from "./pauses.ts";
import type { StagedKey } from "./staged-key.ts";
import { checkTerms, reserveTerms } from "./staged-terms.ts";

/** How often a shard with unfinished transactions checks their deadlines. */
const CHECK_INTERVAL_MS = 100;
/** The longest that a request queues for its keys. A `reserve` stays for as long as it is repeated. */
const LOCK_WAIT_MS = 1_000;
/** The wait after which a `reserve` is told that it is still queued. */
const QUEUED_REPLY_MS = 200;
/** The age at which an intent or record is stuck: the other shard is probably unavailable. */
export const STUCK_MS = 2_500;
/** The longest that a handoff waits for unfinished transactions, and then for its own entry. */
const HANDOFF_PAUSE_MS = 2_000;
/** Bytes of requests in flight, intents and commit records above which a shard takes no more. */
const UNFINISHED_BYTES_MAX: number = 8 * 1024 * 1024;
/** Bytes of the requests that wait for that. Further ones are sent back. */
const THROTTLED_BYTES_MAX: number = 64 * 1024 * 1024;
/** As in the eviction fence. Recovery makes the home shard trust a prepare's stamp. */
const STAMP_LEAD_SECONDS_MAX = 60;
/** The approximate memory of a waiting request's key, besides its arguments. */
const KEY_PLAN_BYTES = 512;

const keyWriter = new Writer(256);

/** The dependencies of `ShardTransactions`. */
export interface ShardTransactionsContext extends EvaluatorContext {
  readonly engine: Pick<NativeEngine, "describeTransactions">;
  readonly keys: KeyCache;
  readonly bulk: BulkOperations;
  readonly puts: Pick<PutGate, "excludes">;
  readonly peers: TransactionPeers;
  /** Hashes an encoded key, or returns `null` while the keyspace has no routes here. */
  hashOf(encoded: Uint8Array): KeyHash | null;
  /** Runs work outside an engine event and proposes its entries. Never throws. */
  run(work: () => void): void;
  /** Refreshes the time that operations see, as `run` does. */
  tick(): void;
  /** Reports an unexpected error and abandons all pending work. */
  fail(error: unknown): void;
  /** Whether a transfer step is in flight, which may take keys away from the shard. */
  mayBeMoving(): boolean;
  /** Reports a key that may have changed. */
  changed(key: CachedKey): void;
  /** Reports a committed expiry or alarm time. 0 means that anything may be due. */
  scheduleDue(due: number, isAlarm: boolean): void;
  /** Delivers the hook events of the entry at this log index. */
  deliverHookEvents(index: number): void;
  /** Returns a key's forwarded commands to their senders, to be retried. */
  returnWaitingCommands(key: CachedKey): void;
}

/** An attempt in a decision or joint step, and the results that the shard retains for it, if any. */
export interface Receipt {
  readonly id: AttemptId;
  readonly request: DecideRequest;
  readonly results: readonly PackedAnswer[] | undefined;
}

/** One shard's part of what `JointCommits` decides. It has `keys` once they are held. */
export interface JointPart extends HeldKeys {
  /** Whether an expiry or alarm has to precede the operations. */
  isDue(): boolean;
  /** Takes its share of an evaluation, whether or not that has failed. */
  evaluated(staged: StagedKeys): void;
  /** Locks the keys that change, and reserves the unique terms that they insert. */
  stage(): RelayedTerms;
  /** Whether an entry that is proposed now finds all keys on the shard. */
  keepsKeys(): boolean;
  /** The steps that install the staged keys, one for each receipt. */
  sections(receipts: readonly Receipt[]): ControlSection[];
  /** Frees the keys of a part that is not proposed. */
  leave(): void;
}

/**
 * Serves the requests of coordinators and other leaders. A keyed request claims its keys, is
 * evaluated once it holds them all, and is answered when its step has been applied. Apply repeats
 * every check that atomicity depends on, so all state here can be dropped and reloaded at any time.
 */
export class ShardTransactions {
  readonly locks: KeyLocks;
  private readonly context: ShardTransactionsContext;
  private readonly evaluator: Evaluator;
  private readonly intents: Intents;
  private readonly records: CommitRecords;
  private readonly reservations: KeyReservations;
  /** The pending `reserve` requests, by reservation. */
  private readonly reserving = new Map<string, PendingRequest>();
  private readonly pauses = new Pauses();
  private readonly pending = new Set<PendingRequest>();
  /** The steps in flight. */
  private steps = 0;
  /** The size of the evaluated requests in flight. */
  private proposedBytes = 0;
  /** The requests that wait for unfinished transactions, oldest first, with their sizes. */
  private readonly throttled = new Map<PendingRequest, number>();
  private throttledBytes = 0;
  /** Work for the end of the tick, when no command or batch is half done. */
  private work: (() => void)[] = [];
  private readonly batcher = new Batcher(() => this.runWork());
  private timer: NodeJS.Timeout | undefined;
  private isLeading = false;

  constructor(context: ShardTransactionsContext) {
    const { peers, queues } = context;
    this.context = context;
    this.locks = new KeyLocks(queues);
    this.reservations = new KeyReservations(queues);
    this.evaluator = new Evaluator(context);
    this.intents = new Intents(peers, (intent, isCommitted) =>
      this.later(() => this.resolveOwn(intent, isCommitted)),
    );
    this.records = new CommitRecords(
      peers,
      () => this.pauses.has("handoff") && this.later(() => this.forgetResolved()),
    );
  }

  /** The number of keys that intents have locked, and the age of the oldest intent. */
  get statistics(): { readonly lockedKeys: number; readonly oldestLockMs: number } {
    const now = performance.now();
    let lockedKeys = 0;
    for (const { hold } of this.intents.all()) lockedKeys += hold.keys.length;
    return { lockedKeys, oldestLockMs: now - (this.intents.oldest ?? now) };
  }

  /** Whether no request is unanswered and no key is held. */
  get isIdle(): boolean {
    return this.pending.size === 0 && this.context.queues.held.size === 0;
  }

  /** The shard's id. */
  get id(): number {
    return this.context.shard.group;
  }

  /** The latest time that the shard's leader has used. */
  get now(): number {
    return this.context.time.now;
  }

  get unique(): UniqueTerms {
    return this.context.unique;
  }

  /** Whether an entry that the leader has given up on may still change or lock a key. */
  get hasAbandonedEntries(): boolean {
    return this.context.queues.inFlight.hasAbandoned;
  }

  /** Whether a snapshot has paused the shard. */
  get isPausedForSnapshot(): boolean {
    return this.pauses.has("backup");
  }

  /** See `UniqueTermsContext`. */
  hasIntentBefore(epoch: number): boolean {
    return this.intents.hasBefore(epoch);
  }

  /** Serves a valid request. For a keyed one, the caller must have confirmed leadership. */
  handle(request: CommitRequest, caller: SessionId): Promise<TransactionReply> {
    return new Promise((resolve) =>
      this.accept(new PendingRequest(request, caller, resolve), (pending) => this.start(pending)),
    );
  }

  /** Answers a decision with `failure`, unless the log shows that it has another outcome. */
  logRefusal(
    request: DecideRequest,
    caller: SessionId,
    failure: TransactionReply,
  ): Promise<TransactionReply> {
    return new Promise((resolve) =>
      this.accept(new PendingRequest(request, caller, resolve), (it) => this.refuse(it, failure)),
    );
  }

  /**
   * Claims the keys of a joint attempt's part. `onEnd` gets the reason if it fails or leaves, and
   * `DONE` once it is applied. Neither callback is called before this returns.
   */
  join(
    request: DecideRequest,
    caller: SessionId,
    onHeld: () => void,
    onEnd: (reply: TransactionReply) => void,
  ): JointPart {
    const pending = new PendingRequest(request, caller, onEnd);

    this.accept(pending, (it) => this.enqueue(it));
    const { context, evaluator } = this;
    let staged: StagedKeys;
    const part: JointPart & { keys: readonly CachedKey[] } = {
      evaluator,
      keys: [],
      isDue: () => part.keys.some((key) => key.isDue(context.time.now)),
      evaluated: (own) => {
        [staged, pending.staged] = [own, own.keys];
      },
      stage: () => this.stage(pending, staged),
      keepsKeys: () =>
        !context.mayBeMoving() && part.keys.every(({ hash }) => context.shard.owns(hash)),
      sections: (receipts) => this.jointSections(pending, staged.keys, receipts),
      leave: () => this.later(() => this.pending.has(pending) && this.refuse(pending, DONE)),
    };
    pending.onHeld = (keys) => {
      part.keys = keys;
      onHeld();
    };
    return part;
  }

  /** See `ShardTransactionsContext.tick`. */
  tick(): void {
    this.context.tick();
  }

  /** See `ShardTransactionsContext.fail`. */
  fail(error: unknown): void {
    this.context.fail(error);
  }

  /** See `KeyQueues.awaitsRound`. */
  awaitsRound(attempts: number, onRound: () => void): boolean {
    return this.isLeading && this.context.queues.awaitsRound(attempts, onRound);
  }

  /** Hands the sections of joint parts to `proposer`, as the shard's next entry. */
  writeJoint(sections: readonly ControlSection[], proposer: Pick<NativeEngine, "propose">): void {
    this.context.queues.sendThrough(proposer, sections);
  }

  private accept(pending: PendingRequest, start: (pending: PendingRequest) => void): void {
    if (!this.isLeading) {
      queueMicrotask(() => pending.reply(ELSEWHERE));
      return;
    }
    this.pending.add(pending);
    this.watch();
    this.later(() => start(pending));
  }

  /** Refuses prepares and delays handoffs for a while, so that a snapshot can be taken. */
  pause(milliseconds: number): Pause {
    return this.beginPause("backup", milliseconds);
  }

  /**
   * Pauses before a handoff, which apply rejects while the shard has intents or records. Returns
   * `null` if there is nothing to wait for, or if waiting is futile.
   */
  pauseForHandoff(): Pause | null {
    const oldest = Math.min(this.intents.oldest ?? Infinity, this.records.oldest ?? Infinity);
    if (this.isDrained("handoff") || performance.now() - oldest > STUCK_MS) return null;
    this.later(() => this.forgetResolved());
    return this.beginPause("handoff", HANDOFF_PAUSE_MS);
  }

  /** Stops all new requests and also waits for commit records, before the shard is removed. */
  pauseForRemoval(milliseconds: number): Pause {
    this.later(() => this.forgetResolved());
    return this.beginPause("handoff", milliseconds);
  }

  /**
   * Frees the reserved keys that have moved away, whose cached values must not outlive that. A claim
   * on such a key is never granted, so its request must give up the keys that it has.
   */
  rangeChanged(): void {
    const { reservations, context } = this;
    if (reservations.isEmpty && this.pending.size === 0) return;
    const isLost = ({ hash }: CachedKey) => !context.shard.owns(hash);
    this.later(() => {
      for (const pending of this.pending) {
        const { hold } = pending;
        if (hold?.isComplete === false && hold.keys.some(isLost))
          this.refuse(pending, retryFor("moved"));
      }
      reservations.endWith(isLost);
    });
  }

  /** Starts leading, with the intents and records of earlier leaders. */
  begin(): void {
    this.isLeading = true;
    this.load();
  }

  /** Stops leading. `reset` must follow. */
  stop(): void {
    this.isLeading = false;
  }

  /** Drops all state after leadership or a proposal may have been lost. The cache must be empty. */
  reset(): void {
    for (const { isProposed, reply } of this.pending) reply(isProposed ? UNKNOWN : ELSEWHERE);
    this.pending.clear();
    this.work = [];
    this.steps = this.proposedBytes = this.throttledBytes = 0;
    this.throttled.clear();
    this.locks.clear();
    this.reservations.clear();
    this.reserving.clear();
    this.intents.clear();
    this.records.clear();
    this.pauses.clear();
    clearInterval(this.timer);
    this.timer = undefined;
    if (this.isLeading) this.load();
  }

  /** Catches up with an entry that was applied although it had been abandoned. */
  abandonedEntryApplied(index: number): void {
    if (!this.isLeading) return;
    this.rangeChanged();
    for (const pending of this.pending) pending.staged = [];
    const { held, values } = this.context.queues;
    for (const key of held) {
      key.invalidate();
      if (key.state === "held") values.refresh(key);
    }
    const { intents, records } = this.stored();
    for (const record of records) this.records.add(record);
    for (const { attempt, position, keys } of intents) {
      // Its coordinator never got the vote, so it cannot commit. No bulk operation may run first.
      if (position !== index) continue;
      const hash = keys[0]?.hash ?? 0;
      this.resolve({ type: "resolve", attempt, hash, position, isCommitted: false });
    }
    if (records.length > 0) this.watch();
  }

  private stored(): StoredTransactions {
    const { engine, shard } = this.context;
    try {
      return readStoredTransactions(engine.describeTransactions(shard.group));
    } catch (error) {
      // Proposals also fail when the engine closes.
      if (error instanceof RaftKVError && error.code === "CLOSED")
        return { intents: [], records: [] };
      throw error;
    }
  }

  private load(): void {
    const { intents, records } = this.stored();
    const since = performance.now();
    for (const { keys, ...intent } of intents) {
      const cached = keys.map(({ encoded, hash, fingerprint }) =>
        this.context.keys.read(new Reader(encoded), hash, fingerprint),
      );
      const hold = this.locks.seize(cached);
      for (const [at, key] of cached.entries()) if (keys[at]?.isWrite) this.locks.lock(key);
      const recoverAt = since + INHERITED_RECOVERY_DELAY_MS;
      this.intents.add({ ...intent, hold, staged: null, epoch: -1, since, recoverAt });
    }
    for (const record of records) this.records.add(record);
    if (intents.length + records.length > 0) this.watch();
  }

  private later(work: () => void): void {
    this.work.push(work);
    this.batcher.add();
  }

  private runWork(): void {
    if (this.work.length === 0) return;
    this.context.run(() => {
      while (this.work.length > 0) for (const work of this.work.splice(0)) work();
    });
    this.checkPauses();
  }

  private start(pending: PendingRequest): void {
    const { request } = pending;
    if (request.type === "resolve") this.resolve(request, pending);
    else if (request.type === "recover") this.recover(request, pending);
    else if (!("keys" in request)) this.changeLease(request, pending);
    else if (request.type !== "reserve" || !this.continuesReserve(pending)) this.enqueue(pending);
  }

  private changeLease({ type, request }: LeaseRequest, pending: PendingRequest): void {
    const name = attemptName(attemptOf(pending.caller, request));
    if (type === "renew") {
      this.reservations.renew(name);
      this.intents.renew(name);
    } else {
      const queued = this.reserving.get(name);
      if (queued !== undefined) this.refuse(queued, retryFor("locked"));
      this.reservations.end(name);
    }
    this.finish(pending, DONE);
  }

  /** Lets a repeated `reserve` wait in the place of the first. Returns `false` for the first. */
  private continuesReserve(pending: PendingRequest): boolean {
    const first = this.reserving.get(pending.reservation as string);
    if (first === undefined) {
      this.reserving.set(pending.reservation as string, pending);
      return false;
    }
    first.reply(QUEUED);
    [first.reply, first.since] = [pending.reply, pending.since];
    this.pending.delete(pending);
    return true;
  }

  /**
   * A bulk operation goes first, unless it is waiting for this request's reservation. It waits for
   * all keys, so only a request that may wait for a key may wait for it.
   */
  private enqueue(pending: PendingRequest): void {
    const { bulk, puts } = this.context;
    if (!puts.excludes(() => this.later(() => this.enqueue(pending)))) return;
    const isAwaited =
      pending.reservation !== undefined && this.reservations.has(pending.reservation);
    if (!bulk.isBlocking || isAwaited) this.claim(pending);
    else if (isInLockOrder(pending)) bulk.hold(() => this.claim(pending));
    else this.refuse(pending, retryFor("locked"));
  }

  private claim(pending: PendingRequest): void {
    if (!this.pending.has(pending) || pending.isProposed || this.throttle(pending)) return;
    const { reservation, caller } = pending;
    const request = pending.request as KeyedRequest;
    const keys = this.admit(request);
    if (!Array.isArray(keys)) this.refuse(pending, keys);
    else if (this.wouldWaitOutOfOrder(pending, keys)) this.refuse(pending, retryFor("locked"));
    else {
      const onSettled = () => this.later(() => this.evaluate(pending));
      pending.hold = new KeyHold(keys, onSettled, this.weigher(request, caller));
      this.locks.claim(
        pending.hold,
        reservation === undefined ? [] : this.reservations.take(reservation, keys),
      );
      // Before the next request loads its values, so that a burst meets the limit in time.
      this.evaluate(pending);
    }
    const isFinal = request.type === "prepare" || request.type === "decide";
    if (reservation !== undefined && isFinal) this.reservations.end(reservation);
  }

  private wouldWaitOutOfOrder(pending: PendingRequest, keys: CachedKey[]): boolean {
    if (isInLockOrder(pending)) return false;
    const { reservation } = pending;
    const wanted = reservation === undefined ? keys : this.reservations.missing(reservation, keys);
    return this.locks.areContended(wanted);
  }

  /** Tells whether a further value keeps the request's transaction within the memory limit. */
  private weigher(request: KeyedRequest, caller: SessionId): (key: CachedKey) => boolean {
    const { peers, queues } = this.context;
    const number = request.turn ?? ("request" in request ? request.request : undefined);
    if (number === undefined) return () => true;
    const name = () => attemptName(attemptOf(caller, number));
    return (key) => peers.loadedValues.add(name, key) <= queues.heldBytesMax;
  }

  /** Returns the request's keys, or the reason why it cannot claim them. */
  private admit(request: KeyedRequest): CachedKey[] | TransactionReply {
    const isPrepare = request.type === "prepare";
    if (isPrepare ? this.pauses.isAny : this.pauses.has("handoff")) return retryFor("moved");
    if (this.isOverloadedFor(request)) return retryFor("overloaded");
    if (this.context.unique.isBehind) return retryFor("moved");
    if (this.meetsRestore(request)) return { type: "retry", reason: "moved", isRestoring: true };
    const current = Math.floor(this.context.time.now / 1000);
    if (isPrepare && request.home[2] >= current + STAMP_LEAD_SECONDS_MAX)
      return { type: "badStamp", current };
    const keys: CachedKey[] = [];
    for (const [key] of request.keys) {
      const cached = this.cachedKey(key);
      if (cached === null) return retryFor("moved");
      keys.push(cached);
    }
    return keys;
  }

  /** Reads count too, since their results may be written elsewhere. A restore's writes pass while it owns its keys. */
  private meetsRestore({ type, keys }: KeyedRequest): boolean {
    const { blocked } = this.context.shard;
    if (type === "reserve") return false;
    const [, , isRestore, owner] = keys[0]?.[1][0] ?? [];
    if (isRestore) return !this.context.shard.admitsRestore({ owner });
    return blocked !== undefined && keys.some(([key]) => blocksKey(blocked, key));
  }

  /** Stuck intents and records must not block the transactions that stay within this shard. */
  private isOverloadedFor(request: KeyedRequest): boolean {
    if (request.type === "dryRun" || request.type === "reserve") return false;
    const isLocal = request.type === "decide" && request.participants.length === 0;
    const storedBytes = isLocal ? 0 : this.intents.bytes + this.records.bytes;
    return this.proposedBytes + storedBytes > UNFINISHED_BYTES_MAX;
  }

  /**
   * Lets a request wait for unfinished transactions, since its caller would only send it again.
   * Returns whether it waits.
   */
  private throttle(pending: PendingRequest): boolean {
    const request = pending.request as KeyedRequest;
    if (!this.isOverloadedFor(request)) return false;
    if (this.throttled.has(pending)) return true;
    if (this.throttledBytes > THROTTLED_BYTES_MAX) return false;
    const bytes = sizeOf(request);
    this.throttled.set(pending, bytes);
    this.throttledBytes += bytes;
    return true;
  }

  private unthrottle(pending: PendingRequest): void {
    this.throttledBytes -= this.throttled.get(pending) ?? 0;
    this.throttled.delete(pending);
  }

  /** Steps in flight always finish. Intents may be stuck, or may be waiting for this very request. */
  private resumeThrottled(now = performance.now()): void {
    for (const pending of this.throttled.keys()) {
      if (this.proposedBytes > UNFINISHED_BYTES_MAX) return;
      if (this.isOverloadedFor(pending.request as KeyedRequest)) {
        const isStuck = this.intents.bytes + this.records.bytes > UNFINISHED_BYTES_MAX / 2;
        if (isStuck && now - pending.since > LOCK_WAIT_MS)
          this.refuse(pending, retryFor("overloaded"));
        continue;
      }
      this.unthrottle(pending);
      pending.since = now;
      if (pending.hold === null) this.enqueue(pending);
      else this.evaluate(pending);
    }
  }

  /** Returns `null` if the shard does not own the key. */
  private cachedKey(key: Key): CachedKey | null {
    const { shard, keys, hashOf } = this.context;
    keyWriter.reset();
    writeKey(keyWriter, key);
    const encoded = keyWriter.bytes.subarray(0, keyWriter.length);
    const place = hashOf(encoded);
    if (place === null || !shard.owns(place.hash)) return null;
    return keys.read(new Reader(encoded), place.hash, place.fingerprint | 0);
  }

  private evaluate(pending: PendingRequest): void {
    const { hold, caller } = pending;
    if (hold === null || pending.isStaged || !this.pending.has(pending)) return;
    const { queues, time, shard } = this.context;
    if (hold.isTooHeavy) {
      this.refuse(pending, tooHeavy(queues.heldBytesMax));
      return;
    }
    if (!hold.isComplete || this.throttle(pending)) return;
    const request = pending.request as KeyedRequest;
    const isOwned = hold.keys.every(({ hash }) => shard.owns(hash));
    if (!isOwned || this.isOverloadedFor(request)) {
      this.refuse(pending, retryFor(isOwned ? "overloaded" : "moved"));
      return;
    }
    if (request.type === "reserve") {
      this.keepReserved(pending);
      this.finish(pending, DONE);
      return;
    }
    // An expiry or alarm may have become due while other keys were awaited. It goes first.
    if (hold.keys.some((key) => key.isDue(time.now))) {
      this.releaseKeys(pending);
      this.enqueue(pending);
      return;
    }
    if (pending.onHeld !== null) {
      pending.isStaged = true;
      pending.onHeld(hold.keys);
      return;
    }
    const held = [{ evaluator: this.evaluator, keys: hold.keys }];
    const evaluation = evaluate(request, held, isClientNode(caller.node));
    const { failure, results, drafts, bytes } = evaluation;
    pending.staged = evaluation.keys;
    if (request.type === "dryRun") this.keepReserved(pending);
    if (failure !== null) this.refuse(pending, failure);
    else if (request.type === "dryRun")
      this.finish(pending, { type: "done", results, drafts, bytes });
    else if (this.announcesFirst()) this.refuse(pending, retryFor("moved"));
    else if (request.type === "prepare")
      this.prepare(pending, request, evaluation, this.stage(pending, evaluation));
    else {
      // Only the home shard knows which terms the other shards' keys give up, so it checks them all.
      const own = [this.stage(pending, evaluation)];
      const check = checkTerms(this.unique, pending.attemptName, own, request, evaluation);
      this.afterCheck(pending, check, () => this.decide(pending, request, evaluation));
    }
  }

  /** Whether the shard must announce a conversion before it writes. If so, it begins to. */
  announcesFirst(): boolean {
    const { mustAnnounce } = this.unique;
    if (mustAnnounce) void this.unique.announce();
    return mustAnnounce;
  }

  /** Locks the keys that change, and reserves the unique terms that they insert. */
  private stage(pending: PendingRequest, staged: StagedKeys): RelayedTerms {
    const { attemptName: writer, hold, request } = pending;
    pending.isStaged = true;
    pending.bytes = staged.bytes;
    this.proposedBytes += staged.bytes;
    for (const key of staged.keys) if (key.changes > 0) this.locks.lock(key.cached);
    return reserveTerms(this.unique, writer, hold as KeyHold, staged, request as KeyedRequest);
  }

  /** Calls `proceed` if the terms are free. After contention, the coordinator backs off and retries. */
  private afterCheck(
    pending: PendingRequest,
    check: Promise<TransactionReply | null> | null,
    proceed: () => void,
  ): void {
    const { unique } = this.context;
    const { epoch } = unique;
    if (check === null) {
      proceed();
      return;
    }
    void check.then((found) =>
      this.later(() => {
        if (!this.pending.has(pending) || pending.isProposed) return;
        const failure = found ?? (epoch === unique.epoch ? null : retryFor("outdated"));
        if (failure === null) proceed();
        else this.refuse(pending, failure);
      }),
    );
  }

  /** Moves the keys of a request to its reservation, if it has one. */
  private keepReserved(pending: PendingRequest): void {
    const { reservation, hold } = pending;
    if (reservation === undefined || hold === null) return;
    pending.hold = null;
    this.reservations.keep(reservation, hold.keys);
  }

  /** A decision's refusal is logged, because another copy of the request may be in flight. */
  private refuse(pending: PendingRequest, failure: TransactionReply): void {
    this.unthrottle(pending);
    this.releaseKeys(pending);
    const { request, onHeld } = pending;
    if (request.type === "decide" && onHeld === null) this.decide(pending, request, null, failure);
    else this.finish(pending, failure);
  }

  private releaseKeys(pending: PendingRequest): void {
    const { hold, staged, isProposed } = pending;
    [pending.hold, pending.staged] = [null, []];
    // No large Map has to be decoded again then.
    if (!isProposed) for (const key of staged) key.discard();
    if (hold !== null) this.locks.release(hold);
  }

  private finish(pending: PendingRequest, reply: TransactionReply): void {
    this.pending.delete(pending);
    if (pending.request.type === "reserve") this.reserving.delete(pending.reservation as string);
    this.proposedBytes -= pending.bytes;
    if (this.throttled.size > 0 && (pending.bytes > 0 || pending.request.type === "resolve"))
      this.later(() => this.resumeThrottled());
    this.releaseKeys(pending);
    pending.reply(reply);
  }

  private prepare(
    pending: PendingRequest,
    request: PrepareRequest,
    evaluation: Evaluation,
    terms: RelayedTerms,
  ): void {
    const { keys: staged, results, bytes } = evaluation;
    const { epoch } = this.context.unique;
    const { home } = request;
    const attempt = attemptOf(pending.caller, request.request);
    const write = (w: Writer, writer: EntryWriter) => {
      writeStepHead(w, attempt);
      writeSizedValue(w, home);
      for (const key of staged) key.write(writer);
    };
    this.propose(pending, TRANSACTION_STEP.prepare, write, false, ({ verdict }, position) => {
      if (verdict !== "applied") return this.finish(pending, retryFor("outdated"));
      const [hold, since] = [pending.hold as KeyHold, performance.now()];
      // A slow log must not get every attempt aborted.
      const recoverAt = since + RECOVERY_DELAY_MS + 4 * this.context.queues.inFlight.commitMs;
      this.intents.add({ attempt, position, home, hold, staged, bytes, epoch, since, recoverAt });
      pending.hold = null;
      this.finish(pending, { type: "done", results, position, bytes, ...terms });
    });
  }

  /** Logs the attempt's commit, or without an evaluation its refusal. */
  private decide(
    pending: PendingRequest,
    request: DecideRequest,
    evaluation: Evaluation | null,
    failure: TransactionReply = retryFor("outdated"),
  ): void {
    const { participants } = request;
    const { keys: staged = [], results = [], bytes = 0 } = evaluation ?? {};
    const attempt = attemptOf(pending.caller, request.request);
    const write = decisionWriter({ id: attempt, request, results }, staged);
    this.propose(pending, TRANSACTION_STEP.decide, write, staged.length > 0, (verdict, index) => {
      if (verdict.verdict !== "applied") return this.finish(pending, replyTo(verdict, failure));
      if (participants.length > 0) this.records.add({ attempt, participants });
      const hold = pending.hold as KeyHold;
      pending.hold = null;
      this.installed(hold, staged, verdict.since, index);
      this.finish(pending, { type: "done", results, bytes });
    });
  }

  private resolveOwn({ attempt, hold, position }: Intent, isCommitted: boolean): void {
    const { hash } = hold.keys[0] as CachedKey;
    this.resolve({ type: "resolve", attempt, hash, position, isCommitted });
  }

  private resolve(request: ResolveRequest, pending?: PendingRequest): void {
    const { attempt, hash, position, isCommitted } = request;
    const write = (w: Writer) => writeStepHead(w, attempt, hash, position, Number(isCommitted));
    this.propose(pending, TRANSACTION_STEP.resolve, write, isCommitted, (verdict, index) => {
      const isOwner = verdict.verdict !== "notOwner";
      const intent = isOwner ? this.intents.take(attempt, position) : undefined;
      const { unique } = this.context;
      if (intent !== undefined && intent.epoch !== unique.epoch)
        unique.reservations.recentLosses.addAll();
      if (intent !== undefined && verdict.verdict === "applied" && isCommitted)
        this.installed(intent.hold, intent.staged, verdict.since, index);
      // Otherwise an abandoned entry may have installed it.
      else if (intent !== undefined) this.installed(intent.hold, null, 0, 0);
      if (pending !== undefined) this.finish(pending, isOwner ? DONE : ELSEWHERE);
    });
  }

  private recover({ attempt, home }: RecoverRequest, pending: PendingRequest): void {
    if (this.isDeciding(attemptName(attempt))) {
      this.finish(pending, retryFor("locked"));
      return;
    }
    const write = (w: Writer) => writeStepHead(w, attempt, home[1], home[2]);
    this.propose(pending, TRANSACTION_STEP.recover, write, false, (verdict) => {
      if (verdict.verdict === "committed")
        this.finish(pending, { type: "done", participants: verdict.content as Participant[] });
      else this.finish(pending, verdict.verdict === "refused" ? DONE : ELSEWHERE);
    });
  }

  /** Whether the attempt's decision is queued for its keys, which shows a live coordinator. */
  private isDeciding(name: string): boolean {
    for (const { request, caller, isProposed } of this.pending) {
      if (request.type !== "decide" || isProposed) continue;
      if (attemptName(attemptOf(caller, request.request)) === name) return true;
    }
    return false;
  }

  private forgetResolved(): void {
    for (const attempt of this.records.takeResolved()) {
      const write = (w: Writer) => writeStepHead(w, attempt);
      this.propose(undefined, TRANSACTION_STEP.forget, write, false, () => undefined);
    }
  }

  /**
   * Frees keys whose changes were applied at log index `index`, after the shard's change count
   * `since`. Without `staged`, the changes are unknown. An index of 0 delivers no hook events.
   */
  private installed(
    hold: KeyHold,
    staged: readonly StagedKey[] | null,
    since: number,
    index: number,
  ): void {
    const { shard, scheduleDue, changed, deliverHookEvents } = this.context;
    let version = since;
    for (const key of staged ?? []) {
      shard.load += key.load;
      if (key.changes === 0) continue;
      version += key.changes;
      key.keepChunks(version);
      if (key.due !== 0) scheduleDue(key.due, key.hasAlarms);
    }
    if (staged === null) scheduleDue(0, false);
    if (index !== 0 && this.evaluator.isObserved) deliverHookEvents(index);
    this.locks.release(hold, changed);
  }

  /** Logs a step. With `mayInstall`, it can produce hook events. */
  private propose(
    pending: PendingRequest | undefined,
    kind: number,
    write: StepWriter,
    mayInstall: boolean,
    onVerdict: (verdict: Verdict, index: number) => void,
  ): void {
    const { queues } = this.context;
    const section = this.section(pending, kind, write, onVerdict);
    // Hook events are read back by log index, so they cannot share an entry with those of commands.
    if (mayInstall && this.evaluator.isObserved) queues.sendAlone(section);
    else queues.batch(section);
  }

  private section(
    pending: PendingRequest | undefined,
    kind: number,
    write: StepWriter,
    onVerdict: (verdict: Verdict, index: number) => void,
  ): ControlSection {
    if (pending !== undefined) pending.isProposed = true;
    this.steps++;
    return {
      call: null,
      write: (writer) => writer.addSection(kind, write),
      onResult: (effect, index) => {
        this.steps--;
        onVerdict(effect as Verdict, index);
        this.checkPauses();
      },
    };
  }

  /** The first has the keys. The others only retain their attempts' results. */
  private jointSections(
    pending: PendingRequest,
    staged: readonly StagedKey[],
    [first, ...others]: readonly Receipt[],
  ): ControlSection[] {
    const { joint } = TRANSACTION_STEP;
    const installing = this.section(
      pending,
      joint,
      decisionWriter(first as Receipt, staged),
      (verdict, index) => {
        if (verdict.verdict !== "applied")
          throw new Error(
            `shard ${this.id} has refused its part of the transaction at index ${index}`,
          );
        const hold = pending.hold as KeyHold;
        pending.hold = null;
        this.installed(hold, staged, verdict.since, index);
        this.finish(pending, DONE);
      },
    );
    const retaining = others.map((it) =>
      this.section(undefined, joint, decisionWriter(it, []), () => undefined),
    );
    return [installing, ...retaining];
  }

  private beginPause(kind: PauseKind, milliseconds: number): Pause {
    const pause = this.pauses.begin(kind, milliseconds);
    if (!this.isLeading) pause.release();
    else if (kind === "handoff" && this.reserving.size + Number(!this.reservations.isEmpty) > 0)
      this.later(() => {
        for (const pending of this.reserving.values()) this.refuse(pending, retryFor("moved"));
        this.reservations.endWith(() => true);
      });
    this.checkPauses();
    this.watch();
    return pause;
  }

  private checkPauses(): void {
    if (this.pauses.isAny) this.pauses.check((kind) => this.isDrained(kind));
  }

  private isDrained(kind: PauseKind): boolean {
    const requests = [...this.pending].map(({ request }) => request.type);
    if (!this.intents.isEmpty || requests.includes("prepare")) return false;
    if (kind === "backup") return this.context.unique.reservations.isEmpty;
    // Refusals are logged all the while, but leave nothing behind.
    const holdsKeys = [...this.pending].some(({ hold }) => hold !== null);
    return this.records.isEmpty && !holdsKeys && !this.pauses.has("backup");
  }

  private watch(): void {
    this.timer ??= setInterval(() => this.check(), CHECK_INTERVAL_MS).unref();
  }

  private check(): void {
    const { intents, records, pending } = this;
    if (
      pending.size + this.steps === 0 &&
      intents.isEmpty &&
      records.isEmpty &&
      this.reservations.isEmpty &&
      !this.pauses.isAny
    ) {
      clearInterval(this.timer);
      this.timer = undefined;
      return;
    }
    const now = performance.now();
    this.locks.expireReads(now);
    intents.recover(now);
    records.retry();
    this.later(() => {
      this.forgetResolved();
      this.reservations.expire(now);
      this.resumeThrottled(now);
      this.endLongWaits(now);
    });
  }

  /** Keeps an unavailable home shard from blocking more than the keys of its own attempts. */
  private endLongWaits(now: number): void {
    const { bulk, returnWaitingCommands } = this.context;
    const stuck = new Set<CachedKey>();
    for (const { since, hold } of this.intents.all()) {
      if (now - since <= STUCK_MS) break;
      for (const key of hold.keys) stuck.add(key);
    }
    for (const pending of this.pending) {
      const { request, hold, since } = pending;
      if (pending.isProposed || !("keys" in request) || hold?.isComplete) continue;
      if (this.throttled.has(pending)) continue;
      const isReserve = request.type === "reserve";
      const isFutile = isReserve && hold?.keys.some((key) => stuck.has(key));
      if (isFutile || now - since > LOCK_WAIT_MS) this.refuse(pending, retryFor("locked"));
      else if (isReserve && now - since > QUEUED_REPLY_MS) pending.reply(QUEUED);
    }
    for (const key of this.reservations.keysBefore(now - STUCK_MS)) stuck.add(key);
    if (stuck.size > 0) bulk.refuseWaiting();
    for (const key of stuck) returnWaitingCommands(key);
  }
}

/** Parallel prepares and holders of reservations could deadlock if they waited for a key. */
function isInLockOrder({ request, reservation }: PendingRequest): boolean {
  if (request.type === "reserve") return true;
  return reservation === undefined && (request.type !== "prepare" || request.waits);
}

/** A request from its arrival to its reply. */
class PendingRequest {
  readonly request: CommitRequest;
  readonly caller: SessionId;
  /** The name of the reservation that it uses. */
  readonly reservation: string | undefined;
  /** A repeated `reserve` replaces these two. */
  since: number = performance.now();
  reply: (reply: TransactionReply) => void;
  hold: KeyHold | null = null;
  /** Its operations' effects on the held keys, as long as the committed values are as it found them. */
  staged: readonly StagedKey[] = [];
  /** Set for a part of a joint attempt, which is evaluated and logged together with the others. */
  onHeld: ((keys: readonly CachedKey[]) => void) | null = null;
  /** Whether its operations have run, and it keeps its keys until it is proposed or refused. */
  isStaged = false;
  /** Whether its section may be in the log. */
  isProposed = false;
  /** Its share of `proposedBytes`. */
  bytes = 0;

  constructor(request: CommitRequest, caller: SessionId, reply: PendingRequest["reply"]) {
    this.request = request;
    this.caller = caller;
    this.reply = reply;
    const reservation = "keys" in request ? request.turn : undefined;
    this.reservation =
      reservation === undefined ? undefined : attemptName(attemptOf(caller, reservation));
  }

  /** The name of a prepare's or decision's attempt. */
  get attemptName(): string {
    return attemptName(attemptOf(this.caller, (this.request as DecideRequest).request));
  }
}

type StepWriter = (w: Writer, writer: EntryWriter) => void;

function decisionWriter(
  { id, request, results }: Receipt,
  staged: readonly StagedKey[],
): StepWriter {
  const { home, acknowledged, participants } = request;
  return (w, writer) => {
    writeStepHead(w, id, home[1], home[2], acknowledged);
    if (results === undefined) writeByte(w, 0);
    else writeSizedValue(w, results);
    if (participants.length === 0) writeByte(w, 0);
    else writeSizedValue(w, participants);
    for (const key of staged) key.write(writer);
  };
}

function attemptOf({ node, incarnation }: SessionId, request: number): AttemptId {
  return [node, incarnation, request];
}

/** The approximate memory that a request takes while it waits. */
function sizeOf({ keys }: KeyedRequest): number {
  let bytes = 0;
  for (const [, operations, draft] of keys) {
    bytes += KEY_PLAN_BYTES + (draft?.length ?? 0);
    for (const [, { length }] of operations) bytes += length;
  }
  return bytes;
}

function tooHeavy(bytesMax: number): TransactionReply {
  const message =
    `the current values of the transaction's keys take more than ${bytesMax} bytes of memory. ` +
    "Split it into smaller transactions, or raise the members' memory option";
  return { type: "rejected", code: "TRANSACTION_TOO_LARGE", message };
}

/** The reply to a decision that did not commit with this entry. */
function replyTo(verdict: Verdict, failure: TransactionReply): TransactionReply {
  switch (verdict.verdict) {
    case "committed":
      return { type: "done", results: verdict.content as PackedAnswer[] };
    case "refused":
      return failure;
    case "badStamp":
      return { type: "badStamp", current: verdict.current };
    case "notOwner":
      return ELSEWHERE;
    default:
      return UNKNOWN;
  }
}
