/** Options of a test cluster, validated before any node starts. */

import { checkNames, invalidOption, isRecord } from "../../../base/validation.ts";
import { checkZone } from "../../../config/options/checks.ts";
import { type NodeOptions, resolveNodeOptions } from "../../../config/options/node-options.ts";
import type { Release } from "./node.ts";

/** Options of `createTestCluster`. */
export interface TestClusterOptions<App = unknown, Apps = Record<string, unknown>> {
  /** The initial number of nodes, from 1 to 9. Default: 3. */
  readonly nodes?: number | undefined;
  /** Zones assigned to the nodes in rotation. Default: a separate zone for each node. */
  readonly zones?: readonly string[] | undefined;
  /**
   * Options for every node. They override the test defaults, such as short timeouts and no logger.
   * The cluster sets `dataDir`, `listen`, `advertise` and `seeds` itself.
   *
   * Environment variables apply, except for directories, addresses and backups.
   * `RAFT_KV_ADMIN_LISTEN` gives each node an admin server on a free port.
   */
  readonly options?: NodeOptions | undefined;
  /**
   * The application's startup code, such as `openKeyspace`. It is awaited after every node start,
   * and runs concurrently for the initial nodes. Its result becomes the node's `app`.
   */
  readonly start?: Release<App> | undefined;
  /**
   * In place of `start`, the startup code of several releases, by name. The nodes begin with the
   * first, and `deploy` and `rollOut` replace it.
   */
  readonly releases?: { readonly [Name in keyof Apps]: Release<Apps[Name]> } | undefined;
  /**
   * Timeout in milliseconds of `waitFor`, `settled`, `leaderOf`, `split` and `merge`. Default:
   * 20,000.
   */
  readonly timeout?: number | undefined;
}

/** Validated options with defaults applied. */
export interface ClusterSettings {
  readonly nodes: number;
  readonly zones: readonly string[];
  readonly options: NodeOptions;
  /** At least one. */
  readonly releases: ReadonlyMap<string, Release>;
  readonly timeout: number;
}

const NODES = 3;
const NODES_MAX = 9;
const TIMEOUT_MS = 20_000;
const TIMEOUT_MS_MAX = 600_000;
const OPTION_NAMES = ["nodes", "zones", "options", "start", "releases", "timeout"];
const RESERVED_OPTIONS = ["dataDir", "listen", "advertise", "seeds"] as const;

/** Failover takes about half a second, and resharding starts almost immediately. */
const TEST_DEFAULTS: NodeOptions = {
  heartbeatInterval: 100,
  electionTimeout: 400,
  keyspaceReopenTimeout: 2_000,
  balancingInterval: 50,
  nodeProbationPeriod: 0,
  statsCollectionInterval: 50,
  workflowExecutionInterval: 20,
  shardIneligiblePeriodAfterSplitOrMerge: 50,
  replicaCheckInterval: 1_000,
  durability: "buffered",
  // Tests should not write a generated secret into the home directory.
  insecure: true,
  // Nor write to the destination in RAFT_KV_BACKUP_TO.
  backup: null,
  // Failures are intentional here.
  logger: null,
};

/** Validates the options and applies defaults. @throws `INVALID_OPTION`, `INVALID_ZONE` */
export function resolveClusterOptions(given: unknown): ClusterSettings {
  const options = given === undefined ? {} : given;
  if (!isRecord(options)) throw invalidOption("createTestCluster's argument", given, "an object");
  checkNames("option of a test cluster", options, OPTION_NAMES);
  const { nodes = NODES, zones = [], timeout = TIMEOUT_MS } = options;
  if (!isIntegerInRange(nodes, 1, NODES_MAX))
    throw invalidOption("nodes", nodes, `1 to ${NODES_MAX}`);
  if (!isIntegerInRange(timeout, 1, TIMEOUT_MS_MAX)) {
    throw invalidOption("timeout", timeout, `whole milliseconds from 1 to ${TIMEOUT_MS_MAX}`);
  }
  if (!Array.isArray(zones)) throw invalidOption("zones", zones, "an array of names");
  for (const zone of zones) checkZone(zone);
  return {
    nodes,
    zones,
    timeout,
    options: { ...TEST_DEFAULTS, ...checkNodeOptions(options.options) },
    releases: checkReleases(options.start, options.releases),
  };
}

function checkReleases(start: unknown, releases: unknown): Map<string, Release> {
  if (releases === undefined)
    return new Map([["default", start === undefined ? () => {} : checkRelease("start", start)]]);
  if (start !== undefined)
    throw invalidOption("start", start, "omitted, because each release has its own startup code");
  const named = isRecord(releases) ? Object.entries(releases) : [];
  if (named.length === 0)
    throw invalidOption("releases", releases, "an object with the startup code of each release");
  return new Map(named.map(([name, it]) => [name, checkRelease(`releases.${name}`, it)]));
}

function checkRelease(option: string, given: unknown): Release {
  if (typeof given === "function") return given as Release;
  throw invalidOption(option, given, "a function that takes a node");
}

function checkNodeOptions(given: unknown): NodeOptions {
  if (given === undefined) return {};
  if (!isRecord(given)) throw invalidOption("options", given, "an object of node options");
  resolveNodeOptions({ ...TEST_DEFAULTS, ...(given as NodeOptions) }, {});
  for (const name of RESERVED_OPTIONS) {
    const value = (given as NodeOptions)[name];
    if (value !== undefined)
      throw invalidOption(name, value, "omitted, because the test cluster sets it");
  }
  return given as NodeOptions;
}

function isIntegerInRange(value: unknown, min: number, max: number): value is number {
  return Number.isInteger(value) && (value as number) >= min && (value as number) <= max;
}
