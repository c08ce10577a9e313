/** The `admin` option: the admin server's address and authentication. */
import { randomBytes } from "node:crypto";
import { isIPv6 } from "node:net";
import { type Environment, readVariable, unquote } from "../../base/environment.ts";
import { checkNames, invalidOption, invalidSecret, isRecord } from "../../base/validation.ts";
import {
  ADMIN_PORT_DEFAULT,
  type AdminSettings,
  DASHBOARD_PORT_DEFAULT,
  isLoopback,
} from "./admin-settings.ts";
import { resolveTls, type TlsOptions } from "./tls.ts";

/** Options of the admin server. */
export interface AdminOptions {
  /** The port to listen on; 0 picks a free one. Default 4480. */
  readonly port?: number | undefined;
  /** The host or address to listen on. Default 127.0.0.1. */
  readonly host?: string | undefined;
  /**
   * The bearer token for full access. Without any token, `tls` or `secret`, the server must listen
   * on loopback and generates a token, which the same user's CLI finds and `/metrics` does not
   * need. The probes `/livez` and `/readyz` are always open.
   */
  readonly token?: string | undefined;
  /**
   * A bearer token for read-only access (metrics, dashboard, `status`, `nodes` and similar) that
   * excludes keys and values. It needs no client certificate. If it is the only credential, the
   * server is read-only.
   */
  readonly readToken?: string | undefined;
  /**
   * A bearer token for the data routes of the admin server: `get`, `query`, `command`, `keys`,
   * `watch` and the queue operations, on all keyspaces. It allows nothing else and needs no client
   * certificate.
   */
  readonly dataToken?: string | undefined;
  /**
   * Mutual TLS. Clients without a certificate from `ca` can only use the probes, `readToken` and
   * `dataToken`. If unset, a node with a `secret` derives certificates from it.
   */
  readonly tls?: TlsOptions<string | Uint8Array> | undefined;
}

/** Options of `RaftFleet.dashboard`. */
export interface DashboardOptions extends AdminOptions {
  /**
   * Enables the key browser and the queue actions, under the admin server's access rules. Default
   * false: the server exposes no keys or values and changes nothing.
   */
  readonly data?: boolean | undefined;
}

const NAMES: readonly (keyof AdminOptions)[] = ["port", "host", "token", "readToken", "tls"];
/** Long enough to resist guessing. */
const TOKEN_LENGTH_MIN = 16;
const GENERATED_TOKEN_BYTES = 24;

/** A server's name in error messages, and its default port. */
interface ServerKind {
  readonly name: string;
  readonly port: number;
}

const ADMIN: ServerKind = { name: "admin", port: ADMIN_PORT_DEFAULT };
const DASHBOARD: ServerKind = { name: "dashboard", port: DASHBOARD_PORT_DEFAULT };

/**
 * Resolves the option, falling back to the environment. Returns `undefined` if no server is
 * configured. With `hasSecret`, the node's secret counts as authentication.
 */
export function resolveAdmin(
  option: unknown,
  environment: Environment,
  hasSecret = false,
): AdminSettings | undefined {
  const listen = readVariable(environment, "RAFT_KV_ADMIN_LISTEN") ?? "";
  if (option === undefined && listen === "") return undefined;
  return resolve(option === undefined ? {} : option, environment, ADMIN, hasSecret);
}

/** Resolves the options of a dashboard server. */
export function resolveDashboard(option: unknown): AdminSettings {
  const settings = resolve(option, {}, DASHBOARD);
  const { data = false } = option as DashboardOptions;
  if (typeof data !== "boolean") throw invalidOption("dashboard.data", data, "true or false");
  return settings;
}

function resolve(
  option: unknown,
  environment: Environment,
  kind: ServerKind,
  hasSecret = false,
): AdminSettings {
  const listen = readVariable(environment, "RAFT_KV_ADMIN_LISTEN") ?? "";
  const { name } = kind;
  if (!isRecord(option)) {
    throw invalidSecret(name, option, `an object such as { port: ${kind.port} }`);
  }
  checkNames(`part of ${name}`, option, [...NAMES, ...dataNames(kind, option)]);
  const [host, port] = option.port === undefined && listen !== "" ? split(listen) : [];
  const tls = resolveTls(option.tls, environment, "RAFT_KV_ADMIN_TLS", `${name}.tls`);
  const settings = {
    host: hostOf(option.host ?? host, kind),
    port: portOf(option.port ?? port, kind),
    tls,
  } as AdminSettings;
  const tokens = tokensOf(option, environment, name);
  const isOpen = !hasSecret && [tls, ...Object.values(tokens)].every((one) => one === undefined);
  if (isOpen && !isLoopback(settings.host)) {
    const allowed =
      `given, or ${name}.tls, or the node's secret, where ${name}.host can be reached from other ` +
      "machines";
    throw invalidOption(`${name}.token`, undefined, allowed);
  }
  const generated = isOpen && { token: generateToken(), isTokenGenerated: true };
  // Non-enumerable, so that tokens are not printed or copied with the settings.
  for (const [part, value] of Object.entries({ ...tokens, ...generated }))
    Object.defineProperty(settings, part, { value });
  return Object.freeze(settings);
}

/** A random bearer token that can be part of a URL. */
export function generateToken(): string {
  return randomBytes(GENERATED_TOKEN_BYTES).toString("base64url");
}

/** A dashboard without data has no use for a data token. */
function dataNames(kind: ServerKind, { data }: Record<string, unknown>): string[] {
  if (kind === ADMIN) return ["dataToken"];
  return data === true ? ["data", "dataToken"] : ["data"];
}

function split(listen: string): [host: string | undefined, port: number] {
  const parts = /^(?:(?:\[([^\]]+)\]|([^:[\]]+)):)?(\d{1,5})$/.exec(listen);
  if (parts !== null) return [parts[1] ?? parts[2], Number(parts[3])];
  throw invalidOption("RAFT_KV_ADMIN_LISTEN", listen, '"host:port" or "port", such as "4480"');
}

function hostOf(value: unknown, { name }: ServerKind): string {
  if (value === undefined) return "127.0.0.1";
  if (typeof value === "string" && /^[A-Za-z0-9._:-]+$/.test(value)) {
    if (!value.includes(":") || isIPv6(value)) return value;
  }
  const allowed = `a host or address, such as "127.0.0.1" or "::1"; the port is ${name}.port`;
  throw invalidOption(`${name}.host`, value, allowed);
}

function portOf(value: unknown, { name, port }: ServerKind): number {
  if (value === undefined) return port;
  if (Number.isInteger(value) && (value as number) >= 0 && (value as number) <= 65_535) {
    return value as number;
  }
  throw invalidOption(`${name}.port`, value, "a whole number from 0 to 65535");
}

function tokensOf(option: Record<string, unknown>, environment: Environment, name: string) {
  const one = (part: "token" | "readToken" | "dataToken", variable: string): string | undefined => {
    const given = option[part] ?? undefined;
    if (given !== undefined) return tokenOf(given, `${name}.${part}`);
    const text = readVariable(environment, variable);
    return text === undefined ? undefined : tokenOf(text, variable);
  };
  const token = one("token", "RAFT_KV_ADMIN_TOKEN");
  const readToken = one("readToken", "RAFT_KV_ADMIN_READ_TOKEN");
  const dataToken = one("dataToken", "RAFT_KV_ADMIN_DATA_TOKEN");
  if (isSameToken(readToken, token)) {
    const allowed = `different from ${name}.token, because it grants read-only access`;
    throw invalidSecret(`${name}.readToken`, readToken, allowed);
  }
  if (isSameToken(dataToken, token) || isSameToken(dataToken, readToken)) {
    const allowed = `different from ${name}.token and ${name}.readToken`;
    throw invalidSecret(`${name}.dataToken`, dataToken, allowed);
  }
  return { token, readToken, dataToken };
}

function isSameToken(a: string | undefined, b: string | undefined): boolean {
  return a !== undefined && b !== undefined && unquote(a) === unquote(b);
}

function tokenOf(value: unknown, name: string): string {
  if (typeof value === "string" && /^[\x21-\x7e]+$/.test(value)) {
    if (value.length >= TOKEN_LENGTH_MIN) return value;
  }
  const allowed = `${TOKEN_LENGTH_MIN} or more characters of ASCII without spaces`;
  throw invalidSecret(name, value, allowed);
}
