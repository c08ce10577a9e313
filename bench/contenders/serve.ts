/** Three raft-kv members with default settings, embedded or as `raft-kv serve` processes. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { NodeOptions } from "raft-kv";
import { freePorts, LOOPBACK, type Network, type Server, startServer } from "./peers.ts";

export const MEMBERS = 3;
/** This program is bundled into bench/dist. */
export const CLI = join(import.meta.dirname, "../../dist/cli.mjs");

/** Skips the handover of leadership. Unlike SIGKILL, an exit writes the profile of a training run. */
const EXIT_AT_ONCE = `process.on("SIGTERM", () => process.exit());`;

/** The options of one member per port. */
export function memberOptions(
  directory: string,
  ports: readonly number[],
  { listen, dial, secret }: Network,
): NodeOptions[] {
  return ports.map((port) => ({
    dataDir: join(directory, `node-${port}`),
    listen: `${listen}:${port}`,
    advertise: `${dial}:${port}`,
    seeds: ports.map((seed) => `${dial}:${seed}`),
    secret,
    // A member on probation would get no leaders for ten minutes.
    nodeProbationPeriod: 0,
    // The delayed network is private to the benchmark, so a warning about `insecure` is moot.
    logLevel: listen === LOOPBACK.listen ? "warn" : "error",
  }));
}

/** `keyspaces` is the path of a module whose default export opens custom keyspaces. */
export async function startServeCluster(
  directory: string,
  network: Network = LOOPBACK,
  overrides: NodeOptions = {},
  keyspaces?: string,
): Promise<{ servers: Server[]; seeds: string[] }> {
  mkdirSync(directory, { recursive: true });
  const ports = await freePorts(MEMBERS);
  const opening =
    keyspaces && `export { default } from ${JSON.stringify(pathToFileURL(keyspaces))};`;
  const servers = memberOptions(directory, ports, network).map((options, at) => {
    const file = join(directory, `options-${at}.mjs`);
    const exported = `export const options = ${JSON.stringify({ ...options, ...overrides })};`;
    writeFileSync(file, [EXIT_AT_ONCE, exported, opening].join("\n"));
    return startServer(process.execPath, [CLI, "serve", "--module", file]);
  });
  const seeds = ports.map((port) => `${network.dial}:${port}`);
  return { servers: await Promise.all(servers), seeds };
}
