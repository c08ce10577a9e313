/** A connection to Redis through `@redis/client`, an optional peer dependency. */
import { isIP } from "node:net";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, withinDeadline } from "../../base/flow/deadline.ts";

const CONNECT_TIMEOUT_MS = 10_000;
/** For one pipeline of commands. */
const REPLY_TIMEOUT_MS = 120_000;

/** A command's name and arguments. */
export type RedisCommand = readonly (string | Buffer)[];

/** The methods of the library's client that are used here. */
interface Client {
  readonly isOpen: boolean;
  on(event: "error", listener: () => void): unknown;
  connect(): Promise<unknown>;
  sendCommand(command: RedisCommand, options: object): Promise<unknown>;
  destroy(): void;
}

type Library = typeof import("@redis/client");

/** Parses a URL. Errors never quote it. @throws `INVALID_ARGUMENT` */
export function parseRedisUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  // An unescaped "/", "?" or "#" in a password makes the start of the credentials the host.
  const isValid =
    url !== undefined &&
    /^rediss?:$/.test(url.protocol) &&
    url.hostname !== "" &&
    /^\/?\d*$/.test(url.pathname + url.search + url.hash) &&
    !/%(?![\da-f]{2})/i.test(url.username + url.password);
  if (isValid) return url;
  const message =
    "the Redis URL must have the form redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for " +
    "TLS. Only HOST is required. Percent-encode special characters in the password";
  throw new RaftKVError("INVALID_ARGUMENT", message);
}

/** Sends pipelines of commands, with strings returned as Buffers. No error has the password. */
export class RedisConnection {
  /** The URL without credentials. */
  readonly name: string;
  private readonly client: Client;
  private readonly library: Library;
  private readonly password: string;

  /** `password` applies if the URL has none. @throws `NOT_FOUND` without the library */
  static async open(url: URL, password?: string): Promise<RedisConnection> {
    const connection = new RedisConnection(await loadLibrary(), url, password);
    try {
      await connection.waitFor(connection.client.connect(), CONNECT_TIMEOUT_MS);
      return connection;
    } catch (error) {
      connection.close();
      throw error;
    }
  }

  private constructor(library: Library, url: URL, fallbackPassword = "") {
    this.library = library;
    this.name = `${url.protocol}//${url.host}${url.pathname}`;
    this.password = percentDecode(url.password) || fallbackPassword;
    const username = percentDecode(url.username);
    // Hosted services choose the database by this name, which Node.js does not send by itself.
    const hasServerName = url.protocol === "rediss:" && !isIP(url.hostname.replace(/[[\]]/g, ""));
    this.client = library.createClient({
      url: this.name,
      ...(username !== "" && { username }),
      ...(this.password !== "" && { password: this.password }),
      RESP: 2,
      // A scan cannot continue on another server, so a lost connection ends the import.
      socket: {
        reconnectStrategy: false,
        connectTimeout: CONNECT_TIMEOUT_MS,
        ...(hasServerName && { tls: true, servername: url.hostname }),
      },
      commandOptions: { timeout: 0 },
    });
    // The calls that an error affects reject with it.
    this.client.on("error", () => undefined);
  }

  /** Runs a command. @throws `BACKUP_FAILED` */
  async call(...command: RedisCommand): Promise<unknown> {
    const [reply] = await this.pipeline([command]);
    if (reply instanceof Error) throw this.failure(reply);
    return reply;
  }

  /** Runs commands in one round trip. An error reply is returned as an `Error`. */
  pipeline(commands: readonly RedisCommand[]): Promise<unknown[]> {
    const returnReply = (error: unknown) =>
      error instanceof this.library.ErrorReply ? error : Promise.reject(error);
    // Early releases of version 5 ignore a type mapping in the client's options.
    const options = { typeMapping: { [this.library.RESP_TYPES.BLOB_STRING]: Buffer } };
    const replies = commands.map((command) =>
      this.client.sendCommand(command, options).catch(returnReply),
    );
    return this.waitFor(Promise.all(replies), REPLY_TIMEOUT_MS);
  }

  /** Wraps an error. Some of the server's replies quote the command that caused them. */
  failure(error: unknown): RaftKVError {
    const { message, code } = Object(error) as NodeJS.ErrnoException;
    const text = String(message || code);
    const reason = this.password === "" ? text : text.replaceAll(this.password, "***");
    return new RaftKVError("BACKUP_FAILED", `cannot read from ${this.name}: ${reason}`);
  }

  close(): void {
    if (this.client.isOpen) this.client.destroy();
  }

  private async waitFor<T>(work: Promise<T>, timeoutMs: number): Promise<T> {
    const result = await withinDeadline(work, timeoutMs).catch((error) => {
      throw this.failure(error);
    });
    if (result === ENDED) throw this.failure(new Error(`no reply within ${timeoutMs / 1000} s`));
    return result;
  }
}

function percentDecode(text: string): string {
  return text.replace(/(%[\da-f]{2})+/gi, (run) =>
    Buffer.from(run.replaceAll("%", ""), "hex").toString(),
  );
}

async function loadLibrary(): Promise<Library> {
  const library = await import("@redis/client").catch((error: NodeJS.ErrnoException) => {
    if (error.code !== "ERR_MODULE_NOT_FOUND") throw error;
  });
  if (library?.RESP_TYPES !== undefined) return library;
  const message =
    "importing from Redis needs the package @redis/client, version 5 or later: run " +
    "npm install @redis/client@latest in the project that has raft-kv";
  throw new RaftKVError("NOT_FOUND", message);
}
