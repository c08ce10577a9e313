/**
 * The credentials of loopback ports that have none configured. Every user of a machine can reach
 * such a port, but only the node's user can read these files.
 *
 * The secret is the same for all nodes and clients of a user, and never leaves a process. An admin
 * token is sent to whoever listens on the port, so each server has its own, for one run.
 */
import { readFileSync, rmSync } from "node:fs";
import { homedir, tmpdir, userInfo } from "node:os";
import { join, resolve } from "node:path";
import { readVariable } from "../../base/environment.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { parseSecrets, type Secrets } from "../../replica/addon/secret.ts";
import {
  isPrivateFolder,
  makePrivateFolder,
  readOrCreateSecret,
  replaceFile,
} from "./private-files.ts";

const SECRET_FILE = "secret";

/** Kept because deriving certificates from a secret is slow. */
let cached: { readonly text: string; readonly secret: Secrets } | undefined;

/** This user's secret, if a node has generated it. @throws `INVALID_OPTION` if it is damaged */
export function findUserSecret(): Secrets | undefined {
  const found = read(SECRET_FILE);
  return found && parse(found);
}

/** This user's secret, generated on first use. @throws `INVALID_OPTION` */
export function userSecret(): Secrets {
  const create = (path: string) => ({ path, text: readOrCreateSecret(path) });
  return parse(read(SECRET_FILE) ?? write(SECRET_FILE, "secret (RAFT_KV_SECRET)", create));
}

function parse({ path, text }: CredentialFile): Secrets {
  if (cached?.text !== text) cached = { text, secret: parseSecrets(text, path) };
  return cached.secret;
}

/** Saves an admin server's token, and returns a function that deletes it. @throws `INVALID_OPTION` */
export function saveAdminToken(host: string, port: number, token: string): () => void {
  return write(tokenFile(host, port), "admin.token (RAFT_KV_ADMIN_TOKEN)", (path) => {
    replaceFile(path, token);
    return () => {
      try {
        if (readFileSync(path, "utf8") === token) rmSync(path);
      } catch {
        // The token is worthless once its server has closed.
      }
    };
  });
}

/**
 * The token of this user's admin server at an address. It must be sent to the returned `host`,
 * because another user may listen on the other address of `localhost`.
 */
export function findAdminToken(
  host: string,
  port: number,
): { readonly host: string; readonly token: string } | undefined {
  for (const address of host === "localhost" ? ["127.0.0.1", "::1"] : [host]) {
    const found = read(tokenFile(address, port));
    if (found !== undefined) return { host: address, token: found.text.trim() };
  }
  return undefined;
}

/** The name of the file with an admin server's token. Windows allows no colons in it. */
export function tokenFile(host: string, port: number): string {
  return `admin-${host.replaceAll(":", "_")}-${port}`;
}

interface CredentialFile {
  readonly path: string;
  readonly text: string;
}

/** In order of preference. Services and containers often have no writable home directory. */
const FOLDERS: readonly (() => string)[] = [
  () => resolve(readVariable(process.env, "RAFT_KV_HOME") ?? home(), ".raft-kv"),
  () => resolve(tmpdir(), `.raft-kv-${process.geteuid?.() ?? "user"}`),
];

/** An empty `HOME` must not select the working directory. */
function home(): string {
  return homedir() || userInfo().homedir;
}

function read(name: string): CredentialFile | undefined {
  for (const locate of FOLDERS) {
    try {
      const folder = locate();
      const path = join(folder, name);
      if (isPrivateFolder(folder)) return { path, text: readFileSync(path, "utf8") };
    } catch {
      // The file is missing, or the user has no home directory.
    }
  }
  return undefined;
}

function write<T>(name: string, option: string, save: (path: string) => T): T {
  const failures: string[] = [];
  for (const locate of FOLDERS) {
    let folder = "the home directory";
    try {
      folder = locate();
      makePrivateFolder(folder);
      return save(join(folder, name));
    } catch (error) {
      failures.push(`${folder}: ${messageOf(error)}`);
    }
  }
  throw new RaftKVError(
    "INVALID_OPTION",
    `a generated credential cannot be saved (${failures.join("; ")}). Set ${option}, or set ` +
      "RAFT_KV_HOME to a directory that this user can write to",
  );
}
