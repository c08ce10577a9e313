/** Runs a transaction's operations on one key without changing its committed state. */
import { hasSameContent, isObject, thawed } from "../../../base/codec/loan.ts";
import { Reader } from "../../../base/codec/reader.ts";
import { decodeValue, encodeValue, isPrimitive } from "../../../base/codec/value.ts";
import { CHUNKED_VALUE_BYTES_MIN } from "../../../base/limits.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import { EncodedResult, Refusal, type Result } from "../../../replica/machine/machine.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import { type ChunkedValue, chunksOf } from "../../cache/chunked-value.ts";
import type { Committed } from "../../cache/committed.ts";
import { NOBODY } from "../../commands/senders.ts";
import { CHAINED_BASE, type Change, type Content, type EntryWriter } from "../../format/entry.ts";
import {
  type Alarms,
  encodeExpiryField,
  nextDueTime,
  readStored,
  withAlarms,
} from "../../module/alarms.ts";
import type { CommandRunner } from "../../module/command.ts";
import { type Expiry, expiryAfterCommand } from "../../module/expiry.ts";
import { withFunction } from "../../module/failed-function.ts";
import type { CommandContext, ValuePerKey } from "../../module/module.ts";
import { type LoadCounter, runQueryWithExpiry } from "../../module/query.ts";
import { readEntry } from "../../protocol/entry-codec.ts";
import type { Binding, HostedShard } from "../../protocol/hosted-shard.ts";
import type { UniqueTerm } from "../../protocol/unique-terms.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import { unstorable } from "../write/executor.ts";

/** The effect of one command, or of several if no hook needs them apart. */
export type Step = readonly [
  change: Change,
  content: Content,
  size: number,
  expiryField: number,
  hookEvent: readonly [argument: Uint8Array, result: Uint8Array] | null,
];

/** The uncommitted state of a key that an interactive transaction carries between its calls. */
export type Draft = readonly [
  version: number,
  load: number,
  tag: string,
  steps: readonly Step[],
  passedTerms?: readonly UniqueTerm[],
];

/**
 * Identifies the code, indexes and hook that a draft was made with. A leader accepts only its own
 * tag. One of 0.5.0 expects a boolean in its place, so it accepts no follower's draft.
 */
export function draftTag(binding: Binding | null, indexes: number, isObserved: boolean): string {
  return `${binding?.version}${isObserved ? "+" : "-"}${indexes}`;
}

/** A key's terms in the unique indexes. */
export interface StagedTerms {
  readonly committed: readonly UniqueTerm[];
  /** Those of the staged value. A draft's are known only after `StagedKey.finish`. */
  staged: readonly UniqueTerm[];
  /** Those after each command. */
  readonly passed: Set<UniqueTerm>;
}

/** What a command needs from its shard. */
export interface CommandEnvironment {
  readonly runner: CommandRunner;
  readonly time: ReplicaContext;
  readonly expiry: Expiry | null;
  /** Whether a hook listens for commands. */
  readonly isObserved: boolean;
  /** Whether the changes are about to be proposed, so that a large Map can be patched in place. */
  readonly isFinal: boolean;
}

/** A staged key before the operations of one transaction in a batch. */
export interface Savepoint {
  /** Only the first `stepCount` belong to it. */
  readonly steps: Step[];
  readonly stepCount: number;
  readonly load: number;
  readonly size: number;
  readonly ends: number;
  readonly chunked: ChunkedValue | null;
  readonly terms: readonly UniqueTerm[] | undefined;
  /** Likewise for the first `runLength`. */
  readonly run: CommandRun | null;
  readonly runLength: number;
}

/** Commands on a large Map that are captured as one step. They can be undone only together. */
interface CommandRun {
  readonly encodedArguments: Uint8Array[];
  readonly environment: CommandEnvironment;
  /** The approximate size of the step. */
  bytes: number;
}

/** Loads a key's committed value into the cache. */
type Reload = (key: CachedKey) => CachedKey;

/** Approximate log bytes of a mutation besides its key and content. */
const STEP_OVERHEAD_BYTES = 32;

/** A held key as its transaction sees it. */
export class StagedKey {
  readonly cached: CachedKey;
  readonly version: number;
  value: unknown;
  size: number;
  ends: number;
  load = 0;
  /** `null` without unique indexes. */
  readonly terms: StagedTerms | null;
  private readonly unique: Pick<UniqueTerms, "termsOf" | "converter">;
  private alarms: Alarms | null;
  private chunked: ChunkedValue | null;
  /** The queries' copy of a large Map, which the cache drops together with the value. */
  private readonly former: Committed | null;
  private steps: Step[] = [];
  /** The commands after the last step. */
  private run: CommandRun | null = null;
  /** Whether `value` is still the cache's object, which commands must not modify. */
  private isShared = true;
  /** The encoded value, if `value` must be decoded from it before its next use. */
  private encoded: Uint8Array | null = null;

  /** `cached` must be loaded. */
  constructor(
    cached: CachedKey,
    unique: Pick<UniqueTerms, "isAny" | "termsOf" | "heldTermsOf" | "converter">,
  ) {
    const committed = unique.isAny ? unique.heldTermsOf(cached.value) : null;
    this.terms = committed && { committed, staged: committed, passed: new Set() };
    this.unique = unique;
    this.cached = cached;
    this.version = cached.version;
    this.value = cached.value;
    this.size = cached.size;
    this.ends = cached.ends;
    this.alarms = cached.alarms;
    this.chunked = cached.chunked;
    this.former = cached.former?.version === cached.version ? cached.former : null;
  }

  get key(): unknown {
    return this.cached.key;
  }

  /** The number of changes that committing makes, each of which takes a version. */
  get changes(): number {
    return this.steps.filter(([change]) => change !== "keep").length;
  }

  get isWrite(): boolean {
    return this.steps.length > 0 || this.run !== null;
  }

  /** The approximate size in the log. */
  get bytes(): number {
    const keyBytes = this.cached.encoded.length + STEP_OVERHEAD_BYTES;
    const runBytes = this.run?.bytes ?? 0;
    return this.steps.reduce((sum, step) => sum + keyBytes + bytesOf(step), runBytes) || keyBytes;
  }

  /** The earliest expiry or alarm time after the commit, or 0. */
  get due(): number {
    return nextDueTime(this.ends, this.alarms);
  }

  get hasAlarms(): boolean {
    return this.alarms !== null;
  }

  /** Whether the value is a large Map, whose patches are expensive to undo. */
  get isChunked(): boolean {
    return this.chunked !== null;
  }

  toDraft(tag: string): Draft {
    const { version, load, steps, terms } = this;
    return terms ? [version, load, tag, steps, [...terms.passed]] : [version, load, tag, steps];
  }

  /** Continues from a draft of the same version. */
  resume([, load, , steps, passedTerms]: Draft): void {
    for (const term of passedTerms ?? []) this.terms?.passed.add(term);
    this.load = load;
    this.steps = [...steps];
    if (!this.readLastChange()) return;
    // A tag misses changes in the functions that `upgrade` calls.
    const { value, size, ends, alarms } = this;
    const converted = this.unique.converter?.convert(value) ?? value;
    if (converted === value) return;
    const [change, content] = this.advance(converted, { nextSize: size, ends, alarms }, false);
    this.steps.push([change, content, size, encodeExpiryField(ends, alarms), null]);
  }

  /** Takes the state from the steps. Returns `false` if they change nothing. */
  private readLastChange(): boolean {
    const [change, content, size = 0, expiryField = 0] =
      this.steps.findLast(([it]) => it !== "keep") ?? [];
    if (change === undefined) return false;
    const stored = content instanceof Uint8Array ? readStored(new Reader(content)) : null;
    this.value = stored?.value;
    this.size = size;
    this.alarms = stored?.alarms ?? null;
    this.ends = stored?.ends ?? expiryField;
    this.chunked = this.encoded = null;
    this.isShared = false;
    return true;
  }

  /** Runs a query on the staged value. */
  query(
    encodedArgument: Uint8Array,
    shard: HostedShard & LoadCounter,
    module: ValuePerKey,
    context: CommandContext,
  ): Result {
    const argument = decodeValue(encodedArgument);
    this.decode();
    if (this.value === undefined) return shard.answerMissing();
    const { keyspace } = shard;
    // The hook sees only committed values.
    const observer = this.isWrite ? null : shard.observer;
    const result = runQueryWithExpiry(keyspace, module, shard, this, argument, observer, context);
    // Such a module's query may have modified the cached object.
    if (result instanceof Refusal && module.copies === false) this.cached.invalidate();
    const isEncoded = typeof result === "object" && result !== null && !(result instanceof Refusal);
    return isEncoded ? new EncodedResult(encodeValue(result)) : (result as Result);
  }

  private decode(): void {
    if (this.encoded !== null) this.value = decodeValue(this.encoded);
    this.encoded = null;
  }

  /** Runs a command. After a refusal, the staged key must be rolled back or discarded. */
  command(
    encodedArgument: Uint8Array,
    environment: CommandEnvironment,
    reload: Reload,
    argument: unknown = decodeValue(encodedArgument),
  ): Result {
    const { runner, time, expiry, isObserved, isFinal } = environment;
    const isReplayable = runner.module.isReplayable?.(argument) === true;
    if (!isReplayable) this.captureRun();
    this.takeValue(isFinal);
    this.value = thawed(this.value);
    const { value, chunked } = this;
    runner.alarms = this.alarms;
    runner.ends = expiryAfterCommand(expiry, value !== undefined, this.ends, time.now);
    chunked?.watch(true);
    const startedAt = runner.meter.begin();
    const refusal = runner.run(value, this.size, this.key, argument, time);
    runner.meter.end(startedAt, this.cached.hash);
    const { next, result } = runner;
    runner.releaseOutcome();
    chunked?.watch(false);
    time.nextCommand();
    if (refusal !== null) return refusal;
    this.load += runner.load;
    if (isReplayable && !isObserved && chunked?.isCapturedAtOnce === false && next === value) {
      this.run ??= { encodedArguments: [], environment, bytes: 0 };
      this.run.encodedArguments.push(encodedArgument);
      this.run.bytes += 2 * encodedArgument.length;
      this.size = runner.nextSize;
      return result;
    }
    // The next step includes them.
    this.run = null;
    try {
      const isHinted = runner.isMarkedUnchanged && chunked === null && next === value;
      const isUnchanged = isHinted && (!runner.isIsolated || this.isIntact(reload));
      const [change, content] = this.advance(next, runner, isUnchanged);
      this.stageTerms(next);
      const event = isObserved ? ([encodedArgument, encodeResult(result)] as const) : null;
      this.add([change, content, this.size, encodeExpiryField(this.ends, this.alarms), event]);
      return result;
    } catch (thrown) {
      return withFunction(unstorable(thrown), runner.module, argument);
    }
  }

  /** Ends the run with a step. Capturing after each command would cost more than the commands. */
  private captureRun(): void {
    if (this.run === null) return;
    this.run = null;
    const { value, size, ends, alarms } = this;
    const [change, content] = this.advance(value, { nextSize: size, ends, alarms }, false);
    this.stageTerms(value);
    this.add([change, content, size, encodeExpiryField(ends, alarms), null]);
  }

  /** Replaces the key with a backup entry. Neither the module nor the hook is called. */
  restore(entry: Uint8Array): undefined {
    const { value: saved, size, ends, alarms } = readEntry(new Reader(entry));
    const value = this.unique.converter?.convert(saved) ?? saved;
    this.cached.invalidate();
    this.chunked = this.encoded = this.run = null;
    // No value equals this one, so the entry is always written.
    this.value = undefined;
    const [change, content] = this.advance(value, { nextSize: size, ends, alarms }, false);
    this.stageTerms(value);
    this.add([change, content, size, encodeExpiryField(ends, alarms), null]);
  }

  private stageTerms(value: unknown): void {
    if (this.terms === null) return;
    this.terms.staged = this.unique.termsOf(value);
    for (const term of this.terms.staged) this.terms.passed.add(term);
  }

  /** Only the latest savepoint can be rolled back to. */
  savepoint(): Savepoint {
    const { steps, load, size, ends, chunked, run } = this;
    chunked?.savepoint();
    const counts = { stepCount: steps.length, runLength: run?.encodedArguments.length ?? 0 };
    return { steps, run, ...counts, load, size, ends, chunked, terms: this.terms?.staged };
  }

  /** Undoes all operations since a savepoint, including what a failed one did to the value. */
  rollBack(savepoint: Savepoint, reload: Reload): void {
    const { steps, stepCount, load, size, ends, chunked } = savepoint;
    [this.load, this.size, this.ends] = [load, size, ends];
    if (this.terms !== null) this.terms.staged = savepoint.terms ?? [];
    steps.length = stepCount;
    this.steps = steps;
    this.encoded = this.run = null;
    if (chunked !== null && !this.isShared) {
      // A value with alarms is never chunked.
      [this.value, this.chunked, this.alarms] = [chunked.rollBack(), chunked, null];
      this.replay(savepoint, reload);
    } else if (!this.readLastChange()) {
      const committed = reload(this.cached);
      this.value = committed.value;
      this.alarms = committed.alarms;
      this.chunked = committed.chunked;
      this.isShared = true;
    }
  }

  /** Repeats the savepoint's run, which a rollback has undone. Its step is final, so this happens once. */
  private replay({ run, runLength, load }: Savepoint, reload: Reload): void {
    if (run === null) return;
    for (const argument of run.encodedArguments.slice(0, runLength))
      this.command(argument, run.environment, reload);
    this.captureRun();
    this.load = load;
  }

  /** Releases the value after the last operation. */
  finish(): void {
    this.captureRun();
    if (this.terms !== null && this.isWrite) {
      this.decode();
      this.terms.staged = this.unique.termsOf(this.value);
    }
    if (this.isShared) this.chunked?.releaseSavepoints();
    if (!this.isWrite) this.discard();
    this.value = undefined;
  }

  /** Returns a large Map to the cache without the changes, which must never have been proposed. */
  discard(): void {
    if (this.chunked === null || this.isShared) return;
    this.chunked.rollBackAll();
    [this.size, this.ends] = [this.cached.size, this.cached.ends];
    this.keepChunks(this.version);
    this.isShared = true;
  }

  /** Writes the steps as a chain of mutations. A key without steps is only locked. */
  write(writer: EntryWriter): void {
    const { identity } = this.cached;
    const steps: readonly Step[] = this.isWrite ? this.steps : [["keep", null, 0, 0, null]];
    let { version, load } = this;
    for (const step of steps) {
      const [change, content, size, endsAfter, event] = step;
      const chunks = step === steps.at(-1) && !this.hasAlarms ? chunksIfLarge(content) : null;
      const outcomes = event ? [{ sender: NOBODY, request: 0, result: resultOf(event[1]) }] : [];
      const key = { identity, version, load, value: undefined, size, endsAfter };
      writer.addMutation(key, chunks ? "part" : change, outcomes, chunks ?? content);
      if (event !== null) writer.addHook(event[0]);
      [version, load] = [CHAINED_BASE, 0];
    }
  }

  /** Returns a patched large Map to the cache after its commit, since decoding it is expensive. */
  keepChunks(version: number): void {
    const { cached, chunked, former, size, ends } = this;
    if (chunked === null || this.isShared) return;
    chunked.releaseSavepoints();
    const follower = former?.chunked ?? null;
    chunked.committed(follower);
    const { root: value, bytes } = chunked;
    cached.adopt({ value, size, version, ends, alarms: null, chunked, bytes });
    cached.former = former && follower && { ...former, value: follower.root, size, ends, version };
    cached.holder?.weigh(cached, cached.chunkedBytes ?? bytes);
  }

  /** Takes the value from the cache, which reloads it on demand. A dry run copies a large Map. */
  private takeValue(isFinal: boolean): void {
    this.decode();
    if (!this.isShared || isPrimitive(this.value)) return;
    this.isShared = false;
    if (this.chunked === null || isFinal) {
      // `discard` returns to the first savepoint, which a batch has already set.
      if (this.chunked?.hasSavepoint === false) this.chunked.savepoint();
      this.cached.invalidate();
      return;
    }
    this.value = decodeValue(encodeValue(this.value));
    this.chunked = null;
  }

  /** Like `Executor.isIntact`. */
  private isIntact(reload: Reload): boolean {
    const { value } = this;
    if (!isObject(value)) return true;
    if (this.changes > 0) return false;
    const committed = reload(this.cached).value;
    if (!isObject(committed) || !hasSameContent(committed, value)) return false;
    this.value = committed;
    this.isShared = true;
    return true;
  }

  /** Adopts a command's outcome and returns its change. Throws if the value cannot be stored. */
  private advance(
    next: unknown,
    runner: Pick<CommandRunner, "nextSize" | "ends" | "alarms">,
    isUnchanged: boolean,
  ): [Change, Content] {
    const { value, chunked } = this;
    const exists = next !== undefined;
    const [size, ends, alarms] = exists
      ? [runner.nextSize, runner.ends, runner.alarms]
      : [0, 0, null];
    const isSame = (isPrimitive(next) ? Object.is(next, value) : isUnchanged) && size === this.size;
    if (isSame && ends === this.ends && alarms === this.alarms) return ["keep", null];
    [this.size, this.ends, this.alarms] = [size, ends, alarms];
    this.isShared = false;
    if (exists && alarms === null && chunked?.capture(next, size)) {
      this.value = chunked.root;
      return ["part", { replacesAll: false, chunks: chunked.takeChanges() }];
    }
    this.chunked = null;
    this.value = next;
    if (!exists) return ["delete", null];
    const encoded = encodeValue(next);
    // The application may have kept the object.
    if (!isPrimitive(next)) this.encoded = encoded;
    return ["set", alarms === null ? encoded : withAlarms(encoded, ends, alarms)];
  }

  private add(step: Step): void {
    const [change, , , , event] = step;
    if (event !== null || change === "part") this.steps.push(step);
    else if (change === "delete" && this.version === 0) this.steps = [];
    else if (change !== "keep") this.steps = [step];
  }
}

function encodeResult(result: Result): Uint8Array {
  return result instanceof EncodedResult ? result.bytes : encodeValue(result);
}

function resultOf(encoded: Uint8Array): Exclude<Result, Refusal> {
  return new EncodedResult(encoded);
}

function bytesOf([, content, , , event]: Step): number {
  const eventBytes = event === null ? 0 : event[0].length + event[1].length;
  if (content === null || content instanceof Uint8Array) return eventBytes + (content?.length ?? 0);
  return content.chunks.reduce((sum, [, chunk]) => sum + 16 + (chunk?.length ?? 0), eventBytes);
}

function chunksIfLarge(content: Content): Content {
  if (!(content instanceof Uint8Array) || content.length < CHUNKED_VALUE_BYTES_MIN) return null;
  const chunks = chunksOf(decodeValue(content));
  return chunks && { replacesAll: true, chunks };
}
