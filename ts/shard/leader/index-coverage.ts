/** Makes a shard's indexes cover its values as `upgrade` shows them (docs/internals/conversions.md). */
import { Reader } from "../../base/codec/reader.ts";
import { pause } from "../../base/flow/deadline.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { HASH_END } from "../../base/limits.ts";
import { nextHashOfPage, recordsOfPage } from "../../replica/addon/feed-layout.ts";
import { readStored } from "../module/alarms.ts";
import type { ModelUpgrade } from "../module/module.ts";
import { TermConverter, UNCONVERTIBLE } from "../module/term-converter.ts";
import type { UpgradeStamp } from "../protocol/requests.ts";
import type { HashRange } from "../protocol/status.ts";
import type { ClusterUpgrades } from "./shard-context.ts";
import { type ScannedReplica, StandbyScan } from "./standby-scan.ts";
import type { KeyRewriter, OutdatedKey } from "./write/key-rewriter.ts";

/** Bounds the time that one step spends on the event loop. */
const PAGE_BYTES = 48 * 1024;
/** Delay after a step that was interrupted. */
const RETRY_MS = 20;
/** Delay after a step that threw, as when the disk is unreadable. */
const FAILURE_RETRY_MS = 5_000;
/** How often a leader checks whether the members have come to agree. */
const AGREEMENT_POLL_MS = 100;
/** After this many checks it reads the page again, since commands may have converted its values. */
const AGREEMENT_POLLS = 10;

/** The steps of all shards take turns, so that other calls wait for one of them at a time. */
let lastTurn: Promise<void> = Promise.resolve();

/** The dependencies of `IndexCoverage`. */
export interface IndexCoverageContext extends ScannedReplica {
  readonly cluster: ClusterUpgrades;
  readonly rewriter: Pick<KeyRewriter, "rewrite">;
  range(): HashRange;
  /** Waits for the writes that have begun. Resolves to `false` if it must be called again. */
  drain(): Promise<boolean>;
  failed(error: unknown): void;
}

/** What a leader has found out about one index. */
interface Progress {
  readonly index: number;
  /** No value with a lower hash has other terms after `upgrade`. */
  below: number;
  /** Whether such a value has been found. */
  isAffected: boolean;
}

/** The findings of one page. */
interface Page {
  readonly next: number;
  /** The keys whose terms differ in one of the indexes that were asked about, and those indexes. */
  readonly keys: readonly OutdatedKey[];
  readonly affected: ReadonlySet<Progress>;
}

/**
 * A leader reads its values once and converts those whose terms differ. Everything that it writes
 * itself is converted already, so the result holds until another leader or module takes over, or a
 * range arrives. Nothing here is replicated: a new leader continues from its own `StandbyScan`.
 */
export class IndexCoverage {
  /** `null` unless the module has `upgrade` and the keyspace has indexes. */
  converter: TermConverter | null = null;
  /** Whether a value was found or written that cannot be converted. */
  hasFailures = false;
  private readonly context: IndexCoverageContext;
  private upgrade: ModelUpgrade | undefined;
  private indexes: readonly StoredIndex[] = [];
  private progress = new Map<number, Progress>();
  private isLeading = false;
  private isClosed = false;
  /** A follower's scan with the current converter. */
  private standby: StandbyScan | null = null;
  /** Incremented to end the steps in flight. */
  private generation = 0;
  /** The last generation that has announced its conversions. */
  private announced = -1;
  /** The announcement in flight, which all writes that wait for it share. */
  private announcing: Promise<void> | null = null;

  constructor(context: IndexCoverageContext) {
    this.context = context;
  }

  /** What replies about an index say of the module's `upgrade`, or `null` if it has none. */
  stamp(index: number): UpgradeStamp | null {
    if (this.upgrade === undefined) return null;
    const isAffected = this.progress.get(index)?.isAffected === true;
    return this.context.cluster.stamp(this.upgrade.id, index, isAffected);
  }

  /** The hash below which an index's entries are those of the upgraded values. */
  coveredBelow(index: number): number {
    const { upgrade } = this;
    if (upgrade === undefined) return HASH_END;
    if (this.isLeading) return this.progress.get(index)?.below ?? 0;
    return this.standby?.isComplete && this.context.cluster.seemsVerified(upgrade.id)
      ? HASH_END
      : 0;
  }

  /** Whether an index waits for values to be converted. */
  needsConversion(index: number): boolean {
    const progress = this.progress.get(index);
    return progress?.isAffected === true && progress.below < HASH_END;
  }

  /** Whether a write may have converted a value, and must not be proposed before `announce`. */
  get mustAnnounce(): boolean {
    return this.converter?.hasMetOutdated === true && this.announced !== this.generation;
  }

  /** Whether a covered index lacks a value's terms, because it could not be converted. */
  omits(index: number, stored: unknown): boolean {
    const difference = this.converter?.compare(stored) ?? null;
    return difference === UNCONVERTIBLE || difference?.indexes.includes(index) === true;
  }

  /** Adopts the module's `upgrade` and the keyspace's indexes. */
  configure(upgrade: ModelUpgrade | undefined, indexes: readonly StoredIndex[]): void {
    const isSameCode = upgrade === this.upgrade;
    const numbers = (all: readonly StoredIndex[]) => all.map(({ number }) => number).join();
    if (isSameCode && numbers(indexes) === numbers(this.indexes)) return;
    [this.upgrade, this.indexes] = [upgrade, indexes];
    const onFailure = () => {
      this.hasFailures = true;
    };
    this.converter =
      upgrade && indexes.length > 0 ? new TermConverter(upgrade, indexes, onFailure) : null;
    this.stopStandby();
    if (isSameCode) this.restart();
    else this.reset(this.isLeading);
  }

  /** Forgets a leader's findings. Call when leadership begins or ends, and when a range has arrived. */
  reset(isLeading: boolean): void {
    this.isLeading = isLeading;
    this.progress.clear();
    this.hasFailures = false;
    this.restart();
  }

  /** Ends all work. */
  close(): void {
    this.isClosed = true;
    this.reset(false);
  }

  private stopStandby(): StandbyScan | null {
    const { standby } = this;
    standby?.stop();
    this.standby = null;
    return standby;
  }

  private restart(): void {
    const generation = ++this.generation;
    const { converter, progress, context } = this;
    const standby = this.stopStandby();
    if (converter === null || this.isClosed) return;
    converter.hasMetOutdated = false;
    if (!this.isLeading) {
      // Until then, leaders are still converting or another release is writing.
      const isWanted = () => context.cluster.seemsVerified(converter.upgrade.id);
      this.standby = new StandbyScan(context, converter, isWanted);
      return;
    }
    const fresh = (index: number) => ({ index, below: 0, isAffected: false });
    this.progress = new Map(
      this.indexes.map(({ number }) => [number, progress.get(number) ?? fresh(number)]),
    );
    // The caller may be in the middle of applying an entry.
    const isCurrent = () => generation === this.generation;
    queueMicrotask(() => void this.run(converter, standby, isCurrent).catch(context.failed));
  }

  private async run(
    converter: TermConverter,
    standby: StandbyScan | null,
    isCurrent: () => boolean,
  ): Promise<void> {
    while (isCurrent() && !(await this.context.drain())) await pause(RETRY_MS, undefined, true);
    // If that fails, the scan below reads everything and reports the cause.
    const found = isCurrent() ? await standby?.finish().catch(() => null) : null;
    if (found && isCurrent()) {
      this.hasFailures ||= found.hasFailures;
      for (const progress of this.progress.values()) progress.below = found.below;
    }
    // An index that needs no conversion must not wait for those that do.
    let converting = Promise.resolve();
    const convert = () => {
      const step = (due: readonly Progress[]) => this.convertPage(converter, due, isCurrent);
      converting = converting.then(() => this.repeat(isCurrent, true, step));
    };
    convert();
    await this.repeat(isCurrent, false, async (due) => {
      const page = await this.read(converter, due, isCurrent);
      if (page === null) return pause(RETRY_MS, undefined, true);
      for (const progress of due) {
        progress.isAffected = page.affected.has(progress);
        if (!progress.isAffected) progress.below = page.next;
      }
      for (const { index } of page.affected)
        this.context.cluster.affects(converter.upgrade.id, index);
      if (page.affected.size > 0) convert();
    });
  }

  /** Runs steps on the indexes of one kind that have come least far, until none is left. */
  private async repeat(
    isCurrent: () => boolean,
    isAffected: boolean,
    step: (due: readonly Progress[]) => Promise<void>,
  ): Promise<void> {
    while (isCurrent()) {
      const open = [...this.progress.values()].filter(
        (it) => it.isAffected === isAffected && it.below < HASH_END,
      );
      if (open.length === 0) return;
      const least = Math.min(...open.map(({ below }) => below));
      await step(open.filter(({ below }) => below === least)).catch((error: unknown) => {
        if (isCurrent()) this.context.failed(error);
        return pause(FAILURE_RETRY_MS, undefined, true);
      });
    }
  }

  private async convertPage(
    converter: TermConverter,
    due: readonly Progress[],
    isCurrent: () => boolean,
  ): Promise<void> {
    const { cluster, rewriter } = this.context;
    const page = await this.read(converter, due, isCurrent);
    if (page === null) return pause(RETRY_MS, undefined, true);
    if (page.keys.length > 0) {
      // Another release might be unable to read a converted value, or convert it back.
      if (!cluster.mayConvert(converter.upgrade.id)) {
        for (const progress of due) if (!page.affected.has(progress)) progress.below = page.next;
        for (let left = AGREEMENT_POLLS; left > 0; left--) {
          await pause(AGREEMENT_POLL_MS, undefined, true);
          if (!isCurrent() || cluster.mayConvert(converter.upgrade.id)) break;
        }
        return;
      }
      if (!(await this.announce())) return pause(AGREEMENT_POLL_MS, undefined, true);
      if (!isCurrent()) return;
      const outcome = await rewriter.rewrite(page.keys);
      if (outcome === "interrupted" || !isCurrent()) return pause(RETRY_MS, undefined, true);
      this.hasFailures ||= outcome === "unstorable";
    }
    for (const progress of due) progress.below = page.next;
  }

  /**
   * Conversions are not checked against unique indexes, so no earlier search may vouch for these.
   * Resolves to whether that is recorded.
   */
  async announce(): Promise<boolean> {
    const { generation } = this;
    if (this.announced === generation) return true;
    this.announcing ??= this.context.cluster.announceConversion().then((isRecorded) => {
      this.announcing = null;
      if (isRecorded) this.announced = generation;
    });
    await this.announcing;
    return this.announced === generation;
  }

  /** Compares the values from the indexes' common hash on. `null`: it must be read again. */
  private async read(
    converter: TermConverter,
    due: readonly Progress[],
    isCurrent: () => boolean,
  ): Promise<Page | null> {
    lastTurn = lastTurn.then(() => scheduler.turnEnd());
    await lastTurn;
    if (!isCurrent()) return null;
    const { start, end } = this.context.range();
    const from = Math.max(start, (due[0] as Progress).below);
    const [keys, affected] = [[] as OutdatedKey[], new Set<Progress>()];
    if (from >= end) return { next: HASH_END, keys, affected };
    const records = await this.context.records(from, PAGE_BYTES);
    if (records === null || !isCurrent()) return null;
    for (const { key, version, stored } of recordsOfPage(records)) {
      const difference = converter.compare(readStored(new Reader(stored)).value);
      if (difference === null) continue;
      if (difference === UNCONVERTIBLE) {
        this.hasFailures = true;
        continue;
      }
      const differing = due.filter(({ index }) => difference.indexes.includes(index));
      for (const progress of differing) affected.add(progress);
      if (differing.length > 0)
        keys.push({ encoded: key, converted: difference.value, version, converter });
    }
    const next = nextHashOfPage(records);
    return { next: next >= end ? HASH_END : next, keys, affected };
  }
}
