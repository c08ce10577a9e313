/** `raft-kv serve`: a cluster member for applications that connect as clients. */
import { setTimeout as sleep } from "node:timers/promises";
import type { NodeOptions } from "raft-kv";
import { readVariable } from "../../../base/environment.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { DISPLACED } from "../../../config/logging/engine-errors.ts";
import { parseAdminAddress } from "../arguments.ts";
import { type CliCommand, EXIT, type Invocation, UsageError } from "../command.ts";
import { loadModuleFile } from "../module-file.ts";
import { terminationSignal } from "../signals.ts";

type Library = typeof import("raft-kv");

const LISTEN_DEFAULT = "127.0.0.1:4400";
const ZONE_DEFAULT = "zone-1";
const READINESS_POLL_MS = 50;
/** Time for output to be flushed, if the module file's timers or sockets keep the process alive. */
const EXIT_DELAY_MS = 250;

export const serve: CliCommand = {
  name: "serve",
  parameters: "",
  summary: "run a cluster member for clients",
  details:
    "Hosts the store and all built-in parts, plus the keyspaces that the module file opens. " +
    "Runs until SIGTERM or SIGINT, then hands over leadership and exits.\n\n" +
    "All RAFT_KV_* variables of a node apply. Without RAFT_KV_SECRET or certificates, it " +
    "listens only on loopback and admits only this user's clients and members.",
  isStandalone: true,
  options: {
    data: { type: "string", help: "DIR: the data directory (./raft-kv-data)" },
    listen: { type: "string", help: `HOST:PORT: for members and clients (${LISTEN_DEFAULT})` },
    advertise: { type: "string", help: "HOST:PORT: the address that they dial" },
    seeds: { type: "string", isList: true, help: "A,B: addresses of the members" },
    zone: { type: "string", help: `NAME: this member's failure domain (${ZONE_DEFAULT})` },
    admin: { type: "string", help: "HOST:PORT: serve the admin API, metrics and probes" },
    insecure: { type: "boolean", help: "without a secret, give anyone who connects full access" },
    "backup-to": {
      type: "string",
      help: "LOCATION: write restore points to s3://… or a directory",
    },
    "backup-every": { type: "string", help: "TIME: between restore points (1m)" },
    "backup-keep": { type: "string", help: "TIME: how long restore points are kept (3d)" },
    module: { type: "string", help: "FILE: opens the application's own keyspaces" },
  },
  async run(invocation) {
    const terminated = terminationSignal();
    // Imported lazily, so that other commands do not load the native engine.
    const library = await import("raft-kv");
    const stopping = new AbortController();
    try {
      const ended = Promise.race([terminated, rejectOnceDisplaced(library)]);
      await Promise.race([ended, start(library, invocation, stopping.signal)]);
      await ended;
    } catch (error) {
      // The CLI is bundled with its own copy of the error class.
      throw error instanceof library.RaftKVError
        ? new RaftKVError(error.code, error.message)
        : error;
    } finally {
      stopping.abort();
      await library.RaftFleet.close();
      setTimeout(() => process.exit(), EXIT_DELAY_MS).unref();
    }
    return EXIT.good;
  },
};

/** A displaced node closes by itself, which a process manager must see as a failure. */
function rejectOnceDisplaced({ RaftKV }: Library): Promise<never> {
  return new Promise((_resolve, reject) => {
    RaftKV.events.on("warning", (error) => {
      if (Object(error.cause).code === DISPLACED.code) reject(error);
    });
  });
}

/** Uses the default node, so that the module file can open parts without passing `kv`. */
async function start(
  { RaftFleet: fleet, RaftKV: kv }: Library,
  { options, json, screen }: Invocation,
  signal: AbortSignal,
): Promise<void> {
  const flags = stringFlags(options);
  const file = flags.module === undefined ? undefined : await loadModuleFile(flags.module);
  const zone = flags.zone ?? readVariable(process.env, "RAFT_KV_ZONE") ?? ZONE_DEFAULT;
  signal.throwIfAborted();
  await fleet.unreadyDuring(async () => {
    const base = { ...file?.options, ...(options.insecure === true && { insecure: true }) };
    await fleet.activate(zone, nodeOptions(flags, base));
    await kv.init();
    await file?.setUp({ fleet, kv });
  });
  while (!(await fleet.readiness()).ready) await sleep(READINESS_POLL_MS, undefined, { signal });
  const node = await fleet.nodeName();
  const address = (await fleet.admin.nodes()).find(({ name }) => name === node)?.address;
  const admin = fleet.adminAddress;
  if (json) screen.json({ event: "ready", node, address, admin }, 0);
  else
    screen.line(`ready: ${node} at ${address}${admin === null ? "" : `, admin server ${admin}`}`);
  // For process managers, such as PM2 with `wait_ready`.
  if (process.connected) process.send?.("ready");
}

type Flags = Partial<Record<string, string>>;

/** An empty value is usually an unset shell variable, so it must not select a default. */
function stringFlags(options: Invocation["options"]): Flags {
  const flags: Flags = {};
  for (const [name, value] of Object.entries(options)) {
    if (value === "") throw new UsageError(`--${name} is empty: give it a value`);
    if (typeof value === "string") flags[name] = value;
  }
  return flags;
}

/** Flags override the module file's options, which override the environment. */
function nodeOptions(flags: Flags, base: NodeOptions): NodeOptions {
  const { data, listen, advertise, seeds, admin } = flags;
  const backup = ["to", "every", "keep"].flatMap((part) => {
    const value = flags[`backup-${part}`];
    return value === undefined ? [] : [[part, value]];
  });
  return {
    ...base,
    ...(backup.length > 0 && { backup: { ...base.backup, ...Object.fromEntries(backup) } }),
    dataDir: data ?? base.dataDir,
    listen: listen ?? base.listen ?? readVariable(process.env, "RAFT_KV_LISTEN") ?? LISTEN_DEFAULT,
    advertise: advertise ?? base.advertise,
    seeds: seeds?.split(",").map((seed) => seed.trim()) ?? base.seeds,
    admin:
      admin === undefined ? base.admin : { ...base.admin, ...parseAdminAddress("--admin", admin) },
  };
}
