/** Holds back the batches that give a key a new unique term, until all shards have been asked. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { Backoff } from "../../../base/flow/backoff.ts";
import { Deadline, ENDED, pause, within } from "../../../base/flow/deadline.ts";
import type { Refusal } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";
import { stale } from "../../format/entry.ts";
import type { TermConverter } from "../../module/term-converter.ts";
import { keyLocked } from "../../protocol/refusals.ts";
import {
  FINDING,
  type Finding,
  type TermInsertion,
  termsWithout,
  type UniqueTerm,
  uniqueBlocked,
  uniqueUnchecked,
  uniqueViolation,
} from "../../protocol/unique-terms.ts";
import { CHECK_MS_MAX, type CheckWindow } from "./check-window.ts";
import { type Losses, NO_LOSSES, type TermReservation } from "./term-reservations.ts";
import type { UniqueTerms } from "./unique-terms.ts";

/** How long a bulk step's check is repeated. The step blocks its shard meanwhile. */
const BULK_CHECK_MS_MAX = 1_000;
/** The same while a term is contended, since the step may be blocking the work that would free it. */
const BULK_CONTENTION_MS_MAX = 100;
/**
 * Added to the wait for a round's replies for each term, since repeating a large probe cannot make
 * it faster. The channel gives up on an unresponsive node by itself.
 */
const INSERTION_MS = 10;
/** How often a check gets its time again because shards that failed it have answered other checks. */
const RENEWALS_MAX = 3;
/** The insertions at which a batch takes no more commands. */
const BATCH_INSERTIONS_MAX = 256;
const BACKOFF = new Backoff(2, 200);

/** The terms on which a check has failed. */
export type TermRefusals = ReadonlyMap<UniqueTerm, Refusal>;

/** Takes a refused change out of a bulk step, which is then proposed. */
export type OnViolation = (key: CachedKey, refusal: Refusal) => void;

/** The outcome of a check. */
export type Verdict =
  /** The batches may be proposed at once, except those of the keys that violate an index. */
  | {
      readonly type: "checked";
      readonly violations: ReadonlyMap<CachedKey, Refusal>;
      readonly refusals: TermRefusals;
    }
  | { readonly type: "timedOut"; readonly refusal: Refusal; readonly refusals: TermRefusals }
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

/** An insertion, and the key whose batch has it. */
type KeyInsertion = readonly [key: CachedKey, insertion: TermInsertion];

/** A batch is checked after it has run, because running it again might give it other terms. */
export class CheckedBatches {
  /** The keys whose checks are in flight. */
  readonly checking: Set<CachedKey> = new Set();
  private readonly context: CheckedBatchesContext;
  /** The insertions of the batches that have not been flushed. */
  private readonly insertions = new Map<CachedKey, Map<UniqueTerm, TermInsertion>>();
  /** The commands that run again after a failed check, with its findings. */
  private readonly blamed = new WeakMap<Call, TermRefusals>();
  private losses = new Map<KeyIdentity, readonly UniqueTerm[]>();
  /** The reservations of the checked batches. A bulk step's are stored under its first key. */
  private readonly reservations = new Map<CachedKey, TermReservation>();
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
  get hasInsertions(): boolean {
    return this.insertions.size > 0;
  }

  needsCheck(key: CachedKey): boolean {
    return this.insertions.size > 0 && this.insertions.has(key);
  }

  /** A value's terms, or `null` without unique indexes. Read them before a command changes it. */
  termsOf(value: unknown): UniqueTerm[] | null {
    const { unique } = this.context;
    return unique.isAny ? unique.heldTermsOf(value) : null;
  }

  /** See `UniqueTerms.converter`. */
  get converter(): TermConverter | null {
    return this.context.unique.converter;
  }

  /** See `UniqueTerms.checkRestored`. */
  checkRestored(key: unknown, value: unknown): Refusal | null {
    return this.context.unique.checkRestored(key, value);
  }

  /** Whether a batch has so many insertions that its probes should not grow further. */
  isFull(key: CachedKey): boolean {
    return (
      this.insertions.size > 0 && (this.insertions.get(key)?.size ?? 0) >= BATCH_INSERTIONS_MAX
    );
  }

  /**
   * Records that a key with the terms `before` has got a new value. Returns a refusal instead if an
   * earlier check of this command has failed on one of the new terms.
   */
  changed(
    key: CachedKey,
    before: readonly UniqueTerm[],
    value: unknown,
    call?: Call,
  ): Refusal | null {
    const { unique } = this.context;
    const insertions = unique.insertionsOf(key, before, unique.termsOf(value));
    if (insertions.length === 0 && !unique.isBehind && !unique.mustAnnounce) return null;
    const refusals = call && this.blamed.get(call);
    const refused = insertions.find(({ term }) => refusals?.has(term));
    if (refused !== undefined) return refusals?.get(refused.term) as Refusal;
    const known = this.insertions.get(key) ?? new Map<UniqueTerm, TermInsertion>();
    for (const insertion of insertions) known.set(insertion.term, insertion);
    this.insertions.set(key, known);
    return null;
  }

  /** Like `changed`, in a step that takes effect as a whole, so that its keys may swap terms. */
  replaced(key: CachedKey, before: readonly UniqueTerm[], value: unknown): void {
    const after = this.context.unique.termsOf(value);
    const lost = termsWithout(before, after);
    this.losses.set(keyIdentity(key.key as Key), lost);
    this.changed(key, before, value);
  }

  /**
   * Prepares to run a failed batch again, so that exactly the commands with these terms are refused.
   * Returns `false` for a single command, or if that has not helped before, as with random terms.
   * Later commands may have joined a batch that ran again, so only the last one tells.
   */
  blame({ batch }: CachedKey, refusals: TermRefusals): boolean {
    if (batch.length < 2 || refusals.size === 0 || this.blamed.has(batch.at(-1) as Call))
      return false;
    // Each command keeps its earlier findings, and those with the same ones share the union.
    const unions = new Map<TermRefusals, TermRefusals>([[refusals, refusals]]);
    for (const call of batch) {
      const earlier = this.blamed.get(call) ?? refusals;
      const union = unions.getOrInsertComputed(earlier, () => new Map([...earlier, ...refusals]));
      this.blamed.set(call, union);
    }
    return true;
  }

  /** Reserves the terms of a batch if they need no probe. It must then be proposed at once. */
  passesAtOnce(key: CachedKey): boolean {
    const { unique, name } = this.context;
    const insertions = [...(this.insertions.get(key)?.values() ?? [])];
    if (!unique.areFreeHere(insertions)) return false;
    this.insertions.delete(key);
    this.reservations.set(key, unique.reserve(`${name}/${++this.writers}`, insertions, NO_LOSSES));
    return true;
  }

  /** Checks a key's batch, which stays sealed until `then` runs. */
  check(key: CachedKey, then: (verdict: Verdict) => void): void {
    this.start([key], NO_LOSSES, this.context.unique.window, then);
  }

  /** Like `check`, for a bulk step. Returns `false` if it needs no check. */
  checkBulk(keys: readonly CachedKey[], then: (verdict: Verdict) => void): boolean {
    const { losses, hasInsertions } = this;
    if (losses.size > 0) this.losses = new Map();
    if (hasInsertions) this.start(keys, losses, null, then);
    return hasInsertions;
  }

  /** Releases the reservation of a batch that has been applied, refused or discarded. */
  ended(key: CachedKey): void {
    if (this.reservations.size === 0) return;
    this.reservations.get(key)?.release();
    this.reservations.delete(key);
  }

  /** Drops all state. A new epoch must follow. */
  clear(): void {
    this.generation++;
    this.checking.clear();
    this.insertions.clear();
    this.losses = new Map();
    this.reservations.clear();
  }

  /** A bulk step has no `window`: its shard runs nothing else, so it must not queue. */
  private start(
    keys: readonly CachedKey[],
    losses: Losses,
    window: CheckWindow | null,
    then: (verdict: Verdict) => void,
  ): void {
    const { generation, context } = this;
    const { epoch } = context.unique;
    const insertions: KeyInsertion[] = [];
    for (const key of keys) {
      for (const insertion of this.insertions.get(key)?.values() ?? [])
        insertions.push([key, insertion]);
      this.insertions.delete(key);
      this.checking.add(key);
      key.state = "sealed";
    }
    void this.decide(keys[0] as CachedKey, insertions, losses, window).then((verdict) => {
      if (generation !== this.generation) return;
      context.resume(() => {
        for (const key of keys) this.checking.delete(key);
        then(epoch === context.unique.epoch ? verdict : { type: "void" });
      });
    });
  }

  /**
   * Among competing writes, the one of the highest priority waits for the others, which release
   * their reservations. One therefore commits, and the others then find the term taken.
   */
  private async decide(
    first: CachedKey,
    insertions: readonly KeyInsertion[],
    losses: Losses,
    window: CheckWindow | null,
  ): Promise<Verdict> {
    const { unique } = this.context;
    const { epoch } = unique;
    const timeoutMs = window === null ? BULK_CHECK_MS_MAX : CHECK_MS_MAX;
    const deadline = new Deadline(timeoutMs);
    const contention = window === null ? new Deadline(BULK_CONTENTION_MS_MAX) : deadline;
    let renewals = 0;
    for (let retries = 0; epoch === unique.epoch; retries++) {
      const entering = window?.enter(first.first?.sender) ?? true;
      if (entering !== true) {
        if (!(await entering)) return timedOut(insertions);
        deadline.skip();
      }
      const outcome =
        epoch === unique.epoch
          ? await this.round(first, insertions, losses, timeoutMs, window === null)
          : "unanswered";
      window?.leave(typeof outcome === "object");
      if (epoch !== unique.epoch) break;
      if (typeof outcome === "object") return outcome;
      this.ended(first);
      if ((outcome === "contended" ? contention : deadline).isOver()) {
        const isMerelySlow = outcome === "unanswered" && window?.isMoving;
        if (!isMerelySlow || renewals++ === RENEWALS_MAX) return timedOut(insertions);
        deadline.renew();
      }
      await pause(BACKOFF.delayMs(retries));
    }
    return { type: "void" };
  }

  /** Reserves the terms and probes all shards once. Returns the verdict, or why there is none. */
  private async round(
    first: CachedKey,
    insertions: readonly KeyInsertion[],
    losses: Losses,
    timeoutMs: number,
    isBulk: boolean,
  ): Promise<Verdict | "contended" | "unanswered"> {
    const { unique, name } = this.context;
    const own = insertions.map(([, insertion]) => insertion);
    // A late probe of an earlier round must not pass for this round's.
    const writer = `${name}/${++this.writers}`;
    this.reservations.set(first, unique.reserve(writer, own, losses));
    if (unique.isBehind) return "unanswered";
    if (unique.mustAnnounce && (await within(unique.announce(), timeoutMs, undefined)) !== true)
      return "unanswered";
    const waitMs = timeoutMs + INSERTION_MS * own.length;
    const findings = await within(unique.probe(writer, own), waitMs, undefined);
    if (findings === ENDED) return "unanswered";
    const violations = violationsOf(insertions, findings);
    if (violations === null) {
      // A rollout outlasts any check. A bulk step would only be sent again.
      const blocked = isBulk ? [] : await unique.blockedAmong(own, findings);
      if (blocked[0] === undefined)
        return findings.includes(FINDING.contended) ? "contended" : "unanswered";
      const refusals = refusalsOf(blocked, uniqueBlocked);
      return { type: "timedOut", refusal: uniqueBlocked(blocked[0]), refusals };
    }
    const refusals = refusalsOf(own, (insertion, at) =>
      findings[at] === FINDING.taken ? uniqueViolation(insertion) : null,
    );
    return { type: "checked", violations, refusals };
  }
}

function timedOut(insertions: readonly KeyInsertion[]): Verdict {
  const own = insertions.map(([, insertion]) => insertion);
  const refusals = refusalsOf(own, uniqueUnchecked);
  return { type: "timedOut", refusal: uniqueUnchecked(own[0]), refusals };
}

/** The keys with a taken term, or `null` unless the terms of all other keys are free. */
function violationsOf(
  insertions: readonly KeyInsertion[],
  findings: readonly Finding[],
): Map<CachedKey, Refusal> | null {
  const violations = new Map<CachedKey, Refusal>();
  for (const [at, [key, insertion]] of insertions.entries())
    if (findings[at] === FINDING.taken) violations.set(key, uniqueViolation(insertion));
  const isDecided = insertions.every(
    ([key], at) => findings[at] === FINDING.free || violations.has(key),
  );
  return isDecided ? violations : null;
}

/** Collects the refusals of insertions by their terms. */
function refusalsOf(
  insertions: readonly TermInsertion[],
  refuse: (insertion: TermInsertion, at: number) => Refusal | null,
): TermRefusals {
  const refusals = new Map<UniqueTerm, Refusal>();
  for (const [at, insertion] of insertions.entries()) {
    const refusal = refuse(insertion, at);
    if (refusal !== null) refusals.set(insertion.term, refusal);
  }
  return refusals;
}

/** Why a bulk step cannot be proposed after its check, or `null`. */
export function refusalOfStep(
  verdict: Verdict,
  call: Call,
  onViolation?: OnViolation,
): Refusal | null {
  if (call.request < call.sender.acknowledged) return stale();
  if (verdict.type !== "checked") return keyLocked();
  for (const [key, refusal] of verdict.violations) {
    if (onViolation === undefined) return refusal;
    onViolation(key, refusal);
  }
  return null;
}
