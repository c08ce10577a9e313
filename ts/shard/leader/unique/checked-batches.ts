/** Holds back the batches that give a key a new unique term, until all shards have been asked. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { Backoff } from "../../../base/flow/backoff.ts";
import { Deadline, ENDED, pause, within } from "../../../base/flow/deadline.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import {
  FINDING,
  type Finding,
  type Gain,
  type UniqueTerm,
  uniqueUnchecked,
  uniqueViolation,
} from "../../protocol/unique-terms.ts";
import { type Losses, type Marks, NO_LOSSES } from "./term-marks.ts";
import type { UniqueTerms } from "./unique-terms.ts";

/** How long a command's check is repeated. It outlasts an election, but not the default timeout. */
const CHECK_MS_MAX = 4_000;
/** The same for a bulk step, which blocks its shard meanwhile. */
const BULK_CHECK_MS_MAX = 1_000;
const BACKOFF = new Backoff(2, 200);

/** The outcome of a check. */
export type Verdict =
  /** The batches may be proposed at once, except those of the keys that violate an index. */
  | { readonly type: "checked"; readonly violations: ReadonlyMap<CachedKey, Refusal> }
  | { readonly type: "timedOut"; readonly refusal: Refusal }
  /** A new epoch has begun, so the batches must run again. */
  | { readonly type: "void" };

/** The dependencies of `CheckedBatches`. */
export interface CheckedBatchesContext {
  readonly unique: UniqueTerms;
  /** Distinguishes this leader's writers from those of all others. */
  readonly name: string;
  /** Runs work outside an engine event, and proposes its batches. */
  resume(work: () => void): void;
}

/** A gain, and the key whose batch has it. */
type KeyGain = readonly [key: CachedKey, gain: Gain];

/** A batch is checked after it has run, because running it again might give it other terms. */
export class CheckedBatches {
  /** The keys whose checks are in flight. */
  readonly checking: Set<CachedKey> = new Set();
  private readonly context: CheckedBatchesContext;
  /** The gains of the batches that have not been flushed. */
  private readonly gains = new Map<CachedKey, Gain[]>();
  private losses = new Map<KeyIdentity, readonly UniqueTerm[]>();
  /** The marks of the checked batches. A bulk step's are stored under its first key. */
  private readonly marks = new Map<CachedKey, Marks>();
  private writers = 0;
  /** Incremented to abandon the checks in flight. */
  private generation = 0;

  constructor(context: CheckedBatchesContext) {
    this.context = context;
  }

  /** Whether the keyspace has a unique index. */
  get isEnforcing(): boolean {
    return this.context.unique.isAny;
  }

  /** Whether any unflushed batch needs a check. */
  get hasGains(): boolean {
    return this.gains.size > 0;
  }

  needsCheck(key: CachedKey): boolean {
    return this.gains.size > 0 && this.gains.has(key);
  }

  /** A value's terms, or `null` without unique indexes. Read them before a command changes it. */
  termsOf(value: unknown): UniqueTerm[] | null {
    const { unique } = this.context;
    return unique.isAny ? unique.termsOf(value) : null;
  }

  /** Records that a key with the terms `before` has got a new value. */
  changed(key: CachedKey, before: readonly UniqueTerm[], value: unknown): void {
    const { unique } = this.context;
    const gains = unique.gainsOf(key, before, unique.termsOf(value));
    if (gains.length > 0 || unique.isBehind)
      this.gains.set(key, [...(this.gains.get(key) ?? []), ...gains]);
  }

  /** Like `changed`, in a step that takes effect as a whole, so that its keys may trade terms. */
  replaced(key: CachedKey, before: readonly UniqueTerm[], value: unknown): void {
    const after = this.context.unique.termsOf(value);
    const lost = before.filter((term) => !after.includes(term));
    this.losses.set(keyIdentity(key.key as Key), lost);
    this.changed(key, before, value);
  }

  /** Checks a key's batch, which stays sealed until `then` runs. */
  check(key: CachedKey, then: (verdict: Verdict) => void): void {
    this.start([key], NO_LOSSES, CHECK_MS_MAX, then);
  }

  /** Like `check`, for a bulk step. Returns `false` if it needs no check. */
  checkBulk(keys: readonly CachedKey[], then: (verdict: Verdict) => void): boolean {
    const { losses, hasGains } = this;
    if (losses.size > 0) this.losses = new Map();
    if (hasGains) this.start(keys, losses, BULK_CHECK_MS_MAX, then);
    return hasGains;
  }

  /** Releases the marks of a batch that has been applied, refused or discarded. */
  ended(key: CachedKey): void {
    if (this.marks.size === 0) return;
    this.marks.get(key)?.release();
    this.marks.delete(key);
  }

  /** Drops all state. A new epoch must follow. */
  clear(): void {
    this.generation++;
    this.checking.clear();
    this.gains.clear();
    this.losses = new Map();
    this.marks.clear();
  }

  private start(
    keys: readonly CachedKey[],
    losses: Losses,
    timeoutMs: number,
    then: (verdict: Verdict) => void,
  ): void {
    const { generation, context } = this;
    const { epoch } = context.unique;
    const gains: KeyGain[] = [];
    for (const key of keys) {
      for (const gain of this.gains.get(key) ?? []) gains.push([key, gain]);
      this.gains.delete(key);
      this.checking.add(key);
      key.state = "sealed";
    }
    void this.decide(keys[0] as CachedKey, gains, losses, timeoutMs).then((verdict) => {
      if (generation !== this.generation) return;
      context.resume(() => {
        for (const key of keys) this.checking.delete(key);
        then(epoch === context.unique.epoch ? verdict : { type: "void" });
      });
    });
  }

  /**
   * Among rivals, the one of the highest rank waits for the others, and they release their marks.
   * One of them therefore commits, and the next round of the others finds the term taken.
   */
  private async decide(
    first: CachedKey,
    gains: readonly KeyGain[],
    losses: Losses,
    timeoutMs: number,
  ): Promise<Verdict> {
    const { unique, name } = this.context;
    const { epoch } = unique;
    const own = gains.map(([, gain]) => gain);
    const deadline = new Deadline(timeoutMs);
    for (let retries = 0; epoch === unique.epoch; retries++) {
      // A late probe of an earlier round must not pass for this round's.
      const writer = `${name}/${++this.writers}`;
      this.marks.set(first, unique.mark(writer, own, losses));
      const findings = unique.isBehind
        ? ENDED
        : await within(unique.probe(writer, own), timeoutMs, undefined);
      if (epoch !== unique.epoch) break;
      const violations = findings === ENDED ? null : violationsOf(gains, findings);
      if (violations !== null) return { type: "checked", violations };
      this.ended(first);
      if (deadline.isOver()) return { type: "timedOut", refusal: uniqueUnchecked(own[0]) };
      await pause(BACKOFF.delayMs(retries));
    }
    return { type: "void" };
  }
}

/** The keys with a taken term, or `null` unless the terms of all other keys are free. */
function violationsOf(
  gains: readonly KeyGain[],
  findings: readonly Finding[],
): Map<CachedKey, Refusal> | null {
  const violations = new Map<CachedKey, Refusal>();
  for (const [at, [key, gain]] of gains.entries())
    if (findings[at] === FINDING.taken) violations.set(key, uniqueViolation(gain));
  const isDecided = gains.every(
    ([key], at) => findings[at] === FINDING.free || violations.has(key),
  );
  return isDecided ? violations : null;
}
