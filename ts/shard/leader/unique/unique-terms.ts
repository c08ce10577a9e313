/** A shard leader's part in unique indexes. docs/internals/unique-indexes.md has the design. */
import { type Key, keyIdentity } from "../../../base/codec/key.ts";
import { type IndexSet, NO_INDEXES } from "../../../base/indexes/definition.ts";
import { TermReader } from "../../../base/indexes/terms.ts";
import { HASH_END } from "../../../base/limits.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import { invalidTermRefusal } from "../../module/term-checks.ts";
import type { TermConverter } from "../../module/term-converter.ts";
import type { ShardEntry } from "../../protocol/entry.ts";
import type { LookupKey } from "../../protocol/hosted-shard.ts";
import type { HashRange } from "../../protocol/status.ts";
import {
  FINDING,
  type Finding,
  type ProbeReply,
  type ProbeRequest,
  partsOf,
  type TermInsertion,
  termsWithout,
  type UniqueTerm,
  uniqueTerm,
} from "../../protocol/unique-terms.ts";
import type { CheckWindow } from "./check-window.ts";
import { Obstacles } from "./obstacles.ts";
import { type Losses, type TermReservation, TermReservations } from "./term-reservations.ts";

/** The longest that a probe waits for another write's reservation. It is then repeated. */
const RESERVATION_WAIT_MS = 250;

/** The keys that a shard's index lists under a term, expired ones included. */
export interface Holders {
  /** The hash up to which the shard has answered. */
  readonly end: number;
  readonly keys: readonly LookupKey[];
  /** Whether there may be further keys. */
  readonly isPartial: boolean;
}

/** The dependencies of `UniqueTerms`. */
export interface UniqueTermsContext {
  readonly keyspace: string;
  owns(hash: number): boolean;
  /** Reads the engine's index. `null`: it is incomplete, or the range has moved. */
  holdersOf(index: number, terms: string, range: HashRange): Promise<Holders | null>;
  /** Whether the index is known, without waiting, to list no key of the whole keyspace under the terms. */
  isUnlisted(index: number, terms: string): boolean;
  /** See `ClusterUpgrades`. */
  coversOtherReleases(index: number): Promise<boolean>;
  /** Whether waiting is futile, because of a rollout or a conversion. */
  isBlocked(keyspace: string, index: number): Promise<boolean>;
  /** See `IndexCoverage`. */
  mustAnnounce(): boolean;
  announce(): Promise<boolean>;
  /** Whether a key certainly exists: it is neither locked nor due to expire. Starts a due expiry. */
  isSettled(key: LookupKey): boolean;
  /** Proposes an empty entry. Resolves once it is applied or may have been lost. */
  barrier(): Promise<void>;
  /** Whether an intent was evaluated before this epoch, so that its terms are not reserved. */
  hasIntentBefore(epoch: number): boolean;
  /** Whether a backup is taking its cut, in which no term may move between shards. */
  isPaused(): boolean;
  /** The window that all of the keyspace's shards on this node share. */
  window(): CheckWindow;
  /** Probes all shards of the insertions' keyspaces. Never rejects. */
  probe(writer: string, insertions: readonly TermInsertion[]): Promise<Finding[]>;
}

/**
 * A write that gives a key a new term first reserves the term on its own shard, then probes all
 * shards, and is proposed only if none has a key or a reservation with that term. Of two competing
 * writes, at least one therefore sees the other. Reservations are not replicated: whatever could
 * hide one starts a new *epoch*, in which earlier checks are void and no probe is answered until
 * earlier entries are applied.
 */
export class UniqueTerms {
  /** Whether the keyspace has an enforced unique index, or may have one. */
  isAny = false;
  epoch = 0;
  /** Set if the module has `upgrade` and the keyspace has indexes of any kind. */
  converter: TermConverter | null = null;
  readonly reservations: TermReservations = new TermReservations();
  /** Replaced with each epoch. */
  obstacles: Obstacles = new Obstacles(NO_INDEXES);
  private readonly context: UniqueTermsContext;
  private indexes: IndexSet = NO_INDEXES;
  /** The version of the indexes in the shard's log when this node began to lead. */
  private loggedVersion = 0;
  private readers = new Map<number, TermReader>();
  /** The last epoch whose barrier was applied, and the barrier of this one. */
  private settledEpoch = -1;
  private barrier: Promise<void> | null = null;

  constructor(context: UniqueTermsContext) {
    this.context = context;
  }

  get keyspace(): string {
    return this.context.keyspace;
  }

  get window(): CheckWindow {
    return this.context.window();
  }

  /** The version of the indexes that this node knows. */
  get version(): number {
    return this.indexes.version;
  }

  /** Whether an earlier leader knew newer indexes. Writes wait until the local directory has them. */
  get isBehind(): boolean {
    return this.indexes.version < this.loggedVersion;
  }

  /**
   * Whether writes wait for `announce`, because one may have converted a value. If this leader died
   * after proposing it, its successor would find no sign of that.
   */
  get mustAnnounce(): boolean {
    return this.converter !== null && this.context.mustAnnounce();
  }

  /** Voids all earlier searches for duplicates. Resolves to whether it succeeded. */
  announce(): Promise<boolean> {
    return this.context.announce();
  }

  /** Starts leading a shard whose log has this version of the indexes. */
  begin(loggedVersion: number): void {
    this.loggedVersion = loggedVersion;
    this.isAny = this.readers.size > 0 || this.isBehind;
    this.beginEpoch();
  }

  /** Enforces a newer set of indexes. All batches that ran before must have been flushed. */
  setIndexes(indexes: IndexSet): void {
    const enforced = indexes.indexes.filter(({ unique, stage }) => unique && stage !== "building");
    this.indexes = indexes;
    this.readers = new Map(enforced.map((index) => [index.number, new TermReader(index)]));
    this.begin(this.loggedVersion);
  }

  /** Call when leadership or a proposal may have been lost, or the shard's range has changed. */
  beginEpoch(): void {
    this.epoch++;
    this.barrier = null;
    this.reservations.clear();
    this.obstacles = new Obstacles(this.indexes);
  }

  /** The refusal for a restored or imported value on which an index cannot be enforced, or `null`. */
  checkRestored(key: unknown, value: unknown): Refusal | null {
    for (const reader of this.readers.values()) {
      const invalid = reader.check(value);
      if (invalid !== null)
        return invalidTermRefusal(this.keyspace, reader.index.name, key, invalid);
    }
    this.obstacles.admit(value);
    return null;
  }

  /** A value's terms in the enforced indexes. */
  termsOf(value: unknown): UniqueTerm[] {
    const found: UniqueTerm[] = [];
    for (const [number, reader] of this.readers)
      for (const terms of reader.uniqueEntriesOf(value)) found.push(uniqueTerm(number, terms));
    return found;
  }

  /** The terms that a key has already, in the application's view. A write that keeps them adds none. */
  heldTermsOf(stored: unknown): UniqueTerm[] {
    return this.termsOf(this.converter === null ? stored : this.converter.upgraded(stored));
  }

  /** The new terms of a key that had those in `before`. Those of a dropped index are omitted. */
  insertionsOf(
    { key, hash }: Pick<ShardEntry, "key" | "hash">,
    before: readonly UniqueTerm[],
    after: readonly UniqueTerm[],
  ): TermInsertion[] {
    const insertions: TermInsertion[] = [];
    const { keyspace } = this.context;
    for (const term of termsWithout(after, before)) {
      const index = this.readers.get(partsOf(term)[0])?.index;
      if (index !== undefined)
        insertions.push({ keyspace, index: index.name, term, key: key as Key, hash });
    }
    return insertions;
  }

  /** Reserves a write's new terms on this shard. Release them once the write has an outcome. */
  reserve(writer: string, insertions: readonly TermInsertion[], losses: Losses): TermReservation {
    return this.reservations.add(writer, this.context.isPaused() ? [] : insertions, losses);
  }

  /**
   * Whether terms are free without a probe, because this shard is the keyspace's only one. Leadership
   * needs no confirmation, since a deposed leader cannot commit the write. Reserve them at once.
   */
  areFreeHere(insertions: Iterable<TermInsertion>): boolean {
    const { epoch, context } = this;
    if (this.settledEpoch !== epoch || this.isBehind || this.converter !== null) return false;
    if (!context.owns(0) || !context.owns(HASH_END - 1)) return false;
    if (context.isPaused() || context.hasIntentBefore(epoch)) return false;
    for (const { term } of insertions)
      if (this.reservations.on(term) !== undefined || !context.isUnlisted(...partsOf(term)))
        return false;
    return true;
  }

  /** Asks all shards about terms that have been reserved. The result has one finding for each. */
  async probe(writer: string, insertions: readonly TermInsertion[]): Promise<Finding[]> {
    // The caller may be flushing, and this shard's own answer may flush again.
    await Promise.resolve();
    return this.context.probe(writer, insertions);
  }

  /** The insertions that a probe could not check because of a rollout. */
  async blockedAmong(
    insertions: readonly TermInsertion[],
    findings: readonly Finding[],
  ): Promise<TermInsertion[]> {
    const unchecked = insertions.filter((_, at) => findings[at] === FINDING.unreachable);
    const byIndex = Map.groupBy(unchecked, ({ keyspace, index }) => `${index} ${keyspace}`);
    const blocked = [...byIndex.values()].map(async (all) => {
      const { keyspace, term } = all[0] as TermInsertion;
      return (await this.context.isBlocked(keyspace, partsOf(term)[0])) ? all : [];
    });
    return (await Promise.all(blocked)).flat();
  }

  /** Serves a probe, once leadership has been confirmed. `null`: it must be sent again. */
  async answer(request: ProbeRequest): Promise<ProbeReply | null> {
    const { epoch, context } = this;
    if (this.isBehind || !context.owns(request.start)) return null;
    if (this.settledEpoch !== epoch) await this.settle();
    if (this.epoch !== epoch) return null;
    const isInDoubt = context.hasIntentBefore(epoch);
    let { end } = request;
    const find = async (insertion: TermInsertion): Promise<Finding> => {
      const [index, terms] = partsOf(insertion.term);
      if (this.isDropped(index)) return FINDING.free;
      // The writer's shard answers for leaders that cannot tell what its `upgrade` makes of their values.
      const isOwn = this.converter !== null && context.owns(insertion.hash);
      if (isOwn && !(await context.coversOtherReleases(index))) return FINDING.unreachable;
      // Reservations come first, because a write is in the index by the time of their release.
      const reserved = await this.findReservation(request, insertion);
      const holders = await context.holdersOf(index, terms, request);
      if (holders === null) return FINDING.unreachable;
      end = Math.min(end, holders.end);
      const held = this.findHolder(request.writer, insertion, holders);
      return Math.max(reserved, held, isInDoubt ? FINDING.contended : FINDING.free) as Finding;
    };
    const findings = await Promise.all(request.gains.map(find));
    return this.epoch === epoch ? { type: "probed", end, findings } : null;
  }

  private async settle(): Promise<void> {
    const { epoch } = this;
    this.barrier ??= this.context.barrier();
    await this.barrier;
    if (this.epoch === epoch) this.settledEpoch = epoch;
  }

  private isDropped(index: number): boolean {
    const { version, indexes } = this.indexes;
    return index <= version && !indexes.some(({ number }) => number === index);
  }

  /**
   * Waits only for a write of lower priority, so probes cannot deadlock. One that reserves the term
   * later will find this writer's reservation.
   */
  private async findReservation(
    { writer, start, end }: ProbeRequest,
    insertion: TermInsertion,
  ): Promise<Finding> {
    const { term, key, hash } = insertion;
    const reservation = this.reservations.on(term);
    if (reservation?.writer === writer)
      return reservation.isOrdered || reservation.keys.get(term) === keyIdentity(key)
        ? FINDING.free
        : FINDING.taken;
    if (reservation !== undefined && reservation.writer < writer)
      await reservation.released(RESERVATION_WAIT_MS);
    // The writer's own reservation must be on the shard of its key.
    const isUnreserved = hash >= start && hash < end && this.context.owns(hash);
    return isUnreserved || reservation?.keys.has(term) ? FINDING.contended : FINDING.free;
  }

  private findHolder(
    writer: string,
    insertion: TermInsertion,
    { keys, isPartial }: Holders,
  ): Finding {
    let finding: Finding = isPartial ? FINDING.contended : FINDING.free;
    for (const holder of keys) {
      const losses = this.reservations.lossesOf(writer, holder.key);
      if (holder.identity === keyIdentity(insertion.key) || losses?.includes(insertion.term))
        continue;
      if (losses !== undefined || this.context.isSettled(holder)) return FINDING.taken;
      finding = FINDING.contended;
    }
    return finding;
  }
}
