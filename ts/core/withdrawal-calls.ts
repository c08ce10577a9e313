/** Word of commands that are taken back (`client/withdrawals.ts`), on its way to their leader and there. */
import { type ClientContext, DEFAULT_CALL_MS } from "../client/call.ts";
import type { CallMessage, HostCalls } from "../cluster/calls.ts";
import { RaftKVError } from "../errors.ts";
import type { Host } from "../host/host.ts";
import type { SessionId } from "../machine/kept-machine.ts";

/** Type of the calls. */
const WITHDRAW_CALL = "withdraw";

/** Answers such calls from now on, and returns what makes them. `members` may have a replica of a group. */
export function withdrawalCalls(
  host: Host,
  calls: HostCalls,
  own: SessionId,
  members: (group: number) => readonly number[],
): ClientContext["withdraw"] {
  calls.handle(WITHDRAW_CALL, (message, caller) => answer(host, message, caller));
  return (group, requests, heard) => {
    const message = { type: WITHDRAW_CALL, group, requests };
    const leader = host.replica(group)?.leader ?? 0;
    const ask = async (node: number) =>
      node === own.node ? answer(host, message, own) : calls.call(node, message, DEFAULT_CALL_MS);
    for (const node of leader === 0 ? members(group) : [leader]) {
      // Earlier releases refuse the call, and run the commands.
      ask(node).then(
        (applied) => typeof applied === "number" && heard(applied),
        () => undefined,
      );
    }
  };
}

/** The last entry that the group has applied, if this node runs its commands. */
function answer(host: Host, { group, requests }: CallMessage, sender: SessionId): number | null {
  if (typeof group !== "number" || !Array.isArray(requests) || !requests.every(Number.isInteger)) {
    throw new RaftKVError("INVALID_ARGUMENT", "the word of withdrawn commands cannot be read");
  }
  const replica = host.replica(group);
  if (!replica?.leading || replica.kept === null) return null;
  replica.kept.withdraw(sender, requests);
  return replica.kept.applied;
}
