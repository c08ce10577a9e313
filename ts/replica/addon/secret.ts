/**
 * Derives mutual TLS certificates from shared secrets. The same secret always yields the same
 * certificate authority.
 *
 * Anyone who connects sees a certificate and can test guesses against it offline. Secrets must
 * therefore be unguessable, and derivation is deliberately slow to protect weaker ones.
 */
import { createHash, scrypt, timingSafeEqual } from "node:crypto";
import { existsSync } from "node:fs";
import { promisify } from "node:util";
import { kindOf } from "../../base/codec/kind.ts";
import { type Environment, readVariable } from "../../base/environment.ts";
import { RaftKVError } from "../../base/errors.ts";
import { loadBinding } from "./binding.ts";
import type { TlsFiles } from "./engine-types.ts";
import { callNative } from "./errors.ts";

/** Shortest cluster secret, in characters. */
const SECRET_LENGTH_MIN = 16;
/** Secrets that a node accepts simultaneously. Each one lengthens its handshakes. */
const SECRETS_MAX = 4;

/** About 32 MiB and 0.1 s per guess. Changing this or `LABEL` changes every derived authority. */
const COST = { N: 2 ** 15, r: 8, p: 1, maxmem: 64 * 1024 * 1024 };
const LABEL = "raft-kv: the authority of a secret";
const SEED_BYTES = 32;

const derive = promisify<string, string, number, typeof COST, Buffer>(scrypt);

/** PEM certificates and key, and the server name that all derived certificates share. */
export type SharedTls = Required<Omit<TlsFiles, "clientCa" | "roleCas">>;

/** A node's secrets. They cannot be read back, because settings get printed and copied. */
export class Secrets {
  /** The number of secrets. */
  readonly count: number;
  readonly #texts: readonly string[];
  #digests: readonly Buffer[] | undefined;
  #seeds: Promise<Buffer> | undefined;
  #certificates: Promise<SharedTls> | undefined;

  constructor(texts: readonly string[]) {
    this.count = texts.length;
    this.#texts = texts;
  }

  /**
   * @internal Returns certificates accepted by every node that shares one of the secrets. They are
   *   generated once, with fresh keys.
   */
  certificates(): Promise<SharedTls> {
    this.#certificates ??= this.#deriveSeeds().then((seeds) => {
      const { ca, cert, key, serverName } = certify(seeds, new Uint8Array(0), []);
      return { ca, cert, key, serverName };
    });
    return this.#certificates;
  }

  /** @internal Returns certificates for a peer port that also admits `clients` and `roles`. */
  async certificatesAdmitting(
    clients: Secrets | undefined,
    roles: readonly Secrets[],
  ): Promise<Required<TlsFiles>> {
    const seedsOf = (secrets: Secrets) => secrets.#deriveSeeds();
    const ofClients = clients === undefined ? new Uint8Array(0) : seedsOf(clients);
    return certify(
      ...(await Promise.all([seedsOf(this), ofClients, Promise.all(roles.map(seedsOf))])),
    );
  }

  /** @internal Whether a text is one of the secrets. Its timing reveals nothing about them. */
  includes(text: string): boolean {
    this.#digests ??= this.#texts.map(digestOf);
    const given = digestOf(text);
    return this.#digests.some((digest) => timingSafeEqual(digest, given));
  }

  /** @internal Whether the two have a secret in common. */
  overlaps(other: Secrets): boolean {
    return this.#texts.some((text) => other.#texts.includes(text));
  }

  #deriveSeeds(): Promise<Buffer> {
    this.#seeds ??= Promise.all(
      this.#texts.map((text) => derive(text, LABEL, SEED_BYTES, COST)),
    ).then((seeds) => Buffer.concat(seeds));
    return this.#seeds;
  }
}

function digestOf(text: string): Buffer {
  return createHash("sha256").update(text).digest();
}

function certify(seeds: Uint8Array, clientSeeds: Uint8Array, roles: Buffer[]): Required<TlsFiles> {
  const tls = callNative(() => loadBinding().sharedTls(seeds, clientSeeds, roles));
  return { ...tls, serverName: tls.serverName ?? "" };
}

/** Parses one secret or an array of secrets. @throws `INVALID_OPTION` */
export function parseSecrets(value: unknown, name: string): Secrets {
  const given: readonly unknown[] = Array.isArray(value) ? value : [value];
  const texts = given.map((one, at) =>
    validateSecret(one, Array.isArray(value) ? `${name}[${at}]` : name),
  );
  if (texts.length === 0) throw invalidSecret(name, "is empty");
  if (texts.length > SECRETS_MAX) {
    throw invalidSecret(
      name,
      `has ${texts.length} entries, but at most ${SECRETS_MAX} are allowed`,
    );
  }
  return new Secrets([...new Set(texts)]);
}

/** Parses a variable with comma-separated secrets, if it is set. @throws `INVALID_OPTION` */
export function secretsFromEnvironment(
  environment: Environment,
  name: `RAFT_KV_${string}SECRET` = "RAFT_KV_SECRET",
): Secrets | undefined {
  const text = readVariable(environment, name);
  if (text === undefined) return undefined;
  return parseSecrets(text.includes(",") ? text.split(",") : text, name);
}

/** Validates and trims a secret. Errors never include its value. */
function validateSecret(value: unknown, name: string): string {
  if (typeof value !== "string") throw invalidSecret(name, `is ${kindOf(value)}`);
  // A secret read from a file usually ends with a newline.
  const text = value.trim();
  if (text === "") throw invalidSecret(name, "is empty");
  if (!/^[\x21-\x7e]+$/.test(text) || text.includes(",")) {
    throw invalidSecret(name, "contains a space or a comma, or a non-ASCII character");
  }
  if (text.length < SECRET_LENGTH_MIN) throw invalidSecret(name, "is too short");
  if (existsSync(text))
    throw invalidSecret(name, "is the name of a file; pass the file's contents instead");
  return text;
}

function invalidSecret(name: string, problem: string): RaftKVError {
  return new RaftKVError(
    "INVALID_OPTION",
    `${name} ${problem}. Use ${SECRET_LENGTH_MIN} or more characters that cannot be guessed, ` +
      "without spaces or commas; `openssl rand -base64 32` generates a suitable secret. Pass " +
      "several secrets as an array, or separated by commas in the environment.",
  );
}
