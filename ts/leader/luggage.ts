/**
 * What goes along with the keys of a range that moves: results that are not settled, and what a hook is yet to be told.
 * It goes in one piece and behind the hand-over, when there is no way back: so a range that has too much stays.
 *
 * A sender settles its results with its next command on the shard, which never comes from a node that is gone or has no
 * more use for it. Where that lets the range move, the leader settles those of silent ones in their place: a request that
 * comes again then gets `STALE` and is not applied, and later ones of the sender are taken as ever.
 */
import { LUGGAGE_BYTES_MAX, UNSETTLED_RESULTS_MS } from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import type { HashRange } from "../shard/status.ts";
import type { Lines } from "./lines.ts";
import type { StepCommand } from "./steps.ts";

/** Whose keys move. */
export interface LuggageContext {
  readonly engine: Pick<NativeEngine, "luggage" | "shardStanding" | "groupTime">;
  readonly group: number;
}

/** Why a step is not to be taken, if it is one that moves too much. Otherwise it has to go into the next entry of `lines`. */
export function luggageFault(
  context: LuggageContext,
  step: StepCommand,
  lines: Pick<Lines, "settle" | "busy">,
): Refusal | null {
  const range = rangeOf(context, step);
  if (range === null) return null;
  const { engine, group } = context;
  let { bytes, senders } = engine.luggage(group, range.start, range.end);
  // Their lines come before the step.
  for (const { hash, brought, isShown, bytes: valueBytes } of lines.busy()) {
    // A hook has the result once more, and the value as it was.
    if (hash >= range.start && hash < range.end)
      bytes += isShown ? 2 * brought + valueBytes : brought;
  }
  if (bytes <= LUGGAGE_BYTES_MAX) return null;
  const now = engine.groupTime(group);
  const silent = senders.filter(({ heardAt }) => now - heardAt >= UNSETTLED_RESULTS_MS);
  if (silent.reduce((left, sender) => left - sender.bytes, bytes) <= LUGGAGE_BYTES_MAX) {
    for (const sender of silent) lines.settle(sender);
    return null;
  }
  const message =
    `results of commands and calls of a hook that wait take ${bytes} bytes, and at most ${LUGGAGE_BYTES_MAX} ` +
    "move with keys: the shard stays as it is until they are fewer";
  return new Refusal("REJECTED", message);
}

function rangeOf({ engine, group }: LuggageContext, step: StepCommand): HashRange | null {
  if (step.type === "begin") return step;
  const standing = step.type === "handOver" ? engine.shardStanding(group) : null;
  if (standing?.status !== "copying") return null;
  return { start: standing.movingStart, end: standing.movingEnd };
}
