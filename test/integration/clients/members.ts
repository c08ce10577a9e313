/** Members in this process, and clients of them that are closed after each test. */
import { afterEach } from "vitest";
import {
  type ClientOptions,
  connect,
  type Key,
  type Keyspace,
  type NodeOptions,
  type RaftKVClient,
  type RaftKVNode,
} from "../../../ts/index.ts";
import { startCluster } from "../node/support/cluster.ts";
import { counterModule } from "../node/support/modules.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";

export const SECRET = "the-secret-of-the-members";
export const CLIENT_SECRET = "the-secret-of-the-clients";
/** Billing is in the middle of a rotation. */
export const ROLES = {
  analyst: { secret: "the-secret-of-the-analyst", read: ["orders", "counts", "mail"] },
  billing: {
    secret: ["the-new-secret-of-billing", "the-old-secret-of-billing"],
    read: ["orders", "counts"],
    write: ["invoices", "mail"],
  },
} as const;
export const ONE_SHARD = { maxShards: 1 };

const clients: RaftKVClient[] = [];
afterEach(async () => {
  await Promise.all(clients.splice(0).map((client) => client.close()));
});

export async function newClient(
  seeds: readonly string[],
  options: ClientOptions = {},
): Promise<RaftKVClient> {
  const client = await connect({ seeds, logger: null, connectTimeout: 30_000, ...options });
  clients.push(client);
  return client;
}

/** Opens the keyspace "counts" on a member or a client. */
export async function openCounts({ kv }: Pick<RaftKVNode, "kv">) {
  await kv.init();
  return kv.openKeyspace("counts", counterModule, null, ONE_SHARD);
}

/** A keyspace's handle, without opening it. */
export function handleOf(kv: RaftKVNode["kv"], name: string) {
  type Handle = Keyspace<Key, unknown, unknown, unknown, unknown>;
  return (kv as unknown as { keyspace(name: string): Handle }).keyspace(name);
}

/** Starts durable members that serve the keyspace "counts". */
export async function startMembers(count: number, options: NodeOptions = {}) {
  const settings: NodeOptions = { ...QUICK, durability: "buffered", ...options };
  const { nodes, addresses } = await startCluster(count, settings, scratchDirectory);
  await Promise.all(nodes.map(openCounts));
  return { nodes, member: nodes[0] as RaftKVNode, seeds: addresses };
}
