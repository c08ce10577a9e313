/** The HTTP server: routes requests to the feature areas, and serves the health checks. */
import cluster from "node:cluster";
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { Server as NetServer } from "node:net";
import { RaftKVError } from "raft-kv";
import { fleet } from "./raft.ts";

/** The argument of a route handler. */
export interface RouteContext {
  /** The second path segment: "home" in /counts/home. */
  readonly name: string;
  /** The parsed JSON body, or `undefined` if it is empty. */
  readonly body: unknown;
  readonly request: IncomingMessage;
  /** Use this to set headers or a status other than 200. */
  readonly response: ServerResponse;
}

/** A feature area of the service. */
export interface Area {
  /** Handlers by method and first path segment, such as "GET /counts". Results are sent as JSON. */
  readonly routes: Readonly<Record<string, (context: RouteContext) => unknown>>;
  /** Runs before the routes of all areas. Return false to reject the request with 429. */
  admits?(request: IncomingMessage, response: ServerResponse): Promise<boolean>;
  /** Stops background work. */
  close?(): Promise<void>;
}

/** Throw this to respond with 400. */
export class BadRequest extends Error {}

/** The HTTP status for each `RaftKVError.action`. */
const STATUS = { retry: 503, reopen: 503, fix: 400, report: 500 } as const;
const BODY_LENGTH_MAX = 100_000;
/** How long shutdown waits for requests in flight. */
const CLIENTS_WAIT_MS = 5_000;

/** Starts the server. While `areas` is empty, everything except /livez responds with 503. */
export async function listen(areas: readonly Area[], host: string, port: number): Promise<Server> {
  const server = createServer(async (request, response) => {
    if (!server.listening) response.setHeader("connection", "close");
    try {
      send(response, await handle(areas, request, response));
    } catch (error) {
      // The unread body would block the next request on this connection.
      if (!request.complete) response.setHeader("connection", "close");
      response.statusCode = statusOf(error);
      if (response.statusCode === 500) console.error(error);
      send(response, { error: response.statusCode === 500 ? "failed" : (error as Error).message });
    }
  });
  server.listen(port, host);
  await once(server, "listening");
  return server;
}

/** Stops listening, and resolves once all connections have ended. */
export async function drain(server: Server): Promise<void> {
  // PM2 stops a process whose keep-alive connections are still in use. `server.close()` would cut
  // them between two requests, so let each end with its next response or its keep-alive timeout.
  if (cluster.isWorker) NetServer.prototype.close.call(server);
  else server.close();
  const waitMs = CLIENTS_WAIT_MS + (cluster.isWorker ? server.keepAliveTimeout : 0);
  setTimeout(() => server.closeAllConnections(), waitMs).unref();
  await once(server, "close");
}

async function handle(
  areas: readonly Area[],
  request: IncomingMessage,
  response: ServerResponse,
): Promise<unknown> {
  const [, first, name = ""] = /^\/([^/?]*)\/?([^/?]*)/.exec(request.url ?? "") ?? [];
  if (first === "livez") return { alive: true };
  if (first === "readyz" || areas.length === 0) {
    const { ready, reasons } = await fleet.readiness();
    const isReady = ready && areas.length > 0;
    response.statusCode = isReady ? 200 : 503;
    return { ready: isReady, reasons };
  }
  for (const area of areas) {
    if ((await area.admits?.(request, response)) !== false) continue;
    response.statusCode = 429;
    return { error: "too many requests" };
  }
  const route = `${request.method} /${first}`;
  const area = areas.find(({ routes }) => Object.hasOwn(routes, route));
  if (area === undefined) {
    response.statusCode = 404;
    return { error: `no route for ${route}` };
  }
  const body = await bodyOf(request);
  return area.routes[route]?.({ name: decoded(name), body, request, response });
}

function decoded(name: string): string {
  try {
    return decodeURIComponent(name);
  } catch {
    throw new BadRequest("the path has invalid percent-encoding");
  }
}

async function bodyOf(request: IncomingMessage): Promise<unknown> {
  const parts: Buffer[] = [];
  let length = 0;
  for await (const part of request) {
    parts.push(part);
    length += part.length;
    if (length > BODY_LENGTH_MAX) throw new BadRequest("the body is too long");
  }
  try {
    // Without `fatal`, different names in another encoding could become the same key.
    const text = new TextDecoder("utf-8", { fatal: true }).decode(Buffer.concat(parts));
    return text === "" ? undefined : JSON.parse(text);
  } catch {
    throw new BadRequest("the body is not valid JSON in UTF-8");
  }
}

function statusOf(error: unknown): number {
  if (error instanceof BadRequest) return 400;
  return error instanceof RaftKVError ? STATUS[error.action] : 500;
}

function send(response: ServerResponse, body: unknown): void {
  response.setHeader("content-type", "application/json");
  response.end(`${JSON.stringify(body ?? null)}\n`);
}
