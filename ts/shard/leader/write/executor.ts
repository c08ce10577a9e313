/** Executes a key's commands and turns the resulting batch into a mutation. */

import { largeMapsEncoded } from "../../../base/codec/encoder.ts";
import { hasSameContent, isObject, thawed } from "../../../base/codec/loan.ts";
import { detachString } from "../../../base/codec/text.ts";
import { decodeValue, encodeValue, isPrimitive } from "../../../base/codec/value.ts";
import { CHUNKED_VALUE_BYTES_MIN, LIGHT_VALUE_BYTES_MAX } from "../../../base/limits.ts";
import type { ReplicaContext } from "../../../replica/machine/context.ts";
import { estimateResultBytes, Refusal, type Result } from "../../../replica/machine/machine.ts";
import type { CachedKey, Savepoint } from "../../cache/cached-key.ts";
import { chunksOf } from "../../cache/chunked-value.ts";
import type { Committed } from "../../cache/committed.ts";
import { HookView } from "../../cache/hook-view.ts";
import type { AlarmPrecedence } from "../../cache/key-extras.ts";
import { copyInserted, markOwn } from "../../cache/own-value.ts";
import { encodedWeight } from "../../cache/weight.ts";
import { Call, lentArgument, readArgument } from "../../commands/calls.ts";
import type { IdempotencyKey } from "../../commands/idempotency.ts";
import { BatchIndex } from "../../commands/ordering.ts";
import { CHAINED_BASE, type ChunkPatch, type EntryWriter, RUN_AGAIN } from "../../format/entry.ts";
import {
  type Alarm,
  type Alarms,
  encodeExpiryField,
  postponeAlarm,
  withAlarms,
  withoutAlarm,
} from "../../module/alarms.ts";
import type { CommandRunner } from "../../module/command.ts";
import { describeThrown } from "../../module/describe.ts";
import { type Expiry, expiryAfterCommand } from "../../module/expiry.ts";
import { withFunction } from "../../module/failed-function.ts";
import type { ValuePerKey } from "../../module/module.ts";
import type { ShardObserver } from "../../module/observer.ts";
import { unreadableRefusal, WITHDRAWN } from "../../protocol/refusals.ts";
import { hookImageBytes, hookImageOf } from "../hooks/images.ts";
import type { CheckedBatches } from "../unique/checked-batches.ts";
import type { ShardIds } from "./shard-ids.ts";

/** Time spent rolling back failed commands after which later ones wait for the next batch. */
const REVERT_MS_MAX = 5;
/** How often, and for how long, chained alarms may run ahead of commands queued earlier. */
const ALARMS_OVERTAKING = { times: 8, ms: 1_000 } as const;

/** The dependencies of `Executor`. */
export interface ExecutorContext {
  readonly runner: CommandRunner;
  /** Runs the module's alarm handler, with the alarm's name as the argument. */
  readonly alarmRunner: CommandRunner;
  /** The commands' time and randomness. */
  readonly time: ReplicaContext;
  /** The leader hook, if any. */
  observer(): ShardObserver | null;
  /** The keyspace's default TTL. */
  expiry(): Expiry | null;
  /** Loads the key's value if necessary. */
  refresh(key: CachedKey): CachedKey;
  /** Reads a key's committed state. */
  committed(key: CachedKey): Committed;
  /** The refusal for new commands if the hook backlog is full. */
  backlogRefusal(): Refusal | null;
  /** The stored result or the refusal for an idempotency key, or `RUN_AGAIN`. */
  storedResult(key: CachedKey, id: IdempotencyKey): Result | typeof RUN_AGAIN;
  /** Reports that the application's alarm handler failed and will be retried. */
  alarmFailed(refusal: Refusal, key: unknown): void;
  readonly checks: Pick<CheckedBatches, "termsOf" | "changed">;
}

/** Runs commands in sequence on a key's cached value, and rolls back those that fail. */
export class Executor {
  /** Whether application code is running. */
  isRunning = false;
  private readonly context: ExecutorContext;
  private runner: CommandRunner;

  constructor(context: ExecutorContext) {
    this.context = context;
    this.runner = context.runner;
    for (const runner of [context.runner, context.alarmRunner]) runner.checksWhole = false;
  }

  /**
   * Fires the key's earliest due alarm, as the only command of its batch, and reschedules it if it
   * fails. Returns `false` if none is due.
   */
  fireAlarm(key: CachedKey, now: number): boolean {
    const { alarmsAfter: alarms, alarmError } = key;
    const alarm = key.dueAlarm(now);
    if (alarms === null || alarm === null) return false;
    const call = Call.forAlarm(key, alarm.name);
    key.firedAlarm = alarm.name;
    key.alarmsAfter = withoutAlarm(alarms, alarm);
    key.isChanged = true;
    key.alarmError = null;
    if (alarmError === null) this.runAlarm(key, call);
    else key.add(call);
    const result = alarmError ?? call.result;
    if (result instanceof Refusal) {
      // A failure changes nothing except the alarm's time.
      this.context.refresh(key);
      key.alarmsAfter = postponeAlarm(alarms, alarm, now);
      key.isChanged = true;
      this.context.alarmFailed(result, key.key);
    } else if (key.overtaken !== null) {
      const added = key.alarmsAfter?.filter((it) => !alarms.includes(it)) ?? [];
      overtake(key.overtaken, alarm, added, now);
    }
    return true;
  }

  private runAlarm(key: CachedKey, call: Call): void {
    const { runner, alarmRunner } = this.context;
    this.runner = alarmRunner;
    try {
      this.run(key, call);
    } finally {
      this.runner = runner;
    }
  }

  /** Whether a hook was added or removed since the last command. A batch cannot mix both modes. */
  hasHookChanged(key: CachedKey): boolean {
    return key.isObserved !== observes(this.context.observer(), key);
  }

  /** Runs a command on the value left by its predecessor. */
  run(key: CachedKey, call: Call): void {
    const { runner } = this;
    const { time, checks } = this.context;
    key.value = thawed(key.value);
    const { value, size, chunked, endsAfter: endsBefore, alarmsAfter: alarmsBefore } = key;
    const observer = this.context.observer();
    const hasHookEvents = observes(observer, key);
    key.isObserved = hasHookEvents;
    const before = hasHookEvents ? this.beforeImage(key) : null;
    if (call.id !== null && this.isAnsweredById(key, call, call.id)) return;
    if (call.sender.withdrawn?.has(call.request) && !call.hasNoCaller) {
      addUnrun(key, call, WITHDRAWN);
      return;
    }
    const terms = checks.termsOf(value);
    chunked?.watch(true);
    // A command that is likely to be alone has its value encoded at once, as its batch would.
    const isMarked = runner.isIsolated && (key.isHot || key.first !== null) && !hasHookEvents;
    if (isMarked && isObject(value)) markOwn(value);
    // A refused alarm would count as failed, and commands would overtake it.
    const mayBeRefused = observer?.effect !== undefined && key.firedAlarm === null;
    const backlog = mayBeRefused ? this.context.backlogRefusal() : null;
    let refusal = backlog ? refusalOfCall(backlog, runner.module, call) : this.invoke(key, call);
    const { next, result } = runner;
    runner.releaseOutcome();
    chunked?.watch(false);
    time.nextCommand();
    key.add(call);
    call.hookImage = null;
    if (terms !== null) refusal ??= checks.changed(key, terms, next, call);
    if (refusal !== null) {
      call.result = refusal;
      key.failures++;
      if (!isPrimitive(value)) this.rollBack(key);
      return;
    }
    const nextSize = next === undefined ? 0 : runner.nextSize;
    // Hook images and chunks are derived from the value, so they ignore an "unchanged" hint.
    const isKnown =
      isPrimitive(next) || (runner.isMarkedUnchanged && chunked === null && !hasHookEvents);
    const isSame = isKnown && Object.is(next, value) && nextSize === size && this.isIntact(key);
    call.result = result;
    key.extraBytes += estimateResultBytes(result) + (runner.copies ? 0 : call.bytes);
    key.load += runner.load;
    key.endsAfter = next === undefined ? 0 : runner.ends;
    const alarms = next === undefined ? null : runner.alarms;
    if (alarms !== alarmsBefore) {
      key.alarmsAfter = alarms;
      key.isChanged = true;
    }
    const rollbackState: Pick<CachedKey, "chunked" | "savepoint"> | null =
      alarms !== null && chunked !== null ? { chunked, savepoint: key.savepoint } : null;
    if (rollbackState !== null) {
      // A value with alarms is written whole, and its savepoint depended on the chunks.
      key.chunked = null;
      key.savepoint = null;
    }
    const isCaptured =
      !isSame &&
      isObject(next) &&
      (rollbackState !== null || !this.canStayUncopied(key, next, isMarked));
    if (!isSame) key.set(next, nextSize);
    if (!hasHookEvents && !isCaptured) return;
    try {
      // Copy the returned value, so that the key owns it.
      if (!isSame) key.capture();
      key.hasHookEvents ||= hasHookEvents;
      if (!hasHookEvents) return;
      call.hookImage = hookImageOf(key, call, before, value, size, endsBefore, alarmsBefore);
      key.extraBytes += hookImageBytes(call.hookImage) + (key.hookView?.copyBytes ?? 0);
    } catch (thrown) {
      call.result = refusalOfCall(unstorable(thrown), runner.module, call);
      // Restore these here: the rollback does not if it has no commands to rerun.
      key.set(value, size);
      Object.assign(key, rollbackState);
      this.rollBack(key);
    }
  }

  /**
   * Whether a value that its command returned as unchanged really is. An isolated module's hint is
   * checked against the committed value, which then replaces the object that the command had.
   */
  private isIntact(key: CachedKey): boolean {
    const { value, savepoint } = key;
    if (!this.runner.isIsolated || !isObject(value)) return true;
    // The batch writes the value anyway, or will compare it with the savepoint.
    if (key.isChanged || savepoint?.isCommitted) return false;
    const committed = this.context.committed(key).value;
    if (!isObject(committed) || !hasSameContent(committed, value)) return false;
    key.value = committed;
    return true;
  }

  /** Whether an object may stay uncopied until the flush. Many large new ones would not fit. */
  private canStayUncopied(key: CachedKey, next: object, isMarked: boolean): boolean {
    const { value, bytes, chunked } = key;
    if (this.runner.isIsolated)
      return isMarked && next === value && !chunked?.isCapturedAtOnce && copyInserted(next);
    if (chunked !== null)
      return !chunked.isCapturedAtOnce && (next === value || !this.runner.copies);
    if (next === value) return true;
    const { copies, module } = this.runner;
    // A part's first value is about as large as its argument, which is held anyway.
    const isBounded = !isPrimitive(value) || module.builtInVersion !== undefined;
    return !copies && isBounded && bytes <= LIGHT_VALUE_BYTES_MAX;
  }

  /** Answers a command whose id is known or finds no room. Returns whether it did. */
  private isAnsweredById(key: CachedKey, call: Call, id: IdempotencyKey): boolean {
    key.hasIds = true;
    const known = this.context.storedResult(key, id);
    if (known === RUN_AGAIN) return false;
    addUnrun(key, call, known);
    return true;
  }

  /** The hook's encoded before image, or `null` for a chunked value. */
  private beforeImage(key: CachedKey): Uint8Array | null {
    if (key.chunked === null) return encodeValue(key.value);
    if (key.first === null && key.hookView === null) {
      const { chunked } = this.context.committed(key);
      key.hookView = chunked && new HookView(chunked);
    }
    return null;
  }

  private invoke(key: CachedKey, call: Call): Refusal | null {
    const { runner } = this;
    const { time } = this.context;
    let argument: unknown;
    try {
      argument = runner.copies ? readArgument(call) : lentArgument(call);
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
    runner.alarms = key.alarmsAfter;
    const exists = key.value !== undefined;
    // An alarm does not extend a sliding TTL.
    const expiry = key.firedAlarm === null ? this.context.expiry() : null;
    runner.ends = expiryAfterCommand(expiry, exists, key.endsAfter, time.now);
    const { meter } = this.context.runner;
    this.isRunning = true;
    try {
      const startedAt = meter.begin();
      const refusal = runner.run(key.value, key.size, key.key, argument, time);
      meter.end(startedAt, key.hash);
      const tooLarge = refusal === null && call.id?.validateResult(runner.result);
      return tooLarge ? withFunction(tooLarge, runner.module, argument) : refusal;
    } finally {
      this.isRunning = false;
    }
  }

  /**
   * Undoes a failed command, which may have mutated the value in place: restores the savepoint,
   * reruns the commands since then and saves again. If that is slow, the batch is sealed. Commands
   * are requeued instead if an expiry or alarm has become due.
   */
  private rollBack(key: CachedKey): void {
    const { time, refresh } = this.context;
    const startedAt = performance.now();
    let hasRun = false;
    for (const call of key.rollBack()) {
      if (!call.hasNoCaller && key.isDue(time.now)) {
        refresh(key).wait(call);
      } else if (!(call.result instanceof Refusal) || (hasRun && trySavepoint(key))) {
        // Commands may be nondeterministic, so a failed one reruns if its predecessors did.
        this.run(refresh(key), call);
        hasRun = true;
      } else {
        key.add(call);
      }
    }
    if (
      !trySavepoint(key) ||
      key.waiting.length > 0 ||
      performance.now() - startedAt > REVERT_MS_MAX
    ) {
      key.seal();
    }
    // Restore now: this reads the engine's chunks, which disappear when the value expires.
    if (key.chunked !== null) refresh(key);
  }
}

/** Whether the hook listens for the key's current command or alarm. */
function observes(observer: ShardObserver | null, { firedAlarm }: CachedKey): boolean {
  if (observer === null) return false;
  return firedAlarm === null
    ? observer.observesCommands !== false
    : observer.alarmFired !== undefined;
}

/** Adds a command to the batch with a result, without executing it. */
function addUnrun(key: CachedKey, call: Call, result: Result): void {
  call.result = result;
  call.hookImage = null;
  key.add(call);
}

/** Takes a savepoint. `false` if the value cannot be stored, which `writeBatch` then handles. */
function trySavepoint(key: CachedKey): boolean {
  try {
    if (key.isFresh) key.capture();
    else key.saveProgress();
    return true;
  } catch {
    return false;
  }
}

/**
 * Writes a key's batch as a mutation. If the value cannot be encoded or is too large, none of the
 * batch takes effect.
 */
export function writeBatch(
  writer: EntryWriter,
  key: CachedKey,
  { copies, module }: Pick<CommandRunner, "copies" | "module">,
  bytesMax: number,
  ids: Pick<ShardIds, "write">,
): void {
  const start = writer.length;
  try {
    key.sections = 1;
    if (key.isChanged) key.value = detachString(key.value);
    if (key.isExpiring) writeExpiry(writer, key);
    else if (key.hasHookEvents) writeWithHookEvents(writer, key);
    else if (key.alarmsAfter !== null && key.change === "set")
      writeAlarmed(writer, key, key.alarmsAfter);
    else if (key.change !== "set" || isPrimitive(key.value)) writeSimple(writer, key);
    else if (copies || !writeUncopied(writer, key)) writeObject(writer, key);
    if (key.hasIds) ids.write(writer, key);
    const bytes = writer.length - start;
    if (bytes > bytesMax) {
      throw new RangeError(`the value and results take ${bytes} bytes; the limit is ${bytesMax}`);
    }
    key.countMax *= 2;
  } catch (thrown) {
    // A bulk operation must not report success for a value that it has dropped.
    if (bytesMax === Number.POSITIVE_INFINITY) throw thrown;
    writer.length = start;
    const [refusal, call] = [unstorable(thrown), key.firedAlarm === null ? key.first : null];
    discardBatch(key, call === null ? refusal : refusalOfCall(refusal, module, call));
    writer.addMutation(key, "keep", callsWithCaller(key.batch));
  }
  key.state = "proposed";
  for (const call of key.batch) call.markProposed();
}

/** Like `withFunction`, where the command's argument is not at hand. */
function refusalOfCall(refusal: Refusal, module: ValuePerKey, call: Call): Refusal {
  try {
    return module.hasNamedCalls ? withFunction(refusal, module, readArgument(call)) : refusal;
  } catch {
    // A malformed argument names no function.
    return refusal;
  }
}

/** The refusal for a command whose new value cannot be stored. */
export function unstorable(thrown: unknown): Refusal {
  return new Refusal("COMMAND_FAILED", `nextValue cannot be stored: ${describeThrown(thrown)}`);
}

/**
 * Whether a command must start a new batch. An out-of-order command would get the whole batch
 * refused, and a duplicate needs the original's committed result.
 */
export function isLate(key: CachedKey, call: Call): boolean {
  if (call.id !== null || call.isRetry) {
    key.index ??= new BatchIndex(key.batch);
    return key.index.isLate(call);
  }
  const { last } = key;
  return last?.sender === call.sender && last.request > call.request;
}

/** The commands that have a caller, excluding alarms and the per-key runs of a bulk command. */
export function callsWithCaller(batch: readonly Call[]): readonly Call[] {
  return batch[0]?.hasNoCaller ? batch.filter(({ hasNoCaller }) => !hasNoCaller) : batch;
}

/** Writes an expiry, which has no command but may have a hook event. */
function writeExpiry(writer: EntryWriter, key: CachedKey): void {
  writer.addMutation(key, "expire", []);
  if (!key.hasHookEvents) return;
  writer.addExpiryHook();
  key.sections++;
}

function writeSimple(writer: EntryWriter, key: CachedKey): void {
  const { change } = key;
  if (change !== "keep" && change !== "renew") key.chunked = null;
  writer.addMutation(key, change, callsWithCaller(key.batch));
}

/**
 * Writes an object without copying it. A command on a two-field object would otherwise take about
 * 15 % more CPU time. Returns `false` if the object needs a savepoint or chunking.
 */
function writeUncopied(writer: EntryWriter, key: CachedKey): boolean {
  if (!key.isFresh || key.chunked !== null) return false;
  const start = writer.length;
  const largeMaps = largeMapsEncoded();
  const weight = encodedWeight();
  writer.addMutation(key, "set", callsWithCaller(key.batch));
  if (largeMapsEncoded() > largeMaps && writer.length - start >= CHUNKED_VALUE_BYTES_MIN) {
    writer.length = start;
    return false;
  }
  key.extraBytes += encodedWeight() - weight;
  key.savepoint = null;
  return true;
}

function writeObject(writer: EntryWriter, key: CachedKey): void {
  key.capture();
  if (key.chunked !== null) {
    const chunks = key.chunked.takeChanges();
    writer.addMutation(key, "part", callsWithCaller(key.batch), { replacesAll: false, chunks });
    return;
  }
  const { encoded, isCommitted } = key.savepoint as Savepoint;
  // Alarms are stored with the value, so removing them requires a rewrite.
  if (isCommitted && key.alarms === null) {
    key.isChanged = false;
    writeSimple(writer, key);
    return;
  }
  const content = chunkIfLarge(key, encoded);
  if (content instanceof Uint8Array) {
    writer.addMutation(key, "set", callsWithCaller(key.batch), content);
    return;
  }
  writer.addMutation(key, "part", callsWithCaller(key.batch), content);
  // The next command reloads the value in chunks.
  key.invalidate();
}

/** Writes the key's alarms, followed by its unchunked value. */
function writeAlarmed(writer: EntryWriter, key: CachedKey, alarms: Alarms): void {
  const { identity, version, load, value, size, endsAfter: ends } = key;
  if (!isPrimitive(value)) key.capture();
  const encoded = isPrimitive(value) ? encodeValue(value) : key.savepoint?.encoded;
  const content = withAlarms(encoded as Uint8Array, ends, alarms);
  const left = {
    identity,
    version,
    load,
    value: undefined,
    size,
    endsAfter: encodeExpiryField(ends, alarms),
  };
  writer.addMutation(left, "set", callsWithCaller(key.batch), content);
}

/** Writes one chained mutation per command, so that each has its own hook event. */
function writeWithHookEvents(writer: EntryWriter, key: CachedKey): void {
  const { identity, batch } = key;
  let { version, load } = key;
  key.sections = 0;
  for (const call of batch) {
    const { hookImage } = call;
    const { change = "keep", content = null, sizeAfter: size = 0, endsAfter = 0 } = hookImage ?? {};
    const isLast = call === batch.at(-1);
    const isChunked = isLast && content instanceof Uint8Array && key.alarmsAfter === null;
    const written = isChunked ? chunkIfLarge(key, content) : content;
    const kind = change === "set" && !(written instanceof Uint8Array) ? "part" : change;
    const value = undefined;
    const left = { identity, version, load, value, size, endsAfter };
    writer.addMutation(left, kind, callsWithCaller([call]), written);
    key.sections++;
    version = CHAINED_BASE;
    load = 0;
    if (hookImage === null) continue;
    if (key.firedAlarm !== null) writer.addAlarmHook(key.firedAlarm);
    else writer.addHook(hookImage.argument);
    key.sections++;
    if (written === content) continue;
    // The next command reloads the value in chunks. Earlier hook events still need the view.
    const { hookView } = key;
    key.invalidate();
    key.hookView = hookView;
  }
}

/** Refuses a single command. A larger batch reruns in halves to find the offending command. */
export function discardBatch(key: CachedKey, result: Refusal): void {
  const { first } = key;
  if (key.count > 1 && !first?.hasNoCaller) {
    key.bisect();
  } else if (first !== null) {
    first.result = result;
    first.hookImage = null;
    if (key.firedAlarm !== null) key.alarmError = result;
  }
  key.endsAfter = key.ends;
  key.isChanged = false;
  key.hasHookEvents = false;
  key.sections = 1;
  key.invalidate();
}

/** Splits the savepoint's value into chunks if it is large and eligible. */
function chunkIfLarge({ savepoint }: CachedKey, encoded: Uint8Array): Uint8Array | ChunkPatch {
  const isLarge = encoded.length >= CHUNKED_VALUE_BYTES_MIN;
  const chunks = isLarge && savepoint?.mayBeChunked ? chunksOf(decodeValue(encoded)) : null;
  return chunks === null ? encoded : { replacesAll: true, chunks };
}

/**
 * Keeps a chain of immediately due alarms from starving queued commands. The chain yields after the
 * limits in `ALARMS_OVERTAKING`, unless it is catching up on time before the commands arrived.
 */
function overtake(
  overtaken: AlarmPrecedence,
  firedAlarm: Alarm,
  added: readonly Alarm[],
  now: number,
): void {
  const { since } = overtaken;
  const again = added.filter(
    ({ name, at }) => firedAlarm.at >= since || (name === firedAlarm.name && at <= firedAlarm.at),
  );
  const { times, ms } = ALARMS_OVERTAKING;
  if (again.length === 0 || ++overtaken.times < times || now - since < ms) return;
  overtaken.passed ??= new Set();
  for (const { name } of again) overtaken.passed.add(name);
}
