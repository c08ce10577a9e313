/**
 * A/B comparison of two builds on three-process clusters. Each process leads a third of the data
 * and runs clients for all of it.
 */
import { join } from "node:path";
import { type Callers, runCallers } from "./callers.ts";
import { CALLS, type Comparison, type Rate, samplePairs } from "./compare.ts";
import { type Cluster, startCluster } from "./contenders/cluster.ts";
import { fill } from "./contenders/contender.ts";
import { operationsOf, registers } from "./contenders/raft-kv.ts";
import { currentNetwork } from "./headline/delay.ts";
import type { Context } from "./suite.ts";

/** Measures clusters of both builds, interleaved. Odd rounds start the other build first. */
export async function measureClusterRound(
  round: number,
  folder: string,
  { directory, extent }: Pick<Context, "directory" | "extent">,
): Promise<Comparison[]> {
  const isOwnFirst = round % 2 === 0;
  const folders = isOwnFirst ? [undefined, folder] : [folder, undefined];
  const clusters: Cluster[] = [];
  try {
    for (const [at, of] of folders.entries()) {
      const place = join(directory, `${round}-${at}`);
      const cluster = await startCluster(place, currentNetwork(), of);
      clusters.push(cluster);
      for (const name of cluster.keyspaces) {
        await fill(operationsOf(await cluster.node.kv.bindKeyspace(name, registers)));
      }
    }
    const [own, other] = isOwnFirst ? clusters : clusters.toReversed();
    if (own === undefined || other === undefined) throw new Error("expected two clusters");
    const comparisons: Comparison[] = [];
    for (const what of CALLS) {
      for (const clients of extent.clients) {
        const callers = { what, clients, seconds: extent.seconds, bytes: extent.bytes };
        const samplerOf = (cluster: Cluster) => () => runEverywhere(cluster, callers);
        const pairs = await samplePairs(samplerOf(own), samplerOf(other), isOwnFirst);
        comparisons.push({ what: `${what} on each of three processes`, clients, pairs });
      }
    }
    return comparisons;
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.close()));
  }
}

async function runEverywhere(
  { node, members, keyspaces }: Cluster,
  callers: Omit<Callers, "keyspaces">,
): Promise<Rate> {
  const request = { ...callers, keyspaces };
  const rates = await Promise.all([
    runCallers(node, request),
    ...members.map((member) => member.call("runCallers", request)),
  ]);
  const perSecond = rates.reduce((sum, rate) => sum + rate.perSecond, 0);
  const cpu = rates.reduce((sum, rate) => sum + rate.perSecond * rate.cpuMicroseconds, 0);
  return { perSecond, cpuMicroseconds: cpu / Math.max(1, perSecond) };
}
