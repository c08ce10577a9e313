/** Asks a Redis server whether it has all the keys. It may refuse any of these commands. */
import type { RedisConnection } from "./redis-connection.ts";

/** The number of databases in Redis's default configuration. */
const DATABASES_DEFAULT = 16;

/** Describes why the server may have only part of the data, with the remedy. */
export async function findGaps(redis: RedisConnection): Promise<string[]> {
  // Access rules often forbid INFO, but cannot forbid HELLO. Servers without HELLO have no rules.
  const replies = await redis.pipeline([["INFO"], ["HELLO", "2"], ["CLUSTER", "INFO"]]);
  const [info, hello, cluster] = replies.map(String) as [string, string, string];
  const gaps: string[] = [];
  const isCluster = info.includes("cluster_enabled:1") || hello.includes("mode,cluster");
  const hasAllSlots = /cluster_slots_assigned:16384\b.*cluster_size:1\b/s.test(cluster);
  // A primary without slots sees the same cluster as the one that has them all.
  if (isCluster && !(hasAllSlots && (await ownsSlots(redis)))) {
    gaps.push("is one node of a Redis Cluster: import from each primary");
  }
  if (/master_link_status:down|master_sync_in_progress:1/.test(info)) {
    gaps.push("is a replica that is out of sync: import from its primary, with --overwrite");
  } else if (hello.includes("role,replica") && !info.includes("master_link_status:up")) {
    gaps.push("is a replica that may be out of sync: allow INFO, or import from its primary");
  }
  return gaps;
}

async function ownsSlots(redis: RedisConnection): Promise<boolean> {
  const [reply] = await redis.pipeline([["TYPE", ""]]);
  return !(reply instanceof Error);
}

/** The numbers of the databases that have keys. The connection may end up in another database. */
export async function databasesWithKeys(redis: RedisConnection): Promise<number[]> {
  const [info] = await redis.pipeline([["INFO", "keyspace"]]);
  if (!(info instanceof Error)) {
    return [...String(info).matchAll(/^db(\d+):keys=[1-9]/gm)].map(([, number]) => Number(number));
  }
  const numbers = [...Array(DATABASES_DEFAULT).keys()];
  const replies = await redis.pipeline(numbers.flatMap((at) => [["SELECT", `${at}`], ["DBSIZE"]]));
  return numbers.filter((at) => replies[2 * at] === "OK" && Number(replies[2 * at + 1]) > 0);
}
