/**
 * The sender's side of a range transfer: `begin`, `handOver`, `finish`, `abort`.
 *
 * A split moves the upper part of the owned range; a merge moves all of it. The sender keeps
 * applying commands during the copy.
 */
import { TOMBSTONES_MAX } from "../../base/limits.ts";
import { packRetained } from "../../replica/machine/result.ts";
import type { Certificate, ShardCommand } from "../protocol/requests.ts";
import { isRange } from "../protocol/status.ts";
import { ChangeLog } from "./change-log.ts";
import type { ShardState } from "./state.ts";
import type { Copying, HandedOver } from "./status.ts";
import { DONE, endTransfer, overReply, rejected, type TransferReply } from "./transfer.ts";

/** Starts tracking the changes in a range. */
export function begin(
  state: ShardState,
  command: Extract<ShardCommand, { type: "begin" }>,
): TransferReply {
  const { transfer, to } = command;
  const over = overReply(state, transfer);
  if (over !== null) return over;
  const { status } = state;
  if ((status.type === "copying" || status.type === "handedOver") && status.transfer === transfer) {
    return { type: "begun", watermark: status.changes.since };
  }
  if (status.type !== "serving") return rejected(state, `transfer ${transfer} cannot begin`);
  if (!isRange(command) || command.start < state.start || command.end !== state.end) {
    const owned = `[${state.start}, ${state.end})`;
    const range = `[${command.start}, ${command.end})`;
    return rejected(state, `transfer ${transfer} of ${range} is not the upper part of ${owned}`);
  }
  const changes = new ChangeLog(state.clock);
  const range = { start: command.start, end: command.end };
  state.setStatus({ type: "copying", transfer, ...range, to, changes });
  return { type: "begun", watermark: changes.since };
}

/** Hands off the range. A repeated call returns the same certificate. */
export function handOff(state: ShardState, transfer: number, index: number): TransferReply {
  const over = overReply(state, transfer);
  if (over !== null) return over;
  const { status } = state;
  if (status.type === "handedOver" && status.transfer === transfer) {
    return { type: "handedOver", certificate: certificateOf(status) };
  }
  if (status.type !== "copying" || status.transfer !== transfer) {
    return rejected(state, `transfer ${transfer} has nothing to hand over`);
  }
  const { start, end: limit, to, changes } = status;
  const tally = state.tally(status);
  const handedOver: HandedOver = {
    type: "handedOver",
    transfer,
    start,
    end: limit,
    to,
    changes,
    tally,
    clock: state.clock,
    index,
    results: state.retained.within(start, limit),
    marks: state.retained.marks(),
  };
  state.setStatus(handedOver);
  state.own(state.start, start);
  state.keys -= tally.count;
  state.size = state.keys === 0 ? 0 : state.size - tally.size;
  return { type: "handedOver", certificate: certificateOf(handedOver) };
}

/** Drops the frozen entries, once the receiver has opened. */
export function finish(state: ShardState, transfer: number): TransferReply {
  const over = overReply(state, transfer);
  if (over !== null) return over;
  const { status } = state;
  if (status.type !== "handedOver" || status.transfer !== transfer) {
    return rejected(state, `transfer ${transfer} cannot be finished`);
  }
  state.drop(status.start, status.end);
  const isEmpty = state.start === state.end;
  state.setStatus(isEmpty ? { type: "drained", transfer, to: status.to } : { type: "serving" });
  endTransfer(state, transfer, "completed");
  return DONE;
}

/** Aborts a transfer that is still copying. */
export function abortSender(state: ShardState, status: Copying): TransferReply {
  for (const tombstone of status.changes.tombstones()) state.removeTombstone(tombstone);
  state.setStatus({ type: "serving" });
  endTransfer(state, status.transfer, "aborted");
  return DONE;
}

/**
 * Aborts a copy with too many tombstones, so that key churn cannot exhaust memory. The workflow
 * then receives `over`, and the transfer is planned again.
 */
export function boundTombstones(state: ShardState): void {
  const { copying } = state;
  if (copying === null) return;
  if (copying.changes.tombstoneCount > TOMBSTONES_MAX) abortSender(state, copying);
}

function certificateOf(status: HandedOver): Certificate {
  const { transfer, tally, clock, index, results, marks } = status;
  return {
    transfer,
    tally: tally.image(),
    clock,
    index,
    results: results.map(packRetained),
    marks,
  };
}
