/** TLS material: PEM as text or bytes, or the paths of files that hold it. */

import { readFileSync } from "node:fs";
import { isUint8Array } from "node:util/types";
import { type Environment, readVariable } from "../../base/environment.ts";
import { checkNames, invalidSecret, isRecord, unreadableFile } from "../../base/validation.ts";
import { normalizePem, PEM_ENCODINGS } from "../../replica/addon/pem.ts";

/**
 * Mutual TLS between nodes. Each value is PEM text or the path of a PEM file; options also take the
 * bytes of such a file. A file is in UTF-8, or in UTF-16 with a byte order mark.
 */
export interface TlsOptions<Pem extends string | Uint8Array = string> {
  /** CA certificates for verifying peers. */
  readonly ca: Pem;
  /** This node's certificate, followed by any intermediates. */
  readonly cert: Pem;
  /** The certificate's private key. */
  readonly key: Pem;
}

/** TLS material as PEM text. */
export interface TlsSettings {
  readonly ca: string;
  readonly cert: string;
  /** Non-enumerable, so that it is not printed or copied with the settings. */
  readonly key: string;
}

const PARTS = ["ca", "cert", "key"] as const;
type Part = (typeof PARTS)[number];

const PEM_HEADERS: Readonly<Record<Part, RegExp>> = {
  ca: /-----BEGIN CERTIFICATE-----/,
  cert: /-----BEGIN CERTIFICATE-----/,
  key: /-----BEGIN [A-Z ]*PRIVATE KEY-----/,
};

/**
 * Loads TLS material from the option, or else from the variables `${prefix}_CA`, `_CERT` and
 * `_KEY`. Returns `undefined` if neither is set.
 */
export function resolveTls(
  option: unknown,
  environment: Environment,
  prefix = "RAFT_KV_TLS",
  optionName = "tls",
): TlsSettings | undefined {
  if (option !== undefined) {
    if (!isRecord(option)) throw invalidSecret(optionName, option, "{ ca, cert, key }");
    checkNames(`part of ${optionName}`, option, PARTS);
    return read(
      (part) => option[part],
      (part) => `${optionName}.${part}`,
    );
  }
  const variable = (part: Part) => `${prefix}_${part.toUpperCase()}`;
  const value = (part: Part) => readVariable(environment, variable(part));
  return PARTS.every((part) => value(part) === undefined) ? undefined : read(value, variable);
}

function read(value: (part: Part) => unknown, name: (part: Part) => string): TlsSettings {
  const [ca, cert, key] = PARTS.map((part) => pem(value(part), name(part), PEM_HEADERS[part]));
  const settings = { ca, cert } as TlsSettings;
  Object.defineProperty(settings, "key", { value: key });
  return settings;
}

function pem(value: unknown, name: string, mark: RegExp): string {
  if ((typeof value !== "string" && !isUint8Array(value)) || value.length === 0) {
    throw invalidSecret(
      name,
      value,
      "PEM, as text or bytes, or the path of a PEM file; ca, cert and key go together",
    );
  }
  const text =
    normalizePem(value) ?? (typeof value === "string" ? normalizePem(contents(value, name)) : "");
  if (text === undefined || !mark.test(text)) {
    throw invalidSecret(
      name,
      value,
      `PEM with a line that matches ${mark.source}, in ${PEM_ENCODINGS}`,
    );
  }
  if (text.includes("-----END ")) return text;
  throw invalidSecret(
    name,
    value,
    "complete PEM: its END line is missing (write line breaks as \\n)",
  );
}

function contents(path: string, name: string): Uint8Array {
  try {
    return readFileSync(path);
  } catch (error) {
    const reason = unreadableFile(error);
    throw invalidSecret(
      name,
      path,
      `PEM text or the path of a PEM file (${reason}), in ${PEM_ENCODINGS}`,
    );
  }
}
