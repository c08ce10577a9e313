/** The check that nobody starves while a majority is healthy. */
import type { ChaosNode } from "./support/chaos-node.ts";

/** Covers a failover, and the recovery of a dead process's locks or leases, on a busy machine. */
const STALL_MS_MAX = 10_000;
/** Longer than the bound, since stalls of the processes themselves do not count. */
const WATCHED_MS = 40_000;

/** A node's slowest probe and its duration. */
export interface ProbeResult {
  readonly name: string;
  readonly milliseconds: number;
  /** How many of those milliseconds the process itself was stalled. */
  readonly stalled: number;
}

/** The slowest probe of all nodes. A stall on any node may have delayed it, and is deducted. */
export async function slowestProbe(
  nodes: readonly ChaosNode[],
  probe: (node: ChaosNode) => Promise<ProbeResult>,
): Promise<ProbeResult> {
  const results = await Promise.all(
    nodes.map(async (node) => {
      const result = await probe(node);
      return { ...result, name: `${result.name} at node ${node.index}` };
    }),
  );
  const slowest = results.reduce((a, b) => (a.milliseconds > b.milliseconds ? a : b));
  const stalled = results.reduce((sum, result) => sum + result.stalled, 0);
  const milliseconds = Math.max(0, Math.round(slowest.milliseconds - stalled));
  return { name: slowest.name, milliseconds, stalled };
}

/** Waits until every caller and worker of these nodes has completed something. @throws if late */
export async function checkProgress(nodes: readonly ChaosNode[], when: string): Promise<void> {
  const { name, milliseconds, stalled } = await slowestProbe(nodes, (node) =>
    node.call<ProbeResult>("untilProgress", WATCHED_MS),
  );
  if (milliseconds > STALL_MS_MAX || milliseconds + stalled >= WATCHED_MS)
    throw new Error(`${name} completed nothing for ${milliseconds} ms ${when}`);
}
