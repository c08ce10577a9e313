/** Adds up the calls and the clients that the members report. */
import type { NodeReport, ReportsByNode } from "../reports/reports.ts";
import { addCounts, type CallCounts, callsView } from "../traffic/counts.ts";
import { busiest } from "../traffic/registry.ts";
import type { CallsView, ClientsView, ClientView } from "../types.ts";

/**
 * The calls of the responding members and of their clients. A member's counts end with its process,
 * while its clients keep theirs, so each total is at least that of the listed clients.
 */
export function sumCalls(reports: ReportsByNode): CallsView {
  const add = (sum: CallCounts, report: NodeReport | undefined) =>
    addCounts(sum, report?.traffic.counts ?? {});
  const counted = callsView([...reports.values()].reduce(add, {}));
  const { shown } = mergeClients(reports);
  const total = (of: keyof CallsView) => {
    const ofClients = shown.reduce((sum, client) => sum + client[of], 0);
    return Math.max(counted[of], ofClients);
  };
  return {
    commands: total("commands"),
    queries: total("queries"),
    localReads: total("localReads"),
    transactions: total("transactions"),
    failures: total("failures"),
  };
}

/** Each client once, as the member that heard from it last describes it. */
export function mergeClients(reports: ReportsByNode): ClientsView {
  const lists = [...reports.values()].flatMap((report) => report?.traffic.clients ?? []);
  const newest = new Map<string, ClientView>();
  for (const client of lists.flatMap(({ shown }) => shown)) {
    const { uptimeSeconds = -1 } = newest.get(client.name) ?? {};
    if (client.uptimeSeconds > uptimeSeconds) newest.set(client.name, client);
  }
  const total = new Set(lists.flatMap(({ ids }) => ids)).size;
  return { total, shown: busiest([...newest.values()]) };
}
