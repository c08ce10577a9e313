/** The admin HTTP server. */

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { beyondRoles, checkRight, isAccessDenied, type Role } from "../../base/roles.ts";
import type { AdminSettings } from "../../config/options/admin-settings.ts";
import { checkKeyspaceName } from "../../config/options/checks.ts";
import { saveAdminToken } from "../../config/options/generated-credentials.ts";
import type { RoleSettings } from "../../config/options/role-options.ts";
import { decodeText, invalidInput, parseJson, parseRequestUrl } from "../input.ts";
import type { Json } from "../types.ts";
import { checkAccess, checkContentType } from "./auth.ts";
import { Connections } from "./connections.ts";
import { writeError, writeResponse } from "./responses.ts";
import type { AdminRequest, Route } from "./route.ts";

/** Header size of an admin request. A watch token grows with the number of shards. */
const ADMIN_HEADER_BYTES_MAX: number = 128 * 1024;
/** Body size of an admin request. */
export const ADMIN_BODY_BYTES_MAX = 1024 * 1024;
/** Requests that the admin server handles concurrently. */
export const ADMIN_REQUESTS_AT_ONCE_MAX = 32;
/** Open streaming responses of the admin server, such as dashboard updates. */
const ADMIN_STREAMS_MAX = 32;
/** Connections to the admin server. Above this, the longest-idle one is closed. */
export const ADMIN_CONNECTIONS_MAX = 128;
/** Idle timeout of an admin connection. */
export const ADMIN_IDLE_MS = 10_000;
/** Timeout for receiving an admin request, including its body. */
const ADMIN_REQUEST_MS = 60_000;
/** Interval between checks for timed-out admin connections. */
const ADMIN_TIMEOUT_CHECK_MS = 500;

const LIMITS = {
  headersTimeout: ADMIN_IDLE_MS,
  requestTimeout: ADMIN_REQUEST_MS,
  connectionsCheckingInterval: ADMIN_TIMEOUT_CHECK_MS,
} as const;

/**
 * Client certificates are optional here and enforced by `checkAccess`, because probes have none.
 * The handshake needs its own timeout, since request timeouts start after it.
 */
const TLS_LIMITS = {
  ...LIMITS,
  handshakeTimeout: ADMIN_IDLE_MS,
  requestCert: true,
  rejectUnauthorized: false,
} as const;

/**
 * Serves the CLI, health probes, Prometheus and the dashboard. It listens on loopback by default
 * and does not keep the process alive. Request size, duration and concurrency are bounded, as is
 * the number of connections.
 */
export class AdminServer {
  private readonly server: Server;
  private readonly settings: AdminSettings;
  private readonly roles: readonly RoleSettings[];
  private readonly routes: ReadonlyMap<string, Route>;
  private readonly connections = new Connections(ADMIN_CONNECTIONS_MAX);
  private readonly open = new Set<AbortController>();
  private activeRequests = 0;
  private streams = 0;
  private deleteToken: (() => void) | undefined;

  private constructor(
    settings: AdminSettings,
    routes: readonly Route[],
    roles: readonly RoleSettings[],
  ) {
    this.settings = settings;
    this.roles = roles;
    this.routes = new Map(routes.map((route) => [`${route.method} ${route.path}`, route]));
    const listener = (request: IncomingMessage, response: ServerResponse) => {
      void this.handle(request, response);
    };
    const { tls } = settings;
    // Read each field: spreading the settings would omit the private key.
    const { ca = "", cert = "", key = "" } = tls ?? {};
    // Loaded here to save every client, which has no admin server, 0.7 MiB and some milliseconds.
    const load = createRequire(import.meta.url);
    const http: typeof import("node:http") = load("node:http");
    const https: typeof import("node:https") = load("node:https");
    const maxHeaderSize = Math.max(http.maxHeaderSize, ADMIN_HEADER_BYTES_MAX);
    this.server =
      tls === undefined
        ? http.createServer({ ...LIMITS, maxHeaderSize }, listener)
        : https.createServer({ ...TLS_LIMITS, maxHeaderSize, ca, cert, key }, listener);
    this.server.on("connection", (socket) => {
      socket.unref();
      this.connections.add(socket);
    });
    this.server.unref();
  }

  /** Starts to listen. @throws `ADDRESS_IN_USE`, `INVALID_OPTION` */
  static async listen(
    settings: AdminSettings,
    routes: readonly Route[],
    roles: readonly RoleSettings[] = [],
  ): Promise<AdminServer> {
    let opened: AdminServer;
    try {
      opened = new AdminServer(settings, routes, roles);
    } catch (cause) {
      throw new RaftKVError("INVALID_OPTION", `admin.tls cannot be used: ${cause}`, { cause });
    }
    const { server } = opened;
    checkPermission();
    await new Promise<void>((resolve, reject) => {
      server.once("error", (error: NodeJS.ErrnoException) => reject(listenError(settings, error)));
      const { host, port } = settings;
      // Otherwise node:cluster workers share one socket, and a request could reach any of them.
      server.listen({ host, port, exclusive: true }, resolve);
    });
    server.removeAllListeners("error");
    // A failed connection closes itself.
    server.on("error", () => undefined);
    server.on("clientError", (_error, socket) => socket.destroy());
    return opened;
  }

  /** The listening address as `host:port`. */
  get address(): string {
    const { address, port, family } = this.server.address() as AddressInfo;
    return family === "IPv6" ? `[${address}]:${port}` : `${address}:${port}`;
  }

  /** Saves a generated token for this user. A failure only warns, because probes need no token. */
  saveToken(warn: (message: string) => void): void {
    const { token, isTokenGenerated } = this.settings;
    if (token === undefined || !isTokenGenerated) return;
    const { address, port } = this.server.address() as AddressInfo;
    try {
      this.deleteToken = saveAdminToken(address, port, token);
    } catch (error) {
      warn(`the CLI cannot use the server at ${this.address}, because ${messageOf(error)}`);
    }
  }

  /** Stops listening and closes all connections. Idempotent. */
  async close(): Promise<void> {
    this.deleteToken?.();
    for (const controller of this.open) controller.abort();
    if (!this.server.listening) return;
    await new Promise<void>((resolve) => {
      this.server.close(() => resolve());
      this.connections.end();
    });
  }

  private async handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.on("error", () => undefined);
    const releaseConnection = this.connections.hold(request.socket);
    let role: Role | undefined;
    try {
      const url = parseRequestUrl(request.url ?? "/");
      const route = this.find(request, url.pathname);
      role = checkAccess(request, route, this.settings, this.roles);
      if (route === undefined) {
        writeError(response, this.noRoute(request, url.pathname));
        return;
      }
      await this.respond(route, url, request, response, role);
    } catch (error) {
      // Unlike 401, this tells a role that its token is valid.
      writeError(response, error, role && isAccessDenied(error) ? 403 : undefined);
    } finally {
      releaseConnection();
    }
  }

  private find({ method }: IncomingMessage, path: string): Route | undefined {
    return this.routes.get(`${method === "HEAD" ? "GET" : method} ${path}`);
  }

  private noRoute({ method }: IncomingMessage, path: string): RaftKVError {
    const other = ["GET", "POST"].filter((one) => this.routes.has(`${one} ${path}`));
    const message =
      other.length > 0
        ? `${path} takes ${other.join(" or ")}, not ${method}`
        : `there is no route ${path}`;
    const code = other.length > 0 ? "INVALID_ARGUMENT" : "NOT_FOUND";
    return new RaftKVError(code, message, { outcome: "not applied" });
  }

  private async respond(
    route: Route,
    url: URL,
    request: IncomingMessage,
    response: ServerResponse,
    role: Role | undefined,
  ): Promise<void> {
    // The bodies of some other routes are large, and must not be read for a role.
    if (role !== undefined && route.right === undefined)
      throw beyondRoles(role, `use ${route.path}`);
    // Probes are exempt from the limit, so that a busy node does not appear dead.
    const isProbe = route.access === "anybody";
    if (this.activeRequests >= ADMIN_REQUESTS_AT_ONCE_MAX && !isProbe) {
      throw overloaded("admin_requests", "too many requests are in progress; retry later");
    }
    this.activeRequests++;
    let held = true;
    const release = () => {
      if (held) this.activeRequests--;
      held = false;
    };
    const controller = new AbortController();
    const { signal } = controller;
    this.open.add(controller);
    response.on("close", () => {
      this.open.delete(controller);
      controller.abort();
    });
    try {
      const body = route.method === "POST" ? await readBody(request, route.bodyBytesMax) : {};
      if (role !== undefined && route.right !== undefined) {
        const keyspace = route.method === "POST" ? body.keyspace : url.searchParams.get("keyspace");
        checkKeyspaceName(keyspace);
        checkRight(role, route.right, keyspace);
      }
      const admitted: AdminRequest = {
        query: url.searchParams,
        body,
        lastEvent: request.headers["last-event-id"]?.toString(),
        idempotencyKeys: request.headersDistinct["idempotency-key"],
        signal,
      };
      const answer = await route.answer(admitted);
      if (!("stream" in answer)) {
        await writeResponse(response, answer, signal);
        return;
      }
      // Long-lived streams have their own limit and do not hold a request slot.
      release();
      await this.stream(() => writeResponse(response, answer, signal));
    } finally {
      release();
    }
  }

  private async stream(run: () => Promise<void>): Promise<void> {
    if (this.streams >= ADMIN_STREAMS_MAX)
      throw overloaded("admin_requests", "too many streams are open; close one");
    this.streams++;
    try {
      await run();
    } finally {
      this.streams--;
    }
  }
}

async function readBody(
  request: IncomingMessage,
  bytesMax: number = ADMIN_BODY_BYTES_MAX,
): Promise<{ readonly [name: string]: Json }> {
  checkContentType(request);
  const parts: Buffer[] = [];
  let bytes = 0;
  // An idle timeout: a large body may take long as long as data keeps arriving.
  request.setTimeout(ADMIN_IDLE_MS);
  for await (const part of request as AsyncIterable<Buffer>) {
    bytes += part.length;
    if (bytes > bytesMax) throw invalidInput(`the request body is longer than ${bytesMax} bytes`);
    parts.push(part);
  }
  request.setTimeout(0);
  const text = decodeText(Buffer.concat(parts), "the request body");
  if (text.trim() === "") return {};
  const body = parseJson(text, (reason) => `the request body is not valid JSON: ${reason}`);
  if (typeof body !== "object" || body === null || Array.isArray(body)) {
    throw invalidInput("the request body is not a JSON object");
  }
  return body as { readonly [name: string]: Json };
}

/** Recent Node.js versions exit on `listen` without permission. @throws `INVALID_OPTION` */
function checkPermission(): void {
  const isEnforced = process.allowedNodeEnvironmentFlags.has("--allow-net");
  if (!isEnforced || process.permission?.has("net") !== false) return;
  const message =
    "the admin server cannot listen: the permission model of Node.js forbids it. Start the program " +
    "with --allow-net as well, or omit the admin option";
  throw new RaftKVError("INVALID_OPTION", message);
}

function listenError({ host, port }: AdminSettings, error: NodeJS.ErrnoException): RaftKVError {
  const isInUse = error.code === "EADDRINUSE";
  const code = isInUse ? "ADDRESS_IN_USE" : "INVALID_OPTION";
  const hint = isInUse ? ". Each node of a machine needs a port of its own" : "";
  const message = `the admin server cannot listen at ${host}:${port}: ${error.message}${hint}`;
  return new RaftKVError(code, message, { cause: error });
}
