/**
 * Chooses the credentials of a node or client on loopback that has none configured.
 *
 * It uses its user's generated secret. The exception is a cluster that already runs without
 * authentication, as those of 0.4.0 did by default: a port speaks either TLS or plaintext, so such
 * a cluster cannot switch while it runs. A node that has joined a cluster with authentication never
 * falls back, whatever answers at its seeds. Nothing falls back to another user's port, where the
 * operating system reveals the owner.
 */
import { existsSync, readFileSync, rmSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { dirname } from "node:path";
import { isLoopback, splitAddress } from "../../config/options/admin-settings.ts";
import type { ClientSettings } from "../../config/options/client-options.ts";
import { findUserSecret, userSecret } from "../../config/options/generated-credentials.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import { makePrivateFolder, replaceFile } from "../../config/options/private-files.ts";
import type { Secrets } from "../../replica/addon/secret.ts";

/**
 * Holds "new" or nothing. A directory without this file belongs to an unauthenticated cluster. It
 * is in the host's folder, because the engine does not restrict a directory with unknown files.
 */
const STAGE_FILE = "shared/peer-security";
/** Time to wait for a greeting before half-closing, which some proxies turn into a full close. */
const GREETING_WAIT_MS = 50;
/** How long a frozen seed can delay the start of an empty node. */
const NODE_PROBE_MS = 3_000;
/** How long a frozen seed can delay `connect`. */
const CLIENT_PROBE_MS = 1_000;

/** The state of a listening socket in `/proc/net/tcp`. */
const LISTENING = "0A";

/** Whether a data directory has yet to join its first cluster. */
type Stage = "new" | "joined";
type Protocol = "tls" | "plaintext" | "unknown";

/** Completes a node's settings. Idempotent. @throws `INVALID_OPTION` */
export async function withLoopbackSecurity(settings: NodeSettings): Promise<NodeSettings> {
  const { listen, secret, tls, insecure, isInOpenCluster } = settings;
  if (listen === undefined || secret || tls || insecure || isInOpenCluster) return settings;
  const isOpen = insecure === undefined && (await belongsToOpenCluster(settings));
  const security = isOpen ? { isInOpenCluster: true as const } : { secret: userSecret() };
  return Object.freeze({ ...settings, ...security });
}

async function belongsToOpenCluster({ dataDir, seeds }: NodeSettings): Promise<boolean> {
  // In this order, because another process of a shared node writes the stage before the data.
  const stage = hasData(dataDir) ? readStage(dataDir) : "new";
  if (stage === "new") return (await probeSeeds(seeds, NODE_PROBE_MS)) === "plaintext";
  return stage === undefined;
}

/** Records that a directory without a cluster was not left by an unauthenticated one. */
export function recordNewDirectory({ dataDir }: NodeSettings, isNew = !hasData(dataDir)): void {
  if (isNew && readStage(dataDir) === undefined) writeStage(dataDir, "new");
}

/** Records that the node has joined, and whether it must keep its port open after a restart. */
export function recordJoined({ dataDir, isInOpenCluster }: NodeSettings): void {
  const stage = isInOpenCluster ? undefined : "joined";
  if (readStage(dataDir) !== stage) writeStage(dataDir, stage);
}

function hasData(dataDir: string): boolean {
  const path = `${dataDir}/format`;
  // The permission model of Node.js does not apply to the engine, which may use the directory.
  const isReadable = process.permission?.has("fs.read", path) ?? true;
  return dataDir !== ":memory:" && isReadable && existsSync(path);
}

function readStage(dataDir: string): Stage | undefined {
  try {
    return readFileSync(`${dataDir}/${STAGE_FILE}`, "utf8") === "new" ? "new" : "joined";
  } catch (error) {
    // An unreadable file must not open the port.
    return (error as NodeJS.ErrnoException).code === "ENOENT" ? undefined : "joined";
  }
}

function writeStage(dataDir: string, stage: Stage | undefined): void {
  if (dataDir === ":memory:") return;
  const path = `${dataDir}/${STAGE_FILE}`;
  try {
    makePrivateFolder(dirname(path));
    if (stage === undefined) rmSync(path);
    // An empty file needs no free block.
    else replaceFile(path, stage === "new" ? stage : "");
  } catch {
    // The engine reports a failing disk, and the next start writes the file.
  }
}

/** The secret for a client without credentials, or `undefined` to connect without one. */
export async function loopbackClientSecret({
  seeds,
  insecure,
  connectTimeout,
}: ClientSettings): Promise<Secrets | undefined> {
  if (insecure === false) return userSecret();
  const secret = seeds.some(isLoopbackAddress) ? findUserSecret() : undefined;
  if (secret === undefined) return undefined;
  const timeoutMs = Math.min(CLIENT_PROBE_MS, connectTimeout / 2);
  const protocol = await probeSeeds(seeds, timeoutMs, insecure);
  return protocol === "plaintext" ? undefined : secret;
}

function isLoopbackAddress(address: string): boolean {
  return isLoopback(splitAddress(address).host);
}

/** One seed with TLS decides, because any user can listen on the port of a stopped seed. */
async function probeSeeds(
  seeds: readonly string[],
  timeoutMs: number,
  trustsAnyUser = false,
): Promise<Protocol> {
  const targets = seeds
    .filter(isLoopbackAddress)
    .map(splitAddress)
    .map((address) => ({ ...address, socket: connect(address) }));
  const probes = targets.map(async ({ socket, port }) => {
    const protocol = await probe(socket, timeoutMs);
    if (protocol === "tls") for (const other of targets) other.socket.destroy();
    const isSuspect = protocol === "plaintext" && !trustsAnyUser && (await isForeignPort(port));
    return isSuspect ? "unknown" : protocol;
  });
  const found = await Promise.all(probes);
  return (["tls", "plaintext"] as const).find((one) => found.includes(one)) ?? "unknown";
}

/** Whether Linux shows a listener that belongs to neither this user nor root, as Docker's do. */
async function isForeignPort(port: number): Promise<boolean> {
  const read = (name: string) => readFile(`/proc/net/${name}`, "utf8").catch(() => "");
  const tables = await Promise.all(["tcp", "tcp6"].map(read));
  return tables
    .join("\n")
    .split("\n")
    .some((line) => {
      const [, local = "", , state, , , , uid] = line.trim().split(/\s+/);
      if (state !== LISTENING || Number.parseInt(local.slice(-4), 16) !== port) return false;
      return ![0, process.geteuid?.()].includes(Number(uid));
    });
}

/**
 * A plaintext port sends its HTTP/2 settings unasked, whereas a TLS port waits for the client.
 * Sending nothing keeps both from logging a failed handshake.
 */
function probe(socket: Socket, timeoutMs: number): Promise<Protocol> {
  return new Promise<Protocol>((resolve) => {
    socket.setTimeout(GREETING_WAIT_MS);
    socket.on("timeout", () => {
      if (socket.writableEnded) resolve("unknown");
      else socket.end().setTimeout(timeoutMs);
    });
    socket.on("data", () => resolve("plaintext"));
    socket.on("end", () => resolve(socket.writableEnded ? "tls" : "unknown"));
    socket.on("error", () => resolve("unknown"));
    socket.on("close", () => resolve("unknown"));
  }).finally(() => socket.destroy());
}
