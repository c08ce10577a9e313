/** Every workload of the suite, in the order in which they run. */
import type { Workload } from "./suite.ts";
import { alarms } from "./workloads/alarms.ts";
import { backups } from "./workloads/backups.ts";
import { bursts } from "./workloads/bursts.ts";
import { cache } from "./workloads/cache.ts";
import { client } from "./workloads/client.ts";
import { cluster, failover } from "./workloads/cluster.ts";
import { conversion } from "./workloads/conversion.ts";
import { documents } from "./workloads/documents.ts";
import { expiry } from "./workloads/expiry.ts";
import { filling } from "./workloads/filling.ts";
import { growing } from "./workloads/growing.ts";
import { idle, idleMembers, idleQueues } from "./workloads/idle.ts";
import { ids } from "./workloads/ids.ts";
import { importing } from "./workloads/import.ts";
import { large } from "./workloads/large.ts";
import { largeAnswers } from "./workloads/large-answers.ts";
import { largeValues } from "./workloads/large-values.ts";
import { limits } from "./workloads/limits.ts";
import { listing, orderedFilling, snapshotEntries } from "./workloads/listing.ts";
import { manyKeys } from "./workloads/many-keys.ts";
import { outage } from "./workloads/outage.ts";
import { overload } from "./workloads/overload.ts";
import { pointUploads } from "./workloads/point-uploads.ts";
import { prefixes } from "./workloads/prefixes.ts";
import {
  queue,
  queueBacklog,
  queueCluster,
  queueDrain,
  queueTransactions,
} from "./workloads/queue.ts";
import { gets, mixed, sets, updates } from "./workloads/registers.ts";
import { replicas } from "./workloads/replicas.ts";
import { resting } from "./workloads/resting.ts";
import { restorePoints } from "./workloads/restore-points.ts";
import { restores } from "./workloads/restores.ts";
import { rolling } from "./workloads/rolling.ts";
import { sellOut } from "./workloads/sell-out.ts";
import { sessions } from "./workloads/sessions.ts";
import { setMany } from "./workloads/set-many.ts";
import { largestShard, shardSize } from "./workloads/shard-size.ts";
import { shards } from "./workloads/shards.ts";
import { split } from "./workloads/split.ts";
import { splits } from "./workloads/splits.ts";
import { spreading } from "./workloads/spreading.ts";
import { store } from "./workloads/store.ts";
import { streams } from "./workloads/streams.ts";
import { structured } from "./workloads/structured.ts";
import { transactions } from "./workloads/transactions.ts";
import { waiting } from "./workloads/waiting.ts";
import { watching } from "./workloads/watching.ts";

export const WORKLOADS: readonly Workload[] = [
  ...[sets, gets, mixed, updates, documents, structured, largeValues, expiry, alarms, watching],
  ...[shards, filling, manyKeys, large, resting, replicas, split, splits, growing, spreading],
  ...[shardSize, largestShard, ids],
  ...[orderedFilling, listing, snapshotEntries, prefixes],
  ...[
    store,
    sessions,
    limits,
    cache,
    queue,
    queueBacklog,
    queueCluster,
    queueDrain,
    queueTransactions,
    streams,
    waiting,
  ],
  ...[cluster, failover, rolling, outage, bursts],
  ...[client, overload, largeAnswers, backups, restores, importing, idle, idleMembers, idleQueues],
  ...[transactions, sellOut, setMany, conversion, restorePoints, pointUploads],
];

/** Selects workloads by name, in suite order. Throws on an unknown name. */
export function workloadsOf(names: readonly string[]): Workload[] {
  const unknown = names.filter((name) => !WORKLOADS.some((workload) => workload.name === name));
  if (unknown.length > 0) throw new Error(`no such workload: ${unknown.join(", ")}`);
  return WORKLOADS.filter(({ name }) => names.includes(name));
}
