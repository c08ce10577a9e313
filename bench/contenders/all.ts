/** The contenders of the ordinary workloads: raft-kv first, then ceilings, then the peers found. */
import { join } from "node:path";
import type { Context } from "../suite.ts";
import { mapCeiling } from "./ceilings.ts";
import type { Contender } from "./contender.ts";
import { lmdb, sqlite } from "./embedded.ts";
import { etcd } from "./etcd.ts";
import type { Peers } from "./peers.ts";
import { raftKv } from "./raft-kv.ts";
import { redis } from "./redis.ts";

/** Opens a peer, on one process. */
export function openPeer(
  name: Peers["found"][number],
  peers: Peers,
  directory: string,
): Promise<Contender> {
  const open = {
    lmdb: () => lmdb(peers, directory),
    "better-sqlite3": () => sqlite(peers, directory),
    redis: () => redis(peers, directory),
    etcd: () => etcd(peers, directory, 1),
  };
  return open[name]();
}

/** Opens one node of raft-kv, the Map, and each peer that was found and starts. */
export async function openAll({ directory, peers, say }: Context): Promise<Contender[]> {
  const own = await raftKv(join(directory, "store"));
  const map = await mapCeiling();
  const others = await openPeers(peers.found, (name) => openPeer(name, peers, directory), say);
  return [own, map, ...others];
}

/** Opens peers side by side, and says of those that do not start that they are left out. */
export async function openPeers<Name extends string, Opened = Contender>(
  names: readonly Name[],
  open: (name: Name) => Promise<Opened>,
  say: Context["say"],
): Promise<Opened[]> {
  const opened = names.map(async (name) => {
    try {
      return [await open(name)];
    } catch (error) {
      say(`  ${name} is skipped: ${error}`);
      return [];
    }
  });
  return (await Promise.all(opened)).flat();
}
