/** Takes results of commands to the node whose callers wait for them, see `leader/ticket-results.ts`. */
import { asError } from "../client/failure.ts";
import { pause } from "../client/pause.ts";
import type { HostCalls } from "../cluster/calls.ts";
import { RESULTS_CALL } from "../host/foreign-results.ts";
import { RESULTS_AHEAD_MS, RESULTS_AHEAD_PAUSE_MS } from "../limits.ts";

/** The log's entries with the same results go the same way, and may leave no room for a while. */
export async function sendResults(
  calls: HostCalls,
  node: number,
  results: Uint8Array,
): Promise<unknown> {
  const until = performance.now() + RESULTS_AHEAD_MS;
  for (;;) {
    try {
      return await calls.call(node, { type: RESULTS_CALL, results }, RESULTS_AHEAD_MS);
    } catch (error) {
      if (asError(error).code !== "OVERLOADED" || performance.now() > until) throw error;
    }
    await pause(RESULTS_AHEAD_PAUSE_MS);
  }
}
