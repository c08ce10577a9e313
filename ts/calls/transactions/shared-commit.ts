/** Commits several transactions of one node in a single attempt. */
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { Ticket } from "./call-order.ts";
import { type Batched, KeyBatcher } from "./key-batcher.ts";
import type { AttemptFailure } from "./metrics.ts";
import { type Commit, Plan, type PlannedKey } from "./plan.ts";
import type { Reservation } from "./reservation.ts";
import type { TimeLimit } from "./time-limit.ts";

/** Shared attempts that a transaction loses through no fault of its own before it goes alone. */
const SETBACKS_MAX = 3;

/** The part of the coordinator that runs attempts. */
export interface Committer {
  attempt(commit: Commit, limit: TimeLimit, turn?: Reservation): Promise<AttemptFailure | null>;
  reserve(keys: readonly PlannedKey[], limit: TimeLimit): Promise<Reservation | AttemptFailure>;
  canWaitInOrder(keys: readonly PlannedKey[]): boolean;
}

/** A transaction's record of failed attempts, which decides how it makes the next. */
export class Contender {
  readonly limit: TimeLimit;
  /** Its place in the call order, if it is an `atomic` operation. */
  readonly ticket: Ticket | undefined;
  /** Whether it reserves its keys first. */
  hasFailed = false;
  /** Whether it has met other transactions of its node on a key. */
  hasShared = false;
  /** Shrinks when a shard finds a batch too much work. */
  batchMax: number = TRANSACTION_KEYS_MAX;
  /** Names the groups that have failed its shared attempts, and which of them it needs. */
  cohort = "";
  private readonly needs = new Map<number, boolean>();
  private setbacks = 0;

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
    if (needs.size > 0) this.nameCohort();
    ticket.makeOffer(needs);
  }

  /** Whether it no longer shares attempts, so that others' failures cannot starve it. */
  get isAlone(): boolean {
    return this.setbacks >= SETBACKS_MAX;
  }

  /** Counts a lost shared attempt. A suspect may have caused that. */
  setBack(isSuspect = false): void {
    this.setbacks += isSuspect ? SETBACKS_MAX : 1;
  }

  /**
   * From now on it shares attempts only with transactions that the groups' failure affects alike.
   * A group that it does not need therefore costs it one attempt.
   */
  joinCohort(failed: ReadonlySet<number>, needed: readonly (number | undefined)[]): void {
    for (const group of failed) this.needs.set(group, needed.includes(group));
    this.nameCohort();
  }

  private nameCohort(): void {
    this.cohort = [...this.needs].sort(([a], [b]) => a - b).join();
  }
}

/** One transaction's part in a shared attempt. */
export class Share implements Batched {
  readonly commit: Commit;
  readonly contender: Contender;
  /** As `Coordinator.attempt`, within the transaction's own time limit. */
  readonly outcome: Promise<AttemptFailure | null>;
  isWithdrawn = false;
  /** Whether it was left out of its batch, because a predecessor was not in it. */
  isEarly = false;
  /** Whether the decision may have been sent. */
  mayCommit = false;
  settle: (failure: AttemptFailure | null) => void = () => undefined;
  fail: (error: unknown) => void = () => undefined;

  constructor(commit: Commit, contender: Contender) {
    this.commit = commit;
    this.contender = contender;
    contender.hasShared = true;
    const settled = new Promise<AttemptFailure | null>((resolve, reject) => {
      [this.settle, this.fail] = [resolve, reject];
    });
    this.outcome = contender.limit.wait(settled, () => {
      this.isWithdrawn = true;
      return this.mayCommit ? "unknown" : "not applied";
    });
  }

  get keys(): readonly PlannedKey[] {
    return this.commit.keys;
  }

  get batchMax(): number {
    return this.contender.batchMax;
  }
}

/** A share's key, and where its operations start among those of the merged key. */
interface Part {
  readonly share: Share;
  readonly key: PlannedKey;
  from: number;
}

/**
 * Concatenates transactions key by key. Every key sees them in the same order, so committing the
 * whole is equivalent to committing one after the other. To the shards it is one transaction.
 */
export class SharedCommit implements Commit {
  readonly shares: Share[] = [];
  private readonly plan = new Plan();
  private readonly parts = new Map<PlannedKey, Part[]>();
  private readonly tickets = new Set<Ticket>();

  get keys(): readonly PlannedKey[] {
    return this.plan.keys;
  }

  get isShared(): boolean {
    return this.shares.length > 1;
  }

  /** The merged state of a key. */
  find(key: PlannedKey): PlannedKey | undefined {
    return this.plan.find(key);
  }

  /** Appends a transaction, or reports it as outdated if it did not read what the others leave. */
  add(share: Share): void {
    if (!this.keepsCallOrder(share)) {
      share.isEarly = true;
      share.settle("locked");
      return;
    }
    if (!share.keys.every((key) => key.canFollow(this.find(key)))) {
      share.contender.setBack();
      share.settle("outdated");
      return;
    }
    this.shares.push(share);
    for (const key of share.keys) {
      const merged = this.find(key) ?? this.plan.add(key.blank());
      const parts = this.parts.get(merged) ?? [];
      this.parts.set(merged, parts);
      parts.push({ share, key, from: 0 });
      merged.read = key.read ?? merged.read;
      append(merged, parts.at(-1) as Part);
    }
  }

  /** A share that would overtake a predecessor waits until that finishes or makes a new offer. */
  private keepsCallOrder({ contender: { ticket } }: Share): boolean {
    if (ticket === undefined) return true;
    const absent = ticket.predecessors.filter((it) => !this.tickets.has(it));
    for (const predecessor of absent) predecessor.offer = undefined;
    if (absent.length === 0) this.tickets.add(ticket);
    return absent.length === 0;
  }

  /** Drops the shares whose callers have left. Those that built on them become outdated. */
  withoutWithdrawn(): SharedCommit {
    return this.shares.some(({ isWithdrawn }) => isWithdrawn) ? merge(this.shares) : this;
  }

  recordIds(): void {
    this.distribute();
    for (const { commit } of this.shares) commit.recordIds?.();
    for (const [merged, parts] of this.parts) {
      if (!merged.isId) continue;
      merged.operations = [];
      for (const part of parts) append(merged, part);
    }
  }

  /** A caller that has stopped waiting was told that nothing is applied. */
  mayDecide(): boolean {
    if (this.shares.some(({ isWithdrawn }) => isWithdrawn)) return false;
    for (const share of this.shares) share.mayCommit = true;
    return true;
  }

  /** Makes one attempt and settles all shares. */
  async run(committer: Committer, limit: TimeLimit, turn?: Reservation): Promise<void> {
    if (this.shares.length === 0) return;
    try {
      this.settle(await committer.attempt(this, limit, turn));
    } catch (error) {
      this.fail(error);
    }
  }

  /** Reports an attempt's outcome to the shares. */
  settle(failure: AttemptFailure | null): void {
    if (failure === null) this.distribute();
    if (failure === null || !this.isShared) for (const share of this.shares) share.settle(failure);
    else if (failure === "moved" || failure === "unavailable") this.divide(failure);
    // Without reads, nothing can be outdated: recovery has aborted the attempt.
    else if (failure === "outdated")
      this.regroup("locked", !this.keys.some(({ read }) => read !== undefined));
    else this.regroup(failure, true);
  }

  /** An error may be due to transactions that do not commit, so it must recur alone to count. */
  fail(error: unknown): void {
    const isUnknown = error instanceof RaftKVError && error.outcome === "unknown";
    for (const key of this.isShared ? [] : (this.shares[0]?.keys ?? []))
      key.thrownBy = this.find(key)?.thrownBy;
    if (isUnknown || !this.isShared) for (const share of this.shares) share.fail(error);
    else this.regroup("locked", false);
  }

  /** Lets all shares try again after a shard's failure, which is no transaction's fault. */
  private divide(failure: AttemptFailure): void {
    const failed = new Set(this.keys.flatMap(({ failedGroup }) => failedGroup ?? []));
    for (const share of this.shares) {
      const needed = share.keys.map((key) => this.find(key)?.failedGroup);
      share.mayCommit = false;
      if (failed.size === 0) share.contender.setBack();
      share.contender.joinCohort(failed, needed);
      share.settle(failure);
    }
  }

  /** Lets all shares try again. Unless the leaders named the culprits, all of them are suspects. */
  private regroup(failure: AttemptFailure, isBlameless: boolean): void {
    const [outdated, failed] = [new Set<Share>(), new Set<Share>()];
    for (const [{ isOutdated, failures }, parts] of this.parts) {
      for (const { share, key, from } of parts) {
        if (isOutdated && key.read !== undefined) outdated.add(share);
        if (key.operations.some((_, at) => failures?.has(from + at))) failed.add(share);
      }
    }
    const areAllSuspects = !isBlameless && outdated.size + failed.size === 0;
    for (const share of this.shares) {
      share.mayCommit = false;
      if (failure === "overloaded") share.contender.batchMax = Math.ceil(this.shares.length / 4);
      share.contender.setBack(areAllSuspects || failed.has(share));
      share.settle(outdated.has(share) ? "outdated" : failure);
    }
  }

  private distribute(): void {
    for (const [{ results }, parts] of this.parts) {
      for (const { key, from } of parts)
        key.results = results.slice(from, from + key.operations.length);
    }
  }
}

function append({ operations }: PlannedKey, part: Part): void {
  part.from = operations.length;
  for (const operation of part.key.operations) operations.push(operation);
}

/** Routes a node's commits: alone on idle keys, and in batches on busy ones. */
export class CommitBatches {
  private readonly committer: Committer;
  private readonly batcher = new KeyBatcher<Share>(async (shares, limit) => {
    await this.run(shares, limit);
    return [];
  });

  constructor(committer: Committer) {
    this.committer = committer;
  }

  /**
   * As `Coordinator.attempt`, but the attempt may be shared, and keeps the call order. Each repetition
   * follows progress of a predecessor, and the first in that order is never early.
   */
  async attempt(commit: Commit, contender: Contender): Promise<AttemptFailure | null> {
    const { batcher } = this;
    const { ticket } = contender;
    for (;;) {
      if (!contender.isNext) await contender.untilNext();
      contender.limit.check();
      if (contender.isAlone) return this.attemptAlone(commit, contender);
      const hasNeighbours = ticket !== undefined && !(ticket.isFirst && ticket.isLast);
      try {
        contender.inviteSuccessors();
        if (!hasNeighbours && !batcher.isBusy(commit.keys, contender.cohort))
          return await batcher.occupy(commit.keys, contender, this.attemptAlone(commit, contender));
        const share = new Share(commit, contender);
        batcher.add(share);
        const failure = await share.outcome;
        if (!share.isEarly) return failure;
      } finally {
        if (ticket !== undefined) ticket.offer = undefined;
      }
    }
  }

  private async attemptAlone(commit: Commit, contender: Contender): Promise<AttemptFailure | null> {
    const { committer } = this;
    const { limit, hasFailed } = contender;
    const turn = hasFailed ? await committer.reserve(commit.keys, limit) : undefined;
    return typeof turn === "string" ? turn : committer.attempt(commit, limit, turn);
  }

  private async run(shares: readonly Share[], limit: TimeLimit): Promise<void> {
    const { committer } = this;
    const shared = merge(shares);
    if (shared.shares.length === 0) return;
    let turn: Reservation | AttemptFailure | undefined;
    try {
      // The previous batch still has its locks, on which parallel prepares would fail.
      const hasFailed = shares.some(({ contender }) => contender.hasFailed);
      if (hasFailed || !committer.canWaitInOrder(shared.keys))
        turn = await committer.reserve(shared.keys, limit);
    } catch (error) {
      return shared.fail(error);
    }
    if (typeof turn === "string") return shared.settle(turn);
    await shared.withoutWithdrawn().run(committer, limit, turn);
    turn?.release();
  }
}

function merge(shares: readonly Share[]): SharedCommit {
  const shared = new SharedCommit();
  for (const share of shares) if (!share.isWithdrawn) shared.add(share);
  return shared;
}
