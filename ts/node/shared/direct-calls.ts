/**
 * Calls between the client and the member of a shared node that run in one process. Over loopback,
 * a command on a small object takes about twice the CPU time, and a query 30 times as much.
 */
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import type { Core } from "../core/core.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";

/** How long a closing client waits for its commands, as long as its engine would. */
const CLOSE_WAIT_MS = 5_000;
const CLOSE_POLL_MS = 1;

/**
 * Gives the client the member's local fast paths until the member starts closing. Call it before
 * the member has shards, whose cached keys record the order of the client's commands.
 *
 * The client keeps its session and its request numbers. A direct command that the member hands
 * back is therefore retried over the network like any other, and deduplicated by the next member.
 */
export function connectDirectly(client: Gateway, member: Gateway): void {
  member.core.caller = client.core;
  member.keyspaces.caller = client.keyspaces;
  client.core.localMember = member.core;
  client.keyspaces.localMember = member.keyspaces;
  member.core.onClosing = () => {
    client.core.localMember = undefined;
    client.keyspaces.localMember = undefined;
    // Later commands no longer see the cached keys, which name the direct commands before them.
    client.core.client.fenceAll();
  };
}

/** Waits for a closing client's direct commands. Its engine waits only for those that it sent. */
export async function finishDirectCalls(client: Core): Promise<void> {
  const areDone = () => client.localMember === undefined || !client.client.awaitsAnswers;
  await repeatUntil(new Deadline(CLOSE_WAIT_MS), CLOSE_POLL_MS, areDone);
}
