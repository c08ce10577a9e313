/** Finds, installs and starts the peers: the other stores that raft-kv is compared with. */
import { fork, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { join } from "node:path";

/** Pinned versions of the peers' packages. */
const PACKAGES = {
  bullmq: "6.9.14",
  etcd3: "1.1.2",
  ioredis: "6.2.0",
};
const CLOCK_TICKS_PER_SECOND = 100;

export type PeerName = "redis" | "etcd";

/** The address that servers bind, and the address at which other processes reach them. */
export interface Network {
  readonly listen: string;
  readonly dial: string;
  /** raft-kv's cluster secret. On loopback, it generates one by default. */
  readonly secret?: string | undefined;
}

/** Whether the run has `--insecure`, which reaches all its processes as this variable. */
export function isInsecure(): boolean {
  return process.env.RAFT_KV_INSECURE === "true";
}

export const LOOPBACK: Network = { listen: "127.0.0.1", dial: "127.0.0.1" };

export interface PackageLoader {
  /** Requires a package from the peers folder. */
  load(name: string): unknown;
}

export function packageLoader(folder: string): PackageLoader {
  return { load: createRequire(join(folder, "package.json")) };
}

/** The available peers, and the reason each other peer is skipped. */
export interface Peers extends PackageLoader {
  readonly found: readonly PeerName[];
  readonly skipped: readonly string[];
}

/** The value for `--no-peers`. */
export const NO_PEERS: Peers = {
  found: [],
  skipped: ["all peers: disabled by --no-peers"],
  load: (name) => {
    throw new Error(`cannot load ${name}: peers are disabled`);
  },
};

/** Looks for the `wanted` peers, or for all: packages in a folder, servers on PATH. */
export function findPeers(folder: string, wanted?: readonly string[]): Peers {
  const { load } = packageLoader(folder);
  const found: PeerName[] = [];
  const skipped: string[] = [];
  const detect = (name: PeerName, packageName: string, server: string) => {
    if (wanted?.includes(name) === false) return;
    const missing = unavailableReason(load, packageName, server);
    if (missing === null) found.push(name);
    else skipped.push(`${name}: ${missing}`);
  };
  detect("redis", "ioredis", "redis-server");
  detect("etcd", "etcd3", "etcd");
  return { found, skipped, load };
}

function unavailableReason(load: Peers["load"], name: string, server: string): string | null {
  if (spawnSync(server, ["--version"]).error !== undefined) {
    return `${server} is not on PATH`;
  }
  try {
    load(name);
    return null;
  } catch (error) {
    const [reason] = String(error).split("\n");
    return `npm package ${name} cannot be loaded (--install-peers installs it): ${reason}`;
  }
}

/** Installs the peers' packages into `folder`. */
export function installPeers(folder: string): void {
  mkdirSync(folder, { recursive: true });
  const manifest = { private: true, dependencies: PACKAGES };
  writeFileSync(join(folder, "package.json"), JSON.stringify(manifest, null, 2));
  const { status } = spawnSync("npm", ["install", "--no-audit", "--no-fund"], {
    cwd: folder,
    stdio: "inherit",
    shell: process.platform === "win32",
  });
  if (status !== 0) throw new Error(`npm install failed in ${folder}`);
}

/** A peer's server. It exits on `stop()` or when this process dies. */
export interface Server {
  readonly pid: number;
  /** CPU time so far in microseconds, or 0 without /proc. */
  cpu(): number;
  stop(): Promise<void>;
}

/** Starts a server under the supervisor in guard.ts. */
export async function startServer(command: string, args: readonly string[]): Promise<Server> {
  const guard = fork(join(import.meta.dirname, "guard.mjs"), [command, ...args], { execArgv: [] });
  const ended = new Promise<void>((resolve) => guard.once("exit", () => resolve()));
  const pid = await new Promise<number>((resolve, reject) => {
    guard.once("message", (message) => resolve((message as { pid: number }).pid));
    guard.once("exit", () => reject(new Error(`${command} did not start`)));
  });
  const stop = async () => {
    if (guard.connected) guard.disconnect();
    await ended;
  };
  return { pid, cpu: () => cpuOf(pid), stop };
}

/** CPU microseconds of a process and its finished children, or 0 without /proc. */
export function cpuOf(pid: number): number {
  const path = `/proc/${pid}/stat`;
  if (!existsSync(path)) return 0;
  const fields = readFileSync(path, "utf8").split(") ").at(-1)?.split(" ") ?? [];
  const ticks = fields.slice(11, 15).reduce((sum, field) => sum + Number(field), 0);
  return (ticks * 1e6) / CLOCK_TICKS_PER_SECOND;
}

/** Finds loopback ports that are currently free. They are not reserved. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer());
  const ports = servers.map(async (server) => {
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const bound = server.address();
    if (bound === null || typeof bound === "string") throw new Error("no port");
    return bound.port;
  });
  const found = await Promise.all(ports);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return found;
}
