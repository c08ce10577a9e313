/** The RPC that cancels commands which their leader has not run yet. */

import { RaftKVError } from "../../base/errors.ts";
import { may } from "../../base/roles.ts";
import { type ClientContext, DEFAULT_CALL_MS } from "../../calls/call.ts";
import type { Caller, NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import type { Host } from "../../replica/host/host.ts";
import type { SessionId } from "../../replica/machine/native-machine.ts";
import { isShard } from "../../shard/protocol/hosted-shard.ts";

/** The RPC name. */
const WITHDRAW_CALL = "withdraw";

/**
 * Registers the handler and returns the function that sends cancellations. If the leader is
 * unknown, they go to all `members`.
 */
export function registerCancellationRpc(
  host: Host,
  calls: NodeRpc,
  own: SessionId,
  members: (group: number) => readonly number[],
): ClientContext["withdraw"] {
  calls.handle(WITHDRAW_CALL, (message, caller) => handleCancellation(host, message, caller), {
    fromClients: true,
    fromRoles: true,
  });
  return (group, requests, onCancelled) => {
    const message = { type: WITHDRAW_CALL, group, requests };
    const leader = host.replica(group)?.leader ?? 0;
    const ask = async (node: number) =>
      node === own.node
        ? handleCancellation(host, message, own)
        : calls.call(node, message, DEFAULT_CALL_MS);
    for (const node of leader === 0 ? members(group) : [leader]) {
      ask(node).then(
        (applied) => typeof applied === "number" && onCancelled(applied),
        () => undefined,
      );
    }
  };
}

/** Cancels the commands and returns the applied index, if this node leads the native shard. */
function handleCancellation(
  host: Host,
  { group, requests }: RpcMessage,
  sender: SessionId & Pick<Caller, "role">,
): number | null {
  if (typeof group !== "number" || !Array.isArray(requests) || !requests.every(Number.isInteger)) {
    throw new RaftKVError("INVALID_ARGUMENT", "the cancellation request is malformed");
  }
  const replica = host.replica(group);
  if (!replica?.leading || replica.native === null) return null;
  // The engine has refused such a caller's commands.
  const { machine } = replica;
  if (sender.role && !(isShard(machine) && may(sender.role, "write", machine.keyspace)))
    return null;
  replica.native.withdraw(sender, requests);
  return replica.native.applied;
}
