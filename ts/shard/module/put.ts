/** Runs a put on the host. `crates/state/src/shard/puts.rs` has the same rules for the engine. */
import type { CommandContext, CommandOutcome, Put } from "./module.ts";

/** The put that deletes a key. */
export const DELETION: Put<never> = { value: undefined, ifAbsent: false, ttl: undefined };

/** The outcome of a put, for a module's `command`. */
export function applyPut<Value>(
  { value, ifAbsent, ttl }: Put<Value>,
  current: Value | undefined,
  size: number,
  context: CommandContext,
): CommandOutcome<Value, boolean> {
  const exists = current !== undefined;
  if (exists && ifAbsent) {
    context.unchanged = true;
    return [false, 1, current, size];
  }
  if (value === undefined) return [exists, 1, undefined, 0];
  if (ttl !== undefined)
    context.endsAt = ttl === Infinity ? undefined : context.now + Math.ceil(ttl);
  return [true, 1, value, 1];
}
