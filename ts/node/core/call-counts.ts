/** Collects the call counters of this process, and reports them if it is not a member. */
import { type CallCounts, tallyOf } from "../../admin/traffic/counts.ts";
import { CallReporter } from "../../admin/traffic/reporter.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { Coordinator } from "../../calls/transactions/coordinator.ts";
import type { CommandSender } from "../../calls/write/commands.ts";
import type { FleetState } from "../../cluster/placement/state.ts";
import type { KeyspacesPort, SharedMember } from "./ports.ts";

/** The parts of `Core` that count or report calls. */
interface CallingNode {
  readonly client: CommandSender;
  readonly coordinator: Coordinator;
  readonly keyspaces: KeyspacesPort | undefined;
  readonly calls: NodeRpc;
  readonly fleet: FleetState;
  readonly sharedMember: SharedMember | undefined;
  readonly controller: { isReachable(node: number): boolean };
}

/** The calls that the application has made through this core. */
export function ownCallCounts({ client, coordinator, keyspaces }: CallingNode): CallCounts {
  const [own, transactions] = [client.metrics, coordinator.metrics];
  const { queries = 0, localReads = 0, durations = [] } = keyspaces?.metrics.queryTotals() ?? {};
  return {
    calls: { commands: own.commands, queries, localReads, transactions: transactions.commits },
    commandRetries: { ...own.retries },
    transactionRetries: { ...transactions.retries },
    commandFailures: Object.fromEntries(own.failures),
    queryFailures: Object.fromEntries(own.queryFailures),
    transactionFailures: transactions.errors(),
    commandLatency: tallyOf([own.allDurations]),
    queryLatency: tallyOf(durations),
    transactionLatency: tallyOf([transactions.durations]),
  };
}

/** Reports a client's calls to any member, or a shared process's to its own. */
export function reportCalls(core: CallingNode): CallReporter {
  return new CallReporter({
    calls: core.calls,
    members: () =>
      [...core.fleet.nodes.keys()].filter(
        (id) => core.sharedMember === undefined || id === core.sharedMember.node,
      ),
    isReachable: (member) => core.controller.isReachable(member),
    counts: () => {
      core.keyspaces?.metrics.timeNextQueries();
      return ownCallCounts(core);
    },
    inFlight: () => core.client.inFlight,
  });
}
