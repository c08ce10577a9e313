/** The start of the read path: routes the queries on one keyspace. */

import { copyQuery, encodeQuery } from "../../base/codec/argument.ts";
import { copyKey, type Key, keyIdentity, writeKey } from "../../base/codec/key.ts";
import type { PreviewOptions } from "../../base/codec/preview.ts";
import { copyValue, encodeValue, isPrimitive } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import type { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { ANY_HASH, REDIRECTS_MAX } from "../../base/limits.ts";
import type { CallMetrics } from "../../base/metrics/call-metrics.ts";
import { Histogram, QUERY_BUCKETS } from "../../base/metrics/histogram.ts";
import type { KeyHash, NativeEngine } from "../../replica/addon/engine.ts";
import type { LocalReplicas } from "../../replica/host/host.ts";
import { type Replica, resultValue } from "../../replica/host/replica.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { CacheEvictor } from "../../shard/cache/key-cache.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { findEntry, type KeyIndex, type ShardEntry } from "../../shard/protocol/entry.ts";
import { type HostedShard, isShard, type LookupKey } from "../../shard/protocol/hosted-shard.ts";
import { isKeyLocked } from "../../shard/protocol/refusals.ts";
import { shardRead } from "../../shard/protocol/requests.ts";
import type { FollowerKey, LeaseHolder } from "../../shard/read-cache/follower-cache.ts";
import type { KeyspaceFollowers, LocalReads } from "../../shard/read-cache/local-reads.ts";
import {
  afterTurn,
  asError,
  type CallSettings,
  type CallTarget,
  callError,
  commandError,
  DEFAULT_CALL,
  lockTimeout,
  OWN_CALL,
  overloadError,
  queryError,
  refuse,
  type SiteKeyspace,
  siteOf,
  siteOfRead,
  totalTimeoutMs,
} from "../call.ts";
import { ClientReads } from "./client-reads.ts";
import { isServing } from "./read-server.ts";
import type { Reads } from "./reads.ts";
import { type FirstReply, type Miss, ReadAttempts } from "./remote-reads.ts";
import { waited } from "./slow-queries.ts";
import { ValueReads } from "./value-reads.ts";
import type { WaitRound } from "./wait-for.ts";
import { QueueMembership } from "./wait-queues.ts";

/** The initial interval at which a query polls for the end of a transfer. */
const TRANSFER_POLL_MS = 1;
/** The number of local redirects that a query follows before it asks other nodes. */
const HOPS_MAX = 4;

/** One query in this many is timed, because reading the clock costs as much as a query. */
const TIMED_EVERY = 64;

/** The local view of a keyspace that queries need. */
export interface KeyspaceReplica extends SiteKeyspace {
  /** The keyspace's route number; negative until it is registered. */
  readonly number: number;
  /** The cached keys of the local replicas. */
  readonly hosted: {
    readonly index: KeyIndex;
    readonly followers: Pick<KeyspaceFollowers, "index">;
  };
  /** The query whose result is the stored value, if the module has one. */
  readonly valueQuery?: string | undefined;
  /** The reason why this node cannot query the keyspace, if any. */
  absence(): RaftKVError | undefined;
}

/**
 * Serves this node's queries on one keyspace.
 *
 * The fast path needs no message and no native call: the key is in the node's index, its shard
 * still owns it, and the node holds the group's lease at this moment. Every acknowledged write has
 * then been applied locally. A follower or a client has the same path for keys that its read lease
 * covers. Otherwise the query finds the shard by hash and goes to its leader, waiting for an election or a
 * transfer as its settings allow.
 *
 * The fast path is so short that small costs matter. It deliberately avoids a replica lookup,
 * `switch (typeof)`, promise checks on primitives and a per-query context.
 */
export class Queries {
  /** How many queries were made. */
  asked = 0;
  /** How many queries missed the fast path. */
  slowPathCount = 0;
  /** How many a replica in this process answered without a read lease. */
  answeredDirectly = 0;
  /** Sampled query latencies. */
  readonly durations = new Histogram(QUERY_BUCKETS);
  readonly values: ValueReads;
  /** Set if this process holds read leases on shards of which it has no replica. */
  leases: ClientReads | undefined;
  private readonly host: LocalReplicas;
  private readonly engine: NativeEngine;
  private readonly reads: Reads;
  private readonly keyspace: KeyspaceReplica;
  private readonly metrics: CallMetrics;
  private readonly target: CallTarget;
  private readonly writer = new Writer();
  /** The number of the next query to time. */
  private nextTimed = TIMED_EVERY;
  /** How many of the next local queries to check for slowness. */
  private queriesToTime = 0;

  constructor(
    host: LocalReplicas,
    engine: NativeEngine,
    reads: Reads,
    keyspace: KeyspaceReplica,
    metrics: CallMetrics,
  ) {
    this.metrics = metrics;
    this.host = host;
    this.engine = engine;
    this.reads = reads;
    this.keyspace = keyspace;
    this.target = { keyspace: keyspace.name };
    this.values = new ValueReads({
      engine,
      remoteLeader: (group) => reads.remoteLeader(group),
      count: (count) => reads.count(count),
      countLoad: (group, load, missing) => reads.load.add(group, load, missing),
      forward: (key, call, spentMs) => this.forward(key, keyspace.valueQuery, call, spentMs),
    });
  }

  /** Lets queries use read leases on shards without a local replica, once `leases` has code. */
  holdLeases(heap: CacheEvictor, followers: KeyspaceFollowers): void {
    const { engine, reads } = this;
    this.leases = new ClientReads({
      engine,
      heap,
      followers,
      remoteLeader: (group) => reads.remoteLeader(group),
      count: (count) => reads.count(count),
      answer: (key, reader, argument, call) => this.answerLeased(key, reader, argument, call),
      forward: (key, argument, call, spentMs) => this.forward(key, argument, call, spentMs),
    });
  }

  /** Answers a query on a key; `undefined` when the key does not exist. */
  query(key: unknown, argument: unknown, call: CallSettings = DEFAULT_CALL): Promise<unknown> {
    this.asked++;
    return this.asked < this.nextTimed
      ? this.tryCache(key, argument, call)
      : this.timed(key, argument, call);
  }

  /** Times the next query, so that a caller who makes few still has latencies. */
  timeNext(): void {
    this.nextTimed = Math.min(this.nextTimed, this.asked + 1);
  }

  /** Counts a failure and returns the error. A caller's cancellation is none, unless it timed out. */
  private failed(error: unknown, { signal }: CallSettings): unknown {
    const { code } = asError(error);
    if (code !== "ABORTED" || signal?.reason?.name === "TimeoutError")
      this.metrics.queryFailed(code);
    return error;
  }

  /** Counts a query as in flight until it ends, and counts its failure. */
  private counted<T>(query: Promise<T>, place: QueueMembership, call: CallSettings): Promise<T> {
    return this.reads.counted(query, place).catch((error: unknown) => {
      throw this.failed(error, call);
    });
  }

  /**
   * Runs a timed query. Kept separate so that other queries do not allocate its closure context.
   */
  private timed(key: unknown, argument: unknown, call: CallSettings): Promise<unknown> {
    const start = performance.now();
    const turn = scheduler.yieldIfDue(start);
    if (turn === undefined || this.asked % TIMED_EVERY === 0) this.queriesToTime ||= 1;
    const answer = this.tryCache(key, argument, call);
    if (turn !== undefined) {
      // Make every query yield now, or many concurrent callers would take long to pause.
      this.nextTimed = this.asked + 1;
      return afterTurn(answer, turn);
    }
    this.nextTimed = this.asked + TIMED_EVERY;
    const done = () => this.durations.observe(performance.now() - start);
    answer.then(done, done);
    return answer;
  }

  private tryCache(key: unknown, argument: unknown, call: CallSettings): Promise<unknown> {
    if (call.signal?.aborted)
      return Promise.reject(this.failed(callError("ABORTED", "not applied", this.target), call));
    try {
      const identity = keyIdentity(key as Key);
      const { hosted } = this.keyspace;
      const entry = findEntry(hosted.index, identity);
      if (entry !== undefined) {
        if (entry.shard.gate?.canRead()) {
          return this.queriesToTime === 0
            ? this.answer(entry, argument, call)
            : this.answerTimed(entry, null, argument, call);
        }
        // Even a stale cached key identifies the group to ask, without a native call.
        if (call.consistency !== "stale") {
          const { hash, shard } = entry;
          return this.queryLeader(hash, requestOf(key, entry, argument), call, shard.group);
        }
      } else {
        const known = hosted.followers.index.get(identity);
        if (known?.reader?.isCurrent(known) && call.consistency !== "stale") {
          return this.queriesToTime === 0
            ? this.answerLeased(known, known.reader, argument, call)
            : this.answerTimed(known, known.reader, argument, call);
        }
      }
      return this.routeByHash(key, argument, call);
    } catch (error) {
      return Promise.reject(this.failed(error, call));
    }
  }

  /** Queries the key's leader and subscribes `round` to the key's next change. */
  awaiting(
    key: unknown,
    argument: unknown,
    call: CallSettings,
    round: WaitRound,
  ): Promise<unknown> {
    const found = this.hashOf(key);
    if (found === null) return this.query(key, argument, call).finally(round.wake);
    const { group, hash, fingerprint } = found;
    const { waits } = this.reads;
    const { scope, wake } = round;
    const subscription = { waiting: waits.node, ...(scope && scope !== "shards" && { scope }) };
    const read = { ...subscription, ...shardRead.answer(key, hash, fingerprint, argument) };
    this.asked++;
    const unlisten = waits.listen(this.keyspace.name, scope === "keyspace" ? ANY_HASH : hash, wake);
    round.unlisten = unlisten;
    if (scope === undefined) return this.queryLeader(hash, encodeQuery(read), call, group);
    return this.subscribe(hash, encodeQuery(read), group, call, round);
  }

  /** Subscribes to the next change in any of these shards. One that has other hashes wakes it at once. */
  async awaitingShards(
    shards: readonly { readonly start: number; readonly end: number }[],
    call: CallSettings,
    round: WaitRound,
  ): Promise<undefined> {
    const { waits } = this.reads;
    const absence = this.keyspace.absence();
    if (shards.length === 0) throw absence ?? callError("NO_LEADER", "not applied", this.target);
    round.unlisten = waits.listen(this.keyspace.name, ANY_HASH, round.wake);
    this.asked += shards.length;
    const subscriptions = shards.map(({ start, end }) => {
      const scope = { waiting: waits.node, scope: "keyspace", scopeEnd: end } as const;
      const read = encodeQuery({ ...scope, ...shardRead.answer(0, start, 0, null) });
      return this.subscribe(start, read, this.groupOf(start), call, round);
    });
    // The round must not end while a subscription can still add to its cleanup.
    await Promise.allSettled(subscriptions);
    await Promise.all(subscriptions);
  }

  private subscribe(
    hash: number,
    read: ReturnType<typeof encodeQuery>,
    group: number | null,
    call: CallSettings,
    round: WaitRound,
  ): Promise<unknown> {
    this.slowPathCount++;
    const attempts = new ReadAttempts();
    const answer = this.follow(attempts, hash, read, call, group);
    return this.counted(answer, attempts, call).then((result) => {
      if (attempts.answeredBy === 0) return result;
      // A leader whose event loop is blocked cannot say that it has been replaced.
      const unwatch = this.reads.waits.onceSilent(attempts.answeredBy, round.wake);
      const { unlisten } = round;
      round.unlisten = () => {
        unlisten?.();
        unwatch();
      };
      return result;
    });
  }

  /** Leaves the encoded key in the writer. `null`: the keyspace has no routes. */
  /** Asks the leader on behalf of monitoring, which must not show up in the call metrics. */
  async uncounted(key: unknown, argument: unknown): Promise<unknown> {
    const found = this.routed(key);
    return this.send(found.hash, requestOf(key, found, argument), OWN_CALL, found.group, false);
  }

  private routed(key: unknown): KeyHash {
    const found = this.hashOf(key);
    if (found !== null) return found;
    // An existing keyspace without routes is about to get its first shard.
    throw this.keyspace.absence() ?? callError("NO_LEADER", "not applied", this.target);
  }

  private hashOf(key: unknown): KeyHash | null {
    const { writer } = this;
    writer.reset();
    writeKey(writer, key);
    const { number } = this.keyspace;
    return number < 0 ? null : this.engine.hashKey(number, writer.bytes.subarray(0, writer.length));
  }

  /** The keyspace may have been removed since a query began. */
  private groupOf(hash: number): number | null {
    const { number } = this.keyspace;
    return number < 0 ? null : this.engine.findGroup(number, hash);
  }

  /** Reads the key's stored value as a `ValueReply`, without running module code. */
  async stored(
    key: unknown,
    call: CallSettings = OWN_CALL,
    preview?: PreviewOptions,
  ): Promise<{ readonly hash: number; readonly reply: unknown }> {
    const { hash, fingerprint, group } = this.routed(key);
    const request = encodeValue(shardRead.value(key, hash, fingerprint, preview));
    const reply = await this.send(hash, request, call, group, false);
    return { hash, reply };
  }

  /**
   * Like `answer`, or `answerLeased` if there is a `reader`, but times the query and queues it if
   * slow queries have used up the turn. A queued query on a follower starts again.
   */
  private answerTimed(
    entry: ShardEntry | FollowerKey,
    reader: LeaseHolder | null,
    argument: unknown,
    call: CallSettings,
    startedAt: number = performance.now(),
  ): Promise<unknown> {
    const { slow } = this.reads;
    const replica = this.host.replica(entry.shard.group);
    if (replica !== undefined && slow.holds(replica, call)) {
      this.queriesToTime = TIMED_EVERY;
      if (slow.wouldTimeOut(replica, call))
        return refuse(this.failed(overloadError("local_query_delay", this.target), call));
      const own = copyQuery(argument);
      return slow.take(replica, call, this.target, (isReadable) =>
        isReadable && findEntry(this.keyspace.hosted.index, entry.identity) === entry
          ? this.answer(entry, own, waited(call))
          : this.tryCache(entry.key, own, waited(call)),
      );
    }
    const answer =
      reader === null
        ? this.answer(entry as ShardEntry, argument, call)
        : this.answerLeased(entry as FollowerKey, reader, argument, call);
    this.queriesToTime = slow.ran(startedAt) ? TIMED_EVERY : Math.max(0, this.queriesToTime - 1);
    return answer;
  }

  private answer(entry: ShardEntry, argument: unknown, call: CallSettings): Promise<unknown> {
    const result = entry.shard.answer(
      entry,
      isPrimitive(argument) ? argument : copyQuery(argument),
    );
    if (result instanceof Refusal) return this.refused(result, entry, argument, call);
    this.answeredDirectly++;
    return Promise.resolve(result);
  }

  private answerLeased(
    key: FollowerKey,
    reader: Pick<LeaseHolder, "answer">,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> {
    const result = reader.answer(key, isPrimitive(argument) ? argument : copyQuery(argument));
    if (result instanceof Refusal) return this.refused(result, key, argument, call);
    return Promise.resolve(result);
  }

  private refused(
    refusal: Refusal,
    entry: ShardEntry | FollowerKey,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> {
    const { key, hash, shard } = entry;
    if (refusal.code !== "NOT_YET") {
      const site = siteOf(this.keyspace, copyKey(key as Key), argument);
      return Promise.reject(this.failed(queryError(refusal, site), call));
    }
    return this.queryLeader(hash, requestOf(key, entry, argument), call, shard.group);
  }

  /** Finds the key's shard by hash, locally first. Captures key and argument before any wait. */
  private routeByHash(key: unknown, argument: unknown, call: CallSettings): Promise<unknown> {
    const found = this.hashOf(key);
    if (found === null) return this.queryOnceRouted(key, argument, call);
    const { group, hash } = found;
    const shard = this.localShard(group, hash, call);
    if (shard !== undefined && this.keyspace.absence() === undefined) {
      const entry = shard.lookUp(this.lookupKey(key, found), false);
      // On a follower, the key may have just moved away.
      if (entry === undefined && shard.owns(hash)) {
        if (!isPrimitive(argument)) copyQuery(argument);
        this.answeredDirectly++;
        return Promise.resolve(shard.answerMissing());
      }
      if (entry) return this.answerLoaded(entry, null, argument, call);
    } else if (group !== null && call.consistency !== "stale") {
      const reader = this.followerOf(group);
      const loaded = reader?.lookUp(this.lookupKey(key, found));
      if (reader && loaded) return this.answerLoaded(loaded, reader, argument, call);
      const leased = this.leases && this.askLeases(this.leases, key, found, argument, call);
      if (leased !== undefined) return leased;
    }
    return (
      this.askEngine(group, key, argument, call) ??
      this.queryLeader(hash, requestOf(key, found, argument), call, group)
    );
  }

  /** Reads under a client's lease, if there is one. The key must be in the writer. */
  private askLeases(
    leases: ClientReads,
    key: unknown,
    found: KeyHash,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> | undefined {
    const group = found.group as number;
    // In the member's process of a shared node, the replica has leases of its own.
    if (this.host.replica(group) !== undefined || this.keyspace.absence() !== undefined) return;
    this.reads.checkOpen();
    return leases.read(group, this.lookupKey(key, found), argument, call);
  }

  /** Reads from the leader's engine, if the query allows that. The key must be in the writer. */
  private askEngine(
    group: number | null,
    key: unknown,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> | undefined {
    const { keyspace, writer } = this;
    const isValueQuery = argument !== undefined && argument === keyspace.valueQuery;
    if (!isValueQuery || group === null || keyspace.absence() !== undefined) return;
    this.reads.checkOpen();
    const result = this.values.read(group, key, writer.bytes.subarray(0, writer.length), call);
    if (result !== undefined) this.slowPathCount++;
    return result;
  }

  /** Repeats a query that a leader's engine has not answered. */
  private async forward(
    key: unknown,
    argument: unknown,
    call: CallSettings,
    spentMs: number,
  ): Promise<unknown> {
    const found = this.hashOf(key);
    if (found === null) return this.queryOnceRouted(key, argument, call);
    const attempts = new ReadAttempts();
    attempts.queuedMs = -spentMs;
    const request = requestOf(key, found, argument);
    return this.counted(
      this.follow(attempts, found.hash, request, call, found.group),
      attempts,
      call,
    );
  }

  /** Borrows the encoded key that `hashOf` left in the writer. */
  private lookupKey(key: unknown, { hash, fingerprint }: KeyHash): LookupKey {
    const encoded = this.writer.bytes.subarray(0, this.writer.length);
    return { key: key as Key, identity: keyIdentity(key as Key), encoded, hash, fingerprint };
  }

  /** An uncached value may be slow to load, so this reads the clock every time. */
  private answerLoaded(
    entry: ShardEntry | FollowerKey,
    reader: LeaseHolder | null,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> {
    const now = performance.now();
    const turn = scheduler.yieldIfDue(now);
    const answer = this.answerTimed(entry, reader, argument, call, now);
    return turn === undefined ? answer : afterTurn(answer, turn);
  }

  /** The local reads of a group that this node follows, if its keyspace has them. */
  private followerOf(group: number): LocalReads | undefined {
    const replica = this.host.replica(group);
    if (replica === undefined || replica.leading) return undefined;
    const shard = replica.machine;
    if (!(shard instanceof NativeShard) || !shard.localReads.isAllowed) return undefined;
    return this.keyspace.absence() === undefined ? shard.localReads : undefined;
  }

  /** Waits for the first shard of a keyspace that is being registered. */
  private async queryOnceRouted(
    key: unknown,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> {
    const [ownKey, ownArgument] = [copyValue(key), copyQuery(argument)];
    const until = this.reads.clock.now() + totalTimeoutMs(call);
    const place = new QueueMembership();
    const routed = async () => {
      do {
        const absence = this.keyspace.absence();
        if (absence !== undefined) throw absence;
        await this.reads.wait(place, null, until, call, "no leader", this.target);
      } while (this.groupOf(0) === null);
    };
    await this.counted(routed(), place, call);
    return this.routeByHash(ownKey, ownArgument, call);
  }

  /** Sends the query to the leader of group `first`, then follows the key if it moves. */
  private queryLeader(
    hash: number,
    request: Uint8Array,
    call: CallSettings,
    first: number | null,
  ): Promise<unknown> {
    this.slowPathCount++;
    return this.send(hash, request, call, first, true);
  }

  /** `isQuery` is false for an admin tool's read, whose failure is not the application's. */
  private send(
    hash: number,
    request: Uint8Array,
    call: CallSettings,
    first: number | null,
    isQuery: boolean,
  ): Promise<unknown> {
    const { reads, target } = this;
    const proceed = (asked?: FirstReply) => {
      if (asked === undefined && reads.wouldTimeOut(first, call)) {
        const error = overloadError("local_query_delay", target);
        return refuse(isQuery ? this.failed(error, call) : error);
      }
      const attempts = new ReadAttempts();
      attempts.first = asked;
      const answer = this.follow(attempts, hash, request, call, first);
      return isQuery ? this.counted(answer, attempts, call) : reads.counted(answer, attempts);
    };
    if (first === null || this.keyspace.absence() !== undefined) return proceed();
    return reads.askLeader(first, request, call, target, proceed) ?? proceed();
  }

  private async follow(
    attempts: ReadAttempts,
    hash: number,
    request: Uint8Array,
    call: CallSettings,
    first: number | null,
  ): Promise<unknown> {
    const { reads, target } = this;
    let until = attempts.first?.question.until ?? reads.clock.now() + totalTimeoutMs(call);
    const transferLimit = call.timeout + call.shardLockRetry * call.shardLockRetryInterval;
    const latest = until + transferLimit;
    let settings = call;
    let transferSince: number | undefined;
    let moved = first ?? undefined;
    let moves = 0;
    let sent = 0;
    let isLocked = false;
    for (;;) {
      reads.checkOpen();
      this.checkCallable(hash);
      const group = moved ?? this.groupOf(hash);
      // A redirect to a group that is still unknown here means that a transfer is in progress.
      let miss: Miss | "transfer" = moved === undefined ? "no leader" : "transfer";
      moved = undefined;
      if (call.trace !== undefined && sent++ > 0) call.trace.attempts++;
      if (group !== null && reads.isReachable(group)) {
        const attempt = await reads.attempt(
          group,
          request,
          settings,
          until + attempts.queuedMs,
          target,
          attempts,
        );
        if (typeof attempt === "string") {
          miss = attempt;
        } else if (!(attempt.result instanceof Refusal)) {
          return resultValue(attempt.result);
        } else {
          miss = "transfer";
          moved = this.followed(attempt.result, request);
          isLocked = isKeyLocked(attempt.result);
          // A lagging replica's redirects may be out of date, so ask leaders from now on.
          settings = { ...call, consistency: "linearizable" };
          if (moved !== undefined && moves++ < REDIRECTS_MAX) continue;
        }
      } else if (call.signal?.aborted) {
        throw callError("ABORTED", "not applied", target);
      }
      const now = reads.clock.now();
      if (miss !== "transfer") {
        transferSince = undefined;
        await reads.wait(attempts, group, until + attempts.queuedMs, call, miss, target);
        continue;
      }
      moves = 0;
      transferSince ??= now;
      const left = isLocked ? latest - transferLimit - now : transferSince + transferLimit - now;
      if (left < 0) {
        attempts.giveUp();
        throw isLocked
          ? lockTimeout(target)
          : callError("SHARD_TRANSITION_TIMEOUT", "not applied", target);
      }
      reads.missed();
      const transfer = { name: `transfer ${group}`, group, interval: TRANSFER_POLL_MS };
      await reads.queues.wait(attempts, transfer, left, call.signal);
      // Waiting for a transfer does not count against the next attempt's timeout.
      until = Math.min(Math.max(until, reads.clock.now() + call.timeout), latest);
    }
  }

  /** Returns the group to ask instead, or `undefined` to retry later. Throws on a final refusal. */
  private followed(refusal: Refusal, request: Uint8Array): number | undefined {
    switch (refusal.code) {
      case "MOVED":
        return refusal.group;
      case "BELOW_RANGE":
      case "ABOVE_RANGE":
      case "NOT_YET":
        return undefined;
      case "QUERY_FAILED":
        throw queryError(refusal, siteOfRead(this.keyspace, request));
      default:
        throw commandError(refusal, this.target);
    }
  }

  /** An unbound module is an error only if no other node can answer. */
  private checkCallable(hash: number): void {
    const absence = this.keyspace.absence();
    if (absence === undefined) return;
    const group = this.groupOf(hash);
    const isElsewhere = group !== null && this.reads.isElsewhere(group);
    if (absence.code !== "MODULE_NOT_BOUND" || !isElsewhere) throw absence;
  }

  /** Finds a readable local shard that owns the hash, starting at group `first`. */
  private localShard(
    first: number | null,
    hash: number,
    call: CallSettings,
  ): HostedShard | undefined {
    let group = first;
    for (let hops = 0; group !== null && hops < HOPS_MAX; hops++) {
      const replica: Replica | undefined = this.host.replica(group);
      const shard = replica?.machine;
      if (replica === undefined || !isShard(shard)) return undefined;
      const isStale = call.consistency === "stale" && isServing(replica);
      if (!isStale && !replica.canRead()) return undefined;
      if (shard.owns(hash)) return shard;
      group = shard.movedTo(hash);
    }
    return undefined;
  }
}

function requestOf(
  key: unknown,
  { hash, fingerprint }: Omit<KeyHash, "group">,
  argument: unknown,
): Uint8Array {
  try {
    return encodeQuery(shardRead.answer(key, hash, fingerprint, argument));
  } catch (error) {
    // Copying the argument alone throws an error with a path that the caller recognizes.
    copyQuery(argument);
    throw error;
  }
}
