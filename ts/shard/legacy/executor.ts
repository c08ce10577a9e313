/** Command execution on a legacy shard (its hot path). */
import {
  isPrimitive,
  isShortTextKey,
  type Key,
  keyIdentity,
  Reader,
  readKey,
  readValue,
} from "../../base/codec/index.ts";
import type { Command, EntryContext, Refusal, Result } from "../../replica/machine/machine.ts";
import { type CommandCheck, CommandRunner } from "../module/command.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { ShardObserver } from "../module/observer.ts";
import type { KeyIdentity, ShardEntry } from "../protocol/entry.ts";
import { unreadableRefusal } from "../protocol/refusals.ts";
import type { ShardState } from "./state.ts";
import { boundTombstones } from "./transfer-sender.ts";

const keyReader = new Reader(new Uint8Array(0));
const argumentReader = new Reader(new Uint8Array(0));

/** Decodes a command, finds its entry, calls the module and stores the outcome. */
export class Executor {
  observer: ShardObserver | null;
  private readonly runner: CommandRunner;

  constructor(keyspace: string, module: ValuePerKey, observer: ShardObserver | null) {
    this.runner = new CommandRunner(keyspace, module);
    this.observer = observer;
  }

  set module(module: ValuePerKey) {
    this.runner.module = module;
  }

  set check(check: CommandCheck | null) {
    this.runner.check = check;
  }

  /** Called the first time a command sets a TTL, which legacy shards ignore. */
  set onTtlIgnored(callback: () => void) {
    this.runner.onTtlIgnored = callback;
  }

  /** Runs a command on one owned key. */
  runOnKey(state: ShardState, command: Command, context: EntryContext): Result {
    const { hash, bytes } = command;
    const fingerprint = command.fingerprint | 0;
    let entry = recentEntry(state, command, fingerprint);
    let key: Key;
    let identity: KeyIdentity;
    let argument: unknown;
    try {
      argumentReader.reset(bytes, command.argumentStart);
      argument = readValue(argumentReader);
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
    if (entry !== undefined)
      return this.changeWithResult(state, entry, entry.key, argument, context);
    try {
      keyReader.reset(bytes, command.keyStart);
      key = readKey(keyReader);
      identity = keyIdentity(key);
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
    entry = state.find(hash, fingerprint, identity);
    if (entry !== undefined) {
      state.table.remember(entry);
      return this.changeWithResult(state, entry, key, argument, context);
    }
    const { runner } = this;
    const refusal = runner.run(undefined, 0, key, argument, context);
    if (refusal !== null) return refusal;
    state.load += runner.load;
    if (runner.next !== undefined) {
      // The callback may have retained the key, so the table gets its own copy.
      const kept = isPrimitive(key) ? key : rereadKey(command);
      state.create(kept, identity, hash, fingerprint, runner.next, runner.nextSize);
    }
    this.notify(undefined, 0, key, argument, runner.ret);
    return runner.result;
  }

  /** Runs a command on each entry, discarding the results. Returns the number of failures. */
  runOnEntries(
    state: ShardState,
    entries: readonly ShardEntry[],
    argumentOf: () => unknown,
    context: EntryContext,
  ): number {
    let failed = 0;
    for (const entry of entries) {
      const refusal = this.change(state, entry, entry.key, argumentOf(), true, context);
      if (refusal !== null) failed++;
    }
    return failed;
  }

  private changeWithResult(
    state: ShardState,
    entry: ShardEntry,
    key: unknown,
    argument: unknown,
    context: EntryContext,
  ): Result {
    const refusal = this.change(state, entry, key, argument, false, context);
    return refusal === null ? this.runner.result : refusal;
  }

  private change(
    state: ShardState,
    entry: ShardEntry,
    key: unknown,
    argument: unknown,
    dropRet: boolean,
    context: EntryContext,
  ): Refusal | null {
    const { runner } = this;
    // The callback may modify the value in place, so open views must capture it first.
    state.beforeChange(entry);
    const before = entry.value;
    const sizeBefore = entry.size;
    const refusal = runner.run(before, sizeBefore, key, argument, context);
    if (refusal !== null) return refusal;
    state.load += runner.load;
    if (runner.next !== undefined) state.update(entry, runner.next, runner.nextSize);
    else if (before !== undefined) state.remove(entry);
    if (state.copying !== null) boundTombstones(state);
    this.notify(before, sizeBefore, key, argument, dropRet ? undefined : runner.ret);
    return null;
  }

  private notify(
    before: unknown,
    sizeBefore: number,
    key: unknown,
    argument: unknown,
    ret: unknown,
  ): void {
    const { observer, runner } = this;
    if (observer === null) return;
    const after = runner.next;
    const sizeAfter = after === undefined ? 0 : runner.nextSize;
    try {
      observer.committed(before, sizeBefore, key, argument, ret, after, sizeAfter);
    } catch (thrown) {
      observer.hookFailed(thrown);
    }
    observer.changed();
  }
}

/** Looks up a recently used entry without decoding the key. */
function recentEntry(
  state: ShardState,
  { hash, bytes, keyStart, argumentStart }: Command,
  fingerprint: number,
): ShardEntry | undefined {
  const entry = state.table.findRecent(hash, fingerprint);
  const isIt = entry !== undefined && isShortTextKey(bytes, keyStart, argumentStart, entry.key);
  return isIt ? entry : undefined;
}

/** The encoded length of a command's key and argument. Throws if they cannot be decoded. */
export function commandLength(command: Command): number {
  argumentReader.reset(command.bytes, command.argumentStart);
  readValue(argumentReader);
  return argumentReader.at - command.keyStart;
}

function rereadKey(command: Command): unknown {
  keyReader.reset(command.bytes, command.keyStart);
  return readKey(keyReader);
}
