/** Resolves and validates node options before anything is opened. */

import { existsSync, readdirSync } from "node:fs";
import { isAbsolute, resolve, sep } from "node:path";
import { isUrl } from "../../base/backup-location.ts";
import { checkDurability, type Durability } from "../../base/durability.ts";
import { type Environment, readVariable, unquote } from "../../base/environment.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ERASE_WITHIN_MS, OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import {
  checkNames,
  describeInput,
  invalidOption,
  isRecord,
  optionError,
  validateInput,
} from "../../base/validation.ts";
import { parseSecrets, type Secrets, secretsFromEnvironment } from "../../replica/addon/secret.ts";
import { type AdminOptions, resolveAdmin } from "./admin-options.ts";
import { type AdminSettings, isLoopback, splitAddress } from "./admin-settings.ts";
import {
  duration,
  type RestorePointOptions,
  type RestorePointSettings,
  resolveBackup,
} from "./backup-options.ts";
import { LOG_LEVELS, type Logger, type LogLevel } from "./logger.ts";
import { defaultMemory, parseMemory } from "./memory.ts";
import {
  checkRoleSecrets,
  type RoleOptions,
  type RoleSettings,
  resolveRoles,
} from "./role-options.ts";
import { resolveTls, type TlsOptions, type TlsSettings } from "./tls.ts";

/**
 * Options of a node. Omitted ones fall back to the named environment variable, then the default.
 */
export interface NodeOptions {
  /**
   * Directory for the log and snapshots, relative to the working directory at `activate`.
   * ":memory:" persists nothing. Default "./raft-kv-data". `RAFT_KV_DATA_DIR`
   */
  readonly dataDir?: string | undefined;
  /**
   * Lets several processes of one user share `dataDir`, as under PM2 or `node:cluster`. One runs the
   * node for all of them, and another takes over when it exits. Default false. `RAFT_KV_SHARED`
   */
  readonly shared?: boolean | undefined;
  /**
   * `host:port` for peers; port 0 picks a free one. If unset, the node runs alone. `RAFT_KV_LISTEN`
   */
  readonly listen?: string | undefined;
  /** `host:port` that peers dial; default: the bound address. `RAFT_KV_ADVERTISE` */
  readonly advertise?: string | undefined;
  /** `host:port` of some nodes of the cluster. `RAFT_KV_SEEDS`, separated by commas */
  readonly seeds?: readonly string[] | undefined;
  /**
   * How many empty nodes must answer at the seeds before they found a cluster. Default: 3 if a seed
   * is a DNS name that several nodes may share, otherwise 1. `RAFT_KV_BOOTSTRAP_EXPECT`
   */
  readonly bootstrapExpect?: number | undefined;
  /**
   * A shared, unguessable secret from which nodes derive certificates for mutual TLS. Nodes need
   * only one secret in common, which allows rolling rotation. `RAFT_KV_SECRET`, separated by commas
   */
  readonly secret?: string | readonly string[] | undefined;
  /**
   * A second secret, which gives clients access to data but none of a member's rights. Requires
   * `secret` and must differ from it. `RAFT_KV_CLIENT_SECRET`, separated by commas
   */
  readonly clientSecret?: string | readonly string[] | undefined;
  /**
   * Further secrets by name, each of which may read or write only some keyspaces, as a client or over
   * HTTP. Pass the same on every member. `RAFT_KV_ROLE_NAME_SECRET`, `_READ`, `_WRITE`
   */
  readonly roles?: Readonly<Record<string, RoleOptions>> | undefined;
  /**
   * Your own certificates for mutual TLS between nodes, instead of `secret`. `RAFT_KV_TLS_CA`,
   * `RAFT_KV_TLS_CERT`, `RAFT_KV_TLS_KEY`
   */
  readonly tls?: TlsOptions<string | Uint8Array> | undefined;
  /**
   * Without `secret` or `tls`, `true` gives anyone who can reach `listen` full access. Otherwise
   * `listen` must be on loopback and admits only this user, unless the node belongs to a cluster
   * that already runs without authentication. `false` removes that exception. `RAFT_KV_INSECURE`
   */
  readonly insecure?: boolean | undefined;
  /** Peers with a different cluster name are rejected. Default "raft-kv". `RAFT_KV_CLUSTER` */
  readonly clusterName?: string | undefined;
  /**
   * "fsync" (default) acknowledges a write once a majority has it on disk. "buffered" acknowledges
   * it once written, and syncs shortly after. `RAFT_KV_DURABILITY`
   */
  readonly durability?: Durability | undefined;
  /**
   * Memory for keys and values before they are evicted to disk: bytes, or a size such as "512 MiB".
   * Default: a quarter of the machine's or container's memory. `RAFT_KV_MEMORY`
   */
  readonly memory?: number | string | undefined;
  /**
   * The time within which deleted and overwritten data leaves this node's files: milliseconds, or a
   * duration such as "6h". Changed shards are rewritten twice in that time. Default "1d".
   * `RAFT_KV_ERASE_WITHIN`
   */
  readonly eraseWithin?: number | string | undefined;
  /**
   * The most keyspaces of built-in parts that clients may have the cluster host. Default 256.
   * `RAFT_KV_MAX_CLIENT_KEYSPACES`
   */
  readonly maxClientKeyspaces?: number | undefined;
  /** Milliseconds between a leader's heartbeats. Default 250. */
  readonly heartbeatInterval?: number | undefined;
  /** Milliseconds without a heartbeat before a follower starts an election. Default 1000. */
  readonly electionTimeout?: number | undefined;
  /** Milliseconds between shard statistics reports. Default 1000. */
  readonly statsCollectionInterval?: number | undefined;
  /** Milliseconds between checks for pending workflows, such as splits. Default 1000. */
  readonly workflowExecutionInterval?: number | undefined;
  /** Milliseconds before another node takes over a stalled workflow. Default 30,000. */
  readonly workflowLockPeriod?: number | undefined;
  /**
   * Cooldown in milliseconds after a split or merge. A split shard that still exceeds
   * `maxKeysPerShard` or `maxSizePerShard` is split again immediately. Default 2000.
   */
  readonly shardIneligiblePeriodAfterSplitOrMerge?: number | undefined;
  /** Milliseconds between rebalancing steps. Default 1000. */
  readonly balancingInterval?: number | undefined;
  /**
   * Milliseconds between replica comparisons of a changing group. Snapshots are scrubbed every 240
   * intervals. Default 15,000.
   */
  readonly replicaCheckInterval?: number | undefined;
  /** Milliseconds for which readiness waits for the keyspaces and groups of the previous run. */
  readonly keyspaceReopenTimeout?: number | undefined;
  /** Milliseconds after which an unreachable node is replaced. */
  readonly nodePurgeFailureTimeWindow?: number | undefined;
  /**
   * Milliseconds for which this node must stay reachable after it first joins a running cluster
   * before replicas and leaders are rebalanced onto it. Under-replicated groups and drains do not
   * wait. 0 disables probation. Default: 10 minutes.
   */
  readonly nodeProbationPeriod?: number | undefined;
  /**
   * Starts an admin server for the CLI, `/metrics`, `/livez` and `/readyz`. Off by default.
   * `RAFT_KV_ADMIN_LISTEN`, `RAFT_KV_ADMIN_TOKEN`, `RAFT_KV_ADMIN_READ_TOKEN`,
   * `RAFT_KV_ADMIN_DATA_TOKEN`, `RAFT_KV_ADMIN_TLS_CA`, `_CERT`, `_KEY`
   */
  readonly admin?: AdminOptions | undefined;
  /**
   * Makes the cluster write a restore point every minute, and expire old ones. Pass the same on every
   * member. Off by default, and `null` ignores the variables. `RAFT_KV_BACKUP_TO`, `_EVERY`, `_KEEP`
   */
  readonly backup?: RestorePointOptions | null | undefined;
  /**
   * Receives log messages, including the engine's. `null` disables logging. By default, warnings
   * and errors go to standard error.
   */
  readonly logger?: Logger | null | undefined;
  /** The lowest level passed to `logger`. Default "info". `RAFT_KV_LOG_LEVEL` */
  readonly logLevel?: LogLevel | undefined;
  /**
   * Includes keys, arguments and full errors in `node:diagnostics_channel` traces. Default false,
   * because they may be sensitive.
   */
  readonly traceArguments?: boolean | undefined;
}

/** Validated node options with defaults applied. Times are milliseconds. */
export interface NodeSettings {
  readonly dataDir: string;
  /** Present only if enabled. */
  readonly shared?: true;
  readonly listen: string | undefined;
  readonly advertise: string | undefined;
  readonly seeds: readonly string[];
  readonly bootstrapExpect?: number | undefined;
  readonly secret: Secrets | undefined;
  readonly clientSecret?: Secrets | undefined;
  /** Present only if there are any. */
  readonly roles?: readonly RoleSettings[] | undefined;
  readonly tls: TlsSettings | undefined;
  readonly insecure?: boolean | undefined;
  /** Set at activation if the node has no credentials because its cluster has none. */
  readonly isInOpenCluster?: true;
  readonly clusterName: string;
  readonly durability: Durability;
  /** Bytes. */
  readonly memory: number;
  readonly eraseWithin: number;
  readonly maxClientKeyspaces: number;
  readonly heartbeatInterval: number;
  readonly electionTimeout: number;
  readonly statsCollectionInterval: number;
  readonly workflowExecutionInterval: number;
  readonly workflowLockPeriod: number;
  readonly shardIneligiblePeriodAfterSplitOrMerge: number;
  readonly balancingInterval: number;
  readonly replicaCheckInterval: number;
  readonly keyspaceReopenTimeout: number;
  readonly nodePurgeFailureTimeWindow: number;
  readonly nodeProbationPeriod: number;
  readonly admin: AdminSettings | undefined;
  /** Present only if enabled. */
  readonly backup?: RestorePointSettings;
  /** `undefined`: standard error. */
  readonly logger: Logger | null | undefined;
  readonly logLevel: LogLevel;
  readonly traceArguments: boolean;
}

/** Defaults of the duration options, in milliseconds. */
const TIMES = {
  heartbeatInterval: 250,
  electionTimeout: 1_000,
  statsCollectionInterval: 1_000,
  workflowExecutionInterval: 1_000,
  workflowLockPeriod: 30_000,
  shardIneligiblePeriodAfterSplitOrMerge: 2_000,
  balancingInterval: 1_000,
  replicaCheckInterval: 15_000,
  keyspaceReopenTimeout: 60_000,
  nodePurgeFailureTimeWindow: 600_000,
  nodeProbationPeriod: 600_000,
} as const satisfies { readonly [Name in keyof NodeSettings]?: number };

type TimeName = keyof typeof TIMES;

const TIME_NAMES = Object.keys(TIMES) as TimeName[];
const OPTION_NAMES: readonly string[] = [
  "dataDir",
  "shared",
  "listen",
  "advertise",
  "seeds",
  "bootstrapExpect",
  "secret",
  "clientSecret",
  "roles",
  "tls",
  "insecure",
  "clusterName",
  "durability",
  "memory",
  "eraseWithin",
  "maxClientKeyspaces",
  ...TIME_NAMES,
  "admin",
  "backup",
  "logger",
  "logLevel",
  "traceArguments",
];
const CLUSTER_NAME_LENGTH_MAX = 128;

/**
 * Resolves settings from the options, then the environment, then the defaults. An empty environment
 * variable counts as unset. @throws `INVALID_OPTION`
 */
export function resolveNodeOptions(
  options: NodeOptions | undefined,
  environment: Environment = process.env,
): NodeSettings {
  const given: NodeOptions = options === undefined ? {} : options;
  return validateInput("INVALID_OPTION", "The options of a node", () =>
    complete(given, environment),
  );
}

function complete(given: NodeOptions, environment: Environment): NodeSettings {
  if (!isRecord(given)) {
    throw new RaftKVError(
      "INVALID_OPTION",
      `The options of a node have to be an object such as { dataDir: "./data" }, not ${describeInput(given)}.`,
    );
  }
  checkNames("node option", given, OPTION_NAMES);
  const source = new Source(given, environment);
  const listen = source.take("listen", "RAFT_KV_LISTEN", (value, name) => address(value, name, 0));
  const times = {} as Record<TimeName, number>;
  for (const name of TIME_NAMES) times[name] = time(name, given[name]);
  // The engine needs an election timeout range of at least 1 ms, entirely above the heartbeat.
  if (times.electionTimeout < times.heartbeatInterval + 2) {
    throw invalidOption(
      "electionTimeout",
      times.electionTimeout,
      `2 or more above heartbeatInterval (${times.heartbeatInterval}): heartbeats must arrive before an election starts`,
    );
  }
  const secret =
    given.secret === undefined
      ? secretsFromEnvironment(environment)
      : parseSecrets(given.secret, "secret");
  const backup = resolveBackup(given.backup, environment);
  const roles = resolveRoles(given.roles, environment);
  const settings: NodeSettings = {
    dataDir: source.take("dataDir", "RAFT_KV_DATA_DIR", dataDir) ?? "./raft-kv-data",
    ...(source.take("shared", "RAFT_KV_SHARED", flagOrText) && { shared: true }),
    listen,
    advertise: source.take("advertise", "RAFT_KV_ADVERTISE", (v, name) => address(v, name, 1)),
    seeds: source.take("seeds", "RAFT_KV_SEEDS", parseSeeds) ?? [],
    bootstrapExpect: source.take("bootstrapExpect", "RAFT_KV_BOOTSTRAP_EXPECT", (value, name) =>
      count(value, name, 1),
    ),
    secret,
    clientSecret:
      given.clientSecret === undefined
        ? secretsFromEnvironment(environment, "RAFT_KV_CLIENT_SECRET")
        : parseSecrets(given.clientSecret, "clientSecret"),
    ...(roles.length > 0 && { roles }),
    tls: resolveTls(given.tls, environment),
    insecure: source.take("insecure", "RAFT_KV_INSECURE", flagOrText),
    clusterName: source.take("clusterName", "RAFT_KV_CLUSTER", clusterName) ?? "raft-kv",
    durability: source.take("durability", "RAFT_KV_DURABILITY", checkDurability) ?? "fsync",
    memory: source.take("memory", "RAFT_KV_MEMORY", parseMemory) ?? defaultMemory(),
    eraseWithin: source.take("eraseWithin", "RAFT_KV_ERASE_WITHIN", eraseWithin) ?? ERASE_WITHIN_MS,
    maxClientKeyspaces:
      source.take("maxClientKeyspaces", "RAFT_KV_MAX_CLIENT_KEYSPACES", count) ?? 256,
    ...times,
    admin: resolveAdmin(given.admin, environment, secret !== undefined),
    ...(backup && { backup }),
    logger: logger(given.logger),
    logLevel: source.take("logLevel", "RAFT_KV_LOG_LEVEL", logLevel) ?? "info",
    traceArguments: flag("traceArguments", given.traceArguments),
  };
  if (given.dataDir === undefined) checkLiteralDataDir(environment);
  checkCombinations(settings);
  return Object.freeze(settings);
}

/** Up to 0.5.0, a node could use the variable verbatim. Ignoring its data would start an empty store. */
function checkLiteralDataDir({ RAFT_KV_DATA_DIR: path = "" }: Environment): void {
  if (path === unquote(path) || !holdsFiles(path)) return;
  const message =
    `RAFT_KV_DATA_DIR has quotes or whitespace, which are ignored, but the directory ${JSON.stringify(path)} ` +
    `has data. Rename it to ${JSON.stringify(unquote(path))}, or pass it as the option dataDir`;
  throw new RaftKVError("INVALID_OPTION", message);
}

function holdsFiles(directory: string): boolean {
  try {
    return readdirSync(directory).length > 0;
  } catch {
    // An unreadable directory may have data too.
    return existsSync(directory);
  }
}

/** Makes the data directory absolute, so that a later `process.chdir` does not affect it. */
export function withAbsoluteDataDir(settings: NodeSettings): NodeSettings {
  const { dataDir } = settings;
  if (dataDir === ":memory:" || isAbsolute(dataDir)) return settings;
  try {
    // After a symlink, `resolve` treats ".." differently from the OS, except on Windows.
    const absolute =
      process.platform === "win32" ? resolve(dataDir) : `${process.cwd()}/${dataDir}`;
    return Object.freeze({ ...settings, dataDir: absolute });
  } catch (cause) {
    const message = `the data directory ${dataDir} cannot be opened: the working directory is gone`;
    throw new RaftKVError("STORAGE_FAILED", message, { cause });
  }
}

/** Overrides `base` with the defined options of `more`. */
export function mergeNodeOptions(
  base: NodeOptions | undefined,
  more: NodeOptions | undefined,
): NodeOptions {
  return validateInput("INVALID_OPTION", "The options of a node", () => {
    for (const given of [base, more]) {
      if (given !== undefined && !isRecord(given)) resolveNodeOptions(given, {});
    }
    const set = Object.entries(more ?? {}).filter(([, value]) => value !== undefined);
    // Assignment would swallow an option named `__proto__`, which must be rejected as unknown.
    const merged = Object.fromEntries([...Object.entries(base ?? {}), ...set]);
    return merged as NodeOptions;
  });
}

/** Reads a setting from the options, falling back to the environment. */
class Source {
  private readonly given: NodeOptions;
  private readonly environment: Environment;

  constructor(given: NodeOptions, environment: Environment) {
    this.given = given;
    this.environment = environment;
  }

  /** The validated value, or `undefined` if unset. Errors name the option or variable used. */
  take<T>(
    option: keyof NodeOptions,
    variable: string,
    validate: (value: unknown, name: string) => T,
  ): T | undefined {
    const value: unknown = this.given[option];
    if (value !== undefined) return validate(value, option);
    const text = readVariable(this.environment, variable);
    return text === undefined ? undefined : validate(text, variable);
  }
}

function checkCombinations(settings: NodeSettings): void {
  const { advertise, listen, seeds: peers, secret, clientSecret, tls } = settings;
  if (secret !== undefined && tls !== undefined) {
    throw new RaftKVError(
      "INVALID_OPTION",
      "secret (RAFT_KV_SECRET) and tls (RAFT_KV_TLS_CA, _CERT, _KEY) both authenticate the " +
        "cluster: set only one of them, the same on all nodes.",
    );
  }
  // Without `listen` the client secret is unused, and may be meant for a client in this process.
  const hasClients = clientSecret !== undefined && listen !== undefined;
  if (hasClients && (secret === undefined || secret.overlaps(clientSecret))) {
    throw new RaftKVError(
      "INVALID_OPTION",
      "clientSecret (RAFT_KV_CLIENT_SECRET) restricts clients only if members authenticate with " +
        "a different secret: set secret (RAFT_KV_SECRET) to another value, the same on all members.",
    );
  }
  checkRoleSecrets(settings.roles ?? [], settings);
  if (settings.shared && settings.dataDir === ":memory:") {
    throw invalidOption("dataDir", ":memory:", "a directory when shared (RAFT_KV_SHARED) is set");
  }
  const { backup, dataDir } = settings;
  if (backup !== undefined && `${backup.to}${sep}`.startsWith(`${resolve(dataDir)}${sep}`)) {
    throw invalidOption("backup.to", backup.to, "outside dataDir, or it is lost with the data");
  }
  if ((settings.bootstrapExpect ?? 1) > 1 && peers.length === 0) {
    const allowed = "given together with seeds: without them this node founds a cluster at once";
    throw invalidOption("bootstrapExpect", settings.bootstrapExpect, allowed);
  }
  if (listen !== undefined) return;
  const needs = "given together with listen: without it this node has no socket for peers";
  if (advertise !== undefined) throw invalidOption("advertise", advertise, needs);
  if (peers.length > 0) throw invalidOption("seeds", peers, needs);
}

/**
 * Checked at activation, because `listen` and the credentials may come from separate calls.
 * @throws `INVALID_OPTION`
 */
export function checkPeerPort({ listen, secret, tls, insecure }: NodeSettings): void {
  if (listen === undefined || secret || tls || insecure) return;
  if (isLoopback(splitAddress(listen).host)) return;
  throw new RaftKVError(
    "INVALID_OPTION",
    `anyone who can reach ${listen} could read and modify all data. Give all nodes the same ` +
      "secret (RAFT_KV_SECRET; `openssl rand -base64 32` generates one) or certificates (tls). To " +
      "accept the risk, as in the rolling upgrade of a cluster that has neither, set insecure: " +
      "true (RAFT_KV_INSECURE=true, or raft-kv serve --insecure).",
  );
}

function dataDir(value: unknown, name: string): string {
  if (typeof value === "string" && isUrl(value))
    throw optionError(`${name} has to be a local path, not a URL. Start such a path with ./`);
  if (typeof value === "string" && value !== "" && !value.includes("\0")) return value;
  throw invalidOption(name, value, 'the path of a directory, or ":memory:"');
}

function count(value: unknown, name: string, least = 0): number {
  const number = typeof value === "string" && /^\d+$/.test(value) ? Number(value) : value;
  if (typeof number === "number" && Number.isSafeInteger(number) && number >= least) return number;
  throw invalidOption(name, value, `a whole number, ${least} or more`);
}

function eraseWithin(value: unknown, name: string): number | undefined {
  return duration(name, value, 1_000, "a second");
}

function flagOrText(value: unknown, name: string): boolean {
  const isVariable = name.startsWith("RAFT_KV_");
  if (isVariable && (value === "true" || value === "1")) return true;
  if (isVariable && (value === "false" || value === "0")) return false;
  return flag(name, value);
}

function clusterName(value: unknown, name: string): string {
  if (typeof value === "string" && value !== "" && value.length <= CLUSTER_NAME_LENGTH_MAX) {
    return value;
  }
  throw invalidOption(name, value, `a string of 1 to ${CLUSTER_NAME_LENGTH_MAX} characters`);
}

/** Validates the `seeds` option, or the list in an environment variable. */
export function parseSeeds(value: unknown, name: string): readonly string[] {
  if (typeof value === "string" && name !== "seeds") {
    const parts = value.split(/[\s,]+/);
    return parts.filter((part) => part !== "").map((part) => address(part, name, 1));
  }
  if (Array.isArray(value)) return value.map((part, i) => address(part, `${name}[${i}]`, 1));
  throw invalidOption(name, value, 'an array of addresses such as ["10.0.0.1:4400"]');
}

const ADDRESS = /^(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+)):(\d{1,5})$/;

/** Validates `host:port`. An IPv6 address must be in brackets. */
export function address(value: unknown, name: string, lowestPort: number): string {
  const parts = typeof value === "string" ? ADDRESS.exec(value) : null;
  const port = Number(parts?.[3]);
  if (parts !== null && port >= lowestPort && port <= 65_535) return parts[0];
  const ports = `${lowestPort} to 65535`;
  throw invalidOption(
    name,
    value,
    `"host:port" with a port from ${ports}, such as "10.0.0.1:4400"`,
  );
}

function time(name: TimeName, value: unknown): number {
  if (value === undefined) return TIMES[name];
  const least = name === "nodeProbationPeriod" ? 0 : 1;
  if (
    Number.isInteger(value) &&
    (value as number) >= least &&
    (value as number) <= OPTION_TIME_MAX_MS
  ) {
    return value as number;
  }
  throw invalidOption(name, value, `whole milliseconds from ${least} to ${OPTION_TIME_MAX_MS}`);
}

function flag(name: string, value: unknown): boolean {
  if (value === undefined || typeof value === "boolean") return value ?? false;
  throw invalidOption(name, value, "true or false");
}

function logLevel(value: unknown, name: string): LogLevel {
  const found = LOG_LEVELS.find((level) => level === value);
  if (found !== undefined) return found;
  throw invalidOption(name, value, `one of ${LOG_LEVELS.join(", ")}`);
}

function logger(value: unknown): Logger | null | undefined {
  if (value === undefined || value === null) return value;
  const methods: Partial<Record<string, unknown>> = isRecord(value) ? value : {};
  if (LOG_LEVELS.every((method) => typeof methods[method] === "function")) {
    return value as Logger;
  }
  const names = LOG_LEVELS.join(", ");
  throw invalidOption("logger", value, `null, or an object with the methods ${names}`);
}
