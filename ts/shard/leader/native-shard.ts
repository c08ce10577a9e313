/** The JavaScript side of a shard whose state lives in the engine. */

import { isDeepStrictEqual } from "node:util";
import { Reader, Writer, writeKey } from "../../base/codec/index.ts";
import type { BlockedKeys } from "../../base/codec/key-prefix.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { isClaimedBy, type RestoreHold } from "../../base/restore-hold.ts";
import type {
  KeyHash,
  NativeEngine,
  NativeShardInfo,
  NativeShardSummary,
} from "../../replica/addon/engine-types.ts";
import { readBytes, readLong } from "../../replica/addon/event-buffer.ts";
import { EVENT_TYPE, PUTS_APPLIED } from "../../replica/addon/frames.ts";
import type { MaybePromise } from "../../replica/addon/pages.ts";
import { ReplicaContext } from "../../replica/machine/context.ts";
import {
  type Fetched,
  Refusal,
  type Result,
  type StateCopy,
} from "../../replica/machine/machine.ts";
import {
  type EventBytes,
  NativeMachine,
  type SessionId,
} from "../../replica/machine/native-machine.ts";
import { CachedKey } from "../cache/cached-key.ts";
import { type CommittedKey, readCommitted } from "../cache/committed.ts";
import { restoreOnFailure } from "../cache/failed-queries.ts";
import { type CacheEvictor, KeyCache } from "../cache/key-cache.ts";
import type { Call, Callers } from "../commands/calls.ts";
import { SharedArguments } from "../commands/shared-arguments.ts";
import { noLeader, type StepCommand } from "../format/entry.ts";
import { alarmModule, CommandRunner } from "../module/command.ts";
import type { Expiry } from "../module/expiry.ts";
import { isIsolated } from "../module/isolation.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { ShardObserver } from "../module/observer.ts";
import {
  countValueAnswers,
  isInExpiringQuery,
  queryContext,
  runQuery,
  runQueryWithExpiry,
} from "../module/query.ts";
import { TermChecks } from "../module/term-checks.ts";
import type { WorkMeter } from "../module/work-meter.ts";
import type { CommandId } from "../protocol/command-id.ts";
import type { KeyIndex, ShardEntry } from "../protocol/entry.ts";
import type { EntryImage } from "../protocol/entry-codec.ts";
import type { Binding, HostedShard, LookupKey } from "../protocol/hosted-shard.ts";
import { movedTo, outsideRefusal } from "../protocol/ownership.ts";
import { keyLocked } from "../protocol/refusals.ts";
import type {
  ConflictRule,
  PlacedReply,
  ShardReply,
  StatisticsReply,
} from "../protocol/requests.ts";
import { EVERY_KEY } from "../protocol/requests.ts";
import { importRefusal, planRestore } from "../protocol/restore.ts";
import type { HashRange } from "../protocol/status.ts";
import { KeyLookup } from "../read-cache/key-lookup.ts";
import { KeyspaceFollowers, LocalReads } from "../read-cache/local-reads.ts";
import { FollowerSteps } from "./follower-steps.ts";
import { readGroupHold } from "./group-hold.ts";
import { IndexBuilder } from "./index-builder.ts";
import type { IndexCoverage } from "./index-coverage.ts";
import { Leadership } from "./leadership.ts";
import { ABSENT } from "./read/listing.ts";
import { answerRead, beingMoved, expiryPending } from "./read/reads.ts";
import { Subscriptions } from "./read/subscriptions.ts";
import type { ClusterUpgrades, ShardContext } from "./shard-context.ts";
import { ownershipOf, statusOf, UNINITIALIZED_INFO } from "./shard-status.ts";
import type { ShardTransactions } from "./transactions/shard-transactions.ts";
import { RangeCopy } from "./transfer/range-copy.ts";
import type { UniqueTerms } from "./unique/unique-terms.ts";

/** How often a receiver checks whether its clock and indexes have caught up with the sender's. */
const CLOCK_POLL_MS = 20;

/** For a consensus group, which has no indexes. */
const NO_UPGRADES: ClusterUpgrades = {
  mayConvert: () => true,
  announceConversion: async () => true,
  belongsToOtherRelease: () => false,
  isBlocked: async () => false,
  seemsVerified: () => false,
  affects: () => undefined,
  stamp: (upgrade) => ({ upgrade }),
  coversOtherReleases: async () => true,
};

/** The constructor options of `NativeShard`. */
export interface NativeShardOptions {
  readonly keyspace: string;
  readonly group: number;
  readonly module: ValuePerKey;
  /** The key index of the keyspace on this node. */
  readonly index: KeyIndex;
  /** Shared by the keyspace's shards on this node. A consensus group has no local reads. */
  readonly followers?: KeyspaceFollowers;
  readonly place: ShardContext;
  readonly upgrades?: ClusterUpgrades;
  /** Set for a `StandIn`, which leaves expiry and alarms to the receiver. */
  readonly onlyTransfers?: boolean;
  /** Set for a consensus group, whose commands all use one implicit key. */
  readonly hasOneKey?: boolean;
  /** Hashes an encoded key, or returns `null` while the keyspace has no routes here. */
  readonly hashOf?: (encoded: Uint8Array) => KeyHash | null;
  /** Whether the local directory lets the restore with this token write to the keyspace. */
  readonly hasClaim?: (owner: string) => boolean;
}

/**
 * A replica of a native shard, as the host and callers see it. It tracks the shard's range and
 * module, and answers queries. Writes go to `Leadership`, and `KeyQueues` documents their path.
 *
 * Guarantees:
 * - No result is reported before it is committed.
 * - A failed command has no effect, even if it mutated the value in place.
 * - Commands in an entry that was not accepted run again, or return to their sender for a retry.
 *
 * Per-shard objects must share a V8 shape. A literal that starts with a spread does not, which
 * slows down the write path.
 */
export class NativeShard extends NativeMachine implements HostedShard {
  readonly keyspace: string;
  readonly group: number;
  isListed = true;
  readonly rangeCopy: RangeCopy;
  readonly indexBuilder: IndexBuilder;
  readonly hasOthers: () => boolean;
  readonly lookup: KeyLookup;
  readonly localReads: LocalReads;
  readonly subscriptions: Subscriptions;
  readonly notifyOfEntry: (node: number, after: number) => void;
  /** Set only for a module with `copies: false`. */
  sharedArguments: SharedArguments | null = null;
  /** The load counted on this node since it was last taken. */
  load = 0;
  loadPerQueryToMissingKey = 0;
  readonly meter: WorkMeter;
  private readonly context = queryContext(() => this.now);
  /** A query on a value with a TTL sees the time at which the value was found unexpired. */
  private readonly ttlContext = queryContext(() => this.unexpiredAt);
  private unexpiredAt = 0;
  /** A listed value was unexpired when its page was read, which may be a while ago. */
  private readonly listedContext = queryContext((): number =>
    Math.min(this.now, (this.listedContext.endsAt ?? Infinity) - 1),
  );
  expiry: Expiry | null = null;
  binding: Binding | null = null;
  private steps: FollowerSteps | null = null;
  private currentObserver: ShardObserver | null = null;
  /** When the restore that holds the keyspace began, or `null`. */
  heldSince: number | null = null;
  blocked: readonly BlockedKeys[] | undefined = undefined;
  /** The hold on a consensus group. Kept current only while this node leads. */
  groupHold: RestoreHold | null = null;
  private readonly hasClaim: NativeShardOptions["hasClaim"];
  /** The module as it was bound, and the variant of it that runs. */
  boundModule: ValuePerKey;
  module: ValuePerKey;
  private readonly engine: NativeEngine;
  private readonly runner: CommandRunner;
  private readonly alarmRunner: CommandRunner;
  readonly heap: CacheEvictor;
  private readonly keys: KeyCache;
  private readonly hashOf: NativeShardOptions["hashOf"];
  private readonly leadership: Leadership;
  /** The shard's cached status. Set only while this node leads. */
  private leaderInfo: NativeShardInfo | null = null;
  /** The hash range in that status. */
  private ownedFrom = 0;
  private ownedTo = 0;
  private readonly onlyKey: CachedKey | null;
  private readonly callers: Callers;
  /** False while the replica is quarantined or its code is being replaced. */
  private mayServe = true;
  /** Whether this node won the election, even if it is still applying earlier entries. */
  private isElected = false;
  /** Work that arrived while it was applying them. */
  private early: (() => void)[] = [];

  constructor(options: NativeShardOptions) {
    super();
    const { keyspace, group, module, index, place, hasOneKey = false } = options;
    const { engine, callers, heap } = place;
    this.heap = heap;
    this.callers = callers;
    this.hashOf = options.hashOf;
    this.hasClaim = options.hasClaim;
    this.keyspace = keyspace;
    this.group = group;
    this.boundModule = module;
    this.module = module;
    this.engine = engine;
    this.runner = new CommandRunner(keyspace, module);
    this.meter = this.runner.meter;
    this.alarmRunner = new CommandRunner(keyspace, alarmModule(module));
    for (const runner of [this.runner, this.alarmRunner]) runner.isNative = true;
    this.runModule(module);
    this.keys = new KeyCache(this, index, callers, heap);
    const { followers = new KeyspaceFollowers() } = options;
    this.lookup = new KeyLookup(this, this.keys, followers.index, place);
    this.localReads = new LocalReads(this, engine, followers);
    this.subscriptions = new Subscriptions((to, hashes) =>
      place.notifyChanged(to, keyspace, hashes),
    );
    this.notifyOfEntry = (to, after) => place.notifyOfEntry(to, group, after);
    this.hasOthers = place.hasOthers;
    this.rangeCopy = new RangeCopy(engine, group, place.spool, () => this.leadership.bytesLogged);
    this.indexBuilder = new IndexBuilder({
      isLeading: () => this.leaderInfo !== null,
      state: () => engine.shardInfo(group) ?? UNINITIALIZED_INFO,
      step: (declared) => this.leadership.indexKeys(declared),
      failed: place.failed,
    });
    this.onlyKey = hasOneKey ? onlyKeyOf(this) : null;
    this.leadership = new Leadership({
      group,
      ...place,
      shard: this,
      upgrades: options.upgrades ?? NO_UPGRADES,
      onlyKey: this.onlyKey,
      onlyTransfers: options.onlyTransfers === true,
      subscriptions: this.subscriptions,
      keys: this.keys,
      runner: this.runner,
      alarmRunner: this.alarmRunner,
      time: new ReplicaContext(() => undefined),
      mayAllowPuts: () => this.mayAllowPuts,
      moved: () => this.moved(),
      hashOf: options.hashOf ?? (() => null),
      mayGrantLeases: () => this.localReads.isAllowed && place.isListening,
    });
    this.leadership.convertFor(module.modelUpgrade, this.indexBuilder.declared);
  }

  /** The shard's part in transactions, which it serves only while this node leads. */
  get transactions(): ShardTransactions {
    return this.leadership.transactions;
  }

  /** Runs the steps of this node's transactions while another node leads. */
  get followerSteps(): FollowerSteps {
    this.steps ??= new FollowerSteps(this, this.engine, this.runner);
    return this.steps;
  }

  /** Its part in unique indexes. */
  get unique(): UniqueTerms {
    return this.leadership.unique;
  }

  /** How far its indexes cover the values that the module's `upgrade` returns. */
  get coverage(): IndexCoverage {
    return this.leadership.coverage;
  }

  get observer(): ShardObserver | null {
    return this.currentObserver;
  }

  set observer(observer: ShardObserver | null) {
    this.currentObserver = observer;
    this.leadership.puts.update();
    this.leadership.scheduleHookEvents();
  }

  /** Whether the engine currently applies puts. */
  get takesPuts(): boolean {
    return this.leadership.puts.isOpen;
  }

  /** Hooks, default TTLs, restores and indexed paths need the host to see each write. */
  private get mayAllowPuts(): boolean {
    if (this.module.asPut === undefined || this.leaderInfo === null || !this.mayServe) return false;
    if (this.unique.isBehind || this.unique.obstacles.readers.size > 0) return false;
    if (this.blocked !== undefined) return false;
    return this.currentObserver === null && this.expiry === null && this.heldSince === null;
  }

  /** `blocked`, or all keys while this node's directory lags behind the shard's log. */
  get mayBeBlocked(): readonly BlockedKeys[] {
    return this.unique.isBehind ? [EVERY_KEY] : (this.blocked ?? []);
  }

  admitsRestore({ owner, ifHold }: Pick<ConflictRule, "owner" | "ifHold">): boolean {
    if (ifHold !== undefined) return isDeepStrictEqual(ifHold, this.groupHold);
    if (owner === undefined) return true;
    if (this.onlyKey !== null) return isClaimedBy(this.groupHold, owner);
    return !this.unique.isBehind && this.hasClaim?.(owner) === true;
  }

  refreshGroupHold(): void {
    if (this.onlyKey === null) return;
    this.groupHold = readGroupHold(this.engine, this.group);
    this.blocked = this.groupHold?.blocks;
  }

  /** The local replica's status. */
  get info(): NativeShardInfo {
    return this.leaderInfo ?? this.engine.shardInfo(this.group) ?? UNINITIALIZED_INFO;
  }

  private get reach(): NativeShardSummary {
    return this.engine.shardSummary(this.group) ?? UNINITIALIZED_INFO;
  }

  get range(): HashRange {
    return this.info;
  }

  get isClosed(): boolean {
    return this.engine.shardSummary(this.group) === null;
  }

  get statusName(): string {
    return statusOf(this.info);
  }

  /** The number of pending `untilDone` hook events known to this leader. */
  get hookCallsWaiting(): number {
    return this.leadership.hookCallsWaiting;
  }

  /** See `Leadership.hookCallsOwedAfter`. */
  get hookCallsOwedAfter(): number | null {
    return this.leadership.hookCallsOwedAfter;
  }

  /** Whether the engine has yet to answer any of this replica's proposals. */
  get hasUnansweredProposals(): boolean {
    return this.leadership.hasUnansweredProposals;
  }

  get changes(): number {
    return this.engine.shardInfo(this.group)?.changes ?? 0;
  }

  get applied(): number {
    return this.reach.applied;
  }

  checksumAt(index: number): Promise<string | null> {
    return this.engine.shardChecksum(this.group, index);
  }

  copy(): StateCopy {
    const state = this.engine.shardState(this.group);
    if (state === null) throw new RaftKVError("NO_LEADER", "the group is being closed");
    return { index: state.index, next: () => state.next(), close: () => undefined };
  }

  /** Adopts the keyspace's declared indexes, unless they are the known ones. */
  setIndexes(indexes: IndexSet): void {
    if (indexes.version <= this.indexBuilder.declared.version) return;
    const checks = indexes.indexes.length === 0 ? null : new TermChecks(this.keyspace, indexes);
    for (const runner of [this.runner, this.alarmRunner]) runner.termChecks = checks;
    this.leadership.enforce(indexes);
    this.leadership.convertFor(this.module.modelUpgrade, indexes);
    this.leadership.puts.update();
    this.indexBuilder.declare(indexes);
  }

  /** Holds the alarms and the work that the module hands out, or releases them with `null`. */
  hold(since: number | null, blocked?: readonly BlockedKeys[]): void {
    this.blocked = blocked;
    this.heldSince = since;
    this.replaceModule(this.boundModule);
    this.leadership.puts.update();
    if (since !== null) return;
    this.leadership.scanner.wake();
    this.subscriptions.notifyAll();
  }

  /** Takes effect with the next command or query. Must not be called from within one. */
  replaceModule(bound: ValuePerKey): void {
    this.runModule(bound);
    this.leadership.convertFor(bound.modelUpgrade, this.indexBuilder.declared);
  }

  private runModule(bound: ValuePerKey): void {
    const module = (this.heldSince !== null && bound.whileRestoring?.(this.heldSince)) || bound;
    this.boundModule = bound;
    this.module = module;
    this.runner.module = module;
    this.alarmRunner.module = alarmModule(module);
    this.runner.copies = module.copies !== false;
    this.runner.isIsolated = this.alarmRunner.isIsolated = isIsolated(module);
    this.sharedArguments = this.runner.copies ? null : new SharedArguments();
  }

  override allowReadLeases(mayServe: boolean): void {
    // Grants outlive a withdrawal, so the clock must know of them first.
    this.leadership.clock.noticeLeases();
    this.localReads.allow(mayServe);
    this.mayServe = mayServe;
    this.leadership.puts.update();
  }

  owns(hash: number): boolean {
    if (this.leaderInfo !== null) return hash >= this.ownedFrom && hash < this.ownedTo;
    const { start, end } = this.reach;
    return hash >= start && hash < end;
  }

  has({ hash, epoch }: ShardEntry): boolean {
    return epoch === this.keys.epoch && this.isListed && this.owns(hash);
  }

  movedTo(hash: number): number | null {
    return movedTo(ownershipOf(this.info), hash);
  }

  takeLoad(): number {
    const { load } = this;
    this.load = 0;
    return load;
  }

  statistics(): StatisticsReply {
    const { keys, size } = this.reach;
    return { type: "statistics", keys, size, load: this.load };
  }

  /** `isElected` without `isLeading`: this node is going to lead, and commands wait for it. */
  lead(isLeading: boolean, isElected: boolean): void {
    this.isElected = isElected;
    if (isLeading !== (this.leaderInfo !== null)) {
      if (isLeading) {
        this.lookup.followerCache.clear();
        this.refreshInfo();
        this.unique.begin(this.indexBuilder.loggedVersion);
        this.leadership.begin();
        this.indexBuilder.resume();
        this.leadership.deliverEarlierHookEvents();
      } else {
        this.leaderInfo = null;
        this.leadership.stepDown();
      }
    }
    if (isLeading || !isElected) for (const take of this.early.splice(0)) take();
    this.flush();
    if (!isLeading) this.leadership.endTurn();
  }

  /** Accepts a command from the local fast path. */
  callLocal(call: Call): void {
    this.meter.localCalls++;
    this.leadership.callLocal(call);
  }

  /** Replicates a transfer step. @throws `NO_LEADER`, even if the step may have been applied */
  async step(step: StepCommand): Promise<ShardReply | Refusal> {
    if (this.leaderInfo === null && this.isElected)
      await new Promise<void>((go) => this.early.push(go));
    if (this.leaderInfo === null) throw noLeader();
    const { engine, group } = this;
    if (step.type === "open" && "encoded" in step.certificate) {
      const { time = 0, indexVersion = 0 } = step.certificate;
      // The arriving keys must stay under their unique indexes, whoever leads this shard later.
      while (this.indexBuilder.loggedVersion < indexVersion) {
        await pause(CLOCK_POLL_MS);
        if (this.leaderInfo === null) throw noLeader();
      }
      engine.resumeTimeFrom(group, time);
      // Read leases can hold the clock back, and the arriving keys must not see it go backwards.
      while (this.leadership.clock.noticeLeases() && engine.groupTime(group) < Math.floor(time)) {
        await pause(CLOCK_POLL_MS);
        if (this.leaderInfo === null) throw noLeader();
        engine.resumeTimeFrom(group, time);
      }
    }
    this.leadership.watchTurn();
    const reply = await this.leadership.step(step);
    if (reply instanceof Refusal || reply.type !== "handedOver") return reply;
    const indexVersion = this.indexBuilder.loggedVersion;
    const added = { time: engine.groupTime(group), ...(indexVersion > 0 && { indexVersion }) };
    return { ...reply, certificate: { ...reply.certificate, ...added } };
  }

  handle(type: number, from: EventBytes, at: number): void {
    const { leadership } = this;
    if (type === EVENT_TYPE.run) {
      const run = () => leadership.intake.take(from, at, this.leaderInfo !== null);
      if (this.leaderInfo === null && this.isElected) this.early.push(run);
      else run();
    } else if (type === EVENT_TYPE.entryApplied) {
      const long = (word: number) => readLong(from.words, at + word);
      leadership.applied(long(0), long(2), long(4), readBytes(from, at + 6), from.receivedAt);
    } else if (type === EVENT_TYPE.putsApplied) {
      this.putsApplied(from, at);
    } else if (type === EVENT_TYPE.roundDue) {
      leadership.roundDue();
    } else {
      leadership.proposalFailed();
    }
  }

  private putsApplied(from: EventBytes, at: number): void {
    const { words } = from;
    const { buffer, byteOffset, length } = readBytes(from, at + PUTS_APPLIED.keys);
    const count = this.leadership.putsApplied(
      readLong(words, at + PUTS_APPLIED.index),
      words[at + PUTS_APPLIED.bytes] as number,
      Buffer.from(buffer, byteOffset, length),
    );
    this.load += count;
    this.meter.countPuts(count, words[at + PUTS_APPLIED.local] as number);
  }

  withdraw(sender: SessionId, requests: readonly number[]): void {
    this.leadership.dispatcher.senders.withdraw(sender, requests);
  }

  flush(): void {
    this.leadership.flushOrFail();
    this.heap.trim();
  }

  tidy(): boolean {
    // Skip during a handoff: the moving keys are blocked for several turns, which must stay short.
    return this.leaderInfo?.status !== "handed over" && this.keys.tidy();
  }

  giveUp(error: unknown): void {
    this.leadership.fail(error);
  }

  finish(): Promise<void> {
    return this.leadership.finish();
  }

  end(): void {
    this.lookup.followerCache.clear();
    this.subscriptions.notifyAll();
    this.indexBuilder.close();
    this.leadership.close();
  }

  query(request: Uint8Array): Result {
    return answerRead(this, this.engine, request, true) as Result;
  }

  queryFromMemory(request: Uint8Array): Result | Promise<Fetched> {
    return answerRead(this, this.engine, request, false);
  }

  lookUp(sought: LookupKey, waits: boolean): ShardEntry | undefined | null {
    const { lookup, leaderInfo } = this;
    return leaderInfo === null ? lookup.asFollower(sought, waits) : lookup.asLeader(sought, waits);
  }

  hasValidHash({ identity, encoded, hash, fingerprint }: LookupKey): boolean {
    // A cached key keeps its hash, so a wrong one affects only its sender.
    if (this.keys.find(identity) !== undefined) return true;
    const actual = this.hashOf?.(encoded);
    return !actual || (actual.hash === hash && (actual.fingerprint | 0) === (fingerprint | 0));
  }

  /** Caches a key if this node leads and the shard owns it. */
  use(encoded: Uint8Array, { hash, fingerprint }: KeyHash): CachedKey | undefined {
    if (this.leaderInfo === null || !this.owns(hash)) return undefined;
    return this.keys.read(new Reader(encoded), hash, fingerprint | 0);
  }

  answer(entry: ShardEntry, argument: unknown, isLocal = true): unknown {
    if (isLocal) this.meter.localCalls++;
    const key = entry as CachedKey;
    key.isInUse = true;
    if (!key.isFresh && key.state === "locked") return keyLocked();
    const found = this.committed(key);
    if (found.value === undefined) return this.answerMissing();
    const { keyspace, module, observer, context, expiry } = this;
    const startedAt = this.meter.begin();
    const answer =
      found.ends !== 0 || expiry !== null || isInExpiringQuery()
        ? this.answerWithTtl(key, argument)
        : runQuery(keyspace, module, this, found, argument, observer, context);
    this.meter.end(startedAt, key.hash);
    return restoreOnFailure(this.engine, module, key, answer);
  }

  /** Answers a query with TTL handling, which most keyspaces need not pay for. */
  private answerWithTtl(key: CachedKey, argument: unknown): unknown {
    this.unexpiredAt = this.now;
    const found = this.unexpired(key, this.unexpiredAt);
    if (found === undefined) return this.answerMissing();
    if (found instanceof Refusal) return found;
    const { keyspace, module, observer, ttlContext: context, expiry } = this;
    const answer = runQueryWithExpiry(keyspace, module, this, found, argument, observer, context);
    if (expiry?.since === "use" && this.leaderInfo !== null) {
      if (this.leadership.queryExpiry.extendTtl(key, expiry, this.now)) this.leadership.watchTurn();
    }
    return answer;
  }

  answersWithValues(query: unknown, count: number): boolean {
    return countValueAnswers(this.module, this, query, count);
  }

  answerListed(found: CommittedKey, argument: unknown): unknown {
    const { keyspace, module, listedContext: context } = this;
    return runQueryWithExpiry(keyspace, module, this, found, argument, null, context);
  }

  answerListedFromCache(
    sought: LookupKey,
    argument: unknown,
    isSelected?: (value: unknown) => boolean,
  ): unknown {
    if (!this.owns(sought.hash)) return beingMoved();
    const key = this.lookUp(sought, true) as CachedKey | undefined;
    const found = key && this.unexpired(key);
    if (key === undefined || found === undefined) return this.isClosed ? beingMoved() : ABSENT;
    if (found instanceof Refusal) return found;
    if (isSelected?.(found.value) === false) return ABSENT;
    if (argument === undefined) return undefined;
    return restoreOnFailure(this.engine, this.module, key, this.answerListed(found, argument));
  }

  /** The shard's monotonic time, as known locally. */
  get now(): number {
    if (this.leaderInfo !== null) return this.leadership.clock.queryTime;
    return Math.max(this.engine.timeOfDay(), this.reach.time);
  }

  unexpired(entry: ShardEntry, now?: number): CommittedKey | Refusal | undefined {
    const key = entry as CachedKey;
    if (key.state === "locked") return keyLocked();
    const found = this.committed(key);
    if (found.value === undefined) return undefined;
    if (found.ends === 0 || found.ends > (now ?? this.now)) return found;
    // Only the log's time binds the leader, where a due alarm fires first and may extend the TTL.
    if (this.leaderInfo === null)
      return found.ends > this.reach.time || key.dueAlarm(this.now) ? expiryPending() : undefined;
    const isOver = this.leadership.queryExpiry.expire(key);
    this.leadership.watchTurn();
    return isOver ? undefined : expiryPending();
  }

  scanAt<Page>(
    now: number,
    waits: boolean,
    read: (time: number) => MaybePromise<Page>,
  ): MaybePromise<Page | Refusal> {
    return this.leadership.scanExpiry.read(read, {
      now,
      waits,
      isLeading: this.leaderInfo !== null,
    });
  }

  deleteExpired(): void {
    this.leadership.scanner.wake();
  }

  mayHaveExpired(now: number): boolean {
    return this.leaderInfo === null || this.leadership.scanner.mayBeDue(now);
  }

  renewals(now: number): readonly CachedKey[] {
    return this.leaderInfo === null ? [] : this.leadership.renewals(now);
  }

  previewPlace(entries: Uint8Array, rule: ConflictRule): PlacedReply | Refusal | undefined {
    const { engine, group, range, now, module } = this;
    const writer = new Writer();
    const find = ({ key }: EntryImage) => {
      writer.reset();
      writeKey(writer, key);
      const found = readCommitted(engine, group, writer.bytes.subarray(0, writer.length));
      return found.ends !== 0 && found.ends <= now ? undefined : found;
    };
    const { converter } = this.coverage;
    const plan = planRestore({ ...rule, entries }, range, now, find, module, converter);
    for (const { key, value } of plan !== null && rule.isImport ? plan.taken : []) {
      const refusal = importRefusal(this.keyspace, module, key, value);
      if (refusal !== null) return refusal;
    }
    return plan?.reply;
  }

  /** Adds or forgets idempotency keys. Resolves to `false` if that may not have happened. */
  async restoreIds(ids: readonly CommandId[], owner?: string): Promise<boolean> {
    return this.leaderInfo !== null && this.leadership.restoreIds(ids, owner);
  }

  /** A consensus group's key and committed value. */
  findOnlyValue(): unknown {
    const sought = this.onlyKey as CachedKey;
    const key = this.leaderInfo ? this.keys.known(sought) : this.lookup.asFollower(sought, true);
    return key ? this.committed(key).value : undefined;
  }

  answerMissing(): undefined {
    this.load += this.loadPerQueryToMissingKey;
  }

  close(): void {
    this.lead(false, false);
  }

  /** The refusal for a hash that the shard does not own, or `null`. */
  outside(hash: number): Refusal | null {
    return this.owns(hash) ? null : outsideRefusal(ownershipOf(this.info), hash);
  }

  private committed(entry: ShardEntry): CommittedKey {
    return this.leadership.committed(entry as CachedKey);
  }

  private refreshInfo(): void {
    const leaderInfo = this.engine.shardInfo(this.group) ?? UNINITIALIZED_INFO;
    if (leaderInfo.end > this.ownedTo) this.keys.dropMoved();
    else if (leaderInfo.status !== this.leaderInfo?.status || leaderInfo.end < this.ownedTo)
      this.keys.moved();
    if (leaderInfo.end < this.ownedTo) {
      // Commands on the keys' new shard must not overtake those tracked here.
      this.callers.evicted();
      this.subscriptions.notifyAll();
    }
    [this.leaderInfo, this.ownedFrom, this.ownedTo] = [
      leaderInfo,
      leaderInfo.start,
      leaderInfo.end,
    ];
    this.refreshGroupHold();
  }

  /** Refreshes the shard's range after a transfer step. */
  private moved(): void {
    if (this.leaderInfo === null) return;
    const hashes = this.ownedTo - this.ownedFrom;
    this.refreshInfo();
    this.leadership.scanner.expect(0);
    if (this.ownedTo - this.ownedFrom === hashes) return;
    if (this.ownedTo - this.ownedFrom > hashes) this.coverage.reset(true);
    this.unique.beginEpoch();
    this.leadership.scheduleHookEvents();
  }
}

/** A consensus group's implicit key. Module functions see it as `undefined`. */
function onlyKeyOf(shard: NativeShard): CachedKey {
  return new CachedKey(shard, undefined, 0, 0, 0, 0);
}
