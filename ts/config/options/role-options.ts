/** Resolves and validates the `roles` option and its variables. */

import { type Environment, readVariable, unquote } from "../../base/environment.ts";
import { messageOf } from "../../base/errors.ts";
import { EVERY_KEYSPACE } from "../../base/roles.ts";
import {
  checkNames,
  describeInput,
  invalidOption,
  invalidSecret,
  isPlainObject,
  optionError,
} from "../../base/validation.ts";
import { parseSecrets, type Secrets, secretsFromEnvironment } from "../../replica/addon/secret.ts";
import type { AdminSettings } from "./admin-settings.ts";
import { checkKeyspaceName } from "./checks.ts";

/** A secret that gives access to some keyspaces only. */
export interface RoleOptions {
  /**
   * Clients pass it as `clientSecret`, and HTTP callers as a bearer token. Several allow rotation.
   * `RAFT_KV_ROLE_NAME_SECRET`, separated by commas
   */
  readonly secret: string | readonly string[];
  /** The keyspaces that it may read. `"*"` means all. `RAFT_KV_ROLE_NAME_READ`, separated by commas */
  readonly read?: "*" | readonly string[] | undefined;
  /** The keyspaces that it may read and write. `RAFT_KV_ROLE_NAME_WRITE` */
  readonly write?: "*" | readonly string[] | undefined;
}

/** A validated role. */
export interface RoleSettings {
  readonly name: string;
  readonly secret: Secrets;
  /** Includes the keyspaces of `write`. */
  readonly read: ReadonlySet<string>;
  readonly write: ReadonlySet<string>;
}

/** The node's other credentials. */
interface Credentials {
  readonly listen: string | undefined;
  readonly secret: Secrets | undefined;
  readonly clientSecret?: Secrets | undefined;
  readonly admin: AdminSettings | undefined;
}

/** Secrets of all roles. Each adds a certificate to a member's handshakes, which hold 64 KiB. */
const ROLE_SECRETS_MAX = 64;

const ROLE_NAME = /^[A-Za-z0-9][\w-]{0,63}$/;
const VARIABLE = /^RAFT_KV_ROLE_([A-Z0-9][A-Z0-9_]{0,63})_(?:SECRET|READ|WRITE)$/;
const EXAMPLE = '{ secret, read: ["orders"], write: ["invoices"] }';

/** The roles of the option, or without it those of the variables. @throws `INVALID_OPTION` */
export function resolveRoles(option: unknown, environment: Environment): RoleSettings[] {
  const roles = option === undefined ? rolesOfVariables(environment) : rolesOfOption(option);
  const secrets = roles.reduce((sum, { secret }) => sum + secret.count, 0);
  if (secrets <= ROLE_SECRETS_MAX) return roles;
  throw optionError(
    `The roles have ${secrets} secrets, but at most ${ROLE_SECRETS_MAX} are allowed: let services with the same rights share a role.`,
  );
}

/** Rejects a role whose holder could get more rights in another way. @throws `INVALID_OPTION` */
export function checkRoleSecrets(roles: readonly RoleSettings[], node: Credentials): void {
  if (roles.length > 0 && node.listen !== undefined && node.secret === undefined) {
    throw optionError(
      "roles (RAFT_KV_ROLE_*) restrict clients only if members authenticate with a secret of " +
        "their own: set secret (RAFT_KV_SECRET), the same on all members, and not tls.",
    );
  }
  for (const [at, { name, secret }] of roles.entries()) {
    const isToken = (part: "token" | "readToken" | "dataToken") =>
      secret.includes(unquote(node.admin?.[part] ?? ""));
    const twin = roles.slice(0, at).find((other) => other.secret.overlaps(secret));
    const token = (["token", "readToken", "dataToken"] as const).find(isToken);
    const same =
      (["secret", "clientSecret"] as const).find((option) => node[option]?.overlaps(secret)) ??
      (token && `admin.${token}`) ??
      (twin && `that of the role ${twin.name}`);
    if (same === undefined) continue;
    throw optionError(
      `The secret of the role ${name} is the same as ${same}: give each role its own, from \`openssl rand -base64 32\`.`,
    );
  }
}

function rolesOfOption(option: unknown): RoleSettings[] {
  if (!isPlainObject(option))
    throw invalidSecret("roles", option, `an object such as { billing: ${EXAMPLE} }`);
  return Object.entries(option).map(([name, given]) => {
    if (!ROLE_NAME.test(name))
      throw invalidOption("The name of a role", name, "1 to 64 letters, digits, _ and -");
    const path = `roles.${name}`;
    if (!isPlainObject(given)) throw invalidSecret(path, given, `an object such as ${EXAMPLE}`);
    checkNames(`part of ${path}`, given, ["secret", "read", "write"]);
    const secret = parseSecrets(given.secret, `${path}.secret`);
    return roleOf(name, secret, [`${path}.read`, given.read], [`${path}.write`, given.write]);
  });
}

function rolesOfVariables(environment: Environment): RoleSettings[] {
  const names = new Set<string>();
  for (const variable of Object.keys(environment).sort()) {
    if (!/^RAFT_KV_ROLES?(_|$)/.test(variable) || !environment[variable]) continue;
    const name = VARIABLE.exec(variable)?.[1];
    if (name === undefined) {
      throw optionError(
        `${variable} is not a variable of raft-kv. A role such as analyst has RAFT_KV_ROLE_ANALYST_SECRET, RAFT_KV_ROLE_ANALYST_READ and RAFT_KV_ROLE_ANALYST_WRITE.`,
      );
    }
    names.add(name);
  }
  return Array.from(names, (name) => {
    const prefix = `RAFT_KV_ROLE_${name}` as const;
    const secret = secretsFromEnvironment(environment, `${prefix}_SECRET`);
    if (secret === undefined)
      throw optionError(`The role ${name.toLowerCase()} has no secret: set ${prefix}_SECRET.`);
    const list = (variable: string): Given => {
      const items = readVariable(environment, variable)?.split(",");
      return [variable, items?.map(unquote).filter((item) => item !== "")];
    };
    return roleOf(name.toLowerCase(), secret, list(`${prefix}_READ`), list(`${prefix}_WRITE`));
  });
}

/** A list of keyspaces, and the option or variable that it comes from. */
type Given = readonly [source: string, value: unknown];

function roleOf(name: string, secret: Secrets, read: Given, write: Given): RoleSettings {
  if (read[1] === undefined && write[1] === undefined) {
    throw optionError(
      `The role ${name} has no keyspaces: list them in ${read[0]} or ${write[0]}, or use "*" for all.`,
    );
  }
  const written = keyspacesOf(write);
  return Object.freeze({ name, secret, read: keyspacesOf(read).union(written), write: written });
}

function keyspacesOf([source, value = []]: Given): Set<string> {
  const names: unknown = value === EVERY_KEYSPACE ? [value] : value;
  if (!Array.isArray(names))
    throw invalidOption(source, value, 'an array of keyspace names such as ["orders"], or "*"');
  for (const name of names) {
    if (name === EVERY_KEYSPACE) continue;
    if (typeof name === "string" && name.includes("*")) {
      throw optionError(
        `${source} has the pattern ${describeInput(name)}, but "*" can only stand alone, for every keyspace: list the names.`,
      );
    }
    try {
      checkKeyspaceName(name);
    } catch (error) {
      throw optionError(`${source}: ${messageOf(error)}`);
    }
  }
  return new Set(names);
}
