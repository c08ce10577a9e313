/** Commits several transactions of one node in a single attempt. */
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { MemberPlan } from "../../shard/protocol/transaction-messages.ts";
import { type Duplicate, uniqueViolation } from "../../shard/protocol/unique-terms.ts";
import { Admission } from "./admission.ts";
import { BatchRefusals, type Expected, type Part, type Refused } from "./batch-refusals.ts";
import type { Ticket } from "./call-order.ts";
import { type Batched, KeyBatcher } from "./key-batcher.ts";
import type { AttemptFailure } from "./metrics.ts";
import { type Commit, Plan, type PlannedKey, refusalOn, violatorSite } from "./plan.ts";
import type { RefusalForecast } from "./refusal-forecast.ts";
import type { Reservation } from "./reservation.ts";
import type { TimeLimit } from "./time-limit.ts";

/** Batches that a transaction loses through no fault of its own before it goes alone. */
const LOST_BATCHES_MAX = 3;
/**
 * Unexpected refusals take a second attempt, a third if further shards refuse, and a fourth if an
 * idempotency key is taken too.
 */
const ATTEMPTS_MAX = 4;
/** Refusals that depend on each other across shards take a dry run each to find. */
const DRY_RUNS_MAX = 8;
/** Duplicates that depend on other refusals take an attempt each to find. */
const DUPLICATE_ATTEMPTS_MAX = 8;

/**
 * Why a transaction makes another attempt. `regrouped`: its own part met no obstacle, but its batch
 * was given up or went ahead without it.
 */
export type RetryCause = AttemptFailure | "regrouped";

/** The part of the coordinator that runs attempts. */
export interface Committer {
  attempt(
    commit: Commit,
    limit: TimeLimit,
    reservation?: Reservation,
  ): Promise<AttemptFailure | null>;
  reserve(keys: readonly PlannedKey[], limit: TimeLimit): Promise<Reservation | AttemptFailure>;
  canWaitInOrder(keys: readonly PlannedKey[], refusing: ReadonlySet<number>): boolean;
  canGoFirst(keys: readonly PlannedKey[], group: number): boolean;
  isJoint(keys: readonly PlannedKey[]): boolean;
  groupsOf(keys: readonly PlannedKey[]): Set<number>;
  readonly forecast: RefusalForecast;
  rehearse(
    commit: Commit,
    limit: TimeLimit,
    reservation: Reservation,
  ): Promise<AttemptFailure | null>;
}

/**
 * A transaction's record of failed attempts, which decides how it makes the next.
 *
 * ```text
 * first attempt ──keys idle──────> by itself, without a reservation
 *       │                               │ failed (`hasFailed`): later attempts reserve their keys
 *       │ keys busy on this node        v
 *       └──────────────────────────> batched <──┐ lost the batch, or a shard failed; then it is
 *                                       │  └────┘ batched only within its `batchClass`
 *                                       │ lost three batches, or may have caused a failure
 *                                       v
 *                                  alone (`isAlone`), until it commits or times out
 * ```
 */
export class AttemptHistory {
  readonly limit: TimeLimit;
  /** Its place in the call order, if it is an `atomic` operation. */
  readonly ticket: Ticket | undefined;
  /** Whether it reserves its keys first. */
  hasFailed = false;
  /** Whether it has met other transactions of its node on a key. */
  wasBatched = false;
  /** Shrinks when a shard finds a batch too much work. */
  batchMax: number = TRANSACTION_KEYS_MAX;
  /** Names the groups that have failed its shared attempts, and which of them it needs. */
  batchClass = "";
  private readonly needs = new Map<number, boolean>();
  private lostBatches = 0;

  constructor(limit: TimeLimit, ticket?: Ticket) {
    this.limit = limit;
    this.ticket = ticket;
  }

  /** Whether the earlier calls on its keys have finished, or can precede it in a shared attempt. */
  get isNext(): boolean {
    const { ticket } = this;
    return ticket === undefined || (this.isAlone ? ticket.isFirst : ticket.mayShare);
  }

  /** Resolves once `isNext` has held. */
  untilNext(): Promise<void> | undefined {
    if (this.isNext) return undefined;
    return this.limit.wait((this.ticket as Ticket).until(() => this.isNext));
  }

  /** Lets its successors share its next attempt. It needs every group that its predecessors need. */
  inviteSuccessors(): void {
    const { ticket, needs } = this;
    if (ticket === undefined) return;
    for (const { offer = [] } of ticket.predecessors)
      for (const [group, isNeeded] of offer)
        needs.set(group, isNeeded || needs.get(group) === true);
    if (needs.size > 0) this.updateBatchClass();
    ticket.makeOffer(needs);
  }

  /** Whether it no longer shares attempts, so that others' failures cannot starve it. */
  get isAlone(): boolean {
    return this.lostBatches >= LOST_BATCHES_MAX;
  }

  /** Counts a batch that failed through no fault of this transaction. */
  recordLostBatch(): void {
    this.lostBatches++;
  }

  /** Makes it continue alone, because it may have caused a batch to fail. */
  stopBatching(): void {
    this.lostBatches = LOST_BATCHES_MAX;
  }

  /**
   * From now on it shares attempts only with transactions that the groups' failure affects alike.
   * A group that it does not need therefore costs it one attempt.
   */
  recordFailedShards(failed: ReadonlySet<number>, needed: readonly (number | undefined)[]): void {
    for (const group of failed) this.needs.set(group, needed.includes(group));
    this.updateBatchClass();
  }

  private updateBatchClass(): void {
    this.batchClass = [...this.needs].sort(([a], [b]) => a - b).join();
  }
}

/** One transaction in a batch. */
export class BatchMember implements Batched {
  readonly commit: Commit;
  readonly history: AttemptHistory;
  /** As `Coordinator.attempt`, within the transaction's own time limit. */
  readonly outcome: Promise<RetryCause | null>;
  isWithdrawn = false;
  /** Whether it was left out of its batch, because a predecessor was not in it. */
  isEarly = false;
  /** Whether the decision may have been sent. */
  mayCommit = false;
  settle: (failure: RetryCause | null) => void = () => undefined;
  fail: (error: unknown) => void = () => undefined;

  constructor(commit: Commit, history: AttemptHistory) {
    this.commit = commit;
    this.history = history;
    history.wasBatched = true;
    const settled = new Promise<RetryCause | null>((resolve, reject) => {
      [this.settle, this.fail] = [resolve, reject];
    });
    this.outcome = history.limit.wait(settled, () => {
      this.isWithdrawn = true;
      return this.mayCommit ? "unknown" : "not applied";
    });
  }

  get keys(): readonly PlannedKey[] {
    return this.commit.keys;
  }

  get batchMax(): number {
    return this.history.batchMax;
  }

  get hasReads(): boolean {
    return this.keys.some(({ read }) => read !== undefined);
  }
}

/**
 * Concatenates transactions key by key. Every key sees them in the same order, so committing the
 * whole is equivalent to committing one after the other. It commits as one transaction, without the
 * members that are refused.
 */
export class BatchCommit implements Commit {
  readonly members: BatchMember[] = [];
  firstGroup: number | undefined;
  private readonly plan = new Plan();
  private readonly parts = new Map<PlannedKey, Part<BatchMember>[]>();
  private readonly tickets = new Set<Ticket>();
  private readonly refusals: BatchRefusals<BatchMember>;

  /** `expected` is given for the rounds that follow a refusal. */
  constructor(expected?: Expected<BatchMember>) {
    this.refusals = new BatchRefusals(this.members, this.parts, expected);
  }

  get keys(): readonly PlannedKey[] {
    return this.plan.keys;
  }

  get isShared(): boolean {
    const { refusedBy, duplicates } = this.refusals;
    return this.members.length > 1 || refusedBy.size + duplicates.size > 0;
  }

  get hasReads(): boolean {
    return this.keys.some(({ read }) => read !== undefined);
  }

  /** The merged state of a key. */
  find(key: PlannedKey): PlannedKey | undefined {
    return this.plan.find(key);
  }

  /** Appends a transaction, or reports it as outdated if it did not read what the others leave. */
  add(member: BatchMember): void {
    if (!this.keepsCallOrder(member)) {
      member.isEarly = true;
      member.settle("regrouped");
      return;
    }
    if (!member.keys.every((key) => key.canFollow(this.find(key)))) {
      member.history.recordLostBatch();
      member.settle("outdated");
      return;
    }
    this.members.push(member);
    const refusing = this.refusals.refusedBy.get(member);
    for (const key of refusing === undefined ? member.keys : keysOfRefusal(member, refusing)) {
      const merged = this.find(key) ?? this.plan.add(key.blank());
      const parts = this.parts.get(merged) ?? [];
      this.parts.set(merged, parts);
      parts.push({ member, key, from: 0 });
      merged.read = key.read ?? merged.read;
      append(merged, parts.at(-1) as Part<BatchMember>);
    }
  }

  /** A member that would overtake a predecessor waits until that finishes or makes a new offer. */
  private keepsCallOrder({ history: { ticket } }: BatchMember): boolean {
    if (ticket === undefined) return true;
    const absent = ticket.predecessors.filter((it) => !this.tickets.has(it));
    for (const predecessor of absent) predecessor.offer = undefined;
    if (absent.length === 0) this.tickets.add(ticket);
    return absent.length === 0;
  }

  /** Drops the members whose callers have left. Those that built on them become outdated. */
  withoutWithdrawn(): BatchCommit {
    return this.members.some(({ isWithdrawn }) => isWithdrawn) ? merge(this.members) : this;
  }

  membersOf(requests: readonly (readonly PlannedKey[])[]): MemberPlan[][] | undefined {
    return this.isShared ? this.refusals.membersOf(requests) : undefined;
  }

  expectedDuplicates(): number[] | undefined {
    return this.refusals.expectedDuplicates();
  }

  correctDuplicates(found: readonly Duplicate[]): void {
    this.refusals.correctDuplicates(found);
  }

  isRefused(): boolean {
    return this.refusals.findUnanimous() !== undefined;
  }

  recordIds(placeOf?: (key: PlannedKey) => number): void {
    const places = new Map<PlannedKey, number>();
    if (placeOf === undefined) this.distribute();
    else
      for (const [merged, parts] of this.parts)
        for (const { key, from } of parts) places.set(key, placeOf(merged) + from);
    const placeOfOwn = placeOf && ((key: PlannedKey) => places.get(key) as number);
    const refused = this.refusals.find();
    for (const member of this.members)
      if (!refused.has(member) && !this.refusals.refusedBy.has(member))
        member.commit.recordIds?.(placeOfOwn);
    for (const [merged, parts] of this.parts) {
      if (!merged.isId) continue;
      merged.operations = [];
      for (const part of parts) append(merged, part);
    }
  }

  /** A caller that has stopped waiting was told that nothing is applied. */
  mayDecide(): boolean {
    if (this.members.some(({ isWithdrawn }) => isWithdrawn)) return false;
    for (const member of this.members) member.mayCommit = true;
    return true;
  }

  /** Commits the batch, prepared for the refusals that are forecast, and settles all members. */
  async run(committer: Committer, limit: TimeLimit, reservation?: Reservation): Promise<void> {
    if (!this.isShared || !reservation?.isHeld) return this.attempt(committer, limit, reservation);
    const forecast = committer.forecast.groupsFor(this.keys);
    if (forecast.size === 0) {
      const { hotKeys, members } = this;
      if (committer.forecast.isBurst(hotKeys, members.length) && !this.hasReads) {
        const [group, other] = committer.groupsOf(hotKeys);
        if (other === undefined) this.firstGroup = group;
      }
      return this.attempt(committer, limit, reservation);
    }
    const refusing = new Set([...committer.groupsOf(this.keys)].filter((it) => forecast.has(it)));
    const batch = await this.anticipate(refusing, committer, limit, reservation);
    await batch?.attempt(committer, limit, reservation);
  }

  /** Makes an attempt, and repeats it if the shards disagree about refusals. */
  private async attempt(
    committer: Committer,
    limit: TimeLimit,
    reservation: Reservation | undefined,
    attempts = 1,
    corrections = 0,
  ): Promise<void> {
    if (this.members.length === 0) return;
    let next: Reservation | AttemptFailure;
    try {
      const failure = await committer.attempt(this, limit, reservation);
      if (failure === null) this.updateForecast(committer);
      if (failure !== "outdated") return this.settle(failure);
      for (const member of this.members) member.mayCommit = false;
      if (this.endIfRefused(committer)) return;
      if (this.refusals.hasOtherDuplicates) corrections++;
      const isLast = attempts - corrections >= ATTEMPTS_MAX || corrections > DUPLICATE_ATTEMPTS_MAX;
      if (isLast || !this.isMisjudged()) return this.settle(failure);
      next = await committer.reserve(Plan.of(this.members.flatMap(({ keys }) => keys)).keys, limit);
    } catch (error) {
      return this.fail(error);
    }
    if (typeof next === "string") return this.settle(next);
    let batch: BatchCommit | undefined;
    if (corrections === DUPLICATE_ATTEMPTS_MAX)
      batch = this.cutAt(Math.max(1, this.refusals.firstSurprise()));
    else if (attempts > 1) batch = await this.rehearse(committer, limit, next);
    else batch = await this.anticipate(this.refusingGroups(committer), committer, limit, next);
    await batch?.attempt(committer, limit, next, attempts + 1, corrections);
    next.release();
  }

  /**
   * Returns the batch to commit on reserved keys if the `refusing` groups refuse some members, as
   * `rehearse` does. A single such group needs no dry run, since the others can follow its choice, and
   * neither do shards that one leader decides for.
   * The dry run would add about 20 % to the CPU time of a repeated batch when an article sells out.
   */
  private async anticipate(
    refusing: ReadonlySet<number>,
    committer: Committer,
    limit: TimeLimit,
    reservation: Reservation,
  ): Promise<BatchCommit | undefined> {
    const { refusedBy, duplicates } = this.refusals.next();
    const [group, other] = refusing;
    const hasTakenIds = [...refusedBy.values()].some(({ isId }) => isId);
    try {
      const isSimple = other === undefined && !this.hasReads && !hasTakenIds;
      const isJoint = !this.hasReads && committer.isJoint(this.keys);
      if (
        isJoint ||
        (isSimple && (group === undefined || committer.canGoFirst(this.keys, group)))
      ) {
        const batch = merge(this.members, { refusedBy: new Map(), duplicates });
        batch.firstGroup = group;
        return batch;
      }
    } catch (error) {
      return void this.fail(error);
    }
    return this.rehearse(committer, limit, reservation, true);
  }

  /** Whether the round failed only on refusals that another round can take into account. */
  private isMisjudged(): boolean {
    // Such a refusal depends on drafts that the batch may not keep.
    for (const [{ keys }, { part, merged, at }] of this.refusals.find())
      if (part.key.read?.isWrite || keys.some(({ inherited }) => inherited !== undefined))
        merged.blame(part.from + at);
    const isBlamed = this.keys.some(({ isOutdated, failures }) => isOutdated || failures);
    return !isBlamed && this.refusals.firstSurprise() >= 0;
  }

  /**
   * Repeats dry runs on reserved keys until the shards agree about the refusals. Each corrects at
   * least the first surprise. Returns the batch to commit, or `undefined` if all members are settled.
   * With `isHopeful`, it leaves the confirmation of independent refusals to the attempt.
   */
  private async rehearse(
    committer: Committer,
    limit: TimeLimit,
    reservation: Reservation,
    isHopeful = false,
  ): Promise<BatchCommit | undefined> {
    let batch = merge(this.members, this.refusals.next());
    for (let runs = 1; batch.isShared; runs++) {
      try {
        const failure = await committer.rehearse(batch, limit, reservation);
        if (failure !== null) return void batch.settle(failure);
      } catch (error) {
        return void batch.fail(error);
      }
      const { members, refusals } = batch;
      if (batch.endIfRefused(committer)) return undefined;
      if (!batch.isMisjudged()) return merge(members, refusals);
      if (isHopeful && batch.hasIndependentRefusals(committer))
        return merge(members, refusals.next());
      if (runs === DRY_RUNS_MAX) return batch.cutAt(Math.max(1, refusals.firstSurprise()));
      batch = merge(members, refusals.next());
    }
    return batch;
  }

  /** Whether no refusal can be due to a member that another shard refused. */
  private hasIndependentRefusals(committer: Committer): boolean {
    const keys = this.refusals.refusingKeys();
    return !keys.some((key) => this.isHot(key)) || committer.groupsOf(keys).size === 1;
  }

  private get hotKeys(): PlannedKey[] {
    return this.keys.filter((key) => this.isHot(key));
  }

  private isHot(key: PlannedKey): boolean {
    return (this.parts.get(key)?.length ?? 0) > 1;
  }

  private refusingGroups(committer: Committer): Set<number> {
    return committer.groupsOf(this.refusals.refusingKeys());
  }

  private updateForecast(committer: Committer): void {
    committer.forecast.record(this.hotKeys, this.members.length, this.refusingGroups(committer));
  }

  /** Settles all members if one shard has refused them all, and returns whether it has. */
  private endIfRefused(committer: Committer): boolean {
    const unanimous = this.refusals.findUnanimous();
    if (unanimous === undefined) return false;
    this.updateForecast(committer);
    this.refuse(unanimous);
    return true;
  }

  /** Returns a batch of the first members, and leaves the others to smaller batches. */
  private cutAt(end: number): BatchCommit {
    for (const member of this.members.slice(end)) {
      member.history.batchMax = Math.max(DRY_RUNS_MAX, end);
      member.settle("regrouped");
    }
    return merge(this.members.slice(0, end), this.refusals.next());
  }

  private refuse(refused: ReadonlyMap<BatchMember, Refused<BatchMember>>): void {
    for (const [member, { part, at, answer }] of refused) {
      part.key.thrownBy = at;
      member.commit.refused = refusalOn(part.key, answer, part.key.operations[at]);
      member.settle(null);
    }
  }

  /** Reports an attempt's outcome to the members. */
  settle(failure: AttemptFailure | null): void {
    if (failure === null) {
      this.distribute();
      this.refuse(this.refusals.find());
      for (const member of this.members) {
        const insertion = this.refusals.duplicates.get(member);
        if (insertion)
          member.commit.refused = {
            refusal: uniqueViolation(insertion),
            site: violatorSite(insertion),
          };
      }
    }
    if (failure === null || !this.isShared)
      for (const member of this.members) member.settle(failure);
    else if (failure === "moved" || failure === "unavailable") this.divide(failure);
    // Without reads, nothing can be outdated: recovery has aborted the attempt.
    else if (failure === "outdated") this.regroup("regrouped", !this.hasReads);
    else this.regroup(failure, failure !== "restoring");
  }

  /** An error may be due to transactions that do not commit, so it must recur alone to count. */
  fail(error: unknown): void {
    const isUnknown = error instanceof RaftKVError && error.outcome === "unknown";
    for (const key of this.isShared ? [] : (this.members[0]?.keys ?? []))
      key.thrownBy = this.find(key)?.thrownBy;
    if (isUnknown || !this.isShared) for (const member of this.members) member.fail(error);
    else {
      // Only drafts keep the home shard from naming a duplicate, so the others need not go alone.
      const isViolation = error instanceof RaftKVError && error.code === "UNIQUE_VIOLATION";
      const drafted = isViolation ? this.members.filter(({ hasReads }) => hasReads) : [];
      for (const { history } of drafted) history.stopBatching();
      this.regroup("regrouped", drafted.length > 0);
    }
  }

  /** Lets all members try again after a shard's failure, which is no transaction's fault. */
  private divide(failure: AttemptFailure): void {
    const failed = new Set(this.keys.flatMap(({ failedGroup }) => failedGroup ?? []));
    for (const member of this.members) {
      const needed = member.keys.map((key) => this.find(key)?.failedGroup);
      member.mayCommit = false;
      if (failed.size === 0) member.history.recordLostBatch();
      member.history.recordFailedShards(failed, needed);
      member.settle(failure);
    }
  }

  /** Lets all members try again. Unless the leaders named the failed ones, all continue alone. */
  private regroup(failure: RetryCause, isBlameless: boolean): void {
    const [outdated, failed] = [new Set<BatchMember>(), new Set<BatchMember>()];
    for (const [{ isOutdated, failures }, parts] of this.parts) {
      for (const { member, key, from } of parts) {
        if (isOutdated && key.read !== undefined) outdated.add(member);
        if (key.operations.some((_, at) => failures?.has(from + at))) failed.add(member);
      }
    }
    const mayBeAnyMember = !isBlameless && outdated.size + failed.size === 0;
    for (const member of this.members) {
      member.mayCommit = false;
      if (failure === "overloaded") member.history.batchMax = Math.ceil(this.members.length / 4);
      if (mayBeAnyMember || failed.has(member)) member.history.stopBatching();
      else member.history.recordLostBatch();
      member.settle(outdated.has(member) ? "outdated" : failure);
    }
  }

  private distribute(): void {
    for (const [{ results }, parts] of this.parts) {
      for (const { key, from } of parts)
        key.results = results.slice(from, from + key.operations.length);
    }
  }
}

/** The key that refused a member, and its reads, on which the refusal may depend. */
function keysOfRefusal({ keys }: BatchMember, refusing: PlannedKey): PlannedKey[] {
  const read = keys.filter((key) => key !== refusing && key.read !== undefined);
  return [refusing, ...read.map((key) => Object.assign(key.blank(), { read: key.firstRead }))];
}

function append({ operations }: PlannedKey, part: Part<BatchMember>): void {
  part.from = operations.length;
  for (const operation of part.key.operations) operations.push(operation);
}

/** Routes a node's commits: alone on idle keys, and in batches on busy ones. */
export class CommitBatches {
  private readonly committer: Committer;
  private readonly admission = new Admission();
  private readonly batcher = new KeyBatcher<BatchMember>(async (members, limit) => {
    await this.run(members, limit);
    return [];
  });

  constructor(committer: Committer) {
    this.committer = committer;
  }

  /**
   * As `Coordinator.attempt`, but the attempt may be shared, and keeps the call order. Each repetition
   * follows progress of a predecessor, and the first in that order is never early.
   */
  async attempt(commit: Commit, history: AttemptHistory): Promise<RetryCause | null> {
    const { batcher } = this;
    const { ticket } = history;
    for (;;) {
      if (!history.isNext) await history.untilNext();
      history.limit.check();
      const permit = this.admission.enter(commit.keys, history.limit);
      try {
        if (permit.granted !== undefined) await permit.granted;
        if (history.isAlone) return await this.attemptAlone(commit, history);
        const hasNeighbours = ticket !== undefined && !(ticket.isFirst && ticket.isLast);
        history.inviteSuccessors();
        if (!hasNeighbours && !batcher.isBusy(commit.keys, history.batchClass))
          return await batcher.occupy(commit.keys, history, this.attemptAlone(commit, history));
        const member = new BatchMember(commit, history);
        batcher.add(member);
        const failure = await member.outcome;
        if (!member.isEarly) return failure;
      } finally {
        permit.release();
        if (ticket !== undefined) ticket.offer = undefined;
      }
    }
  }

  private async attemptAlone(
    commit: Commit,
    history: AttemptHistory,
  ): Promise<AttemptFailure | null> {
    const { committer } = this;
    const { limit, hasFailed } = history;
    const reservation = hasFailed ? await committer.reserve(commit.keys, limit) : undefined;
    return typeof reservation === "string"
      ? reservation
      : committer.attempt(commit, limit, reservation);
  }

  private async run(members: readonly BatchMember[], limit: TimeLimit): Promise<void> {
    const { committer } = this;
    const batch = merge(members);
    if (batch.members.length === 0) return;
    let reservation: Reservation | AttemptFailure | undefined;
    try {
      // The previous batch still has its locks, on which parallel prepares would fail.
      const hasFailed = members.some(({ history }) => history.hasFailed);
      const refusing = committer.forecast.groupsFor(batch.keys);
      const rehearses = refusing.size > 0 && batch.hasReads;
      if (hasFailed || rehearses || !committer.canWaitInOrder(batch.keys, refusing))
        reservation = await committer.reserve(batch.keys, limit);
    } catch (error) {
      return batch.fail(error);
    }
    if (typeof reservation === "string") return batch.settle(reservation);
    await batch.withoutWithdrawn().run(committer, limit, reservation);
    reservation?.release();
  }
}

function merge(members: readonly BatchMember[], expected?: Expected<BatchMember>): BatchCommit {
  const batch = new BatchCommit(expected);
  for (const member of members) if (!member.isWithdrawn) batch.add(member);
  return batch;
}
