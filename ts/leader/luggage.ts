/**
 * What goes along with the keys of a range that moves: results that are not settled, and what a hook is yet to be told.
 * It goes in one piece and behind the hand-over, when there is no way back: so a range that has too much stays, unless
 * it can do without those of `old-results.ts`.
 */
import { LUGGAGE_BYTES_MAX } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import type { HashRange } from "../shard/status.ts";
import type { Lines } from "./lines.ts";
import type { LiveKeys } from "./live-keys.ts";
import { type OldResults, oldResults } from "./old-results.ts";
import type { StepCommand } from "./steps.ts";

/** Whose keys move. */
export interface LuggageContext {
  readonly engine: Pick<NativeEngine, "luggage" | "shardStanding" | "shardState" | "groupTime">;
  readonly group: number;
  /** The lines of those that are busy come before a step. */
  readonly keys: Pick<LiveKeys, "busy">;
}

/** Why a step is not to be taken, if it is one that moves too much. Otherwise it has to go into the next entry of `lines`. */
export function luggageFault(
  context: LuggageContext,
  step: StepCommand,
  lines: Pick<Lines, "settle">,
): Refusal | null {
  const range = rangeOf(context, step);
  if (range === null) return null;
  let bytes = context.engine.luggage(context.group, range.start, range.end);
  for (const { hash, brought, isShown, bytes: valueBytes } of context.keys.busy()) {
    // A hook has the result once more, and the value as it was.
    if (hash >= range.start && hash < range.end)
      bytes += isShown ? 2 * brought + valueBytes : brought;
  }
  if (bytes <= LUGGAGE_BYTES_MAX) return null;
  const old = oldResultsOf(context, range);
  if (bytes - old.bytes <= LUGGAGE_BYTES_MAX) {
    for (const settled of old.settled) lines.settle(settled);
    return null;
  }
  const message =
    `results of commands and calls of a hook that wait take ${bytes} bytes, and at most ${LUGGAGE_BYTES_MAX} ` +
    "move with keys: the shard stays as it is until they are fewer";
  return new Refusal("REJECTED", message);
}

function oldResultsOf({ engine, group }: LuggageContext, range: HashRange): OldResults {
  const status = engine.shardStanding(group)?.status;
  const state = status === "serving" || status === "copying" ? engine.shardState(group) : null;
  if (state === null) return { settled: [], bytes: 0 };
  return oldResults(state, range, engine.groupTime(group));
}

function rangeOf({ engine, group }: LuggageContext, step: StepCommand): HashRange | null {
  if (step.type === "begin") return step;
  const standing = step.type === "handOver" ? engine.shardStanding(group) : null;
  if (standing?.status !== "copying") return null;
  return { start: standing.movingStart, end: standing.movingEnd };
}
