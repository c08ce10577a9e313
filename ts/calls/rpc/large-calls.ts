/** RPCs with large payloads. They share a send queue with replication, so it may be full. */

import { Deadline } from "../../base/flow/deadline.ts";
import { retryUntil } from "../../base/flow/retry.ts";
import { RESULTS_CALL } from "../../replica/host/forwarded-results.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import { asError } from "../call.ts";
import type { NodeRpc, RpcMessage } from "./node-rpc.ts";

/** Timeout for sending command results to the caller's node. */
const RESULTS_SEND_MS = 5_000;
/** Retry delay for a large RPC that finds the send queue full. */
const CALL_QUEUE_FULL_RETRY_MS = 20;

/**
 * Calls a node, retrying on `OVERLOADED`. The timeout applies separately to the retries and to the
 * reply.
 */
export function callWithBackpressure(
  calls: NodeRpc,
  node: number,
  message: RpcMessage,
  milliseconds: number,
): Promise<unknown> {
  return retryUntil(
    new Deadline(milliseconds),
    CALL_QUEUE_FULL_RETRY_MS,
    () => calls.call(node, message, milliseconds),
    (error) => asError(error).code === "OVERLOADED",
  );
}

/** Sends the results of forwarded commands to the node that submitted them. */
export async function sendResults(
  calls: NodeRpc,
  to: SessionId,
  results: Uint8Array,
): Promise<number> {
  const reply = await callWithBackpressure(
    calls,
    to.node,
    { type: RESULTS_CALL, results },
    RESULTS_SEND_MS,
  );
  const { incarnation, acknowledged } = Object(reply) as Readonly<Record<string, unknown>>;
  return incarnation === to.incarnation && Number.isSafeInteger(acknowledged)
    ? Number(acknowledged)
    : 0;
}
