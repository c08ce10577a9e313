/** Replays the commands in a legacy shard's log. */
import { isPrimitive, keyIdentity, Reader, readKey, readValue } from "../../base/codec/index.ts";
import { type Key, withOwnBytes } from "../../base/codec/key.ts";
import type { Command, EntryContext, Refusal, Result } from "../../replica/machine/machine.ts";
import { CommandRunner } from "../module/command.ts";
import type { ValuePerKey } from "../module/module.ts";
import { unreadableRefusal } from "../protocol/refusals.ts";
import type { Entry } from "./hash-trie.ts";
import type { ShardState } from "./state.ts";
import { boundTombstones } from "./transfer-sender.ts";

/** Decodes a command, finds its entry, calls the module and stores the outcome. */
export class Executor {
  private readonly runner: CommandRunner;

  constructor(keyspace: string, module: ValuePerKey) {
    this.runner = new CommandRunner(keyspace, module);
  }

  /** Runs a command on one owned key. */
  runOnKey(state: ShardState, command: Command, context: EntryContext): Result {
    const { runner } = this;
    const { hash, bytes, keyStart } = command;
    const fingerprint = command.fingerprint | 0;
    let key: Key;
    let argument: unknown;
    try {
      argument = readValue(new Reader(bytes, command.argumentStart));
      key = readKey(new Reader(bytes, keyStart));
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
    const identity = keyIdentity(key);
    const entry = state.table.find(hash, fingerprint, identity);
    if (entry !== undefined)
      return this.change(state, entry, key, argument, context) ?? runner.result;
    const refusal = runner.run(undefined, 0, key, argument, context);
    if (refusal !== null) return refusal;
    if (runner.next !== undefined) {
      // The callback may have retained the key, so the table gets its own copy.
      const kept = isPrimitive(key) ? key : readKey(new Reader(bytes, keyStart));
      state.create({ key: kept, identity, hash, fingerprint }, runner.next, runner.nextSize);
    }
    return runner.result;
  }

  /** Runs a command on each entry, discarding the results. Returns the number of failures. */
  runOnEntries(
    state: ShardState,
    entries: readonly Entry[],
    argumentOf: () => unknown,
    context: EntryContext,
  ): number {
    let failed = 0;
    for (const entry of entries) {
      if (this.change(state, entry, withOwnBytes(entry.key), argumentOf(), context)) failed++;
    }
    return failed;
  }

  private change(
    state: ShardState,
    entry: Entry,
    key: unknown,
    argument: unknown,
    context: EntryContext,
  ): Refusal | null {
    const { runner } = this;
    // The callback may modify the value in place, so open views must capture it first.
    state.beforeChange(entry);
    const refusal = runner.run(entry.value, entry.size, key, argument, context);
    if (refusal !== null) return refusal;
    if (runner.next !== undefined) state.update(entry, runner.next, runner.nextSize);
    else if (entry.value !== undefined) state.remove(entry);
    boundTombstones(state);
    return null;
  }
}

/** The encoded length of a command's key and argument. Throws if they cannot be decoded. */
export function commandLength({ bytes, keyStart, argumentStart }: Command): number {
  const reader = new Reader(bytes, argumentStart);
  readValue(reader);
  return reader.at - keyStart;
}
