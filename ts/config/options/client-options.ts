/** Resolves and validates the options of `connect`. */
import { type Environment, readVariable } from "../../base/environment.ts";
import { RaftKVError } from "../../base/errors.ts";
import { OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import { checkOptions, invalidOption, validateInput } from "../../base/validation.ts";
import { parseSecrets, secretsFromEnvironment } from "../../replica/addon/secret.ts";
import {
  type NodeOptions,
  type NodeSettings,
  parseSeeds,
  resolveNodeOptions,
} from "./node-options.ts";
import { resolveTls } from "./tls.ts";

/** Options of a client. Omitted ones fall back to the named environment variable, then the default. */
export interface ClientOptions
  extends Pick<
    NodeOptions,
    "seeds" | "tls" | "clusterName" | "logger" | "logLevel" | "traceArguments"
  > {
  /**
   * The members' `clientSecret`, which grants access to data only, or the secret of one of their
   * `roles`. `RAFT_KV_CLIENT_SECRET`
   */
  readonly clientSecret?: string | readonly string[] | undefined;
  /** The members' `secret`, instead of `clientSecret`. `RAFT_KV_SECRET` */
  readonly secret?: string | readonly string[] | undefined;
  /**
   * Without credentials, a client on loopback uses its user's generated secret, unless the seeds
   * are that user's and have no authentication. `true` also accepts such seeds of other users, and
   * `false` accepts none. `RAFT_KV_INSECURE`
   */
  readonly insecure?: boolean | undefined;
  /** Milliseconds for which `connect` retries unreachable seeds. Default 5000. */
  readonly connectTimeout?: number | undefined;
  /**
   * Answers repeated queries from this process's memory. They stay linearizable, but a client that
   * crashes or freezes delays writes once, by about 300 ms. Default: false.
   */
  readonly localReads?: boolean | undefined;
}

/** Validated client options. `secret` holds whichever of the two secrets was given. */
export interface ClientSettings extends NodeSettings {
  readonly role: "client";
  readonly connectTimeout: number;
  readonly localReads: boolean;
}

const CONNECT_TIMEOUT_MS = 5_000;
const CREDENTIALS = ["clientSecret", "secret", "tls"] as const;
const OPTION_NAMES: readonly (keyof ClientOptions)[] = [
  "seeds",
  ...CREDENTIALS,
  "insecure",
  "clusterName",
  "connectTimeout",
  "localReads",
  "logger",
  "logLevel",
  "traceArguments",
];

/**
 * Resolves a client's settings. Variables that configure only members are ignored, so that a script
 * can run in a member's environment. @throws `INVALID_OPTION`
 */
export function resolveClientOptions(
  options: ClientOptions,
  environment: Environment = process.env,
): ClientSettings {
  checkOptions(options, OPTION_NAMES, "client option");
  return validateInput("INVALID_OPTION", "The options of connect", () => {
    const { insecure, clusterName, logger, logLevel, traceArguments } = options;
    const { RAFT_KV_INSECURE, RAFT_KV_CLUSTER, RAFT_KV_LOG_LEVEL } = environment;
    const common = resolveNodeOptions(
      { dataDir: ":memory:", insecure, clusterName, logger, logLevel, traceArguments },
      { RAFT_KV_INSECURE, RAFT_KV_CLUSTER, RAFT_KV_LOG_LEVEL },
    );
    return Object.freeze({
      ...common,
      ...resolveCredentials(options, environment),
      role: "client",
      seeds: resolveSeeds(options, environment),
      connectTimeout: resolveTimeout(options),
      localReads: resolveLocalReads(options),
    });
  });
}

function resolveSeeds({ seeds }: ClientOptions, environment: Environment): readonly string[] {
  const addresses =
    seeds === undefined
      ? parseSeeds(readVariable(environment, "RAFT_KV_SEEDS") ?? "", "RAFT_KV_SEEDS")
      : parseSeeds(seeds, "seeds");
  if (addresses.length > 0) return addresses;
  const message =
    'connect needs the address of at least one member: pass seeds, such as ["10.0.0.1:4400"], ' +
    "or set RAFT_KV_SEEDS.";
  throw new RaftKVError("INVALID_OPTION", message);
}

function resolveTimeout({ connectTimeout: time = CONNECT_TIMEOUT_MS }: ClientOptions): number {
  if (Number.isInteger(time) && time >= 1 && time <= OPTION_TIME_MAX_MS) return time;
  throw invalidOption("connectTimeout", time, `whole milliseconds from 1 to ${OPTION_TIME_MAX_MS}`);
}

function resolveLocalReads({ localReads = false }: ClientOptions): boolean {
  if (typeof localReads === "boolean") return localReads;
  throw invalidOption("localReads", localReads, "true or false");
}

/** An option overrides all variables. Among the variables, the least privileged one wins. */
function resolveCredentials(
  options: ClientOptions,
  environment: Environment,
): Partial<Pick<NodeSettings, "secret" | "tls">> {
  const [given, second] = CREDENTIALS.filter((name) => options[name] !== undefined);
  if (second !== undefined) {
    const message = `${given} and ${second} both authenticate the client: pass only one of them.`;
    throw new RaftKVError("INVALID_OPTION", message);
  }
  if (given === "tls") return { tls: resolveTls(options.tls, environment) };
  if (given !== undefined) return { secret: parseSecrets(options[given], given) };
  const secret =
    secretsFromEnvironment(environment, "RAFT_KV_CLIENT_SECRET") ??
    secretsFromEnvironment(environment);
  return secret === undefined ? { tls: resolveTls(undefined, environment) } : { secret };
}
