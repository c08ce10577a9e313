/** The workloads outside the headline set, in the order in which they run. */
import type { Workload } from "./suite.ts";
import { failover } from "./workloads/failover.ts";
import { idle } from "./workloads/idle.ts";
import { memory } from "./workloads/memory.ts";
import { resharding } from "./workloads/resharding.ts";
import { training } from "./workloads/training.ts";
import { transactions } from "./workloads/transactions.ts";

export const WORKLOADS: readonly Workload[] = [
  memory,
  idle,
  failover,
  resharding,
  transactions,
  training,
];

/** Selects workloads by name, in suite order. Throws on an unknown name. */
export function workloadsOf(names: readonly string[]): Workload[] {
  const unknown = names.filter((name) => !WORKLOADS.some((workload) => workload.name === name));
  if (unknown.length > 0) throw new Error(`no such workload: ${unknown.join(", ")}`);
  return WORKLOADS.filter(({ name }) => names.includes(name));
}
