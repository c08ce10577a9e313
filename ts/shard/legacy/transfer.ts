/** Helpers shared by the sender and receiver of a legacy range transfer. */

import { Refusal } from "../../replica/machine/machine.ts";
import type { ShardReply } from "../protocol/requests.ts";
import type { ShardState } from "./state.ts";
import type { EndedTransfer } from "./status.ts";

/** The unencoded reply to a transfer command. */
export type TransferReply = ShardReply | Refusal;

/** The success reply without data. */
export const DONE: ShardReply = { type: "done" };

/** The number of the transfer that runs on a shard, or `null`. */
export function runningTransfer(state: ShardState): number | null {
  switch (state.status.type) {
    case "copying":
    case "handedOver":
    case "awaiting":
    case "extending":
      return state.status.transfer;
    default:
      return null;
  }
}

/** Returns the `over` reply if the transfer has ended on this shard, otherwise `null`. */
export function overReply(state: ShardState, transfer: number): ShardReply | null {
  const running = runningTransfer(state);
  const { ended } = state;
  if (ended !== null && transfer <= ended.transfer) {
    return { type: "over", outcome: transfer === ended.transfer ? ended.outcome : "unknown" };
  }
  // A shard's transfers run sequentially, in numeric order.
  if (running !== null && transfer < running) return { type: "over", outcome: "unknown" };
  return null;
}

/** Records a transfer's outcome. */
export function endTransfer(
  state: ShardState,
  transfer: number,
  outcome: EndedTransfer["outcome"],
): void {
  state.ended = { transfer, outcome };
}

/** Creates a refusal that includes the shard's status. */
export function rejected(state: ShardState, message: string): Refusal {
  const running = runningTransfer(state);
  const transfer = running === null ? "" : ` in transfer ${running}`;
  const shard = `shard of group ${state.group} of keyspace ${JSON.stringify(state.keyspace)}`;
  return new Refusal("REJECTED", `${message}; ${shard} is ${state.status.type}${transfer}`);
}
