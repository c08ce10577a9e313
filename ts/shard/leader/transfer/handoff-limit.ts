/**
 * Limits the state that moves with a range's keys: unacknowledged results and pending hook events.
 * It is sent in one message after the handoff, when the transfer can no longer be aborted, so an
 * oversized transfer is rejected beforehand.
 */

import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import { Refusal } from "../../../replica/machine/machine.ts";
import type { StepCommand } from "../../format/entry.ts";
import type { HashRange } from "../../protocol/status.ts";
import type { KeyQueues } from "../write/key-queues.ts";

/** Bytes of results and hook events that move with a range. A message holds 66 MiB. */
const HANDOFF_BYTES_MAX: number = 32 * 1024 * 1024;
/** Time after a node's last command on a shard when its results stop blocking a transfer. */
export const UNACKNOWLEDGED_RESULTS_MS: number = 10 * 60_000;
/** Silent senders acknowledged at once, since the entry must list them all. */
export const SILENT_SENDERS_MAX = 128;

/** The source shard of a transfer. */
export interface HandoffContext {
  readonly engine: Pick<NativeEngine, "handoffSize" | "shardInfo" | "groupTime">;
  readonly group: number;
}

/**
 * Returns a refusal if the step would move too much state. Otherwise the step must go into the next
 * entry.
 *
 * A sender acknowledges results with its next command on the shard, which may never come. If it
 * lets the range move, the leader acknowledges on behalf of silent senders. A retry of such a
 * request gets `STALE` and is not applied; the sender's later requests are unaffected.
 */
export function checkHandoffLimit(
  context: HandoffContext,
  step: StepCommand,
  queues: Pick<KeyQueues, "acknowledge" | "busy">,
): Refusal | null {
  const range = rangeOf(context, step);
  if (range === null) return null;
  const { engine, group } = context;
  let { bytes, senders } = engine.handoffSize(group, range.start, range.end);
  // Pending batches are applied before the step.
  for (const { hash, extraBytes, hasHookEvents, bytes: valueBytes } of queues.busy()) {
    // A hook event holds a second copy of the result, and the before image.
    if (hash >= range.start && hash < range.end)
      bytes += hasHookEvents ? 2 * extraBytes + valueBytes : extraBytes;
  }
  if (bytes <= HANDOFF_BYTES_MAX) return null;
  const now = engine.groupTime(group);
  const silent = senders
    .filter(({ heardAt }) => now - heardAt >= UNACKNOWLEDGED_RESULTS_MS)
    .sort((a, b) => b.bytes - a.bytes)
    .slice(0, SILENT_SENDERS_MAX);
  if (silent.reduce((left, sender) => left - sender.bytes, bytes) <= HANDOFF_BYTES_MAX) {
    for (const sender of silent) queues.acknowledge(sender);
    return null;
  }
  const message =
    `unacknowledged results and pending hook events take ${bytes} bytes, and at most ${HANDOFF_BYTES_MAX} ` +
    "can move with a range. The shard cannot split or merge until they drain";
  return new Refusal("REJECTED", message);
}

function rangeOf({ engine, group }: HandoffContext, step: StepCommand): HashRange | null {
  if (step.type === "begin") return step;
  const info = step.type === "handOver" ? engine.shardInfo(group) : null;
  if (info?.status !== "copying") return null;
  return { start: info.movingStart, end: info.movingEnd };
}
