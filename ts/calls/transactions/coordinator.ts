/** The calling node's side of the commit protocol (docs/internals/transactions.md). */

import { RaftKVError } from "../../base/errors.ts";
import { deniedError } from "../../base/roles.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { PackedAnswer } from "../../replica/machine/result.ts";
import type {
  DecideRequest,
  Home,
  KeyedRequest,
  MemberPlan,
  Operation,
  Participant,
  PrepareRequest,
  RelayedTerms,
  TransactionReply,
} from "../../shard/protocol/transaction-messages.ts";
import { type CallTarget, CONVERTING_GROUP, callError, withOutcome } from "../call.ts";
import type { CommandSender } from "../write/commands.ts";
import { CommitBatches, type Committer, type RetryCause } from "./batch-commit.ts";
import type { AttemptFailure, TransactionMetrics } from "./metrics.ts";
import {
  bytesOf,
  type Commit,
  inLockOrder,
  type PlannedKey,
  refusalError,
  refusalOn,
  violatorSite,
} from "./plan.ts";
import { RefusalForecast } from "./refusal-forecast.ts";
import { Reservation } from "./reservation.ts";
import { ReservedBatches } from "./reserved-batches.ts";
import type { TransactionRouter } from "./router.ts";
import type { TimeLimit } from "./time-limit.ts";

/** The failures of a dry run that do not show that a restore has ended. */
const RESTORE_MAY_REMAIN = ["restoring", "moved", "unavailable"] as const;

/** How long attempts on a home shard use two-phase commit after its leader has asked for that. */
const APART_MS = 1_000;

/** The coordinator's dependencies on its node. */
export interface CoordinatorContext {
  readonly engine: NativeEngine;
  readonly client: CommandSender;
  readonly router: TransactionRouter;
  /** The known reason why a keyspace cannot be served. */
  absence(keyspace: number): RaftKVError | undefined;
  /** Reports that this node's routes may be stale. */
  missed(): void;
  /** @throws `CLOSED` once the node is being closed */
  checkOpen(): void;
  /** Whether the cluster's feature level has shared groups. */
  hasSharedGroups(): boolean;
}

/** The keys of an attempt that one shard owns, in lock order. */
interface ShardKeys {
  readonly group: number;
  readonly keys: PlannedKey[];
}

/** Runs attempts. Its death leaves only intents to recover, and reservations that expire. */
export class Coordinator implements Committer {
  readonly commits: CommitBatches = new CommitBatches(this);
  readonly reservedBatches: ReservedBatches = new ReservedBatches(this);
  readonly forecast: RefusalForecast = new RefusalForecast();
  readonly engine: NativeEngine;
  readonly client: CommandSender;
  private readonly context: CoordinatorContext;
  private readonly router: TransactionRouter;
  /** The home shards whose leaders have recently answered with `isApart`. */
  private readonly apart = new Set<number>();

  constructor(context: CoordinatorContext) {
    this.context = context;
    this.engine = context.engine;
    this.client = context.client;
    this.router = context.router;
  }

  get metrics(): TransactionMetrics {
    return this.router.metrics;
  }

  /** Only then does every leader take a transaction's job on the head of a queue. */
  get hasSharedGroups(): boolean {
    return this.context.hasSharedGroups();
  }

  /** Waits for this node's earlier commands on the keys, to keep the call order. */
  afterCommands(keys: readonly PlannedKey[], limit: TimeLimit): Promise<unknown> | undefined {
    const earlier = this.client.afterCommands(keys);
    return earlier && limit.wait(earlier);
  }

  /**
   * Runs operations without any effect, updates the key's draft and returns the first result.
   * `null`: the draft is outdated, or the key stays locked.
   */
  async dryRun(
    key: PlannedKey,
    operations: readonly Operation[],
    limit: TimeLimit,
    reservation?: Reservation,
  ): Promise<PackedAnswer | null> {
    const target = targetOf([key]);
    const bytes = operations.reduce((sum, [, { length }]) => sum + length, key.bytes);
    for (;;) {
      const [shard] = this.shardsOf([key], limit) ?? [];
      const request = { type: "dryRun", keys: [key.toPlan(operations)] } as const;
      const sent =
        shard &&
        this.router.send(shard.group, { ...request, ...reservation?.fieldFor(shard.group) }, bytes);
      const reply = sent && (await limit.wait(sent, "not applied", target));
      if (reply?.type === "done" || reply?.type === "failed")
        key.read = reply.drafts?.[0] ?? key.read;
      if (reply?.type === "done") return reply.results?.[0] as PackedAnswer;
      if (reply?.type === "failed") {
        const operation = reply.culprit?.[1];
        throw refusalError(refusalOn(key, reply.answer, operations[operation ?? -1]));
      }
      const failure = reply === undefined ? "unavailable" : this.failureOf(reply, [key]);
      if (failure === "outdated" || failure === "locked") return null;
      await this.backOff(failure, limit);
    }
  }

  /**
   * Whether an attempt on the keys can queue for them: it needs no parallel prepares, and no group
   * in `refusing` comes after another.
   */
  canWaitInOrder(keys: readonly PlannedKey[], refusing: ReadonlySet<number>): boolean {
    const shards = this.shardsOf(inLockOrder(keys)) ?? [];
    const [, second, third] = shards;
    if (this.areJoint(shards)) return true;
    return second === undefined || (third === undefined && !refusing.has(second.group));
  }

  /** Whether an attempt on reserved keys can evaluate this group's operations before all others. */
  canGoFirst(keys: readonly PlannedKey[], group: number): boolean {
    const shards = this.shardsOf(inLockOrder(keys)) ?? [];
    return withFirst(shards, group)[0]?.group === group;
  }

  /** Whether the local routes put all these keys in one Raft group, so that they commit in one entry. */
  areInOneGroup(keys: readonly Pick<PlannedKey, "route" | "hash">[]): boolean {
    const shards = keys.map(
      ({ route, hash }) => this.router.ownerOf(route, hash) ?? CONVERTING_GROUP,
    );
    return !shards.includes(CONVERTING_GROUP) && this.router.shareGroup(shards);
  }

  /** Whether an attempt on these keys would commit several shards in one log entry. */
  isJoint(keys: readonly PlannedKey[]): boolean {
    return this.areJoint(this.shardsOf(inLockOrder(keys)) ?? []);
  }

  private areJoint(shards: readonly ShardKeys[]): boolean {
    if (shards.length < 2 || this.apart.has((shards.at(-1) as ShardKeys).group)) return false;
    return this.router.shareGroup(shards.map(({ group }) => group));
  }

  /** The groups that own the keys according to the local routes. */
  groupsOf(keys: readonly PlannedKey[]): Set<number> {
    return new Set(keys.flatMap(({ route, hash }) => this.router.ownerOf(route, hash) ?? []));
  }

  /**
   * Queues for the keys shard by shard, in lock order. Each leader serves its queues in order, so
   * this ends once the holders ahead have finished. If a leader rejects the request, as one without
   * reservations does, the result holds nothing.
   */
  async reserve(
    keys: readonly PlannedKey[],
    limit: TimeLimit,
  ): Promise<Reservation | AttemptFailure> {
    const shards = this.shardsOf(inLockOrder(keys), limit);
    if (shards === null) return "unavailable";
    const reservation = new Reservation(this.router, this.uniqueNumber());
    let isComplete = false;
    try {
      for (const shard of shards) {
        const reply = await this.reserveOn(shard, reservation, limit);
        if (reply.type === "rejected") return reservation;
        if (reply.type !== "done") return this.failureOf(reply, shard.keys);
      }
      isComplete = true;
      return reservation;
    } finally {
      if (!isComplete) reservation.release();
    }
  }

  private async reserveOn(
    { group, keys }: ShardKeys,
    reservation: Reservation,
    limit: TimeLimit,
  ): Promise<TransactionReply> {
    const plans = keys.map(({ key }) => [key, []] as const);
    const message = { type: "reserve", keys: plans, ...reservation.fieldFor(group) } as const;
    const bytes = keys.reduce((sum, { keyBytes }) => sum + keyBytes, 0);
    for (;;) {
      const reply = await limit.wait(this.router.send(group, message, bytes));
      reservation.extend();
      if (reply.type !== "queued") return reply;
      limit.note("locked");
    }
  }

  /**
   * Checks that keys still have the versions that were read, and no lock. All existed when read, so
   * each had its version from its read until now, and they had them together in between.
   */
  async validate(keys: readonly PlannedKey[], limit: TimeLimit): Promise<AttemptFailure | null> {
    const shards = this.shardsOf(inLockOrder(keys), limit);
    if (shards === null) return "unavailable";
    const request = this.uniqueNumber();
    const checks = shards.map(async ({ group, keys: own }) => {
      const message = { type: "dryRun", request, keys: plansOf(own) } as const;
      const reply = await this.router.send(group, message, bytesOf(own));
      return reply.type === "done" ? null : this.failureOf(reply, own);
    });
    return (await limit.wait(Promise.all(checks))).find((failure) => failure !== null) ?? null;
  }

  /**
   * Waits until no restore blocks the keys. It asks with empty dry runs, because an attempt that is
   * in flight at the timeout would have an unknown outcome.
   */
  async awaitRestore(keys: readonly PlannedKey[], limit: TimeLimit): Promise<void> {
    for (;;) {
      const asked = this.shardsOf(inLockOrder(keys), limit)?.map(async ({ group, keys: own }) => {
        const message = { type: "dryRun", keys: own.map(({ key }) => [key, []] as const) } as const;
        const bytes = own.reduce((sum, { keyBytes }) => sum + keyBytes, 0);
        const reply = await this.router.send(group, message, bytes);
        return reply.type === "done" ? null : this.failureOf(reply, own);
      });
      const failures: (AttemptFailure | null)[] = asked
        ? await limit.wait(Promise.all(asked))
        : ["unavailable"];
      const failure = RESTORE_MAY_REMAIN.find((it) => failures.includes(it));
      if (failure === undefined) return;
      await this.backOff(failure, limit);
    }
  }

  /** Runs a batch on all its shards without any effect, and hands the results to its keys. */
  async rehearse(
    commit: Commit,
    limit: TimeLimit,
    reservation: Reservation,
  ): Promise<AttemptFailure | null> {
    const shards = this.shardsOf(inLockOrder(commit.keys), limit);
    if (shards === null) return "unavailable";
    const members = commit.membersOf?.(shards.map(({ keys }) => keys));
    const sent = shards.map(({ group, keys }, at) => {
      const options = { isShared: true, ...reservation.fieldFor(group) };
      const message = {
        type: "dryRun",
        ...contentOf(commit, keys, members?.[at]),
        ...options,
      } as const;
      return this.router.send(group, message, bytesOf(keys));
    });
    const replies = await limit.wait(Promise.all(sent));
    reservation.extend();
    for (const [at, reply] of replies.entries()) {
      const { keys } = shards[at] as ShardKeys;
      if (reply.type !== "done") return this.failureOf(reply, keys);
      distribute(reply, keys);
    }
    return null;
  }

  /**
   * Makes one attempt, which uses up `reservation`. Returns `null` if it has committed, or else why it had
   * no effect.
   * @throws The error of a failed operation, or of an attempt whose outcome is unknown.
   */
  async attempt(
    commit: Commit,
    limit: TimeLimit,
    reservation?: Reservation,
  ): Promise<AttemptFailure | null> {
    let attempt: Attempt | undefined;
    try {
      limit.check();
      const shards = this.shardsOf(inLockOrder(commit.keys), limit) ?? [];
      if (!limit.needsTwoPhases && this.areJoint(shards)) {
        const keys = shards.flatMap((shard) => shard.keys);
        attempt = new Attempt(this.client, keys.at(-1) as PlannedKey, commit, reservation);
        attempt.parts = shards.map(({ group, keys: own }) => [group, own.length]);
        if (keys.at(-1)?.isId) commit.recordIds?.(placesIn(keys));
        return commit.mayDecide?.() === false ? "locked" : await this.decide(attempt, keys, limit);
      }
      // Only reserved keys may be taken out of lock order.
      const participants = withFirst(shards, reservation?.isHeld ? commit.firstGroup : undefined);
      const homeShard = participants.pop();
      if (homeShard === undefined) return "unavailable";
      attempt = new Attempt(this.client, homeShard.keys.at(-1) as PlannedKey, commit, reservation);
      const ids = participants.filter(({ keys }) => keys[0]?.isId);
      const others = participants.slice(0, participants.length - ids.length);
      let failure = await this.prepareAll(attempt, others, limit);
      if (failure !== null) return failure;
      if (homeShard.keys[0]?.isId) commit.recordIds?.();
      if (ids.length > 0) failure = await this.prepareAll(attempt, ids, limit);
      if (failure !== null || commit.mayDecide?.() === false) return failure ?? "locked";
      return await this.decide(attempt, homeShard.keys, limit);
    } finally {
      reservation?.release();
      if (attempt !== undefined) this.client.release(attempt.request);
      if (attempt?.mayCommit === false) this.abort(attempt);
    }
  }

  /** Counts a failed attempt and waits, unless the next will queue. @throws If the time is over. */
  backOff(cause: RetryCause, limit: TimeLimit, willQueue = false): Promise<void> {
    // Like a lock, a lost batch is contention, and the next attempt queues for its keys.
    const failure = cause === "regrouped" ? "locked" : cause;
    this.metrics.retries[failure === "restoring" ? "moved" : failure]++;
    return limit.backOff(willQueue && failure !== "restoring" ? "locked" : failure);
  }

  /** A number that no attempt of this node has. */
  private uniqueNumber(): number {
    const number = this.client.reserve();
    this.client.release(number);
    return number;
  }

  /** Groups keys that are in lock order. Returns `null` if a route is missing. */
  private shardsOf(keys: readonly PlannedKey[], limit?: TimeLimit): ShardKeys[] | null {
    this.context.checkOpen();
    const shards: ShardKeys[] = [];
    limit?.awaitConversion(undefined);
    for (const key of keys) {
      const group = this.router.ownerOf(key.route, key.hash);
      if (group === CONVERTING_GROUP) limit?.awaitConversion(targetOf([key]));
      if (group === null || group === CONVERTING_GROUP) {
        this.checkCallable([key]);
        key.failedGroup = -1;
        return null;
      }
      const last = shards.at(-1);
      if (last?.group === group) last.keys.push(key);
      else shards.push({ group, keys: [key] });
    }
    return shards;
  }

  /** Parallel prepares never wait. They are sequential only if a reservation was not granted. */
  private async prepareAll(
    attempt: Attempt,
    shards: readonly ShardKeys[],
    limit: TimeLimit,
  ): Promise<AttemptFailure | null> {
    const isOrdered = shards.length <= 1 || attempt.reservation?.isHeld === false;
    const isStaggered = shards[0]?.group === attempt.commit.firstGroup;
    const parallel = isStaggered ? [shards.slice(0, 1), shards.slice(1)] : [shards];
    for (const wave of isOrdered ? shards.map((shard) => [shard]) : parallel) {
      const members = attempt.commit.membersOf?.(wave.map(({ keys }) => keys));
      const votes = wave.map((shard, at) => this.prepare(attempt, shard, members?.[at], isOrdered));
      const replies = await limit.wait(Promise.all(votes));
      const failures = replies.flatMap((reply, at) =>
        reply.type === "done" ? [] : [this.failureOf(reply, (wave[at] as ShardKeys).keys)],
      );
      if (failures[0] !== undefined) return failures[0];
      if (attempt.commit.isRefused?.()) return "outdated";
    }
    return null;
  }

  private async prepare(
    attempt: Attempt,
    { group, keys }: ShardKeys,
    members: readonly MemberPlan[] | undefined,
    waits: boolean,
  ): Promise<TransactionReply> {
    const { request, home } = attempt;
    const { route, hash } = keys[0] as PlannedKey;
    const message = {
      type: "prepare",
      request,
      home,
      relaysGains: true,
      ...contentOf(attempt.commit, keys, members),
      waits,
    } as const;
    const vote = this.router.send(group, attempt.withOptions(group, message), bytesOf(keys));
    attempt.votes.push({ route, hash, vote });
    const reply = await vote;
    if (reply.type !== "done") return reply;
    attempt.reservation?.extend();
    if (reply.gains !== undefined) attempt.relay(reply);
    attempt.participants.push([route, hash, reply.position as number]);
    distribute(reply, keys);
    return reply;
  }

  /** Repeats the decision until its outcome is known. The home shard answers all copies alike. */
  private async decide(
    attempt: Attempt,
    keys: readonly PlannedKey[],
    limit: TimeLimit,
  ): Promise<AttemptFailure | null> {
    const { request, home, participants, parts, terms } = attempt;
    const acknowledged = this.client.local.acknowledged();
    const message: DecideRequest = {
      type: "decide",
      request,
      acknowledged,
      home,
      ...contentOf(attempt.commit, keys, attempt.commit.membersOf?.([keys])?.[0]),
      participants,
      ...(parts && { parts }),
      ...terms,
    };
    const target = targetOf(keys);
    limit.check();
    for (let isInDoubt = false; ;) {
      const group = this.router.ownerOf(home[0], home[1]);
      if (group === null && !isInDoubt) return "unavailable";
      attempt.mayCommit = true;
      const sent =
        group === null
          ? undefined
          : this.router.send(group, attempt.withOptions(group, message), bytesOf(keys));
      const reply = sent && (await limit.wait(sent, "unknown", target));
      if (reply?.type === "done") {
        distribute(reply, keys);
        return null;
      }
      isInDoubt ||= reply?.type === "unknown";
      const isFinal = reply?.type === "retry" || reply?.type === "failed";
      if (reply !== undefined && (isFinal || !isInDoubt)) {
        attempt.mayCommit = false;
        if (reply.type === "retry" && reply.duplicates)
          attempt.commit.correctDuplicates?.(reply.duplicates);
        if (reply.type === "retry" && reply.isApart) this.keepApart(attempt, limit);
        return this.failureOf(reply, keys);
      }
      if (reply?.type === "badStamp") throw callError("SESSION_EXPIRED", "unknown", target);
      this.checkInDoubt(keys);
      await limit.backOff(reply?.type === "busy" ? "overloaded" : "unavailable", "unknown");
    }
  }

  /** The limit covers a transaction that waits long for its next attempt, but not a batch's members. */
  private keepApart({ parts }: Attempt, limit: TimeLimit): void {
    const [home = 0] = parts?.at(-1) ?? [];
    limit.needsTwoPhases = true;
    if (this.apart.has(home)) return;
    this.apart.add(home);
    setTimeout(() => this.apart.delete(home), APART_MS).unref();
  }

  private checkInDoubt(keys: readonly PlannedKey[]): void {
    try {
      this.context.checkOpen();
      this.checkCallable(keys);
    } catch (error) {
      throw withOutcome(error as RaftKVError, "unknown");
    }
  }

  /** Releases the attempt's locks early. Recovery removes any that this misses. */
  private abort({ request, votes }: Attempt): void {
    const { node, incarnation } = this.router.self;
    const attempt = [node, incarnation, request] as const;
    for (const { route, hash, vote } of votes) {
      const message = { type: "resolve", attempt, hash, position: 0, isCommitted: false } as const;
      void vote.then(({ type }) => {
        if (type === "done" || type === "unknown")
          void this.router.sendToOwner(route, hash, message);
      });
    }
  }

  /** Classifies the reply to a request that had no effect. @throws If a retry cannot help. */
  private failureOf(reply: TransactionReply, keys: readonly PlannedKey[]): AttemptFailure {
    const failure = this.classify(reply, keys);
    if (failure === "moved" || failure === "unavailable")
      for (const key of keys) key.failedGroup = this.router.ownerOf(key.route, key.hash) ?? -1;
    return failure;
  }

  private classify(reply: TransactionReply, keys: readonly PlannedKey[]): AttemptFailure {
    switch (reply.type) {
      case "failed": {
        const [at = -1, operation] = reply.culprit ?? [];
        const key = keys[at];
        if (key !== undefined) key.thrownBy = operation;
        const failed = key?.operations[operation ?? -1];
        const { refusal, site } = refusalOn(key ?? (keys[0] as PlannedKey), reply.answer, failed);
        throw refusalError({ refusal, site: reply.violator ? violatorSite(reply.violator) : site });
      }
      case "rejected":
        if (reply.code === "ACCESS_DENIED") throw deniedError(reply.message);
        throw new RaftKVError(reply.code, reply.message, {
          outcome: "not applied",
          ...targetOf(keys),
        });
      case "retry":
        if (reply.isRestoring) return "restoring";
        if (reply.reason === "moved") this.context.missed();
        for (const [at, operation] of reply.culprits ?? []) keys[at]?.blame(operation);
        distribute(reply, keys);
        return reply.reason;
      case "busy":
        return "overloaded";
      case "badStamp":
        this.client.stamps.adopt(reply.current);
        return "unavailable";
      default:
        this.checkCallable(keys);
        return "unavailable";
    }
  }

  private checkCallable(keys: readonly PlannedKey[]): void {
    for (const route of new Set(keys.map((key) => key.route))) {
      const absence = this.context.absence(route);
      if (absence !== undefined) throw absence;
    }
  }
}

/** The progress of one attempt. */
class Attempt {
  readonly request: number;
  readonly home: Home;
  readonly reservation: Reservation | undefined;
  readonly commit: Commit;
  /** The prepares that were sent. */
  readonly votes: { route: number; hash: number; vote: Promise<TransactionReply> }[] = [];
  readonly participants: Participant[] = [];
  terms: RelayedTerms | undefined;
  /** Set if its decision has the keys of all shards. */
  parts: DecideRequest["parts"];
  /** Whether a decision was sent and not refused. Only the home shard may abort the attempt then. */
  mayCommit = false;

  constructor(
    client: CommandSender,
    homeKey: PlannedKey,
    commit: Commit,
    reservation: Reservation | undefined,
  ) {
    this.home = [homeKey.route, homeKey.hash, client.stamps.now()];
    this.request = client.reserve();
    this.reservation = reservation;
    this.commit = commit;
  }

  /** Keeps a participant's unique terms for the decision. */
  relay({ gains = [], termChanges = [] }: RelayedTerms): void {
    this.terms = {
      gains: [...(this.terms?.gains ?? []), ...gains],
      termChanges: [...(this.terms?.termChanges ?? []), ...termChanges],
    };
  }

  /** Completes a prepare or decision for a group. */
  withOptions(group: number, message: PrepareRequest | DecideRequest): KeyedRequest {
    const { reservation, request } = this;
    const isShared = this.commit.isShared === true;
    for (const [shard] of this.parts ?? []) reservation?.fieldFor(shard, request);
    if (reservation === undefined && !isShared) return message;
    return { ...message, isShared, ...reservation?.fieldFor(group, request) };
  }
}

/**
 * Moves a group to the front of shards in lock order, unless it has to stay behind: idempotency keys
 * need all other results, and the last shard decides, so none may be more durable than it.
 */
function withFirst(shards: ShardKeys[], group: number | undefined): ShardKeys[] {
  const first = shards.find((shard) => shard.group === group);
  if (first === undefined || first.keys[0]?.isId) return shards;
  const others = shards.filter((shard) => shard !== first);
  const rankOf = (shard: ShardKeys | undefined) => shard?.keys[0]?.keyspace.rank;
  return rankOf(others.at(-1)) === rankOf(shards.at(-1)) ? [first, ...others] : shards;
}

/** The index of each key's first result in a request with these keys. */
function placesIn(keys: readonly PlannedKey[]): (key: PlannedKey) => number {
  const places = new Map<PlannedKey, number>();
  let place = 0;
  for (const key of keys) {
    places.set(key, place);
    place += key.operations.length;
  }
  return (key) => places.get(key) as number;
}

function plansOf(keys: readonly PlannedKey[]): ReturnType<PlannedKey["toPlan"]>[] {
  return keys.map((key) => key.toPlan());
}

/** The fields of a request that say what to run. */
function contentOf(
  commit: Commit,
  keys: readonly PlannedKey[],
  members: readonly MemberPlan[] | undefined,
): Pick<KeyedRequest, "keys" | "members" | "duplicates"> {
  if (members === undefined) return { keys: plansOf(keys) };
  const duplicates = commit.expectedDuplicates?.();
  return { keys: plansOf(keys), members, ...(duplicates && { duplicates }) };
}

function targetOf([key]: readonly PlannedKey[]): CallTarget {
  return key === undefined ? {} : { keyspace: key.keyspace.name };
}

/** Hands a shard's results to its keys. */
function distribute(
  { results }: { readonly results?: readonly PackedAnswer[] },
  keys: readonly PlannedKey[],
): void {
  if (results === undefined) return;
  let at = 0;
  for (const key of keys) {
    key.results = results.slice(at, at + key.operations.length);
    at += key.operations.length;
  }
}
