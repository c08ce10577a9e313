/** Registers this node's modules in the fleet, even if it was purged and has to rejoin first. */
import { RaftKVError } from "../../base/errors.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { JOIN_RETRY_MS, REJOIN_WAIT_MS } from "../../base/limits.ts";
import type { NodeContext } from "../node-context.ts";
import type { FleetCommand } from "../placement/commands.ts";

/** Retries until the node has rejoined, unless it is leaving. @throws `TIMEOUT` */
export async function announceModules(
  core: Pick<NodeContext, "nodeId" | "fleetRequest">,
  modules: readonly string[],
  isLeaving: () => boolean,
): Promise<void> {
  const isDone = await retryUntilRejoined(async () => {
    const { ok } = await core.fleetRequest({ type: "bindModules", node: core.nodeId, modules });
    return ok || isLeaving();
  });
  if (!isDone) throw rejoinTimeoutError();
}

/** Retries an operation that fails until the node has rejoined. Returns false on timeout. */
export function retryUntilRejoined(succeeds: () => boolean | Promise<boolean>): Promise<boolean> {
  return repeatUntil(new Deadline(REJOIN_WAIT_MS), JOIN_RETRY_MS, succeeds);
}

/** The error for a call that timed out waiting for the rejoin. */
export function rejoinTimeoutError(): RaftKVError {
  const message = "this node has not rejoined the cluster yet; retry once it has";
  return new RaftKVError("TIMEOUT", message);
}

/** Whether application startup waits for this command. */
export function isStartupCommand(command: FleetCommand): boolean {
  if (command.type === "addGroup") return command.system === true;
  return command.type === "bindModules" && command.modules.length > 0;
}
