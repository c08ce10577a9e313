/** Parses command-line arguments and connection settings. */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext } from "node:tls";
import { parseArgs } from "node:util";
import { REPLACEMENT_CHARACTER } from "../../admin/input.ts";
import { readVariable } from "../../base/environment.ts";
import { nearestName } from "../../base/suggestions.ts";
import { normalizePem, PEM_ENCODINGS } from "../../replica/addon/pem.ts";
import { secretsFromEnvironment } from "../../replica/addon/secret.ts";
import { type CliCommand, type CliOption, UsageError } from "./command.ts";
import type { ConnectionSettings } from "./connection.ts";

/** Options shared by the commands. */
export const COMMON_OPTIONS = {
  connect: { type: "string", help: "HOST:PORT: the admin server (127.0.0.1:4480)" },
  json: { type: "boolean", help: "print JSON" },
  yes: { type: "boolean", help: "skip confirmation prompts" },
  "token-file": { type: "string", help: "FILE: the admin token (or set RAFT_KV_ADMIN_TOKEN)" },
  "tls-ca": { type: "string", help: "FILE: CA certificates for verifying the server" },
  "tls-cert": { type: "string", help: "FILE: the client certificate" },
  "tls-key": { type: "string", help: "FILE: the client's private key" },
  help: { type: "boolean", help: "show help for the command" },
} as const satisfies Readonly<Record<string, CliOption>>;

/** The common options that apply to a command. */
export function commonOptionsOf({ isStandalone }: CliCommand): Readonly<Record<string, CliOption>> {
  return isStandalone ? { json: COMMON_OPTIONS.json, help: COMMON_OPTIONS.help } : COMMON_OPTIONS;
}

/** No option begins with a digit. */
const NEGATIVE_NUMBER = /^-\d/;
/** Prefixed to negative numbers so that `parseArgs` sees no option. Cannot occur in argv. */
const ESCAPE = "\0";

const SHORT: Readonly<Record<string, string>> = { help: "h", yes: "y" };

/** Positional arguments and options. */
export interface ParsedArguments {
  readonly positionals: readonly string[];
  readonly options: Readonly<Record<string, string | boolean | undefined>>;
}

/** Parses a command's arguments. @throws UsageError */
export function readArguments(command: CliCommand, words: readonly string[]): ParsedArguments {
  checkEncoding(words);
  const known = { ...commonOptionsOf(command), ...command.options };
  const options = Object.fromEntries(
    Object.entries(known).map(([name, { type, isList: multiple = false }]) => {
      const short = SHORT[name];
      return [name, short === undefined ? { type, multiple } : { type, multiple, short }];
    }),
  );
  const args = words.map((word) => (NEGATIVE_NUMBER.test(word) ? ESCAPE + word : word));
  let read: ReturnType<typeof parseArgs>;
  try {
    read = parseArgs({ args, options, allowPositionals: true, strict: true, tokens: true });
  } catch (error) {
    throw new UsageError(explain(error, Object.keys(known), command));
  }
  const named = (read.tokens ?? []).flatMap((it) => (it.kind === "option" ? [it.name] : []));
  for (const [name, { type, multiple }] of Object.entries(options)) {
    if (type === "string" && !multiple && named.indexOf(name) !== named.lastIndexOf(name))
      throw new UsageError(`--${name} takes one value: give it only once`);
  }
  const given = read.positionals.map(unmarked);
  const values = Object.fromEntries(
    Object.entries(read.values).map(([name, value]) => [
      name,
      Array.isArray(value) ? value.map(unmarked).join() : unmarked(value),
    ]),
  ) as ParsedArguments["options"];
  if (values.help !== true) {
    checkCount(command, given);
    checkNotEmpty(command, given);
  }
  return { positionals: given, options: values };
}

/** Node.js has already replaced invalid bytes, so different words may have become equal. */
function checkEncoding(words: readonly string[]): void {
  const at = words.findIndex((word) => word.includes(REPLACEMENT_CHARACTER));
  if (at < 0) return;
  throw new UsageError(
    `argument ${at + 1} is not UTF-8: set the terminal or script to UTF-8. In JSON, write the ` +
      "replacement character itself as \\ufffd",
  );
}

function unmarked<T>(word: T): T | string {
  return typeof word === "string" && word.startsWith(ESCAPE) ? word.slice(ESCAPE.length) : word;
}

/** Resolves the admin server's address and the credentials. @throws UsageError */
export function connectionOf(
  options: ParsedArguments["options"],
  environment: NodeJS.ProcessEnv,
): ConnectionSettings {
  const [source, named] = options.connect
    ? ["--connect", String(options.connect)]
    : (firstSet(environment, "RAFT_KV_CONNECT", "RAFT_KV_ADMIN_LISTEN") ?? ["", "127.0.0.1:4480"]);
  return {
    ...parseAdminAddress(source, named),
    token: tokenOf(options["token-file"], environment),
    tls: tlsOf(options, environment),
  };
}

/** Parses `HOST:PORT`, or a port on loopback. @throws UsageError */
export function parseAdminAddress(source: string, address: string): { host: string; port: number } {
  const parts = /^(?:(?:\[([^\]]+)\]|([^:[\]]+)):)?(\d{1,5})$/.exec(address);
  if (parts === null || Number(parts[3]) > 65_535) {
    throw new UsageError(`${source} takes HOST:PORT, not ${address}`);
  }
  return { host: parts[1] ?? parts[2] ?? "127.0.0.1", port: Number(parts[3]) };
}

/** The name and value of the first non-empty variable. */
function firstSet(environment: NodeJS.ProcessEnv, ...names: readonly string[]) {
  for (const name of names) {
    const value = readVariable(environment, name);
    if (value !== undefined) return [name, value] as const;
  }
  return undefined;
}

function tokenOf(file: ParsedArguments["options"][string], environment: NodeJS.ProcessEnv) {
  // The read-only token is enough for read-only commands.
  const [source, text] =
    typeof file === "string"
      ? ["--token-file", readOptionFile("--token-file", file).toString("utf8")]
      : (firstSet(environment, "RAFT_KV_ADMIN_TOKEN", "RAFT_KV_ADMIN_READ_TOKEN") ?? ["", ""]);
  const token = text.trim();
  if (/^[\x20-\x7e]*$/.test(token)) return token || undefined;
  throw new UsageError(`${source} does not contain a valid token: expected a single line of ASCII`);
}

/** The name in the certificates that nodes derive from their secret. */
const DERIVED_SERVER_NAME = "node.raft-kv.internal";

function tlsOf(options: ParsedArguments["options"], environment: NodeJS.ProcessEnv) {
  const part = (name: "ca" | "cert" | "key") => {
    const variable = `RAFT_KV_ADMIN_TLS_${name.toUpperCase()}`;
    const option = options[`tls-${name}`];
    const value = option ?? readVariable(environment, variable);
    if (typeof value !== "string" || value === "") return {};
    const source = option === undefined ? variable : `--tls-${name}`;
    const pem = normalizePem(value) ?? normalizePem(readOptionFile(source, value));
    if (pem === undefined) throw new UsageError(`${source} is not a PEM file in ${PEM_ENCODINGS}`);
    return { [name]: pem };
  };
  const tls = { ...part("ca"), ...part("cert"), ...part("key") };
  if (Object.keys(tls).length === 0) return undefined;
  try {
    createSecureContext(tls);
  } catch (error) {
    const { message } = error as Error;
    throw new UsageError(
      `--tls-cert and --tls-key are not a matching certificate and key (${message})`,
    );
  }
  return isDerivedAuthority(tls) ? { ...tls, servername: DERIVED_SERVER_NAME } : tls;
}

/** Whether the CA is one that `raft-kv ca` prints. A token's holder has no secret to derive it. */
function isDerivedAuthority({ ca }: { readonly ca?: string | Buffer }): boolean {
  try {
    return new X509Certificate(ca ?? "").subject.startsWith("CN=raft-kv secret ");
  } catch {
    return false;
  }
}

/** Derives certificates from the cluster secret, unless TLS is configured explicitly. */
export async function withSecretTls(
  settings: ConnectionSettings,
  environment: NodeJS.ProcessEnv,
): Promise<ConnectionSettings> {
  const secret = settings.tls === undefined ? secretsFromEnvironment(environment) : undefined;
  if (secret === undefined) return settings;
  const { ca, cert, key, serverName: servername } = await secret.certificates();
  return { ...settings, tls: { ca, cert, key, servername } };
}

/** Errors omit the path, because a secret may have been passed in its place. */
function readOptionFile(source: string, file: string): Buffer {
  try {
    return readFileSync(file);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new UsageError(`${source} is not a readable file (${code})`);
  }
}

function checkCount({ name, parameters }: CliCommand, given: readonly string[]): void {
  const names = parameters === "" ? [] : parameters.split(" ");
  const needed = names.filter((one) => !one.startsWith("[")).length;
  const most = names.at(-1)?.endsWith("...") ? Number.POSITIVE_INFINITY : names.length;
  if (given.length >= needed && given.length <= most) return;
  if (given.some((word) => word.includes("-----"))) {
    throw new UsageError("PEM text must be in quotes, or passed as a file name");
  }
  const missing = names[given.length];
  const problem =
    given.length < needed ? `${missing} is missing` : `unexpected argument ${given[names.length]}`;
  throw new UsageError(`${problem}: raft-kv ${name} ${parameters}`.trimEnd());
}

/** An empty argument is usually an unset shell variable, so it must not select a default. */
function checkNotEmpty({ parameters }: CliCommand, given: readonly string[]): void {
  const names = parameters.match(/[A-Z]+/g) ?? [];
  for (const [at, word] of given.entries()) {
    const name = names[at] ?? names.at(-1);
    if (word !== "" || name === "KEY" || name === "ARGUMENT") continue;
    const hint = name === "VALUE" || name === "ARG" ? `, or write the empty string as '""'` : "";
    throw new UsageError(`${name} is empty: give it a value${hint}`);
  }
}

function explain(error: unknown, known: readonly string[], { parameters }: CliCommand): string {
  const message = error instanceof Error ? (error.message.split(". ", 1)[0] ?? "") : String(error);
  // Only a name is repeated, because the word may be a private key.
  const [, dashes, unknown] = /Unknown option '(--?)([\w-]*)/.exec(message) ?? [];
  if (unknown === undefined) return message;
  const near = dashes === "--" ? nearestName(unknown, known) : null;
  const hints = [
    ...(near === null ? [] : [`Did you mean --${near}?`]),
    ...(parameters === "" ? [] : ["An argument that begins with a dash goes last, after --"]),
  ];
  return `unknown option ${dashes}${unknown}${hints.length === 0 ? "" : `. ${hints.join(" ")}`}`;
}
