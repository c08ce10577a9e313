/** etcd on this machine, with its Node client. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Contender } from "./contender.ts";
import {
  freePorts,
  LOOPBACK,
  type Network,
  type PackageLoader,
  type Server,
  startServer,
} from "./peers.ts";

const START_MS_MAX = 30_000;

interface Put {
  exec(): Promise<unknown>;
}

export interface EtcdTxnReply {
  readonly succeeded: boolean;
  readonly responses: readonly {
    response_range?: { kvs: { key: Buffer; value: Buffer; mod_revision: string }[] };
  }[];
}

export interface EtcdClient {
  kv: { txn(request: object): Promise<EtcdTxnReply> };
  put(key: string): { value(value: string): Put };
  get(key: string): { string(): Promise<string | null> };
  maintenance: { status(): Promise<{ leader: string; header: { member_id: string } }> };
  close(): void;
}

/** Starts a cluster with default durability, and returns its client URLs. */
export async function startEtcdCluster(
  directory: string,
  members: number,
  { listen, dial }: Network = LOOPBACK,
): Promise<{ servers: Server[]; urls: string[] }> {
  const ports = await freePorts(members * 2);
  const all = Array.from({ length: members }, (_, at) => {
    return { name: `etcd-${at}`, client: ports[2 * at], peer: ports[2 * at + 1] };
  });
  const cluster = all.map(({ name, peer }) => `${name}=http://${dial}:${peer}`).join(",");
  const servers = all.map(({ name, client, peer }) =>
    startServer("etcd", [
      ...["--name", name, "--data-dir", join(directory, name), "--initial-cluster", cluster],
      ...["--listen-client-urls", `http://${listen}:${client}`],
      ...["--advertise-client-urls", `http://${dial}:${client}`],
      ...["--listen-peer-urls", `http://${listen}:${peer}`],
      ...["--initial-advertise-peer-urls", `http://${dial}:${peer}`],
      ...["--log-level", "error"],
    ]),
  );
  const urls = all.map(({ client }) => `http://${dial}:${client}`);
  return { servers: await Promise.all(servers), urls };
}

function connectEtcd(peers: PackageLoader, hosts: readonly string[]): EtcdClient {
  const { Etcd3 } = peers.load("etcd3") as { Etcd3: new (options: object) => EtcdClient };
  return new Etcd3({ hosts });
}

export function operationsOf(client: EtcdClient): Pick<Contender, "get" | "set"> {
  return {
    set: (key, value) => client.put(key).value(value).exec(),
    get: (key) => client.get(key).string(),
  };
}

/** Connects to the leader only, which saves each call a hop. Reads are linearizable. */
export async function connectEtcdLeader(
  peers: PackageLoader,
  urls: readonly string[],
): Promise<EtcdClient> {
  for (const end = performance.now() + START_MS_MAX; performance.now() < end; await sleep(100)) {
    for (const url of urls) {
      const client = connectEtcd(peers, [url]);
      const status = await client.maintenance.status().catch(() => null);
      if (status !== null && status.leader === status.header.member_id) return client;
      client.close();
    }
  }
  throw new Error("timed out waiting for an etcd leader");
}
