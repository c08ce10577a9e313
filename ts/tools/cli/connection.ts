/** The CLI's HTTP client. */

import { request } from "node:http";
import { request as tlsRequest } from "node:https";
import { json } from "node:stream/consumers";
import { VALUE_TYPE } from "../../admin/http/route.ts";
import type { ErrorFields } from "../../admin/json.ts";
import { decodeMessage } from "../../base/codec/value.ts";
import { OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import { findAdminToken } from "../../config/options/generated-credentials.ts";
import { findCertificateProblem } from "../../replica/addon/pem.ts";

/** The idle timeout of a request. */
const TIMEOUT_MS = 120_000;
/** The idle timeout of reads, which a node answers within seconds in any cluster state. */
const READ_TIMEOUT_MS = 10_000;

/** The server's address and the client's credentials. */
export interface ConnectionSettings {
  readonly host: string;
  readonly port: number;
  readonly token: string | undefined;
  /** As PEM. */
  readonly tls:
    | {
        readonly ca?: string;
        readonly cert?: string;
        readonly key?: string;
        /** The name in the server's certificate, if it differs from `host`. */
        readonly servername?: string;
      }
    | undefined;
}

/** An error response or a connection failure. */
export class CallFailed extends Error {
  readonly code: string;
  /** As `RaftKVError.action`. */
  readonly action: string;
  /** As `RaftKVError.outcome`. */
  readonly outcome: string | undefined;
  /** The further fields of an error response. */
  readonly fields: ErrorFields;

  constructor(
    code: string,
    message: string,
    action = "retry",
    outcome?: string,
    fields: ErrorFields = {},
  ) {
    super(message);
    this.code = code;
    this.action = action;
    this.outcome = outcome;
    this.fields = fields;
  }
}

/**
 * A reused connection ended before any response. Usually the server had closed it as idle while
 * either process was blocked, but the request may also have run.
 */
export class StaleConnection extends CallFailed {}

/** A node that did not respond may still have received the command. */
export function withOutcome(error: unknown): never {
  if (!(error instanceof CallFailed) || error.code !== "NO_ANSWER") throw error;
  const message = `${error.message}. The command may have been applied`;
  throw new CallFailed(error.code, message, error.action, "unknown");
}

/** Calls a node's admin server, and adds CLI-specific advice to errors. */
export class Connection {
  private readonly settings: ConnectionSettings;

  constructor(settings: ConnectionSettings) {
    this.settings = settings;
  }

  /** `host:port` of the server. */
  get address(): string {
    return `${this.settings.host}:${this.settings.port}`;
  }

  /** Runs an operation. `T` is the result type of the matching `RaftFleet.admin` method. */
  call<T>(
    operation: string,
    args: Readonly<Record<string, unknown>> = {},
    signal?: AbortSignal,
  ): Promise<T> {
    return this.post(`/v1/${operation}`, args, signal);
  }

  /** Like `call`, for any path. */
  post<T>(path: string, args: Readonly<Record<string, unknown>>, signal?: AbortSignal): Promise<T> {
    return this.run(path, args, TIMEOUT_MS, signal);
  }

  /** Like `call`, without a timeout. The caller must notice a hung node, and abort. */
  callUntilDone<T>(
    operation: string,
    args: Readonly<Record<string, unknown>>,
    signal: AbortSignal,
  ): Promise<T> {
    return this.run(`/v1/${operation}`, args, OPTION_TIME_MAX_MS, signal);
  }

  /** Runs a read-only operation with a short timeout, to detect a hung node quickly. */
  read<T>(operation: string, args: Readonly<Record<string, unknown>> = {}): Promise<T> {
    return this.run(`/v1/${operation}`, args, READ_TIMEOUT_MS);
  }

  private async run<T>(
    path: string,
    args: Readonly<Record<string, unknown>>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<T> {
    const { status, type, bytes } = await this.send(path, JSON.stringify(args), timeoutMs, signal);
    let answer: unknown;
    try {
      answer = type === VALUE_TYPE ? decodeMessage(bytes) : JSON.parse(bytes.toString());
    } catch {
      const what = `${this.address} answered ${status} with a body that is not JSON`;
      throw new CallFailed("INTERNAL", `${what}; is it the admin server of a node?`, "fix");
    }
    if (status === 200) return answer as T;
    const { error } = Object(answer) as { error?: Record<string, unknown> };
    const {
      code = "INTERNAL",
      message = `answered ${status}`,
      action = "report",
      outcome,
      ...fields
    } = error ?? {};
    const fullMessage = [message, this.adviceOnRefusal(code, String(message))]
      .filter(Boolean)
      .join("; ");
    throw new CallFailed(String(code), fullMessage, String(action), outcome?.toString(), fields);
  }

  /** Server errors are worded for API callers. This returns the remedy for CLI users. */
  private adviceOnRefusal(code: unknown, message: string): string | undefined {
    if (code === "NOT_ACTIVE" && message.includes("RaftFleet.activate")) {
      return "if the application has called it, the node is still waiting for its seeds or a quorum: see its log";
    }
    if (code !== "ACCESS_DENIED") return undefined;
    const { token, tls } = this.settings;
    const certificateError = findCertificateProblem(tls?.cert ?? "", ["clientAuth"]);
    if (certificateError || token !== undefined) return certificateError;
    const where = "the command takes a token from RAFT_KV_ADMIN_TOKEN or --token-file";
    return tls === undefined
      ? where
      : `${where}, a certificate from --tls-cert and --tls-key or the node's own RAFT_KV_SECRET`;
  }

  /** Opens a streaming text response. @throws CallFailed */
  stream(path: string, signal: AbortSignal): Promise<AsyncIterable<string>> {
    const { port, tls } = this.settings;
    const options = { ...this.target(), port, path, signal, ...tls };
    return new Promise((resolve, reject) => {
      const ask = tls === undefined ? request : tlsRequest;
      const outgoing = ask(options, (response) => {
        const { statusCode = 0 } = response;
        if (statusCode === 200) return resolve(response.setEncoding("utf8"));
        const refuse = (answer: unknown) => {
          const reason = Object(Object(answer).error).message ?? `status ${statusCode}`;
          reject(new CallFailed("NO_ANSWER", `${this.address} answered: ${reason}`));
        };
        json(response).then(refuse, () => refuse(null));
      });
      outgoing.on("error", (error) => reject(this.failure(error)));
      outgoing.end();
    });
  }

  /** A generated token is read for each request, because it changes when the node restarts. */
  private target(): { readonly host: string; readonly headers: Record<string, string> } {
    const { settings } = this;
    const hasCredentials = settings.token !== undefined || settings.tls !== undefined;
    const generated = hasCredentials ? undefined : findAdminToken(settings.host, settings.port);
    const { host, token } = generated ?? settings;
    return { host, headers: token === undefined ? {} : { authorization: `Bearer ${token}` } };
  }

  private send(
    path: string,
    body: string,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<{ status: number; type: string | undefined; bytes: Buffer }> {
    const { port, tls } = this.settings;
    const { host, headers: authorization } = this.target();
    const headers = {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(body),
      ...authorization,
    };
    const options = {
      host,
      port,
      path,
      method: "POST",
      headers,
      timeout: timeoutMs,
      signal,
      ...tls,
    };
    return new Promise((resolve, reject) => {
      const fail = (error: NodeJS.ErrnoException) => reject(this.failure(error));
      const outgoing = (tls === undefined ? request : tlsRequest)(options, (response) => {
        const [status, type] = [response.statusCode ?? 0, response.headers["content-type"]];
        const parts: Buffer[] = [];
        response.on("data", (part: Buffer) => parts.push(part));
        response.on("error", fail);
        response.on("end", () => resolve({ status, type, bytes: Buffer.concat(parts) }));
      });
      outgoing.on("timeout", () => {
        const isConnected = outgoing.socket?.connecting === false;
        outgoing.destroy(this.timeoutError(isConnected, timeoutMs / 1000));
      });
      outgoing.on("error", (error: NodeJS.ErrnoException) => {
        const isClosed = error.code === "EPIPE" || error.code === "ECONNRESET";
        if (!isClosed || !outgoing.reusedSocket) return fail(error);
        reject(new StaleConnection("NO_ANSWER", `${this.address} closed the connection`));
      });
      outgoing.end(body);
    });
  }

  private timeoutError(isConnected: boolean, seconds: number): CallFailed {
    const message = isConnected
      ? `the node at ${this.address} accepted the connection but did not answer for ${seconds} s: ` +
        "its process hangs, or is too busy"
      : `${this.address} cannot be reached: no connection within ${seconds} s`;
    return new CallFailed("NO_ANSWER", message);
  }

  private failure(error: NodeJS.ErrnoException): CallFailed {
    if (error instanceof CallFailed) return error;
    if (error.code === "ECONNREFUSED") {
      const message =
        `nothing is listening at ${this.address}. Set the node's admin option, or start it with ` +
        "RAFT_KV_ADMIN_LISTEN=4480; specify another address with --connect HOST:PORT";
      return new CallFailed("NOT_FOUND", message);
    }
    const reason = error.message || error.code;
    const advice = this.adviceOnFailure(error.code ?? "");
    const message = [`the request to ${this.address} failed: ${reason}`, advice].filter(Boolean);
    return new CallFailed("NO_ANSWER", message.join(". "));
  }

  private adviceOnFailure(code: string): string | undefined {
    const { tls } = this.settings;
    if (code.startsWith("HPE_")) {
      return "Is that the peer port? Use the port of the admin option or RAFT_KV_ADMIN_LISTEN";
    }
    // If only one side uses TLS, the result is a reset or a protocol error.
    if (code === "ECONNRESET" || code === "EPROTO") {
      return tls === undefined
        ? "If the nodes have a secret or certificates, give the command the same: RAFT_KV_SECRET, --tls-ca"
        : "If the node has no secret and no certificates, give the command none: RAFT_KV_SECRET, --tls-ca";
    }
    if (!/^UNABLE_TO_|SELF_SIGNED/.test(code)) return undefined;
    // `servername` is set only for certificates derived from a secret.
    return tls?.servername === undefined
      ? "Pass the CA of the node's certificate with --tls-ca"
      : "RAFT_KV_SECRET differs from the node's, or the node uses its own certificates (--tls-ca)";
  }
}
