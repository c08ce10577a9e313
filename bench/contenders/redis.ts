/** Redis with `appendfsync always`: one server, and a primary that waits for one of two replicas. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";

import {
  freePorts,
  LOOPBACK,
  type Network,
  type PackageLoader,
  type Server,
  startServer,
} from "./peers.ts";

const WAIT_MS_MAX = 5000;

export type Command = readonly (string | number)[];

/** Blocks until one replica has the connection's writes, and returns the number that have them. */
export const WAIT_FOR_REPLICA: Command = ["wait", 1, WAIT_MS_MAX];

export interface RedisClient {
  set(key: string, value: string): Promise<unknown>;
  get(key: string): Promise<string | null>;
  mget(...keys: string[]): Promise<(string | null)[]>;
  evalsha(script: string, keys: number, ...args: string[]): Promise<unknown>;

  script(subcommand: "LOAD", source: string): Promise<unknown>;
  pipeline(commands: readonly Command[]): { exec(): Promise<[Error | null, unknown][]> };
  wait(replicas: number, milliseconds: number): Promise<number>;
  on(event: "error", listener: () => void): void;
  disconnect(): void;
}

interface PendingWrite {
  readonly command: Command;
  resolve(reply: unknown): void;
  reject(error: unknown): void;
}

type ClientClass = new (options: object) => RedisClient;

/** Starts a server with `appendfsync always`, as a replica if `primary` is given. */
export async function startRedis(
  directory: string,
  port: number,
  primary?: number,
  { listen, dial }: Network = LOOPBACK,
): Promise<Server> {
  mkdirSync(directory, { recursive: true });
  const options = ["--port", `${port}`, "--bind", listen, "--dir", directory, "--save", ""];
  const durable = ["--appendonly", "yes", "--appendfsync", "always"];
  const replica = primary === undefined ? [] : ["--replicaof", dial, `${primary}`];
  // Start the initial sync immediately instead of waiting for more replicas.
  const sync = ["--repl-diskless-sync-delay", "0"];
  // The delayed network is private to the benchmark, but Redis accepts only loopback by default.
  const access = listen === LOOPBACK.listen ? [] : ["--protected-mode", "no"];
  return startServer("redis-server", [...options, ...access, ...durable, ...replica, ...sync]);
}

/** Connects with ioredis. Auto-pipelining sends the calls of one event-loop turn together. */
export async function connectRedis(
  peers: PackageLoader,
  port: number,
  { host = LOOPBACK.dial, enableAutoPipelining = true } = {},
): Promise<RedisClient> {
  const loaded = peers.load("ioredis") as { Redis: ClientClass };
  const client = new loaded.Redis({ host, port, enableAutoPipelining });
  client.on("error", () => {});
  return client;
}

/** Starts a primary and two replicas, and returns the primary's port. */
export async function startReplicatedRedis(
  directory: string,
  network: Network = LOOPBACK,
): Promise<{ servers: Server[]; port: number }> {
  const ports = await freePorts(3);
  const [primary = 0] = ports;
  const servers = ports.map((port, at) =>
    startRedis(join(directory, `redis-${at}`), port, at === 0 ? undefined : primary, network),
  );
  return { servers: await Promise.all(servers), port: primary };
}

/**
 * Waits for both replicas, and returns a function that runs a write followed by `WAIT 1`. `WAIT`
 * blocks its connection, so the writes of one turn share a pipeline on the next idle one.
 */
export async function replicatedWriter(
  clients: readonly RedisClient[],
): Promise<(command: Command) => Promise<unknown>> {
  await clients[0]?.set("first", "");
  if ((await clients[0]?.wait(2, 6 * WAIT_MS_MAX)) !== 2) {
    throw new Error("timed out waiting for the Redis replicas");
  }
  const [idle, queue]: [RedisClient[], PendingWrite[]] = [[...clients], []];
  const flush = async () => {
    await nextTurn();
    const client = queue.length > 0 ? idle.pop() : undefined;
    if (client === undefined) return;
    await writeBatch(client, queue.splice(0));
    idle.push(client);
    void flush();
  };
  return (command) =>
    new Promise((resolve, reject) => {
      if (queue.push({ command, resolve, reject }) === 1) void flush();
    });
}

/** Sends commands in one round trip, and returns their replies. Rejects if any of them fails. */
export async function runPipeline(
  client: RedisClient,
  commands: readonly Command[],
): Promise<unknown[]> {
  const replies = await client.pipeline(commands).exec();
  return replies.map(([error, reply]) => {
    if (error !== null) throw error;
    return reply;
  });
}

async function writeBatch(client: RedisClient, batch: readonly PendingWrite[]): Promise<void> {
  try {
    const commands = [...batch.map(({ command }) => command), WAIT_FOR_REPLICA];
    const replies = await runPipeline(client, commands);
    if (!(Number(replies.at(-1)) >= 1)) throw new Error("no replica acknowledged");
    for (const [at, { resolve }] of batch.entries()) resolve(replies[at]);
  } catch (error) {
    for (const { reject } of batch) reject(error);
  }
}
